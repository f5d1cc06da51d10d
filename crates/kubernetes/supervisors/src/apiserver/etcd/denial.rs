//! Tells an etcd that denies the API server's credentials from one that does not work
//! (`docs/design/supervisors.md#denials`).

use std::cell::Cell;

use base_names::timings::health::SPARE_INTERVAL;
use base_status::{Problem, Reason, StatusRegistry};
use etcd_api::{describe_error, is_certificate_rejection, is_denial};
use etcd_proxy::{Confirmed, ProbeError};
use tokio::time::Instant;

/// The name under which the problem is reported.
pub(crate) const CHECK: &str = "etcdAccess";

/// A response of etcd that no restart changes. Each variant holds the error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Denial {
    /// etcd's authentication is on, and the user lacks a permission.
    Permission(String),
    /// Either side has rejected the other's certificate.
    Certificate(String),
}

impl Denial {
    pub(crate) fn of(error: &etcd_client::Error) -> Option<Self> {
        if is_denial(error) {
            Some(Self::Permission(describe_error(error)))
        } else if is_certificate_rejection(error) {
            Some(Self::Certificate(describe_error(error)))
        } else {
            None
        }
    }

    /// Returns what the operator should do. `prefix` is the start of all keys that the supervisor
    /// uses. It is empty in an etcd of our own.
    pub(crate) fn remedy(&self, prefix: &str) -> String {
        match self {
            Self::Permission(_) if prefix.is_empty() => {
                "run `etcdctl auth disable`, or give the role root to the user in the common name of the \
                 certificate apiserver-etcd-client"
                    .to_owned()
            }
            Self::Permission(_) => format!(
                "run `etcdctl role grant-permission ROLE --prefix readwrite {prefix}` for the user in the \
                 client certificate's common name"
            ),
            Self::Certificate(_) => {
                "check the clocks, and that etcd and the API server have valid certificates from a CA that \
                 the other trusts"
                    .to_owned()
            }
        }
    }

    pub(crate) fn problem(&self, prefix: &str) -> Problem {
        let (Self::Permission(why) | Self::Certificate(why)) = self;
        let message = format!("etcd responds, but the API server's credentials cannot read from it: {why}");
        Problem::new(Reason::EtcdAccessDenied, message, self.remedy(prefix))
    }
}

/// Reports the denials that the probes of a proxy get.
pub(crate) struct ProbeDenials {
    registry: StatusRegistry,
    /// The argument of [`Denial::remedy`].
    prefix: String,
    /// When any member has last served a probe.
    served_at: Cell<Option<Instant>>,
}

impl ProbeDenials {
    pub(crate) fn new(registry: StatusRegistry, prefix: String) -> Self {
        Self { registry, prefix, served_at: Cell::new(None) }
    }

    pub(crate) fn observe(&self, result: &Result<Confirmed, ProbeError>) {
        let Err(error) = result else {
            self.served_at.set(Some(Instant::now()));
            return self.registry.failure(CHECK, None);
        };

        // A Pod's former address can belong to another etcd, so a denial counts only while no
        // member serves.
        if self.served_at.get().is_some_and(|at| at.elapsed() < 2 * SPARE_INTERVAL) {
            return;
        }

        let denial = if error.is_denial() {
            Denial::Permission(error.to_string())
        } else if error.is_certificate_rejection() {
            Denial::Certificate(error.to_string())
        } else {
            return;
        };
        self.registry.failure(CHECK, Some(denial.problem(&self.prefix)));
    }
}
