//! Recognises sequential readers by their offsets, and decides how many blocks to download ahead of each.

use super::limits::{BLOCKS_AHEAD_MAX, BLOCKS_AHEAD_MIN, READER_IDLE_TIME, READERS_MAX};
use raftline_proto::ids::Offset;
use raftline_proto::manifest::Chunk;
use raftline_tiering::folder::Folder;
use raftline_tiering::object::Block;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The recent readers, by the end of the block that each is reading.
#[derive(Default)]
pub(super) struct Readers {
    positions: BTreeMap<(Folder, Offset), Position>,
    sweep_at: Option<Instant>,
}

struct Position {
    chunk: Chunk,
    /// The first offset that was read from the block.
    from: Offset,
    /// Zero until the reader has advanced.
    blocks_ahead: usize,
    read_at: Instant,
}

/// The consequences of one read.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Advance {
    /// The block that the reader has left.
    pub(super) finished: Option<Chunk>,
    pub(super) blocks_ahead: usize,
}

impl Readers {
    /// Notes a read of `block`. All readers share `blocks_max`, so nothing is read ahead if they are too many.
    pub(super) fn advance(
        &mut self,
        (folder, from): (Folder, Offset),
        block: Block,
        blocks_max: usize,
        now: Instant,
    ) -> Advance {
        if self.sweep_at <= Some(now) {
            self.positions
                .retain(|_, position| now < position.read_at + READER_IDLE_TIME);
            self.sweep_at = Some(now + READER_IDLE_TIME / 4);
        }

        let previous = self.positions.remove(&(folder, from));
        if self.positions.len() >= READERS_MAX {
            return Advance::default();
        }

        let first_read = Position {
            chunk: block.chunk,
            from,
            blocks_ahead: 0,
            read_at: now,
        };
        let position = self
            .positions
            .entry((folder, block.up_to))
            .or_insert(first_read);
        position.read_at = now;

        let wanted = match &previous {
            Some(previous) => (previous.blocks_ahead * 2).clamp(BLOCKS_AHEAD_MIN, BLOCKS_AHEAD_MAX),
            None if position.blocks_ahead == 0 && from > position.from => BLOCKS_AHEAD_MIN,
            None => return Advance::default(),
        };
        position.blocks_ahead = wanted;

        Advance {
            finished: previous.map(|previous| previous.chunk),
            blocks_ahead: wanted.min(blocks_max / self.positions.len()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::ids::{ClusterId, PartitionIndex, TopicId};
    use raftline_proto::manifest::{ObjectId, ObjectKind, Revision};
    use raftline_proto::time::Timestamp;

    /// Reads from a partition whose blocks have ten offsets each, and returns the blocks to read ahead.
    fn read(readers: &mut Readers, partition: u32, from: u64, now: Instant) -> usize {
        let folder = Folder {
            topic: TopicId(1),
            partition: PartitionIndex(partition),
        };
        let object = ObjectId {
            cluster: ClusterId(1),
            revision: Revision::default(),
            nonce: from / 10,
            kind: ObjectKind::Batches,
        };
        let block = Block {
            chunk: Chunk {
                object,
                position: 0,
                bytes: 1,
                checksum: 0,
            },
            up_to: Offset(from / 10 * 10 + 10),
            max_timestamp: Timestamp(0),
        };
        readers
            .advance((folder, Offset(from)), block, 20, now)
            .blocks_ahead
    }

    #[test]
    fn read_ahead_grows_only_while_a_reader_advances() {
        let mut readers = Readers::default();
        let now = Instant::now();
        let ahead = [0, 0, 5, 7, 10, 20, 30, 500].map(|from| read(&mut readers, 0, from, now));
        assert_eq!(ahead, [0, 0, 4, 0, 8, 16, 20, 0]);
    }

    #[test]
    fn many_readers_get_no_read_ahead_until_they_leave() {
        let mut readers = Readers::default();
        let now = Instant::now();
        for partition in 0..30 {
            read(&mut readers, partition, 0, now);
        }

        assert_eq!(read(&mut readers, 0, 10, now + READER_IDLE_TIME / 2), 0);
        assert_eq!(read(&mut readers, 0, 20, now + READER_IDLE_TIME), 8);
    }
}
