//! A bounds-checked reader and a writer for Kafka's primitive types.
//!
//! Fixed-width integers are big-endian. Strings have a 16-bit size, bytes and arrays have a 32-bit size, and -1 means
//! null. In the *flexible* versions of a message (KIP-482), all three use an unsigned varint of the size plus one, 0
//! means null, and every structure ends with a list of tagged fields.

use crate::limits::{REQUEST_TAGS_MAX, TEXT_BYTES_MAX};
use bytes::Bytes;
use core::fmt;
use kafka_protocol::protocol::StrBytes;
use raftline_proto::cursor::{CursorError, Reader};
use uuid::Uuid;

mod frame_writer;

pub use frame_writer::FrameWriter;

/// The representation of sizes, which depends on the message version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// Fixed sizes, no tagged fields.
    Fixed,
    /// Varint sizes, and tagged fields at the end of every structure.
    Flexible,
}

/// The reason why bytes could not be parsed as Kafka's primitive types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WireError {
    /// The input ends in the middle of a value.
    Truncated {
        /// The number of bytes that the truncated value needs, as far as that is known.
        needed: u64,
        /// The number of bytes that remained.
        available: u64,
    },
    /// A size below -1, or null in a field that is not nullable.
    Size {
        /// The encoded size, where -1 means null.
        found: i64,
    },
    /// A count or size exceeds its limit.
    TooMany {
        /// The count or size in the request.
        found: u64,
        max: u64,
    },
    /// An unsigned varint of more than 32 bits.
    Varint,
    /// A string that is not valid UTF-8.
    Text,
    /// An invalid isolation level.
    Value { found: i64 },
    /// Unexpected bytes after the end of the message.
    Trailing { bytes: u64 },
}

impl From<CursorError> for WireError {
    fn from(error: CursorError) -> Self {
        match error {
            CursorError::Truncated { needed, available } => Self::Truncated { needed, available },
            CursorError::Count { found, max } => Self::TooMany { found, max },
            CursorError::Varint => Self::Varint,
            CursorError::Text => Self::Text,
            CursorError::Trailing { bytes } => Self::Trailing { bytes },
        }
    }
}

impl fmt::Display for WireError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Truncated { needed, available } => {
                write!(
                    formatter,
                    "the message is truncated: {needed} bytes needed, {available} available"
                )
            }
            Self::Size { found: -1 } => write!(formatter, "a field that is not nullable is null"),
            Self::Size { found } => write!(formatter, "a length has the invalid value {found}"),
            Self::TooMany { found, max } => {
                write!(
                    formatter,
                    "a size or item count of {found} exceeds the limit of {max}"
                )
            }
            Self::Varint => write!(
                formatter,
                "a variable-length integer does not fit in 32 bits"
            ),
            Self::Text => write!(formatter, "a string is not valid UTF-8"),
            Self::Value { found } => write!(
                formatter,
                "the isolation level is {found}, but must be 0 or 1"
            ),
            Self::Trailing { bytes } => {
                write!(formatter, "{bytes} unexpected bytes follow the message")
            }
        }
    }
}

impl core::error::Error for WireError {}

/// A reader over a message. Strings and byte fields share the frame's memory, so the caller must copy any value that
/// outlives the request.
#[derive(Clone, Debug)]
pub struct Input<'a> {
    whole: &'a Bytes,
    reader: Reader<'a>,
    encoding: Encoding,
    elements_left: usize,
    elements_max: usize,
}

impl<'a> Input<'a> {
    /// Creates a reader that accepts at most `elements_max` array elements in total.
    pub fn new(whole: &'a Bytes, encoding: Encoding, elements_max: usize) -> Self {
        Self {
            whole,
            reader: Reader::new(whole),
            encoding,
            elements_left: elements_max,
            elements_max,
        }
    }

    /// Switches the encoding, which may differ between a header and its body.
    pub const fn set_encoding(&mut self, encoding: Encoding) {
        self.encoding = encoding;
    }

    pub fn i8(&mut self) -> Result<i8, WireError> {
        Ok(i8::from_be_bytes(self.reader.array()?))
    }

    pub fn i16(&mut self) -> Result<i16, WireError> {
        Ok(i16::from_be_bytes(self.reader.array()?))
    }

    pub fn i32(&mut self) -> Result<i32, WireError> {
        Ok(i32::from_be_bytes(self.reader.array()?))
    }

    pub fn i64(&mut self) -> Result<i64, WireError> {
        Ok(i64::from_be_bytes(self.reader.array()?))
    }

    pub fn uuid(&mut self) -> Result<Uuid, WireError> {
        Ok(Uuid::from_bytes(self.reader.array()?))
    }

    /// Reads a string that must not be null.
    pub fn text(&mut self) -> Result<StrBytes, WireError> {
        self.optional_text()?.ok_or(WireError::Size { found: -1 })
    }

    pub fn optional_text(&mut self) -> Result<Option<StrBytes>, WireError> {
        let Some(size) = text_size(&mut self.reader, self.encoding)? else {
            return Ok(None);
        };
        let bytes = self.reader.bytes(size)?;
        StrBytes::from_utf8(self.whole.slice_ref(bytes))
            .map(Some)
            .map_err(|_| WireError::Text)
    }

    pub fn optional_bytes(&mut self) -> Result<Option<Bytes>, WireError> {
        let Some(size) = long_size(&mut self.reader, self.encoding)? else {
            return Ok(None);
        };
        let bytes = self.reader.bytes(size)?;
        Ok(Some(self.whole.slice_ref(bytes)))
    }

    /// Reads a topic's name or, in version `ids_from` and later, its id. Returns both, with an empty name or a nil id
    /// for the one that was not read.
    pub(crate) fn topic(
        &mut self,
        version: i16,
        ids_from: i16,
    ) -> Result<(StrBytes, Uuid), WireError> {
        if version >= ids_from {
            Ok((StrBytes::new(), self.uuid()?))
        } else {
            Ok((self.text()?, Uuid::nil()))
        }
    }

    /// Reads a leader epoch. A negative epoch means that the client does not know it.
    pub fn epoch(&mut self) -> Result<Option<i32>, WireError> {
        Ok(Some(self.i32()?).filter(|epoch| *epoch >= 0))
    }

    /// Reads an array's length, and checks it against the element limit and the remaining bytes.
    pub(crate) fn count(&mut self, element_bytes_min: usize) -> Result<usize, WireError> {
        self.optional_count(element_bytes_min)?
            .ok_or(WireError::Size { found: -1 })
    }

    /// Reads the length of a nullable array, like `Input::count`.
    pub fn optional_count(&mut self, element_bytes_min: usize) -> Result<Option<usize>, WireError> {
        let Some(count) = long_size(&mut self.reader, self.encoding)? else {
            return Ok(None);
        };

        check_count(count, element_bytes_min, self.reader.remaining())?;
        match self.elements_left.checked_sub(count) {
            Some(left) => self.elements_left = left,
            None => {
                let found = self.elements_max - self.elements_left + count;
                return Err(WireError::TooMany {
                    found: found as u64,
                    max: self.elements_max as u64,
                });
            }
        }

        Ok(Some(count))
    }

    /// Skips the tagged fields at the end of a structure, if the encoding has them.
    #[inline]
    pub fn skip_tags(&mut self) -> Result<(), WireError> {
        if self.encoding == Encoding::Fixed {
            return Ok(());
        }

        // Nearly every list is empty, and a request has one for each partition.
        if self.reader.rest().first() == Some(&0) {
            self.reader.u8()?;
        } else {
            skip_tags(&mut self.reader)?;
        }

        Ok(())
    }

    /// Checks that no bytes remain.
    pub fn finish(&self) -> Result<(), WireError> {
        Ok(self.reader.finish()?)
    }

    /// Returns the unread bytes without copying them.
    pub(crate) fn rest(&self) -> Bytes {
        self.whole.slice_ref(self.reader.rest())
    }
}

/// Checks that `count` elements of at least `element_bytes_min` bytes fit in `available` bytes.
pub(crate) fn check_count(
    count: usize,
    element_bytes_min: usize,
    available: usize,
) -> Result<(), WireError> {
    let needed = count.saturating_mul(element_bytes_min);
    if needed > available {
        return Err(WireError::Truncated {
            needed: needed as u64,
            available: available as u64,
        });
    }
    Ok(())
}

/// Reads an unsigned varint of at most 32 bits: seven bits per byte, least significant first.
pub(crate) fn varint(reader: &mut Reader<'_>) -> Result<u32, WireError> {
    let mut value: u32 = 0;
    for shift in [0, 7, 14, 21, 28] {
        let byte = reader.u8()?;
        let bits = u32::from(byte & 0x7f);

        // Shifting out and back shows whether bits were lost at the top.
        if bits << shift >> shift != bits {
            return Err(WireError::Varint);
        }

        value |= bits << shift;
        if byte & 0x80 == 0 {
            return Ok(value);
        }
    }

    Err(WireError::Varint)
}

/// Reads the size of a string. Returns `None` for null.
pub(crate) fn text_size(
    reader: &mut Reader<'_>,
    encoding: Encoding,
) -> Result<Option<usize>, WireError> {
    let size = match encoding {
        Encoding::Fixed => signed_size(i16::from_be_bytes(reader.array()?).into())?,
        Encoding::Flexible => compact_size(reader)?,
    };

    match size {
        Some(found) if found > TEXT_BYTES_MAX => Err(WireError::TooMany {
            found: found as u64,
            max: TEXT_BYTES_MAX as u64,
        }),
        size => Ok(size),
    }
}

/// Reads the size of a byte field or an array. Returns `None` for null.
pub(crate) fn long_size(
    reader: &mut Reader<'_>,
    encoding: Encoding,
) -> Result<Option<usize>, WireError> {
    match encoding {
        Encoding::Fixed => signed_size(i32::from_be_bytes(reader.array()?).into()),
        Encoding::Flexible => compact_size(reader),
    }
}

/// Skips the tagged fields of one structure, and returns their number.
pub(crate) fn skip_tags(reader: &mut Reader<'_>) -> Result<usize, WireError> {
    let count = varint(reader)? as usize;
    if count > REQUEST_TAGS_MAX {
        return Err(WireError::TooMany {
            found: count as u64,
            max: REQUEST_TAGS_MAX as u64,
        });
    }

    check_count(count, TAG_BYTES_MIN, reader.remaining())?;
    for _ in 0..count {
        varint(reader)?;
        let size = varint(reader)? as usize;
        reader.bytes(size)?;
    }

    Ok(count)
}

fn signed_size(found: i64) -> Result<Option<usize>, WireError> {
    match found {
        -1 => Ok(None),
        _ => usize::try_from(found)
            .map(Some)
            .map_err(|_| WireError::Size { found }),
    }
}

fn compact_size(reader: &mut Reader<'_>) -> Result<Option<usize>, WireError> {
    Ok(varint(reader)?.checked_sub(1).map(|size| size as usize))
}

/// The length of a frame's size prefix.
pub(crate) const SIZE_BYTES: usize = size_of::<i32>();

/// The smallest tagged field: a tag and a size of 0.
pub(crate) const TAG_BYTES_MIN: usize = 2;
