//! The few parts of Kafka's protocol that the kit needs without a client library. There are no helpers for tagged
//! fields.

use anyhow::{Context as _, ensure};
use bytes::{Buf as _, BufMut as _};
use std::io::{Read, Write};

/// Reads one frame into the start of `buffer`. The buffer never shrinks, so each byte is zeroed only once.
pub(super) fn read_frame<'a>(
    stream: &mut impl Read,
    buffer: &'a mut Vec<u8>,
) -> anyhow::Result<&'a [u8]> {
    let mut size = [0; 4];
    stream.read_exact(&mut size)?;
    let size = u32::from_be_bytes(size) as usize;
    ensure!(
        size <= FRAME_BYTES_MAX,
        "a frame of {size} bytes is announced"
    );
    buffer.resize(size.max(buffer.len()), 0);
    stream.read_exact(&mut buffer[..size])?;
    Ok(&buffer[..size])
}

pub(super) fn write_frame(stream: &mut impl Write, body: &[u8]) -> anyhow::Result<()> {
    Ok(stream.write_all(&[&u32::try_from(body.len())?.to_be_bytes(), body].concat())?)
}

/// Starts a request with its header.
pub(super) fn request_header(api: i16, version: i16) -> anyhow::Result<Vec<u8>> {
    let mut request = Vec::new();
    request.put_i16(api);
    request.put_i16(version);
    request.put_i32(0); // correlation id
    put_string(&mut request, b"compare")?;
    Ok(request)
}

pub(super) fn put_string(body: &mut Vec<u8>, string: &[u8]) -> anyhow::Result<()> {
    body.put_i16(string.len().try_into()?);
    body.put_slice(string);
    Ok(())
}

pub(super) fn take<'a>(rest: &mut &'a [u8], bytes: usize) -> anyhow::Result<&'a [u8]> {
    rest.split_off(..bytes)
        .context("a frame of Kafka's protocol ends too early")
}

/// Reads a nullable string from the front of `rest`, and treats null as empty.
pub(super) fn take_string<'a>(rest: &mut &'a [u8]) -> anyhow::Result<&'a [u8]> {
    let bytes = rest.try_get_i16()?.try_into().unwrap_or(0);
    take(rest, bytes)
}

/// Reads a length or a count from the front of `rest`, and treats null as zero.
pub(super) fn take_count(rest: &mut &[u8]) -> anyhow::Result<usize> {
    Ok(rest.try_get_i32()?.try_into().unwrap_or(0))
}

/// Returns the record count of each batch. A fetch response may end with a partial batch, which is skipped.
pub(super) fn record_counts(mut batches: &[u8]) -> impl Iterator<Item = u32> {
    std::iter::from_fn(move || {
        let bytes = 12 + batches.get(8..)?.try_get_u32().ok()? as usize;
        batches
            .split_off(..bytes)?
            .get(RECORD_COUNT_POSITION..)?
            .try_get_u32()
            .ok()
    })
}

const FRAME_BYTES_MAX: usize = 256 << 20;
/// The byte position of the record count in a format 2 batch header.
const RECORD_COUNT_POSITION: usize = 57;
