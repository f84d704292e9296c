//! The fields of records and messages. Numbers are big-endian, and byte strings follow their length.

use alloc::vec::Vec;
use bytes::{BufMut, Bytes};

/// The unread part of an encoded value. Each method returns `None` if too few bytes remain.
pub(crate) struct Fields<'a>(pub &'a [u8]);

impl Fields<'_> {
    pub fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    pub fn number(&mut self) -> Option<u64> {
        let bytes = self.0.split_off(..8)?;
        bytes.try_into().ok().map(u64::from_be_bytes)
    }

    pub fn bytes(&mut self) -> Option<Bytes> {
        let length = usize::try_from(self.number()?).ok()?;
        self.0.split_off(..length).map(Bytes::copy_from_slice)
    }

    /// Reads a last field, which needs no length.
    pub fn rest(self) -> Bytes {
        Bytes::copy_from_slice(self.0)
    }
}

pub(crate) fn put_bytes(encoded: &mut Vec<u8>, bytes: &[u8]) {
    encoded.put_u64(bytes.len() as u64);
    encoded.put_slice(bytes);
}

/// Encodes the common layout: a kind, some numbers, and a last field of any length.
pub(crate) fn encode(kind: u8, numbers: &[u64], rest: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(1 + 8 * numbers.len() + rest.len());

    encoded.put_u8(kind);
    for number in numbers {
        encoded.put_u64(*number);
    }
    encoded.put_slice(rest);

    encoded
}
