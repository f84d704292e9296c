//! A bounds-checked byte reader, and the matching writer.
//!
//! Raftline's own integers are little-endian ([`Reader::u32`] and similar methods). Kafka's are big-endian, and are
//! read with [`Reader::array`]. Kafka's variable-length integers are [`Reader::varint`] and [`Reader::varlong`].
//!
//! No method allocates for a length that it has not checked against the remaining bytes.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

/// A bounds-checked reader of a byte slice. It consumes a primitive value either completely or not at all. After a
/// failure, the caller must reject the whole input.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Creates a reader at the start of `bytes`.
    #[must_use]
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    /// Returns the number of unread bytes.
    #[must_use]
    pub const fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Returns the unread bytes without advancing.
    #[must_use]
    pub const fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Returns whether all bytes have been read.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Reads the next `count` bytes.
    ///
    /// # Errors
    /// [`CursorError::Truncated`] if fewer remain.
    pub fn bytes(&mut self, count: usize) -> Result<&'a [u8], CursorError> {
        match self.rest.split_at_checked(count) {
            Some((taken, rest)) => {
                self.rest = rest;
                Ok(taken)
            }
            None => Err(CursorError::Truncated {
                needed: count as u64,
                available: self.rest.len() as u64,
            }),
        }
    }

    /// Reads the next `N` bytes as an array, for example for `from_be_bytes`.
    ///
    /// # Errors
    /// [`CursorError::Truncated`] if fewer remain.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], CursorError> {
        match self.rest.split_first_chunk::<N>() {
            Some((taken, rest)) => {
                self.rest = rest;
                Ok(*taken)
            }
            None => Err(CursorError::Truncated {
                needed: N as u64,
                available: self.rest.len() as u64,
            }),
        }
    }

    /// Reads one byte.
    ///
    /// # Errors
    /// [`CursorError::Truncated`] at the end of the input.
    pub fn u8(&mut self) -> Result<u8, CursorError> {
        self.array::<1>().map(|[byte]| byte)
    }

    /// Reads a little-endian `u16`.
    ///
    /// # Errors
    /// [`CursorError::Truncated`] if too few bytes remain.
    pub fn u16(&mut self) -> Result<u16, CursorError> {
        self.array().map(u16::from_le_bytes)
    }

    /// Reads a little-endian `u32`.
    ///
    /// # Errors
    /// [`CursorError::Truncated`] if too few bytes remain.
    pub fn u32(&mut self) -> Result<u32, CursorError> {
        self.array().map(u32::from_le_bytes)
    }

    /// Reads a little-endian `u64`.
    ///
    /// # Errors
    /// [`CursorError::Truncated`] if too few bytes remain.
    pub fn u64(&mut self) -> Result<u64, CursorError> {
        self.array().map(u64::from_le_bytes)
    }

    /// Reads a little-endian `u128`.
    ///
    /// # Errors
    /// [`CursorError::Truncated`] if too few bytes remain.
    pub fn u128(&mut self) -> Result<u128, CursorError> {
        self.array().map(u128::from_le_bytes)
    }

    /// Reads Kafka's signed 32-bit varint: 1 to 5 bytes in zigzag encoding, seven bits per byte, least significant
    /// first.
    ///
    /// # Errors
    /// [`CursorError::Truncated`], or [`CursorError::Varint`] if it overflows 32 bits.
    pub fn varint(&mut self) -> Result<i32, CursorError> {
        let raw = self.unsigned_varint(u64::from(u32::MAX))?;
        let raw = u32::try_from(raw).map_err(|_| CursorError::Varint)?;
        Ok((raw >> 1).cast_signed() ^ -(raw & 1).cast_signed())
    }

    /// Reads Kafka's signed 64-bit varint, of 1 to 10 bytes.
    ///
    /// # Errors
    /// [`CursorError::Truncated`], or [`CursorError::Varint`] if it overflows 64 bits.
    pub fn varlong(&mut self) -> Result<i64, CursorError> {
        let raw = self.unsigned_varint(u64::MAX)?;
        Ok((raw >> 1).cast_signed() ^ -(raw & 1).cast_signed())
    }

    /// Reads a little-endian `u32` count of items that each take at least `item_bytes_min` bytes. The result is safe to
    /// allocate for, because the remaining bytes can hold that many items.
    ///
    /// # Errors
    /// [`CursorError::Count`] if the count exceeds `max`, or [`CursorError::Truncated`] if the items cannot fit.
    pub fn count(&mut self, max: usize, item_bytes_min: usize) -> Result<usize, CursorError> {
        let found = self.u32()?;
        let count = usize::try_from(found).unwrap_or(usize::MAX);
        if count > max {
            return Err(CursorError::Count {
                found: u64::from(found),
                max: max as u64,
            });
        }

        let needed = count.saturating_mul(item_bytes_min);
        if needed > self.rest.len() {
            return Err(CursorError::Truncated {
                needed: needed as u64,
                available: self.rest.len() as u64,
            });
        }

        Ok(count)
    }

    /// Reads UTF-8 text that is prefixed with its size as a little-endian `u16`.
    ///
    /// # Errors
    /// [`CursorError::Count`] if it exceeds `bytes_max`, or [`CursorError::Text`] if it is not UTF-8.
    pub fn text(&mut self, bytes_max: usize) -> Result<String, CursorError> {
        let size = usize::from(self.u16()?);
        if size > bytes_max {
            return Err(CursorError::Count {
                found: size as u64,
                max: bytes_max as u64,
            });
        }

        let bytes = self.bytes(size)?;
        core::str::from_utf8(bytes)
            .map(String::from)
            .map_err(|_| CursorError::Text)
    }

    /// Checks that all bytes have been read.
    ///
    /// # Errors
    /// [`CursorError::Trailing`] with the number of unread bytes.
    pub const fn finish(&self) -> Result<(), CursorError> {
        if self.rest.is_empty() {
            Ok(())
        } else {
            Err(CursorError::Trailing {
                bytes: self.rest.len() as u64,
            })
        }
    }

    #[inline]
    fn unsigned_varint(&mut self, max: u64) -> Result<u64, CursorError> {
        // Nearly all numbers in a record have one or two bytes, which cannot overflow.
        let (value, rest) = match *self.rest {
            [low @ ..0x80, ref rest @ ..] => (u64::from(low), rest),
            [low, high @ ..0x80, ref rest @ ..] => {
                (u64::from(low & 0x7f) | u64::from(high) << 7, rest)
            }
            _ => return self.long_varint(max),
        };

        self.rest = rest;
        Ok(value)
    }

    fn long_varint(&mut self, max: u64) -> Result<u64, CursorError> {
        let mut value: u64 = 0;
        let mut shift = 0;
        for (at, &byte) in self.rest.iter().enumerate() {
            let bits = u64::from(byte & 0x7f);
            // Shifting out and back shows whether bits were lost at the top.
            if shift > max.ilog2() || bits << shift >> shift != bits {
                return Err(CursorError::Varint);
            }

            value |= bits << shift;
            if byte & 0x80 == 0 {
                if value > max {
                    return Err(CursorError::Varint);
                }
                self.rest = &self.rest[at + 1..];
                return Ok(value);
            }

            shift += 7;
        }

        Err(CursorError::Truncated {
            needed: self.rest.len() as u64 + 1,
            available: self.rest.len() as u64,
        })
    }
}

/// A byte buffer with the inverse operations of [`Reader`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Writer {
    bytes: Vec<u8>,
}

impl Writer {
    /// Creates an empty writer.
    #[must_use]
    pub const fn new() -> Self {
        Self { bytes: Vec::new() }
    }

    /// Creates a writer that appends to `bytes`.
    #[must_use]
    pub const fn after(bytes: Vec<u8>) -> Self {
        Self { bytes }
    }

    /// Returns the written bytes.
    #[must_use]
    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    /// Returns the number of bytes written.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns whether nothing has been written.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Writes raw bytes, without a size prefix.
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Writes one byte.
    pub fn u8(&mut self, value: u8) {
        self.bytes.push(value);
    }

    /// Writes a little-endian `u16`.
    pub fn u16(&mut self, value: u16) {
        self.bytes(&value.to_le_bytes());
    }

    /// Writes a little-endian `u32`.
    pub fn u32(&mut self, value: u32) {
        self.bytes(&value.to_le_bytes());
    }

    /// Writes a little-endian `u64`.
    pub fn u64(&mut self, value: u64) {
        self.bytes(&value.to_le_bytes());
    }

    /// Writes a little-endian `u128`.
    pub fn u128(&mut self, value: u128) {
        self.bytes(&value.to_le_bytes());
    }

    /// Writes a varint; see [`Reader::varint`].
    pub fn varint(&mut self, value: i32) {
        let zigzag = (value << 1) ^ (value >> 31);
        self.unsigned_varint(u64::from(zigzag.cast_unsigned()));
    }

    /// Writes a varlong; see [`Reader::varlong`].
    pub fn varlong(&mut self, value: i64) {
        let zigzag = (value << 1) ^ (value >> 63);
        self.unsigned_varint(zigzag.cast_unsigned());
    }

    fn unsigned_varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.bytes.push(low_seven_bits(value) | 0x80);
            value >>= 7;
        }
        self.bytes.push(low_seven_bits(value));
    }
}

fn low_seven_bits(value: u64) -> u8 {
    u8::try_from(value & 0x7f).expect("seven bits fit a byte")
}

/// The reason why bytes could not be read. It has no position, because malformed input is rejected as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CursorError {
    /// The input ends in the middle of a value.
    Truncated {
        /// The bytes that the value needs, as far as known.
        needed: u64,
        /// The bytes that remained.
        available: u64,
    },
    /// A count or a text's size exceeds its limit.
    Count { found: u64, max: u64 },
    /// A variable-length integer overflows its type.
    Varint,
    /// A text is not valid UTF-8.
    Text,
    /// Bytes remain after the end of the value.
    Trailing { bytes: u64 },
}

impl fmt::Display for CursorError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Truncated { needed, available } => {
                write!(
                    formatter,
                    "the data is truncated: {needed} bytes needed, {available} available"
                )
            }
            Self::Count { found, max } => {
                write!(
                    formatter,
                    "a count or size of {found} exceeds the limit of {max}"
                )
            }
            Self::Varint => write!(formatter, "a variable-length integer is too long"),
            Self::Text => write!(formatter, "a string is not valid UTF-8"),
            Self::Trailing { bytes } => {
                write!(
                    formatter,
                    "{bytes} unexpected bytes follow the end of the encoded data"
                )
            }
        }
    }
}

impl core::error::Error for CursorError {}
