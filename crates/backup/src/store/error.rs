//! Errors from the object store and from its content.

/// A failure to use a store. `object` is the URL of an object or a folder.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the fields")]
pub enum StoreError {
    /// The credentials, the CA file or the directory cannot be used.
    #[error("cannot open the backup store {url}: {reason}")]
    Open { url: String, reason: String },
    /// A request failed. It may succeed later.
    #[error("cannot {action} {object}: {remedy}: {reason}")]
    Request { action: &'static str, object: String, remedy: &'static str, reason: String },
    /// No known data key authenticates a timeline.
    #[error(
        "the backup is not encrypted to this age identity, or all its key bundles are lost; use an identity \
         whose public key was a backup recipient, or recover deleted object versions (timeline {object})"
    )]
    NoKey { object: String },
    /// A timeline that cannot be authenticated may hold the latest state.
    #[error(
        "timeline {other} may be newer, but this age identity opens none of its key bundles; add its identity \
         to the identity file, or ignore it by giving {timeline} as the cluster"
    )]
    NewerWithoutKey { timeline: String, other: String },
    /// An object that was listed no longer exists.
    #[error("{object} is missing; run `pilothouse backup list` to see what can be restored")]
    Missing { object: String },
    /// An object was read completely, and its content is not what was written.
    #[error("{object} is unreadable: {reason}; run `pilothouse backup verify` to see what can be restored")]
    Damaged { object: String, reason: String },
    /// A newer version of Pilothouse wrote an object. It is intact, and must not be marked or skipped.
    #[error("{object} has format {found}, which this version cannot read; use a newer version of Pilothouse")]
    Newer { object: String, found: u64 },
    /// The data to be written is invalid, or cannot be compressed or encrypted.
    #[error("cannot prepare {object}: {reason}")]
    Encode { object: String, reason: String },
}

const DENIED: &str = "access was denied; check the credentials and their permissions";
const INVALID_NAME: &str = "an object that is no part of the backup has an invalid name; delete it";
const NO_CREDENTIALS: &str = "no credentials were found, and the cloud's metadata service provided none; \
    set credentialsSecret or workload identity, or give the command --credentials or variables such as \
    AWS_ACCESS_KEY_ID";
/// The metadata services of AWS, Google and Azure. `object_store` asks them if it has no credentials.
const METADATA_PATHS: [&str; 4] =
    ["/latest/api/token", "/latest/meta-data/iam/", "/computeMetadata/v1/", "/metadata/identity/oauth2/"];

impl StoreError {
    /// The path in its timeline of the object that is missing or damaged.
    pub(crate) fn lost_path(&self) -> Option<&str> {
        let (Self::Missing { object } | Self::Damaged { object, .. }) = self else { return None };
        path_of(object)
    }

    /// Like [`Self::lost_path`], and also for a base or a segment whose read has failed. A bad disk or
    /// an archive tier gives such errors. A key bundle is left out, because no other has its content.
    pub(crate) fn unreadable_path(&self) -> Option<&str> {
        self.failed_read().filter(|path| !path.contains("keys/")).or_else(|| self.lost_path())
    }

    /// The path in its timeline of the object whose read request has failed.
    pub(crate) fn failed_read(&self) -> Option<&str> {
        let Self::Request { action: "read", object, .. } = self else { return None };
        path_of(object)
    }

    pub(crate) fn is_denied(&self) -> bool {
        matches!(self, Self::Request { remedy: DENIED, .. })
    }

    pub(crate) fn is_invalid_name(&self) -> bool {
        matches!(self, Self::Request { remedy: INVALID_NAME, .. })
    }

    pub(crate) fn request(action: &'static str, object: String, error: &object_store::Error) -> Self {
        // Error responses are XML or JSON documents with line breaks.
        let reason = error.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
        // object_store reports the status of a failed listing only in the text.
        let mentions = |words: &[&str]| words.iter().any(|word| reason.contains(word));
        let remedy = if matches!(error, object_store::Error::InvalidPath { .. }) {
            INVALID_NAME
        } else if mentions(&METADATA_PATHS) {
            NO_CREDENTIALS
        } else if mentions(&["NoSuchBucket", "ContainerNotFound", "bucket does not exist"]) {
            "the bucket does not exist; create it or correct the URL"
        } else if matches!(error, object_store::Error::NotFound { .. }) && action == "read" {
            return Self::Missing { object };
        } else if mentions(&["401 Unauthorized", "403 Forbidden", "BlobImmutable", "Permission denied"]) {
            DENIED
        } else if mentions(&["invalid peer certificate"]) {
            "the server's certificate is not trusted; provide its CA"
        } else if mentions(&["400 Bad Request", "incorrectly configured region"]) {
            "the store rejects the request; check the URL's options, such as region and checksum_algorithm"
        } else {
            "check that the store is available"
        };
        let element = |name| Some(reason.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
        let short = element("Code").zip(element("Message")).map(|(code, text)| format!("{code}: {text}"));
        Self::Request { action, object, remedy, reason: short.unwrap_or(reason) }
    }
}

fn path_of(object: &str) -> Option<&str> {
    object.rmatch_indices('/').nth(1).map(|(index, _)| &object[index + 1..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_response_is_reduced_to_its_code_and_message() {
        let response =
            "403 Forbidden: <?xml?>\n<Error><Code>AccessDenied</Code><Message>No.</Message></Error>";
        let error = object_store::Error::Generic { store: "S3", source: response.into() };
        let text = StoreError::request("list", "s3://a/".to_owned(), &error).to_string();
        assert!(
            text.starts_with("cannot list s3://a/: access was denied")
                && text.ends_with(": AccessDenied: No.")
        );
    }
}
