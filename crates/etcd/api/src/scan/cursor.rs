//! Chooses the range of each request of a scan. No I/O.
//!
//! For each page, etcd counts all keys up to the end of the requested range. While many keys remain, a
//! request therefore covers only those that share a prefix with the last page.
//!
//! The prefixes affect only the work. Each request begins where the previous response has ended, so no
//! choice of them can omit or repeat a key.

/// A range of up to this many pages is not divided, because a division costs a few more requests.
const MAX_PAGES_PER_RANGE: u64 = 16;
/// The longest prefix in bytes. A request holds both a key and a prefix. The key alone can be as large
/// as `--max-request-bytes`, and etcd accepts only 512 KiB more.
const MAX_PREFIX_LENGTH: usize = 64 * 1024;
/// The end of a range that etcd does not limit.
const NO_END: [u8; 1] = [0];

/// The part of a range that a scan has yet to read.
#[derive(Debug)]
pub(super) struct Cursor {
    /// All keys before this one have been read or skipped.
    position: Vec<u8>,
    end: Vec<u8>,
    /// The lengths of some prefixes of `position`, in ascending order. The scan finishes the keys with the
    /// longest prefix first.
    prefixes: Vec<usize>,
    is_finished: bool,
}

impl Cursor {
    pub(super) fn new(start: Vec<u8>, end: Vec<u8>) -> Self {
        Self { position: start, end, prefixes: Vec::new(), is_finished: false }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.is_finished
    }

    /// Returns the start of the next request.
    pub(super) fn position(&self) -> &[u8] {
        &self.position
    }

    /// Returns the end of the next request.
    pub(super) fn request_end(&self) -> Vec<u8> {
        let Some(&length) = self.prefixes.last() else { return self.end.clone() };

        let mut after_prefix = self.position[..length].to_vec();
        // `can_increment` has accepted this byte.
        after_prefix[length - 1] += 1;

        if self.is_before_end(&after_prefix) { after_prefix } else { self.end.clone() }
    }

    /// Moves past a response with `keys`. `has_more` says whether the requested range has further keys,
    /// and `count` is the number of all keys in that range.
    pub(super) fn advance(&mut self, keys: &[&[u8]], has_more: bool, count: u64) {
        if !has_more || keys.is_empty() {
            self.finish_request();
            return;
        }

        let first = keys[0];
        let last = keys[keys.len() - 1];
        // A key followed by a zero byte is the next possible key.
        self.move_to([last, &[0][..]].concat());
        if count > MAX_PAGES_PER_RANGE * keys.len() as u64 {
            // A longer prefix would have fewer keys than a page.
            self.divide(last, common_length(first, last).min(MAX_PREFIX_LENGTH));
        }
    }

    /// Continues at `key`, unless the scan is already past it.
    pub(super) fn skip_to(&mut self, key: Vec<u8>) {
        if key > self.position {
            self.move_to(key);
        }
    }

    /// Moves past a requested range that has no more keys.
    fn finish_request(&mut self) {
        let end = self.request_end();
        if end == self.end {
            self.is_finished = true;
        } else {
            self.move_to(end);
        }
    }

    /// Adds the prefixes of `key` that are 1, 2, 4, 8 and so on bytes longer than the current one. Keys can
    /// share hundreds of bytes, and these steps find the end of that part with a few requests.
    fn divide(&mut self, key: &[u8], max_length: usize) {
        let current = self.prefixes.last().copied().unwrap_or(0);
        let text = str::from_utf8(key).ok();
        let usable = (current + 1..=max_length).filter(|length| can_increment(key, text, *length));

        for (step, length) in (1_usize..).zip(usable) {
            if step.is_power_of_two() {
                self.prefixes.push(length);
            }
        }
    }

    /// Sets the position to `key`, and forgets the prefixes that it does not have.
    fn move_to(&mut self, key: Vec<u8>) {
        let shared = common_length(&self.position, &key);
        self.prefixes.retain(|length| *length <= shared);

        self.is_finished |= !self.is_before_end(&key);
        self.position = key;
    }

    fn is_before_end(&self, key: &[u8]) -> bool {
        self.end == NO_END || key < self.end.as_slice()
    }
}

fn common_length(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(left, right)| left == right).count()
}

/// Returns whether the last byte of a prefix of `key` can be raised by one. If the key is valid `text`, the
/// result must be too, because kine passes it to PostgreSQL.
fn can_increment(key: &[u8], text: Option<&str>, length: usize) -> bool {
    let last = key[length - 1];
    match text {
        // A character in UTF-8 ends with a byte of up to 0x7f, or with one from 0x80 to 0xbf.
        Some(text) => text.is_char_boundary(length) && last != 0x7f && last != 0xbf,
        None => last != u8::MAX,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    /// Responds to the next request as etcd does, and returns the page.
    fn read(cursor: &mut Cursor, stored: &BTreeSet<Vec<u8>>, limit: usize) -> Vec<Vec<u8>> {
        let start = cursor.position().to_vec();
        let end = cursor.request_end();
        assert!(start < end || end == NO_END, "etcd denies a limited user an empty range");

        let is_requested = |key: &&[u8]| end == NO_END || *key < end.as_slice();
        let range: Vec<&[u8]> = stored.range(start..).map(Vec::as_slice).take_while(is_requested).collect();
        let page = &range[..limit.min(range.len())];

        cursor.advance(page, page.len() < range.len(), range.len() as u64);
        page.iter().map(|key| key.to_vec()).collect()
    }

    /// Few different bytes give many shared prefixes.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        vec(select(vec![0, b'a', b'b', 0x7f, 0xfe, 0xff]), 1..7)
    }

    proptest! {
        #[test]
        fn each_key_is_read_once_unless_it_is_skipped(
            stored in btree_set(key(), 0..200),
            start in key(),
            end in prop_oneof![Just(NO_END.to_vec()), key()],
            limits in vec(1..4_usize, 1..5),
            (skip_after, skip_to) in (0..100_usize, key()),
        ) {
            prop_assume!(start < end || end == NO_END);
            let is_in_range = |key: &&Vec<u8>| **key >= start && (end == NO_END || **key < end);
            let mut expected: Vec<Vec<u8>> = stored.iter().filter(is_in_range).cloned().collect();

            let mut cursor = Cursor::new(start.clone(), end.clone());
            let mut found = Vec::new();
            for (request, limit) in limits.iter().cycle().enumerate() {
                if request == skip_after {
                    cursor.skip_to(skip_to.clone());
                    expected.retain(|key| found.contains(key) || *key >= skip_to);
                }
                if cursor.is_finished() {
                    break;
                }
                found.extend(read(&mut cursor, &stored, *limit));
            }
            prop_assert_eq!(found, expected);
        }

        #[test]
        fn the_requests_for_text_keys_are_text(names in btree_set("/[a\u{7f}¿À役\u{10ffff}]{1,5}", 0..200)) {
            let stored = names.into_iter().map(String::into_bytes).collect();
            let mut cursor = Cursor::new(b"/".to_vec(), b"0".to_vec());
            while !cursor.is_finished() {
                prop_assert!(str::from_utf8(cursor.position()).is_ok());
                prop_assert!(String::from_utf8(cursor.request_end()).is_ok());
                read(&mut cursor, &stored, 2);
            }
        }
    }
}
