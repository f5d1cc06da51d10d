//! May a leader-elected component of this version work with the API servers that serve. Pure.
//! Refuses one that is newer than any of them, so that upgrades go API servers first, one that is left behind, and one that has
//! skipped a minor version as no API server may.

use crate::Release;

use crate::skew::{Permission, Serving};

/// How many minor versions a component may be older than an API server (Kubernetes' version skew policy).
const OLDER_BY_AT_MOST: u32 = 1;

/// Whether a component of version `ours` may start beside these API servers.
#[must_use]
pub fn controller(ours: Release, serving: &[Serving]) -> Permission {
    // Of several as old always the same, in whatever order they were found: what is told once must not be told of each.
    let by_age = |one: &&Serving, other: &&Serving| (one.1, &one.0).cmp(&(other.1, &other.0));
    let (Some((older, oldest)), Some((newer, newest))) =
        (serving.iter().min_by(by_age), serving.iter().max_by(by_age))
    else {
        return Permission::Later("no API server tells its version".to_owned());
    };
    let next = oldest.next_minor();
    if ours.minor() > next.minor() {
        return Permission::Refused(format!(
            "version {ours} is refused: the API server at {older} is {oldest}, and no minor version can be skipped; set {} \
             first",
            next.series()
        ));
    }
    if ours.minor() > oldest.minor() {
        return Permission::Later(format!(
            "the API server at {older} is {oldest}, older than this component ({ours}); it starts once all API servers are \
             upgraded"
        ));
    }
    if newest.minor() > ours.minor() + OLDER_BY_AT_MOST {
        return Permission::Refused(format!(
            "version {ours} is refused: the API server at {newer} is {newest}, more than one minor version newer; set the \
             version of the API servers"
        ));
    }
    Permission::Granted
}

#[cfg(test)]
mod tests {
    use super::*;

    fn serving(versions: &[&str]) -> Vec<Serving> {
        versions.iter().map(|text| (format!("https://{text}"), Release::parse(text).unwrap())).collect()
    }

    #[test]
    fn all_serving_api_servers_must_be_as_new_or_one_minor_newer() {
        let ours = Release::parse("v1.36.3").unwrap();
        for good in [&["v1.36.0"][..], &["v1.36.9", "v1.37.2"]] {
            assert_eq!(controller(ours, &serving(good)), Permission::Granted, "{good:?}");
        }
        for early in [&[][..], &["v1.35.9"], &["v1.37.0", "v1.35.9"]] {
            assert!(matches!(controller(ours, &serving(early)), Permission::Later(_)), "{early:?}");
        }
        let oldest = Release::parse("v1.35.0").unwrap();
        let Permission::Refused(why) = controller(oldest, &serving(&["v1.37.0"])) else { panic!("granted") };
        assert!(why.contains("more than one minor"), "{why}");
    }

    #[test]
    fn a_sentence_does_not_depend_on_the_order_in_which_api_servers_were_found() {
        let two = |versions: [&str; 2], names: [&str; 2]| -> Vec<Serving> {
            let each = versions.iter().zip(names);
            each.map(|(version, name)| (name.to_owned(), Release::parse(version).unwrap())).collect()
        };
        for (ours, versions) in
            [("1.37.2", ["1.35.4"; 2]), ("1.36.3", ["1.35.4"; 2]), ("1.35.0", ["1.37.2"; 2])]
        {
            let ours = Release::parse(ours).unwrap();
            let told = [["a", "b"], ["b", "a"]].map(|names| controller(ours, &two(versions, names)));
            assert_eq!(told[0], told[1]);
        }
    }

    #[test]
    fn who_waited_for_api_servers_that_skip_a_minor_version_would_wait_for_ever() {
        let ours = Release::parse("v1.37.2").unwrap();
        for skipped in [&["v1.35.4"][..], &["v1.36.3", "v1.35.4"]] {
            let Permission::Refused(why) = controller(ours, &serving(skipped)) else { panic!("{skipped:?}") };
            assert!(why.contains("1.35.4, and no minor version can be skipped; set 1.36 first"), "{why}");
        }
    }
}
