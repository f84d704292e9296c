//! Checks that no transaction hangs. Once the faults have stopped and the coordinator has completed all transactions,
//! no partition has an open transaction, and the group coordinator has no pending offset.

use raftline_coordinators::consumer_groups::record::{GroupRecord, PendingKey};
use raftline_proto::ids::{Offset, Term};

use super::{Check, Ledger};
use crate::facts::Fact;

#[derive(Debug, Default)]
pub(super) struct NothingHangs {
    /// The latest term in which a group coordinator led.
    term: Term,
    /// One of that coordinator's pending offsets.
    pending: Option<PendingKey>,
}

impl Check for NothingHangs {
    fn name(&self) -> &'static str {
        "no transaction hangs"
    }

    fn observe(&mut self, fact: &Fact<'_>, ledger: &Ledger) -> Result<(), String> {
        match fact {
            Fact::Groups { term, records, .. } if *term >= self.term => {
                self.term = *term;
                self.pending = records.iter().find_map(|record| match record {
                    GroupRecord::PendingOffset {
                        key,
                        value: Some(_),
                    } => Some(key.clone()),
                    _ => None,
                });
                Ok(())
            }
            Fact::Settled => {
                for group in ledger.groups() {
                    if let Some((offset, producer)) =
                        ledger.transactions(group).first_open(Offset::ZERO)
                    {
                        return Err(format!(
                            "no marker ends producer {producer}'s batch at offset {offset} of group {group}"
                        ));
                    }
                }

                self.pending.as_ref().map_or(Ok(()), |key| {
                    Err(format!("an offset is still pending: {key:?}"))
                })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use raftline_coordinators::consumer_groups::record::{OffsetValue, PendingValue};
    use raftline_proto::ids::ProducerId;
    use raftline_proto::time::Timestamp;
    use raftline_proto::transactions::{Outcome, Serial};

    #[test]
    fn rejects_a_batch_after_the_last_marker() {
        let log = [
            transactional(1, 0),
            marker(2, Outcome::Abort, 1),
            transactional(3, 1),
        ];
        must_pass(
            NothingHangs::default(),
            &[first_committed(1, &log[..2]), Fact::Settled],
        );

        must_fail(
            NothingHangs::default(),
            &[first_committed(1, &log), Fact::Settled],
            "at offset 2",
        );
    }

    #[test]
    fn rejects_an_offset_that_stays_pending() {
        let key = PendingKey {
            group: "group".into(),
            topic: "topic".into(),
            partition: 0,
            producer: ProducerId(1),
        };

        let offset = OffsetValue {
            offset: 1,
            leader_epoch: -1,
            metadata: String::new(),
            commit_timestamp: Timestamp(0),
            stamp: None,
            unsubscribed_since: None,
            expires_at: None,
        };
        let value = Some(PendingValue {
            offset,
            epoch: 0,
            serial: Serial(1),
            order: 0,
        });
        let pending = [GroupRecord::PendingOffset { key, value }];

        must_pass(
            NothingHangs::default(),
            &[groups(&pending), groups(&[]), Fact::Settled],
        );

        must_fail(
            NothingHangs::default(),
            &[groups(&pending), Fact::Settled],
            "still pending",
        );
    }
}
