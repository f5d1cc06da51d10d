//! What may stand in the names of instances, releases and nodes, between two dots.

/// Lower-case letters, digits and inner hyphens, at most 63 of them (RFC 1123).
#[must_use]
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
    fn labels_are_short_and_begin_and_end_with_more_than_a_hyphen() {
        for label in ["a", "0", "a-1", &"a".repeat(63)] {
            assert!(is_dns_label(label), "{label}");
        }
        for other in ["", "-", "-a", "a-", "A", "a.b", "a_b", "\u{e9}", &"a".repeat(64)] {
            assert!(!is_dns_label(other), "{other}");
        }
    }
}
