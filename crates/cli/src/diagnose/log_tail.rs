//! The end of a log, without the lines that would be redacted anyway. No I/O.

use std::collections::VecDeque;

/// Only the end of a longer log is kept, so that the archive fits into a bug report.
const MAX_LOG_BYTES: usize = 1024 * 1024;
/// Audit events, and the bodies that client-go logs from -v=8 on. They can contain whole Secrets, and would
/// displace a component's own lines.
const OMITTED: [&str; 3] = [r#""apiVersion":"audit.k8s.io/"#, "Request Body", "Response Body"];

/// Takes a log in pieces of any size, in bounded memory.
#[derive(Default)]
pub(super) struct LogTail {
    /// Only whole lines, because the redaction rules would not recognize a part of one.
    lines: VecDeque<String>,
    bytes: usize,
    /// The start of the next line. Beyond [`MAX_LOG_BYTES`], the rest is dropped.
    partial: Vec<u8>,
    omitted: usize,
    /// Whether the last line was omitted. The lines that continue it are omitted too.
    is_omitting: bool,
}

impl LogTail {
    pub(super) fn push(&mut self, piece: &[u8]) {
        for part in piece.split_inclusive(|byte| *byte == b'\n') {
            if self.partial.len() <= MAX_LOG_BYTES {
                self.partial.extend_from_slice(part);
            }
            if part.ends_with(b"\n") {
                self.end_line();
            }
        }
    }

    fn end_line(&mut self) {
        let line = String::from_utf8_lossy_owned(std::mem::take(&mut self.partial));
        let continues_omitted = self.is_omitting && (line.starts_with(['\t', ' ']) || is_hex_dump(&line));
        self.is_omitting =
            continues_omitted || line.len() > MAX_LOG_BYTES || OMITTED.iter().any(|text| line.contains(text));
        if self.is_omitting {
            self.omitted += 1;
            return;
        }

        self.bytes += line.len();
        self.lines.push_back(line);
        while self.bytes > MAX_LOG_BYTES {
            self.bytes -= self.lines.pop_front().map_or(0, |oldest| oldest.len());
        }
    }

    pub(super) fn into_text(mut self) -> String {
        if !self.partial.is_empty() {
            self.end_line();
        }

        let notice = (self.omitted > 0)
            .then(|| format!("[{} lines of audit events and request bodies are left out]\n", self.omitted));
        notice.into_iter().chain(self.lines).collect()
    }
}

/// Whether `line` starts with the offset of Go's `hex.Dump`.
fn is_hex_dump(line: &str) -> bool {
    line.split_once("  ")
        .is_some_and(|(offset, _)| offset.len() == 8 && u32::from_str_radix(offset, 16).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tail(log: &str) -> String {
        let mut tail = LogTail::default();
        log.as_bytes().chunks(4093).for_each(|piece| tail.push(piece));
        tail.into_text()
    }

    #[test]
    fn audit_events_and_bodies_displace_no_line_of_the_component() {
        let event =
            format!(r#"{{"kind":"Event","apiVersion":"audit.k8s.io/v1","a":"{}"}}"#, "x".repeat(999)) + "\n";
        let body = "I1 \"Response Body\" body=<\n\tplanted\n00000010  70 6c\n >\n";
        let kept = tail(&format!("first\n{}{body}second\n\tcontinued", event.repeat(2000)));
        assert_eq!(kept.split_once('\n').unwrap().1, "first\nsecond\n\tcontinued");
        assert!(kept.starts_with("[2004 lines"), "{kept}");
    }

    #[test]
    fn a_long_log_is_cut_at_the_start_of_a_line() {
        let kept = tail(&format!("token={}\ntwo\n", "x".repeat(MAX_LOG_BYTES - 8)));
        assert_eq!(kept, "two\n");
        assert!(tail(&format!("one\n{}\ntwo\n", "x".repeat(3 * MAX_LOG_BYTES))).ends_with("]\none\ntwo\n"));
    }
}
