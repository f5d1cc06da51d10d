//! The CPU architectures of the images, and their names in OCI, Rust and Debian.

use std::env;

use anyhow::{Context, Result, bail, ensure};

use crate::{program, requirements};

/// Before this version, a static binary needs shared libraries to resolve a name. Images have none.
const MIN_GLIBC: &str = "2.34";

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Architecture {
    Amd64,
    Arm64,
}

impl Architecture {
    /// The architecture of this machine.
    pub(crate) fn host() -> Result<Self> {
        match env::consts::ARCH {
            "x86_64" => Ok(Self::Amd64),
            "aarch64" => Ok(Self::Arm64),
            other => bail!("images can be built only on x86_64 and aarch64, not on {other}"),
        }
    }

    /// The OCI name.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Amd64 => "amd64",
            Self::Arm64 => "arm64",
        }
    }

    /// The Rust target.
    pub(crate) fn target(self) -> &'static str {
        match self {
            Self::Amd64 => "x86_64-unknown-linux-gnu",
            Self::Arm64 => "aarch64-unknown-linux-gnu",
        }
    }

    /// The cross linker. The `cc` crate also compiles aws-lc with it.
    pub(crate) fn linker(self) -> &'static str {
        match self {
            Self::Amd64 => "x86_64-linux-gnu-gcc",
            Self::Arm64 => "aarch64-linux-gnu-gcc",
        }
    }

    fn compiler(self) -> Result<&'static str> {
        Ok(if self == Self::host()? { "cc" } else { self.linker() })
    }

    /// Asks the compiler, because a cross compiler has its own C library.
    pub(crate) fn glibc_version(self) -> Result<String> {
        let compiler = self.compiler()?;
        let arguments = ["-dM", "-E", "-include", "features.h", "-x", "c", "/dev/null"];
        let macros = program::output(program::program(compiler).args(arguments))?;
        let value = |name: &str| {
            let prefix = format!("#define {name} ");
            let found = macros.lines().find_map(|line| line.strip_prefix(&prefix));
            found.with_context(|| format!("{compiler} does not define {name}: the build needs glibc"))
        };
        Ok(format!("{}.{}", value("__GLIBC__")?, value("__GLIBC_MINOR__")?))
    }

    /// Fails unless this machine can link static binaries, which a build does only at its end.
    pub(crate) fn ensure_toolchain(self) -> Result<()> {
        let directory = tempfile::tempdir()?;
        let mut link = program::program("rustc");
        // With --test, the empty input is a complete program.
        link.args(["-", "--test", "-Ctarget-feature=+crt-static", "--target", self.target()]);
        link.arg(format!("-Clinker={}", self.compiler()?)).arg("--out-dir").arg(directory.path());
        let remedy = if self == Self::host()? {
            "install the static C library, which is glibc-static on Fedora".to_owned()
        } else {
            let package = self.linker().trim_end_matches("-gcc").replace('_', "-");
            format!("install g++-{package} and run `rustup target add {}`", self.target())
        };
        program::output(&mut link)
            .with_context(|| format!("cannot link a static {} binary: {remedy}", self.name()))?;
        let glibc = self.glibc_version()?;
        ensure!(
            requirements::compare_versions(&glibc, MIN_GLIBC).is_ge(),
            "images that are built with glibc {glibc} cannot resolve names: build with {MIN_GLIBC} or newer"
        );
        Ok(())
    }
}
