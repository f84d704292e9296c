//! Encodes Kafka's primitive types into size-prefixed frames.

use super::{Encoding, SIZE_BYTES};
use crate::limits::TEXT_BYTES_MAX;
use bytes::{BufMut, Bytes, BytesMut};
use raftline_proto::ids::Offset;
use uuid::Uuid;

/// A growable buffer that encodes values in the fixed or the flexible encoding.
#[derive(Debug)]
pub struct FrameWriter {
    bytes: BytesMut,
    encoding: Encoding,
}

impl FrameWriter {
    /// Starts a frame with a placeholder for its size, which `finish` fills in.
    pub fn frame(encoding: Encoding, bytes_hint: usize) -> Self {
        let mut bytes = BytesMut::with_capacity(bytes_hint);
        bytes.put_i32(0);
        Self { bytes, encoding }
    }

    /// Switches the encoding, which may differ between a response's header and its body.
    pub const fn set_encoding(&mut self, encoding: Encoding) {
        self.encoding = encoding;
    }

    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub fn i16(&mut self, value: i16) {
        self.bytes.put_i16(value);
    }

    pub fn i32(&mut self, value: i32) {
        self.bytes.put_i32(value);
    }

    pub fn i64(&mut self, value: i64) {
        self.bytes.put_i64(value);
    }

    pub fn uuid(&mut self, value: Uuid) {
        self.bytes.put_slice(value.as_bytes());
    }

    pub(crate) fn varint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.bytes.put_u8(low_seven_bits(value) | 0x80);
            value >>= 7;
        }
        self.bytes.put_u8(low_seven_bits(value));
    }

    /// Writes a nullable string. A string over the limit, such as a long error message, is truncated at a character
    /// boundary.
    pub fn optional_text(&mut self, text: Option<&str>) {
        let text = text.map(|text| &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]);
        match self.encoding {
            Encoding::Flexible => self.compact_size(text.map(str::len)),
            Encoding::Fixed => {
                let size = text.map_or(-1, |text| {
                    i16::try_from(text.len()).expect("cut to 15 bits above")
                });
                self.bytes.put_i16(size);
            }
        }

        self.bytes.put_slice(text.unwrap_or_default().as_bytes());
    }

    pub fn text(&mut self, text: &str) {
        self.optional_text(Some(text));
    }

    /// Writes the topic's name or, in version `ids_from` and later, its id.
    pub(crate) fn topic(&mut self, version: i16, ids_from: i16, name: &str, id: Uuid) {
        if version >= ids_from {
            self.uuid(id)
        } else {
            self.text(name)
        }
    }

    /// Writes an offset, or -1 for `None`.
    pub(crate) fn offset(&mut self, offset: Option<Offset>) {
        self.i64(offset.map_or(-1, |offset| {
            i64::try_from(offset.get()).expect("an offset fits 63 bits")
        }));
    }

    /// Writes the length of an array or a byte field.
    pub fn size(&mut self, size: Option<usize>) {
        match self.encoding {
            Encoding::Flexible => self.compact_size(size),
            Encoding::Fixed => {
                let size = size.map_or(-1, |size| {
                    i32::try_from(size).expect("a response's size fits in 31 bits")
                });
                self.bytes.put_i32(size);
            }
        }
    }

    /// Writes an empty list of tagged fields, if the encoding is flexible.
    pub fn no_tags(&mut self) {
        if self.encoding == Encoding::Flexible {
            self.varint(0);
        }
    }

    /// Writes the tagged fields that are `Some`. They must be sorted by tag, and the encoding must be flexible.
    pub(crate) fn tags(&mut self, tags: &[Option<(u32, Self)>]) {
        debug_assert_eq!(
            self.encoding,
            Encoding::Flexible,
            "only flexible versions have tagged fields"
        );

        let present = tags.iter().flatten();
        self.varint(u32::try_from(present.clone().count()).expect("a handful"));
        for (tag, value) in present {
            self.varint(*tag);
            self.varint(
                u32::try_from(value.bytes.len()).expect("a response's size fits in 31 bits"),
            );
            self.bytes.put_slice(&value.bytes);
        }
    }

    /// Encodes the value of a tagged field into a separate buffer.
    pub(crate) fn tag(write: impl FnOnce(&mut Self)) -> Self {
        let mut output = Self {
            bytes: BytesMut::new(),
            encoding: Encoding::Flexible,
        };
        write(&mut output);
        output
    }

    /// Returns the underlying buffer, for messages that the `kafka-protocol` crate encodes.
    pub const fn buffer(&mut self) -> &mut BytesMut {
        &mut self.bytes
    }

    /// Fills in the frame's size prefix and returns the frame. The size includes `apart_bytes`, the bytes of this frame
    /// that the caller sends from other buffers.
    pub fn finish(mut self, apart_bytes: usize) -> Bytes {
        let size = self.bytes.len() - SIZE_BYTES + apart_bytes;
        let size = i32::try_from(size).expect("a response's size fits in 31 bits");
        self.bytes[..SIZE_BYTES].copy_from_slice(&size.to_be_bytes());
        self.bytes.freeze()
    }

    /// Returns the frame as non-empty buffers, with each list of record batches inserted at its position.
    pub(crate) fn finish_with_records(self, records: Vec<(usize, Vec<Bytes>)>) -> Vec<Bytes> {
        let mut rest = self.finish(
            records
                .iter()
                .flat_map(|(_, batches)| batches)
                .map(Bytes::len)
                .sum(),
        );

        let mut pieces = Vec::with_capacity(2 * records.len() + 1);
        let mut written = 0;
        for (position, batches) in records
            .into_iter()
            .filter(|(_, batches)| !batches.is_empty())
        {
            pieces.push(rest.split_to(position - written));
            written = position;
            pieces.extend(batches);
        }

        pieces.push(rest);
        pieces.retain(|piece| !piece.is_empty());
        pieces
    }

    fn compact_size(&mut self, size: Option<usize>) {
        let raw = size.map_or(0, |size| {
            u32::try_from(size).expect("a response's size fits in 31 bits") + 1
        });
        self.varint(raw);
    }
}

fn low_seven_bits(value: u32) -> u8 {
    u8::try_from(value & 0x7f).expect("seven bits fit a byte")
}
