//! The default partitioning. Keys are hashed with murmur2, as in Kafka's clients. Keyless records go to one partition
//! until it has received a fixed number of bytes, and then to the next.

use crate::limits::STICKY_BYTES;
use raftline_proto::ids::PartitionIndex;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

/// Returns the partition that Kafka's default partitioner chooses for a key.
///
/// # Panics
/// If `partitions` is 0: a topic has at least one.
#[must_use]
pub fn partition_of_key(key: &[u8], partitions: u32) -> PartitionIndex {
    assert!(partitions > 0, "a topic has at least one partition");
    PartitionIndex((murmur2(key) & 0x7fff_ffff) % partitions)
}

/// Murmur2 with Kafka's seed (`org.apache.kafka.common.utils.Utils.murmur2`).
#[must_use]
pub fn murmur2(data: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    const MULTIPLIER: u32 = 0x5bd1_e995;

    // Kafka's lengths are Java ints, so a longer key has no Kafka hash to match.
    let length = u32::try_from(data.len() & 0xffff_ffff).unwrap_or(u32::MAX);
    let mut hash = SEED ^ length;
    let (words, tail) = data.as_chunks::<4>();
    for word in words {
        let mut k = u32::from_le_bytes(*word).wrapping_mul(MULTIPLIER);
        k ^= k >> 24;
        hash = hash.wrapping_mul(MULTIPLIER) ^ k.wrapping_mul(MULTIPLIER);
    }

    if !tail.is_empty() {
        for (position, byte) in tail.iter().enumerate() {
            hash ^= u32::from(*byte) << (8 * position);
        }
        hash = hash.wrapping_mul(MULTIPLIER);
    }

    hash ^= hash >> 13;
    hash = hash.wrapping_mul(MULTIPLIER);
    hash ^ (hash >> 15)
}

/// The partitioner for keyless records. It stays on one partition for `STICKY_BYTES`, which yields a few full batches
/// instead of many small ones (KIP-794).
#[derive(Debug, Default)]
pub(crate) struct StickyPartitioner {
    current: AtomicU32,
    given_bytes: AtomicUsize,
}

impl StickyPartitioner {
    /// Starts at `partition`. Callers choose it at random, so that short-lived producers spread their records.
    pub(crate) fn starting_at(partition: u32) -> Self {
        Self {
            current: AtomicU32::new(partition),
            given_bytes: AtomicUsize::new(0),
        }
    }

    /// Returns the partition for a keyless record whose size is `bytes`. Skips partitions for which `usable` is false
    /// because they have no leader, unless that is true of all partitions.
    pub(crate) fn next(
        &self,
        bytes: usize,
        partitions: u32,
        usable: impl Fn(u32) -> bool,
    ) -> PartitionIndex {
        let current = self.current.load(Ordering::Relaxed) % partitions;
        let given_bytes = self.given_bytes.fetch_add(bytes, Ordering::Relaxed);
        if given_bytes < STICKY_BYTES && usable(current) {
            return PartitionIndex(current);
        }

        let following = (1..=partitions).map(|step| (current + step) % partitions);
        let next = following.clone().find(|partition| usable(*partition));
        let next = next.unwrap_or((current + 1) % partitions);
        self.current.store(next, Ordering::Relaxed);
        self.given_bytes.store(bytes, Ordering::Relaxed);
        PartitionIndex(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The test vectors are from Kafka's `UtilsTest.testMurmur2`.
    #[test]
    fn murmur2_agrees_with_kafka() {
        let known: [(&[u8], i32); 7] = [
            (b"21", -973_932_308),
            (b"foobar", -790_332_482),
            (b"a-little-bit-long-string", -985_981_536),
            (b"a-little-bit-longer-string", -1_486_304_829),
            (
                b"lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8",
                -58_897_971,
            ),
            (b"abc", 479_470_107),
            (b"", 275_646_681),
        ];

        for (key, expected) in known {
            assert_eq!(
                murmur2(key).cast_signed(),
                expected,
                "{}",
                String::from_utf8_lossy(key)
            );
        }
    }

    #[test]
    fn keys_map_to_the_same_partitions_as_in_kafka() {
        // toPositive(hash) % partitions, from the known hashes above.
        assert_eq!(
            partition_of_key(b"21", 10),
            PartitionIndex(1_173_551_340 % 10)
        );
        assert_eq!(partition_of_key(b"abc", 3), PartitionIndex(479_470_107 % 3));
    }

    #[test]
    fn sticky_partitioner_switches_after_enough_bytes() {
        let turns = StickyPartitioner::default();
        let first = turns.next(STICKY_BYTES, 3, |_| true);
        let second = turns.next(1, 3, |_| true);
        let still = turns.next(STICKY_BYTES, 3, |_| true);
        let third = turns.next(1, 3, |_| true);
        assert_eq!([first.0, second.0, still.0, third.0], [0, 1, 1, 2]);
    }

    #[test]
    fn sticky_partitioner_skips_partitions_without_a_leader() {
        let turns = StickyPartitioner::default();
        assert_eq!(
            turns.next(1, 3, |partition| partition == 2),
            PartitionIndex(2)
        );
        assert_eq!(
            turns.next(1, 3, |_| false),
            PartitionIndex(0),
            "rotates even if none has a leader"
        );
    }
}
