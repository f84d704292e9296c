//! Converts gRPC messages to JSON as their bytes arrive, so that a message need not be held whole.
//!
//! The JSON follows etcd: fields have their Protobuf names, 64-bit integers are strings, bytes are base64, enums are
//! names, and default values are omitted. The elements of a list must be adjacent in the input.

use crate::etcd::errors::unexpected;
use crate::message_reader::PREFIX_BYTES;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::encoding::{decode_key, decode_varint};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde_json::json;
use tonic::Status;

/// The state of the conversion of one response.
pub(super) struct JsonWriter {
    root: MessageDescriptor,
    /// The unfinished messages, outermost first.
    open: Vec<OpenMessage>,
    /// The number of input bytes consumed since the start of the outermost message.
    position: usize,
    /// The unwritten length of the current bytes field.
    bytes_left: Option<usize>,
}

struct OpenMessage {
    descriptor: MessageDescriptor,
    up_to: usize,
    last_field: Option<FieldDescriptor>,
}

impl JsonWriter {
    pub const fn new(root: MessageDescriptor) -> Self {
        Self {
            root,
            open: Vec::new(),
            position: 0,
            bytes_left: None,
        }
    }

    pub const fn is_inside_message(&self) -> bool {
        !self.open.is_empty()
    }

    /// Converts the next part of `input`, and returns its length. Returns `None` if it needs more input.
    pub fn advance(&mut self, input: &[u8], json: &mut String) -> Result<Option<usize>, Status> {
        let consumed = match (self.open.last(), self.bytes_left) {
            (None, _) => self.open_root(input, json),
            (_, Some(left)) => self.write_bytes(input, left, json),
            (Some(message), None) if self.position < message.up_to => {
                self.write_field(input, json)?
            }
            (Some(message), None) => {
                message.close_list(json);
                json.push('}');
                self.open.pop();
                Some(0)
            }
        };

        self.position += consumed.unwrap_or(0);
        Ok(consumed)
    }

    fn open_root(&mut self, input: &[u8], json: &mut String) -> Option<usize> {
        let [_, length @ ..] = *input.first_chunk::<PREFIX_BYTES>()?;
        let length = u32::from_be_bytes(length) as usize;

        self.position = 0;
        self.open_message(self.root.clone(), PREFIX_BYTES + length, json);
        Some(PREFIX_BYTES)
    }

    fn open_message(&mut self, descriptor: MessageDescriptor, length: usize, json: &mut String) {
        json.push('{');
        self.open.push(OpenMessage {
            descriptor,
            up_to: self.position + length,
            last_field: None,
        });
    }

    fn write_bytes(&mut self, input: &[u8], left: usize, json: &mut String) -> Option<usize> {
        if let Some(rest) = input.get(..left) {
            STANDARD.encode_string(rest, json);
            json.push('"');
            self.bytes_left = None;
            return Some(left);
        }

        // Only whole groups of three bytes are encoded without padding.
        let taken = input.len() / 3 * 3;
        STANDARD.encode_string(&input[..taken], json);
        self.bytes_left = Some(left - taken);
        (taken > 0).then_some(taken)
    }

    fn write_field(&mut self, input: &[u8], json: &mut String) -> Result<Option<usize>, Status> {
        // In etcd's API, a varint follows every key: the value, or else its length.
        let mut rest = input;
        let (Ok((tag, _)), Ok(number)) = (decode_key(&mut rest), decode_varint(&mut rest)) else {
            return Ok(None);
        };
        let length = usize::try_from(number).unwrap_or(usize::MAX);
        let mut consumed = input.len() - rest.len();

        let message = self.open.last_mut().ok_or_else(unexpected)?;
        let field = message.descriptor.get_field(tag).ok_or_else(unexpected)?;
        let kind = field.kind();
        if kind == Kind::String && rest.len() < length {
            return Ok(None);
        }

        message.begin_value(field, json);
        match kind {
            Kind::Message(nested) => self.open_message(nested, consumed + length, json),
            Kind::Bytes => {
                json.push('"');
                self.bytes_left = Some(length);
            }
            Kind::String => {
                json.push_str(&json!(String::from_utf8_lossy(&rest[..length])).to_string());
                consumed += length;
            }
            Kind::Bool => json.push_str(if number == 0 { "false" } else { "true" }),
            Kind::Int64 => json.extend(["\"", &number.cast_signed().to_string(), "\""]),
            Kind::Uint64 => json.extend(["\"", &number.to_string(), "\""]),
            Kind::Enum(names) => {
                let named = i32::try_from(number)
                    .ok()
                    .and_then(|code| names.get_value(code));
                json.extend(["\"", named.ok_or_else(unexpected)?.name(), "\""]);
            }
            _ => return Err(unexpected()),
        }

        Ok(Some(consumed))
    }
}

impl OpenMessage {
    /// Writes the punctuation and the name that precede a value of `field`.
    fn begin_value(&mut self, field: FieldDescriptor, json: &mut String) {
        if field.is_list() && self.last_field.as_ref() == Some(&field) {
            json.push(',');
            return;
        }

        self.close_list(json);
        if self.last_field.is_some() {
            json.push(',');
        }

        json.extend(["\"", field.name(), "\":"]);
        if field.is_list() {
            json.push('[');
        }
        self.last_field = Some(field);
    }

    fn close_list(&self, json: &mut String) {
        if self
            .last_field
            .as_ref()
            .is_some_and(FieldDescriptor::is_list)
        {
            json.push(']');
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcd::gateway::{paths, protobuf_writer};

    #[test]
    fn a_message_is_converted_in_pieces_of_any_size_without_being_held() {
        let descriptor = paths::find("/v3/watch").unwrap().1.output();
        let expected = json!({
            "header": {}, "watch_id": "-1", "canceled": true, "cancel_reason": "\"é\"",
            "events": [
                { "kv": { "key": "YQ==", "value": STANDARD.encode([0xfb; 500]) } },
                { "type": "DELETE", "kv": { "key": "YWI=", "mod_revision": "300" } },
            ],
        });
        let framed = protobuf_writer::framed(&descriptor, expected.to_string().as_bytes()).unwrap();

        for size in 1..=framed.len() {
            let mut writer = JsonWriter::new(descriptor.clone());
            let mut input = Vec::new();
            let mut text = String::new();
            for piece in framed.chunks(size) {
                input.extend_from_slice(piece);
                while let Some(consumed) = writer.advance(&input, &mut text).unwrap() {
                    input.drain(..consumed);
                }
                assert!(input.len() <= 10, "{size}");
            }

            assert_eq!(
                text.parse::<serde_json::Value>().unwrap(),
                expected,
                "{size}"
            );
        }
    }
}
