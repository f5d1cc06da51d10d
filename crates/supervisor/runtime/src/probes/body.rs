//! Reads the responses of upstream components in bounded memory. A tenant can make them large: each
//! custom resource, webhook and flow schema adds metrics to an API server.

use reqwest::Response;

/// The most text that is returned. A verbose health response has 3 KiB.
const MAX_BYTES: usize = 64 * 1024;

/// Returns the first 64 KiB of the body.
pub async fn beginning(mut response: Response) -> reqwest::Result<String> {
    let mut body = Vec::new();
    while body.len() < MAX_BYTES
        && let Some(chunk) = response.chunk().await?
    {
        append(&mut body, &chunk);
    }
    Ok(String::from_utf8_lossy_owned(body))
}

/// Returns up to 64 KiB of the complete lines that start with one of `prefixes`. The body may have any
/// size.
pub async fn lines_starting_with(mut response: Response, prefixes: &[&str]) -> reqwest::Result<String> {
    let mut lines = Lines::default();
    while let Some(chunk) = response.chunk().await? {
        lines.push(&chunk, prefixes);
    }
    Ok(String::from_utf8_lossy_owned(lines.selected))
}

/// Selects lines from a body that arrives in chunks.
#[derive(Default)]
struct Lines {
    selected: Vec<u8>,
    /// The line whose end has not arrived yet.
    current: Vec<u8>,
}

impl Lines {
    fn push(&mut self, chunk: &[u8], prefixes: &[&str]) {
        for part in chunk.split_inclusive(|byte| *byte == b'\n') {
            append(&mut self.current, part);
            if part.ends_with(b"\n") {
                let fits = self.selected.len() + self.current.len() < MAX_BYTES;
                if fits && prefixes.iter().any(|prefix| self.current.starts_with(prefix.as_bytes())) {
                    self.selected.extend_from_slice(&self.current);
                }
                self.current.clear();
            }
        }
    }
}

/// Appends as many of `bytes` as fit within [`MAX_BYTES`].
fn append(buffer: &mut Vec<u8>, bytes: &[u8]) {
    buffer.extend_from_slice(&bytes[..bytes.len().min(MAX_BYTES - buffer.len())]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_is_found_after_many_lines_and_after_a_large_one() {
        let body = format!("{}wanted {}\nwanted 1\n", "other 0\n".repeat(50_000), "9".repeat(500_000));
        for size in [3, 4096, body.len()] {
            let mut lines = Lines::default();
            body.as_bytes().chunks(size).for_each(|chunk| lines.push(chunk, &["wanted"]));
            assert_eq!(lines.selected, b"wanted 1\n");
            lines.push(body.as_bytes(), &["other"]);
            assert!(lines.selected.len() <= MAX_BYTES && lines.current.capacity() <= 2 * MAX_BYTES);
        }
    }
}
