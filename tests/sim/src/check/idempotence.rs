//! Checks idempotent producing. In the committed log, an idempotent producer's batches are in sequence without gaps,
//! and no batch of any producer appears twice. A marker has no sequence. It may raise its producer's epoch, and
//! its serial must be above that of the producer's previous marker.
//!
//! The next sequence number that the current leader expects from a producer must not be behind the committed log. This
//! is checked when the leader is elected and when it rejects a batch. At the end of the run it is checked on every
//! replica, since any of them may lead next.

use std::collections::{BTreeMap, BTreeSet};

use raftline_proto::entry::ProducerBatch;
use raftline_proto::ids::{GroupId, ProducerId, Term};
use raftline_proto::producers::SEQUENCE_MAX;
use raftline_proto::transactions::{BatchRole, Serial};

use super::{Check, Ledger};
use crate::facts::{Digest, Fact, Life, first_sequence};

#[derive(Debug, Default)]
pub(super) struct Idempotence {
    next: BTreeMap<(GroupId, ProducerId), (u16, u32)>,
    /// The serial of each producer's last marker.
    serials: BTreeMap<(GroupId, ProducerId), u32>,
    contents: BTreeSet<(GroupId, u64)>,
    /// The term of each Raft group's latest leader.
    newest: BTreeMap<GroupId, Term>,
}

impl Check for Idempotence {
    fn name(&self) -> &'static str {
        "each producer's batches once and in order"
    }

    fn observe(&mut self, fact: &Fact<'_>, ledger: &Ledger) -> Result<(), String> {
        match fact {
            Fact::FirstCommitted { group, entries, .. } => ledger
                .local_entries(*group, entries)
                .filter(|entry| entry.is_data())
                .try_for_each(|entry| self.check_batch(*group, entry)),
            Fact::Elected { group, term, .. } => {
                let newest = self.newest.entry(*group).or_default();
                *newest = (*newest).max(*term);
                Ok(())
            }
            Fact::SequenceRefused {
                life,
                group,
                term,
                producer,
                expected,
            } => {
                let next = self.next.get(&(*group, producer.id)).copied();
                match next {
                    Some((epoch, next))
                        if !self.is_replaced(*group, *term)
                            && producer.epoch == epoch
                            && is_behind(*expected, next) =>
                    {
                        Err(format!(
                            "{life} leads group {group} in term {term} and expects sequence {expected} of producer {}; \
                         committed is up to {next}",
                            producer.id
                        ))
                    }
                    Some(_) | None => Ok(()),
                }
            }
            Fact::Producers {
                life,
                group,
                term,
                next,
            } if !self.is_replaced(*group, *term) => self.check_producer_state(*life, *group, next),
            _ => Ok(()),
        }
    }
}

impl Idempotence {
    /// Returns whether a leader of a term after `term` has been elected. If so, the leader of `term` may not know all
    /// committed entries.
    fn is_replaced(&self, group: GroupId, term: Term) -> bool {
        self.newest.get(&group).is_some_and(|newest| *newest > term)
    }

    fn check_producer_state(
        &self,
        life: Life,
        group: GroupId,
        known: &[ProducerBatch],
    ) -> Result<(), String> {
        let of_group = self.next.iter().filter(|((of, _), _)| *of == group);
        for ((_, id), (epoch, next)) in of_group {
            let forgot = match known.iter().find(|stamp| stamp.id == *id) {
                Some(stamp) if stamp.epoch < *epoch => Some(format!("epoch {}", stamp.epoch)),
                Some(stamp) if stamp.epoch == *epoch && is_behind(stamp.base_sequence, *next) => {
                    Some(format!("sequence {}", stamp.base_sequence))
                }
                Some(_) => None,
                None => Some("nothing".to_owned()),
            };
            if let Some(forgot) = forgot {
                return Err(format!(
                    "{life} knows {forgot} of producer {id} of group {group}; committed is up to {next} (epoch {epoch})"
                ));
            }
        }

        Ok(())
    }

    fn check_batch(&mut self, group: GroupId, entry: &Digest) -> Result<(), String> {
        if !self.contents.insert((group, entry.content)) {
            return Err(format!(
                "entry {} of group {group} repeats a batch that is there already",
                entry.id()
            ));
        }

        match (entry.producer, entry.role) {
            (Some(producer), BatchRole::Marker(marker)) => {
                self.check_marker(group, entry, producer, marker.serial)
            }
            (Some(producer), BatchRole::Plain | BatchRole::Transactional) => {
                self.check_sequence(group, entry, producer)
            }
            (None, _) => Ok(()),
        }
    }

    fn check_marker(
        &mut self,
        group: GroupId,
        entry: &Digest,
        producer: ProducerBatch,
        Serial(serial): Serial,
    ) -> Result<(), String> {
        let last = self
            .serials
            .insert((group, producer.id), serial)
            .unwrap_or(0);
        let (epoch, next) = self
            .next
            .entry((group, producer.id))
            .or_insert((producer.epoch, 0));
        if serial <= last || producer.epoch < *epoch {
            return Err(format!(
                "entry {} of group {group} is a stale marker of producer {}: serial {serial} (epoch {}) follows serial \
                 {last} (epoch {epoch})",
                entry.id(),
                producer.id,
                producer.epoch
            ));
        }

        if producer.epoch > *epoch {
            *epoch = producer.epoch;
            *next = 0;
        }
        Ok(())
    }

    fn check_sequence(
        &mut self,
        group: GroupId,
        entry: &Digest,
        producer: ProducerBatch,
    ) -> Result<(), String> {
        let next = (producer.base_sequence + entry.header.record_count) & SEQUENCE_MAX;
        let known = self
            .next
            .insert((group, producer.id), (producer.epoch, next));
        let first = if entry.role == BatchRole::Plain {
            first_sequence(producer.id)
        } else {
            0
        };
        let (epoch, expected) = known.unwrap_or((producer.epoch, first));
        let expected = if producer.epoch > epoch { 0 } else { expected };

        if producer.epoch < epoch || producer.base_sequence != expected {
            return Err(format!(
                "entry {} of group {group} has sequence {} (epoch {}) of producer {}, where {expected} (epoch {epoch}) \
                 comes next",
                entry.id(),
                producer.base_sequence,
                producer.epoch,
                producer.id
            ));
        }

        Ok(())
    }
}

/// Returns whether the sequence number `sequence` is invalid or precedes `next`. Sequence numbers wrap, so a number
/// precedes `next` if it is less than half the range behind it.
fn is_behind(sequence: u32, next: u32) -> bool {
    sequence > SEQUENCE_MAX || (sequence.wrapping_sub(next) & SEQUENCE_MAX) > SEQUENCE_MAX / 2
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;

    #[test]
    fn rejects_a_duplicate_batch() {
        let log = [
            data(1, 1, 0, 1),
            Digest {
                content: data(1, 1, 0, 1).content,
                ..data(1, 2, 1, 1)
            },
        ];

        must_fail(
            Idempotence::default(),
            &[first_committed(1, &log)],
            "repeats a batch",
        );

        let log = [stamped(1, 1, 0, 2, 0), stamped(1, 2, 2, 2, 0)];
        must_fail(
            Idempotence::default(),
            &[first_committed(1, &log)],
            "where 2 (epoch 0) comes next",
        );
    }

    #[test]
    fn rejects_a_sequence_gap_and_a_wrong_first_sequence() {
        let gap = [stamped(1, 1, 0, 2, 0), stamped(1, 2, 2, 1, 3)];
        must_fail(
            Idempotence::default(),
            &[first_committed(1, &gap)],
            "where 2 (epoch 0) comes next",
        );

        let late = [stamped(1, 1, 0, 2, 5)];
        must_fail(
            Idempotence::default(),
            &[first_committed(1, &late)],
            "where 0 (epoch 0) comes next",
        );
    }

    #[test]
    fn rejects_a_current_leader_that_expects_an_old_sequence() {
        let log = [stamped(1, 1, 0, 4, 0)];
        let refused = |expected| Fact::SequenceRefused {
            life: life(1),
            group: GROUP,
            term: Term(1),
            producer: ProducerBatch {
                id: ProducerId(1),
                epoch: 0,
                base_sequence: 4,
            },
            expected,
        };

        let before = [elected(1, 1, &[]), first_committed(1, &log)];
        let [leads, commits] = &before;
        must_fail(
            Idempotence::default(),
            &[leads.clone(), commits.clone(), refused(2)],
            "committed is up to 4",
        );
        must_pass(
            Idempotence::default(),
            &[leads.clone(), commits.clone(), refused(6)],
        );

        let replaced = elected(2, 2, &log);
        must_pass(
            Idempotence::default(),
            &[leads.clone(), commits.clone(), replaced, refused(2)],
        );
    }

    #[test]
    fn rejects_a_replica_that_forgot_a_producer() {
        let log = [stamped(1, 1, 0, 4, 0)];
        let [leads, commits] = [elected(1, 1, &[]), first_committed(1, &log)];
        let stamp = |epoch, base_sequence| {
            [ProducerBatch {
                id: ProducerId(1),
                epoch,
                base_sequence,
            }]
        };

        for (known, words) in [
            (&stamp(0, 2)[..], "knows sequence 2 of producer 1"),
            (&stamp(0, SEQUENCE_MAX), "committed is up to 4"),
            (&stamp(0, SEQUENCE_MAX + 1 + 4), "knows sequence 2147483652"),
            (&[], "knows nothing of producer 1"),
        ] {
            let forgot = Fact::Producers {
                life: life(2),
                group: GROUP,
                term: Term(1),
                next: known,
            };
            must_fail(
                Idempotence::default(),
                &[leads.clone(), commits.clone(), forgot.clone()],
                words,
            );

            let replaced = elected(3, 2, &log);
            must_pass(
                Idempotence::default(),
                &[leads.clone(), commits.clone(), replaced, forgot],
            );
        }

        for known in [&stamp(0, 4)[..], &stamp(0, 6), &stamp(1, 0)] {
            let knows = Fact::Producers {
                life: life(2),
                group: GROUP,
                term: Term(1),
                next: known,
            };

            must_pass(
                Idempotence::default(),
                &[leads.clone(), commits.clone(), knows],
            );
        }

        let mut check = Idempotence::default();
        check.next.insert((GROUP, ProducerId(1)), (1, 0));
        let older = Fact::Producers {
            life: life(2),
            group: GROUP,
            term: Term(1),
            next: &stamp(0, 4),
        };
        must_fail(check, &[older], "knows epoch 0");
    }

    #[test]
    fn markers_use_no_sequence_and_appear_once() {
        use raftline_proto::transactions::Outcome::{Abort, Commit};

        let log = [
            transactional(1, 0),
            marker(2, Commit, 1),
            transactional(3, 1),
            marker(4, Abort, 2),
        ];
        must_pass(Idempotence::default(), &[first_committed(1, &log)]);

        let repeated = [log[0], log[1], log[2], marker(4, Commit, 1)];
        must_fail(
            Idempotence::default(),
            &[first_committed(1, &repeated)],
            "stale marker",
        );

        let fencing = Digest {
            producer: log[1].producer.map(|it| ProducerBatch { epoch: 1, ..it }),
            ..log[1]
        };

        must_fail(
            Idempotence::default(),
            &[first_committed(1, &[log[0], fencing, log[2]])],
            "where 0 (epoch 1)",
        );
    }

    #[test]
    fn is_behind_allows_for_wraparound() {
        assert!(is_behind(SEQUENCE_MAX, 0) && is_behind(3, 4) && is_behind(SEQUENCE_MAX - 1, 5));
        assert!(!is_behind(0, SEQUENCE_MAX) && !is_behind(4, 4) && !is_behind(5, SEQUENCE_MAX - 1));
    }

    #[test]
    fn producers_with_even_ids_start_just_before_the_wraparound() {
        let of = |base_sequence| {
            let producer = ProducerBatch {
                id: ProducerId(2),
                epoch: 0,
                base_sequence,
            };
            [Digest {
                producer: Some(producer),
                ..data(1, 1, 0, 2)
            }]
        };

        must_pass(
            Idempotence::default(),
            &[first_committed(1, &of(SEQUENCE_MAX - 20))],
        );

        must_fail(
            Idempotence::default(),
            &[first_committed(1, &of(0))],
            "where 2147483627 (epoch 0)",
        );
    }

    #[test]
    fn accepts_a_new_epoch_and_a_wrapping_sequence() {
        let mut log = [stamped(1, 1, 0, 2, 0), stamped(1, 2, 2, 2, 2)];
        must_pass(Idempotence::default(), &[first_committed(1, &log)]);
        log[1].producer = log[1].producer.map(|producer| ProducerBatch {
            epoch: 1,
            base_sequence: 0,
            ..producer
        });
        must_pass(Idempotence::default(), &[first_committed(1, &log)]);

        let mut check = Idempotence::default();
        check.next.insert((GROUP, ProducerId(1)), (0, SEQUENCE_MAX));
        must_pass(
            check,
            &[first_committed(
                1,
                &[stamped(1, 1, 0, 2, SEQUENCE_MAX), stamped(1, 2, 2, 1, 1)],
            )],
        );
    }
}
