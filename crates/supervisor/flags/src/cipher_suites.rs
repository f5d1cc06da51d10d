//! Checks a user's TLS 1.2 cipher suites against the ECDSA keys that the certificate authority issues.

use crate::argument::{ArgumentError, entries, flag_value};

/// The flag of the Kubernetes components, and that of etcd and konnectivity.
pub const CIPHER_FLAGS: [&str; 2] = ["tls-cipher-suites", "cipher-suites"];

/// Fails if the suites need an RSA certificate. Clients with TLS 1.3 would hide that until one with TLS 1.2
/// connects.
pub fn check_cipher_suites(user: &[String]) -> Result<(), ArgumentError> {
    // TLS 1.3 has its own suites.
    if flag_value(user, "tls-min-version").is_some_and(|it| ["VersionTLS13", "TLS1.3"].contains(&it.as_str()))
    {
        return Ok(());
    }

    for flag in CIPHER_FLAGS {
        let suites = entries(user, flag)?;
        let has = |key_type| suites.iter().any(|suite| suite.contains(key_type));
        if has("_RSA_") && !has("_ECDSA_") {
            return Err(ArgumentError::OnlyRsaSuites { flag });
        }
    }
    Ok(())
}

/// Returns the comma-separated `suites`, with the ECDSA variant of each one that has one.
pub fn with_ecdsa_suites(suites: &str) -> String {
    let mut all: Vec<String> = suites.split(',').map(|suite| suite.trim().to_owned()).collect();
    for suite in all.clone() {
        let variant = suite.replace("_ECDHE_RSA_", "_ECDHE_ECDSA_");
        // Go has no ECDSA suite with 3DES.
        if !suite.contains("_3DES_") && !all.contains(&variant) {
            all.push(variant);
        }
    }
    all.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    const RSA: &str = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";

    fn is_accepted(arguments: &str) -> bool {
        check_cipher_suites(&arguments.split(' ').map(str::to_owned).collect::<Vec<_>>()).is_ok()
    }

    #[test]
    fn only_suites_that_need_rsa_are_rejected() {
        for flag in CIPHER_FLAGS {
            assert!(!is_accepted(&format!("--{flag}={RSA},TLS_AES_128_GCM_SHA256")));
            assert!(is_accepted(&format!("--{flag}={}", with_ecdsa_suites(RSA))));
            assert!(is_accepted(&format!("--{flag}=TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384 --{flag}={RSA}")));
            assert!(is_accepted(&format!("--{flag}={RSA} --tls-min-version=VersionTLS13")));
            assert!(is_accepted(&format!("--{flag}=")));
        }
    }

    #[test]
    fn a_variant_is_added_once() {
        let both = with_ecdsa_suites(RSA);
        assert_eq!(both, format!("{RSA},TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"));
        assert_eq!(with_ecdsa_suites(&both), both);
    }
}
