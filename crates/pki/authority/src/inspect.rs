//! Lists the certificates in the state directory of a local control plane, as a table or as JSON.
//!
//! Symbolic links are not followed, and private keys are never printed.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use base_fs::{FileError, read_limited};
use base_names::files;
use pki_certificates::{Authority, CertificateInfo, Profile, SubjectAltName, Usage, pem_blocks};
use serde::Serialize;
use tabwriter::TabWriter;
use time::OffsetDateTime;

/// A certificate, or a certificate file that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct InspectedCertificate {
    /// The path, relative to the state directory.
    pub file: PathBuf,
    /// The profile or CA name, or `None` for an unknown certificate.
    pub profile: Option<String>,
    /// The subject's CN and O.
    pub subject: String,
    /// The issuer's CN.
    pub issuer: String,
    /// Subject alternative names.
    pub names: Vec<SubjectAltName>,
    /// Extended key usages. Empty for a CA.
    pub usages: Vec<Usage>,
    /// Start of validity.
    #[serde(with = "time::serde::rfc3339")]
    pub not_before: OffsetDateTime,
    /// End of validity.
    #[serde(with = "time::serde::rfc3339")]
    pub not_after: OffsetDateTime,
    /// Seconds until expiry. Negative after expiry.
    pub remaining_seconds: i64,
    /// Which program reads the certificate, and when it is reloaded.
    pub used_by: String,
    /// Why the file cannot be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// The state directory cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read the state directory {}", path.display())]
pub struct InspectError {
    path: PathBuf,
    #[source]
    source: io::Error,
}

/// Finds all certificates under `state_directory`, in `*.crt` and `*.pem` files and in kubeconfigs.
pub fn inspect(state_directory: &Path) -> Result<Vec<InspectedCertificate>, InspectError> {
    let now = OffsetDateTime::now_utc();
    let found = find_certificates(state_directory)
        .map_err(|source| InspectError { path: state_directory.to_owned(), source })?;
    Ok(found.into_iter().map(|Found { file, pem }| describe(file, &pem, now)).collect())
}

/// Describes one certificate. If it is unreadable, all fields but `file` and `problem` are placeholders.
fn describe(file: PathBuf, pem: &Result<Vec<u8>, FileError>, now: OffsetDateTime) -> InspectedCertificate {
    let parsed = pem
        .as_ref()
        .map_err(ToString::to_string)
        .and_then(|pem| CertificateInfo::parse(pem, None, None).map_err(|error| error.to_string()));
    match parsed {
        Ok(info) => describe_certificate(file, info, now),
        Err(problem) => InspectedCertificate {
            file,
            profile: None,
            subject: String::new(),
            issuer: String::new(),
            names: Vec::new(),
            usages: Vec::new(),
            not_before: OffsetDateTime::UNIX_EPOCH,
            not_after: OffsetDateTime::UNIX_EPOCH,
            remaining_seconds: 0,
            used_by: String::new(),
            problem: Some(problem),
        },
    }
}

fn describe_certificate(file: PathBuf, info: CertificateInfo, now: OffsetDateTime) -> InspectedCertificate {
    let contents = info.contents;
    let profile = profile_of(&file, &contents.common_name);
    let is_self_signed = contents.common_name == info.issuer;
    let authority = if is_self_signed { Authority::by_common_name(&contents.common_name) } else { None };

    let (name, used_by) = match (authority, profile) {
        (Some((authority, 1)), _) => (Some(format!("{authority} CA")), authority.read_by()),
        (Some((authority, number)), _) => (Some(format!("{authority} CA {number}")), authority.read_by()),
        (None, Some(profile)) => (Some(profile.name().to_owned()), profile.row().used_by),
        (None, None) => (None, "unknown"),
    };

    let subject = match &contents.organization {
        Some(organization) => format!("CN={}, O={organization}", contents.common_name),
        None => format!("CN={}", contents.common_name),
    };

    InspectedCertificate {
        file,
        profile: name,
        subject,
        issuer: format!("CN={}", info.issuer),
        names: contents.names,
        usages: contents.usages,
        not_before: info.not_before,
        not_after: info.not_after,
        remaining_seconds: (info.not_after - now).whole_seconds(),
        used_by: used_by.to_owned(),
        problem: None,
    }
}

/// Recognizes a certificate's profile by the name of its directory, or else by its common name.
fn profile_of(file: &Path, common_name: &str) -> Option<Profile> {
    let directory = file.parent().and_then(Path::file_name).and_then(|name| name.to_str());
    directory.and_then(|name| name.parse().ok()).or_else(|| Profile::by_client_common_name(common_name))
}

/// Maximum size of a certificate file in bytes.
const MAX_FILE_SIZE: u64 = 256 * 1024;
/// The data directory of an etcd member. Skipped, because it is large and has no certificates.
const DATA: &str = "data";

/// One certificate in a file, or a file that cannot be read.
struct Found {
    /// The path, relative to the state directory.
    file: PathBuf,
    pem: Result<Vec<u8>, FileError>,
}

/// Finds all certificates under `root`, sorted by path.
fn find_certificates(root: &Path) -> io::Result<Vec<Found>> {
    let mut found = Vec::new();
    descend(root, root, &mut found)?;
    found.sort_by(|one, other| one.file.cmp(&other.file));
    Ok(found)
}

fn descend(root: &Path, directory: &Path, found: &mut Vec<Found>) -> io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let path = entry.path();
        let kind = entry.file_type()?;

        if kind.is_file() {
            scan_file(root, &path, found);
        } else if kind.is_dir() && entry.file_name() != DATA {
            // A renewal replaces a certificate's whole directory, so it may have just vanished.
            match descend(root, &path, found) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                other => other?,
            }
        }
    }
    Ok(())
}

fn scan_file(root: &Path, path: &Path, found: &mut Vec<Found>) {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_certificate = path.extension().is_some_and(|extension| extension == "crt" || extension == "pem");
    let is_kubeconfig = name.contains("kubeconfig");
    if !(is_certificate || is_kubeconfig) || name == files::LEAF_KEY {
        return;
    }

    let relative = path.strip_prefix(root).unwrap_or(path).to_owned();
    let content = match read_limited(path, MAX_FILE_SIZE) {
        Ok(content) => content,
        Err(error) if error.is_not_found() => return,
        Err(error) => {
            found.push(Found { file: relative, pem: Err(error) });
            return;
        }
    };

    let bundles = if is_certificate {
        vec![content]
    } else {
        let inside = pki_certificates::kubeconfig::embedded_certificates(&String::from_utf8_lossy(&content));
        [inside.authorities, inside.clients].concat()
    };
    for pem in bundles.iter().flat_map(|bundle| split_bundle(bundle)) {
        found.push(Found { file: relative.clone(), pem: Ok(pem) });
    }
}

/// Splits a bundle into its certificates. Input without a certificate is returned unchanged, so that
/// it is listed as unreadable.
fn split_bundle(pem: &[u8]) -> Vec<Vec<u8>> {
    let blocks = pem_blocks(&base_fs::lossy_text(pem), "CERTIFICATE");
    if blocks.is_empty() { vec![pem.to_vec()] } else { blocks.into_iter().map(String::into_bytes).collect() }
}

/// Formats certificates as a table with one row per certificate.
pub fn table(certificates: &[InspectedCertificate]) -> String {
    let mut text = "FILE\tPROFILE\tSUBJECT\tISSUER\tNAMES\tUSAGES\tEXPIRES\tREMAINING\tUSED BY\n".to_owned();
    text.extend(certificates.iter().map(|certificate| row(certificate).join("\t") + "\n"));

    let mut writer = TabWriter::new(Vec::new());
    // Writing to a Vec cannot fail.
    let _infallible = writer.write_all(text.as_bytes());
    let aligned = writer.into_inner().unwrap_or_default();
    String::from_utf8_lossy(&aligned).lines().flat_map(|line| [line.trim_end(), "\n"]).collect()
}

/// Formats certificates as a JSON list.
pub fn json(certificates: &[InspectedCertificate]) -> String {
    // Serializing strings, numbers and lists cannot fail.
    let mut text = serde_json::to_string_pretty(certificates).unwrap_or_default();
    text.push('\n');
    text
}

fn row(certificate: &InspectedCertificate) -> [String; 9] {
    let file = certificate.file.display().to_string();
    if let Some(problem) = &certificate.problem {
        let mut row = [const { String::new() }; 9];
        row[0] = file;
        row[1] = format!("unreadable: {problem}");
        return row;
    }

    let names: Vec<String> = certificate.names.iter().map(ToString::to_string).collect();
    let usages: Vec<&str> = certificate
        .usages
        .iter()
        .map(|usage| match usage {
            Usage::Server => "server",
            Usage::Client => "client",
        })
        .collect();

    [
        file,
        certificate.profile.clone().unwrap_or_else(|| "unknown".to_owned()),
        certificate.subject.clone(),
        certificate.issuer.clone(),
        or_dash(names.join(",")),
        or_dash(usages.join(",")),
        day_and_time(certificate),
        validity(certificate),
        certificate.used_by.clone(),
    ]
}

fn or_dash(text: String) -> String {
    if text.is_empty() { "-".to_owned() } else { text }
}

fn day_and_time(certificate: &InspectedCertificate) -> String {
    let at = certificate.not_after;
    format!("{} {:02}:{:02}:{:02}Z", at.date(), at.hour(), at.minute(), at.second())
}

/// The remaining validity, or the time until a certificate from a fast clock becomes valid.
fn validity(certificate: &InspectedCertificate) -> String {
    // The current time is known only through `remaining_seconds`, which counts to the end.
    let lifetime = (certificate.not_after - certificate.not_before).whole_seconds();
    let until_valid = certificate.remaining_seconds - lifetime;
    if until_valid > 0 {
        format!("valid in {}", remaining(until_valid))
    } else {
        remaining(certificate.remaining_seconds)
    }
}

/// Formats a duration with its two largest units, such as "2days 23h" or "11m 59s".
fn remaining(seconds: i64) -> String {
    if seconds <= 0 {
        return "expired".to_owned();
    }
    let text = humantime::format_duration(Duration::from_secs(seconds.unsigned_abs())).to_string();
    text.split(' ').take(2).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bundles_are_split_and_malformed_input_is_kept() {
        let one = "-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----\n";
        assert_eq!(split_bundle(format!("{one}{one}").as_bytes()), [one.as_bytes(), one.as_bytes()]);
        assert_eq!(split_bundle(b"-----BEGIN"), [b"-----BEGIN".to_vec()]);
    }

    #[test]
    fn a_certificate_that_is_not_valid_yet_shows_when_it_will_be() {
        let message = |remaining_seconds| {
            let certificate = InspectedCertificate {
                not_before: OffsetDateTime::UNIX_EPOCH,
                not_after: OffsetDateTime::UNIX_EPOCH + time::Duration::days(3),
                remaining_seconds,
                ..describe("tls.crt".into(), &Ok(Vec::new()), OffsetDateTime::UNIX_EPOCH)
            };
            validity(&certificate)
        };

        assert_eq!(message(3 * 86400 + 2700), "valid in 45m");
        assert_eq!([3 * 86400, 7, -1].map(message), ["3days", "7s", "expired"]);
    }

    #[test]
    fn remaining_time_is_shown_in_two_units() {
        for (seconds, expected) in [
            (-5, "expired"),
            (0, "expired"),
            (7, "7s"),
            (719, "11m 59s"),
            (3600, "1h"),
            (72 * 3600 - 1, "2days 23h"),
            (10 * 365 * 86400, "9years 11months"),
        ] {
            assert_eq!(remaining(seconds), expected);
        }
    }
}
