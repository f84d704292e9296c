//! Offset commits within transactions (KIP-447), and the markers that end them.
//!
//! The runtime is the log's only writer, so a marker is a request here. It is answered once the records that replace
//! or remove the transaction's pending offsets are committed. Each pending offset carries its transaction's serial, so
//! that a late duplicate of a marker does not end the next transaction.
//!
//! The offset that was written last wins, as in Kafka: a commit removes the earlier pending offsets of its partition.

use super::leader::LeaderContext;
use super::limits::MARKERS_REMEMBERED;
use super::offsets::offset_record;
use super::pending_offsets::tombstone;
use super::record::{GroupRecord, OffsetValue, PendingKey, PendingValue};
use super::setbacks::corrected;
use super::store::OffsetKey;
use super::types::{GroupError, GroupResponse, PendingProducer, VerifiedTransaction};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use raftline_machines::machine::MarkerWrite;
use raftline_proto::ids::ProducerId;
use raftline_proto::time::Monotonic;
use raftline_proto::transactions::{Outcome, Producer, Serial};
use raftline_shard::types::RequestId;

/// The markers that this leader has received. They reveal a transaction that ended after a commit of its offsets was
/// verified. No marker would ever remove those offsets.
#[derive(Debug)]
pub(super) struct RecentMarkers {
    /// The time since which every marker is included.
    since: Monotonic,
    serials: BTreeMap<ProducerId, Serial>,
}

impl RecentMarkers {
    pub const fn new(now: Monotonic) -> Self {
        Self {
            since: now,
            serials: BTreeMap::new(),
        }
    }

    /// Checks that the transaction has not ended since its verification began.
    pub fn check(&self, transaction: &VerifiedTransaction) -> Result<(), GroupError> {
        match self.serials.get(&transaction.producer.id) {
            Some(last) if !transaction.serial.is_after(*last) => Err(GroupError::InvalidTxnState),
            _ if transaction.asked_at <= self.since => Err(GroupError::CoordinatorLoadInProgress),
            _ => Ok(()),
        }
    }

    fn note(&mut self, producer: ProducerId, serial: Serial, now: Monotonic) {
        if self.serials.len() >= MARKERS_REMEMBERED {
            *self = Self::new(now);
        }
        let last = self.serials.entry(producer).or_insert(serial);
        if serial.is_after(*last) {
            *last = serial;
        }
    }
}

impl LeaderContext<'_> {
    /// Builds the record of an offset that a transaction commits.
    pub(super) fn pending_record(
        &self,
        transaction: &VerifiedTransaction,
        (group, at): (&str, OffsetKey),
        offset: OffsetValue,
    ) -> GroupRecord {
        let last = self
            .turn
            .log
            .transactional
            .of_partition(group, &at)
            .map(|(_, value)| value.order)
            .max();

        let Producer {
            id: producer,
            epoch,
        } = transaction.producer;
        let serial = transaction.serial;

        GroupRecord::PendingOffset {
            key: PendingKey {
                group: group.into(),
                topic: at.0,
                partition: at.1,
                producer,
            },
            value: Some(PendingValue {
                offset,
                epoch,
                serial,
                order: last.map_or(0, |last| last + 1),
            }),
        }
    }

    /// Applies or drops the pending offsets of the transaction that a marker ends. An operator's marker drops all of
    /// the producer's.
    pub(super) fn end_transaction(&mut self, write: &MarkerWrite, request: RequestId) {
        let producer = write.producer.id;
        let serial = write.marker.serial;
        let planned = &self.turn.log.transactional;
        let has_ended =
            |value: &PendingValue| serial == Serial::NONE || !value.serial.is_after(serial);

        let mut records = Vec::new();
        for (key, value) in planned
            .of_producer(producer)
            .filter(|(_, value)| has_ended(value))
        {
            if write.marker.outcome == Outcome::Commit && value.serial == serial {
                let at = (key.topic.clone(), key.partition);
                let earlier = planned
                    .of_partition(&key.group, &at)
                    .filter(|(_, other)| other.order < value.order);
                records.extend(earlier.map(tombstone));

                let topic = self.history.named(&key.topic);
                if let Some(valid) = corrected(topic, key.partition, &value.offset) {
                    let offset = OffsetValue {
                        commit_timestamp: self.turn.now.wall,
                        ..valid.into_owned()
                    };
                    records.push(offset_record(&key.group, at, Some(offset)));
                }
            }

            // The tombstone is last, so that a repeated marker finishes the work if only a part is committed.
            records.push(tombstone((key, value)));
        }

        if serial == Serial::NONE && records.is_empty() {
            return self.turn.refuse(request, GroupError::InvalidTxnState);
        }

        if records.is_empty() && self.turn.log.is_uncertain {
            // Offsets of this transaction may yet commit, and would never get another marker. Writing a record that
            // changes nothing makes the answer wait for their outcome.
            let key = PendingKey {
                group: String::new(),
                topic: String::new(),
                partition: -1,
                producer,
            };
            records.push(GroupRecord::PendingOffset { key, value: None });
        }

        if serial != Serial::NONE {
            self.markers.note(producer, serial, self.turn.now.monotonic);
        }
        self.turn.append_each(records);
        self.turn
            .respond_committed(request, "", GroupResponse::Done);
    }

    pub(super) fn list_pending_producers(&mut self, request: RequestId) {
        let producers = self
            .store
            .transactional
            .first_of_each_producer()
            .map(|(key, value)| PendingProducer {
                producer: Producer {
                    id: key.producer,
                    epoch: value.epoch,
                },
                serial: value.serial,
                since: value.offset.commit_timestamp,
            });

        self.turn.respond(
            request,
            Ok(GroupResponse::PendingProducers(producers.collect())),
        );
    }

    /// Returns whether an open transaction may still change a group's offset.
    pub(super) fn is_unstable(&self, group: &str, at: &OffsetKey) -> bool {
        let both = [&self.store.transactional, &self.turn.log.transactional];
        both.iter()
            .any(|pending| pending.of_partition(group, at).next().is_some())
    }
}
