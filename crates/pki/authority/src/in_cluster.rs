//! Runs the certificate-authority in a management cluster, with any number of replicas.
//!
//! Keys and the admin kubeconfig are stored in Secrets, and trust bundles in a ConfigMap. Callers
//! authenticate with `ServiceAccount` tokens. If the management API is down or an RBAC permission
//! is missing, the replica waits and reports the reason.

pub(crate) mod addresses;
mod client_secrets;
pub(crate) mod import;
mod kubeconfig_secret;
mod metrics_secret;
mod name_probe;
mod ownership;
mod readiness;
mod reconcile;
mod release;
mod rotation_backend;
mod secret_contents;
mod secret_error;
mod secret_plan;
mod secret_reconciler;
mod secret_store;
mod startup;
mod trust;

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use base_names::Component;
use base_wait::{Backoff, Pace, jitter, wait_for};
use k8s_openapi::api::core::v1::{ConfigMap, Secret, Service};
use net::health::{HealthClient, StatusRegistry};
use net::management_api::{Followed, follow};
use pki_certificates::{InvalidName, Profile, SubjectAltName, pod_names};
use time::OffsetDateTime;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use self::addresses::{Addresses, load_balancer_names, reachable_names};
use self::ownership::Owner;
use self::readiness::Reports;
use self::reconcile::{RESYNC_INTERVAL, ReconcileError, Triggers, reconcile_forever};
use self::release::{ClientSecret, LONGEST_RETRY, Release};
use self::rotation_backend::{ClusterBackend, FRESH_FOR};
use self::secret_store::{OpenedSecrets, SecretStore};
use self::startup::{AuthenticationWorks, KeysOpened, ServiceRead, StatusProgress};
use crate::authn::ServiceAccountCallers;
use crate::backup::{Bundler, VersionRecord};
use crate::listener::{CHECK_INTERVAL, ServeError, serving_reason, sign};
use crate::rotation::Rotations;
use crate::serving_certificate::{ServingCertificate, ServingCertificateError};
use crate::settings::{ReleaseSettings, ServerSettings};
use crate::{AuthorityKeys, IssueError, Signer, SigningService};

/// Timeout for a Pod's `/statusz`, which is served from memory.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// The probe timeout allows for reading seven Secrets, at up to 5 s each.
const PACE: Pace = Pace {
    first: Duration::from_millis(100),
    longest: Duration::from_secs(2),
    probe_timeout: Duration::from_secs(35),
    ..Pace::DEFAULT
};

pub(crate) async fn serve_release(
    listener: TcpListener,
    settings: ServerSettings,
    release: ReleaseSettings,
    registry: StatusRegistry,
    stop: CancellationToken,
) -> Result<(), ServeError> {
    let api = release.management.connect()?;
    let ServerSettings {
        instance, listen_address, mut naming, lifetimes, rotation, backup_recipients, ..
    } = settings;
    naming.extra_names.extend(release.external_addresses.iter().map(|address| address.host.clone()));
    let (objects, verification) = (release.objects, release.token_verification);
    let bundler = Bundler {
        recipients: backup_recipients,
        service_subnets: naming.service_subnets.clone(),
        version_record: VersionRecord::ConfigMap(api.clone(), objects.version_record()),
    };
    let release = Rc::new(Release {
        key_source: release.key_source,
        creator: release.pod_uid.clone(),
        metrics_client: release.metrics_client,
        client_secrets: ClientSecret::all(&objects, release.kubeconfigs, release.cluster_api),
        token_algorithm: rotation.token_algorithm,
        owner: Owner::new(api.clone(), &objects, release.keep_state),
        addresses: Addresses::new(
            release.external_addresses,
            release.service_port,
            &objects,
            api.namespace(),
        ),
        konnectivity_service: release.konnectivity_service,
        settings_record: release.settings_record,
        reports: Reports::new(registry.clone()),
        published: RefCell::default(),
        rolled_back: Cell::default(),
        health: HealthClient::new(STATUS_TIMEOUT)?,
        kubeconfig_due: Notify::new(),
        metrics_client_due: Notify::new(),
        self_check_due: Notify::new(),
        trust_version: Rc::default(),
        api,
        objects,
    });
    let callers =
        Rc::new(ServiceAccountCallers::new(release.api.clone(), release.objects.clone(), verification));
    let store = release.store();
    let (opened, discovered, for_agents) = tokio::select! {
        found = release.wait(&store, &callers, &naming, &instance, &registry) => found,
        () = stop.cancelled() => return Ok(()),
    };
    let keys = Rc::new(opened.keys);
    // Another replica may have stored newer keys during the wait.
    keys.mark_fresh(opened.read_from, FRESH_FOR);
    // A certificate in a Secret is due at half of its lifetime.
    let resync = [Profile::Administrator, Profile::MetricsClient]
        .into_iter()
        .fold(RESYNC_INTERVAL, |resync, profile| resync.min(lifetimes.of(profile) / 12));
    let ca = Rc::new(Signer::new(Rc::clone(&keys), naming, lifetimes).with_node_hosts(settings.node_hosts));
    ca.set_discovered_names(discovered.clone());
    ca.set_discovered_konnectivity_names(for_agents);
    release.addresses.set_load_balancer(discovered);
    let own_names = release
        .own_names(&instance)
        .map_err(|error| ServingCertificateError::from(IssueError::from(error)))?;
    let now = OffsetDateTime::now_utc();
    let cert = ServingCertificate::new(Rc::clone(&ca), &instance, own_names, registry.clone(), now)?;
    let self_checks = self_check(&release, Rc::clone(&callers), &instance);
    let contents = Rc::new(RefCell::new(opened.contents));
    let published = Rc::new(Notify::new());
    let backend = ClusterBackend {
        release: Rc::clone(&release),
        contents: Rc::clone(&contents),
        published: Rc::clone(&published),
        keys: Rc::clone(&keys),
        backed_up: !bundler.recipients.is_empty(),
    };
    let rotations =
        Rotations::new(Rc::clone(&keys), backend, rotation, registry.clone(), serving_reason(listen_address));
    release.published.replace(rotations.published());
    let reconciling = release.reconcile_all(&keys, &ca, &instance, &published, resync, &registry);
    let reconciling_secrets = release.reconcile_secrets_forever(&store, &keys, &contents);
    let service = SigningService::new(callers, Rc::clone(&ca), OffsetDateTime::now_utc)
        .with_bundler(bundler)
        .with_trust_version(Rc::clone(&release.trust_version));
    let stopping = stop.clone();
    let closing = async {
        stopping.cancelled().await;
        release.trust_version.close();
        std::future::pending().await
    };
    let serving = sign(listener, service, cert, listen_address, registry.clone(), stop);
    tokio::select! {
        () = serving => Ok(()),
        never = reconciling => match never {},
        never = reconciling_secrets => match never {},
        never = self_checks => never,
        never = closing => never,
        never = rotations.run() => match never {},
        never = release.refresh_keys(&keys, &contents) => never,
        never = report_readiness(&release, &registry) => match never {},
    }
}

async fn report_readiness(release: &Release, registry: &StatusRegistry) -> Infallible {
    loop {
        registry.readiness(release.reports.readiness());
        registry.next_check(CHECK_INTERVAL).await;
    }
}

/// Checks that authentication works, and reports the result for readiness. A check runs at the
/// start, after any sign of trouble, and at each resync.
async fn self_check<T>(release: &Release, callers: Rc<ServiceAccountCallers>, own_pod: &str) -> T {
    let mut backoff = Backoff::growing(Duration::from_secs(1), LONGEST_RETRY, 1.5);
    loop {
        let result = callers.self_check(own_pod).await;
        let failed = result.is_err();
        release.trust_version.suspend(failed);
        release.reports.required("callers", result.map_err(|error| error.summary()));
        if !failed {
            backoff.reset();
        }
        // This also limits how often callers can cause a check.
        tokio::time::sleep(backoff.next_delay()).await;
        if !failed {
            tokio::select! {
                () = callers.failed() => {}
                () = release.self_check_due.notified() => {}
                () = tokio::time::sleep(jitter(RESYNC_INTERVAL)) => {}
            }
        }
    }
}

impl Release {
    fn store(&self) -> SecretStore {
        SecretStore {
            api: self.api.clone(),
            objects: self.objects.clone(),
            creator: self.creator.clone(),
            token_algorithm: self.token_algorithm,
        }
    }

    /// Waits for everything that is needed to sign certificates with the complete list of names.
    async fn wait(
        &self,
        store: &SecretStore,
        callers: &ServiceAccountCallers,
        naming: &pki_certificates::NamingSettings,
        own_pod: &str,
        registry: &StatusRegistry,
    ) -> (OpenedSecrets, Vec<SubjectAltName>, Vec<SubjectAltName>) {
        let progress = StatusProgress { registry };
        let mut names = crate::ServedNames::default();
        for component in [Component::KubeApiserver, Component::Konnectivity] {
            // Stands for the random name of a Pod.
            let instance = &format!("{component}-pod-name");
            let own = pod_names(component, instance, self.api.namespace(), &self.objects).unwrap_or_default();
            names.add(component, pki_certificates::Requester { instance, names: &own }, naming);
        }
        let opened = wait_for(
            &mut KeysOpened {
                store: store.clone(),
                source: self.key_source.clone(),
                names,
                last_error: None,
            },
            PACE,
            &progress,
        )
        .await;
        wait_for(&mut AuthenticationWorks { callers, own_pod }, PACE, &progress).await;
        let service = self.objects.component(Component::KubeApiserver);
        let read = async |service, names| {
            wait_for(&mut ServiceRead { api: &self.api, service, names }, PACE, &progress).await
        };
        let discovered = read(service, load_balancer_names).await;
        let for_agents = match self.konnectivity_service.clone() {
            Some(service) => read(service, reachable_names).await,
            None => Vec::new(),
        };
        (opened, discovered, for_agents)
    }

    /// Watches the address of the konnectivity servers' Service.
    async fn follow_konnectivity_service(&self, ca: &Signer) -> Infallible {
        let Some(name) = &self.konnectivity_service else { return std::future::pending().await };
        follow::<Service>(&self.api, name, |seen| match seen {
            Followed::Present(service) => ca.set_discovered_konnectivity_names(reachable_names(&service)),
            // New names restart the servers, which would not help agents without a Service.
            Followed::Absent | Followed::Unavailable(_) => {}
        })
        .await
    }

    fn own_names(&self, instance: &str) -> Result<Vec<SubjectAltName>, InvalidName> {
        pod_names(Component::CertificateAuthority, instance, self.api.namespace(), &self.objects)
    }

    /// Reconciles the trust bundles and the client Secrets, and watches the API server Service.
    async fn reconcile_all(
        &self,
        keys: &AuthorityKeys,
        ca: &Signer,
        instance: &str,
        published: &Notify,
        resync: Duration,
        registry: &StatusRegistry,
    ) -> Infallible {
        let (trust, kubeconfig) = (self.objects.trust(), self.objects.kubeconfig());
        let trust = reconcile_forever::<ConfigMap>(
            &self.api,
            &trust,
            Triggers { wake: published, resync: RESYNC_INTERVAL },
            |version| self.trust_version.set(version),
            |outcome| self.reports.required("trust", outcome),
            async || self.publish(keys).await,
        );
        let kubeconfig = reconcile_forever::<Secret>(
            &self.api,
            &kubeconfig,
            Triggers { wake: &self.kubeconfig_due, resync },
            |_| (),
            |outcome| self.reports.optional("kubeconfig", outcome),
            async || self.write_kubeconfig(keys, ca, instance, registry).await,
        );
        let metrics = async {
            let name = self.objects.metrics_client();
            let report = |outcome| self.reports.optional("metrics client", outcome);
            let write = async || self.write_metrics_secret(keys, ca, instance).await;
            let triggers = Triggers { wake: &self.metrics_client_due, resync };
            reconcile_forever::<Secret>(&self.api, &name, triggers, |_| (), report, write).await
        };
        let clients = futures_util::future::join_all(self.client_secrets.iter().map(async |secret| {
            let report = |outcome| self.reports.optional(&secret.name, outcome);
            let write = async || self.write_client_secret(secret, ca, registry).await;
            let triggers = Triggers { wake: &secret.due, resync };
            reconcile_forever::<Secret>(&self.api, &secret.name, triggers, |_| (), report, write).await
        }));
        let service = self.objects.component(Component::KubeApiserver);
        let service = follow::<Service>(&self.api, &service, |seen| {
            let discovered = match &seen {
                Followed::Present(service) => load_balancer_names(service),
                Followed::Absent => Vec::new(),
                Followed::Unavailable(error) => {
                    return self.reports.optional("load balancer", Err(error.summary()));
                }
            };
            self.reports.optional("load balancer", Ok(()));
            if self.addresses.set_load_balancer(discovered.clone()) {
                tracing::info!(addresses = ?discovered, "API server load balancer changed");
                ca.set_discovered_names(discovered);
                self.kubeconfig_due.notify_one();
            }
        });
        tokio::select! {
            never = trust => never,
            never = kubeconfig => never,
            never = metrics, if self.metrics_client => never,
            Some(never) = async { clients.await.pop() } => never,
            never = service => never,
            never = self.follow_konnectivity_service(ca) => never,
        }
    }
}
