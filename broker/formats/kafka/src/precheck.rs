//! The precheck, which validates every size in a request body before the body is decoded.
//!
//! The decoders of the `kafka-protocol` crate allocate as many elements as a request announces. Twelve bytes can
//! request gigabytes, which aborts the process. The precheck therefore walks the body by its [`Shape`] first, without
//! allocating. A body that passes is guaranteed to decode, within a known amount of memory:
//!
//! 1. Every array's count, multiplied by the smallest element size, fits in the rest of the body.
//! 2. The body is at most [`BODY_BYTES_MAX`], every string and byte field ends within it, and strings are UTF-8.
//! 3. The body has at most [`REQUEST_ELEMENTS_MAX`] array elements and [`REQUEST_TAGS_MAX`] unknown tagged fields.
//! 4. Decoded elements and tagged fields use at most [`DECODED_BYTES_MAX`]. The elements use at most
//!    [`crate::limits::DECODED_FACTOR_MAX`] bytes per byte of the body. Strings and byte fields share the body's
//!    memory.

use crate::limits::{
    BODY_BYTES_MAX, DECODED_BYTES_MAX, REQUEST_ELEMENTS_MAX, REQUEST_TAGS_MAX, TAG_DECODED_BYTES,
};
use crate::wire::{self, Encoding, WireError};
use core::fmt;
use raftline_proto::cursor::Reader;

mod shape;

pub use shape::{Element, Field, Kind, Null, Shape};

/// The resources needed to decode a body that passed the precheck.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// The encoded size of the message. Trailing bytes are ignored, as in Kafka: librdkafka 2.16 sends three extra
    /// bytes after a Metadata request for all topics.
    pub body_bytes: usize,
    /// The total number of array elements.
    pub elements: usize,
    /// The bytes of the strings of nested structures, counted once for each array element that follows them in their
    /// structure. Handlers copy a topic's name for each of its partitions.
    pub repeated_name_bytes: usize,
    /// The number of unknown tagged fields.
    pub tags: usize,
    /// An upper bound on the memory used by decoded elements and tagged fields.
    pub decoded_bytes: usize,
}

/// Validates a request body against its shape, and returns the cost of decoding it.
///
/// # Errors
/// [`PrecheckError`] for the first invalid field. The caller must close the connection.
pub fn precheck(
    shape: &Shape,
    version: i16,
    encoding: Encoding,
    body: &[u8],
) -> Result<Cost, PrecheckError> {
    let mut walk = Walk {
        reader: Reader::new(body),
        version,
        encoding,
        cost: Cost::default(),
    };

    let whole = |reason| PrecheckError {
        structure: shape.name(),
        field: "",
        at: 0,
        reason,
    };
    bound(body.len(), BODY_BYTES_MAX).map_err(whole)?;

    let from_start = |error: PrecheckError| PrecheckError {
        at: body.len() - error.at,
        ..error
    };
    walk.structure(shape, 0).map_err(from_start)?;

    Ok(Cost {
        body_bytes: body.len() - walk.reader.remaining(),
        ..walk.cost
    })
}

struct Walk<'a> {
    reader: Reader<'a>,
    version: i16,
    encoding: Encoding,
    cost: Cost,
}

impl Walk<'_> {
    /// Validates one structure of the request. Error positions count from the end of the body, because the reader knows
    /// only how many bytes remain.
    fn structure(&mut self, shape: &Shape, depth: usize) -> Result<(), PrecheckError> {
        let mut name_bytes = 0;
        for field in shape.fields(self.version) {
            let remaining = self.reader.remaining();
            let elements = self.cost.elements;
            let structure = self
                .field(field)
                .map_err(|reason| self.error(shape, field.name(), reason))?;

            self.cost.repeated_name_bytes += name_bytes * (self.cost.elements - elements);
            if depth > 0 && matches!(field.kind(), Kind::Text) {
                name_bytes += remaining - self.reader.remaining();
            }

            if let Some((element, count)) = structure {
                for _ in 0..count {
                    self.structure(element, depth + 1)?;
                }
            }
        }

        self.tags()
            .map_err(|reason| self.error(shape, "tagged fields", reason))
    }

    fn error(&self, shape: &Shape, field: &'static str, reason: WireError) -> PrecheckError {
        PrecheckError {
            structure: shape.name(),
            field,
            at: self.reader.remaining(),
            reason,
        }
    }

    /// Skips a field. If the field contains structures, returns their shape and count for the caller to walk.
    fn field(&mut self, field: &Field) -> Result<Option<(&'static Shape, usize)>, WireError> {
        let size = match field.kind() {
            Kind::Fixed(bytes) => {
                return self
                    .reader
                    .bytes(bytes)
                    .map(|_| None)
                    .map_err(WireError::from);
            }
            Kind::Optional(shape) => {
                return Ok((self.reader.bytes(1)? == [1]).then_some((shape, 1)));
            }
            Kind::Text => wire::text_size(&mut self.reader, self.encoding)?,
            Kind::Bytes | Kind::Array(_) => wire::long_size(&mut self.reader, self.encoding)?,
        };

        let Some(size) = size else {
            return match field.null() {
                Null::Allowed => Ok(None),
                Null::Refused => Err(WireError::Size { found: -1 }),
            };
        };

        match field.kind() {
            Kind::Array(element) => return self.array(element, size),
            Kind::Text => self.text(size)?,
            Kind::Bytes | Kind::Fixed(_) | Kind::Optional(_) => drop(self.reader.bytes(size)?),
        }
        Ok(None)
    }

    fn text(&mut self, size: usize) -> Result<(), WireError> {
        let bytes = self.reader.bytes(size)?;
        core::str::from_utf8(bytes)
            .map(drop)
            .map_err(|_| WireError::Text)
    }

    fn array(
        &mut self,
        element: Element,
        count: usize,
    ) -> Result<Option<(&'static Shape, usize)>, WireError> {
        wire::check_count(
            count,
            element.bytes_min(self.version, self.encoding),
            self.reader.remaining(),
        )?;
        self.cost.elements += count;
        bound(self.cost.elements, REQUEST_ELEMENTS_MAX)?;
        self.charge(count.saturating_mul(element.decoded_bytes()))?;

        match element {
            Element::Fixed(bytes) => {
                self.reader.bytes(count * bytes)?;
            }
            Element::Text => {
                for _ in 0..count {
                    let size = wire::text_size(&mut self.reader, self.encoding)?;
                    self.text(size.ok_or(WireError::Size { found: -1 })?)?;
                }
            }
            Element::Structure(shape) => return Ok(Some((shape, count))),
        }

        Ok(None)
    }

    fn tags(&mut self) -> Result<(), WireError> {
        if self.encoding == Encoding::Fixed {
            return Ok(());
        }
        let count = wire::skip_tags(&mut self.reader)?;
        self.cost.tags += count;
        bound(self.cost.tags, REQUEST_TAGS_MAX)?;
        self.charge(count * TAG_DECODED_BYTES)
    }

    fn charge(&mut self, decoded_bytes: usize) -> Result<(), WireError> {
        self.cost.decoded_bytes = self.cost.decoded_bytes.saturating_add(decoded_bytes);
        bound(self.cost.decoded_bytes, DECODED_BYTES_MAX)
    }
}

const fn bound(found: usize, max: usize) -> Result<(), WireError> {
    if found <= max {
        Ok(())
    } else {
        Err(WireError::TooMany {
            found: found as u64,
            max: max as u64,
        })
    }
}

/// The location and cause of a failed precheck.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PrecheckError {
    /// The name of the invalid structure.
    pub structure: &'static str,
    /// The name of the invalid field, or empty if the error concerns the whole body.
    pub field: &'static str,
    /// The byte position in the body.
    pub at: usize,
    pub reason: WireError,
}

impl fmt::Display for PrecheckError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            structure,
            field,
            at,
            reason,
        } = self;

        match *field {
            "" => write!(formatter, "{reason} (in {structure}, at byte {at})"),
            field => write!(
                formatter,
                "{reason} (in field `{field}` of {structure}, at byte {at})"
            ),
        }
    }
}

impl core::error::Error for PrecheckError {}
