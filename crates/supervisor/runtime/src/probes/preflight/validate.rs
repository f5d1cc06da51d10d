//! Validates the version and flags of each kind of upstream binary. This covers flag parsing only.
//! A flag that fails later shows up as a crash.

use base_wait::Progress;
use supervisor_flags::{ArgumentError, EtcdVersion, KubernetesVersion};

use super::binary::Validated;
use super::stderr::rejected_flag;
use super::{BinaryError, UpstreamBinary, VersionOutput};
use crate::config::NodeGates;

impl UpstreamBinary {
    /// Renders the argv for a Kubernetes binary's version and checks that the binary accepts it.
    /// The result is cached until the file or the argv changes.
    pub async fn validate(
        &self,
        emulated: Option<KubernetesVersion>,
        render: impl Fn(KubernetesVersion) -> Result<Vec<String>, ArgumentError>,
        extra_arguments: &[String],
        progress: &dyn Progress,
    ) -> Result<Validated, BinaryError> {
        // Most binaries have the default version. Guessing it saves one run, about 80 ms per start.
        let default = KubernetesVersion::DEFAULT;
        // An emulation that does not fit the default may still fit the binary. That is checked below.
        let guessed_version = default.emulating(emulated).unwrap_or(default);
        let guess = render(guessed_version).map_err(BinaryError::Argument)?;
        if let Some(validated) = self.cached(&guess) {
            return Ok(validated);
        }

        let answer_to_guess = self.run_version(&guess, progress).await?;
        let binary_version = match &answer_to_guess {
            VersionOutput::Version(printed) => self.parse(printed)?,
            // The binary may have rejected only the flags of the wrong version.
            VersionOutput::Rejected(_) => self.version(progress).await?,
        };
        let version = binary_version.emulating(emulated).map_err(BinaryError::Emulation)?;

        let argv = render(version).map_err(BinaryError::Argument)?;
        let answer = if argv == guess { answer_to_guess } else { self.run_version(&argv, progress).await? };
        if let VersionOutput::Rejected(message) = answer {
            return Err(self.flags_error(Some(version), message, extra_arguments));
        }

        if !version.is_tested() {
            tracing::warn!(%version, "Pilothouse has not been tested with this Kubernetes version");
        }
        let validated = Validated { version, argv };
        self.cache(guess, validated.clone());
        Ok(validated)
    }

    /// Checks that this kube-apiserver, which has `version`, accepts the gates for the nodes. The kubelet
    /// and kube-proxy of that version have the same table of gates.
    pub async fn validate_node_gates(
        &self,
        version: KubernetesVersion,
        all: Vec<NodeGates>,
        progress: &dyn Progress,
    ) -> Result<(), BinaryError> {
        for NodeGates { key, gates, .. } in all {
            let mut argv: Vec<_> =
                gates.iter().map(|(name, on)| format!("--feature-gates={name}={on}")).collect();
            argv.extend(version.emulated().map(|it| format!("--emulated-version={}", it.series())));
            if let VersionOutput::Rejected(message) = self.run_version(&argv, progress).await? {
                return Err(BinaryError::NodeGates { key, version, message });
            }
        }
        Ok(())
    }

    /// Checks that a binary of any version accepts `argv`. A binary without `--version` passes.
    pub async fn validate_flags(
        &self,
        argv: &[String],
        extra_arguments: &[String],
        progress: &dyn Progress,
    ) -> Result<(), BinaryError> {
        match self.run_version(argv, progress).await? {
            VersionOutput::Version(_) => Ok(()),
            VersionOutput::Rejected(message) if message.contains("--version") => {
                tracing::debug!(
                    program = %self.program().display(),
                    message,
                    "the binary has no --version; skipping flag validation"
                );
                Ok(())
            }
            VersionOutput::Rejected(message) => Err(self.flags_error(None, message, extra_arguments)),
        }
    }

    /// Checks that etcd accepts `argv`, and returns its version.
    pub async fn validate_etcd(
        &self,
        argv: &[String],
        extra_arguments: &[String],
        progress: &dyn Progress,
    ) -> Result<EtcdVersion, BinaryError> {
        match self.run_version(argv, progress).await? {
            VersionOutput::Version(printed) => EtcdVersion::parse(&printed)
                .map_err(|source| BinaryError::Version { program: self.program().to_owned(), source }),
            VersionOutput::Rejected(message) => Err(self.flags_error(None, message, extra_arguments)),
        }
    }

    /// Returns the version of a Kubernetes binary.
    pub async fn version(&self, progress: &dyn Progress) -> Result<KubernetesVersion, BinaryError> {
        match self.run_version(&[], progress).await? {
            VersionOutput::Version(printed) => self.parse(&printed),
            VersionOutput::Rejected(message) => {
                Err(BinaryError::NoVersion { program: self.program().to_owned(), message })
            }
        }
    }

    fn parse(&self, printed: &str) -> Result<KubernetesVersion, BinaryError> {
        KubernetesVersion::parse(printed)
            .map_err(|source| BinaryError::Version { program: self.program().to_owned(), source })
    }

    fn flags_error(
        &self,
        version: Option<KubernetesVersion>,
        message: String,
        extra_arguments: &[String],
    ) -> BinaryError {
        BinaryError::Flags {
            program: self.program().to_owned(),
            version,
            from_operator: rejected_flag(&message, extra_arguments).is_some(),
            message,
        }
    }
}
