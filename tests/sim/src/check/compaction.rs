//! Checks that compaction removes exactly the records that the Raft group agreed on. The leader commits a compaction
//! command, which gives the last index to compact and the tombstones to expire. Each replica is compared with the
//! committed log, record by record:
//!
//! - A replica never compacts further than a committed command allows.
//! - If a record is missing, the last command must explain it. Either a later record with the same key lies in the
//!   command's range, or the record is a tombstone that the command expires.
//! - In the range that a replica reports as compacted, no record remains that the applied command removes. Replicas
//!   that have applied the last command therefore hold the same records.
//!
//! The third check has one exception. A lagging replica may receive entries that others have already compacted under a
//! later command. It may thus lack the record that supersedes an older one, and keep the older record until it applies
//! the later command. The exception does not cover a missing record that is still its key's last under the later
//! command. Such a record is an expired tombstone, which every replica held before that command was committed.
//!
//! Transactions add three rules. A command covers no record of an open transaction. An aborted record is removed, and
//! supersedes no other. A marker stays until it expires like a tombstone and no record of its transaction is left.

use std::collections::{BTreeMap, BTreeSet};

use raftline_proto::ids::{GroupId, Index, Offset};
use raftline_proto::transactions::{BatchRole, Outcome};

use super::{Check, Ledger};
use crate::facts::{Fact, RecordFact, Rule};
use crate::ledger::Ending;

#[derive(Debug)]
pub(super) struct CompactionSafety;

impl Check for CompactionSafety {
    fn name(&self) -> &'static str {
        "compaction keeps each key's last record"
    }

    fn observe(&mut self, fact: &Fact<'_>, ledger: &Ledger) -> Result<(), String> {
        let Fact::Contents {
            life,
            group,
            start,
            clean,
            committed,
            records,
        } = fact
        else {
            return Ok(());
        };

        let agreed = ledger.rule(*group);
        if clean.through > agreed.through || clean.tombstones_before > agreed.tombstones_before {
            return Err(format!(
                "{life} compacted group {group} by {clean:?}; the group agreed on {agreed:?}"
            ));
        }

        let through = (*committed).max(clean.through);
        let by_clean = Survivors::new(*group, ledger, *clean);
        let by_agreed = Survivors::new(*group, ledger, agreed);
        let last_held: BTreeMap<u64, Offset> = committed_records(*group, ledger)
            .filter(|it| {
                it.is_committed() && it.index <= clean.through && records.contains_key(&it.offset)
            })
            .filter_map(|it| Some((it.record.key?, it.offset)))
            .collect();

        let needed_markers: BTreeSet<Offset> = committed_records(*group, ledger)
            .filter(|it| it.offset >= *start && records.contains_key(&it.offset))
            .filter_map(|it| {
                if let Standing::Ended(ending) = it.standing {
                    Some(ending.marker)
                } else {
                    None
                }
            })
            .collect();

        let stands_in = |offset, record: RecordFact| {
            record.key.is_some_and(|key| {
                last_held.get(&key) == Some(&offset)
                    && by_clean.last.get(&key) != by_agreed.last.get(&key)
            })
        };

        for logged in committed_records(*group, ledger) {
            let Logged {
                index,
                offset,
                record,
                standing,
            } = logged;
            if offset < *start || index > through {
                continue;
            }

            if standing == Standing::Open && index <= agreed.through {
                return Err(format!(
                    "group {group} agreed on {agreed:?}, but offset {offset} is in an open transaction"
                ));
            }

            let is_marker = standing == Standing::Marker;
            match records.get(&offset) {
                Some(held) if *held != record => {
                    return Err(format!(
                        "{life} holds {held:?} at offset {offset} of group {group}; committed is {record:?}"
                    ));
                }
                Some(_)
                    if index <= clean.through
                        && !is_marker
                        && !by_clean.keeps(logged)
                        && !stands_in(offset, record) =>
                {
                    return Err(format!(
                        "{life} holds offset {offset} of group {group} still, though compacted by {clean:?}: {record:?}"
                    ));
                }
                None if by_agreed.keeps(logged) || needed_markers.contains(&offset) => {
                    return Err(format!(
                        "{life} lost offset {offset} of group {group}, entry {index}: {record:?}; the group agreed on \
                         {agreed:?}"
                    ));
                }
                Some(_) | None => {}
            }
        }

        Ok(())
    }
}

/// A record of the committed log.
#[derive(Clone, Copy)]
struct Logged {
    /// The index of the record's entry.
    index: Index,
    offset: Offset,
    record: RecordFact,
    standing: Standing,
}

/// The relation of a record to transactions.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Standing {
    Plain,
    Open,
    Ended(Ending),
    Marker,
}

impl Logged {
    /// Returns whether `read_committed` readers see the record. Only such a record supersedes others.
    fn is_committed(&self) -> bool {
        matches!(
            self.standing,
            Standing::Plain
                | Standing::Ended(Ending {
                    outcome: Outcome::Commit,
                    ..
                })
        )
    }
}

/// Returns all records of a Raft group's committed log.
fn committed_records(group: GroupId, ledger: &Ledger) -> impl Iterator<Item = Logged> + '_ {
    ledger
        .entries(group)
        .iter()
        .filter(|entry| entry.digest.is_data())
        .flat_map(move |entry| {
            let index = entry.digest.id().index;
            let base = entry.digest.header.base_offset;
            let standing = match entry.digest.role {
                BatchRole::Plain => Standing::Plain,
                BatchRole::Transactional => ledger
                    .transactions(group)
                    .ending(base)
                    .map_or(Standing::Open, Standing::Ended),
                BatchRole::Marker(_) => Standing::Marker,
            };

            let records = ledger.batch(entry.digest.content).iter();
            records.zip(0..).map(move |(record, delta)| Logged {
                index,
                offset: base + delta,
                record: *record,
                standing,
            })
        })
}

/// The set of records that a compaction command keeps.
struct Survivors {
    rule: Rule,
    /// For each key, the offset of its last record within the range that the compaction command covers.
    last: BTreeMap<u64, Offset>,
}

impl Survivors {
    fn new(group: GroupId, ledger: &Ledger, rule: Rule) -> Self {
        let covered = committed_records(group, ledger).take_while(|it| it.index <= rule.through);
        let last = covered
            .filter(Logged::is_committed)
            .filter_map(|it| Some((it.record.key?, it.offset)))
            .collect();
        Self { rule, last }
    }

    fn keeps(&self, logged: Logged) -> bool {
        let Logged {
            index,
            offset,
            record,
            standing,
        } = logged;
        if index > self.rule.through {
            return true;
        }

        if !logged.is_committed() {
            return standing == Standing::Marker && offset >= self.rule.tombstones_before;
        }

        let buried = record.value.is_none() && offset < self.rule.tombstones_before;
        !buried
            && record
                .key
                .is_none_or(|key| self.last.get(&key) == Some(&offset))
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::facts::Digest;

    const A1: RecordFact = RecordFact {
        key: Some(1),
        value: Some(10),
    };
    const A2: RecordFact = RecordFact {
        key: Some(1),
        value: Some(20),
    };
    const A_GONE: RecordFact = RecordFact {
        key: Some(1),
        value: None,
    };
    const B1: RecordFact = RecordFact {
        key: Some(2),
        value: Some(30),
    };

    fn compact(index: u64, offset: u64, through: u64, before: u64) -> Digest {
        let rule = Rule {
            through: Index(through),
            tombstones_before: Offset(before),
        };
        Digest {
            rule: Some(rule),
            ..no_op(1, index, offset)
        }
    }

    /// Commits the records `sent`, one per batch, followed by the compaction `command`. Then runs the checker on a
    /// replica that holds the records `held`.
    fn judge(
        sent: &[RecordFact],
        command: (u64, u64),
        clean: (u64, u64),
        held: &[(u64, RecordFact)],
    ) -> Result<(), String> {
        let sent: Vec<_> = sent
            .iter()
            .zip(1..)
            .map(|(record, index)| (data(1, index, index - 1, 1), *record))
            .collect();
        judge_entries(&sent, command, clean, held)
    }

    fn judge_entries(
        sent: &[(Digest, RecordFact)],
        command: (u64, u64),
        clean: (u64, u64),
        held: &[(u64, RecordFact)],
    ) -> Result<(), String> {
        let mut ledger = Ledger::default();
        let mut log: Vec<Digest> = Vec::new();
        for (entry, record) in sent {
            ledger.observe(&Fact::Batch {
                content: entry.content,
                records: &[*record],
            });
            log.push(*entry);
        }

        let end = sent.len() as u64;
        log.push(compact(end + 1, end, command.0, command.1));
        ledger.observe(&first_committed(1, &log));

        let records = held
            .iter()
            .map(|(offset, record)| (Offset(*offset), *record))
            .collect();
        let clean = Rule {
            through: Index(clean.0),
            tombstones_before: Offset(clean.1),
        };
        let fact = Fact::Contents {
            life: life(2),
            group: GROUP,
            start: Offset(0),
            clean,
            committed: Index(end + 1),
            records: &records,
        };

        CompactionSafety.observe(&fact, &ledger)
    }

    #[test]
    fn requires_each_keys_last_record_and_all_records_above_the_compaction_point() {
        let sent = [A1, B1, A2, A1];
        let raw = vec![(0, A1), (1, B1), (2, A2), (3, A1)];
        let compacted = vec![(1, B1), (2, A2), (3, A1)];
        judge(&sent, (3, 0), (0, 0), &raw).expect("not compacted yet");
        judge(&sent, (3, 0), (3, 0), &compacted).expect("compacted");
        judge(&sent, (3, 0), (0, 0), &compacted)
            .expect("received from a leader that has compacted");

        let error = judge(&sent, (3, 0), (3, 0), &raw).expect_err("nothing was compacted");
        assert!(error.contains("holds offset 0"), "{error}");

        let error =
            judge(&sent, (3, 0), (3, 0), &compacted[..2]).expect_err("one above the point is lost");
        assert!(error.contains("lost offset 3"), "{error}");

        let error =
            judge(&sent, (3, 0), (3, 0), &compacted[1..]).expect_err("a key's last record is lost");
        assert!(error.contains("lost offset 1"), "{error}");

        let error = judge(&sent, (2, 0), (3, 0), &compacted).expect_err("more than agreed on");
        assert!(error.contains("the group agreed on"), "{error}");

        let error =
            judge(&sent, (3, 0), (3, 0), &[(1, B1), (2, A1), (3, A1)]).expect_err("another value");
        assert!(error.contains("committed is"), "{error}");
    }

    #[test]
    fn accepts_an_older_record_in_place_of_a_missing_one_until_the_later_rule_is_applied() {
        let sent = [A1, A1, A2, A1, B1];
        let sent_the_rest = [(1, A1), (3, A1), (4, B1)];
        judge(&sent, (4, 0), (3, 0), &sent_the_rest)
            .expect("what took its place was missing when it was sent");
        judge(&sent, (4, 0), (4, 0), &sent_the_rest).expect_err("the later rule is obeyed");
        judge(&sent, (3, 0), (3, 0), &sent_the_rest)
            .expect_err("no later rule let the missing one go");
        judge(&[A1, A_GONE, B1], (3, 2), (2, 0), &[(0, A1), (2, B1)])
            .expect_err("a tombstone that was here");

        let error = judge(&sent, (4, 0), (3, 0), &[(0, A1), (1, A1), (3, A1), (4, B1)])
            .expect_err("two of a key");
        assert!(error.contains("holds offset 0"), "{error}");

        let error = judge(&sent, (4, 0), (3, 0), &[(1, A1), (2, A2), (3, A1), (4, B1)])
            .expect_err("it is not missing");
        assert!(error.contains("holds offset 1"), "{error}");
    }

    #[test]
    fn aborted_records_go_and_markers_outlive_their_records() {
        const END: RecordFact = RecordFact {
            key: Some(9),
            value: Some(9),
        };

        let sent = [
            (transactional(1, 0), A1),
            (marker(2, Outcome::Commit, 1), END),
            (transactional(3, 1), A2),
            (marker(4, Outcome::Abort, 2), END),
        ];
        let judge = |rule, held: &[_]| judge_entries(&sent, rule, rule, held);
        judge((4, 0), &[(0, A1), (1, END), (3, END)]).expect("the aborted record is removed");
        judge((4, 4), &[(0, A1), (1, END)]).expect("its marker has expired");

        for (rule, held, words) in [
            ((4, 0), &[(1, END), (3, END)][..], "lost offset 0"),
            (
                (4, 0),
                &[(0, A1), (1, END), (2, A2), (3, END)],
                "holds offset 2",
            ),
            ((4, 0), &[(0, A1), (1, END)], "lost offset 3"),
            ((4, 4), &[(0, A1)], "lost offset 1"),
        ] {
            let error = judge(rule, held).expect_err(words);
            assert!(error.contains(words), "{error}");
        }

        let error =
            judge_entries(&sent[..1], (1, 0), (0, 0), &[(0, A1)]).expect_err("it may still abort");
        assert!(error.contains("open transaction"), "{error}");
    }

    #[test]
    fn requires_tombstones_until_they_expire_and_forbids_them_afterwards() {
        let sent = [A1, A_GONE, B1];
        let kept = vec![(1, A_GONE), (2, B1)];
        let gone = vec![(2, B1)];
        judge(&sent, (3, 0), (3, 0), &kept).expect("it stays");
        judge(&sent, (3, 0), (3, 0), &gone).expect_err("it went too early");
        judge(&sent, (3, 2), (3, 2), &gone).expect("it may go");
        judge(&sent, (3, 2), (3, 2), &kept).expect_err("and so it has to");
        let error =
            judge(&sent, (3, 2), (3, 2), &[(0, A1), (2, B1)]).expect_err("what it deleted is back");
        assert!(error.contains("holds offset 0"), "{error}");
    }
}
