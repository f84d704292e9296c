//! The number of bulk connections to a peer, and the connection that each Raft group uses.

use crate::limits::{PEER_BULK_CONNECTIONS_MAX, PEER_BULK_CONNECTIONS_SHARED};
use raftline_proto::ids::GroupId;

/// The assignment of Raft groups to a peer's bulk connections. It changes only while all of them are closed, so that
/// each group's messages stay in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BulkRouting {
    /// The number of bulk connections, at least 1.
    pub(crate) connections: u8,
    /// The number of this broker's shards, at least 1.
    pub(crate) shards: usize,
}

impl BulkRouting {
    /// The routing that sends everything on the first connection.
    pub(crate) const SINGLE: Self = Self {
        connections: 1,
        shards: 1,
    };

    /// Returns the number of the group's connection, from 0.
    ///
    /// Each shard gets an equal, contiguous share of the connections. With at least as many shards as connections, a
    /// shard's turn therefore writes to one connection, or to two if its share spans a boundary.
    pub(crate) fn connection_of(self, group: GroupId) -> u8 {
        let connections = u64::from(self.connections);
        let shards = self.shards as u64;
        let shard = group.0 % shards;

        // Leaders are placed round robin by group id. With `group % connections`, each of four brokers would send all
        // its groups on one connection.
        let hash = group.0.wrapping_mul(FIBONACCI_MULTIPLIER) >> 32;
        let place_in_share = (hash * connections) >> 32;

        let number = (shard * connections + place_in_share) / shards;
        u8::try_from(number).expect("smaller than the number of connections")
    }
}

/// Returns how many bulk connections a broker with `threads` network threads opens to each of its `peers`. Each
/// connection is worth two threads, because the broker also receives entries and serves clients.
pub(crate) fn connection_count(threads: usize, peers: usize) -> u8 {
    let share = PEER_BULK_CONNECTIONS_SHARED / peers.max(1);
    let count = u8::try_from(share.min(threads / 2)).unwrap_or(u8::MAX);
    count.clamp(1, PEER_BULK_CONNECTIONS_MAX)
}

/// 2^64 divided by the golden ratio. The high bits of its multiples spread evenly.
const FIBONACCI_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// Returns the connections that 64 groups use, whose ids start at `first` and lie `step` apart.
    fn used(routing: BulkRouting, first: u64, step: u64) -> BTreeSet<u8> {
        (0..64)
            .map(|ordinal| routing.connection_of(GroupId(first + ordinal * step)))
            .collect()
    }

    #[test]
    fn the_count_grows_with_the_threads_and_shrinks_in_a_large_cluster() {
        let by_threads = [1, 2, 3, 4, 6, 8, 1024].map(|threads| connection_count(threads, 2));
        assert_eq!(by_threads, [1, 1, 1, 2, 3, 4, 4]);

        let by_peers = [0, 8, 9, 16, 17, 1000].map(|peers| connection_count(64, peers));
        assert_eq!(by_peers, [4, 4, 3, 2, 1, 1]);
    }

    #[test]
    fn a_shard_uses_few_connections_and_all_shards_use_all() {
        for connections in 1..=PEER_BULK_CONNECTIONS_MAX {
            for shards in 1..=20 {
                let routing = BulkRouting {
                    connections,
                    shards,
                };
                let all: BTreeSet<u8> = (0..connections).collect();
                assert_eq!(used(routing, 0, 1), all, "{routing:?}");

                let count = usize::from(connections);
                let used_max = if shards.is_multiple_of(count) {
                    1
                } else {
                    count.div_ceil(shards) + 1
                };
                for shard in 0..shards {
                    let of_shard = used(routing, shard as u64, shards as u64);
                    assert!(of_shard.len() <= used_max, "{routing:?}: {of_shard:?}");
                }
            }
        }
    }

    #[test]
    fn the_groups_that_one_broker_leads_use_all_connections() {
        for shards in [1, 16] {
            let routing = BulkRouting {
                connections: 4,
                shards,
            };
            for brokers in 2..=7 {
                assert_eq!(used(routing, 1, brokers).len(), 4, "{brokers}: {routing:?}");
            }
        }
    }
}
