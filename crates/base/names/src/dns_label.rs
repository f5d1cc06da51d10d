//! Validation of DNS labels, which name instances, releases and nodes.

/// Returns whether `text` is an RFC 1123 label: 1 to 63 lowercase letters, digits and inner
/// hyphens.
pub fn is_dns_label(text: &str) -> bool {
    (1..=63).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
        && !text.starts_with('-')
        && !text.ends_with('-')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_rfc_1123_labels() {
        for label in ["a", "0", "a-1", &"a".repeat(63)] {
            assert!(is_dns_label(label), "{label}");
        }
        for other in ["", "-", "-a", "a-", "A", "a.b", "a_b", "\u{e9}", &"a".repeat(64)] {
            assert!(!is_dns_label(other), "{other}");
        }
    }
}
