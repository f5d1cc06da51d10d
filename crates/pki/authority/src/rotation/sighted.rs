//! An instance that exists, and what it says of itself: which keys and CAs it has in use, against those that are handed
//! out. Pure. Refuses to take silence for consent, or one instance's word for another's.

use std::collections::BTreeSet;

use base_names::Component;
use net_health::{AuthorityInUse, StatusDocument};
use pki_certificates::{Authority, PublishedGenerations, SharedKeySet};

use crate::AuthorityKeys;
use crate::authority_keys::SigningAuthority;

/// An instance that exists, and what it says of itself, if it does.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Sighted {
    pub(crate) name: String,
    pub(crate) component: Component,
    /// Its own document, or why there is none.
    answer: Result<StatusDocument, String>,
}

/// Enough of another one's name to find it by; a name of ours is no longer.
const SHOWN_OF_A_NAME: usize = 63;

impl Sighted {
    /// The instance `name`, asked where it should be. An address may have gone to another one since it was read, and a port be
    /// taken by another process: what that one says is not said by this one.
    pub(crate) fn asked(name: String, component: Component, document: Option<StatusDocument>) -> Self {
        let answer = match document {
            Some(document) if document.name == name => Ok(document),
            Some(document) => {
                let other: String = document.name.chars().take(SHOWN_OF_A_NAME).collect();
                Err(format!("{other:?} answers in its place"))
            }
            None => Err("no answer".to_owned()),
        };
        Self { name, component, answer }
    }

    /// Whether it says anything of itself.
    pub(crate) fn answers(&self) -> bool {
        self.answer.is_ok()
    }

    /// The generation with which every stored object is written, by the word of who writes them: cluster-bootstrap.
    pub(crate) fn rewritten(&self) -> Option<u64> {
        if self.component != Component::ClusterBootstrap {
            return None;
        }
        self.answer.as_ref().ok()?.key_generations.get(PublishedGenerations::REWRITTEN).copied()
    }

    /// Whether it has this generation of a set in use, or what instead.
    pub(crate) fn has_keys(&self, set: SharedKeySet, generation: u64) -> Result<(), String> {
        let document = self.answer.as_ref().map_err(Clone::clone)?;
        match document.key_generations.get(set.name()) {
            Some(known) if *known >= generation => Ok(()),
            Some(known) => Err(format!("generation {known}")),
            None => Err("it does not tell which generation it has in use".to_owned()),
        }
    }

    /// Whether it trusts what is published of every CA that it has to do with, shows leaves of none but the CA that signs, and
    /// signs with that one if it signs; or what instead.
    pub(crate) fn has_authorities(&self, keys: &AuthorityKeys) -> Result<(), String> {
        let document = self.answer.as_ref().map_err(Clone::clone)?;
        if document.authorities.is_empty() {
            return Err("it does not tell which CAs it has in use".to_owned());
        }
        for (name, in_use) in &document.authorities {
            let owner = name.split_once('/').map_or(name.as_str(), |(owner, _)| owner);
            let known = Authority::ALL.into_iter().find(|authority| authority.name() == owner);
            let Some(present) = known.and_then(|known| keys.authority(known)) else { continue };
            agrees(in_use, &present).map_err(|why| format!("{name}: {why}"))?;
        }
        if self.component == Component::KubeControllerManager {
            let signing = SharedKeySet::ClusterSigning;
            let generation = keys.shared(signing).map_or(1, |keys| keys.generation);
            self.has_keys(signing, generation)
                .map_err(|_| "it still signs certificate requests with the old CA".to_owned())?;
        }
        Ok(())
    }
}

/// A bundle is the same whatever its order.
fn agrees(in_use: &AuthorityInUse, present: &SigningAuthority) -> Result<(), &'static str> {
    let trusted: BTreeSet<&String> = in_use.trusted.iter().collect();
    let published: BTreeSet<&String> = present.trusted.iter().collect();
    if !in_use.trusted.is_empty() && trusted != published {
        return Err("another trust bundle is in use");
    }
    if in_use.signed_by.iter().any(|signer| *signer != present.fingerprint) {
        return Err("certificates of another CA are in use");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use net_health::StatusBoard;
    use time::macros::datetime;

    use super::*;
    use crate::founding::found_authority;
    use crate::kept::Kept;
    use crate::rotation::{Stage, StoredKeys, changed};

    #[test]
    fn only_who_trusts_what_is_published_and_shows_what_is_signed_now_has_confirmed() {
        let now = datetime!(2026-11-22 12:00 UTC);
        let stored = Kept::ALL.iter().filter_map(|kept| {
            let Kept::Authority(authority) = kept else { return None };
            let (certificate, key) = found_authority(*authority, now).unwrap();
            Some((*kept, StoredKeys::founded_authority(certificate, key)))
        });
        let keys = AuthorityKeys::assemble(stored.collect::<BTreeMap<_, _>>(), String::new()).unwrap();
        let kept = Kept::Authority(Authority::Cluster);
        let enter = |stage| {
            keys.adopt(kept, changed(kept, &keys.stored(kept).unwrap(), stage, "", now).unwrap()).unwrap();
        };
        let old = keys.authority(Authority::Cluster).unwrap().fingerprint.clone();
        enter(Stage::Introduced);
        let both = keys.authority(Authority::Cluster).unwrap().trusted.clone();
        let board = StatusBoard::new("kcm-0", Component::KubeControllerManager, "1");
        let told = || {
            let document = Some(board.document());
            let sighted = Sighted::asked("kcm-0".into(), Component::KubeControllerManager, document);
            sighted.has_authorities(&keys).err().unwrap_or_default()
        };
        let has = |trusted: &[String], signer: &String| {
            let in_use = AuthorityInUse { trusted: trusted.to_vec(), signed_by: vec![signer.clone()] };
            board.authority("cluster", in_use);
        };
        assert_eq!(told(), "it does not tell which CAs it has in use");
        has(std::slice::from_ref(&old), &old);
        assert_eq!(told(), "cluster: another trust bundle is in use");
        has(&both, &old);
        assert_eq!(told(), "it still signs certificate requests with the old CA");
        board.key_generation("cluster-signing", 2);
        assert_eq!(told(), "");

        enter(Stage::Used);
        assert_eq!(told(), "cluster: certificates of another CA are in use");
        has(&both, &both[1]);
        assert_eq!(told(), "it still signs certificate requests with the old CA");
        board.key_generation("cluster-signing", 3);
        assert_eq!(told(), "");
        board.authority("cluster/kubeconfig", AuthorityInUse { trusted: both.clone(), signed_by: vec![old] });
        assert_eq!(told(), "cluster/kubeconfig: certificates of another CA are in use");

        let silent = Sighted::asked("x".into(), Component::Etcd, None);
        assert_eq!(silent.has_authorities(&keys), Err("no answer".to_owned()));
    }

    #[test]
    fn nobody_confirms_for_another() {
        let (asked, set) = ("demo-kube-apiserver-7d4-x2k", SharedKeySet::Encryption);
        let keys = AuthorityKeys::assemble(BTreeMap::new(), String::new()).unwrap();
        let by = |name: &str, component| {
            let board = StatusBoard::new(name, component, "1");
            board.key_generation(set.name(), 2);
            board.key_generation("stored-secrets", 2);
            board.authority("cluster", AuthorityInUse { trusted: Vec::new(), signed_by: Vec::new() });
            Sighted::asked(asked.to_owned(), component, Some(board.document()))
        };
        let own = by(asked, Component::KubeApiserver);
        assert_eq!((own.has_keys(set, 2), own.has_authorities(&keys)), (Ok(()), Ok(())));
        assert_eq!(own.rewritten(), None, "it writes no Secret anew");
        assert_eq!(by(asked, Component::ClusterBootstrap).rewritten(), Some(2));
        for name in ["demo-kube-apiserver-7d4-9zz", "other-kube-apiserver-7d4-x2k", ""] {
            let foreign = by(name, Component::ClusterBootstrap);
            let why = Err(format!("{name:?} answers in its place"));
            assert_eq!((foreign.has_keys(set, 2), foreign.has_authorities(&keys)), (why.clone(), why));
            assert_eq!(foreign.rewritten(), None);
        }
        let loud = by(&"x\n".repeat(500), Component::KubeApiserver).has_keys(set, 2).unwrap_err();
        assert!(loud.len() < 150 && !loud.contains('\n'), "{loud}");
    }
}
