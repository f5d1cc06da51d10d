//! A timed sequence of events, generated from a seed or parsed from JSON. No I/O.
//!
//! A seed gives the same plan on every machine until a new kind of event is added. A saved plan
//! never changes its meaning.

use std::time::Duration;

use pki_certificates::RotationTarget;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use rand_xorshift::XorShiftRng;
use serde::{Deserialize, Serialize};

use crate::explorer::event::{Event, Process};
use crate::explorer::milliseconds;

/// Milliseconds between two faults. A restart takes 2 to 5 s, so most faults overlap.
const PAUSE: std::ops::RangeInclusive<u64> = 200..=5_000;
/// Duration of a temporary fault, in milliseconds. A hung etcd is killed after 10 s, others after
/// 30 s.
const FAULT_DURATION: std::ops::RangeInclusive<u64> = 500..=14_000;
/// Packet loss in percent. TCP still works in this range, at a tenth of its speed or less.
const LOSS: std::ops::RangeInclusive<u32> = 5..=40;
/// One-way packet delay in milliseconds. Members start an election after 1 s without a heartbeat.
/// Heartbeats are frequent, so only the round-trip time exceeds that.
const DELAY: std::ops::RangeInclusive<u64> = 20..=700;
/// Writes per second of a throttled disk. A commit needs about two, and an idle member ten per
/// second.
const SLOW: std::ops::RangeInclusive<u32> = 3..=40;
/// Clock offset in seconds. 72-hour certificates are backdated by 5 minutes, and the short-lived
/// ones in these runs are valid for 40 s.
const AHEAD: std::ops::RangeInclusive<u64> = 30..=3_600;
/// The maximum number of processes that are killed at once.
const AT_ONCE: usize = 6;

/// The instances of a default `pilothouse up`, which plans refer to by name.
pub const INSTANCES: [&str; 11] = [
    "certificate-authority-0",
    "etcd-0",
    "etcd-1",
    "etcd-2",
    "kube-apiserver-0",
    "kube-apiserver-1",
    "kube-controller-manager-0",
    "kube-controller-manager-1",
    "kube-scheduler-0",
    "kube-scheduler-1",
    "cluster-bootstrap-0",
];
/// The member whose volume is small.
pub(crate) const SMALL: &str = "etcd-2";

/// An event and its delay.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The time since the previous event.
    #[serde(with = "milliseconds", rename = "afterMilliseconds")]
    pub after: Duration,
    /// The event.
    #[serde(flatten)]
    pub event: Event,
}

/// All events of a run.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// The plan's origin, or the bug that it found.
    pub about: String,
    /// The events, in order.
    pub steps: Vec<Step>,
}

impl Plan {
    /// Events for [`INSTANCES`], one after the other until their pauses add up to `length`.
    #[must_use]
    pub fn new(seed: u64, length: Duration) -> Self {
        let mut random = XorShiftRng::seed_from_u64(seed);
        let (mut steps, mut at) = (Vec::new(), Duration::ZERO);
        while at < length {
            let after = Duration::from_millis(random.random_range(PAUSE));
            at += after;
            steps.push(Step { after, event: event(&mut random) });
        }
        Self { about: format!("seed {seed}, {} s", length.as_secs()), steps }
    }

    /// Parses the output of [`Self::text`].
    ///
    /// # Errors
    /// If the text is not a plan or names an unknown instance.
    pub fn read(text: &str) -> Result<Self, String> {
        let plan: Self = serde_json::from_str(text).map_err(|error| error.to_string())?;
        let mut named = plan.steps.iter().flat_map(|step| step.event.instances());
        match named.find(|name| !INSTANCES.contains(&name.as_str())) {
            Some(unknown) => Err(format!("unknown instance {unknown}")),
            None => Ok(plan),
        }
    }

    /// Whether the plan has a clock event.
    #[must_use]
    pub fn sets_the_clock(&self) -> bool {
        self.steps.iter().any(|step| matches!(step.event, Event::ClockAhead { .. }))
    }

    /// The plan as JSON, with one line per event.
    ///
    /// # Panics
    /// Never, since every step can be serialized.
    #[must_use]
    pub fn text(&self) -> String {
        let line = |step| serde_json::to_string(step).expect("steps are serializable");
        let steps: Vec<String> = self.steps.iter().map(line).collect();
        let about = serde_json::Value::from(self.about.as_str());
        format!("{{\n\"about\": {about},\n\"steps\": [\n{}\n]\n}}\n", steps.join(",\n"))
    }
}

fn event(random: &mut XorShiftRng) -> Event {
    let one = |random: &mut XorShiftRng| chosen(random, &INSTANCES);
    let member = |random: &mut XorShiftRng| chosen(random, &["etcd-0", "etcd-1", "etcd-2"]);
    match random.random_range(0..26_u32) {
        0..4 => Event::Kill(vec![(one(random), process(random))]),
        4 => {
            let mut several = INSTANCES.map(str::to_owned).to_vec();
            several.shuffle(random);
            several.truncate(random.random_range(2..=AT_ONCE));
            Event::Kill(several.into_iter().map(|instance| (instance, process(random))).collect())
        }
        5 | 6 => {
            Event::Freeze { instance: one(random), process: process(random), lasts: fault_duration(random) }
        }
        7 | 8 => Event::Stop(one(random)),
        9 => Event::LoseVolume(member(random)),
        10 => Event::CutOff { member: member(random), lasts: fault_duration(random) },
        11 | 12 => Event::Isolate { member: member(random), lasts: fault_duration(random) },
        13 => Event::Loss { percent: random.random_range(LOSS), lasts: fault_duration(random) },
        14 => {
            let packet = Duration::from_millis(random.random_range(DELAY));
            Event::Delay { packet, lasts: fault_duration(random) }
        }
        15 => Event::FillVolume { member: SMALL.to_owned(), lasts: fault_duration(random) },
        16 => {
            let writes = random.random_range(SLOW);
            Event::SlowVolume { member: SMALL.to_owned(), writes, lasts: fault_duration(random) }
        }
        17 => {
            let numbered = one(random);
            let number = numbered.rsplit('-').next();
            let same = |instance: &&str| instance.rsplit('-').next() == number;
            let instances = INSTANCES.into_iter().filter(same).map(str::to_owned).collect();
            Event::Stall { instances, lasts: fault_duration(random) }
        }
        18 => {
            let ahead = Duration::from_secs(random.random_range(AHEAD));
            Event::ClockAhead { ahead, lasts: fault_duration(random) }
        }
        19 => Event::RollApiServers,
        20 => Event::DownAndUp,
        21 => Event::Defragment(member(random)),
        22 => Event::Snapshot(member(random)),
        _ => Event::Rotate(*RotationTarget::ALL.choose(random).unwrap_or(&RotationTarget::Encryption)),
    }
}

fn chosen(random: &mut XorShiftRng, from: &[&str]) -> String {
    from.choose(random).copied().unwrap_or_default().to_owned()
}

fn fault_duration(random: &mut XorShiftRng) -> Duration {
    Duration::from_millis(random.random_range(FAULT_DURATION))
}

fn process(random: &mut XorShiftRng) -> Process {
    if random.random_bool(0.5) { Process::Child } else { Process::Supervisor }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_json_format_is_stable() {
        let plan = Plan {
            about: "what \"it\" found".to_owned(),
            steps: vec![
                Step {
                    after: Duration::from_millis(200),
                    event: Event::Kill(vec![("etcd-0".to_owned(), Process::Child)]),
                },
                Step {
                    after: Duration::from_secs(1),
                    event: Event::Delay { packet: Duration::from_millis(70), lasts: Duration::from_secs(3) },
                },
                Step { after: Duration::ZERO, event: Event::Rotate(RotationTarget::CertificateAuthorities) },
                Step { after: Duration::ZERO, event: Event::DownAndUp },
            ],
        };
        assert_eq!(plan.text(), TEXT);
        assert_eq!(Plan::read(TEXT), Ok(plan));
    }

    const TEXT: &str = r#"{
"about": "what \"it\" found",
"steps": [
{"afterMilliseconds":200,"kill":[["etcd-0","child"]]},
{"afterMilliseconds":1000,"delay":{"packetMilliseconds":70,"milliseconds":3000}},
{"afterMilliseconds":0,"rotate":"certificate-authorities"},
{"afterMilliseconds":0,"downAndUp":null}
]
}
"#;

    #[test]
    fn unknown_instances_and_events_are_rejected() {
        let read = |step: &str| Plan::read(&format!(r#"{{"about": "", "steps": [{step}]}}"#));
        assert!(read(r#"{"afterMilliseconds": 1, "stop": "etcd-0"}"#).is_ok());
        assert!(read(r#"{"afterMilliseconds": 1, "stop": "etcd-3"}"#).unwrap_err().contains("etcd-3"));
        assert!(read(r#"{"afterMilliseconds": 1, "stopped": "etcd-0"}"#).is_err());
        assert!(read(r#"{"afterMilliseconds": 1}"#).is_err());
    }

    proptest! {
        #[test]
        fn plans_are_deterministic_have_the_requested_length_and_round_trip(seed: u64, seconds in 1_u64..600) {
            let length = Duration::from_secs(seconds);
            let plan = Plan::new(seed, length);
            let lasts: Duration = plan.steps.iter().map(|step| step.after).sum();
            prop_assert!(lasts >= length && lasts < length + Duration::from_millis(*PAUSE.end() + 1));
            prop_assert_eq!(Plan::read(&plan.text()), Ok(plan.clone()));
            prop_assert_eq!(Plan::new(seed, length), plan);
        }
    }
}
