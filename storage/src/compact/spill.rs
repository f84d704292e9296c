//! A temporary file that sorts a log's key hashes into buckets, each of which is small enough for a table in memory.
//!
//! The file is a sequence of blocks, and each block belongs to one bucket. The blocks' positions and checksums stay in
//! memory, so a lost or misdirected write is detected as well. The file is never fsynced, because no other process
//! reads it.

use super::TempFiles;
use super::keys::KeyHash;
use super::space::SpaceFloor;
use crate::disk::{Disk, DiskFile};
use crate::segment::u64_at;
use std::io::{self, IoSlice};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;

/// The key hash and ordinal of each record, by bucket. Dropping it removes the file.
pub(super) struct Spill<'a, D: Disk> {
    files: &'a TempFiles<D>,
    path: PathBuf,
    file: Arc<D::File>,
    bytes: u64,
    bytes_max: u64,
    /// The number of low bits of a hash that do not choose its bucket.
    shift: u32,
    buckets: Vec<Bucket>,
}

#[derive(Clone, Default)]
struct Bucket {
    blocks: Vec<Block>,
    /// The items that are not written yet.
    buffer: Vec<u8>,
}

#[derive(Clone, Copy)]
struct Block {
    at: u64,
    bytes: usize,
    checksum: u32,
}

impl<'a, D: Disk> Spill<'a, D> {
    /// Creates the file, with as many buckets as `memory_bytes_max` has space for buffers. The file may take half of the
    /// free space above `floor`.
    pub(super) fn create(
        files: &'a TempFiles<D>,
        memory_bytes_max: u64,
        floor: SpaceFloor,
    ) -> io::Result<Self> {
        let bytes_max = floor.usable_bytes(&files.disk, &files.dir)? / 2;
        let bucket_bits = (memory_bytes_max / BLOCK_BYTES as u64)
            .clamp(2, BUCKETS_MAX)
            .ilog2();

        let path = files.path("keys");
        let file = files.create(&path)?;

        Ok(Self {
            files,
            path,
            file,
            bytes: 0,
            bytes_max,
            shift: u64::BITS - bucket_bits,
            buckets: vec![Bucket::default(); 1 << bucket_bits],
        })
    }

    /// Appends a record to the bucket of its key.
    pub(super) fn push(&mut self, hash: KeyHash, ordinal: u64) -> io::Result<()> {
        let bucket = usize::try_from(hash.0 >> self.shift).expect("there are few buckets");
        let buffer = &mut self.buckets[bucket].buffer;

        buffer.reserve_exact(BLOCK_BYTES - buffer.len());
        for field in [hash.0, hash.1, ordinal] {
            buffer.extend_from_slice(&field.to_le_bytes());
        }

        if buffer.len() == BLOCK_BYTES {
            self.write_block(bucket)?;
        }
        Ok(())
    }

    /// Writes and frees all buffers. Call it before [`Spill::read`].
    pub(super) fn flush(&mut self) -> io::Result<()> {
        for bucket in 0..self.buckets.len() {
            if !self.buckets[bucket].buffer.is_empty() {
                self.write_block(bucket)?;
            }
        }

        Ok(())
    }

    pub(super) fn bucket_count(&self) -> usize {
        self.buckets.len()
    }

    /// Returns the range of the hashes in a bucket.
    pub(super) fn share(&self, bucket: usize) -> RangeInclusive<u64> {
        let first = (bucket as u64) << self.shift;
        let low_bits = (1 << self.shift) - 1;

        first..=first | low_bits
    }

    /// Calls `visit` with each record of a bucket, in the order of [`Spill::push`]. Fails at a damaged block, without
    /// visiting its records.
    pub(super) fn read(
        &self,
        bucket: usize,
        visit: &mut dyn FnMut(KeyHash, u64),
    ) -> io::Result<()> {
        let mut buffer = vec![0; BLOCK_BYTES];

        for block in &self.buckets[bucket].blocks {
            let items = &mut buffer[..block.bytes];
            self.file.read_at(items, block.at)?;
            if crc32fast::hash(items) != block.checksum {
                return Err(io::ErrorKind::InvalidData.into());
            }

            for item in items.as_chunks::<ITEM_BYTES>().0 {
                visit(KeyHash(u64_at(item, 0), u64_at(item, 8)), u64_at(item, 16));
            }
        }

        Ok(())
    }

    fn write_block(&mut self, bucket: usize) -> io::Result<()> {
        let Bucket { blocks, buffer } = &mut self.buckets[bucket];
        let items = std::mem::take(buffer);

        let end = self.bytes + items.len() as u64;
        if end > self.bytes_max {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.file.write_at(&[IoSlice::new(&items)], self.bytes)?;

        blocks.push(Block {
            at: self.bytes,
            bytes: items.len(),
            checksum: crc32fast::hash(&items),
        });
        self.bytes = end;
        Ok(())
    }
}

impl<D: Disk> Drop for Spill<'_, D> {
    fn drop(&mut self) {
        self.files.remove(&self.path);
    }
}

/// The size of a hash and an ordinal.
const ITEM_BYTES: usize = 24;

/// The most items that fit into 16 KiB.
const BLOCK_BYTES: usize = (16 << 10) / ITEM_BYTES * ITEM_BYTES;

/// With 16 MiB for the table, this many buckets take 200 million keys. A larger bucket is read several times.
const BUCKETS_MAX: u64 = 1024;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SimDisk;
    use parking_lot::Mutex;

    #[test]
    fn buckets_return_their_records_in_order_unless_damaged() {
        let files = TempFiles {
            disk: SimDisk::new(),
            dir: PathBuf::from("/log"),
            paths: Mutex::default(),
        };
        files.disk.create_dir_all(&files.dir).unwrap();

        let hash_of = |ordinal: u64| KeyHash(ordinal.wrapping_mul(0x9e37_79b9_7f4a_7c15), !ordinal);
        let mut spill = Spill::create(&files, 64 << 10, SpaceFloor::new(0, 0)).unwrap();
        for ordinal in 0..10_000 {
            spill.push(hash_of(ordinal), ordinal).unwrap();
        }
        spill.flush().unwrap();

        let mut count = 0;
        for bucket in 0..spill.bucket_count() {
            let mut found = Vec::new();
            let mut collect = |hash, ordinal| found.push((hash, ordinal));
            spill.read(bucket, &mut collect).unwrap();

            let expected: Vec<_> = (0..10_000)
                .map(|ordinal| (hash_of(ordinal), ordinal))
                .filter(|(hash, _)| spill.share(bucket).contains(&hash.0))
                .collect();
            assert!(found == expected, "bucket {bucket}");
            count += found.len();
        }
        assert_eq!((spill.bucket_count(), count), (4, 10_000));

        let first_block = spill.buckets[0].blocks[0];
        let last_ordinal_byte = first_block.at + 23;
        files
            .disk
            .damage(&spill.path, last_ordinal_byte, &[1])
            .unwrap();
        let read = spill.read(0, &mut |_, _| panic!("a damaged block was used"));
        assert_eq!(read.unwrap_err().kind(), io::ErrorKind::InvalidData);

        drop(spill);
        assert_eq!(files.disk.files(), 0);
    }
}
