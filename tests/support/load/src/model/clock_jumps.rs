//! Corrects the timestamps in a lease history for clock jumps that a test injected.

use std::collections::BTreeMap;
use std::time::Duration;

use super::LeaseView;

/// Subtracts from each timestamp the jump that brings it closest to when it was first observed.
///
/// `jumps` are in seconds, and `began` is the Unix time of the run's start. The result is correct
/// unless an event was delayed by more than half of a jump.
pub fn without_jumps(views: &[LeaseView], began: Duration, jumps: &[i32]) -> Vec<LeaseView> {
    // Every renewal repeats the acquire time, so each timestamp is corrected once and cached.
    let mut known: BTreeMap<Duration, Duration> = BTreeMap::new();
    let right_view = |view: &LeaseView| {
        let mut right = |written: Duration| {
            let candidates = [0].iter().chain(jumps).map(|jump| before_jump(written, *jump));
            let nearest = candidates.min_by_key(|time| time.abs_diff(began + view.at));
            *known.entry(written).or_insert(nearest.unwrap_or(written))
        };
        LeaseView { acquired: right(view.acquired), renewed: right(view.renewed), ..view.clone() }
    };
    views.iter().map(right_view).collect()
}

fn before_jump(time: Duration, jump: i32) -> Duration {
    let by = Duration::from_secs(jump.unsigned_abs().into());
    if jump < 0 { time + by } else { time.saturating_sub(by) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const BEGAN: Duration = Duration::from_secs(1_800_000_000);

    proptest! {
        #[test]
        fn correction_restores_the_history_without_the_jump(
            jump in prop_oneof![-400_000..=-240_i32, 240..=400_000],
            // Per write: whether the holder changes, whether its clock is wrong, the event's delay.
            writes in prop::collection::vec((prop::bool::weighted(0.02), any::<bool>(), 0..100_u64), 0..300),
        ) {
            let (mut right, mut written) = (Vec::new(), Vec::new());
            let mut acquired = (BEGAN, BEGAN);
            for (number, (taken, wrong, late)) in (1..).zip(writes) {
                // Leases have microsecond precision, so timestamps are never whole seconds apart.
                let at = Duration::from_micros(number * 2_000_001);
                let renewed = (BEGAN + at, before_jump(BEGAN + at, if wrong { -jump } else { 0 }));
                if taken {
                    acquired = renewed;
                }

                let view = |acquired, renewed| LeaseView {
                    at: at + Duration::from_secs(late),
                    holder: "some".to_owned(),
                    acquired,
                    renewed,
                    term: Duration::from_secs(15),
                    after_relist: false,
                };
                right.push(view(acquired.0, renewed.0));
                written.push(view(acquired.1, renewed.1));
            }

            prop_assert_eq!(without_jumps(&written, BEGAN, &[jump]), right);
            prop_assert_eq!(without_jumps(&written, BEGAN, &[]), written);
        }
    }
}
