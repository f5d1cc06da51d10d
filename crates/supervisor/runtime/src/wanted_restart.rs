//! A restart that is wanted, for one change or several, and whether the child has taken them up without it.
//! Refuses to say when it may be: the restarter does.

use net_health::{ReloadBehaviour, StatusDocument};
use pki_certificates::{Authority, Change, Changed, RuntimeDirectory};
use tokio::time::Instant;

use crate::Paths;
use crate::authorities_in_use::bundle_on_disk;
use crate::replicas::Trusted;

/// A restart that is wanted.
#[derive(Debug)]
pub(crate) struct Wanted {
    changed: Vec<Changed>,
    pub(crate) since: Instant,
}

impl Wanted {
    /// None for a change that needs no restart.
    pub(crate) fn by(change: &Change) -> Option<Self> {
        let mut wanted = Self { changed: Vec::new(), since: Instant::now() };
        wanted.add(change);
        (!wanted.changed.is_empty()).then_some(wanted)
    }

    pub(crate) fn add(&mut self, change: &Change) {
        if change.reload == ReloadBehaviour::NeedsRestart && !self.changed.contains(&change.what) {
            self.changed.push(change.what);
        }
    }

    /// What there is to take up, for people.
    pub(crate) fn described(&self) -> String {
        self.changed.iter().map(|what| describe(*what)).collect::<Vec<_>>().join(", ")
    }

    /// What the others trust once they have taken up the same; nothing if that is not to be told by them.
    pub(crate) fn trusted(&self, paths: &Paths) -> Trusted {
        let bundle =
            |what: &Changed| if let Changed::Bundle(authority) = what { Some(*authority) } else { None };
        let on_disk = |authority: Authority| Some((authority.name(), bundle_on_disk(paths, authority)?));
        self.changed.iter().filter_map(bundle).filter_map(on_disk).collect()
    }

    /// Whether the child was started with all of it, for whatever reason, or is only about to be started: by its supervisor's
    /// own `document`.
    pub(crate) fn is_taken_up(&self, document: &StatusDocument, paths: &Paths) -> bool {
        let has = |what: &Changed| match what {
            Changed::Bundle(authority) => bundle_on_disk(paths, *authority).is_some_and(|on_disk| {
                document.authorities.get(authority.name()).is_some_and(|in_use| in_use.trusted == on_disk)
            }),
            Changed::Keys(set) => {
                let on_disk = RuntimeDirectory::new(paths.runtime_directory()).key_generation(*set);
                on_disk.is_some() && document.key_generations.get(set.name()).copied() == on_disk
            }
            // Its supervisor tells who signed it, not which it is.
            Changed::Leaf(_) => false,
        };
        document.pid.is_none() || self.changed.iter().all(has)
    }
}

fn describe(what: Changed) -> String {
    match what {
        Changed::Leaf(profile) => format!("the certificate {}", profile.name()),
        Changed::Bundle(authority) => format!("the trust bundle {}", authority.bundle()),
        Changed::Keys(set) => format!("the shared keys {}", set.name()),
    }
}

#[cfg(test)]
mod tests {
    use base_names::Component;
    use net_health::{AuthorityInUse, StatusBoard};
    use pki_certificates::{Profile, SharedKeySet, SharedKeys};

    use super::*;

    fn needs_restart(what: Changed) -> Change {
        Change { what, reload: ReloadBehaviour::NeedsRestart }
    }

    #[test]
    fn one_restart_takes_up_all_that_changed() {
        let bundle = Changed::Bundle(Authority::Etcd);
        let reloads = Change { what: bundle, reload: ReloadBehaviour::Reloads };
        assert!(Wanted::by(&reloads).is_none());
        let mut wanted = Wanted::by(&needs_restart(bundle)).unwrap();
        wanted.add(&reloads);
        let leaf = Changed::Leaf(Profile::EtcdServer);
        wanted.add(&needs_restart(leaf));
        wanted.add(&needs_restart(leaf));
        assert_eq!(wanted.changed, [bundle, leaf]);
        assert_eq!(wanted.described(), "the trust bundle etcd.crt, the certificate etcd-server");
    }

    #[test]
    fn what_a_child_was_started_with_needs_no_restart() {
        let root = tempfile::tempdir().unwrap();
        let (paths, store) = (Paths::new(root.path().to_owned()), RuntimeDirectory::new(root.path()));
        store.create().unwrap();
        let key = rcgen::KeyPair::generate().unwrap();
        let ca = rcgen::CertificateParams::default().self_signed(&key).unwrap().pem();
        base_fs::write_public(&store.trust(Authority::Etcd), ca.as_bytes()).unwrap();
        let set = SharedKeySet::ServiceAccount;
        let files = set.files().iter().map(|name| ((*name).to_owned(), "key".to_owned())).collect();
        store.write_keys(set, &SharedKeys { generation: 2, files }).unwrap();

        let board = StatusBoard::new("kube-apiserver-0", Component::KubeApiserver, "1");
        let mut wanted = Wanted::by(&needs_restart(Changed::Bundle(Authority::Etcd))).unwrap();
        wanted.add(&needs_restart(Changed::Keys(set)));
        let is_taken_up = |wanted: &Wanted| wanted.is_taken_up(&board.document(), &paths);
        assert!(is_taken_up(&wanted), "the next child reads what is there");

        board.child(Some(7));
        board.key_generation(set.name(), 2);
        assert!(!is_taken_up(&wanted), "which CAs it trusts is not known");
        let trusted = bundle_on_disk(&paths, Authority::Etcd).unwrap();
        board.authority(Authority::Etcd.name(), AuthorityInUse { trusted, signed_by: Vec::new() });
        assert!(is_taken_up(&wanted));
        board.key_generation(set.name(), 1);
        assert!(!is_taken_up(&wanted), "it was started with the keys before");

        board.key_generation(set.name(), 2);
        wanted.add(&needs_restart(Changed::Leaf(Profile::SchedulerClient)));
        assert!(!is_taken_up(&wanted), "nobody knows which leaf it holds");
    }
}
