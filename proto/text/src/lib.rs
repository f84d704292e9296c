//! Decodes text as editors, spreadsheets and shells save it. Every text file that the client, the broker or the CLI reads
//! passes through here.
//!
//! Only a byte order mark or the caller selects an encoding other than UTF-8. CRLF is kept, because every parser accepts
//! it and schemas are stored as written.
#![forbid(unsafe_code)]

use encoding_rs::{DecoderResult, Encoding, UTF_8};

/// The reason why bytes cannot be decoded as text. The message never quotes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    #[error("line {line} is not valid {encoding}: save it as UTF-8")]
    Invalid { line: usize, encoding: &'static str },
    #[error(
        "line {line} contains a NUL character, as in UTF-16 without a byte order mark, UTF-32 or binary data: save it as UTF-8"
    )]
    Nul { line: usize },
}

/// Returns the text of a whole file. If a bare CR is its only line ending, each becomes LF.
///
/// # Errors
/// The bytes are neither UTF-8 nor UTF-16 with a byte order mark, or the text contains NUL.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    decode_as(bytes, UTF_8)
}

/// Works like [`decode`], but reads a file without a byte order mark as `encoding`.
///
/// # Errors
/// The bytes are not valid in their encoding, or the text contains NUL.
pub fn decode_as(bytes: &[u8], encoding: &'static Encoding) -> Result<String, TextError> {
    let mut decoder = encoding.new_decoder();
    let capacity = decoder
        .max_utf8_buffer_length_without_replacement(bytes.len())
        .expect("the file fits in memory");
    let mut text = String::with_capacity(capacity);
    let (result, _) = decoder.decode_to_string_without_replacement(bytes, &mut text, true);

    // ASCII text in UTF-16 or UTF-32 is also valid UTF-8. Only its NULs show that it would be misread.
    if let Some(position) = text.find('\0') {
        return Err(TextError::Nul {
            line: line_count(&text[..position]),
        });
    }

    // The decoder stops at the first invalid byte.
    if result != DecoderResult::InputEmpty {
        return Err(TextError::Invalid {
            line: line_count(&text),
            encoding: decoder.encoding().name(),
        });
    }

    // A tool that keeps the mark as text saves a second one before it.
    let text = text.trim_start_matches('\u{feff}');

    Ok(if text.contains('\n') {
        text.to_owned()
    } else {
        text.replace('\r', "\n")
    })
}

/// Returns true if the bytes start with a byte order mark of UTF-16. Such input cannot be split into lines before it is
/// decoded.
#[must_use]
pub fn has_utf16_mark(bytes: &[u8]) -> bool {
    Encoding::for_bom(bytes).is_some_and(|(encoding, _)| encoding != UTF_8)
}

/// Returns the line, counted from 1, that contains the byte at `position`.
#[must_use]
pub fn line_at(bytes: &[u8], position: usize) -> usize {
    bytes[..position].split(|byte| *byte == b'\n').count()
}

/// Describes a JSON syntax error. serde_json reports a trailing comma at
/// the following bracket, which is often on the next line, so this names the comma's own line.
#[must_use]
pub fn describe_json_error(text: &str, error: &serde_json::Error) -> String {
    let line_start: usize = text
        .split_inclusive('\n')
        .take(error.line().saturating_sub(1))
        .map(str::len)
        .sum();
    let read = &text.as_bytes()[..text.len().min(line_start + error.column())];

    if error.is_syntax()
        && let [before @ .., b']' | b'}'] = read
        && let [before_comma @ .., b','] = before.trim_ascii_end()
    {
        let line = line_at(before_comma, before_comma.len());
        return format!("invalid JSON: trailing comma at line {line}");
    }

    format!("invalid JSON: {error}{}", pasted_character_hint(text))
}

/// Returns a hint to append to a syntax error if the text has a typographic space or quote, as pasted from a web page
/// or word processor. Otherwise returns an empty string.
#[must_use]
pub fn pasted_character_hint(text: &str) -> String {
    let hint = text.char_indices().find_map(|(position, character)| {
        let what = match character {
            '\u{a0}' | '\u{202f}' => "a no-break space",
            '\u{200b}' | '\u{feff}' => "an invisible character",
            '“' | '”' | '„' | '‘' | '’' => "a typographic quote",
            _ => return None,
        };

        let line = line_at(text.as_bytes(), position);
        Some(format!(
            "\nline {line} contains {what} (U+{:04X}), which may be the cause",
            u32::from(character)
        ))
    });

    hint.unwrap_or_default()
}

/// Counts lines that end in LF, CRLF or CR, and the unfinished line after them.
fn line_count(text: &str) -> usize {
    text.replace("\r\n", "\n").split(['\r', '\n']).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wide(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn unambiguous_encodings_are_decoded() {
        for bytes in [
            "Köln\r\n😀".into(),
            "\u{feff}Köln\r\n😀".into(),
            "\u{feff}\u{feff}Köln\r\n😀".into(),
            wide("\u{feff}Köln\r\n😀", u16::to_le_bytes),
            wide("\u{feff}Köln\r\n😀", u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).unwrap(), "Köln\r\n😀", "{bytes:?}");
        }
        assert_eq!(decode(b"a\rb\r").unwrap(), "a\nb\n");
        assert_eq!(decode(b"").unwrap(), "");
    }

    #[test]
    fn a_byte_order_mark_overrides_the_callers_encoding() {
        for bytes in [&b"K\xf6ln"[..], "\u{feff}Köln".as_bytes()] {
            assert_eq!(decode_as(bytes, encoding_rs::WINDOWS_1252).unwrap(), "Köln");
        }
    }

    #[test]
    fn other_encodings_are_rejected_with_the_cause() {
        for (bytes, expected) in [
            (b"a\r\nb\nK\xf6ln\n".to_vec(), "line 3 is not valid UTF-8"),
            (b"a\rb\rK\xf6ln\r".to_vec(), "line 3 is not valid UTF-8"),
            (b"\xef\xbf\xbd\n\xf6".to_vec(), "line 2 is not valid UTF-8"),
            (b"\xef\xbb".to_vec(), "line 1 is not valid UTF-8"),
            (wide("node-id", u16::to_le_bytes), "UTF-16 without"),
            (wide("node-id", u16::to_be_bytes), "UTF-16 without"),
            (wide("Köln", u16::to_le_bytes), "UTF-16 without"),
            (b"\xff\xfea\0b".to_vec(), "line 1 is not valid UTF-16LE"),
            (b"\xff\xfe\0\0a\0\0\0".to_vec(), "UTF-32"),
            (b"\0\0\xfe\xff\0\0\0a".to_vec(), "UTF-32"),
            (b"a\nb\0".to_vec(), "line 2 contains a NUL"),
        ] {
            let message = decode(&bytes).unwrap_err().to_string();
            assert!(
                message.contains(expected) && message.ends_with("save it as UTF-8"),
                "{message}"
            );
        }
    }
}
