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

/// A pass checks the newest requests of users that are chosen at random, until they take this much memory. That
/// is about 2,000 requests of kubelets. Each pass lists all Nodes, so a burst of nodes must need few of them.
const MAX_SAMPLE_BYTES: usize = 8 << 20;
/// The memory of a request's maps and lists, without its text.
const REQUEST_OVERHEAD_BYTES: usize = 3 * 1024;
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
    /// The estimated memory of `by_user`.
    bytes: usize,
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
        self.bytes += memory_of(&request);

        let requests = self.by_user.entry(self.order.hash_one(request.text("/spec/username"))).or_default();
        requests.push(request);
        requests
            .sort_by_key(|it| std::cmp::Reverse(it.text("/metadata/resourceVersion").parse::<u64>().ok()));
        if requests.len() > MAX_PER_USER {
            self.bytes -= requests.pop().as_ref().map_or(0, memory_of);
        }

        while self.bytes > MAX_SAMPLE_BYTES
            && let Some((_, dropped)) = self.by_user.pop_last()
        {
            self.bytes -= dropped.iter().map(memory_of).sum::<usize>();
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

fn memory_of(request: &Projected) -> usize {
    let entries = request.items("/spec/groups").len() + request.items("/spec/usages").len();
    REQUEST_OVERHEAD_BYTES + entries * 2 * size_of::<serde_json::Value>() + request.value.to_string().len()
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

/// The Nodes by their names and addresses, so that a request is compared with only a few of them.
pub(super) struct NodeIndex<'a>(BTreeMap<String, Vec<&'a Node>>);

impl<'a> NodeIndex<'a> {
    pub(super) fn new(nodes: &'a [Node]) -> Self {
        let mut index = BTreeMap::<_, Vec<_>>::new();
        for node in nodes {
            for name in node.addresses.iter().chain([&node.name]) {
                index.entry(normalized(name)).or_default().push(node);
            }
        }
        Self(index)
    }

    /// Returns the requester's Node, and the Nodes that have one of the requested names.
    pub(super) fn concerned_by(&self, request: &Request) -> Vec<&'a Node> {
        let requester = request.user.strip_prefix(NODE_USER_PREFIX).unwrap_or_default().to_owned();
        let names = request.content.names.iter().map(ToString::to_string).chain([requester]);
        let nodes = names.filter_map(|name| self.0.get(&normalized(&name))).flatten();
        nodes.map(|node| (&node.name, *node)).collect::<BTreeMap<_, _>>().into_values().collect()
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
    fn a_pass_takes_a_thousand_nodes_and_of_more_users_a_random_part() {
        assert_eq!(sample(0..1000).len(), 1000);
        assert!(sample(0..5000).len() <= MAX_SAMPLE_BYTES / REQUEST_OVERHEAD_BYTES);
        assert_ne!(sample(0..5000), sample(0..5000));
    }
}
