//! Keeps a child's traffic inside the control plane away from `HTTPS_PROXY`, which platforms inject
//! into every Pod. No I/O.

use std::collections::BTreeMap;

use base_names::environment::NO_PROXY;

/// The environment variables that configure a proxy. Go reads each variable in uppercase first, and
/// then in lowercase.
const PROXIES: [&str; 4] = ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"];
const LOWERCASE_NO_PROXY: &str = "no_proxy";
/// The `NO_PROXY` entry for Services. Components reach each other as `NAME.NAMESPACE.svc`, which
/// the usual entry `.cluster.local` does not match. Go never uses a proxy for loopback addresses.
const SERVICES: &str = ".svc";

/// Extends the `inherited` `NO_PROXY` with Services, and with the hosts that the component has put
/// into that variable in `environment`. Sets nothing if no proxy is configured.
pub(crate) fn bypass_proxy(
    environment: &mut BTreeMap<String, String>,
    inherited: impl Fn(&str) -> Option<String>,
) {
    let from_component = environment.remove(NO_PROXY);
    let inherited = |name: &str| inherited(name).filter(|value| !value.is_empty());
    if PROXIES.iter().all(|name| inherited(name).is_none()) {
        return;
    }

    let from_operator = inherited(NO_PROXY).or_else(|| inherited(LOWERCASE_NO_PROXY));
    let lists = [from_operator, Some(SERVICES.to_owned()), from_component].into_iter().flatten();
    let hosts = lists.filter(|list| !list.is_empty()).collect::<Vec<_>>().join(",");
    environment.extend([NO_PROXY, LOWERCASE_NO_PROXY].map(|name| (name.to_owned(), hosts.clone())));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resulting(own: &str, inherited: &[(&str, &str)]) -> Vec<String> {
        let mut environment = BTreeMap::from([(NO_PROXY.to_owned(), own.to_owned())]);
        let inherited: BTreeMap<&str, &str> = inherited.iter().copied().collect();
        bypass_proxy(&mut environment, |name| inherited.get(name).map(ToString::to_string));
        environment.into_values().collect()
    }

    #[test]
    fn the_operators_list_is_extended_only_if_there_is_a_proxy() {
        let proxy = ("HTTPS_PROXY", "http://proxy:3128");
        assert_eq!(resulting("api", &[proxy, (NO_PROXY, ".cluster.local")]), [".cluster.local,.svc,api"; 2]);
        assert_eq!(resulting("", &[("https_proxy", "p"), (NO_PROXY, ""), ("no_proxy", "a")]), ["a,.svc"; 2]);
        assert_eq!(resulting("*", &[proxy]), [".svc,*"; 2]);
        assert_eq!(resulting("*", &[("HTTPS_PROXY", ""), (NO_PROXY, "a")]), [""; 0]);
    }
}
