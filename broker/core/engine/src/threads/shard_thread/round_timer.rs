//! Times a shard's running sync rounds, for everything that reacts to the disk's speed: the detection of a hung disk, the
//! produce window, the overlap of rounds and the metrics.

use raftline_common::log_fields::milliseconds;
use raftline_executor::SyncRound;
use raftline_proto::time::Monotonic;
use raftline_storage::RealDisk;

use super::ShardLinks;
use crate::limits;
use crate::view::overlap::SyncLoad;

/// The start times of one shard's sync rounds.
#[derive(Debug, Default)]
pub(super) struct RoundTimer {
    /// The rounds whose fsyncs are running, oldest first.
    running: Vec<TimedRound>,
    latest_start: Monotonic,
    /// The time from which another round may overlap the running ones.
    pub(super) next_overlap: Option<Monotonic>,
}

#[derive(Debug)]
struct TimedRound {
    number: u64,
    began: Monotonic,
    bytes: u64,
    load: SyncLoad,
}

impl RoundTimer {
    pub(super) fn begin(
        &mut self,
        links: &ShardLinks,
        round: &SyncRound<RealDisk>,
        now: Monotonic,
    ) {
        let is_large = |round: &TimedRound| round.bytes >= limits::LARGE_ROUND_BYTES;
        let load = if self.running.is_empty() {
            links.busy.begin_sync(links.shard, now);
            SyncLoad::Nothing
        } else if self.running.iter().any(is_large) {
            SyncLoad::LargeRound
        } else {
            SyncLoad::SmallRounds
        };

        let bytes = round.bytes();
        self.latest_start = now;
        self.running.push(TimedRound {
            number: round.number(),
            began: now,
            bytes,
            load,
        });

        let view = &links.view;
        view.window.round_begun(bytes);
        view.counts.synced_files.add(round.files());
        view.counts.journaled_appends.add(round.journaled());

        let mut overlap = view.overlap.lock();
        overlap.charge(now, round.files());
        self.next_overlap = overlap.next_round(now, now);
    }

    pub(super) fn end(&mut self, links: &ShardLinks, round: &SyncRound<RealDisk>, now: Monotonic) {
        let nth = self
            .running
            .iter()
            .position(|timed| timed.number == round.number())
            .expect("the round has begun");
        let timed = self.running.remove(nth);
        let took = now.since(timed.began);

        links.busy.end_sync(links.shard, now);
        if let Some(oldest) = self.running.first() {
            links.busy.begin_sync(links.shard, oldest.began);
        }

        let view = &links.view;
        view.counts.syncs.add(took);

        let mut overlap = view.overlap.lock();
        if round.is_one_sync() && timed.bytes < limits::LARGE_ROUND_BYTES {
            overlap.measure(now, took, timed.load);
        }
        self.next_overlap = overlap.next_round(now, self.latest_start);
        drop(overlap);

        let rounds_overlap = self.next_overlap.is_some();
        view.window
            .round_done(now, timed.bytes, took, rounds_overlap);

        if took >= limits::SLOW_SYNC {
            tracing::warn!(
                shard = links.shard,
                took = %milliseconds(took),
                "an fsync was slow: check the disk"
            );
            view.note_slow_sync(took, now);
        }
    }
}
