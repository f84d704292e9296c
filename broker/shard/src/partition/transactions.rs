//! Decides on the leader whether transactional batches and markers may be appended, and answers queries about
//! transactions (docs/internals/transactions.md).
//!
//! A batch may open a transaction only after the transaction coordinator has confirmed it (KIP-890). Otherwise a
//! delayed batch could arrive after its marker, and no marker would ever end it. The caller first takes the position of
//! the log's end, then asks the coordinator, and then sends the batch with that position. The batch is rejected if
//! another leader came in between, or a marker that may have ended its transaction.

use super::Partition;
use super::produce::Admission;
use crate::group::Group;
use crate::group::context::Context;
use crate::group::tail::Tail;
use crate::limits::OPEN_TRANSACTIONS_MAX;
use crate::types::{
    Effect, Precondition, ProduceError, ProduceRequest, ProducerDescription, Reply, RequestId,
};
use core::cmp::Ordering;
use raftline_proto::entry::ProducerBatch;
use raftline_proto::ids::{EntryId, Index, Offset, Term};
use raftline_proto::producers::ProducerState;
use raftline_proto::transactions::{BatchRole, Isolation, Marker, Outcome, Producer, Serial};

impl Partition {
    /// Returns the offset below which every transaction has ended.
    pub fn last_stable_offset(&self, tail: &Tail) -> Offset {
        match self.transactions.oldest_open() {
            Some(open) => open.start.offset.max(tail.start_offset()),
            None => tail.high_watermark(),
        }
    }

    /// Returns the offset below which a reader may read.
    pub fn readable_end(&self, isolation: Isolation, tail: &Tail) -> Offset {
        match isolation {
            Isolation::ReadUncommitted => tail.high_watermark(),
            Isolation::ReadCommitted => self.last_stable_offset(tail),
        }
    }

    /// Answers whether the producer's next batch needs verification, and if so, with the position of the log's end.
    pub fn check_transaction<P>(
        &self,
        request: RequestId,
        producer: Producer,
        context: &mut Context<'_, '_, P>,
    ) {
        let end = EntryId::new(context.term(), context.tail().last_index());
        let checked = match self.producers.head(producer.id) {
            _ if !context.leads() => Err(ProduceError::NotLeader {
                leader: context.leader(),
                term: end.term,
            }),
            Some(head) if head.is_open && head.epoch == producer.epoch => Ok(None),
            Some(_) | None => Ok(Some(end)),
        };

        context.effect(Effect::Reply {
            request,
            reply: Reply::TransactionChecked(checked),
        });
    }

    /// Answers with the committed state of all producers.
    pub fn describe_producers<P>(&self, request: RequestId, context: &mut Context<'_, '_, P>) {
        let describe = |state: &ProducerState| ProducerDescription {
            producer: Producer {
                id: state.id,
                epoch: state.epoch,
            },
            last_sequence: state.batches.last().map(|batch| batch.last_sequence),
            last_timestamp: state.last_write().1,
            coordinator_epoch: state.marker().map(|marker| marker.coordinator_epoch),
            open: state
                .open()
                .and_then(|start| self.transactions.open_at(start.offset)),
        };

        let described = context.read_access().map(|_| {
            self.producers
                .committed_states()
                .iter()
                .map(describe)
                .collect()
        });

        context.effect(Effect::Reply {
            request,
            reply: Reply::Producers(described),
        });
    }

    /// Returns whether a batch must be retried because of a restore or an unsafe recovery
    /// (docs/internals/setbacks.md).
    ///
    /// A transaction that is open in the kept log may have ended in the lost part. Neither the batches nor the commit
    /// of a later transaction may join it, so they wait until it is aborted.
    pub(super) fn awaits_recovery(&self, request: &ProduceRequest, group: &Group) -> bool {
        let (Some(kept_end), Some(stamp)) = (group.kept_end, request.batch.producer) else {
            return false;
        };
        let inherited_epoch = || {
            let state = self.producers.current(stamp.id)?;
            (state.open()?.offset < kept_end).then_some(state.epoch)
        };

        match request.batch.role {
            BatchRole::Transactional => inherited_epoch().is_some(),
            BatchRole::Marker(marker) if marker.outcome == Outcome::Commit => {
                let raise = u16::from(request.precondition == Precondition::RaisesEpoch);
                inherited_epoch().is_some_and(|epoch| stamp.epoch > epoch + raise)
            }
            BatchRole::Marker(_) | BatchRole::Plain => false,
        }
    }

    /// Checks a batch of records, whose sequence is in order, against its producer's transaction.
    pub(super) fn check_batch_role(
        &self,
        (stamp, role): (ProducerBatch, BatchRole),
        precondition: Precondition,
        term: Term,
    ) -> Result<(), ProduceError> {
        let head = self.producers.head(stamp.id);
        if precondition == Precondition::NewProducer && head.is_none() && stamp.base_sequence != 0 {
            return Err(ProduceError::OutOfOrderSequence {
                expected: 0,
                found: stamp.base_sequence,
            });
        }

        let open_in = head.filter(|head| head.is_open).map(|head| head.epoch);
        if role == BatchRole::Plain {
            return open_in.map_or(Ok(()), |_| Err(ProduceError::TransactionState));
        }
        if open_in == Some(stamp.epoch) {
            return Ok(());
        }

        let Precondition::Verified {
            since,
            serial,
            starts_at_zero,
        } = precondition
        else {
            return Err(ProduceError::Unverified);
        };

        let state = self.producers.current(stamp.id);
        if since.term != term || self.may_have_ended(state.as_ref(), serial, since.index) {
            return Err(ProduceError::Unverified);
        }

        if starts_at_zero && state.is_none() && stamp.base_sequence != 0 {
            return Err(ProduceError::OutOfOrderSequence {
                expected: 0,
                found: stamp.base_sequence,
            });
        }

        if self.transactions.open_count() + self.producers.pending_transactions()
            >= OPEN_TRANSACTIONS_MAX
        {
            return Err(ProduceError::Busy);
        }

        Ok(())
    }

    /// Returns whether a marker after the index `since` may have ended the producer's transaction `serial`.
    fn may_have_ended(&self, state: Option<&ProducerState>, serial: Serial, since: Index) -> bool {
        let may_be_forgotten = self.producers.forgotten_through() > since;
        let Some(state) = state else {
            return may_be_forgotten;
        };
        let Some(marker) = state.marker().filter(|marker| marker.entry.index > since) else {
            return false;
        };

        // EndTxn is answered before its markers are written, so in version 2 the next transaction's first batch can
        // overtake them. An operator's marker also leaves an earlier serial, but it follows a batch of its epoch.
        let ends_earlier_transaction = serial.is_after(marker.serial) && state.batches.is_empty();

        may_be_forgotten || !ends_earlier_transaction
    }

    /// Decides whether a marker is new, a duplicate, or rejected. A duplicate succeeds once the producer's last write
    /// is committed, because that write is the original marker or follows it.
    pub(super) fn judge_marker(
        &self,
        stamp: ProducerBatch,
        marker: Marker,
        precondition: Precondition,
    ) -> Admission {
        let state = self.producers.current(stamp.id);
        if let Precondition::OpenAt(expected) = precondition {
            let start = state.as_ref().and_then(ProducerState::open);
            if start.is_none_or(|start| start.offset != expected) {
                return Admission::Refused(ProduceError::TransactionState);
            }
        }

        if marker.serial == Serial::NONE {
            return match state.filter(|state| state.open().is_some()) {
                Some(state) if state.epoch == stamp.epoch => Admission::Append,
                Some(state) => Admission::Refused(ProduceError::ProducerFenced {
                    current: state.epoch,
                    found: stamp.epoch,
                }),
                None => Admission::Refused(ProduceError::TransactionState),
            };
        }

        let Some(state) = state else {
            return Admission::Append;
        };

        let is_new = match stamp.epoch.cmp(&state.epoch) {
            Ordering::Less => false,
            Ordering::Greater => true,
            Ordering::Equal => {
                precondition != Precondition::RaisesEpoch
                    && state
                        .marker()
                        .is_none_or(|last| marker.serial.is_after(last.serial))
            }
        };

        let (entry, max_timestamp) = state.last_write();
        match is_new {
            true => Admission::Append,
            false => Admission::Known {
                entry,
                base_offset: Offset::ZERO,
                max_timestamp,
            },
        }
    }
}
