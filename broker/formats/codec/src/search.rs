//! Text search in records as they are displayed.

use crate::format::guess;
use crate::limits::QUERY_BYTES_MAX;
use crate::{CodecError, Decoded, DecodedRecord, Format, json};

/// A text to find in keys, values and headers, ignoring case. Matching takes linear time.
#[derive(Clone, Debug)]
pub struct Search {
    text: String,
    /// The text as compact JSON, if that differs. Users paste text from indented JSON.
    compact: Option<String>,
}

impl Search {
    /// Prepares a search.
    ///
    /// # Errors
    /// The text is too long.
    pub fn new(text: &str) -> Result<Self, CodecError> {
        if text.len() > QUERY_BYTES_MAX {
            return Err(CodecError::Filter(format!(
                "the search text is longer than {QUERY_BYTES_MAX} bytes"
            )));
        }

        let compact =
            Some(json::compact(text)).filter(|compact| text.contains('"') && compact != text);
        Ok(Self {
            text: text.to_lowercase(),
            compact: compact.map(|compact| compact.to_lowercase()),
        })
    }

    /// Returns true if the key, the value or a header contains the text.
    #[must_use]
    pub fn matches(&self, record: &DecodedRecord<'_>) -> bool {
        record
            .value
            .iter()
            .chain(&record.key)
            .any(|part| self.is_in_part(part))
            || record.record.headers.iter().any(|&(name, value)| {
                self.is_in(name) || value.is_some_and(|value| self.is_in_part(&guess(value)))
            })
    }

    /// Works like [`Self::matches`], but does not rule out a record that has an undecoded field.
    ///
    /// # Errors
    /// [`CodecError::Undecodable`] if the text was not found, and could be in such a field.
    pub fn test(&self, record: &DecodedRecord<'_>) -> Result<bool, CodecError> {
        if self.matches(record) {
            return Ok(true);
        }

        let mut parts = record.value.iter().chain(&record.key);
        parts.find_map(Decoded::field_error).map_or(Ok(false), Err)
    }

    fn is_in_part(&self, part: &Decoded<'_>) -> bool {
        // The stored form counts too: strings inside binary data, and JSON as its producer spaced it.
        let has_other_form = part.marks.undecoded_type.is_some()
            || (matches!(part.format, Format::Hex | Format::Json)
                && part.text.len() != part.bytes.len());
        self.is_in(&part.text)
            || (has_other_form && self.is_in(&String::from_utf8_lossy(part.bytes)))
    }

    fn is_in(&self, text: &str) -> bool {
        let text = text.to_lowercase();
        text.contains(&self.text)
            || self
                .compact
                .as_ref()
                .is_some_and(|compact| text.contains(compact))
    }
}
