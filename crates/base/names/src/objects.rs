//! The names of a release's objects in the management cluster.

use crate::Component;

/// The maximum length of a release name.
///
/// `<release>-restart-cloud-controller-manager` must fit a DNS label of 63 characters. Pod names
/// must also stay distinct after Kubernetes truncates them to 58 characters plus a suffix of 5.
pub const MAX_RELEASE_NAME_LENGTH: usize = 30;

/// The key of the cluster record in its ConfigMap. Trust bundles use the names in [`crate::files`].
pub const CLUSTER_RECORD_KEY: &str = "record.json";
/// The key of the Kubernetes version in the version record's ConfigMap.
pub const VERSION_RECORD_KEY: &str = "kubernetes";
/// The key of the settings record in its ConfigMap.
pub const SETTINGS_RECORD_KEY: &str = "settings.json";
/// The key in the pause record that says why the backup is incomplete. Its value is empty if the backup has
/// the last write. It is absent until etcd-backup has reported.
pub const PAUSE_RECORD_KEY: &str = "backupFailure";
/// The entry of the ConfigMap `state.backupCheck` that exists once the control plane may start empty.
pub const BACKUP_CHECK_PASSED_KEY: &str = "passed";
/// The entry of that ConfigMap with the problem that prevents it, as JSON.
pub const BACKUP_CHECK_PROBLEM_KEY: &str = "problem";
/// The key of the kubeconfig in its Secret, as Cluster API expects it.
pub const KUBECONFIG_KEY: &str = "value";

/// Returns the name of the volume claim of the etcd Pod `member`.
pub fn claim_of(member: &str) -> String {
    format!("data-{member}")
}

/// The names of one release's objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReleaseObjects {
    release: String,
}

impl ReleaseObjects {
    /// Returns the object names of `release`.
    pub fn of(release: impl Into<String>) -> Self {
        Self { release: release.into() }
    }

    /// The inverse of [`Self::cluster_record`]. Returns `None` for a custom name.
    pub fn of_cluster_record(name: &str) -> Option<Self> {
        Self::of_object(name, Self::cluster_record)
    }

    /// The inverse of [`Self::version_record`]. Returns `None` for a custom name.
    pub fn of_version_record(name: &str) -> Option<Self> {
        Self::of_object(name, Self::version_record)
    }

    /// The inverse of [`Self::settings_record`]. Returns `None` for a custom name.
    pub fn of_settings_record(name: &str) -> Option<Self> {
        Self::of_object(name, Self::settings_record)
    }

    /// The inverse of [`Self::restart_lease`]. Returns `None` for a custom name.
    pub fn of_restart_lease(name: &str, component: Component) -> Option<Self> {
        Self::of_object(name, |objects| objects.restart_lease(component))
    }

    /// Returns the release for which `name_of` gives `name`.
    fn of_object(name: &str, name_of: impl FnOnce(&Self) -> String) -> Option<Self> {
        // `name_of` must append a suffix to the release. An empty release then gives the suffix.
        let suffix = name_of(&Self::of(""));
        name.strip_suffix(&suffix).map(Self::of)
    }

    /// The release name.
    pub fn release(&self) -> &str {
        &self.release
    }

    /// The workload and ServiceAccount of a component, and its Service if it has one.
    pub fn component(&self, component: Component) -> String {
        self.named(component.name())
    }

    /// Returns the component that uses the ServiceAccount `name`.
    pub fn component_of_service_account(&self, name: &str) -> Option<Component> {
        Component::ALL.into_iter().find(|component| self.component(*component) == name)
    }

    /// The headless Service of all etcd members, ready or not: `<pod>.<service>.<namespace>.svc`.
    pub fn etcd_peers(&self) -> String {
        self.named("etcd-peers")
    }

    /// The Pod of the etcd member with this ordinal.
    pub fn etcd_member(&self, ordinal: u32) -> String {
        self.named(&format!("etcd-{ordinal}"))
    }

    /// The headless Service of the ready API servers.
    pub fn apiserver_replicas(&self) -> String {
        self.named("kube-apiserver-replicas")
    }

    /// The Service through which components reach the API servers without waking them.
    pub fn apiserver_internal(&self) -> String {
        self.named("kube-apiserver-internal")
    }

    /// The headless Service of all API servers, ready or not.
    pub fn apiserver_addresses(&self) -> String {
        self.named("kube-apiserver-addresses")
    }

    /// The headless Service of all konnectivity servers, ready or not.
    pub fn konnectivity_addresses(&self) -> String {
        self.named("konnectivity-addresses")
    }

    /// The Secret with a CA's `tls.crt` and `tls.key`. `authority` is the stem of the trust
    /// bundle's file name, such as `cluster` or `etcd`.
    pub fn authority_secret(&self, authority: &str) -> String {
        self.named(&format!("ca-{authority}"))
    }

    /// The Secret of a shared key set: `service-account` or `encryption`.
    pub fn shared_key_secret(&self, set: &str) -> String {
        self.named(&format!("keys-{set}"))
    }

    /// The ConfigMap of the trust bundles, with one key for each bundle.
    pub fn trust(&self) -> String {
        self.named("trust")
    }

    /// The ConfigMap with the etcd state that must be stored outside etcd's volumes.
    pub fn cluster_record(&self) -> String {
        self.named("etcd-record")
    }

    /// The ConfigMap with the last version that all API servers have run at the same time.
    pub fn version_record(&self) -> String {
        self.named("version-record")
    }

    /// The ConfigMap with the values that the cluster's data and nodes depend on.
    pub fn settings_record(&self) -> String {
        self.named("settings-record")
    }

    /// The ConfigMap in which etcd-backup allows a new control plane to start empty.
    pub fn backup_check(&self) -> String {
        self.named("backup-check")
    }

    /// The ConfigMap in which etcd-backup leaves its last result. It exists only during a pause.
    pub fn pause_record(&self) -> String {
        self.named("pause-record")
    }

    /// The ConfigMap through which a restore passes the encrypted keys to the certificate authority.
    pub fn restore(&self) -> String {
        self.named("restore")
    }

    /// The Secret with the administrator's kubeconfig.
    pub fn kubeconfig(&self) -> String {
        self.named("kubeconfig")
    }

    /// The Secret with the kubeconfig for an entry of `kubeconfigs`.
    pub fn scoped_kubeconfig(&self, client: &str) -> String {
        self.named(&format!("kubeconfig-{client}"))
    }

    /// The Secret from which Cluster API reads the cluster CA bundle.
    pub fn cluster_api_bundle(&self) -> String {
        self.named("ca")
    }

    /// The Secret with the client certificate for Prometheus.
    pub fn metrics_client(&self) -> String {
        self.named("metrics-client")
    }

    /// The Lease that a replica of `component` holds while it restarts its child.
    pub fn restart_lease(&self, component: Component) -> String {
        self.named(&format!("restart-{}", component.name()))
    }

    /// The ConfigMap that only serves as owner of the run-time objects that uninstalling deletes.
    pub fn anchor(&self) -> String {
        self.named("anchor")
    }

    /// The audience of the tokens with which Pods authenticate to the certificate authority.
    pub fn audience(&self, namespace: &str) -> String {
        format!("pilothouse.{namespace}.{}", self.release)
    }

    fn named(&self, suffix: &str) -> String {
        format!("{}-{suffix}", self.release)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_account_maps_to_a_component_of_its_own_release_only() {
        let demo = ReleaseObjects::of("demo");
        for component in Component::ALL {
            assert_eq!(demo.component_of_service_account(&demo.component(component)), Some(component));
        }
        assert_eq!(demo.component_of_service_account("demo"), None);
        assert_eq!(ReleaseObjects::of("demo-etcd").component_of_service_account("demo-etcd"), None);
        assert_eq!(demo.audience("tenants"), "pilothouse.tenants.demo");
    }

    #[test]
    fn names_map_back_to_the_release() {
        let demo = ReleaseObjects::of("demo");
        assert_eq!(ReleaseObjects::of_cluster_record(&demo.cluster_record()), Some(demo.clone()));
        for component in Component::ALL {
            assert_eq!(
                ReleaseObjects::of_restart_lease(&demo.restart_lease(component), component),
                Some(demo.clone())
            );
        }
        assert_eq!(ReleaseObjects::of_version_record(&demo.version_record()), Some(demo.clone()));
        assert_eq!(ReleaseObjects::of_cluster_record("my-own-name"), None);
        assert_eq!(ReleaseObjects::of_version_record("my-own-name"), None);
    }

    #[test]
    fn names_fit_a_dns_label() {
        let longest = ReleaseObjects::of("r".repeat(MAX_RELEASE_NAME_LENGTH));
        for component in Component::ALL {
            assert!(longest.restart_lease(component).len() <= 63);
            // A Deployment's Pods add a hash of 10 characters, a suffix of 5 and two dashes.
            assert!(longest.component(component).len() <= 63 - 8);
        }
        assert!(longest.apiserver_replicas().len() <= 63);
        assert!(longest.apiserver_addresses().len() <= 63);
    }
}
