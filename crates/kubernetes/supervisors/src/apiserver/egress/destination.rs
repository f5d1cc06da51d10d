//! Parses the destination of a CONNECT request and matches it against the operator's list. No I/O.

use supervisor_runtime::ReplicaService;

/// Returns the `HOST:PORT` of a CONNECT request. A tenant chooses it, so only the characters of host
/// names and addresses are accepted.
pub(super) fn connect_target(head: &str) -> Option<&str> {
    let target = head.lines().next()?.strip_circumfix("CONNECT ", " HTTP/1.1")?;
    let is_plain = target.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte));
    (is_plain && target.parse::<ReplicaService>().is_ok()).then_some(target)
}

/// Returns whether `target` is in `list`. Names are compared and never resolved, so a DNS name that a
/// tenant controls cannot match.
pub(super) fn is_listed(target: &str, list: &[ReplicaService]) -> bool {
    list.iter().any(|entry| entry.to_string().eq_ignore_ascii_case(target))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn request(target: &str) -> String {
        format!("CONNECT {target} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
    }

    #[test]
    fn a_target_is_a_host_and_a_port() {
        for target in ["10.0.0.1:10250", "[fd00::1]:443", "hook.example.com:443"] {
            assert_eq!(connect_target(&request(target)), Some(target));
        }
        for wrong in ["", "host", "host:0", "a b:1", "user@host:1", "host:1/path"] {
            assert_eq!(connect_target(&request(wrong)), None, "{wrong}");
        }
    }

    proptest! {
        #[test]
        fn only_the_exact_host_and_port_are_listed(before in "[a-z.]{0,3}", after in "[a-z.]{0,3}", port in 442_u16..445) {
            let list = ["Audit.example:443".parse().unwrap()];
            let listed = is_listed(&format!("{before}audit.example{after}:{port}"), &list);
            prop_assert_eq!(listed, before.is_empty() && after.is_empty() && port == 443);
        }
    }
}
