//! Holds back what would replace a lost claim with an empty one, or a lost Secret with a new password. The
//! replacement would take the name, so that the original could never come back. No I/O.

use std::collections::{HashMap, HashSet};

use super::object::{Fate, Needs, Object, Obstacle};
use super::order::is_active;

/// A Pod that is made again gets a new ephemeral volume, so its old one is no loss.
pub(super) fn leave_out_ephemeral_claims(objects: &mut [Object]) {
    let left_out = objects.iter().filter(|object| object.fate == Fate::LeftOut);
    let made_again: HashSet<String> = left_out.filter_map(|object| object.uid.clone()).collect();

    for claim in objects.iter_mut().filter(|object| is_lost_claim(object)) {
        if !claim.owners.is_empty() && claim.owners.iter().all(|owner| made_again.contains(&owner.uid)) {
            claim.fate = Fate::LeftOut;
        }
    }
}

/// Blocks the objects whose controllers could replace a lost one. Returns whether it has blocked any.
pub(super) fn hold_back(objects: &mut [Object]) -> bool {
    let mut by_uid = HashMap::new();
    let mut sets_by_name = HashMap::new();
    for (position, object) in objects.iter().enumerate() {
        by_uid.extend(object.uid.clone().map(|uid| (uid, position)));
        sets_by_name.extend((object.resource == "statefulsets").then(|| (object.name.clone(), position)));
    }
    let owners_of = |object: &Object| {
        Vec::from_iter(object.owners.iter().filter_map(|owner| by_uid.get(&owner.uid)).copied())
    };

    let mut waiting: Vec<(usize, Obstacle)> = Vec::new();
    // Any operator may have generated a Secret.
    if let Some(secret) = objects.iter().find(|object| is_unreadable_secret(object)) {
        let active = (0..objects.len()).filter(|position| is_active(&objects[*position]));
        waiting.extend(active.map(|position| (position, Obstacle::SecretLost(secret.name.clone()))));
    }
    for claim in objects.iter().filter(|object| is_lost_claim(object)) {
        let sets = set_names(&claim.name).filter_map(|name| sets_by_name.get(name)).copied();
        let users = sets.chain(owners_of(claim));
        waiting.extend(users.map(|position| (position, Obstacle::ClaimLost(claim.name.clone()))));
    }

    let mut has_blocked = false;
    while let Some((position, obstacle)) = waiting.pop() {
        let object = &mut objects[position];
        if object.fate == Fate::Missing {
            // The controller of an owner would create the object anyway.
            waiting.extend(owners_of(object).into_iter().map(|owner| (owner, obstacle.clone())));
            object.fate = Fate::Blocked(obstacle);
            has_blocked = true;
        }
    }
    has_blocked
}

fn is_lost_claim(object: &Object) -> bool {
    matches!(object.needs, Needs::Volume(_)) && object.is_lost()
}

fn is_unreadable_secret(object: &Object) -> bool {
    object.resource == "secrets" && matches!(object.fate, Fate::Blocked(Obstacle::Data(_)))
}

/// Returns the StatefulSets that could have a claim with this name, which is then `TEMPLATE-SET-ORDINAL`.
fn set_names(claim: &str) -> impl Iterator<Item = &str> {
    let prefix = match claim.rsplit_once('-') {
        Some((prefix, ordinal)) if ordinal.parse::<u32>().is_ok() => prefix,
        _ => "",
    };
    prefix.match_indices('-').map(|(dash, _)| &prefix[dash + 1..])
}
