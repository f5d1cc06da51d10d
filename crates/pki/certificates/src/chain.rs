//! Carries the parents of an intermediate CA in its trust bundle (`docs/design/backup.md#import`).
//! No I/O.
//!
//! Clients based on OpenSSL need the parents to verify a server. A server must not trust them, or
//! it would accept every client certificate of the organization. A stored or published bundle
//! therefore has them under a PEM label that TLS libraries skip, directly after the CA.

use x509_parser::parse_x509_certificate;

use crate::x509::fingerprint;
use crate::{ParseError, bundle_certificates};

/// The PEM label of a parent.
pub const PARENT_LABEL: &str = "PARENT CA";

/// Returns the CAs of `bundle` and their parents as PEM certificates. Use the result only to verify
/// servers.
pub fn with_parents(bundle: &str) -> String {
    bundle.replace(&format!(" {PARENT_LABEL}-----"), " CERTIFICATE-----")
}

/// Returns the fingerprints of the control plane's own CAs in a result of [`with_parents`].
///
/// The labels no longer mark the parents there. A certificate counts as a parent if it is the issuer
/// of the certificate directly before it.
pub fn fingerprints_without_parents(chain_pem: &[u8]) -> Result<Vec<String>, ParseError> {
    let mut own = Vec::new();
    // The issuer of the previous certificate, unless that was a root.
    let mut expected_parent = None;

    for der in bundle_certificates(chain_pem)? {
        let (_, certificate) =
            parse_x509_certificate(&der).map_err(|error| ParseError::new(error.to_string()))?;
        let subject = certificate.subject().to_string();
        let issuer = certificate.issuer().to_string();

        if expected_parent.as_ref() != Some(&subject) {
            own.push(fingerprint(&der));
        }
        expected_parent = if issuer == subject { None } else { Some(issuer) };
    }
    Ok(own)
}
