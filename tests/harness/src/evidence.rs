//! Objects and credentials that a test creates in one control plane and expects in its successor.

use std::path::Path;
use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::authentication::v1::{SelfSubjectReview, TokenRequest};
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use kube::api::{Api, ObjectMeta, PostParams};
use kube::config::{AuthInfo, Kubeconfig};
use kube::{Client, Config};

use crate::{Endpoint, create_namespace, eventually};

/// A name in the certificate of every API server.
const SERVER_NAME: &str = "kubernetes.default.svc";
/// Lets a poll try again if a server hangs.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A kubeconfig as it was when it was read, which can be pointed at another server.
#[derive(Debug, Clone)]
pub struct Credentials(Config);

impl Credentials {
    /// Reads a kubeconfig with embedded certificates.
    pub async fn read(kubeconfig: &Path) -> Self {
        net::tls::install_provider();
        let kubeconfig = Kubeconfig::read_from(kubeconfig).expect("the kubeconfig is readable");
        let options = kube::config::KubeConfigOptions::default();
        Self(Config::from_custom_kubeconfig(kubeconfig, &options).await.expect("the kubeconfig is usable"))
    }

    /// The same CA bundle, with `token` instead of the client certificate.
    #[must_use]
    pub fn with_token(&self, token: &str) -> Self {
        let mut configuration = self.0.clone();
        configuration.auth_info = AuthInfo { token: Some(token.to_owned().into()), ..AuthInfo::default() };
        Self(configuration)
    }

    /// The same CA bundle, without credentials.
    #[must_use]
    pub fn anonymous(&self) -> Self {
        let mut configuration = self.0.clone();
        configuration.auth_info = AuthInfo::default();
        Self(configuration)
    }

    /// The same credentials, with the CA bundle of `other`.
    #[must_use]
    pub fn trusting(&self, other: &Self) -> Self {
        let mut configuration = other.0.clone();
        configuration.auth_info = self.0.auth_info.clone();
        Self(configuration)
    }

    /// A client for an API server. It never retries a request.
    #[must_use]
    pub fn client_of(&self, server: &Endpoint) -> Client {
        self.client_expecting(server, SERVER_NAME)
    }

    /// Like [`Self::client_of`], but the server's certificate must be valid for `name`.
    #[must_use]
    pub fn client_expecting(&self, server: &Endpoint, name: &str) -> Client {
        let mut configuration = self.0.clone();
        configuration.tls_server_name = Some(name.to_owned());
        configuration.default_retry = false;
        configuration.read_timeout = Some(REQUEST_TIMEOUT);
        configuration.connect_timeout = Some(REQUEST_TIMEOUT);
        Self(configuration).client(&format!("https://{}", server.socket))
    }

    /// A client for the server at `url`. It verifies the server with the old CA bundle.
    #[must_use]
    pub fn client(&self, url: &str) -> Client {
        let mut configuration = self.0.clone();
        configuration.cluster_url = url.parse().expect("a URL");
        Client::try_from(configuration).expect("a client")
    }

    /// The name under which the server at `url` authenticates these credentials.
    pub async fn user_at(&self, url: &str) -> String {
        let reviews = Api::<SelfSubjectReview>::all(self.client(url));
        let review = reviews.create(&PostParams::default(), &SelfSubjectReview::default()).await;
        let user = review.expect("the old credentials are accepted").status.and_then(|it| it.user_info);
        user.and_then(|user| user.username).expect("a user name")
    }
}

/// Creates a ServiceAccount and its namespace, and returns a token for it.
pub async fn create_token(client: &Client, namespace: &str, name: &str) -> String {
    create_namespace(client, namespace).await;
    let (accounts, post) =
        (Api::<ServiceAccount>::namespaced(client.clone(), namespace), PostParams::default());
    let account = ServiceAccount { metadata: named(name), ..ServiceAccount::default() };
    accounts.create(&post, &account).await.expect("creating a ServiceAccount");
    let request = async || accounts.create_token_request(name, &post, &TokenRequest::default()).await;
    eventually("a token", Duration::from_secs(30), request).await.status.expect("a token").token
}

/// Creates a Secret whose value is its name. Returns its revision.
pub async fn create_secret(client: &Client, namespace: &str, name: &str) -> i64 {
    let data = Some([("value".to_owned(), ByteString(name.into()))].into());
    let secret = Secret { metadata: named(name), data, ..Secret::default() };
    let secrets = Api::<Secret>::namespaced(client.clone(), namespace);
    let created = secrets.create(&PostParams::default(), &secret).await.expect("creating a Secret");
    created.metadata.resource_version.expect("a resource version").parse().expect("a revision")
}

/// Whether a Secret from [`create_secret`] exists. Panics if it is unreadable or has another value.
pub async fn has_secret(client: &Client, namespace: &str, name: &str) -> bool {
    let found = Api::<Secret>::namespaced(client.clone(), namespace).get_opt(name).await;
    let data = found.expect("reading a Secret").map(|secret| secret.data.unwrap_or_default());
    data.inspect(|data| assert_eq!(data["value"].0, name.as_bytes())).is_some()
}

fn named(name: &str) -> ObjectMeta {
    ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() }
}
