//! Quotes text that comes from outside the broker, such as another cluster's message or an application's panic.

use crate::limits::EXCERPT_CHARS_MAX;

/// Truncates the text and escapes its control characters, so that it is safe in a log line or on a terminal.
#[must_use]
pub fn excerpt(text: &str) -> String {
    let mut characters = text.chars();
    let mut shown = String::new();

    for character in characters.by_ref().take(EXCERPT_CHARS_MAX) {
        if character.is_ascii_graphic() {
            shown.push(character);
        } else {
            shown.extend(character.escape_debug());
        }
    }

    if characters.next().is_some() {
        shown.push_str("...");
    }
    shown
}
