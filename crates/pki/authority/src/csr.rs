//! Validates a certificate signing request (CSR) and extracts its P-256 public key. No I/O.

use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1, ParsedPublicKey};
use pki_certificates::{CertificateContents, SubjectAltName, Usage};
use rcgen::{
    CertificateSigningRequestParams, DnType, DnValue, ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PublicKey, PublicKeyData, SanType,
};
use x509_parser::pem::Pem;

/// Why a CSR is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CsrError {
    #[error("the body is not a single PEM certificate signing request: {0}")]
    Malformed(String),
    #[error("the key is not an ECDSA P-256 key")]
    Key,
    #[error("the CSR requests {0}, which the profile does not allow")]
    NotAllowed(String),
}

/// Returns the public key of a CSR, provided that the CSR requests nothing beyond `contents`.
pub(crate) fn public_key(body: &[u8], contents: &CertificateContents) -> Result<PublicKey, CsrError> {
    let malformed = |reason: &dyn ToString| CsrError::Malformed(reason.to_string());
    let blocks: Vec<Pem> =
        Pem::iter_from_buffer(body).collect::<Result<_, _>>().map_err(|error| malformed(&error))?;
    let [block] = blocks.as_slice() else { return Err(malformed(&format!("found {} blocks", blocks.len()))) };
    if block.label != "CERTIFICATE REQUEST" {
        return Err(malformed(&format!("found a {:?} block", block.label)));
    }

    let request = match CertificateSigningRequestParams::from_der(&block.contents.as_slice().into()) {
        Ok(request) => request,
        Err(rcgen::Error::UnsupportedExtension) => {
            return Err(CsrError::NotAllowed("an extension".to_owned()));
        }
        Err(rcgen::Error::UnsupportedSignatureAlgorithm) => return Err(CsrError::Key),
        Err(other) => return Err(malformed(&other)),
    };

    let key = request.public_key;
    if !is_p256(&key) {
        return Err(CsrError::Key);
    }

    reject_extra_requests(&request.params, contents)?;
    Ok(key)
}

/// Whether `key` is declared as ECDSA P-256, and its bytes are such a key.
fn is_p256(key: &PublicKey) -> bool {
    PublicKeyData::algorithm(key) == &PKCS_ECDSA_P256_SHA256
        && ParsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, key.der_bytes()).is_ok()
}

/// Fails if the CSR asks for a subject, name or usage that `contents` lacks, or for a CA.
fn reject_extra_requests(
    asked: &rcgen::CertificateParams,
    contents: &CertificateContents,
) -> Result<(), CsrError> {
    for (kind, value) in asked.distinguished_name.iter() {
        let value = text(value);
        let allowed = match kind {
            DnType::CommonName => Some(contents.common_name.as_str()),
            DnType::OrganizationName => contents.organization.as_deref(),
            _ => None,
        };
        if allowed != Some(value.as_str()) {
            return Err(CsrError::NotAllowed(format!("the subject {value:?}")));
        }
    }

    for name in &asked.subject_alt_names {
        let is_allowed = subject_alt_name(name).is_some_and(|name| contents.names.contains(&name));
        if !is_allowed {
            return Err(CsrError::NotAllowed(format!("the name {name:?}")));
        }
    }

    for usage in &asked.extended_key_usages {
        let is_allowed = match usage {
            ExtendedKeyUsagePurpose::ServerAuth => contents.usages.contains(&Usage::Server),
            ExtendedKeyUsagePurpose::ClientAuth => contents.usages.contains(&Usage::Client),
            _ => false,
        };
        if !is_allowed {
            return Err(CsrError::NotAllowed(format!("the usage {usage:?}")));
        }
    }

    if asked.key_usages.iter().any(|usage| *usage != KeyUsagePurpose::DigitalSignature) {
        return Err(CsrError::NotAllowed("key usages".to_owned()));
    }

    match asked.is_ca {
        IsCa::NoCa | IsCa::ExplicitNoCa => Ok(()),
        IsCa::Ca(_) => Err(CsrError::NotAllowed("a CA".to_owned())),
    }
}

fn text(value: &DnValue) -> String {
    match value {
        DnValue::Utf8String(text) => text.clone(),
        DnValue::PrintableString(text) => text.as_str().to_owned(),
        DnValue::Ia5String(text) => text.as_str().to_owned(),
        // Other encodings never match a profile's subject.
        other => format!("{other:?}"),
    }
}

fn subject_alt_name(name: &SanType) -> Option<SubjectAltName> {
    match name {
        SanType::DnsName(name) => Some(SubjectAltName::Dns(name.as_str().to_ascii_lowercase())),
        SanType::IpAddress(address) => Some(SubjectAltName::Ip(*address)),
        _ => None,
    }
}
