//! Converts between text and the files and paths of users. No I/O.

use std::path::Path;

/// The content of a file is not text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the file is not text in UTF-8, or in UTF-16 with a byte order mark; save it as UTF-8")]
pub struct NotText;

/// Returns the text of a file that a person has saved, without its byte order mark.
pub fn text(content: &[u8]) -> Result<String, NotText> {
    let (text, _encoding, has_errors) = encoding_rs::UTF_8.decode(content);
    // A tar archive, or UTF-16 without its mark, is valid UTF-8 with NUL bytes.
    if has_errors || text.contains('\0') { Err(NotText) } else { Ok(text.into_owned()) }
}

/// Like [`text`], for formats such as PEM that ignore their comments. Invalid bytes become U+FFFD.
pub fn lossy_text(content: &[u8]) -> String {
    encoding_rs::UTF_8.decode(content).0.into_owned()
}

/// Quotes a path or a word for a POSIX shell, if it needs quoting.
pub fn shell_quote(path: &Path) -> String {
    let text = path.to_string_lossy();
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "/._-+@,".contains(character);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.into_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_byte_order_mark_gives_the_same_text() {
        for content in
            [&b"a\xc3\xa9"[..], b"\xef\xbb\xbfa\xc3\xa9", b"\xff\xfea\0\xe9\0", b"\xfe\xff\0a\0\xe9"]
        {
            assert_eq!(text(content).as_deref(), Ok("aé"));
            assert_eq!(lossy_text(content), "aé");
        }
    }

    #[test]
    fn other_encodings_and_truncated_files_are_not_text() {
        for content in [&b"a\xe9"[..], b"a\0b\0", b"\xff\xfea\0b"] {
            assert_eq!(text(content), Err(NotText));
        }
    }
}
