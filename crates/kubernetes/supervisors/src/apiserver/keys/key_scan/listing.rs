//! Decides whether the pages of a range held all of its keys. No I/O.

/// The keys that a scan has seen in one range, at one revision.
pub(super) struct Listing {
    next_start: Vec<u8>,
    seen: i64,
}

impl Listing {
    pub(super) fn new(start: &[u8]) -> Self {
        Self { next_start: start.to_vec(), seen: 0 }
    }

    /// Returns the lowest key that may follow.
    pub(super) fn next_start(&self) -> &[u8] {
        &self.next_start
    }

    /// Counts `key`. Returns `false` if it is repeated or out of order, because it could then make
    /// up for a missing key.
    pub(super) fn add(&mut self, key: &[u8]) -> bool {
        if key < self.next_start() {
            return false;
        }
        self.next_start = [key, &[0]].concat();
        self.seen += 1;
        true
    }

    /// Returns whether the listing has exactly the `count` keys that etcd has counted before `end`.
    pub(super) fn is_complete(&self, end: &[u8], count: i64) -> bool {
        // For etcd, a zero byte as the end means no limit.
        let is_within_range = matches!(end, [0]) || self.next_start() <= end;
        self.seen == count && is_within_range
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_true_answer_is_complete() {
        // The stored keys are 1 to 4. The answers are all sequences of up to four of them.
        for (end, expected) in [(4_u8, vec![2_u8, 3]), (0, vec![2, 3, 4])] {
            for digits in 0..=u8::MAX {
                let keys = [0_u8, 2, 4, 6].map(|shift| (digits >> shift) % 4 + 1);
                for answer in (0..=keys.len()).map(|length| &keys[..length]) {
                    let mut listing = Listing::new(&[2]);
                    let is_accepted = answer.iter().all(|key| listing.add(&[*key]))
                        && listing.is_complete(&[end], expected.len().try_into().unwrap());
                    assert_eq!(is_accepted, answer == expected.as_slice(), "{answer:?} before {end}");
                }
            }
        }
    }
}
