//! Reports `read_committed` fetches to the checkers, and reads every replica in that mode at the end of a run.

use std::collections::BTreeMap;
use std::time::Duration;

use raftline_executor::payload::{FetchedBatches, OutReply};
use raftline_proto::ids::{GroupId, Offset};
use raftline_proto::transactions::Isolation;
use raftline_shard::types::{Event, FetchRequest, ServedBy};

use super::World;
use super::log_view::served;
use super::requests::{FetchInfo, RequestInfo, Requester};
use crate::clients::aborted_filter;
use crate::facts::{Fact, Life};
use crate::marks::Mark;

/// The next offset to read from each replica whose final read is unfinished.
pub(super) type FinalReads = BTreeMap<(Life, GroupId), Offset>;

impl World {
    /// Filters the response to a `read_committed` fetch as a client would, and reports the result.
    pub(super) fn report_committed_read(
        &mut self,
        life: Life,
        asked: FetchInfo,
        fetched: &FetchedBatches,
    ) {
        let group = asked.group;
        let last_stable_offset = fetched.last_stable_offset;
        let batches = match aborted_filter::filter(fetched) {
            Ok(batches) => batches,
            Err(error) => {
                return self.judge.fact(&Fact::Failed {
                    life,
                    group,
                    reason: &error.to_string(),
                });
            }
        };

        if fetched.aborted.iter().any(|range| range.first < asked.from) {
            self.mark(Mark::FetchInsideAborted);
        }
        if !fetched.aborted.is_empty() && batches.iter().all(|batch| !batch.is_visible) {
            self.mark(Mark::FetchOnlyAborted);
        }

        let start_offset = fetched.start_offset;
        self.judge.fact(&Fact::ReadCommitted {
            life,
            group,
            start_offset,
            last_stable_offset,
            batches: &batches,
        });
    }

    /// Reads all stable records of every replica. The checkers compare each response with the committed log, so all
    /// replicas must show the same records.
    pub(super) fn read_every_replica(&mut self) {
        if !self.plan.has_markers() {
            return;
        }

        let replicas = self
            .views
            .iter()
            .filter(|((_, group), _)| self.users.served.contains(group));
        self.final_reads = replicas
            .map(|((_, group), view)| ((view.life, *group), Offset::ZERO))
            .collect();

        for _ in 0..FINAL_READS_MAX {
            let ledger = self.judge.checks.ledger();
            self.final_reads.retain(|(life, group), next| {
                *next < ledger.stable_offset(*group, Offset::ZERO)
                    && self.views.contains_key(&(life.node, *group))
            });

            if self.final_reads.is_empty() || self.judge.violation.is_some() {
                return;
            }

            for ((life, group), from) in self.final_reads.clone() {
                self.fetch_from_replica(life, group, from);
            }
            self.advance(FINAL_READ_INTERVAL);
        }

        let what = format!(
            "read_committed readers of these replicas are stuck: {:?}",
            self.final_reads
        );
        self.judge.fact(&Fact::NotLive { what: &what });
    }

    /// Advances a replica's final read past the batches in `reply`.
    pub(super) fn on_final_read(&mut self, life: Life, group: GroupId, reply: &OutReply) {
        let OutReply::Fetched(fetched) = reply else {
            return;
        };
        let last = served(fetched)
            .ok()
            .and_then(|batches| batches.last().copied());
        let reached = last.map(|last| last.base_offset + u64::from(last.offset_count));
        if let Some((next, reached)) = self.final_reads.get_mut(&(life, group)).zip(reached) {
            *next = reached.max(*next);
        }
    }

    fn fetch_from_replica(&mut self, life: Life, group: GroupId, from: Offset) {
        let Some((now, replica)) =
            self.clocks(life)
                .zip(self.describe(life, self.shard_of(group), group))
        else {
            return;
        };

        // A follower rejects a fetch below its log start without naming that offset.
        let mut from = from.max(replica.start_offset);
        if replica.leader != Some(life.node) {
            // Only the leader reads the bucket.
            from = from.max(self.judge.checks.ledger().local_start(group));
        }

        self.final_reads.insert((life, group), from);

        let request = self.next_request();
        let served_by = ServedBy::AnyReplica;
        let isolation = Isolation::ReadCommitted;
        let asked = RequestInfo::Fetch(FetchInfo {
            group,
            from,
            served_by,
            isolation,
        });
        self.add_pending(request, Requester::FinalRead(group), life, asked);

        let fetch = FetchRequest {
            request,
            group,
            from,
            bytes_min: 0,
            bytes_max: self.rng.between(4 << 10, 64 << 10),
            deadline: now.monotonic,
            served_by,
            isolation,
            known_term: None,
            known_offsets: None,
        };

        self.deliver(life.node, self.shard_of(group), Event::Fetch(fetch));
    }
}

/// The most fetches that the final read of one replica may take.
const FINAL_READS_MAX: u32 = 200;
const FINAL_READ_INTERVAL: Duration = Duration::from_millis(25);
