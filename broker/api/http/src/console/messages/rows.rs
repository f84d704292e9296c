//! Decodes one record, tests it against a search, and builds its row.

use crate::console::records::RecordRow;
use crate::console::{ViewQuery, Viewer, codecs};
use crate::json::HttpError;
use crate::limits::{
    CODECS_PER_SCAN_MAX, DECODED_HEADERS_MAX, DECODED_PART_BYTES_MAX, HEADERS_MAX, VALUE_BYTES_MAX,
};
use raftline_codec::{
    CodecError, Codecs, Decoded, DecodedRecord, Filter, Format, Record, Search, schema_id,
};
use raftline_proto::batch;
use serde::Serialize;
use std::collections::HashMap;

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct MessageRow {
    #[serde(flatten)]
    pub(super) stored: RecordRow,
    shown_key: Option<ShownPart>,
    shown_value: Option<ShownPart>,
    /// Each header's name and value as text.
    shown_headers: Vec<(String, Option<String>)>,
    /// The record in the JSON Lines format. It is null unless the row holds the whole record exactly.
    line: Option<String>,
    /// Null unless the record was written in a transaction.
    pub(super) transaction: Option<RecordOutcome>,
}

/// A key or value as it is displayed. JSON stays text, so that the browser cannot round its numbers.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct ShownPart {
    text: String,
    /// The text with Avro's dates and times in ISO 8601, if it has any.
    readable: Option<String>,
    format: &'static str,
    schema_id: Option<u32>,
    /// The Protobuf message type.
    message: Option<String>,
    /// The reason why the chosen format or the schema was not used.
    error: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "lowercase")]
pub(super) enum RecordOutcome {
    Committed,
    Aborted,
    /// The record's transaction, or an earlier one in its partition, has not ended.
    Open,
    Unknown,
}

/// The records that a request wants, and how it wants them shown.
pub(super) struct Selection {
    topic: String,
    search: Option<Search>,
    filter: Option<Filter>,
    key_format: Format,
    value_format: Format,
    is_whole: bool,
}

/// Applies a selection during one turn on the blocking thread.
pub(super) struct Selector<'a> {
    viewer: &'a Viewer,
    selection: &'a Selection,
    codecs: Codecs,
    /// The reasons why schemas could not be loaded, by id.
    failures: HashMap<u32, String>,
}

impl Selection {
    pub(super) fn new(query: &ViewQuery) -> Result<Self, HttpError> {
        let malformed = |error: CodecError| HttpError::malformed(error.to_string());
        let search = (!query.filter.is_empty()).then(|| Search::new(&query.filter));
        let zone = if query.zone.is_empty() {
            "UTC"
        } else {
            &query.zone
        };
        let filter = (!query.condition.trim().is_empty())
            .then(|| Filter::parse_in_zone(&query.condition, zone));

        Ok(Self {
            topic: query.name.clone(),
            search: search.transpose().map_err(malformed)?,
            filter: filter.transpose().map_err(malformed)?,
            key_format: query.key_format,
            value_format: query.value_format,
            is_whole: query.whole,
        })
    }

    pub(super) const fn is_search(&self) -> bool {
        self.search.is_some() || self.filter.is_some()
    }

    fn matches(&self, record: &DecodedRecord<'_>) -> Result<bool, CodecError> {
        if let Some(search) = &self.search
            && !search.test(record)?
        {
            return Ok(false);
        }

        self.filter
            .as_ref()
            .map_or(Ok(true), |it| it.matches(record))
    }
}

impl<'a> Selector<'a> {
    pub(super) fn new(viewer: &'a Viewer, selection: &'a Selection) -> Self {
        Self {
            viewer,
            selection,
            codecs: Codecs::new(),
            failures: HashMap::new(),
        }
    }

    /// Returns the record's row if it matches. An error says why a record that did not match was not fully searched.
    pub(super) fn select(
        &mut self,
        partition: usize,
        stored: &batch::Record<'_>,
    ) -> Result<Option<MessageRow>, String> {
        let selection = self.selection;
        let headers = stored.headers.take(DECODED_HEADERS_MAX).map(|header| {
            (
                str::from_utf8(header.name).unwrap_or("\u{fffd}"),
                header.value.map(decodable),
            )
        });
        let record = Record {
            topic: &selection.topic,
            partition: partition.try_into().unwrap_or(u32::MAX),
            offset: stored.offset.0,
            timestamp: stored.timestamp.0,
            key: stored.key.map(decodable),
            value: stored.value.map(decodable),
            headers: headers.collect(),
        };

        self.load_codecs(&record);
        let decoded = record.decode(selection.key_format, selection.value_format, &self.codecs);
        if selection
            .matches(&decoded)
            .map_err(|error| error.to_string())?
        {
            return Ok(Some(self.row(partition, stored, &decoded)));
        }

        if !is_decodable(stored) {
            return Err("the record is too large for the console".to_owned());
        }

        [
            (&decoded.value, selection.value_format),
            (&decoded.key, selection.key_format),
        ]
        .into_iter()
        .find_map(|(part, format)| self.problem(part.as_ref()?, format))
        .map_or(Ok(None), Err)
    }

    fn load_codecs(&mut self, record: &Record<'_>) {
        if self.codecs.len() + self.failures.len() > CODECS_PER_SCAN_MAX {
            self.codecs.clear();
            self.failures.clear();
        }

        for id in record.schema_ids() {
            if self.codecs.contains_key(&id) || self.failures.contains_key(&id) {
                continue;
            }

            match codecs::load(self.viewer, id) {
                Ok(codec) => drop(self.codecs.insert(id, codec)),
                Err(error) => drop(self.failures.insert(id, error.message)),
            }
        }
    }

    fn problem(&self, part: &Decoded<'_>, format: Format) -> Option<String> {
        schema_id(part.bytes)
            .filter(|_| matches!(format, Format::Auto | Format::Schema))
            .and_then(|id| self.failures.get(&id).cloned())
            .or_else(|| part.error.as_ref().map(ToString::to_string))
    }

    fn with_readable_times(&self, part: &Decoded<'_>, bytes_max: usize) -> Option<String> {
        if part.text.len() > bytes_max {
            return None;
        }

        let codec = self.codecs.get(&part.schema_id?)?;
        let text = codec.display_with_readable_times(part.bytes)?;
        if text.len() > bytes_max || text == *part.text {
            return None;
        }

        Some(text)
    }

    fn row(
        &self,
        partition: usize,
        stored: &batch::Record<'_>,
        decoded: &DecodedRecord<'_>,
    ) -> MessageRow {
        let (value_max, other_max, headers_max) = if self.selection.is_whole && is_decodable(stored)
        {
            // Hex takes two characters for each byte.
            (
                2 * DECODED_PART_BYTES_MAX,
                2 * DECODED_PART_BYTES_MAX,
                DECODED_HEADERS_MAX,
            )
        } else {
            (VALUE_BYTES_MAX, VALUE_BYTES_MAX / 64, HEADERS_MAX)
        };

        let mut is_exact = stored.headers.count() <= headers_max && { stored.headers }
            .all(|header| str::from_utf8(header.name).is_ok());
        let mut shorten = |text: &str, bytes: &[u8], bytes_max: usize| {
            is_exact &= text.len().max(bytes.len()) <= bytes_max;
            String::from_utf8_lossy(&text.as_bytes()[..text.len().min(bytes_max)]).into_owned()
        };

        let mut show = |part: &Decoded<'_>, format: Format, bytes_max: usize| ShownPart {
            text: shorten(&part.text, part.bytes, bytes_max),
            readable: self.with_readable_times(part, bytes_max),
            format: part.format.name(),
            schema_id: part.schema_id,
            message: part.message.clone(),
            error: self.problem(part, format).map(|why| format!("{why:.500}")),
        };
        let shown_key = decoded
            .key
            .as_ref()
            .map(|it| show(it, self.selection.key_format, other_max));
        let shown_value = decoded
            .value
            .as_ref()
            .map(|it| show(it, self.selection.value_format, value_max));

        let mut shown_headers = Vec::new();
        for &(name, value) in decoded.record.headers.iter().take(headers_max) {
            let text = value.map(|bytes| {
                shorten(
                    &Format::Auto.text(bytes).unwrap_or_default(),
                    bytes,
                    other_max,
                )
            });
            shown_headers.push((shorten(name, name.as_bytes(), other_max), text));
        }

        MessageRow {
            stored: RecordRow::new(partition, stored, value_max, other_max, headers_max),
            shown_key,
            shown_value,
            shown_headers,
            line: is_exact.then(|| decoded.to_line()),
            transaction: None,
        }
    }
}

impl MessageRow {
    /// Returns roughly the bytes that the row adds to a response.
    pub(super) fn bytes(&self) -> usize {
        let parts = self
            .shown_key
            .iter()
            .chain(&self.shown_value)
            .flat_map(|part| part.readable.iter().chain([&part.text]));
        let headers = self
            .shown_headers
            .iter()
            .flat_map(|(name, value)| value.iter().chain([name]));

        self.stored.bytes()
            + parts
                .chain(headers)
                .chain(&self.line)
                .map(String::len)
                .sum::<usize>()
    }
}

fn decodable(bytes: &[u8]) -> &[u8] {
    &bytes[..bytes.len().min(DECODED_PART_BYTES_MAX)]
}

fn is_decodable(record: &batch::Record<'_>) -> bool {
    let headers = record
        .headers
        .flat_map(|header| [Some(header.name), header.value]);
    let bytes: usize = headers
        .chain([record.key, record.value])
        .flatten()
        .map(<[u8]>::len)
        .sum();

    bytes <= DECODED_PART_BYTES_MAX && record.headers.count() <= DECODED_HEADERS_MAX
}
