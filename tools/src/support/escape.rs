//! Escapes the characters that a terminal would interpret. Clients choose group names, member ids, schemas and records.
//! If printed unescaped, such text could clear the operator's screen, hide lines or set the clipboard.

use raftline_admin::findings::wording::is_unsafe;
use std::borrow::Cow;
use std::io::Write as _;

/// Replaces each character that a terminal would interpret with an escape such as `\u001b`. That form is also valid
/// inside a JSON or Protobuf string. Tabs and line endings are kept.
pub(crate) fn text(text: &str) -> Cow<'_, str> {
    let needs_escape = |position: usize, character: char| {
        is_unsafe(character)
            && !matches!(character, '\n' | '\t')
            && !text[position..].starts_with("\r\n")
    };
    if !text
        .char_indices()
        .any(|(position, character)| needs_escape(position, character))
    {
        return Cow::Borrowed(text);
    }

    let mut escaped = String::new();
    for (position, character) in text.char_indices() {
        match needs_escape(position, character) {
            true => escaped.push_str(&format!("\\u{:04x}", u32::from(character))),
            false => escaped.push(character),
        }
    }

    Cow::Owned(escaped)
}

/// Appends `bytes` to `out`, escaping the characters that a terminal would interpret as [`text`] does. Bytes that are
/// not valid UTF-8 are written in the form `\x9b`.
pub(crate) fn append_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    for chunk in bytes.utf8_chunks() {
        out.extend_from_slice(text(chunk.valid()).as_bytes());
        _ = write!(out, "{}", chunk.invalid().escape_ascii());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_only_terminal_control_characters() {
        assert_eq!(text("Köln\t😀\r\n\\"), "Köln\t😀\r\n\\");
        assert_eq!(
            text("\x1b[2J\u{9b}a\rb\x07\u{202e}"),
            r"\u001b[2J\u009ba\u000db\u0007\u202e"
        );
        let mut out = Vec::new();
        append_bytes(b"a\x9b\x1b\xc3\xb6", &mut out);
        assert_eq!(out, r"a\x9b\u001bö".as_bytes());
    }

    #[test]
    fn escaping_preserves_json_values() {
        let document = serde_json::json!({ "name": "\\\u{9b}\x7f\x1b\u{202e}" });
        let escaped = text(&document.to_string()).into_owned();
        assert!(
            escaped.is_ascii() && !escaped.contains(is_unsafe),
            "{escaped}"
        );
        assert_eq!(escaped.parse::<serde_json::Value>().unwrap(), document);
    }
}
