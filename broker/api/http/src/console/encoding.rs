//! Encodes typed or uploaded input as record bytes. This module never writes to a topic.

use super::codecs::{in_turn, load};
use super::writes::{RecordContent, invalid};
use super::{Action, Body, Done, ViewQuery, ViewResult, Viewer};
use crate::json::{HttpError, JsonBody};
use crate::limits::IMPORTED_RECORDS_MAX;
use axum::Json;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftline_codec::{Format, Line};
use raftline_proto::access::Operation;
use raftline_services::inquiry::json_text;
use serde::{Deserialize, Serialize};

/// A key or value as it was typed. JSON stays text, so that the browser cannot round its numbers.
#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields)]
pub(super) struct TypedPart {
    text: String,
    #[cfg_attr(test, ts(type = "string"))]
    format: Format,
    schema_id: Option<u32>,
    /// The Protobuf message type.
    message: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct EncodedPart {
    base64: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct SchemaTemplate {
    id: u32,
    /// The Protobuf message types. The first is the default.
    messages: Vec<String>,
    text: String,
}

/// Consecutive lines of a JSON Lines file.
#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields)]
pub(super) struct FileLines {
    /// The number of the first line, for error messages.
    first: u32,
    text: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct ParsedLine {
    partition: Option<u32>,
    content: RecordContent,
}

pub(super) async fn encode(
    Action(viewer, query): Action,
    body: Body<TypedPart>,
) -> Done<EncodedPart> {
    viewer.topic(Operation::Write, &query.name)?;
    let JsonBody(part) = body?;

    in_turn(&viewer, move |viewer| part.encode(viewer))
        .await?
        .map(Json)
}

/// Returns an example value for the schema with the id `number`.
pub(super) async fn template(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let id = query.number.and_then(|id| u32::try_from(id).ok());
    let id =
        id.ok_or_else(|| HttpError::malformed("the parameter `number` must be a schema id"))?;
    let wanted = query.message.clone();

    in_turn(viewer, move |viewer| -> ViewResult {
        let codec = load(viewer, id)?;
        let messages = codec.messages();
        let message = wanted.or_else(|| messages.first().cloned());
        let text = codec
            .template(message.as_deref())
            .map_err(|error| invalid(error.to_string()))?;

        // A decoded Avro value has the schema's order of fields, as in the list of messages.
        let encoded = codec.encode_bounded(text.as_bytes(), message.as_deref());
        let decoded = encoded
            .ok()
            .and_then(|bytes| codec.display_with_readable_times(&bytes));
        let text = decoded.unwrap_or(text);

        Ok(json_text(&SchemaTemplate { id, messages, text }))
    })
    .await?
}

pub(super) async fn parse_lines(
    Action(viewer, query): Action,
    body: Body<FileLines>,
) -> Done<Vec<ParsedLine>> {
    viewer.topic(Operation::Write, &query.name)?;
    let JsonBody(lines) = body?;

    in_turn(&viewer, move |_| lines.parse()).await?.map(Json)
}

impl TypedPart {
    fn encode(&self, viewer: &Viewer) -> Result<EncodedPart, HttpError> {
        let bytes = match self.schema_id {
            Some(id) => {
                load(viewer, id)?.encode_bounded(self.text.as_bytes(), self.message.as_deref())
            }
            None => self.format.encode(&self.text),
        };
        let bytes = bytes.map_err(|error| invalid(error.to_string()))?;

        Ok(EncodedPart {
            base64: STANDARD.encode(bytes),
        })
    }
}

impl FileLines {
    fn parse(&self) -> Result<Vec<ParsedLine>, HttpError> {
        if self.text.lines().count() > IMPORTED_RECORDS_MAX {
            return Err(invalid(format!(
                "one request may have at most {IMPORTED_RECORDS_MAX} lines"
            )));
        }

        let base64 = |bytes: Option<Vec<u8>>| bytes.map(|bytes| STANDARD.encode(bytes));
        let mut parsed = Vec::new();
        for (number, text) in (u64::from(self.first)..).zip(self.text.lines()) {
            if text.trim().is_empty() {
                continue;
            }

            let line = Line::parse(text.as_bytes())
                .map_err(|error| invalid(format!("line {number}: {error}")))?;
            parsed.push(ParsedLine {
                partition: line.partition,
                content: RecordContent {
                    timestamp: line.timestamp,
                    key: base64(line.key),
                    value: base64(line.value),
                    headers: line
                        .headers
                        .into_iter()
                        .map(|(name, value)| (name, base64(value)))
                        .collect(),
                },
            });
        }

        Ok(parsed)
    }
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<TypedPart>();
    types.add::<EncodedPart>();
    types.add::<SchemaTemplate>();
    types.add::<FileLines>();
    types.add::<ParsedLine>();
}
