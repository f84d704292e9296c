//! Schedules compaction jobs. A job runs after a random delay, and its output replaces the log's segments after a
//! second delay. The checkers then receive every record of the compacted log.

use std::time::Duration;

use raftline_executor::CompactionJob;
use raftline_proto::ids::{GroupId, Index};
use raftline_proto::transactions::BatchRole;
use raftline_storage::SimDisk;

use super::log_view::held;
use super::{CompactionWork, Step, World};
use crate::facts::{Fact, Life, Rule};
use crate::marks::Mark;
use crate::trace::Place;

impl World {
    pub(super) fn start_compaction(
        &mut self,
        life: Life,
        shard: usize,
        job: CompactionJob<SimDisk>,
    ) {
        self.schedule_compaction(life, shard, CompactionWork::Begun(job));
    }

    /// Schedules a compaction job, or the installation of its output, after a random delay. The delay lets crashes and
    /// other events occur while the output files exist but have not replaced the segments.
    fn schedule_compaction(&mut self, life: Life, shard: usize, work: CompactionWork) {
        let longest = if self.rng.coin() {
            Duration::from_millis(3)
        } else {
            Duration::from_millis(150)
        };
        let at = self.heap.now() + self.rng.span(Duration::from_micros(10), longest);

        self.heap.push(
            at,
            Step::Compact {
                life,
                shard,
                work: Box::new(work),
            },
        );
    }

    pub(super) fn compact(&mut self, life: Life, shard: usize, work: CompactionWork) {
        let now = self.heap.now();
        let Some(node) = self
            .nodes
            .get_mut(&life.node)
            .filter(|node| node.life() == Some(life))
        else {
            return;
        };

        if node.paused_until > now {
            let resumed = node.paused_until;
            self.heap.push(
                resumed,
                Step::Compact {
                    life,
                    shard,
                    work: Box::new(work),
                },
            );

            return;
        }

        match work {
            CompactionWork::Begun(job) => {
                let group = job.group();
                self.trace(
                    Place::at(life.node, group),
                    "compacts",
                    group.0,
                    String::new,
                );
                self.schedule_compaction(life, shard, CompactionWork::Done(job.run(0)));
            }
            CompactionWork::Done(done) => {
                let group = done.group();
                self.with_port(life, shard, |unit, port, answers| {
                    unit.executor.compaction_done(done, port, answers);
                });
                self.schedule_turn(life, shard);
                self.report_contents(life, shard, group);
            }
        }
    }

    /// Reports all records of a replica to the checkers.
    pub(super) fn report_contents(&mut self, life: Life, shard: usize, group: GroupId) {
        if self.is_witness(life.node, group) {
            return;
        }

        let committed = self
            .views
            .get(&(life.node, group))
            .map_or(Index::ZERO, |view| view.commit);

        let Some(unit) = self
            .nodes
            .get_mut(&life.node)
            .and_then(|node| node.unit(life, shard))
        else {
            return;
        };

        let Some(log) = unit.executor.log(group) else {
            return;
        };

        let facts = log.compaction_extent();
        let clean = Rule {
            through: facts.clean_through,
            tombstones_before: facts.tombstones_before,
        };
        let start = log.start().1;

        let records = match held(log) {
            Ok(records) => records,
            Err(reason) => {
                self.unreadable(life, group, &reason);
                return;
            }
        };

        if clean.through > Index::ZERO {
            self.mark(Mark::Compacted);
        }
        if clean.tombstones_before.0 > 0 {
            self.mark(Mark::TombstonesDropped);
        }

        let ledger = self.judge.checks.ledger();
        let compacted = ledger
            .entries(group)
            .iter()
            .map(|it| &it.digest)
            .take_while(|it| it.id().index <= clean.through);

        for entry in compacted.filter(|it| {
            it.header.base_offset >= start && !records.contains_key(&it.header.base_offset)
        }) {
            match entry.role {
                BatchRole::Marker(_) => self.judge.marks.hit(Mark::MarkerCompacted),
                BatchRole::Transactional
                    if ledger
                        .transactions(group)
                        .is_aborted(entry.header.base_offset) =>
                {
                    self.judge.marks.hit(Mark::AbortedCompacted);
                }
                BatchRole::Transactional | BatchRole::Plain => {}
            }
        }

        let digest = clean.through.0 ^ clean.tombstones_before.0 << 32;
        self.trace(Place::at(life.node, group), "compacted", digest, || {
            format!(
                "{} records from {start} on, compacted by {clean:?}",
                records.len()
            )
        });

        self.judge.fact(&Fact::Contents {
            life,
            group,
            start,
            clean,
            committed,
            records: &records,
        });
    }

    /// Returns a description of a replica that has not yet applied its partition's latest compaction command, if there
    /// is one.
    pub(super) fn uncompacted(&mut self) -> Option<String> {
        for group in self.judge.checks.ledger().groups().collect::<Vec<_>>() {
            let rule = self.judge.checks.ledger().rule(group);
            let shard = self.shard_of(group);
            for node in self.nodes.values() {
                let process = node.process.as_ref();
                let log =
                    process.and_then(|process| process.shards.get(shard)?.executor.log(group));
                let Some(facts) = log.map(raftline_storage::Log::compaction_extent) else {
                    continue;
                };

                let done = (facts.clean_through, facts.tombstones_before);
                // A range that was trimmed needs no compaction.
                let trimmed = log.is_some_and(|log| log.start().0.index >= rule.through);
                if !trimmed && (done.0 < rule.through || done.1 < rule.tombstones_before) {
                    return Some(format!(
                        "node {} compacted group {group} by {done:?}, not by {rule:?}",
                        node.id
                    ));
                }
            }
        }

        None
    }
}
