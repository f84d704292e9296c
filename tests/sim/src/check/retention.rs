//! Checks that retention and deletion never remove records early. To trim a log is to delete its oldest entries.
//!
//! - A log is trimmed only as far as a committed command allows, whether a client or retention caused that command.
//! - A leader that proposes a trim keeps at least `retention.bytes`. No record is removed that is younger than
//!   `retention.ms`, measured by the simulator's clock and not a node's.
//! - Trimmed entries are committed, and their producer state is in a later committed snapshot (docs/decisions/0008).
//! - A log starts at a point to which some replica was trimmed. This is checked when a lagging replica restarts at its
//!   leader's log start, and for every log at the end of the run.
//! - A consumer is never told to skip records that were not deleted, and no log outgrows its size bound.

use std::collections::{BTreeMap, BTreeSet};

use raftline_proto::command::TrimReason;
use raftline_proto::ids::{EntryId, GroupId, Index, Offset};

use super::{Check, Ledger};
use crate::facts::{CommandFact, Digest, Fact, QueryResult};

#[derive(Debug, Default)]
pub(super) struct RetentionSafety {
    groups: BTreeMap<GroupId, RetentionState>,
}

/// The retention settings of one partition, and how far its log has been deleted.
#[derive(Debug, Default)]
struct RetentionState {
    /// The topic's `retention.bytes`, if it is set.
    bytes: Option<u64>,
    /// The topic's `retention.ms`, if it is set.
    age_ms: Option<i64>,
    /// The offset below which a committed command allows records to be deleted.
    deleted: Offset,
    /// Every point up to which some replica has deleted the start of its log, given as the last deleted entry.
    starts: BTreeSet<EntryId>,
    /// The index of the first committed entry that an idempotent producer wrote.
    first_stamped: Option<Index>,
    /// The index of the latest entry that holds a snapshot of the idempotent producers' state.
    snapshot: Option<Index>,
}

impl Check for RetentionSafety {
    fn name(&self) -> &'static str {
        "no record goes before its time"
    }

    fn observe(&mut self, fact: &Fact<'_>, ledger: &Ledger) -> Result<(), String> {
        match fact {
            Fact::RetentionSet {
                group,
                bytes,
                age_ms,
            } => {
                let known = self.groups.entry(*group).or_default();
                known.bytes = *bytes;
                known.age_ms = *age_ms;
                Ok(())
            }
            Fact::TrimProposed {
                life,
                group,
                below,
                reason,
                left_bytes,
                newest_age_ms,
            } => {
                let known = self.groups.entry(*group).or_default();
                known.decided(*reason, *left_bytes, *newest_age_ms).map_err(|why| {
                    format!("{life} has group {group} let go of what is below {below}, by {reason}: {why}")
                })
            }
            Fact::FinalAge { life, group, left } => {
                match self.groups.get(group).and_then(|known| known.age_ms) {
                    Some(age_ms) if *left > 0 => Err(format!(
                        "{life} ends with {left} offsets of group {group}, all older than {age_ms} ms"
                    )),
                    Some(_) | None => Ok(()),
                }
            }
            Fact::FirstCommitted { group, entries, .. } => {
                let known = self.groups.entry(*group).or_default();
                for entry in entries.iter() {
                    known.committed(entry);
                }
                Ok(())
            }
            Fact::OpenedAt { group, start, .. } if self.check_start(*group, *start).is_ok() => {
                Ok(())
            }
            // An unknown start means that the replica was trimmed just before its process died.
            Fact::Trimmed {
                life,
                group,
                start,
                start_offset,
            }
            | Fact::OpenedAt {
                life,
                group,
                start,
                start_offset,
            } => {
                let committed = ledger
                    .get(*group, start.index)
                    .map(|entry| entry.digest.id());
                let known = self.groups.entry(*group).or_default();
                let local_start = ledger.local_start(*group);
                known.check_trim((*start, *start_offset), committed, local_start).map_err(|why| {
                    format!(
                        "{life} let go of group {group} up to offset {start_offset}, entry {start}: {why}"
                    )
                })
            }
            Fact::Reset { life, group, start } => self
                .check_start(*group, *start)
                .map_err(|why| format!("{life} began group {group} anew {why}")),
            Fact::Final {
                life,
                group,
                log_start,
                ..
            } => self
                .check_start(*group, *log_start)
                .map_err(|why| format!("{life} ends with group {group} {why}")),
            Fact::OffsetReturned {
                life,
                group,
                answer: QueryResult::Start(start_offset),
                ..
            }
            | Fact::BelowStart {
                life,
                group,
                start_offset,
            }
            | Fact::FinalStart {
                life,
                group,
                start_offset,
            } => {
                let known = self.groups.entry(*group).or_default();
                let gone = known.deleted;
                if *start_offset > gone {
                    return Err(format!(
                        "{life} shows group {group} from offset {start_offset} on; only what is below {gone} has gone"
                    ));
                }
                Ok(())
            }
            Fact::FinalBytes {
                life,
                group,
                bytes,
                unsettled_bytes_max,
            } => match self.groups.get(group).and_then(|known| known.bytes) {
                Some(kept) if *bytes >= kept + unsettled_bytes_max => Err(format!(
                    "{life} ends with {bytes} bytes of group {group}, which keeps {kept}"
                )),
                Some(_) | None => Ok(()),
            },
            _ => Ok(()),
        }
    }
}

impl RetentionSafety {
    fn check_start(&self, group: GroupId, start: EntryId) -> Result<(), String> {
        let is_known = self
            .groups
            .get(&group)
            .is_some_and(|known| known.starts.contains(&start));
        if start == EntryId::ZERO || is_known {
            Ok(())
        } else {
            Err(format!("after {start}, where no log let go"))
        }
    }
}

impl RetentionState {
    fn committed(&mut self, entry: &Digest) {
        let index = entry.id().index;
        if entry.producer.is_some() {
            self.first_stamped.get_or_insert(index);
        }
        match entry.told {
            Some(CommandFact::DeleteBelow(offset)) => self.deleted = self.deleted.max(offset),
            Some(CommandFact::Producers) => self.snapshot = Some(index),
            Some(CommandFact::Link(_)) | None => {}
        }
    }

    /// Checks a leader's proposal to delete the start of its log against the topic's retention settings.
    fn decided(
        &self,
        reason: TrimReason,
        left_bytes: u64,
        newest_age_ms: Option<i64>,
    ) -> Result<(), String> {
        match reason {
            TrimReason::Asked => Ok(()),
            TrimReason::Size if self.bytes.is_some_and(|kept| left_bytes >= kept) => Ok(()),
            TrimReason::Size => Err(format!(
                "{left_bytes} bytes are left, where {:?} are kept",
                self.bytes
            )),
            TrimReason::Age => match (self.age_ms, newest_age_ms) {
                (Some(kept), Some(newest)) if newest >= kept - CLOCKS_DIFFER_MS => Ok(()),
                // A record can carry the time of a broker whose clock was days behind.
                (None, Some(newest)) if newest >= DEFAULT_RETENTION_MS => Ok(()),
                (kept, newest) => Err(format!(
                    "the newest is {newest:?} ms old, where {kept:?} ms are kept"
                )),
            },
        }
    }

    fn check_trim(
        &mut self,
        (start, start_offset): (EntryId, Offset),
        committed: Option<EntryId>,
        local_start: Offset,
    ) -> Result<(), String> {
        if committed != Some(start) {
            return Err(format!("committed there is {committed:?}"));
        }
        if start_offset > self.deleted.max(local_start) {
            return Err(format!("deleted is what is below {}", self.deleted));
        }

        let says_something = self.first_stamped.is_some_and(|first| first <= start.index);
        if says_something && self.snapshot.is_none_or(|snapshot| snapshot <= start.index) {
            return Err(format!(
                "the last snapshot of the producers is entry {:?}",
                self.snapshot
            ));
        }

        self.starts.insert(start);
        Ok(())
    }
}

/// The `retention.ms` of a topic that sets none: seven days.
const DEFAULT_RETENTION_MS: i64 = 7 * 24 * 3_600_000;

/// The largest clock error, in milliseconds, that the check of time-based retention tolerates.
const CLOCKS_DIFFER_MS: i64 = 300;

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use raftline_proto::ids::Term;

    const KEEPS: Fact<'static> = Fact::RetentionSet {
        group: GROUP,
        bytes: Some(100),
        age_ms: Some(1000),
    };

    /// Builds a command entry that deletes the records below `below`.
    fn deleted(index: u64, at: u64, below: u64) -> Digest {
        told(index, at, CommandFact::DeleteBelow(Offset(below)))
    }

    fn decided(reason: TrimReason, left_bytes: u64, newest_age_ms: Option<i64>) -> Fact<'static> {
        let life = life(1);
        let below = Offset(4);
        Fact::TrimProposed {
            life,
            group: GROUP,
            below,
            reason,
            left_bytes,
            newest_age_ms,
        }
    }

    fn told(index: u64, offset: u64, told: CommandFact) -> Digest {
        Digest {
            told: Some(told),
            ..no_op(1, index, offset)
        }
    }

    fn check_trim(index: u64, offset: u64) -> Fact<'static> {
        let start = id(1, index);
        let start_offset = Offset(offset);
        Fact::Trimmed {
            life: life(1),
            group: GROUP,
            start,
            start_offset,
        }
    }

    fn final_from(start: EntryId) -> Fact<'static> {
        let life = life(1);
        let group = GROUP;
        let leader = None;
        let term = Term(1);
        let commit = Index(3);

        Fact::Final {
            life,
            group,
            leader,
            term,
            commit,
            log: &[],
            log_start: start,
        }
    }

    fn shown(offset: u64) -> [Fact<'static>; 2] {
        let life = life(1);
        let group = GROUP;
        let start_offset = Offset(offset);
        [
            Fact::BelowStart {
                life,
                group,
                start_offset,
            },
            Fact::FinalStart {
                life,
                group,
                start_offset,
            },
        ]
    }

    #[test]
    fn rejects_a_trim_below_retention_bytes() {
        let by_size = |left_bytes| decided(TrimReason::Size, left_bytes, None);
        must_fail(
            RetentionSafety::default(),
            &[KEEPS, by_size(99)],
            "99 bytes are left",
        );
        must_fail(
            RetentionSafety::default(),
            &[by_size(9999)],
            "where None are kept",
        );

        must_pass(RetentionSafety::default(), &[KEEPS, by_size(100)]);
    }

    #[test]
    fn rejects_records_trimmed_early_or_kept_past_retention_ms() {
        let by_age = |newest| decided(TrimReason::Age, 0, newest);
        must_fail(
            RetentionSafety::default(),
            &[KEEPS, by_age(Some(699))],
            "the newest is Some(699) ms old",
        );
        must_fail(
            RetentionSafety::default(),
            &[KEEPS, by_age(None)],
            "the newest is None",
        );

        must_fail(
            RetentionSafety::default(),
            &[by_age(Some(9999))],
            "where None ms are kept",
        );
        must_pass(RetentionSafety::default(), &[KEEPS, by_age(Some(700))]);
        must_pass(
            RetentionSafety::default(),
            &[by_age(Some(DEFAULT_RETENTION_MS))],
        );

        let ends = |left| Fact::FinalAge {
            life: life(1),
            group: GROUP,
            left,
        };
        must_fail(
            RetentionSafety::default(),
            &[KEEPS, ends(1)],
            "ends with 1 offsets",
        );

        must_pass(RetentionSafety::default(), &[KEEPS, ends(0)]);
    }

    #[test]
    fn rejects_a_trim_past_the_agreed_offset() {
        let log = [data(1, 1, 0, 2), data(1, 2, 2, 2), deleted(3, 4, 3)];
        let commits = first_committed(1, &log);
        must_fail(
            RetentionSafety::default(),
            &[commits.clone(), check_trim(2, 4)],
            "deleted is what is below 3",
        );
        must_fail(
            RetentionSafety::default(),
            &[KEEPS, commits.clone(), check_trim(2, 4)],
            "deleted is what is below 3",
        );

        must_pass(RetentionSafety::default(), &[commits, check_trim(1, 2)]);
    }

    #[test]
    fn rejects_trimming_uncommitted_entries() {
        let log = [data(1, 1, 0, 2), data(1, 2, 2, 2)];
        let history = [KEEPS, first_committed(1, &log[..1]), check_trim(2, 4)];
        must_fail(
            RetentionSafety::default(),
            &history,
            "committed there is None",
        );

        let other = [data(2, 1, 0, 2)];
        let history = [KEEPS, first_committed(2, &other), check_trim(1, 2)];
        must_fail(
            RetentionSafety::default(),
            &history,
            "committed there is Some",
        );
    }

    #[test]
    fn producer_entries_may_be_trimmed_only_below_a_snapshot() {
        let early = [stamped(1, 1, 0, 2, 0), deleted(2, 2, 2)];
        let history = [KEEPS, first_committed(1, &early), check_trim(1, 2)];
        must_fail(
            RetentionSafety::default(),
            &history,
            "producers is entry None",
        );

        let log = [
            stamped(1, 1, 0, 2, 0),
            told(2, 2, CommandFact::Producers),
            stamped(1, 3, 2, 2, 2),
            deleted(4, 4, 2),
        ];
        let keeps_and = |then: Fact<'static>| [KEEPS, first_committed(1, &log), then];
        must_pass(RetentionSafety::default(), &keeps_and(check_trim(1, 2)));

        must_fail(
            RetentionSafety::default(),
            &keeps_and(check_trim(2, 2)),
            "producers is entry Some",
        );
    }

    #[test]
    fn rejects_a_log_start_to_which_no_replica_was_trimmed() {
        let log = [
            data(1, 1, 0, 2),
            data(1, 2, 2, 2),
            data(1, 3, 4, 1),
            deleted(4, 5, 2),
        ];
        let before = [KEEPS, first_committed(1, &log), check_trim(1, 2)];
        let then = |fact: Fact<'static>| [&before[..], &[fact]].concat();
        let anew = |start| Fact::Reset {
            life: life(2),
            group: GROUP,
            start,
        };

        must_fail(
            RetentionSafety::default(),
            &then(anew(id(1, 2))),
            "where no log let go",
        );
        must_fail(
            RetentionSafety::default(),
            &then(final_from(id(1, 2))),
            "where no log let go",
        );

        for start in [EntryId::ZERO, id(1, 1)] {
            must_pass(RetentionSafety::default(), &then(anew(start)));
            must_pass(RetentionSafety::default(), &then(final_from(start)));
        }
    }

    #[test]
    fn rejects_a_log_that_reopens_past_the_agreed_offset() {
        let log = [
            data(1, 1, 0, 2),
            data(1, 2, 2, 2),
            data(1, 3, 4, 1),
            deleted(4, 5, 2),
        ];
        let before = [KEEPS, first_committed(1, &log), check_trim(1, 2)];
        let opened = |index, offset| {
            let start = id(1, index);
            let start_offset = Offset(offset);
            let begins = Fact::OpenedAt {
                life: life(2),
                group: GROUP,
                start,
                start_offset,
            };
            [&before[..], &[begins]].concat()
        };

        must_fail(
            RetentionSafety::default(),
            &opened(2, 4),
            "deleted is what is below 2",
        );
        must_pass(RetentionSafety::default(), &opened(1, 2));
    }

    #[test]
    fn rejects_a_reported_start_offset_past_the_deleted_range() {
        let log = [data(1, 1, 0, 2), data(1, 2, 2, 2), deleted(3, 4, 1)];
        for (past, there) in shown(2).into_iter().zip(shown(1)) {
            must_fail(
                RetentionSafety::default(),
                &[first_committed(1, &log), past],
                "below 1 has gone",
            );
            must_pass(
                RetentionSafety::default(),
                &[first_committed(1, &log), there],
            );
        }
    }

    #[test]
    fn rejects_a_log_that_outgrows_its_bound() {
        let ends = |bytes| Fact::FinalBytes {
            life: life(1),
            group: GROUP,
            bytes,
            unsettled_bytes_max: 50,
        };
        must_fail(
            RetentionSafety::default(),
            &[KEEPS, ends(150)],
            "which keeps 100",
        );

        must_pass(RetentionSafety::default(), &[KEEPS, ends(149)]);
        must_pass(RetentionSafety::default(), &[ends(150)]);
    }
}
