//! A client that is kept until a file that it was made from is replaced, as renewed certificates and new bundles are.
//! Refuses to read them for that: whoever writes such files puts new ones in their place.

use std::path::Path;

use base_fs::FileIdentity;

/// A client, or several that go together, and the files that they were made from.
#[derive(Debug, Clone)]
pub struct KeptClient<C> {
    /// As it was made.
    pub client: C,
    made_from: Vec<Option<FileIdentity>>,
}

impl<C> KeptClient<C> {
    /// `kept`, if each of `files` is still the one that it was made from, or else what `make` gives. Fails as `make` does.
    pub async fn or_new<E>(
        kept: Option<Self>,
        files: &[&Path],
        make: impl AsyncFnOnce() -> Result<C, E>,
    ) -> Result<Self, E> {
        // Before `make` reads them: one that is replaced in between is read once more by the next call.
        let made_from: Vec<_> = files.iter().map(|file| FileIdentity::of(file)).collect();
        match kept {
            Some(kept) if kept.made_from == made_from => Ok(kept),
            _ => Ok(Self { client: make().await?, made_from }),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use base_fs::write_public;

    use super::*;

    #[tokio::test]
    async fn it_is_made_anew_when_any_file_was_replaced_and_only_then() {
        let directory = tempfile::tempdir().unwrap();
        let [certificate, bundle] = ["tls.crt", "ca.crt"].map(|name| directory.path().join(name));
        write_public(&certificate, b"first").unwrap();
        let mut clients = 0;
        let mut kept = None;
        let mut look = async || {
            let make = async || {
                clients += 1;
                Ok::<_, Infallible>(clients)
            };
            let now = KeptClient::or_new(kept.take(), &[&certificate, &bundle], make).await.unwrap();
            kept.insert(now).client
        };
        assert_eq!((look().await, look().await), (1, 1));
        write_public(&bundle, b"not there before").unwrap();
        assert_eq!((look().await, look().await), (2, 2));
        write_public(&certificate, b"other").unwrap();
        assert_eq!((look().await, look().await), (3, 3));
    }
}
