//! Encodes the records of one lap, and writes them to the journal file.

use super::appends::Appends;
use super::layout::HalfHeader;
use crate::allocate::AllocationMode;
use crate::disk::DiskFile;
use std::io::{self, IoSlice};

/// The buffer through which all records of one lap pass.
pub(super) struct LapWriter {
    header: HalfHeader,
    /// How the file's space was allocated. Reserved space is written with direct I/O, so that a large journal does not
    /// fill the page cache.
    mode: AllocationMode,
    /// The file offset of `buffer`.
    at: u64,
    /// The incomplete last block of a direct write, which the next one must repeat, followed by the unwritten records.
    buffer: Vec<u8>,
    /// The length of the repeated part of `buffer`.
    repeated: usize,
}

impl LapWriter {
    pub(super) const fn new(header: HalfHeader, mode: AllocationMode) -> Self {
        Self {
            header,
            mode,
            at: 0,
            buffer: Vec::new(),
            repeated: 0,
        }
    }

    /// Writes one round's records at offset `at` of the half, which is durable below `synced`. After an error, the lap
    /// must end.
    pub(super) fn write<'r>(
        &mut self,
        file: &impl DiskFile,
        at: u64,
        synced: u64,
        records: impl Iterator<Item = &'r Appends>,
    ) -> io::Result<()> {
        let position = self.header.records_at() + at;
        if self.at + self.repeated as u64 != position {
            self.at = position;
            self.repeated = 0;
        }
        self.buffer.truncate(self.repeated);

        for record in records {
            if self.buffer.len() >= FLUSH_BYTES {
                self.flush(file)?;
            }
            record.encode(self.header.lap, synced, &mut self.buffer);
        }

        self.flush(file)
    }

    fn flush<F: DiskFile>(&mut self, file: &F) -> io::Result<()> {
        let new_from = self.at + self.repeated as u64;
        let end = self.at + self.buffer.len() as u64;

        // A direct write ends with zeros up to the next block, which must not belong to the other half.
        let is_direct = self.mode == AllocationMode::Reserved
            && self.header.bytes.is_multiple_of(F::BLOCK_BYTES)
            && self.at.is_multiple_of(F::BLOCK_BYTES);
        let is_written =
            is_direct && file.write_direct(&[IoSlice::new(&self.buffer)], self.at, new_from)?;
        if !is_written {
            file.write_at(&[IoSlice::new(&self.buffer[self.repeated..])], new_from)?;
        }

        let kept = if is_direct { end % F::BLOCK_BYTES } else { 0 };
        self.at = end - kept;
        self.repeated = usize::try_from(kept).map_err(io::Error::other)?;
        self.buffer.drain(..self.buffer.len() - self.repeated);
        Ok(())
    }
}

/// The size from which the buffer is written. It bounds the memory of a large round.
const FLUSH_BYTES: usize = 1 << 20;
