//! Checks long runs for leaks. Once per virtual second, it compares each node's queues, open files and disk usage with
//! bounds that do not depend on the length of the run.

use std::time::Duration;

use super::{Step, World};
use crate::facts::Fact;
use crate::marks::Mark;

/// The interval between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The number of queue entries allowed per client request. A request can be in three collections at once. It also stays
/// there until its deadline, so the copies that a client resends after timeouts add up.
const SLOTS_PER_REQUEST: u64 = 3 * 4;

/// The number of uncommitted entries allowed on a leader for each batch that a client has in flight. It exceeds one
/// because a leader that is cut off keeps appending.
const PENDING_PER_BATCH: u64 = 16;

/// The number of timers allowed per Raft group. The same limit applies to its pending I/O jobs.
const PLANS_PER_GROUP: u64 = 12;

/// The number of deleted files that may still be open per Raft group. These are a log's most recently deleted segments.
const UNLINKED_PER_GROUP: u64 = 8;

/// The number of segments that a log may have beyond its retention limit. It covers the active segment, preallocated
/// ones, and expired ones whose files are not yet removed.
const SEGMENTS_SPARE: u64 = 8;

/// The disk space allowed for the metadata log and the files of Raft terms and votes.
const OTHER_BYTES: u64 = 1 << 20;

impl World {
    /// Schedules the next check, if this is a long run.
    pub(super) fn schedule_growth_check(&mut self) {
        if self.plan.is_watched {
            let at = self.heap.now() + CHECK_INTERVAL;
            self.heap.push(at, Step::Growth);
        }
    }

    /// Reports each node's current resource usage to the checkers.
    pub(super) fn check_growth(&mut self) {
        if self.faults_ended_at.is_some() {
            return;
        }

        self.schedule_growth_check();
        self.mark(Mark::GrowthWatched);
        let groups = u64::from(self.plan.topics.iter().sum::<u32>()) + 1;
        let requests = self.clients().len() as u64 * (self.plan.load.window + 1);
        let bytes = self.bytes_max();

        for node in self.nodes.values() {
            let Some(process) = &node.process else {
                continue;
            };

            let life = process.life;
            let mut fill = |what, level: usize, bound| {
                self.judge.fact(&Fact::QueueLevel {
                    life,
                    what,
                    level: level as u64,
                    bound,
                });
            };

            for unit in &process.shards {
                let held = unit.shard.footprint();
                fill(
                    "requests that a shard",
                    held.requests,
                    requests * SLOTS_PER_REQUEST,
                );
                fill(
                    "entries to be applied that a shard",
                    held.entries,
                    requests * PENDING_PER_BATCH,
                );

                fill("plans that a shard", held.timers, groups * PLANS_PER_GROUP);
                fill(
                    "work that an executor",
                    unit.executor.waiting(),
                    groups * PLANS_PER_GROUP,
                );
            }

            fill(
                "peers that the heartbeat monitor waits for",
                process.heartbeat.waiting(),
                u64::from(self.plan.nodes),
            );

            let nameless = node.disk.descriptors().saturating_sub(node.disk.files());
            fill(
                "open files without a name",
                nameless,
                groups * UNLINKED_PER_GROUP,
            );

            let used = usize::try_from(node.disk.used_bytes()).expect("it is in memory");
            fill("bytes on the disk", used, bytes);
        }
    }

    fn bytes_max(&self) -> u64 {
        let keeps = (1..)
            .map(raftline_proto::ids::TopicId)
            .map(|topic| self.plan.upkeep.retention(topic).0);
        let partitions = self
            .plan
            .topics
            .iter()
            .zip(keeps)
            .map(|(partitions, keeps)| {
                let keeps = keeps.expect("a watched run keeps so many bytes of each topic");
                u64::from(*partitions) * (keeps + SEGMENTS_SPARE * self.plan.segment_bytes)
            });

        partitions.sum::<u64>() + OTHER_BYTES
    }
}
