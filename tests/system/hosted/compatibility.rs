//! Tests docs/reference/compatibility.md against a real build of an earlier commit. It needs root.
//!
//! Run it with `cargo xtask test --suite hosted -- compatibility::`, which builds that commit.

mod one_machine;
mod release;

use std::path::PathBuf;

use base_process::{ChildExit, Spawn, capture};
use test_harness::hosted::WORKER_TIMEOUT;

/// A version of Pilothouse.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Build {
    Previous,
    Current,
}

/// Returns `bin`, `images` or `chart` of the previous build.
fn previous(part: &str) -> PathBuf {
    let directory = std::env::var_os("PILOTHOUSE_PREVIOUS");
    PathBuf::from(directory.expect("run `cargo xtask test --suite hosted`")).join(part)
}

impl Build {
    fn binary(self, name: &str) -> PathBuf {
        match self {
            Self::Previous => previous("bin").join(name),
            Self::Current => test_harness::binary(name),
        }
    }

    /// Runs this build's `pilothouse`, and returns its standard output. Panics if it fails.
    async fn pilothouse(self, command: &str, flags: &[&str]) -> String {
        let spawn = Spawn::new(self.binary("pilothouse"))
            .arguments(command.split(' '))
            .arguments(flags)
            .allow_any_thread();
        let ran = Box::pin(capture(&spawn, WORKER_TIMEOUT)).await.unwrap();
        let (output, errors) = (String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
        assert_eq!(ran.exit, ChildExit::Exited(0), "{self:?}: pilothouse {command}: {output}{errors}");
        output.into_owned()
    }

    /// Whether a process runs this build's binary `name`. Tags and versions would not prove that.
    fn runs_in(self, name: &str, pid: u32) -> bool {
        let expected = std::fs::read(self.binary(name)).unwrap();
        let path = PathBuf::from(format!("/proc/{pid}/exe"));
        path.metadata().is_ok_and(|it| it.len() == expected.len() as u64)
            && std::fs::read(path).is_ok_and(|running| running == expected)
    }
}

#[test]
#[ignore = "long: builds an earlier commit"]
fn the_two_builds_differ() {
    for name in base_names::Component::ALL.map(base_names::Component::supervisor) {
        let [old, new] = [Build::Previous, Build::Current].map(|it| std::fs::read(it.binary(name)).unwrap());
        let differs = old != new;
        assert!(differs, "both builds have the same {name}");
    }
}
