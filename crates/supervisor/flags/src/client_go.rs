//! The environment of upstream components that are clients of the API server.

use std::collections::BTreeMap;

use base_names::environment::{HTTP2_PING_TIMEOUT_SECONDS, HTTP2_READ_IDLE_TIMEOUT_SECONDS};

/// These make client-go drop a connection to a dead node after 8 s instead of 45 s.
const ENVIRONMENT: [(&str, &str); 2] =
    [(HTTP2_READ_IDLE_TIMEOUT_SECONDS, "5"), (HTTP2_PING_TIMEOUT_SECONDS, "3")];

/// Returns the variables that shorten client-go's timeouts, except those that the child inherits.
pub fn client_go_environment(is_set: impl Fn(&str) -> bool) -> BTreeMap<String, String> {
    let missing = ENVIRONMENT.into_iter().filter(|(name, _)| !is_set(name));
    missing.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn http2_timeouts_do_not_override_inherited_values() {
        let resulting =
            |is_set: fn(&str) -> bool| client_go_environment(is_set).into_iter().collect::<Vec<_>>();
        let own = ENVIRONMENT.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(resulting(|_| false), [own[1].clone(), own[0].clone()]);
        assert_eq!(resulting(|name| name == HTTP2_PING_TIMEOUT_SECONDS), [own[0].clone()]);
        assert_eq!(resulting(|_| true), []);
    }
}
