//! A control plane under test, on one machine or in Pods. A scenario that is written against
//! [`Plane`] runs in both places.

mod changes;
mod faults;
mod full_database;

use std::path::PathBuf;
use std::time::Duration;

use base_names::Component;
use pki_certificates::RotationTarget;

pub(crate) use self::faults::{find_target, send};
use crate::{
    Address, Change, Credentials, Endpoint, Fault, Place, Replica, Rotation, Status, Values, eventually,
};

/// The time for any change with any fault: a node returns after a minute, an etcd member has to
/// rejoin, and a CA rotation restarts etcd and the API servers twice.
pub const CHANGE_TIMEOUT: Duration = Duration::from_secs(660);
/// The time to become healthy after a change and its faults are over.
pub const SETTLE_TIMEOUT: Duration = Duration::from_secs(300);
/// The exit code of `pilothouse wait` for a change that cannot complete.
const REJECTED: i32 = 4;

/// How `pilothouse wait` ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Settled {
    /// All changes are complete.
    Complete,
    /// A change is rejected or blocked, with this message.
    Rejected(String),
}

/// A connection to the API with the current admin kubeconfig.
pub struct Admin {
    /// The API's address.
    pub endpoint: Endpoint,
    /// The content of the kubeconfig.
    pub credentials: Credentials,
    /// A client that never retries.
    pub client: kube::Client,
}

/// What an operator, a client and a fault can do to a control plane.
///
/// Methods panic if the control plane does not get there in time.
#[expect(async_fn_in_trait, reason = "tests do not send these futures to other threads")]
pub trait Plane: Sized {
    /// Where the control plane runs.
    const PLACE: Place;

    /// Runs a `pilothouse` command for this control plane. Returns exit code, stdout and stderr.
    async fn pilothouse(&self, arguments: &[&str]) -> (i32, String, String);

    /// Returns the path of the admin kubeconfig, after bringing that file up to date.
    async fn admin_kubeconfig(&self) -> PathBuf;

    /// Returns the address at which clients reach the API servers.
    async fn api_address(&self) -> Result<Address, String>;

    /// Lists the replicas of a component in the order of their names.
    async fn replicas(&self, component: Component) -> Vec<Replica>;

    /// Changes values and keeps the others. Does not wait for the rollout. After an error, which is
    /// the message of Helm or `pilothouse up`, the old values still apply.
    async fn set_values(&self, values: &Values) -> Result<(), String>;

    /// Goes back to the values from before the last [`Self::set_values`].
    async fn roll_back(&self) -> Result<(), String>;

    /// Starts what `pilothouse rotate KEYS` describes.
    async fn start_rotation(&self, keys: &str) -> Result<(), String>;

    /// Removes the control plane with all its state, and creates it again with these additional values.
    async fn recreate(&self, values: &Values);

    /// Sets up what `faults` need. Call it while the control plane is healthy.
    async fn prepare_for(&self, _faults: &[&Fault]) {}

    /// Injects a fault that needs more than a signal. Tests call [`Self::inject`].
    async fn inject_specific(&self, fault: &Fault);

    /// Makes a change that differs between the places. Tests call [`Self::apply`].
    async fn apply_specific(&self, change: &Change);

    /// Lists the files to which the instances log. Some may not exist yet.
    fn log_files(&self) -> Vec<PathBuf>;

    /// Prints what a person needs after a failure.
    async fn print_diagnostics(&self);

    /// Injects a fault, and returns when it is over. Waits for the target if it is not running, but
    /// not for the recovery. Panics if the fault cannot be injected in this place.
    async fn inject(&self, fault: &Fault) {
        assert!(fault.only_in().is_none_or(|place| place == Self::PLACE), "cannot inject {fault:?} here");
        Box::pin(faults::inject(self, fault)).await;
    }

    /// Makes a change, and returns when it is done. For values, that is before the rollout. Panics
    /// if the change cannot be made in this place.
    async fn apply(&self, change: &Change) {
        assert!(change.only_in().is_none_or(|place| place == Self::PLACE), "cannot make {change:?} here");
        Box::pin(changes::apply(self, change)).await;
    }

    /// Runs `pilothouse status`. Also updates the kubeconfig file, which running clients follow.
    async fn status(&self) -> Status {
        self.admin_kubeconfig().await;
        Status::parse(self.pilothouse(&["status", "--output=json"]).await)
    }

    /// Connects to the API as the administrator.
    async fn admin(&self) -> Result<Admin, String> {
        let endpoint = self.api_address().await?.reach()?;
        let credentials = Credentials::read(&self.admin_kubeconfig().await).await;
        Ok(Admin { client: credentials.client_of(&endpoint), endpoint, credentials })
    }

    /// Reaches each running API server directly, and returns it with its name.
    async fn api_servers(&self) -> Result<Vec<(String, Endpoint)>, String> {
        let mut servers = Vec::new();
        for replica in self.replicas(Component::KubeApiserver).await {
            if replica.child.is_some() {
                let endpoint = replica.address(&replica.flag("secure-port")?)?.reach()?;
                servers.push((replica.name, endpoint));
            }
        }
        if servers.is_empty() { Err("no API server runs".to_owned()) } else { Ok(servers) }
    }

    /// Runs `pilothouse wait` until all changes are complete or one is rejected.
    async fn until_settled(&self, timeout: Duration) -> Settled {
        eventually("`pilothouse wait` returns", timeout, async || {
            self.admin_kubeconfig().await;
            match self.pilothouse(&["wait", "--timeout=20s"]).await {
                (0, ..) => Ok(Settled::Complete),
                (REJECTED, output, errors) => Ok(Settled::Rejected(output + &errors)),
                (_, output, errors) => Err(output + &errors),
            }
        })
        .await
    }

    /// Waits until [`Status::check_asleep`] passes.
    async fn until_asleep(&self, timeout: Duration) -> Status {
        eventually("the control plane is asleep", timeout, async || {
            let status = self.status().await;
            status.check_asleep().map(|()| status)
        })
        .await
    }

    /// Waits until the state of a rotation satisfies `wanted`, and returns that state.
    async fn until_rotation(
        &self,
        target: RotationTarget,
        timeout: Duration,
        wanted: impl Fn(&Rotation) -> bool,
    ) -> Rotation {
        eventually(&format!("the rotation of {}", target.plural()), timeout, async || {
            match self.status().await.rotations().remove(target.name()) {
                Some(rotation) if wanted(&rotation) => Ok(rotation),
                other => Err(other),
            }
        })
        .await
    }
}

/// Lists a directory, which may be gone.
pub(crate) fn entries(directory: PathBuf) -> impl Iterator<Item = PathBuf> {
    std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Returns the argument of `pilothouse rotate` for a target.
#[must_use]
pub fn rotation_argument(target: RotationTarget) -> &'static str {
    match target {
        RotationTarget::ServiceAccount => "service-account-key",
        RotationTarget::Encryption => "encryption-key",
        RotationTarget::CertificateAuthorities => "certificate-authorities",
    }
}
