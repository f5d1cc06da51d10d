//! The environment of upstream components that are clients of the API server.

use std::collections::BTreeMap;

use base_names::timings::Keepalive;

/// Returns the variables that shorten client-go's timeouts, except those that the child inherits.
pub fn client_go_environment(is_set: impl Fn(&str) -> bool) -> BTreeMap<String, String> {
    let missing = Keepalive::CHILD.client_go_variables().into_iter().filter(|(name, _)| !is_set(name));
    missing.map(|(name, value)| (name.to_owned(), value)).collect()
}

#[cfg(test)]
mod tests {
    use base_names::environment::HTTP2_PING_TIMEOUT_SECONDS;

    use super::*;

    #[test]
    fn http2_timeouts_do_not_override_inherited_values() {
        let resulting =
            |is_set: fn(&str) -> bool| client_go_environment(is_set).into_iter().collect::<Vec<_>>();
        let own = Keepalive::CHILD.client_go_variables().map(|(name, value)| (name.to_owned(), value));
        assert_eq!(resulting(|_| false), [own[1].clone(), own[0].clone()]);
        assert_eq!(resulting(|name| name == HTTP2_PING_TIMEOUT_SECONDS), [own[0].clone()]);
        assert_eq!(resulting(|_| true), []);
    }
}
