//! Counts the idempotent producers in the partitions that a shard leads, and forgets the idle ones at the limit.
//!
//! Followers' producers are not counted. Only their leader can forget them, so they could block this shard for ever.

use super::Shard;
use crate::limits::{MANY_PRODUCERS_LEVEL, PRODUCER_SWEEP_INTERVAL};
use crate::partition::producer_expiry::SweepScope;
use crate::replica::Replica;
use crate::types::Effect;
use alloc::vec::Vec;
use raftline_proto::time::{Monotonic, Now};

/// The number of idempotent producers that a shard leads.
#[derive(Debug, Default)]
pub(crate) struct ProducerCount {
    /// The sum of the partitions' `counted_producers`. It includes deleted partitions until the next sweep.
    pub total: usize,
    next_sweep: Monotonic,
}

impl ProducerCount {
    /// Updates the count for one replica.
    #[inline]
    pub fn update(&mut self, replica: &mut Replica) {
        let leads = replica.group.leading.is_some();
        let Some(partition) = replica.kind.partition_mut() else {
            return;
        };

        let count = if leads {
            partition.producers.committed_states().len()
        } else {
            0
        };
        self.total =
            self.total + count - core::mem::replace(&mut partition.counted_producers, count);
    }
}

impl Shard {
    /// Forgets all idle producers of the partitions that this shard leads, if they have too many.
    #[inline]
    pub(super) fn limit_producers<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        let count = &self.producer_count;
        if count.total >= self.config.producers_max && now.monotonic >= count.next_sweep {
            self.sweep_producers(now, effects);
        }
    }

    fn sweep_producers<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        let ids: Vec<_> = self.groups.keys().copied().collect();
        let mut due = Vec::new();
        let mut total = 0;

        for id in ids {
            let replica = self.groups.get_mut(&id);
            let Some(partition) = replica.and_then(|replica| replica.kind.partition_mut()) else {
                continue;
            };

            total += partition.counted_producers;
            if partition.counted_producers > 0
                && partition.is_sweep_due(SweepScope::All, now.monotonic)
            {
                due.push(id);
            }
        }

        self.producer_count = ProducerCount {
            total,
            next_sweep: now.monotonic + PRODUCER_SWEEP_INTERVAL,
        };
        if total < self.config.producers_max || self.image.feature_level < MANY_PRODUCERS_LEVEL {
            return;
        }

        for id in due {
            self.with_partition(now, id, effects, |partition, context| {
                // If the proposal fails, the next sweep retries it.
                let _ = partition.sweep_producers(SweepScope::All, context);
            });
        }
    }
}
