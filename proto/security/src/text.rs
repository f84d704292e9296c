//! Decodes text as editors, spreadsheets and shells save it. Every text file that the broker or the CLI reads passes through here.
//!
//! A byte order mark is dropped, and UTF-16 that starts with one is converted. Any other encoding is rejected with its line. CRLF
//! is kept, because every parser accepts it and schemas are stored as written.

/// UTF-8's byte order mark, which Excel and Windows PowerShell write.
pub const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The reason why bytes cannot be decoded as text. The message never quotes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    #[error("line {line} is not valid UTF-8: save it as UTF-8")]
    NotUtf8 { line: usize },
    #[error("the text is encoded as {0}: save it as UTF-8")]
    Encoding(WideEncoding),
}

/// An encoding that takes several bytes for an ASCII character.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WideEncoding {
    Utf16Le,
    Utf16Be,
    Utf32,
}

impl WideEncoding {
    /// Recognises the encoding from the first bytes of a text: by its byte order mark, or by the NUL bytes in ASCII characters.
    #[must_use]
    pub fn detect(start: &[u8]) -> Option<Self> {
        let is_ascii_text = |byte: u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
        let starts_with_ascii = |low: usize| {
            start.len() >= 6
                && start[..6]
                    .chunks(2)
                    .all(|unit| is_ascii_text(unit[low]) && unit[1 - low] == 0)
        };

        match start {
            [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Some(Self::Utf32),
            [0xff, 0xfe, ..] => Some(Self::Utf16Le),
            [0xfe, 0xff, ..] => Some(Self::Utf16Be),
            _ if starts_with_ascii(0) => Some(Self::Utf16Le),
            _ if starts_with_ascii(1) => Some(Self::Utf16Be),
            _ => None,
        }
    }
}

impl std::fmt::Display for WideEncoding {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::Utf16Le => "UTF-16LE",
            Self::Utf16Be => "UTF-16BE",
            Self::Utf32 => "UTF-32",
        })
    }
}

/// Returns the text of a whole file. If a bare CR is its only line ending, each becomes LF.
///
/// # Errors
/// The bytes are neither UTF-8 nor UTF-16 with a byte order mark.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    let text = match (WideEncoding::detect(bytes), bytes) {
        (Some(encoding @ WideEncoding::Utf16Le), [0xff, 0xfe, rest @ ..]) => {
            utf16(rest, u16::from_le_bytes).ok_or(TextError::Encoding(encoding))?
        }
        (Some(encoding @ WideEncoding::Utf16Be), [0xfe, 0xff, rest @ ..]) => {
            utf16(rest, u16::from_be_bytes).ok_or(TextError::Encoding(encoding))?
        }
        (Some(encoding), _) => return Err(TextError::Encoding(encoding)),
        (None, _) => str::from_utf8(bytes)
            .map_err(|error| TextError::NotUtf8 {
                line: line_at(bytes, error.valid_up_to()),
            })?
            .to_owned(),
    };
    let text = text.trim_start_matches('\u{feff}');

    Ok(if text.contains('\n') {
        text.to_owned()
    } else {
        text.replace('\r', "\n")
    })
}

/// Returns the line, counted from 1, that contains the byte at `position`.
#[must_use]
pub fn line_at(bytes: &[u8], position: usize) -> usize {
    bytes[..position].split(|byte| *byte == b'\n').count()
}

/// Describes a JSON syntax error. Treats a trailing comma specially, because serde_json reports it at the following
/// bracket, which is often on the next line.
#[cfg(feature = "broker")]
#[must_use]
pub fn describe_json_error(text: &str, error: &serde_json::Error) -> String {
    if !error.to_string().starts_with("trailing comma") {
        return format!("invalid JSON: {error}{}", pasted_character_hint(text));
    }

    let line_start: usize = text
        .split_inclusive('\n')
        .take(error.line().saturating_sub(1))
        .map(str::len)
        .sum();
    let before = &text.as_bytes()[..text.len().min(line_start + error.column())];
    let comma = before.iter().rposition(|byte| *byte == b',').unwrap_or(0);

    format!(
        "invalid JSON: trailing comma at line {}",
        line_at(before, comma)
    )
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

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<String> {
    let (units, []) = bytes.as_chunks() else {
        return None;
    };
    char::decode_utf16(units.iter().copied().map(unit))
        .collect::<Result<_, _>>()
        .ok()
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
            wide("\u{feff}Köln\r\n😀", u16::to_le_bytes),
            wide("\u{feff}Köln\r\n😀", u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).unwrap(), "Köln\r\n😀", "{bytes:?}");
        }
        assert_eq!(decode(b"a\rb\r").unwrap(), "a\nb\n");
        assert_eq!(decode(b"").unwrap(), "");
    }

    #[test]
    fn other_encodings_are_rejected_with_the_cause() {
        for (bytes, expected) in [
            (b"a\r\nb\nK\xf6ln\n".to_vec(), "line 3 is not valid UTF-8"),
            (wide("node-id", u16::to_le_bytes), "UTF-16LE"),
            (wide("node-id", u16::to_be_bytes), "UTF-16BE"),
            (b"\xff\xfea\0b".to_vec(), "UTF-16LE"),
            (b"\xff\xfe\0\0a\0\0\0".to_vec(), "UTF-32"),
        ] {
            let message = decode(&bytes).unwrap_err().to_string();
            assert!(
                message.contains(expected) && message.ends_with("save it as UTF-8"),
                "{message}"
            );
        }
    }
}
