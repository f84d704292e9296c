//! The layout of an exported table, which `docs/table-transfer.md` documents: a header, frames, an ending, and the
//! SHA-256 of all that. Brokers and the CLI write it.

use alloc::vec;
use alloc::vec::Vec;

/// The first bytes of a file. The version and the [`Contents`] follow.
pub const MAGIC: &[u8; 14] = b"RAFTLINE TABLE";

/// The version of the file format.
pub const VERSION: u8 = 1;

/// The size limit of a frame, which bounds the memory of a reader.
pub const FRAME_BYTES_MAX: usize = 16 << 20;

/// `etcdctl snapshot save` accepts only a file whose checksum starts at a multiple of this size.
const BLOCK_BYTES: usize = 512;

/// The kind of data in a file's frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Contents {
    /// Each frame is an encoded `TableChunk`.
    Etcd = b'E',
    /// Each frame is the number of a database in one byte, and a command as a RESP array.
    Redis = b'R',
}

/// Returns the bytes before the first frame.
#[must_use]
pub fn header(contents: Contents) -> Vec<u8> {
    [MAGIC.as_slice(), &[VERSION, contents as u8]].concat()
}

/// Returns the bytes before a frame's payload, or `None` if the payload is empty or too large.
#[must_use]
pub fn frame_start(payload: &[u8]) -> Option<[u8; 4]> {
    let length = u32::try_from(payload.len()).ok()?;
    (1..=FRAME_BYTES_MAX)
        .contains(&payload.len())
        .then_some(length.to_be_bytes())
}

/// Returns the zeros between the last frame, which ends at `position`, and the checksum. The first four read as an
/// empty frame.
#[must_use]
pub fn ending(position: usize) -> Vec<u8> {
    vec![0; (position + 4).next_multiple_of(BLOCK_BYTES) - position]
}
