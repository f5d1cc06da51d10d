//! Samples of measurements and their statistics. No I/O.

/// Repeated measurements of one quantity.
#[derive(Debug, Default, Clone, serde::Serialize, serde::Deserialize)]
pub(crate) struct Sample(pub(crate) Vec<f64>);

impl Sample {
    /// Takes one value from each round.
    pub(crate) fn of<T>(rounds: &[T], value: impl Fn(&T) -> f64) -> Self {
        Self(rounds.iter().map(value).collect())
    }

    pub(crate) fn median(&self) -> f64 {
        let mut sorted = self.0.clone();
        sorted.sort_by(f64::total_cmp);
        let middle = sorted.len() / 2;
        match sorted.len() {
            0 => f64::NAN,
            odd if odd % 2 == 1 => sorted[middle],
            _ => f64::midpoint(sorted[middle - 1], sorted[middle]),
        }
    }

    pub(crate) fn mean(&self) -> f64 {
        self.0.iter().sum::<f64>() / self.0.len() as f64
    }

    /// Returns the percentile by the nearest-rank method.
    pub(crate) fn percentile(&self, percent: f64) -> f64 {
        let mut sorted = self.0.clone();
        sorted.sort_by(f64::total_cmp);
        let rank = (percent / 100.0 * sorted.len() as f64).ceil() as usize;
        sorted.get(rank.max(1) - 1).copied().unwrap_or(f64::NAN)
    }

    /// Formats the median, and the range if the measurements differ.
    pub(crate) fn summary(&self, decimals: usize) -> String {
        self.summary_with(decimals, "")
    }

    /// Like [`Self::summary`], with `suffix` after the median.
    pub(crate) fn summary_with(&self, decimals: usize, suffix: &str) -> String {
        let [median, min, max] = [self.median(), self.min(), self.max()].map(|it| format!("{it:.decimals$}"));
        if min == max { format!("{median}{suffix}") } else { format!("{median}{suffix} ({min} to {max})") }
    }

    pub(crate) fn min(&self) -> f64 {
        self.0.iter().copied().fold(f64::INFINITY, f64::min)
    }

    pub(crate) fn max(&self) -> f64 {
        self.0.iter().copied().fold(f64::NEG_INFINITY, f64::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computes_the_median_of_odd_and_even_samples() {
        assert!((Sample(vec![3.0, 1.0, 2.0]).median() - 2.0).abs() < f64::EPSILON);
        assert!((Sample(vec![4.0, 1.0, 2.0, 3.0]).median() - 2.5).abs() < f64::EPSILON);
    }

    #[test]
    fn p99_of_ten_values_is_the_maximum() {
        let ten = Sample((1..=10).rev().map(f64::from).collect());
        assert!((ten.percentile(99.0) - 10.0).abs() < f64::EPSILON);
        assert!((ten.percentile(50.0) - 5.0).abs() < f64::EPSILON);
        assert!(Sample::default().percentile(50.0).is_nan());
    }
}
