//! A buffered reader for damaged files.

use crate::disk::{DiskFile, is_bad_sector};
use crate::recover::{Frame, gap_in};
use raftline_proto::entry::{EntryHeader, HEADER_BYTES};
use std::io;

/// Reads the first `len` bytes of a file. A bad sector reads as invalid data, so that it costs only its own entries.
pub(super) struct SectorReader<'a, F> {
    file: &'a F,
    pub(super) len: u64,
    buffer: Vec<u8>,
    buffer_at: u64,
}

impl<'a, F: DiskFile> SectorReader<'a, F> {
    pub(super) const fn new(file: &'a F, len: u64) -> Self {
        Self {
            file,
            len,
            buffer: Vec::new(),
            buffer_at: 0,
        }
    }

    /// Returns `count` bytes at `at`, or fewer at the end of the file.
    pub(super) fn bytes(&mut self, at: u64, count: u64) -> io::Result<&[u8]> {
        let up_to = self.len.min(at + count);
        if at >= up_to {
            return Ok(&[]);
        }

        if at < self.buffer_at || up_to > self.buffer_at + self.buffer.len() as u64 {
            self.fill(
                at - at % SECTOR_BYTES,
                self.len.min(up_to + READ_AHEAD_BYTES),
            )?;
        }
        Ok(&self.buffer[size(at - self.buffer_at)?..size(up_to - self.buffer_at)?])
    }

    /// Returns the stored entry at `at`, if its checksum is valid.
    pub(super) fn frame(&mut self, at: u64) -> io::Result<Option<Frame<'_>>> {
        let Ok(header) = EntryHeader::decode(self.bytes(at, HEADER_BYTES as u64)?) else {
            return Ok(None);
        };

        let bytes = self.bytes(at, header.entry_bytes())?;
        let gap = EntryHeader::verify(bytes).and_then(|_| gap_in(&header, &bytes[HEADER_BYTES..]));
        Ok(gap.ok().map(|gap| Frame { header, gap, bytes }))
    }

    fn fill(&mut self, from: u64, up_to: u64) -> io::Result<()> {
        self.buffer.resize(size(up_to - from)?, 0);
        self.buffer_at = from;
        if self.file.read_at(&mut self.buffer, from).is_ok() {
            return Ok(());
        }

        for (nth, sector) in (0..).zip(self.buffer.chunks_mut(size(SECTOR_BYTES)?)) {
            match self.file.read_at(sector, from + nth * SECTOR_BYTES) {
                // Zeros would look like the end of the log.
                Err(error) if is_bad_sector(&error) => sector.fill(0xff),
                result => result?,
            }
        }

        Ok(())
    }
}

fn size(bytes: u64) -> io::Result<usize> {
    usize::try_from(bytes).map_err(io::Error::other)
}

pub(super) const SECTOR_BYTES: u64 = 4096;

const READ_AHEAD_BYTES: u64 = 256 << 10;
