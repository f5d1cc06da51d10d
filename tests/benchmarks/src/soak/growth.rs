//! Decides whether the memory or the open files of a process grow. No I/O.

/// A shorter life is mostly warm-up.
const MIN_MINUTES: f64 = 10.0;

/// The level of a quantity in the second, third and last quarter of a process's life.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Levels(pub(super) [f64; 3]);

impl Levels {
    /// `points` are minutes and values, in order. Returns `None` if there are too few to judge.
    pub(super) fn of(points: &[(f64, f64)]) -> Option<Self> {
        let level = |quarter: usize| {
            let part = &points[points.len() * quarter / 4..points.len() * (quarter + 1) / 4];
            let mut values: Vec<f64> = part.iter().map(|(_, value)| *value).collect();
            values.sort_by(f64::total_cmp);
            // Faults cause peaks, but only a leak raises the low values.
            values[values.len() / 4]
        };
        let minutes = points.last()?.0 - points.first()?.0;
        (minutes >= MIN_MINUTES && points.len() >= 16).then(|| Self([1, 2, 3].map(level)))
    }

    /// Returns whether the level rises twice by more than `tolerance`. A single step is no leak: a
    /// replica that becomes the leader needs more.
    pub(super) fn grow(self, tolerance: f64) -> bool {
        self.0.windows(2).all(|pair| pair[1] - pair[0] > tolerance)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grows(minutes: u32, value: fn(f64) -> f64) -> Option<bool> {
        let points: Vec<_> =
            (0..minutes * 6).map(|it| f64::from(it) / 6.0).map(|at| (at, value(at))).collect();
        Levels::of(&points).map(|levels| levels.grow(0.25))
    }

    #[test]
    fn a_slow_leak_grows_also_among_peaks() {
        assert_eq!(grows(120, |at| at / 100.0), Some(true));
        assert_eq!(grows(120, |at| if at % 5.0 < 1.0 { 50.0 } else { at / 100.0 }), Some(true));
        assert_eq!(grows(120, |at| (at / 20.0).floor()), Some(true));
    }

    #[test]
    fn a_warm_up_a_step_and_peaks_do_not_grow() {
        assert_eq!(grows(120, |at| at.min(25.0)), Some(false));
        assert_eq!(grows(120, |at| if at < 70.0 { 2.0 } else { 9.0 }), Some(false));
        assert_eq!(grows(120, |at| if at % 5.0 < 1.0 { at } else { 2.0 }), Some(false));
    }

    #[test]
    fn a_short_life_gets_no_verdict() {
        assert_eq!([grows(0, |at| at), grows(9, |at| at)], [None; 2]);
    }
}
