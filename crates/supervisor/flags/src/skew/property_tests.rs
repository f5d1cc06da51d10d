//! Checks the skew rules against random sequences of upgrades, abandoned upgrades and rollbacks.

use proptest::prelude::*;

use crate::skew::{Serving, SkewCheck, api_server, controller, etcd_member, version_to_record};
use crate::{KubernetesVersion, Release};

const FIRST: u32 = 36;

/// An operator's action or a failure.
#[derive(Debug, Clone, Copy)]
enum Event {
    /// A replica is replaced by one with the desired version.
    Replace { replica: usize },
    /// A replica exits and is not replaced yet.
    Exit { replica: usize },
    /// The operator sets another effective version, with its own binaries or with the next ones.
    Set { minor: u32, emulated: bool },
    /// Enough time passes for a common version to be recorded.
    Settle,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        4 => (0..3_usize).prop_map(|replica| Event::Replace { replica }),
        1 => (0..3_usize).prop_map(|replica| Event::Exit { replica }),
        2 => (FIRST..FIRST + 5, any::<bool>()).prop_map(|(minor, emulated)| Event::Set { minor, emulated }),
        2 => Just(Event::Settle),
    ]
}

fn release(minor: u32) -> KubernetesVersion {
    KubernetesVersion::parse(&format!("1.{minor}.0")).unwrap()
}

#[derive(Debug)]
struct ControlPlane {
    desired: KubernetesVersion,
    record: Option<Release>,
    replicas: [Option<KubernetesVersion>; 3],
}

impl ControlPlane {
    fn serving(&self) -> Vec<Serving> {
        let named = |(index, version): (usize, &Option<KubernetesVersion>)| {
            version.map(|it| (format!("server {index}"), it.effective()))
        };
        self.replicas.iter().enumerate().filter_map(named).collect()
    }

    fn may_start(&self, version: KubernetesVersion) -> bool {
        api_server(version, self.record, &self.serving()) == SkewCheck::Allowed
    }

    fn apply(&mut self, event: Event) {
        match event {
            // As in a Deployment with maxUnavailable 0, the old replica stays until the new one
            // serves.
            Event::Replace { replica } => {
                if self.may_start(self.desired) {
                    self.replicas[replica] = Some(self.desired);
                }
            }
            Event::Exit { replica } => self.replicas[replica] = None,
            Event::Set { minor, emulated } => {
                self.desired =
                    release(minor + u32::from(emulated)).emulating(emulated.then(|| release(minor))).unwrap();
            }
            Event::Settle => {
                let serving = self.serving();
                for own in self.replicas.iter().flatten() {
                    if let Some(next) = version_to_record(self.record, *own, &serving) {
                        self.record = Some(next);
                    }
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]
    #[test]
    fn skew_stays_bounded_and_partial_upgrades_can_be_rolled_back(
        events in proptest::collection::vec(event(), 1..60),
    ) {
        let mut plane = ControlPlane { desired: release(FIRST), record: None, replicas: [None; 3] };
        for event in events {
            let before = plane.record;
            plane.apply(event);
            prop_assert!(before <= plane.record, "the record only rises: {plane:?}");

            let serving = plane.serving();
            let minors = || serving.iter().map(|(_, version)| version.minor());
            let (lowest, highest) = (minors().min().unwrap_or(0), minors().max().unwrap_or(0));
            prop_assert!(highest - lowest <= 1, "more than one minor version apart: {plane:?}");

            if let Some(record) = plane.record {
                prop_assert!(serving.is_empty() || (lowest >= record.minor() && highest <= record.minor() + 1), "{plane:?}");
                // The recorded version may always start again. An older version may not.
                prop_assert!(plane.may_start(release(record.minor())), "cannot be undone: {plane:?}");
                prop_assert!(!plane.may_start(release(record.minor() - 1)), "downgraded below the record: {plane:?}");
                prop_assert!(!plane.may_start(release(record.minor() + 2)), "skipped: {plane:?}");
            }

            for minor in FIRST..FIRST + 5 {
                if controller(release(minor).effective(), &serving) == SkewCheck::Allowed {
                    prop_assert!(minors().all(|peer| peer == minor || peer == minor + 1), "{minor}: {plane:?}");
                }
            }
        }
    }
}

/// Returns the version in a remedy such as "set 1.36 first", with a patch number.
fn suggested(check: SkewCheck) -> Option<String> {
    let SkewCheck::Rejected(why) = check else { return None };
    let (_, remedy) = why.split_once("; set ").expect("the remedy names a version");
    remedy.split(' ').next().map(|series| format!("{series}.0"))
}

proptest! {
    #[test]
    fn the_version_in_a_remedy_is_allowed_and_is_no_unwanted_upgrade(ran in FIRST..42, wanted in FIRST..42) {
        let record = Some(release(ran).effective());
        if let Some(next) = suggested(api_server(release(wanted), record, &[])) {
            let next: KubernetesVersion = next.parse().unwrap();
            prop_assert_eq!(api_server(next, record, &[]), SkewCheck::Allowed);
            prop_assert!(next.minor() <= ran.max(wanted));
        }

        let etcd = |minor| Release::parse(&format!("3.{minor}.0")).unwrap();
        if let Some(next) = suggested(etcd_member(etcd(wanted), Some(etcd(ran)))) {
            let next = Release::parse(&next).unwrap();
            prop_assert_eq!(etcd_member(next, Some(etcd(ran))), SkewCheck::Allowed);
            prop_assert!(next.minor() <= ran.max(wanted));
        }
    }
}
