//! Encodes the records of `__transaction_state` in Kafka's format, so that Kafka's formatter can read them.
//!
//! ```text
//! key    i16 type (0), string transactional id
//! value  i16 version (1), i64 producer id, i16 epoch, i32 timeout, i8 state, topics with their partitions,
//!        i64 update time, i64 start time, tagged fields (flexible encoding)
//!   tag 0      i64 previous producer id
//!   tag 1      i64 next producer id
//!   tag 2      i16 client transaction version: 2 if the transaction's end raised the epoch
//!   own tag    i32 serial, i16 previous epoch, u8 1 if the abort was forced, and an i64 Raft group per partition
//!   next tag   i64 history stamp; since feature level 16
//! ```

use super::limits::PARTICIPANTS_MAX;
use super::record::{Participant, Transaction, TransactionRecord, TransactionState};
use crate::fields::{
    OWN_TAG, Read, RecordError, compact_list, compact_text, int16, int32, int64, millis,
    no_tagged_fields, put_compact_count, put_compact_text, put_int16, put_int32, put_int64,
    put_millis, put_tagged_fields, put_text, tagged_fields, text,
};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;
use raftline_collections::CollectOrdered;
use raftline_machines::machine::KeyValue;
use raftline_proto::cursor::{Reader, Writer};
use raftline_proto::ids::{GroupId, ProducerId};
use raftline_proto::metadata::HistoryStamp;
use raftline_proto::time::Timestamp;
use raftline_proto::transactions::{Producer, Serial};

const KEY_TYPE: i16 = 0;
const VALUE_VERSION: i16 = 1;
const PREVIOUS_ID_TAG: u32 = 0;
const NEXT_ID_TAG: u32 = 1;
const CLIENT_VERSION_TAG: u32 = 2;
const STAMP_TAG: u32 = OWN_TAG + 1;

impl TransactionRecord {
    /// Encodes the record's key and value.
    #[must_use]
    pub fn encode(&self) -> KeyValue {
        let mut key = Writer::new();
        put_int16(&mut key, KEY_TYPE);
        put_text(&mut key, &self.id);
        (
            key.into_bytes(),
            self.value.as_ref().map(Transaction::encode),
        )
    }

    /// Decodes a record. A missing value is a tombstone.
    ///
    /// # Errors
    /// Fails if the record is malformed, or has a type or version that this release does not know.
    pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Self, RecordError> {
        let mut key = Reader::new(key);
        let id = match int16(&mut key)? {
            KEY_TYPE => text(&mut key)?,
            found => return Err(RecordError::Kind { found }),
        };
        key.finish()?;
        Ok(Self {
            id,
            value: value.map(Transaction::decode).transpose()?,
        })
    }
}

impl Transaction {
    /// Encodes the value of the id's record.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new();
        put_int16(&mut writer, VALUE_VERSION);
        put_int64(&mut writer, self.producer.id.0.cast_signed());
        put_int16(&mut writer, self.producer.epoch.cast_signed());
        put_millis(
            &mut writer,
            u32::try_from(self.timeout.as_millis()).unwrap_or(u32::MAX),
        );

        writer.u8((0..)
            .zip(TransactionState::ALL)
            .find(|(_, it)| *it == self.state)
            .map_or(0, |(at, _)| at));

        let participants: Vec<&Participant> = self.participants.iter().collect();
        let topics = || participants.chunk_by(|left, right| left.topic == right.topic);
        put_compact_count(&mut writer, topics().count());

        for topic in topics() {
            put_compact_text(&mut writer, &topic[0].topic);
            put_compact_count(&mut writer, topic.len());
            for participant in topic.iter() {
                put_int32(&mut writer, participant.partition);
            }
            put_tagged_fields(&mut writer, &[]);
        }

        put_int64(&mut writer, self.updated.get());
        put_int64(&mut writer, self.started.map_or(-1, Timestamp::get));
        put_tagged_fields(&mut writer, &self.tagged_fields());
        writer.into_bytes()
    }

    fn tagged_fields(&self) -> Vec<(u32, Writer)> {
        let field = |tag, bytes: &[u8]| (tag, Writer::after(bytes.to_vec()));
        let mut own = Writer::new();
        put_int32(&mut own, self.serial.0.cast_signed());
        put_int16(
            &mut own,
            self.previous
                .map_or(0, |previous| previous.epoch.cast_signed()),
        );

        own.u8(self.is_forced.into());
        for participant in self.participants.iter() {
            put_int64(&mut own, participant.group.0.cast_signed());
        }

        let fields = [
            self.previous
                .map(|previous| field(PREVIOUS_ID_TAG, &previous.id.0.to_be_bytes())),
            self.next_id
                .map(|id| field(NEXT_ID_TAG, &id.0.to_be_bytes())),
            self.raises_epoch
                .then(|| field(CLIENT_VERSION_TAG, &2_i16.to_be_bytes())),
            Some((OWN_TAG, own)),
            self.stamp
                .map(|stamp| field(STAMP_TAG, &stamp.0.to_be_bytes())),
        ];
        fields.into_iter().flatten().collect()
    }

    /// Decodes the value of an id's record.
    ///
    /// # Errors
    /// The same as [`TransactionRecord::decode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let reader = &mut Reader::new(bytes);
        match int16(reader)? {
            VALUE_VERSION => {}
            found => return Err(RecordError::Version { found }),
        }

        let producer = Producer {
            id: producer_id(reader)?,
            epoch: int16(reader)?.cast_unsigned(),
        };
        let timeout = Duration::from_millis(millis(reader)?.into());
        let found = reader.u8()?;
        let state = *TransactionState::ALL
            .get(usize::from(found))
            .ok_or(RecordError::Tag { found })?;
        let topics = compact_list(reader, PARTICIPANTS_MAX, 3, topic)?;
        let updated = Timestamp(int64(reader)?);
        let started = Some(int64(reader)?).filter(|at| *at != -1);
        let mut previous_id = None;
        let mut next_id = None;
        let mut raises_epoch = false;
        let mut own = &[][..];
        let mut stamp = None;

        tagged_fields(reader, |tag, field| {
            match tag {
                PREVIOUS_ID_TAG => previous_id = Some(producer_id(field)?),
                NEXT_ID_TAG => next_id = Some(producer_id(field)?),
                CLIENT_VERSION_TAG => raises_epoch = int16(field)? >= 2,
                OWN_TAG => own = field.bytes(field.remaining())?,
                STAMP_TAG => stamp = Some(HistoryStamp(int64(field)?.cast_unsigned())),
                _ => return Ok(false),
            }
            Ok(true)
        })?;

        reader.finish()?;
        let own = &mut Reader::new(own);
        let serial = Serial(int32(own)?.cast_unsigned());
        let epoch = int16(own)?.cast_unsigned();
        let is_forced = own.u8()? != 0;
        let partitions = topics
            .iter()
            .flat_map(|(topic, all)| all.iter().map(move |one| (topic, *one)));

        let participant = |(topic, partition): (&String, i32)| {
            Ok(Participant {
                topic: topic.clone(),
                partition,
                group: GroupId(int64(own)?.cast_unsigned()),
            })
        };

        let participants = partitions.map(participant).collect::<Read<Vec<_>>>()?;

        Ok(Self {
            producer,
            next_id,
            previous: previous_id.map(|id| Producer { id, epoch }),
            timeout,
            state,
            serial,
            raises_epoch,
            is_forced,
            participants: participants.into_iter().collect_set(),
            started: started.map(Timestamp),
            updated,
            stamp,
        })
    }
}

fn producer_id(reader: &mut Reader<'_>) -> Read<ProducerId> {
    Ok(ProducerId(int64(reader)?.cast_unsigned()))
}

fn topic(reader: &mut Reader<'_>) -> Read<(String, Vec<i32>)> {
    let topic = (
        compact_text(reader)?,
        compact_list(reader, PARTICIPANTS_MAX, 4, int32)?,
    );
    no_tagged_fields(reader)?;
    Ok(topic)
}
