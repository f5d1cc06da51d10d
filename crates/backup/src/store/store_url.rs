//! The URL of a store. It holds no secrets, so it may appear in arguments and logs. No I/O.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use url::Url;

/// The stores allow 1,024 bytes for the whole name of an object.
const MAX_URL_BYTES: usize = 4096;

/// The location of backups: `s3://`, `gs://` or `az://` followed by `BUCKET/PREFIX?OPTIONS`, or a
/// directory as a path or a `file://` URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreUrl {
    text: String,
    pub(crate) location: Location,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Location {
    Directory(PathBuf),
    Bucket { provider: Provider, bucket: String, prefix: String, options: Vec<(String, String)> },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Provider {
    S3,
    Google,
    Azure,
}

impl Provider {
    /// The options of `object_store` that a URL may set. The others are secrets or have no effect.
    const fn options(self) -> &'static [&'static str] {
        match self {
            Self::S3 => &[
                "endpoint",
                "region",
                "virtual_hosted_style_request",
                "checksum_algorithm",
                "server_side_encryption",
                "sse_kms_key_id",
            ],
            Self::Google => &["base_url"],
            Self::Azure => &["account_name", "endpoint"],
        }
    }
}

/// The text is not the URL of a store. It is not quoted, because it may contain a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid store URL: {0}")]
pub struct InvalidStoreUrl(String);

impl StoreUrl {
    /// The path, if the store is a directory.
    pub fn directory(&self) -> Option<&Path> {
        match &self.location {
            Location::Directory(path) => Some(path),
            Location::Bucket { .. } => None,
        }
    }

    /// The URL of an object, without options, for messages.
    pub(crate) fn object(&self, path: &str) -> String {
        let base = self.text.split('?').next().unwrap_or_default();
        format!("{}/{path}", base.trim_end_matches('/'))
    }
}

impl FromStr for StoreUrl {
    type Err = InvalidStoreUrl;

    fn from_str(text: &str) -> Result<Self, InvalidStoreUrl> {
        let location = Location::parse(text).map_err(InvalidStoreUrl)?;
        Ok(Self { text: text.to_owned(), location })
    }
}

impl Location {
    fn parse(text: &str) -> Result<Self, String> {
        // Text without a scheme is a path. Empty text goes on to fail as a URL.
        if !text.is_empty() && !text.contains(":/") {
            return Ok(Self::Directory(text.into()));
        }

        if text.len() > MAX_URL_BYTES {
            return Err(format!("it has more than {MAX_URL_BYTES} characters"));
        }
        let url = Url::parse(text).map_err(|error| error.to_string())?;
        if url.fragment().is_some() {
            return Err("the text after # would be ignored; remove it".to_owned());
        }

        match url.scheme() {
            "s3" => Self::bucket(Provider::S3, &url),
            "gs" => Self::bucket(Provider::Google, &url),
            "az" => Self::bucket(Provider::Azure, &url),
            "file" => match url.to_file_path() {
                Ok(path) if url.query().is_none() => Ok(Self::Directory(path)),
                _ => Err("write file:///PATH".to_owned()),
            },
            _ => Err("use s3://, gs://, az:// or a directory".to_owned()),
        }
    }

    fn bucket(provider: Provider, url: &Url) -> Result<Self, String> {
        if !url.username().is_empty() || url.password().is_some() || url.port().is_some() {
            return Err("write SCHEME://BUCKET/PREFIX?endpoint=URL, without credentials".to_owned());
        }

        let bucket = url.host_str().ok_or("the bucket is missing")?;
        let bucket = check_name(bucket).map_err(|problem| format!("the bucket {problem}"))?;
        let prefix =
            object_store::path::Path::from_url_path(url.path()).map_err(|error| error.to_string())?;
        let options = parse_options(provider, url)?;
        Ok(Self::Bucket { provider, bucket, prefix: prefix.to_string(), options })
    }
}

/// Returns the options in the query as names and values. Rejects those that `object_store` would
/// ignore or misread.
fn parse_options(provider: Provider, url: &Url) -> Result<Vec<(String, String)>, String> {
    let mut options = BTreeMap::new();
    for (name, text) in url.query_pairs().into_owned() {
        if !provider.options().contains(&name.as_str()) {
            return Err(format!("unknown option {name:?}; valid options: {}", provider.options().join(", ")));
        }
        let value = parse_value(&name, text)?;
        if options.insert(name.clone(), value).is_some() {
            return Err(format!("{name} is given twice; remove one"));
        }
    }

    let uses_kms = options.get("server_side_encryption").is_some_and(|it| it.starts_with("aws:kms"));
    if options.contains_key("sse_kms_key_id") && !uses_kms {
        return Err("sse_kms_key_id needs server_side_encryption=aws:kms".to_owned());
    }
    Ok(options.into_iter().collect())
}

/// An option or a credential would not fit into a request. The message follows its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Malformed(pub(super) &'static str);

/// Checks the value of the option `name`.
fn parse_value(name: &str, text: String) -> Result<String, String> {
    let checked = match name {
        "endpoint" | "base_url" => check_endpoint(&text),
        "region" | "account_name" => check_name(&text),
        _ if is_made_of(&text, "-_.:/") => Ok(text),
        _ => Err(Malformed("has an empty or invalid value; write NAME=VALUE&NAME=VALUE")),
    };
    checked.map_err(|problem| format!("{name} {problem}"))
}

/// Returns an endpoint without a slash at its end.
pub(super) fn check_endpoint(text: &str) -> Result<String, Malformed> {
    let malformed = Malformed("must be an http:// or https:// URL without credentials or a query");
    let url = Url::parse(text).map_err(|_| malformed)?;
    let endpoint = url.as_str().trim_end_matches('/');

    // The HTTP client takes fewer characters than a URL may have.
    let is_usable = matches!(url.scheme(), "http" | "https") && endpoint.parse::<http::Uri>().is_ok();
    if is_usable && !text.contains(['@', '?', '#']) { Ok(endpoint.to_owned()) } else { Err(malformed) }
}

/// Checks a name that becomes a part of a host name.
pub(super) fn check_name(text: &str) -> Result<String, Malformed> {
    if is_made_of(text, "-_.") {
        Ok(text.to_owned())
    } else {
        Err(Malformed("must have only letters, digits, `-`, `_` and `.`"))
    }
}

/// Whether `text` has at least one character, and only letters, digits and `others`.
fn is_made_of(text: &str, others: &str) -> bool {
    !text.is_empty() && text.chars().all(|it| it.is_ascii_alphanumeric() || others.contains(it))
}

impl fmt::Display for StoreUrl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_and_directories_are_parsed() {
        let url: StoreUrl = "s3://backups/eu/demo/?endpoint=http://minio:9000/".parse().unwrap();
        let options = vec![("endpoint".into(), "http://minio:9000".into())];
        let (bucket, prefix) = ("backups".into(), "eu/demo".into());
        assert_eq!(url.location, Location::Bucket { provider: Provider::S3, bucket, prefix, options });
        assert_eq!(url.object("a/b"), "s3://backups/eu/demo/a/b");
        for text in ["/var/backups", "file:///var/backups"] {
            assert_eq!(text.parse::<StoreUrl>().unwrap().directory(), Some(Path::new("/var/backups")));
        }
    }

    #[test]
    fn invalid_urls_are_rejected_without_quoting_secrets() {
        for text in [
            "",
            "s3:/bucket",
            "https://example.org/bucket",
            "s3://user:hunter2@bucket",
            "s3://minio:9000/bucket",
            "s3://bucket?secret_access_key=hunter2",
            "s3://bucket?endpoint=minio:9000",
            "s3://bucket?endpoint=http://user:hunter2@minio",
            "s3://bucket/a#b",
            "s3://bucket?region=",
            "s3://bucket?region=a&region=b",
            "s3://bucket?region=a?endpoint=http://minio",
            "s3://bucket?endpoint=http://minio?region=a",
            "s3://bucket?sse_kms_key_id=key",
            "az://container?endpoint=https://host/?sig=hunter2",
            "gs://bucket?region=eu",
            "file://relative/path",
        ] {
            assert!(!text.parse::<StoreUrl>().unwrap_err().to_string().contains("hunter2"), "{text}");
        }
    }
}
