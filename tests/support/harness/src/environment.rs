//! Where the binaries under test are. `cargo xtask test` sets the variables.

use std::path::PathBuf;

/// The directory with the upstream binaries.
#[must_use]
pub fn components() -> PathBuf {
    directory("PILOTHOUSE_COMPONENTS")
}

/// The same of the minor versions before, with which upgrades begin, oldest first: at least one, as far as a test needs it.
#[must_use]
pub fn components_before() -> Vec<PathBuf> {
    std::env::split_paths(&path("PILOTHOUSE_UPGRADE_FROM"))
        .map(|each| checked(each, "PILOTHOUSE_UPGRADE_FROM"))
        .collect()
}

/// An upstream binary.
#[must_use]
pub fn component(name: &str) -> PathBuf {
    components().join(name)
}

/// A binary of ours.
#[must_use]
pub fn binary(name: &str) -> PathBuf {
    directory("PILOTHOUSE_BINARIES").join(name)
}

/// A binary of ours that runs with this environment: ours are static, and no library can be loaded before such a one.
#[must_use]
pub fn binary_for(name: &str, environment: &[(impl AsRef<str>, impl AsRef<str>)]) -> PathBuf {
    let preloads = environment.iter().any(|(name, _)| name.as_ref() == "LD_PRELOAD");
    if preloads { directory("PILOTHOUSE_PRELOADABLE_BINARIES").join(name) } else { binary(name) }
}

/// The library that shows a process another clock.
#[must_use]
pub fn fake_clock() -> PathBuf {
    path("PILOTHOUSE_FAKE_CLOCK")
}

fn path(variable: &str) -> PathBuf {
    let value = std::env::var_os(variable).unwrap_or_else(|| {
        panic!("{variable} is not set; run these tests with `cargo xtask test --step end-to-end`")
    });
    PathBuf::from(value)
}

fn directory(variable: &str) -> PathBuf {
    checked(path(variable), variable)
}

fn checked(directory: PathBuf, variable: &str) -> PathBuf {
    assert!(directory.is_dir(), "{variable} is {}, which is no directory", directory.display());
    directory
}

/// The binary of ours that runs a component.
#[must_use]
pub fn supervisor_of(component: &str) -> &'static str {
    let found = base_names::Component::ALL.into_iter().find(|known| known.name() == component);
    found.unwrap_or_else(|| panic!("no component is called {component}")).supervisor()
}
