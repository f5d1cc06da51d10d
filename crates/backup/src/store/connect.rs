//! Creates the client of a store from its URL and credentials.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::local::LocalFileSystem;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, RetryConfig};
use supervisor_runtime::config::{Config, ConfigError, parse};
use url::Url;

use crate::store::StoreUrl;
use crate::store::credentials::{self, Setting, without_credentials};
use crate::store::http_client::Client;
use crate::store::open_error::OpenError;
use crate::store::store_url::{Location, Provider};

/// How to reach a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreConfig {
    /// The location.
    pub url: StoreUrl,
    /// A directory with one file per credential, such as a mounted Secret. The files have the names
    /// of the provider's environment variables and take precedence over those variables.
    pub credentials: Option<PathBuf>,
    /// PEM certificates to trust in addition to the public CAs.
    pub ca_file: Option<PathBuf>,
}

impl StoreConfig {
    /// Returns the store of the section `backup`, if it has one.
    pub fn for_backup(Config { backup, .. }: &Config) -> Result<Option<Self>, ConfigError> {
        let url = backup.url.as_ref().map(|it| parse("backup.url", it)).transpose()?;
        Ok(url.map(|url| Self {
            url,
            credentials: backup.credentials_directory.clone(),
            ca_file: backup.ca_file.clone(),
        }))
    }
}

/// Reads the credentials and creates a client. Sends no request.
pub(crate) fn connect(config: &StoreConfig) -> Result<Arc<dyn ObjectStore>, OpenError> {
    let (provider, bucket, prefix, options) = match &config.url.location {
        Location::Directory(path) if !path.is_dir() => {
            return Err(OpenError::NoDirectory);
        }
        Location::Directory(path) => {
            let directory = LocalFileSystem::new_with_prefix(path);
            let directory = directory.map_err(|error| OpenError::Provider(error.to_string()))?;
            return Ok(Arc::new(directory.with_fsync(true)));
        }
        Location::Bucket { provider, bucket, prefix, options } => (provider, bucket, prefix, options),
    };

    // Later settings override earlier ones.
    let has_endpoint = options.iter().any(|(name, _)| name == "endpoint");
    let mut settings = from_environment(*provider, has_endpoint)?;
    if let Some(directory) = &config.credentials {
        settings.extend(credentials::from_directory(directory, |name| is_setting(*provider, name))?);
    }
    for (name, value) in options {
        // `AWS_ENDPOINT_URL_S3` would otherwise take precedence over the URL.
        let name = if *provider == Provider::S3 && name == "endpoint" { "aws_endpoint_url_s3" } else { name };
        settings.push(Setting { name: name.to_owned(), value: value.clone() });
    }

    let client = Client::new(config.ca_file.as_deref())?;
    // Few retries, so that a failure is soon visible. Callers repeat whole operations.
    let retry = RetryConfig { max_retries: 3, retry_timeout: Duration::from_secs(60), ..Default::default() };
    // The three builders have the same methods but no common trait.
    macro_rules! configure {
        ($builder:expr) => {{
            let mut builder = $builder.with_http_connector(client).with_retry(retry);
            for Setting { name, value } in &settings {
                let key = name.to_ascii_lowercase().parse();
                let key = key.map_err(|_| OpenError::UnknownCredential(name.clone()))?;
                builder = builder.with_config(key, value);
            }
            builder
        }};
    }

    // The bucket is set last, because a Secret may name another one.
    //
    // Objects are deleted one at a time, so a batch saves no request. `object_store` does not retry a delete
    // that fails inside a batch, and some servers have no batches. Only Azure's client always uses them, so a
    // failed delete there waits for the next round of retention.
    let store = match provider {
        Provider::S3 => {
            let builder = configure!(AmazonS3Builder::new()).with_disable_bulk_delete(true);
            with_s3_bucket(builder, bucket)?.build().map(|store| prefixed(store, prefix))
        }
        Provider::Google => {
            let builder = configure!(GoogleCloudStorageBuilder::new()).with_disable_bulk_delete(true);
            builder.with_bucket_name(bucket).build().map(|store| prefixed(store, prefix))
        }
        Provider::Azure => {
            let builder = configure!(MicrosoftAzureBuilder::new());
            builder.with_container_name(bucket).build().map(|store| prefixed(store, prefix))
        }
    };
    store.map_err(|error| OpenError::Provider(without_credentials(error.to_string(), &settings)))
}

fn prefixed(store: impl ObjectStore, prefix: &str) -> Arc<dyn ObjectStore> {
    Arc::new(PrefixStore::new(store, prefix))
}

/// Returns the provider's settings among this process's variables. If the URL `has_endpoint`, the variables
/// for S3's endpoint have no effect, and are not checked.
fn from_environment(provider: Provider, has_endpoint: bool) -> Result<Vec<Setting>, OpenError> {
    let variables = std::env::vars_os()
        .map(|(name, value)| (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned()));
    credentials::from_variables(provider, variables, |variable| {
        let is_endpoint = matches!(
            variable.to_ascii_lowercase().parse(),
            Ok(AmazonS3ConfigKey::Endpoint | AmazonS3ConfigKey::S3Endpoint)
        );
        is_setting(provider, variable) && !(has_endpoint && is_endpoint)
    })
}

/// Whether `object_store` has a setting with this name for the provider.
fn is_setting(provider: Provider, name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    match provider {
        Provider::S3 => name.parse::<AmazonS3ConfigKey>().is_ok(),
        Provider::Google => name.parse::<GoogleConfigKey>().is_ok(),
        Provider::Azure => name.parse::<AzureConfigKey>().is_ok(),
    }
}

/// Sets the bucket, and adds it to a custom endpoint if necessary. For virtual-hosted requests,
/// `object_store` expects the bucket in the endpoint's host name.
fn with_s3_bucket(builder: AmazonS3Builder, bucket: &str) -> Result<AmazonS3Builder, OpenError> {
    let builder = builder.with_bucket_name(bucket);
    let setting = |key| builder.get_config_value(&key);
    let is_virtual = setting(AmazonS3ConfigKey::VirtualHostedStyleRequest)
        .is_some_and(|it| matches!(it.to_ascii_lowercase().as_str(), "true" | "1" | "on" | "yes" | "y"));
    let endpoint = setting(AmazonS3ConfigKey::S3Endpoint).or_else(|| setting(AmazonS3ConfigKey::Endpoint));
    let Some(endpoint) = endpoint else { return Ok(builder) };
    if !is_virtual {
        return Ok(builder);
    }

    let endpoint = virtual_host(&endpoint, bucket).ok_or(OpenError::NoVirtualHost)?;
    Ok(builder.with_config(AmazonS3ConfigKey::S3Endpoint, endpoint))
}

/// Returns `endpoint` with the bucket as the first label of its host name. `None` if `endpoint` is
/// no URL with a domain name.
fn virtual_host(endpoint: &str, bucket: &str) -> Option<String> {
    let mut url = Url::parse(endpoint).ok()?;
    let label = format!("{bucket}.");
    let domain = url.domain()?;
    let host = [&label, domain.trim_prefix(&label)].concat();
    url.set_host(Some(&host)).ok()?;
    Some(url.as_str().trim_end_matches('/').to_owned())
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};

    use object_store::ObjectStoreExt as _;

    use super::*;
    use crate::store::Store;

    /// Opens a store whose URL ends with the address of a fake server. That server gives the `responses`, each
    /// with a status and a body. The channel receives the first line of each request.
    fn with_fake_server(
        url: &str,
        credentials: &[&str],
        responses: Vec<(&'static str, &'static str)>,
    ) -> (Store, std::sync::mpsc::Receiver<String>) {
        net::tls::install_provider();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("{url}http://{}", listener.local_addr().unwrap()).parse().unwrap();

        let (sender, requests) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            for (status, body) in responses {
                let (mut stream, _) = listener.accept().unwrap();
                let lines = BufReader::new(&stream).lines().map(Result::unwrap);
                let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
                sender.send(head[0].clone()).unwrap();

                let length = body.len();
                write!(
                    stream,
                    "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
                )
                .unwrap();
            }
        });

        let directory = tempfile::tempdir().unwrap();
        for name in credentials {
            base_fs::write_private(&directory.path().join(name), b"dummy").unwrap();
        }
        let config = StoreConfig { url, credentials: Some(directory.path().to_owned()), ca_file: None };
        (Store::open(&config).unwrap(), requests)
    }

    #[tokio::test]
    async fn a_failed_delete_from_google_is_retried() {
        let responses = vec![("503 Service Unavailable", ""), ("204 No Content", "")];
        let (store, requests) =
            with_fake_server("gs://backups?base_url=", &["GOOGLE_BEARER_TOKEN"], responses);

        store.objects.delete(&"old".into()).await.unwrap();
        assert_eq!(requests.try_iter().collect::<Vec<_>>(), ["DELETE /backups/old HTTP/1.1"; 2]);
    }

    #[tokio::test]
    async fn a_listing_that_finds_no_key_blames_the_endpoint_and_a_read_does_not() {
        let no_key = ("404 Not Found", "<Error><Code>NoSuchKey</Code><Message>No.</Message></Error>");
        let credentials = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
        let (store, _requests) = with_fake_server("s3://backups?endpoint=", &credentials, vec![no_key; 2]);

        let error = store.catalog().await.unwrap_err().to_string();
        assert!(error.contains("remove the bucket's name from the endpoint"), "{error}");
        std::assert_matches!(store.read("clock", "a").await, Err(crate::store::StoreError::Missing { .. }));
    }

    #[tokio::test]
    async fn the_error_of_an_unreachable_store_begins_with_the_cause() {
        net::tls::install_provider();
        let credentials = tempfile::tempdir().unwrap();
        for name in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"] {
            base_fs::write_private(&credentials.path().join(name), b"a").unwrap();
        }

        let config = StoreConfig {
            url: "s3://backups/a?endpoint=http://127.0.0.1:1".parse().unwrap(),
            credentials: Some(credentials.path().to_owned()),
            ca_file: None,
        };

        let error = Store::open(&config).unwrap().catalog().await.unwrap_err().to_string();
        let expected = "the backup store is unreachable: Connection refused (os error 111) for 127.0.0.1:1; \
                        cannot list s3://backups/a";
        assert!(error.starts_with(expected), "{error}");
    }

    #[test]
    fn a_virtual_host_names_the_bucket_once() {
        for endpoint in ["https://s3.test:9000/", "https://backups.s3.test:9000"] {
            assert_eq!(virtual_host(endpoint, "backups").unwrap(), "https://backups.s3.test:9000");
        }
        assert_eq!(virtual_host("http://127.0.0.1:9000", "backups"), None);
    }
}
