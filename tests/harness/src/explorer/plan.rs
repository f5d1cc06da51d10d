//! A starting configuration and a list of steps, with their JSON format. No I/O.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{Change, Fault, Place, Values, milliseconds};

/// Something that happens to a control plane.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "unknown fault or change, or an unknown instance in it")]
pub enum Event {
    /// An accident.
    Fault(Fault),
    /// An operator's action.
    Change(Change),
}

/// An event and its delay.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimedEvent {
    /// The time since the previous event of the step began. Events therefore overlap.
    #[serde(default, with = "milliseconds", rename = "afterMilliseconds")]
    pub after: Duration,
    /// The event.
    #[serde(flatten)]
    pub event: Event,
}

/// Everything that a run does. A saved plan never changes its meaning.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Plan {
    /// The plan's seed, or the bug that it found.
    pub about: String,
    /// The only place whose values the plan uses, if there is just one.
    pub place: Option<Place>,
    /// The values at the start.
    pub values: Values,
    /// Whether the control plane has a backup.
    pub backup: bool,
    /// Whether the cluster has Node objects. The values must then give it a join address.
    pub nodes: bool,
    /// Whether it starts with the previous minor versions of Kubernetes and etcd. Only for Pods.
    pub older_versions: bool,
    /// The steps. The cluster is checked at the start and after each of them.
    pub steps: Vec<Vec<TimedEvent>>,
}

impl Plan {
    /// Parses the output of [`Self::text`].
    pub fn read(text: &str) -> Result<Self, String> {
        let plan: Self = serde_json::from_str(text).map_err(|error| error.to_string())?;
        for (earlier_steps, events) in plan.steps.iter().enumerate() {
            for timed in events {
                let Event::Change(change) = &timed.event else { continue };
                if change.restored_step().is_some_and(|step| !plan.backup || step > earlier_steps) {
                    return Err(format!("step {} restores a state that no backup has", earlier_steps + 1));
                }
            }
        }
        Ok(plan)
    }

    /// Returns the plan as JSON, with one line per event.
    #[must_use]
    pub fn text(&self) -> String {
        let step = |events: &Vec<TimedEvent>| {
            let lines: Vec<String> = events.iter().map(TimedEvent::text).collect();
            format!("[{}]", lines.join(",\n "))
        };
        let settings = [
            ("about", json!(self.about)),
            ("place", json!(self.place)),
            ("values", json!(self.values)),
            ("backup", json!(self.backup)),
            ("nodes", json!(self.nodes)),
            ("olderVersions", json!(self.older_versions)),
        ];
        let is_default = |value: &Value| [json!(null), json!(false), json!({})].contains(value);
        let mut lines: Vec<String> = settings
            .iter()
            .filter(|(_, value)| !is_default(value))
            .map(|(name, value)| format!("\"{name}\": {value}"))
            .collect();
        let steps: Vec<String> = self.steps.iter().map(step).collect();
        lines.push(format!("\"steps\": [\n{}\n]", steps.join(",\n")));
        format!("{{\n{}\n}}\n", lines.join(",\n"))
    }

    /// Returns the events of all steps.
    pub fn events(&self) -> impl Iterator<Item = &Event> {
        self.steps.iter().flatten().map(|timed| &timed.event)
    }

    /// Returns whether the plan sets the value `key`, at the start or in a step.
    pub(super) fn sets(&self, key: &str) -> bool {
        let sets = |event: &Event| matches!(event, Event::Change(Change::Set(it)) if it.contains_key(key));
        self.values.contains_key(key) || self.events().any(sets)
    }

    /// Fails with the first part of the plan that cannot run in `place`.
    pub fn check_place(&self, place: Place) -> Result<(), String> {
        if self.place.is_some_and(|only| only != place) || (self.older_versions && place == Place::Local) {
            return Err(format!("the starting configuration does not work in the place {place:?}"));
        }
        let elsewhere = self.events().find(|event| event.only_in().is_some_and(|only| only != place));
        elsewhere.map_or(Ok(()), |event| Err(format!("{event:?} does not work in the place {place:?}")))
    }
}

impl Event {
    fn only_in(&self) -> Option<Place> {
        match self {
            Self::Fault(fault) => fault.only_in(),
            Self::Change(change) => change.only_in(),
        }
    }
}

impl TimedEvent {
    /// Returns the event as one line of JSON.
    pub(super) fn text(&self) -> String {
        serde_json::to_string(self).expect("events are serializable")
    }
}

#[cfg(test)]
mod tests {
    use base_names::Component;

    use super::*;
    use crate::{Role, Target};

    const TEXT: &str = r#"{
"about": "what \"it\" found",
"values": {"etcd.replicas":1},
"backup": true,
"steps": [
[{"afterMilliseconds":200,"kill":[["etcd-0","child"]]},
 {"afterMilliseconds":1000,"delay":{"packetMilliseconds":70,"milliseconds":3000}},
 {"afterMilliseconds":0,"rotate":"certificate-authorities"}],
[{"afterMilliseconds":0,"downAndUp":null}]
]
}
"#;

    #[test]
    fn the_json_format_is_stable() {
        let plan = Plan::read(TEXT).unwrap();
        assert_eq!(plan.text(), TEXT);
        let kill = Fault::Kill(vec![(Target::Replica(Component::Etcd, 0), Role::Child)]);
        assert_eq!(
            plan.steps[0][0],
            TimedEvent { after: Duration::from_millis(200), event: Event::Fault(kill) }
        );
        assert_eq!(plan.steps[1][0].event, Event::Change(Change::DownAndUp));
    }

    #[test]
    fn unknown_instances_events_and_states_are_rejected() {
        let read = |event: &str| Plan::read(&format!(r#"{{"backup": true, "steps": [[{event}]]}}"#));
        assert!(read(r#"{"stop": "etcd-0"}"#).is_ok());
        assert!(read(r#"{"stop": "etcetera-0"}"#).unwrap_err().contains("unknown instance"));
        assert!(read(r#"{"stopped": "etcd-0"}"#).is_err());
        assert!(read(r#"{"afterMilliseconds": 1}"#).is_err());
        assert!(read(r#"{"restore": {"step": 0}}"#).is_ok());
        assert!(read(r#"{"restore": {"step": 1}}"#).is_err());
    }

    #[test]
    fn an_event_that_a_place_lacks_is_an_error() {
        let plan = Plan::read(TEXT).unwrap();
        assert_eq!(plan.check_place(Place::Local), Ok(()));
        assert!(plan.check_place(Place::Hosted).unwrap_err().contains("Delay"));
    }
}
