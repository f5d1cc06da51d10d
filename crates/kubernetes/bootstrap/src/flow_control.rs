//! The priority levels that bound concurrent lists (`docs/design/api-servers.md#bursts-of-lists`).
//! No I/O.

use serde_json::json;

use crate::reconcile::desired::{Desired, Resource, object};

/// A priority level for the list requests of one group of users.
struct Level {
    name: &'static str,
    group: &'static str,
    /// Comes just before upstream's general schema for the group, so the schemas for nodes and
    /// controllers, and a tenant's own, match first.
    precedence: u16,
}

const LEVELS: [Level; 2] = [
    Level { name: "pilothouse-service-account-lists", group: "system:serviceaccounts", precedence: 8999 },
    Level { name: "pilothouse-user-lists", group: "system:authenticated", precedence: 9899 },
];

/// Returns the levels and their schemas. With 0 `shares`, they must not exist.
pub(crate) fn desired(shares: u8) -> impl Iterator<Item = Desired> {
    LEVELS
        .into_iter()
        .flat_map(move |it| [level(it.name, shares), schema(it.name, it.group, it.precedence)])
        .map(move |desired| Desired { exists: shares > 0, ..desired })
}

fn level(name: &str, shares: u8) -> Desired {
    // A client can queue 300 requests, as in upstream's levels. Queues take turns, so with two for each
    // client instead of six, other clients wait less.
    let queuing = json!({ "queues": 64, "handSize": 2, "queueLengthLimit": 150 });
    let limited = json!({
        "nominalConcurrencyShares": shares,
        "borrowingLimitPercent": 0,
        // Lent seats return only after up to 10 s, which would delay a starting operator.
        "lendablePercent": 0,
        "limitResponse": { "type": "Queue", "queuing": queuing },
    });
    let spec = json!({ "type": "Limited", "limited": limited });
    object(Resource::PriorityLevelConfiguration, None, name, json!({ "spec": spec }))
}

fn schema(name: &str, group: &str, precedence: u16) -> Desired {
    let lists = json!({
        "verbs": ["list"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"], "clusterScope": true,
    });
    let spec = json!({
        "matchingPrecedence": precedence,
        "priorityLevelConfiguration": { "name": name },
        "distinguisherMethod": { "type": "ByUser" },
        "rules": [{
            "subjects": [{ "kind": "Group", "group": { "name": group } }],
            "resourceRules": [lists],
        }],
    });
    object(Resource::FlowSchema, None, name, json!({ "spec": spec }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A level without seats would block every list.
    #[test]
    fn zero_shares_remove_the_objects() {
        assert!(desired(0).all(|it| !it.exists));
        assert!(desired(1).all(|it| it.exists));
    }
}
