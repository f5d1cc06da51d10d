//! Selects the proxy for an API server like kubectl does
//! (`docs/design/management-cluster.md#access-for-the-command`). No I/O.

use std::net::IpAddr;

use http::Uri;
use http::uri::Authority;
use ipnet::IpNet;

/// Returns the proxy's URL, which may contain a password. `variable` reads an environment variable.
///
/// The rules are those of Go's `golang.org/x/net/http/httpproxy`.
pub(super) fn from_environment(server: &Uri, variable: impl Fn(&str) -> Option<String>) -> Option<String> {
    let either_case = |name: &str| {
        [variable(name), variable(&name.to_lowercase())].into_iter().flatten().find(|it| !it.is_empty())
    };

    let (name, default_port) =
        if server.scheme_str() == Some("http") { ("HTTP_PROXY", 80) } else { ("HTTPS_PROXY", 443) };
    let host = server.host()?.trim_matches(['[', ']']).to_lowercase();
    let port = server.port_u16().unwrap_or(default_port);

    let is_loopback = host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback());
    let exemptions = either_case("NO_PROXY").unwrap_or_default().to_lowercase();
    let is_exempt = exemptions.split(',').any(|entry| exempts(entry.trim(), &host, port));
    if is_loopback || is_exempt {
        return None;
    }

    either_case(name)
}

/// Returns whether an entry of `NO_PROXY` matches. An invalid entry matches nothing.
fn exempts(entry: &str, host: &str, port: u16) -> bool {
    let authority = entry.parse::<Authority>().ok();
    let host_and_port = authority.as_ref().and_then(|it| Some((it.host(), it.port_u16()?)));
    // An entry with a port matches only that port.
    let pattern = match host_and_port {
        Some((_, other)) if other != port => return false,
        Some((pattern, _)) => pattern.trim_matches(['[', ']']),
        None => entry,
    };

    match (pattern, host.parse::<IpAddr>()) {
        ("", _) => false,
        ("*", _) => true,
        (_, Ok(address)) => {
            pattern.parse() == Ok(address) || pattern.parse().is_ok_and(|it: IpNet| it.contains(&address))
        }
        (_, Err(_)) => {
            // `example.com` matches itself and its subdomains. With `.` or `*.`, only subdomains
            // match.
            let domain = pattern.strip_prefix("*.").or(pattern.strip_prefix('.')).unwrap_or(pattern);
            host == pattern || host.ends_with(&format!(".{domain}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(server: &str, environment: &[(&str, &str)]) -> Option<String> {
        let variable = |name: &str| environment.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
        from_environment(&server.parse().unwrap(), variable)
    }

    fn is_direct(server: &str, no_proxy: &str) -> bool {
        selected(&format!("https://{server}"), &[("HTTPS_PROXY", "proxy"), ("no_proxy", no_proxy)]).is_none()
    }

    #[test]
    fn the_scheme_selects_the_first_variable_that_is_not_empty() {
        let all = [("HTTPS_PROXY", ""), ("https_proxy", "a"), ("HTTP_PROXY", "b"), ("http_proxy", "c")];
        assert_eq!(selected("https://api.test", &all).unwrap(), "a");
        assert_eq!(selected("http://api.test", &all).unwrap(), "b");
        assert_eq!(selected("https://api.test", &[("HTTP_PROXY", "a"), ("ALL_PROXY", "b")]), None);
    }

    #[test]
    fn no_proxy_takes_domains_addresses_subnets_and_ports() {
        for (server, direct, proxied) in [
            (
                "api.a.test",
                "* API.a.test a.test .a.test *.a.test a.test:443",
                "pi.a.test,.api.a.test,a.test:1",
            ),
            ("10.0.0.1:6443", "* 10.0.0.1 10.0.0.0/8 10.0.0.1:6443", "10.0.0.1:443,10.1.0.0/16,0.1,proxy,"),
            ("[fd00::1]", "* fd00:0::1 fd00::/8 [fd00::1]:443", "fd00::2,[fd00::1]:1,::1"),
        ] {
            assert!(!is_direct(server, proxied), "{server}");
            for entry in direct.split(' ') {
                assert!(is_direct(server, entry), "{server}: {entry}");
            }
        }
    }

    proptest::proptest! {
        #[test]
        fn other_entries_never_cancel_an_exemption(others in "[ -~]{0,40}") {
            assert!(is_direct("api.test", &format!("{others}, api.test ,{others}")));
            assert!(["localhost", "127.0.0.2:6443", "[::1]"].iter().all(|server| is_direct(server, &others)));
        }
    }
}
