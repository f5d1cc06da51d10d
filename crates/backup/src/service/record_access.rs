//! Reads the hash of the settings record, and reads and writes the memo that is kept next to it.

use std::path::{Path, PathBuf};

use base_names::objects::SETTINGS_RECORD_KEY;
use k8s_openapi::api::core::v1::ConfigMap;
use net::management_api::{find, replace};
use pki_certificates::sha256_hex;
use supervisor_runtime::Context;
use supervisor_runtime::config::process::Location;

use crate::service::error::Error;

/// The annotation of the settings record that holds the memo in a release. It outlasts the Pod.
const MEMO_ANNOTATION: &str = "pilothouse.io/backup-state";
/// The file in the runtime directory that holds the memo on one machine.
const MEMO_FILE: &str = "backup-state.json";
const MAX_FILE_BYTES: u64 = 256 * 1024;

/// Returns the ID that the certificate authority gives the current settings record, if there is a record.
pub(super) async fn record_id(context: &Context) -> Result<Option<String>, Error> {
    let text = match &context.config.state.settings_record {
        None => None,
        Some(Location::Path(path)) => read_optional(path)?,
        Some(Location::Object(name)) => {
            let found = find::<ConfigMap>(&context.management.api()?, name).await?;
            found.and_then(|map| map.data?.remove(SETTINGS_RECORD_KEY))
        }
    };
    Ok(text.map(|text| sha256_hex(text.as_bytes())))
}

pub(super) async fn read_memo(context: &Context) -> Result<Option<String>, Error> {
    let Some(Location::Object(name)) = &context.config.state.settings_record else {
        return read_optional(&memo_file(context));
    };

    let found = find::<ConfigMap>(&context.management.api()?, name).await?;
    Ok(found.and_then(|map| map.metadata.annotations?.remove(MEMO_ANNOTATION)))
}

/// Replaces the memo. `None` removes it.
pub(super) async fn write_memo(context: &Context, memo: Option<String>) -> Result<(), Error> {
    let Some(Location::Object(name)) = &context.config.state.settings_record else {
        match memo {
            Some(text) => base_fs::write_private(&memo_file(context), text.as_bytes())?,
            None => base_fs::remove_file(&memo_file(context))?,
        }
        return Ok(());
    };

    let api = context.management.api()?;
    let mut map = find::<ConfigMap>(&api, name).await?.ok_or_else(|| Error::NoConfigMap(name.clone()))?;
    let annotations = map.metadata.annotations.get_or_insert_default();
    match memo {
        Some(text) => annotations.insert(MEMO_ANNOTATION.to_owned(), text),
        None => annotations.remove(MEMO_ANNOTATION),
    };

    // The object carries the resourceVersion that was read, so no change of the record is overwritten.
    replace(&api, &map).await?;
    Ok(())
}

fn memo_file(context: &Context) -> PathBuf {
    context.paths.runtime_directory().join(MEMO_FILE)
}

fn read_optional(path: &Path) -> Result<Option<String>, Error> {
    match base_fs::read_limited(path, MAX_FILE_BYTES) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy_owned(bytes))),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.into()),
    }
}
