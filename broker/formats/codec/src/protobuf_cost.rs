//! Refuses records that would exhaust memory in the Protobuf library, which builds a whole message at once. Two bytes
//! of data can become hundreds there.

use crate::CodecError;
use crate::limits::{PROTOBUF_DEPTH_MAX, PROTOBUF_MEMORY_MAX, with_stack};
use crate::protobuf_types::payload_type;
use anyhow::{Context as _, ensure};
use prost_reflect::prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{Kind, MessageDescriptor, Value};

/// Checks encoded data before it is decoded.
pub(crate) fn check_data(kind: &MessageDescriptor, mut data: &[u8]) -> anyhow::Result<()> {
    let mut cost = Cost::default();
    with_stack(|| cost.message(Some(kind), &mut data, 0))?;

    // The parts of an `Any` may be merged, which gives a payload another type than the one that was measured.
    if cost.has_partial_any {
        cost.add(cost.payload_bytes.saturating_mul(MESSAGE_BYTES))?;
    }

    Ok(())
}

/// Checks JSON before it is encoded. Punctuation inside strings only raises the estimate.
pub(crate) fn check_text(text: &[u8]) -> Result<(), CodecError> {
    let mut cost = Cost::default();
    text.iter().try_for_each(|byte| match byte {
        b'{' | b'[' => cost.add(MESSAGE_BYTES),
        // An item of a `ListValue` becomes a message of its own.
        b',' => cost.add(MESSAGE_BYTES / 2),
        _ => Ok(()),
    })
}

/// The estimated memory of a message.
#[derive(Default)]
struct Cost {
    bytes: usize,
    /// The size of the payloads of every `Any`.
    payload_bytes: usize,
    has_partial_any: bool,
}

impl Cost {
    const fn add(&mut self, bytes: usize) -> Result<(), CodecError> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes > PROTOBUF_MEMORY_MAX {
            Err(CodecError::OverBudget)
        } else {
            Ok(())
        }
    }

    /// Reads fields up to the end of the data or of a group. An unknown group has no type.
    fn message(
        &mut self,
        kind: Option<&MessageDescriptor>,
        data: &mut &[u8],
        depth: usize,
    ) -> anyhow::Result<()> {
        ensure!(depth <= 2 * PROTOBUF_DEPTH_MAX, CodecError::OverBudget);
        self.add(MESSAGE_BYTES)?;

        let mut url = None;
        let mut payload = None;
        while !data.is_empty() {
            let (number, wire_type) = decode_key(data)?;
            if wire_type == WireType::EndGroup {
                break;
            }

            let (field, default_bytes) = kind.and_then(|it| declared(it, number)).unzip();
            self.add(VALUE_BYTES + default_bytes.unwrap_or_default())?;

            let mut content = take_content(wire_type, data)?;
            match number {
                1 => url = Some(content),
                2 => payload = Some(content),
                _ => {}
            }

            match (field, wire_type) {
                (Some(Kind::Message(inner)), WireType::LengthDelimited) => {
                    self.message(Some(&inner), &mut content, depth + 1)?;
                }
                (Some(Kind::Message(inner)), _) => {
                    ensure!(
                        wire_type == WireType::StartGroup && !inner.is_map_entry(),
                        "field {number} does not hold a message"
                    );
                    self.message(Some(&inner), data, depth + 1)?;
                }
                (_, WireType::StartGroup) => self.message(None, data, depth + 1)?,
                (Some(scalar), WireType::LengthDelimited) => {
                    self.add(scalar_bytes(&scalar, content))?
                }
                _ => self.add(content.len())?,
            }
        }

        kind.filter(|it| it.full_name() == "google.protobuf.Any")
            .map_or(Ok(()), |any| self.any(any, url, payload, depth))
    }

    /// Adds the payload of an `Any`, which is decoded while the JSON is written.
    fn any(
        &mut self,
        any: &MessageDescriptor,
        url: Option<&[u8]>,
        payload: Option<&[u8]>,
        depth: usize,
    ) -> anyhow::Result<()> {
        ensure!(
            declared(any, 1) == Some((Kind::String, 0))
                && declared(any, 2) == Some((Kind::Bytes, 0)),
            "the schema redefines `google.protobuf.Any`"
        );
        self.has_partial_any |= url.is_some() != payload.is_some();

        let mut payload = payload.unwrap_or_default();
        let payload_bytes = payload.len();
        self.payload_bytes += payload_bytes;

        let Some(kind) = payload_type(any, str::from_utf8(url.unwrap_or_default())?) else {
            return Ok(());
        };

        // A malformed payload must not hide the record. It cannot be measured, so assume the worst.
        if self.message(Some(&kind), &mut payload, depth + 1).is_err() {
            self.add(payload_bytes.saturating_mul(MESSAGE_BYTES))?;
        }
        Ok(())
    }
}

/// Returns the type of a field or extension, and the size of its default, which the library copies.
fn declared(message: &MessageDescriptor, number: u32) -> Option<(Kind, usize)> {
    if let Some(field) = message.get_field(number) {
        return Some((
            field.kind(),
            field.field_descriptor_proto().default_value().len(),
        ));
    }

    let extension = message.get_extension(number)?;
    Some((
        extension.kind(),
        extension.field_descriptor_proto().default_value().len(),
    ))
}

/// Advances past a field's value, and returns its bytes unless it is a varint. A group's fields stay in the data.
fn take_content<'a>(wire_type: WireType, data: &mut &'a [u8]) -> anyhow::Result<&'a [u8]> {
    let length = match wire_type {
        WireType::Varint => decode_varint(data).map(|_| 0)?,
        WireType::ThirtyTwoBit => 4,
        WireType::SixtyFourBit => 8,
        WireType::LengthDelimited => usize::try_from(decode_varint(data)?)?,
        WireType::StartGroup | WireType::EndGroup => 0,
    };

    let (content, rest) = data
        .split_at_checked(length)
        .context("the Protobuf data ends inside a field")?;
    *data = rest;
    Ok(content)
}

/// Returns the memory of a string, or of a packed list of numbers.
fn scalar_bytes(kind: &Kind, content: &[u8]) -> usize {
    let count = match kind {
        Kind::String | Kind::Bytes => return content.len(),
        Kind::Float | Kind::Fixed32 | Kind::Sfixed32 => content.len() / 4,
        Kind::Double | Kind::Fixed64 | Kind::Sfixed64 => content.len() / 8,
        _ => content.iter().filter(|byte| **byte < 0x80).count(),
    };

    count.saturating_mul(VALUE_BYTES)
}

/// Lists and trees may be half empty.
const VALUE_BYTES: usize = 2 * size_of::<Value>();
/// A message's first field allocates a whole node of a B-tree.
const MESSAGE_BYTES: usize = 12 * size_of::<Value>();
