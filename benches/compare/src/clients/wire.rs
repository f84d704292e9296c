//! The few pieces of Kafka's protocol that `batches` and `sink` need, in versions without tagged fields.

use anyhow::{Context as _, ensure};
use bytes::{Buf as _, BufMut as _};
use std::io::{Read, Write};

/// Fills `buffer` from its start, and never shrinks it, so that it is zeroed once.
pub(super) fn read_frame<'a>(stream: &mut impl Read, buffer: &'a mut Vec<u8>) -> anyhow::Result<&'a [u8]> {
    let mut size = [0; 4];
    stream.read_exact(&mut size)?;
    let size = u32::from_be_bytes(size) as usize;
    ensure!(size <= FRAME_BYTES_MAX, "a frame of {size} bytes is announced");
    buffer.resize(size.max(buffer.len()), 0);
    stream.read_exact(&mut buffer[..size])?;
    Ok(&buffer[..size])
}

pub(super) fn write_frame(stream: &mut impl Write, body: &[u8]) -> anyhow::Result<()> {
    Ok(stream.write_all(&[&u32::try_from(body.len())?.to_be_bytes(), body].concat())?)
}

pub(super) fn put_string(body: &mut Vec<u8>, string: &[u8]) -> anyhow::Result<()> {
    body.put_i16(string.len().try_into()?);
    body.put_slice(string);
    Ok(())
}

pub(super) fn take<'a>(rest: &mut &'a [u8], bytes: usize) -> anyhow::Result<&'a [u8]> {
    rest.split_off(..bytes).context("a frame of Kafka's protocol ends too early")
}

/// Null is empty.
pub(super) fn take_string<'a>(rest: &mut &'a [u8]) -> anyhow::Result<&'a [u8]> {
    let bytes = rest.try_get_i16()?.try_into().unwrap_or(0);
    take(rest, bytes)
}

/// A length or a count, of which null is zero.
pub(super) fn take_count(rest: &mut &[u8]) -> anyhow::Result<usize> {
    Ok(rest.try_get_i32()?.try_into().unwrap_or(0))
}

/// How many records each batch has. A fetch may end in the middle of one, which is left out.
pub(super) fn record_counts(mut batches: &[u8]) -> impl Iterator<Item = u32> {
    std::iter::from_fn(move || {
        let bytes = 12 + batches.get(8..)?.try_get_u32().ok()? as usize;
        batches.split_off(..bytes)?.get(RECORD_COUNT_POSITION..)?.try_get_u32().ok()
    })
}

const FRAME_BYTES_MAX: usize = 256 << 20;
/// In the header of a batch of format 2.
const RECORD_COUNT_POSITION: usize = 57;
