//! The CPU architectures of the images, and their names in OCI, Rust and Debian.

use std::env;

use anyhow::{Result, bail, ensure};

use crate::requirements;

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

    /// Fails if a cross linker is needed and missing. Cargo reports a missing Rust target itself.
    pub(crate) fn ensure_linker(self) -> Result<()> {
        let (name, linker) = (self.name(), self.linker());
        let package = linker.trim_end_matches("-gcc").replace('_', "-");
        ensure!(
            self == Self::host()? || requirements::find(linker).is_some(),
            "the {name} linker {linker} is missing: install g++-{package} and run `rustup target add {}`",
            self.target()
        );
        Ok(())
    }
}
