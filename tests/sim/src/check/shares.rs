//! Checks the promises of a share group, from its consumers' requests and responses:
//!
//! - Every record that stays in the log is accepted after a delivery, or dead-lettered.
//! - No request receives a record whose accept or reject was answered before the request arrived.
//! - An acknowledgement succeeds only for the consumer of the record's latest delivery, and each delivery has its own
//!   number.
//! - A released record is not delivered before its delay has passed, and an aborted one never.

use std::collections::BTreeMap;

use raftline_coordinators::shares::queue::{Acknowledgement, AcquiredRange, Holder, Verdict};
use raftline_proto::ids::Offset;
use raftline_proto::time::Monotonic;
use raftline_proto::transactions::{BatchRole, Isolation};
use raftline_shard::types::RequestId;

use super::{Check, Ledger};
use crate::facts::Fact;
use crate::facts::shares::{ShareFact, ShareSource};

#[derive(Debug, Default)]
pub(super) struct ShareSafety {
    source: Option<ShareSource>,
    /// The number of observations so far, which orders them.
    step: u64,
    pending: BTreeMap<RequestId, PendingRequest>,
    records: BTreeMap<u64, RecordHistory>,
}

#[derive(Debug)]
struct PendingRequest {
    step: u64,
    at: Monotonic,
    holder: Holder,
    /// Each acknowledged offset, with the number of its latest delivery if that went to `holder`.
    verdicts: Vec<(u64, Verdict, Option<u16>)>,
}

#[derive(Debug, Default)]
struct RecordHistory {
    /// The consumer and the time of each delivery, by its number.
    deliveries: BTreeMap<u16, (Holder, Monotonic)>,
    /// The time before which the record must not follow each released delivery.
    due: BTreeMap<u16, Monotonic>,
    /// The step at which the record was known to be finished.
    finished: Option<u64>,
    /// Whether the record's holder has sent an accept, whatever the response, or a dead letter exists.
    may_be_dropped: bool,
}

impl Check for ShareSafety {
    fn name(&self) -> &'static str {
        "share groups deliver every record until it is finished"
    }

    fn observe(&mut self, fact: &Fact<'_>, ledger: &Ledger) -> Result<(), String> {
        self.step += 1;
        match fact {
            Fact::Share(ShareFact::Arrived {
                request,
                call,
                at,
                source,
            }) => {
                self.source = Some(*source);
                let verdicts = self.verdicts(call.holder, &call.acknowledgements);
                self.pending.insert(
                    *request,
                    PendingRequest {
                        step: self.step,
                        at: *at,
                        holder: call.holder,
                        verdicts,
                    },
                );

                Ok(())
            }
            Fact::Share(ShareFact::Answered {
                request,
                is_acknowledged,
                acquired,
            }) => {
                let Some(request) = self.pending.remove(request) else {
                    return Ok(());
                };
                if *is_acknowledged {
                    self.acknowledged(&request)?;
                }
                acquired
                    .iter()
                    .try_for_each(|range| self.delivered(&request, range, ledger))
            }
            Fact::Share(ShareFact::DeadLettered(offset)) => {
                let history = self.records.entry(*offset).or_default();
                history.may_be_dropped = true;
                history.finished.get_or_insert(self.step);
                Ok(())
            }
            Fact::FinalStart {
                group,
                start_offset,
                ..
            } if self.source.is_some_and(|it| it.group == *group) => {
                self.check_complete(*start_offset, ledger)
            }
            _ => Ok(()),
        }
    }
}

impl ShareSafety {
    fn verdicts(
        &mut self,
        holder: Holder,
        all: &[Acknowledgement],
    ) -> Vec<(u64, Verdict, Option<u16>)> {
        let offsets = all
            .iter()
            .flat_map(|it| it.offsets.clone().map(|offset| (offset, it.verdict)));
        let verdict = |(offset, verdict)| {
            let history: &mut RecordHistory = self.records.entry(offset).or_default();
            let held = history
                .deliveries
                .last_key_value()
                .filter(|(_, (to, _))| *to == holder)
                .map(|(number, _)| *number);
            history.may_be_dropped |= verdict == Verdict::Accept && held.is_some();
            (offset, verdict, held)
        };

        offsets.map(verdict).collect()
    }

    fn acknowledged(&mut self, request: &PendingRequest) -> Result<(), String> {
        let backoff = self.source.map(|source| source.backoff).unwrap_or_default();
        for (offset, verdict, held) in &request.verdicts {
            let history = self.records.entry(*offset).or_default();
            let Some(number) = held else {
                return Err(format!(
                    "{:?} acknowledged offset {offset} without holding it: {history:?}",
                    request.holder
                ));
            };

            match verdict {
                Verdict::Accept | Verdict::Reject => {
                    history.finished = history.finished.or(Some(self.step))
                }
                Verdict::Release(delay) => {
                    _ = history
                        .due
                        .insert(*number, request.at + delay.unwrap_or(backoff))
                }
                Verdict::Gap | Verdict::Renew | Verdict::Return => {}
            }

            history.check_delays(*offset)?;
        }

        Ok(())
    }

    fn delivered(
        &mut self,
        request: &PendingRequest,
        range: &AcquiredRange,
        ledger: &Ledger,
    ) -> Result<(), String> {
        for offset in range.offsets.clone() {
            if !self.is_visible(Offset(offset), ledger) {
                return Err(format!(
                    "offset {offset} was delivered, but it is uncommitted, aborted or a marker"
                ));
            }

            let history = self.records.entry(offset).or_default();
            if history
                .finished
                .is_some_and(|finished| finished < request.step)
            {
                return Err(format!(
                    "offset {offset} was delivered after it was finished: {history:?}"
                ));
            }

            if history
                .deliveries
                .insert(range.deliveries, (request.holder, request.at))
                .is_some()
            {
                return Err(format!(
                    "offset {offset} had delivery {} twice: {history:?}",
                    range.deliveries
                ));
            }

            history.check_delays(offset)?;
        }

        Ok(())
    }

    /// Returns whether the group may receive the record at `offset`.
    fn is_visible(&self, offset: Offset, ledger: &Ledger) -> bool {
        let Some(ShareSource {
            group, isolation, ..
        }) = self.source
        else {
            return false;
        };

        let entries = ledger.entries(group);
        let Some(entry) = entries
            .get(entries.partition_point(|entry| entry.digest.header.next_offset() <= offset))
        else {
            return false;
        };

        let transactions = ledger.transactions(group);
        let base = entry.digest.header.base_offset;
        match entry.digest.role {
            BatchRole::Plain => true,
            BatchRole::Transactional => {
                isolation == Isolation::ReadUncommitted
                    || (transactions.ending(base).is_some() && !transactions.is_aborted(base))
            }
            BatchRole::Marker(_) => false,
        }
    }

    fn check_complete(&self, start: Offset, ledger: &Ledger) -> Result<(), String> {
        let Some(ShareSource { group, .. }) = self.source else {
            return Ok(());
        };

        let is_lost = |offset: &u64| {
            self.is_visible(Offset(*offset), ledger)
                && !ledger.is_compacted_before(group, Offset(offset + 1))
                && self
                    .records
                    .get(offset)
                    .is_none_or(|history| !history.may_be_dropped)
        };

        match (start.0..ledger.next_offset(group).0).find(is_lost) {
            Some(offset) => Err(format!(
                "offset {offset} was neither accepted nor dead-lettered: {:?}",
                self.records.get(&offset)
            )),
            None => Ok(()),
        }
    }
}

impl RecordHistory {
    fn check_delays(&self, offset: u64) -> Result<(), String> {
        let is_early = |(number, due): (&u16, &Monotonic)| {
            self.deliveries
                .range(number + 1..)
                .any(|(_, (_, at))| at < due)
        };
        if self.due.iter().any(is_early) {
            Err(format!("offset {offset} was delivered early: {self:?}"))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::check::fixtures::{GROUP, data, first_committed, life, must_fail, must_pass};
    use crate::clients::share_consumer::ShareCall;

    const FIRST: &[AcquiredRange] = &[AcquiredRange {
        offsets: 0..=0,
        deliveries: 1,
    }];
    const SECOND: &[AcquiredRange] = &[AcquiredRange {
        offsets: 0..=0,
        deliveries: 2,
    }];

    /// Builds the history of a log with one record. Each step is a consumer, its verdict on the record, and what it
    /// receives. The steps are 1 ms apart, and the back-off is 2 ms.
    fn history(steps: &[(u64, Option<Verdict>, &'static [AcquiredRange])]) -> Vec<Fact<'static>> {
        let source = ShareSource {
            group: GROUP,
            isolation: Isolation::ReadUncommitted,
            backoff: Duration::from_millis(2),
        };

        let mut facts = vec![first_committed(1, vec![data(1, 1, 0, 1)].leak())];
        for ((holder, verdict, acquired), step) in steps.iter().zip(0..) {
            let acknowledgements = verdict
                .map(|verdict| Acknowledgement {
                    offsets: 0..=0,
                    verdict,
                })
                .into_iter()
                .collect();
            let call = Box::leak(Box::new(ShareCall {
                holder: Holder(*holder),
                closed: None,
                acknowledgements,
                records_max: 1,
            }));

            let request = RequestId(step);
            facts.push(Fact::Share(ShareFact::Arrived {
                request,
                call,
                at: Monotonic(step * 1000),
                source,
            }));

            facts.push(Fact::Share(ShareFact::Answered {
                request,
                is_acknowledged: true,
                acquired,
            }));
        }

        facts
    }

    #[test]
    fn each_promise_is_checked() {
        let accept = Some(Verdict::Accept);
        let release = Some(Verdict::Release(None));
        let ended = |steps| {
            [
                history(steps),
                vec![Fact::FinalStart {
                    life: life(1),
                    group: GROUP,
                    start_offset: Offset(0),
                }],
            ]
            .concat()
        };

        let check = ShareSafety::default;
        let good = [
            (1, None, FIRST),
            (1, release, &[]),
            (2, None, &[]),
            (2, None, SECOND),
            (2, accept, &[]),
        ];
        must_pass(check(), &ended(&good));
        must_fail(
            check(),
            &ended(&good[..4]),
            "neither accepted nor dead-lettered",
        );

        must_fail(
            check(),
            &history(&[(1, None, FIRST), (1, accept, &[]), (2, None, SECOND)]),
            "after it was finished",
        );
        must_fail(
            check(),
            &history(&[(1, None, FIRST), (2, None, SECOND), (1, accept, &[])]),
            "without holding",
        );

        must_fail(
            check(),
            &history(&[(1, None, FIRST), (2, None, FIRST)]),
            "twice",
        );

        must_fail(
            check(),
            &history(&[(1, None, FIRST), (1, release, &[]), (2, None, SECOND)]),
            "early",
        );
    }
}
