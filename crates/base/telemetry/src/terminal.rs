//! Keeps untrusted text from controlling a terminal, or from passing as our own words. No I/O.

use std::fmt::Write as _;

/// Escapes the characters that control a terminal or the direction of text. Tabs and line ends stay.
///
/// An escape has the form `\u001b`, so a JSON document keeps its value.
pub fn printable(text: &str) -> String {
    let mut result = String::with_capacity(text.len());
    for (index, character) in text.char_indices() {
        let is_layout = matches!(character, '\t' | '\n') || text[index..].starts_with("\r\n");
        let sets_direction = matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if (character.is_control() && !is_layout) || sets_direction {
            let _infallible = write!(result, "\\u{:04x}", u32::from(character));
        } else {
            result.push(character);
        }
    }
    result
}

/// Returns a tenant's text as one line in double quotes. Its own double quotes become single quotes,
/// so that the text cannot end the quotation, even after it is shortened.
pub fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('"', "'").replace(char::is_whitespace, " "))
}

/// Returns `text` as one line of at most `max_characters`. A long text loses its middle, because an error often
/// gives its reason after the value that it quotes.
pub fn one_line(text: &str, max_characters: usize) -> String {
    const GAP: &str = " ... ";
    let characters = || text.chars().map(|it| if it.is_control() { ' ' } else { it });
    let length = text.chars().count();
    if length <= max_characters {
        return characters().collect();
    }

    let end = max_characters / 2;
    let start = characters().take((max_characters - end).saturating_sub(GAP.len()));
    start.chain(GAP.chars()).chain(characters().skip(length - end)).collect()
}
