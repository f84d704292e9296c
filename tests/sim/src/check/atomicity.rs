//! Checks that each transaction takes effect completely or not at all. A batch has the outcome of its producer's next
//! marker in the committed log, and an offset is committed once a group coordinator stores it.
//!
//! - Nothing is committed unless the application asked for a commit.
//! - All parts of a transaction have the same outcome, which is the one that EndTxn acknowledged.
//! - At the end of the run, no part of a committed transaction is missing.
//!
//! Version 1 of the protocol cannot tell a producer's transactions apart (KAFKA-17754). A transaction of that version
//! is therefore exempt in two cases: a delayed EndTxn of an earlier transaction arrives while it is the producer's
//! latest, or one of its own delayed requests joins a later transaction. Version 2 has no exemption.

use std::collections::{BTreeMap, BTreeSet};

use raftline_coordinators::consumer_groups::record::GroupRecord;
use raftline_proto::ids::{GroupId, ProducerId};
use raftline_proto::transactions::{BatchRole, Outcome, Producer, Serial};

use super::{Check, Ledger};
use crate::facts::transactions::{Part, TransactionFact, TransactionVersion, transaction_of};
use crate::facts::{Digest, Fact};

#[derive(Debug, Default)]
pub(super) struct Atomicity {
    transactions: BTreeMap<u64, History>,
    /// The latest transaction of each producer epoch.
    latest: BTreeMap<Producer, u64>,
    /// The transaction of each batch, by the batch's hash.
    owners: BTreeMap<u64, u64>,
    /// The hashes of the committed batches that no marker has ended.
    open: BTreeMap<(GroupId, ProducerId), Vec<u64>>,
}

#[derive(Debug)]
struct History {
    producer: Producer,
    version: TransactionVersion,
    /// The serial that the coordinator first gave the transaction.
    serial: Option<Serial>,
    asked: Option<Outcome>,
    /// The first outcome observed, and its source: a part, or `None` for the response to EndTxn.
    outcome: Option<(Outcome, Option<Part>)>,
    /// The parts that have no outcome yet.
    unresolved: BTreeSet<Part>,
    is_exempt: bool,
}

impl Check for Atomicity {
    fn name(&self) -> &'static str {
        "transactions are atomic"
    }

    fn observe(&mut self, fact: &Fact<'_>, ledger: &Ledger) -> Result<(), String> {
        match fact {
            Fact::Transaction(number, step) => self.step(*number, *step),
            Fact::FirstCommitted { group, entries, .. } => ledger
                .local_entries(*group, entries)
                .try_for_each(|entry| self.committed(*group, entry)),
            Fact::Groups { records, .. } => records.iter().try_for_each(|record| match record {
                GroupRecord::Offset {
                    group,
                    value: Some(_),
                    ..
                } if let Some(number) = transaction_of(group) => {
                    self.resolve(number, Outcome::Commit, Some(Part::Offset))
                }
                _ => Ok(()),
            }),
            Fact::Settled => self.transactions.iter().try_for_each(|(number, history)| {
                match (history.outcome, history.unresolved.first()) {
                    (Some((Outcome::Commit, _)), Some(part)) if !history.is_exempt => Err(format!(
                        "transaction {number} was committed, but its {part:?} is lost"
                    )),
                    _ => Ok(()),
                }
            }),
            _ => Ok(()),
        }
    }
}

impl Atomicity {
    fn step(&mut self, number: u64, step: TransactionFact) -> Result<(), String> {
        if let TransactionFact::Begun(producer, version) = step {
            let (serial, asked, outcome, unresolved, is_exempt) = Default::default();
            let history = History {
                producer,
                version,
                serial,
                asked,
                outcome,
                unresolved,
                is_exempt,
            };

            self.transactions.insert(number, history);
            self.latest.insert(producer, number);
        }

        let Some(history) = self.transactions.get_mut(&number) else {
            return Ok(());
        };

        let is_version_one = history.version == TransactionVersion::One;
        match step {
            TransactionFact::Begun(..) => {}
            TransactionFact::Wrote(part) => {
                history.unresolved.insert(part);
                if let Part::Batch(content) = part {
                    self.owners.insert(content, number);
                }
            }
            TransactionFact::Joined(serial) => {
                let is_in_another = *history.serial.get_or_insert(serial) != serial;
                history.is_exempt |= is_version_one && is_in_another && history.asked.is_some();
            }
            TransactionFact::EndAsked(outcome) => history.asked = Some(outcome),
            TransactionFact::EndArrived => {
                let later = self
                    .latest
                    .get(&history.producer)
                    .filter(|latest| **latest != number);
                if let Some(later) = later.and_then(|later| self.transactions.get_mut(later)) {
                    later.is_exempt |= is_version_one;
                }
            }
            TransactionFact::Ended(outcome) => return self.resolve(number, outcome, None),
        }

        Ok(())
    }

    fn committed(&mut self, group: GroupId, entry: &Digest) -> Result<(), String> {
        let Some(producer) = entry.producer else {
            return Ok(());
        };

        match entry.role {
            BatchRole::Plain => {}
            BatchRole::Transactional => self
                .open
                .entry((group, producer.id))
                .or_default()
                .push(entry.content),
            BatchRole::Marker(marker) => {
                for content in self.open.remove(&(group, producer.id)).unwrap_or_default() {
                    let number = *self
                        .owners
                        .get(&content)
                        .ok_or("a transactional batch has no transaction")?;
                    self.resolve(number, marker.outcome, Some(Part::Batch(content)))?;
                }
            }
        }

        Ok(())
    }

    /// Records the outcome of a part, or of EndTxn for `None`.
    fn resolve(&mut self, number: u64, outcome: Outcome, part: Option<Part>) -> Result<(), String> {
        let Some(history) = self
            .transactions
            .get_mut(&number)
            .filter(|it| !it.is_exempt)
        else {
            return Ok(());
        };

        if let Some(part) = part {
            history.unresolved.remove(&part);
        }

        let name = |part: Option<Part>| {
            part.map_or_else(|| "EndTxn".to_owned(), |part| format!("{part:?}"))
        };
        if outcome == Outcome::Commit && history.asked != Some(Outcome::Commit) {
            return Err(format!(
                "{} of transaction {number} is committed, but no commit was requested",
                name(part)
            ));
        }

        let (first, source) = *history.outcome.get_or_insert((outcome, part));
        if first != outcome {
            let source = name(source);
            let part = name(part);
            return Err(format!(
                "transaction {number} is torn: {first:?} for {source}, {outcome:?} for {part}"
            ));
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::facts::transactions::group_of;
    use Outcome::{Abort, Commit};
    use TransactionFact::{Begun, EndArrived, EndAsked, Ended, Joined, Wrote};
    use TransactionVersion::{One, Two};
    use raftline_coordinators::consumer_groups::record::OffsetValue;
    use raftline_proto::time::Timestamp;

    const PRODUCER: Producer = Producer {
        id: ProducerId(1),
        epoch: 0,
    };

    /// Builds the steps of transaction `number`, which writes the batches in `log`, followed by `rest`.
    fn steps(
        number: u64,
        version: TransactionVersion,
        log: &[Digest],
        rest: &[TransactionFact],
    ) -> Vec<Fact<'static>> {
        let batches = log
            .iter()
            .filter(|entry| entry.role == BatchRole::Transactional);
        let writes = batches.map(|entry| Wrote(Part::Batch(entry.content)));
        let all = [Begun(PRODUCER, version), Joined(Serial(1))]
            .into_iter()
            .chain(writes)
            .chain(rest.to_vec());
        all.map(|step| Fact::Transaction(number, step)).collect()
    }

    fn offset(number: u64) -> [GroupRecord; 1] {
        let value = OffsetValue {
            offset: 1,
            leader_epoch: -1,
            metadata: String::new(),
            commit_timestamp: Timestamp(0),
            stamp: None,
            unsubscribed_since: None,
            expires_at: None,
        };

        [GroupRecord::Offset {
            group: group_of(number),
            topic: "topic".into(),
            partition: 0,
            value: Some(value),
        }]
    }

    #[test]
    fn accepts_a_complete_commit_and_an_incomplete_abort() {
        let log = [transactional(1, 0), marker(2, Commit, 1)];
        let stored = offset(1);
        let asked = steps(
            1,
            Two,
            &log,
            &[Wrote(Part::Offset), EndAsked(Commit), Ended(Commit)],
        );
        let history = [
            asked,
            vec![first_committed(1, &log), groups(&stored), Fact::Settled],
        ]
        .concat();

        must_pass(Atomicity::default(), &history);
        let log = [transactional(1, 0), marker(2, Abort, 1)];
        let asked = steps(1, Two, &log, &[Wrote(Part::Offset), EndAsked(Commit)]);
        must_pass(
            Atomicity::default(),
            &[asked, vec![first_committed(1, &log), Fact::Settled]].concat(),
        );
    }

    #[test]
    fn rejects_a_lost_batch_or_offset() {
        let log = [transactional(1, 0), marker(2, Commit, 1)];
        let asked = steps(1, Two, &log, &[EndAsked(Commit), Ended(Commit)]);
        must_fail(
            Atomicity::default(),
            &[asked, vec![Fact::Settled]].concat(),
            "is lost",
        );
        let asked = steps(1, Two, &log, &[Wrote(Part::Offset), EndAsked(Commit)]);
        let history = [asked, vec![first_committed(1, &log), Fact::Settled]].concat();
        must_fail(Atomicity::default(), &history, "its Offset is lost");
    }

    #[test]
    fn rejects_a_torn_transaction() {
        let log = [
            transactional(1, 0),
            marker(2, Abort, 1),
            transactional(3, 1),
            marker(4, Commit, 2),
        ];
        let asked = steps(1, One, &log, &[EndAsked(Commit)]);

        must_fail(
            Atomicity::default(),
            &[asked.clone(), vec![first_committed(1, &log)]].concat(),
            "is torn",
        );

        let stored = offset(1);
        for last in [groups(&stored), Fact::Transaction(1, Ended(Commit))] {
            let history = [asked.clone(), vec![first_committed(1, &log[..2]), last]].concat();
            must_fail(Atomicity::default(), &history, "is torn");
        }
    }

    #[test]
    fn rejects_a_commit_that_nobody_requested() {
        let log = [transactional(1, 0), marker(2, Commit, 1)];
        let stored = offset(1);
        for last in [first_committed(1, &log), groups(&stored)] {
            let history = [steps(1, One, &log, &[EndAsked(Abort)]), vec![last]].concat();
            must_fail(Atomicity::default(), &history, "no commit was requested");
        }
    }

    #[test]
    fn exempts_delayed_requests_only_under_version_one() {
        let log = [transactional(1, 0), marker(2, Commit, 2)];
        let late_end = |version| {
            let end = vec![Fact::Transaction(1, EndArrived), first_committed(1, &log)];
            [
                steps(1, version, &[], &[EndAsked(Commit)]),
                steps(2, version, &log, &[]),
                end,
            ]
            .concat()
        };

        let late_write = |version| {
            let asked = steps(1, version, &log, &[EndAsked(Abort), Joined(Serial(2))]);
            [asked, vec![first_committed(1, &log)]].concat()
        };

        for (one, two) in [
            (late_end(One), late_end(Two)),
            (late_write(One), late_write(Two)),
        ] {
            must_pass(Atomicity::default(), &one);
            must_fail(Atomicity::default(), &two, "no commit was requested");
        }
    }
}
