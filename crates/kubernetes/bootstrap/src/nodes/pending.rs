//! A bounded, fair sample of the pending requests for serving certificates. No I/O.
//!
//! One node can create any number of requests. It must not keep those of other nodes from being
//! checked.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pki_certificates::identities::NODE_USER_PREFIX;

use super::node::Node;
use super::serving_policy::{Request, normalized};
use super::signing_request::{InvalidRequest, SigningRequest};
use crate::bounded::{Projected, Projection};

/// A pass checks the newest requests of this many users, chosen at random.
const MAX_USERS: usize = 64;
const MAX_PER_USER: usize = 4;
/// Memory for the selected fields of one request. It is enough for 750 addresses, which the largest
/// AWS instances have.
const MAX_REQUEST_BYTES: usize = 16 * 1024;
/// A pass takes no more requests once they have this many names together.
const MAX_NAMES: usize = 10_000;

#[derive(Default)]
pub(super) struct Sample {
    /// Hashes the user names. Each sample has another seed, and so prefers other users.
    order: RandomState,
    /// The newest requests of the users with the lowest hashes.
    by_user: BTreeMap<u64, Vec<Projected>>,
    /// The number of all pending requests.
    pub(super) count: usize,
}

/// A request in the sample.
pub(super) struct Pending {
    pub(super) object: Projected,
    /// The parsed content of `object`.
    pub(super) request: Result<Request, InvalidRequest>,
}

/// The names and addresses that the pending requests ask for. The policy needs no other address of
/// a Node, so the others need not stay in memory.
pub(super) struct Claims(BTreeMap<String, Claim>);

#[derive(Default)]
struct Claim {
    /// Indexes of the requests that have the name.
    requests: Vec<usize>,
    /// How many ready Nodes have listed the name so far.
    ready_nodes: usize,
}

impl Sample {
    pub(super) fn fields() -> Projection {
        #[rustfmt::skip]
        let paths = [
            "metadata.name", "metadata.uid", "metadata.resourceVersion",
            "spec.request", "spec.usages", "spec.username", "spec.groups", "status.conditions.type",
        ];
        Projection::new(&paths, MAX_REQUEST_BYTES)
    }

    /// Counts a pending request, and may take it into the sample. A request with any condition is
    /// already decided.
    pub(super) fn add(&mut self, request: Projected) {
        if !request.items("/status/conditions").is_empty() {
            return;
        }
        self.count += 1;

        let requests = self.by_user.entry(self.order.hash_one(request.text("/spec/username"))).or_default();
        requests.push(request);
        requests
            .sort_by_key(|it| std::cmp::Reverse(it.text("/metadata/resourceVersion").parse::<u64>().ok()));
        requests.truncate(MAX_PER_USER);

        if self.by_user.len() > MAX_USERS {
            self.by_user.pop_last();
        }
    }

    /// Parses the sampled requests, until they have [`MAX_NAMES`] names together.
    pub(super) fn parse(self) -> Vec<Pending> {
        let mut pending = Vec::new();
        let mut names = 0;
        for object in self.by_user.into_values().flatten() {
            if names >= MAX_NAMES {
                break;
            }

            let request = parse_request(&object);
            names += request.as_ref().map_or(0, |it| it.content.names.len());
            pending.push(Pending { object, request });
        }
        pending
    }
}

fn parse_request(object: &Projected) -> Result<Request, InvalidRequest> {
    if !object.is_complete {
        return Err(InvalidRequest::TooLarge);
    }

    let texts =
        |pointer| object.items(pointer).iter().filter_map(|it| Some(it.as_str()?.to_owned())).collect();
    // Invalid base64 gives an empty text, which the parser rejects as malformed.
    let pem = STANDARD.decode(object.text("/spec/request")).unwrap_or_default();
    Ok(Request {
        user: object.text("/spec/username").to_owned(),
        groups: texts("/spec/groups"),
        usages: texts("/spec/usages"),
        content: SigningRequest::parse(&pem)?,
    })
}

impl Claims {
    pub(super) fn new(pending: &[Pending]) -> Self {
        let mut claims = BTreeMap::<_, Claim>::new();
        for (index, Pending { request, .. }) in pending.iter().enumerate() {
            for name in request.iter().flat_map(|it| &it.content.names) {
                claims.entry(normalized(&name.to_string())).or_default().requests.push(index);
            }
        }
        Self(claims)
    }

    /// Removes the addresses of `node` that the policy does not need. A requested address stays
    /// with the node that requests it, and with the first two ready nodes that list it. At least
    /// one of those two is not the requester, which is enough to show that another node has the
    /// address.
    pub(super) fn drop_unneeded_addresses(&mut self, node: &mut Node, pending: &[Pending]) {
        let user = format!("{NODE_USER_PREFIX}{}", node.name);
        let addresses: BTreeSet<String> = node.addresses.iter().map(|it| normalized(it)).collect();

        let mut kept = Vec::new();
        for address in addresses {
            let Some(claim) = self.0.get_mut(&address) else { continue };
            if node.ready {
                claim.ready_nodes += 1;
            }

            let is_witness = node.ready && claim.ready_nodes <= 2;
            if is_witness || claim.is_made_by(&user, pending) {
                kept.push(address);
            }
        }
        node.addresses = kept;
    }
}

impl Claim {
    fn is_made_by(&self, user: &str, pending: &[Pending]) -> bool {
        self.requests
            .iter()
            .any(|index| pending[*index].request.as_ref().is_ok_and(|request| request.user == user))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn sample(users: impl Iterator<Item = usize>) -> BTreeSet<String> {
        let mut sample = Sample::default();
        for (version, user) in users.enumerate() {
            let value = json!({"metadata": {"resourceVersion": version.to_string()}, "spec": {"username": user.to_string()}});
            sample.add(Projected { value, is_complete: true });
        }
        sample.parse().iter().map(|it| it.object.text("/metadata/resourceVersion").to_owned()).collect()
    }

    #[test]
    fn a_flood_displaces_only_the_older_requests_of_its_user() {
        assert_eq!(Vec::from_iter(sample((0..1000).map(|it| it.min(1)))), ["0", "996", "997", "998", "999"]);
    }

    #[test]
    fn each_pass_takes_other_users() {
        assert_eq!(sample(0..1000).len(), MAX_USERS);
        assert_ne!(sample(0..1000), sample(0..1000));
    }
}
