//! The history of a lease whose holders' clocks were set wrong on purpose, as right clocks would have written it.
//! Refuses to guess by how much: a time is moved by a jump that it was told of, or not at all.

use std::collections::BTreeMap;
use std::time::Duration;

use super::LeaseView;

/// Takes out of each time the one of `jumps`, in seconds, that brings it nearest to the moment at which it was first seen. That is the
/// right one unless an event came later than half of a jump. `began` is the run's, since 1970.
#[must_use]
pub fn without_jumps(views: &[LeaseView], began: Duration, jumps: &[i32]) -> Vec<LeaseView> {
    // When a lease was taken is written again with each renewal, however long ago that is.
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
        fn a_history_is_what_it_would_have_been_without_the_jump(
            jump in prop_oneof![-400_000..=-240_i32, 240..=400_000],
            // Whether another one takes it, whether the writer's clock is wrong, how late the event is.
            writes in prop::collection::vec((prop::bool::weighted(0.02), any::<bool>(), 0..100_u64), 0..300),
        ) {
            let (mut right, mut written) = (Vec::new(), Vec::new());
            let mut acquired = (BEGAN, BEGAN);
            for (number, (taken, wrong, late)) in (1..).zip(writes) {
                // Leases tell microseconds, so that no two times are whole seconds apart.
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
                    after_a_gap: false,
                };
                right.push(view(acquired.0, renewed.0));
                written.push(view(acquired.1, renewed.1));
            }
            prop_assert_eq!(without_jumps(&written, BEGAN, &[jump]), right);
            prop_assert_eq!(without_jumps(&written, BEGAN, &[]), written);
        }
    }
}
