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
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use base_names::{Component, labels};
use base_status::StatusRegistry;
use base_wait::job::{self, Job, Next, RESYNC, RETRY, TICK};
use base_wait::{Pace, jitter, wait_for};
use futures_util::future::join_all;
use k8s_openapi::api::core::v1::{ConfigMap, Secret, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use net::address_hints;
use net::health::HealthClient;
use net::management_api::{Followed, follow, follow_all};
use pki_certificates::{NamingSettings, Profile, Requester, SubjectAltName, TokenAlgorithm, pod_names};
use time::OffsetDateTime;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use self::addresses::{Addresses, load_balancer_names, reachable_names};
use self::ownership::Owner;
use self::readiness::{Reports, TRUST_TASK};
use self::reconcile::{TaskError, Triggers, reconcile_forever};
use self::release::{ClientSecret, Release};
use self::rotation_backend::{ClusterBackend, FRESH_FOR};
use self::secret_store::{OpenedSecrets, SecretStore};
use self::startup::{AuthenticationWorks, KeysOpened, ServiceRead, StatusProgress};
use crate::authn::ServiceAccountCallers;
use crate::backup::{Bundler, RecordLocation};
use crate::listener::{ServeError, serve_api};
use crate::rotation::Rotations;
use crate::serving_certificate::{ServingCertificate, ServingCertificateError};
use crate::settings::{ReleaseSettings, ServerSettings};
use crate::{AuthorityKeys, IssueError, Lifetimes, ServedNames, Signer, SigningService};

/// Timeout for a Pod's `/statusz`, which is served from memory.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// How the prerequisites are polled at startup. The probe timeout allows for reading seven Secrets,
/// at up to 5 s each.
const PACE: Pace = Pace {
    first: Duration::from_millis(100),
    longest: Duration::from_secs(2),
    probe_timeout: Duration::from_secs(35),
    ..Pace::DEFAULT
};
const LOAD_BALANCER_TASK: &str = "load balancer";

/// What a replica has read before it can sign.
struct Prerequisites {
    secrets: OpenedSecrets,
    /// The addresses of the API servers' load balancer.
    load_balancer_names: Vec<SubjectAltName>,
    /// The addresses at which agents reach the konnectivity servers.
    konnectivity_names: Vec<SubjectAltName>,
}

/// What the reconcilers of the client Secrets need to issue a certificate.
struct Issuer<'a> {
    keys: &'a AuthorityKeys,
    signer: &'a Signer,
    instance: &'a str,
    registry: &'a StatusRegistry,
    /// The longest time between two checks of a Secret.
    resync: Duration,
}

/// Waits for the keys, then signs certificates and maintains the release's objects until `stop`.
pub(crate) async fn serve_release(
    listener: TcpListener,
    settings: ServerSettings,
    release_settings: ReleaseSettings,
    registry: StatusRegistry,
    stop: CancellationToken,
) -> Result<(), ServeError> {
    let ServerSettings {
        instance,
        listen_address,
        mut naming,
        node_hosts,
        lifetimes,
        rotation,
        backup_recipients,
        ..
    } = settings;
    let external_hosts = release_settings.external_addresses.iter().map(|address| address.host.clone());
    naming.extra_names.extend(external_hosts);

    let verification = release_settings.token_verification;
    let release = Rc::new(Release::connect(release_settings, rotation.token_algorithm, &registry)?);
    let callers =
        Rc::new(ServiceAccountCallers::new(release.api.clone(), release.objects.clone(), verification));
    let store = release.store();

    let config_map = |name| RecordLocation::ConfigMap(release.api.clone(), name);
    let bundler = Bundler {
        recipients: backup_recipients,
        version_record: config_map(release.objects.version_record()),
        settings_record: release.settings_record.clone().map_or(RecordLocation::Unknown, config_map),
        last_settings: None.into(),
    };

    let Prerequisites { secrets, load_balancer_names, konnectivity_names } = tokio::select! {
        found = release.wait_for_prerequisites(&store, &callers, &naming, &instance, &registry) => found,
        () = stop.cancelled() => return Ok(()),
    };
    let keys = Rc::new(secrets.keys);
    // Freshness counts from the read, because another replica may have stored newer keys since.
    keys.mark_fresh(secrets.read_from, FRESH_FOR);
    let contents = Rc::new(RefCell::new(secrets.contents));

    let resync = client_secret_resync(&lifetimes);
    let signer = Rc::new(Signer::new(Rc::clone(&keys), naming, lifetimes).with_node_hosts(node_hosts));
    signer.set_discovered_names(load_balancer_names.clone());
    signer.set_discovered_konnectivity_names(konnectivity_names);
    release.addresses.set_load_balancer(load_balancer_names);
    let certificate = release.serving_certificate(&signer, &instance, &registry)?;

    let trust_due = Rc::new(Notify::new());
    let backend = ClusterBackend {
        release: Rc::clone(&release),
        contents: Rc::clone(&contents),
        trust_due: Rc::clone(&trust_due),
        keys: Rc::clone(&keys),
        backed_up: !bundler.recipients.is_empty(),
    };
    let rotations = Rotations::new(Rc::clone(&keys), backend, rotation, registry.clone());
    release.published.replace(rotations.published());

    let service = SigningService::new(Rc::clone(&callers), Rc::clone(&signer), OffsetDateTime::now_utc)
        .with_bundler(bundler)
        .with_updates(Rc::clone(&release.updates));
    let issuer = Issuer { keys: &keys, signer: &signer, instance: &instance, registry: &registry, resync };
    let self_check =
        SelfCheck { release: &release, callers: &callers, own_pod: &instance, has_failed: false };
    tokio::select! {
        () = serve_api(listener, service, certificate, listen_address, registry.clone(), stop.clone()) => {
            Ok(())
        }
        never = release.reconcile_all(&issuer, &trust_due) => never,
        never = release.reconcile_secrets_forever(&store, &keys, &contents) => never,
        never = release.refresh_keys(&keys, &contents) => never,
        never = rotations.run() => never,
        never = job::run_forever(self_check) => never,
        never = report_readiness(&release, &registry) => never,
        never = close_updates(&release, &stop) => never,
    }
}

/// How often the client Secrets are checked. A certificate in a Secret is due at half of its
/// lifetime. Twelve checks per lifetime renew even a short-lived one well before it expires.
fn client_secret_resync(lifetimes: &Lifetimes) -> Duration {
    let shortest = lifetimes.of(Profile::Administrator).min(lifetimes.of(Profile::MetricsClient));
    RESYNC.min(shortest / 12)
}

/// Ends the requests that wait for an update, so that they do not delay the shutdown.
async fn close_updates(release: &Release, stop: &CancellationToken) -> ! {
    stop.cancelled().await;
    release.updates.close();
    pending().await
}

/// Keeps the readiness in `registry` current, and selects how often periodic checks run.
async fn report_readiness(release: &Release, registry: &StatusRegistry) -> ! {
    loop {
        // Only a rotation needs frequent checks.
        let is_rotating = registry.summary().rotations.iter().any(|it| it.in_progress);
        registry.set_low_power(!is_rotating);
        registry.readiness(release.reports.readiness());
        registry.next_check(TICK).await;
    }
}

/// The job that checks that authentication works, and reports the result for readiness. A check runs at the
/// start, after any sign of trouble, and at each resync.
struct SelfCheck<'a> {
    release: &'a Release,
    callers: &'a ServiceAccountCallers,
    own_pod: &'a str,
    has_failed: bool,
}

impl Job for SelfCheck<'_> {
    async fn pass(&mut self) -> Next {
        let result = self.callers.self_check(self.own_pod).await;
        self.has_failed = result.is_err();
        // If these requests fail, the watches behind the updates may have stalled too.
        self.release.updates.suspend(self.has_failed);
        self.release.reports.required("callers", result.map_err(TaskError::Authentication));
        if self.has_failed { Next::Retry(RETRY) } else { Next::After(jitter(RESYNC)) }
    }

    /// Callers can neither shorten a backoff, nor cause more than one check per tick.
    async fn woken(&mut self) {
        if self.has_failed {
            return pending().await;
        }
        tokio::time::sleep(TICK).await;
        tokio::select! {
            () = self.callers.failed() => {}
            () = self.release.self_check_due.notified() => {}
        }
    }
}

impl Release {
    fn connect(
        settings: ReleaseSettings,
        token_algorithm: Option<TokenAlgorithm>,
        registry: &StatusRegistry,
    ) -> Result<Self, ServeError> {
        let api = settings.management.connect()?;
        let objects = settings.objects;

        Ok(Self {
            key_source: settings.key_source,
            backup_check: settings.backup_check,
            creator: settings.pod_uid,
            metrics_client: settings.metrics_client,
            client_secrets: ClientSecret::all(&objects, settings.kubeconfigs, settings.cluster_api),
            token_algorithm,
            owner: Owner::new(api.clone(), &objects, settings.keep_state),
            etcd_stateful_set: settings.etcd_stateful_set,
            addresses: Addresses::new(
                settings.external_addresses,
                settings.service_port,
                &objects,
                api.namespace(),
            ),
            konnectivity_service: settings.konnectivity_service,
            settings_record: settings.settings_record,
            reports: Reports::new(registry.clone()),
            published: RefCell::default(),
            rolled_back: Cell::default(),
            health: HealthClient::new(STATUS_TIMEOUT)?,
            kubeconfig_due: Notify::new(),
            metrics_client_due: Notify::new(),
            self_check_due: Notify::new(),
            updates: Rc::default(),
            api,
            objects,
        })
    }

    fn store(&self) -> SecretStore {
        SecretStore {
            api: self.api.clone(),
            objects: self.objects.clone(),
            creator: self.creator.clone(),
            token_algorithm: self.token_algorithm,
        }
    }

    /// Waits for everything that is needed to sign certificates with the complete list of names.
    async fn wait_for_prerequisites(
        &self,
        store: &SecretStore,
        callers: &ServiceAccountCallers,
        naming: &NamingSettings,
        own_pod: &str,
        registry: &StatusRegistry,
    ) -> Prerequisites {
        let progress = StatusProgress { registry };

        let mut keys_opened = KeysOpened {
            store: store.clone(),
            source: self.key_source.clone(),
            backup_check: self.backup_check.clone(),
            names: self.served_names(naming),
            registry: registry.clone(),
            last_error: None,
        };
        let secrets = wait_for(&mut keys_opened, PACE, &progress).await;
        wait_for(&mut AuthenticationWorks { callers, own_pod }, PACE, &progress).await;

        let read_names = async |service, names| {
            wait_for(&mut ServiceRead { api: &self.api, service, names }, PACE, &progress).await
        };
        let api_server_service = self.objects.component(Component::KubeApiserver);
        let load_balancer_names = read_names(api_server_service, load_balancer_names).await;
        let konnectivity_names = match self.konnectivity_service.clone() {
            Some(service) => read_names(service, reachable_names).await,
            None => Vec::new(),
        };
        Prerequisites { secrets, load_balancer_names, konnectivity_names }
    }

    /// Returns the names that an imported CA must be allowed to sign.
    fn served_names(&self, naming: &NamingSettings) -> ServedNames {
        let mut served = ServedNames::default();
        for component in [Component::KubeApiserver, Component::Konnectivity] {
            // Stands for the random name of a Pod.
            let instance = &format!("{component}-pod-name");
            // One invalid name leaves out all of the Pod's names. The error is reported when a Pod
            // requests a certificate.
            let names =
                pod_names(component, instance, self.api.namespace(), &self.objects).unwrap_or_default();
            served.add(component, Requester { instance, names: &names }, naming);
        }
        served
    }

    /// Issues the certificate of this replica's own HTTPS server.
    fn serving_certificate(
        &self,
        signer: &Rc<Signer>,
        instance: &str,
        registry: &StatusRegistry,
    ) -> Result<ServingCertificate, ServingCertificateError> {
        let names = pod_names(Component::CertificateAuthority, instance, self.api.namespace(), &self.objects)
            .map_err(IssueError::from)?;
        ServingCertificate::new(
            Rc::clone(signer),
            instance,
            names,
            registry.clone(),
            OffsetDateTime::now_utc(),
        )
    }

    /// Reconciles the trust bundles and the client Secrets, and watches the Services and their
    /// endpoints.
    async fn reconcile_all(&self, issuer: &Issuer<'_>, trust_due: &Notify) -> ! {
        tokio::select! {
            never = self.maintain_trust(issuer.keys, trust_due) => never,
            never = self.maintain_admin_kubeconfig(issuer) => never,
            never = self.maintain_metrics_client(issuer), if self.metrics_client => never,
            never = self.maintain_client_secrets(issuer) => never,
            never = self.follow_api_server_service(issuer.signer) => never,
            never = self.follow_konnectivity_service(issuer.signer) => never,
            never = self.follow_addresses() => never,
        }
    }

    async fn maintain_trust(&self, keys: &AuthorityKeys, due: &Notify) -> ! {
        reconcile_forever::<ConfigMap>(
            &self.api,
            &self.objects.trust(),
            Triggers { wake: due, resync: RESYNC },
            |version| self.updates.set_trust_version(version),
            |outcome| self.reports.required(TRUST_TASK, outcome),
            async || self.publish(keys).await,
        )
        .await
    }

    async fn maintain_admin_kubeconfig(&self, issuer: &Issuer<'_>) -> ! {
        reconcile_forever::<Secret>(
            &self.api,
            &self.objects.kubeconfig(),
            Triggers { wake: &self.kubeconfig_due, resync: issuer.resync },
            |_version| (),
            |outcome| self.reports.optional("kubeconfig", outcome),
            async || {
                self.write_kubeconfig(issuer.keys, issuer.signer, issuer.instance, issuer.registry).await
            },
        )
        .await
    }

    async fn maintain_metrics_client(&self, issuer: &Issuer<'_>) -> ! {
        reconcile_forever::<Secret>(
            &self.api,
            &self.objects.metrics_client(),
            Triggers { wake: &self.metrics_client_due, resync: issuer.resync },
            |_version| (),
            |outcome| self.reports.optional("metrics client", outcome),
            async || self.write_metrics_secret(issuer.keys, issuer.signer, issuer.instance).await,
        )
        .await
    }

    async fn maintain_client_secrets(&self, issuer: &Issuer<'_>) -> ! {
        join_all(self.client_secrets.iter().map(|secret| self.maintain_client_secret(secret, issuer))).await;
        // The reconcilers never return, so this is reached only if there are no client Secrets.
        pending().await
    }

    async fn maintain_client_secret(&self, secret: &ClientSecret, issuer: &Issuer<'_>) -> ! {
        reconcile_forever::<Secret>(
            &self.api,
            &secret.name,
            Triggers { wake: &secret.due, resync: issuer.resync },
            |_version| (),
            |outcome| self.reports.optional(&secret.name, outcome),
            async || self.write_client_secret(secret, issuer.signer, issuer.registry).await,
        )
        .await
    }

    /// Watches the addresses of the API servers' Service, which the konnectivity servers may share.
    ///
    /// Each Service is watched by its name. A list would also hold the Services of others, whose size
    /// has no limit (`docs/design/management-cluster.md#api-load`).
    async fn follow_api_server_service(&self, signer: &Signer) -> ! {
        let name = self.objects.component(Component::KubeApiserver);
        let is_shared = self.konnectivity_service.as_ref() == Some(&name);

        follow::<Service>(&self.api, &name, |seen| match seen {
            Followed::Present(service) => {
                self.set_load_balancer(signer, load_balancer_names(&service));
                if is_shared {
                    signer.set_discovered_konnectivity_names(reachable_names(&service));
                }
            }
            Followed::Absent => self.set_load_balancer(signer, Vec::new()),
            Followed::Unavailable(error) => {
                self.reports.optional(LOAD_BALANCER_TASK, Err(TaskError::Watch(error)));
            }
        })
        .await
    }

    /// Watches the addresses of the konnectivity servers' Service, if they have their own.
    async fn follow_konnectivity_service(&self, signer: &Signer) -> ! {
        let Some(name) = &self.konnectivity_service else { pending::<!>().await };
        if *name == self.objects.component(Component::KubeApiserver) {
            // `follow_api_server_service` covers a shared Service.
            pending::<!>().await;
        }

        follow::<Service>(&self.api, name, |seen| match seen {
            Followed::Present(service) => signer.set_discovered_konnectivity_names(reachable_names(&service)),
            // Without the Service the names stay, because new ones would only restart the servers.
            Followed::Absent | Followed::Unavailable(_) => {}
        })
        .await
    }

    /// Passes the load balancer's current names on to the signer and to the admin kubeconfig.
    fn set_load_balancer(&self, signer: &Signer, names: Vec<SubjectAltName>) {
        self.reports.optional(LOAD_BALANCER_TASK, Ok(()));
        let has_changed = self.addresses.set_load_balancer(names.clone());
        if has_changed {
            let addresses = names.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            tracing::info!(addresses, "API server load balancer changed");
            signer.set_discovered_names(names);
            self.kubeconfig_due.notify_one();
        }
    }

    /// Passes the addresses of the release's Pods to the supervisors
    /// (`docs/design/management-cluster.md#address-hints`).
    async fn follow_addresses(&self) -> ! {
        // The Services of a parent chart have the same release label, so the component must match too.
        let own = labels::selector(&self.objects, &Component::ALL);
        let selector = format!("{own},service.kubernetes.io/headless");

        let mut has_warned = false;
        follow_all::<EndpointSlice>(&self.api, &selector, |seen| {
            if let Err(error) = &seen
                && error.is_forbidden()
                && !has_warned
            {
                has_warned = true;
                tracing::warn!(
                    error = error.summary(),
                    "cannot watch EndpointSlices, so rollouts wait for DNS; grant list and watch on \
                     endpointslices"
                );
            }

            // A failed watch clears the hints, so that supervisors rely on DNS alone.
            let hints = seen.map_or_default(|all| address_hints::from_slices(all.values()));
            self.updates.set_addresses(hints.clone());
            address_hints::set(hints);
        })
        .await
    }
}
