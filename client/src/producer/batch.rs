//! The producer's record batches. An open batch still accepts records. A sealed batch accepts no more, and gets a
//! producer id and sequence number when it is first sent.

use crate::config::Compression;
use crate::record::Record;
use crate::wire::Convert;
use bytes::Bytes;
use raftline_proto::api;
use raftline_proto::batch::{BatchView, Builder, HEADER_BYTES, Header};
use raftline_proto::entry::ProducerBatch;
use raftline_proto::ids::ProducerId;
use raftline_proto::limits::BATCH_RECORDS_MAX;
use raftline_proto::time::Timestamp;

/// The id and epoch that a broker assigned to an idempotent producer (KIP-98).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProducerIdentity {
    pub(crate) id: ProducerId,
    pub(crate) epoch: u16,
    /// Whether the epoch belongs to one transaction, so that its batches are transactional.
    pub(crate) is_transactional: bool,
}

impl ProducerIdentity {
    pub(crate) fn of(reply: &api::InitProducerReply) -> Result<Self, String> {
        if let Some(error) = &reply.error {
            return Err(error.message.clone());
        }

        let epoch = u16::try_from(reply.producer_epoch).map_err(|_| {
            format!(
                "the broker returned an invalid producer epoch ({}, above 65535). This is a bug in the \
                 broker: please report it",
                reply.producer_epoch
            )
        })?;

        Ok(Self {
            id: ProducerId(reply.producer_id),
            epoch,
            is_transactional: false,
        })
    }
}

/// Returns an upper bound on the bytes that a record adds to a batch.
pub(crate) fn record_bytes_max(record: &Record) -> usize {
    with_headers(record, |headers| {
        Builder::record_bytes_max(record.key.as_deref(), record.value.as_deref(), headers)
    })
}

/// Returns the size of a batch that holds only one record of `record_bytes`.
pub(crate) fn single_batch_bytes(record_bytes: usize) -> usize {
    HEADER_BYTES + record_bytes
}

/// A batch that still accepts records.
#[derive(Debug)]
pub(crate) struct OpenBatch {
    builder: Builder,
    compression: Compression,
    level: Option<i32>,
}

impl OpenBatch {
    pub(crate) fn new(compression: Compression) -> Self {
        Self {
            builder: Builder::new(compression.convert()),
            compression,
            level: None,
        }
    }

    pub(crate) fn at_level(mut self, level: Option<i32>) -> Self {
        self.builder.set_level(level);
        Self { level, ..self }
    }

    /// Returns true if a record of at most `record_bytes` fits within `batch_bytes`. The first record always fits.
    pub(crate) fn fits(&self, record_bytes: usize, batch_bytes: usize) -> bool {
        self.builder.is_empty()
            || self.builder.batch_bytes() + record_bytes <= batch_bytes
                && self.builder.record_count() < BATCH_RECORDS_MAX
    }

    /// Adds a record and returns its index in the batch, or `None` if the builder rejects it.
    pub(crate) fn push(&mut self, record: &Record, timestamp: Timestamp) -> Option<u32> {
        let index = self.builder.record_count();
        let key = record.key.as_deref();
        let value = record.value.as_deref();
        let pushed = with_headers(record, |headers| {
            self.builder.push(timestamp, key, value, headers)
        });
        pushed.ok().map(|()| index)
    }

    pub(crate) fn close(self) -> SealedBatch {
        SealedBatch {
            record_count: self.builder.record_count(),
            builder: Some(self.builder),
            bytes: Bytes::new(),
            compression: self.compression,
            level: self.level,
            identity: None,
        }
    }
}

fn with_headers<T>(record: &Record, use_them: impl FnOnce(&[Header<'_>]) -> T) -> T {
    if record.headers.is_empty() {
        return use_them(&[]);
    }
    let headers = record.headers.iter();
    let headers = headers.map(|header| Header {
        name: header.name.as_bytes(),
        value: header.value.as_deref(),
    });
    use_them(&headers.collect::<Vec<_>>())
}

/// A batch that accepts no more records. It is compressed and checksummed when first sent, once its producer id and
/// sequence number are known.
#[derive(Debug)]
pub(crate) struct SealedBatch {
    /// The records, until the batch is first encoded.
    builder: Option<Builder>,
    /// The encoded batch, once it has been encoded.
    bytes: Bytes,
    compression: Compression,
    level: Option<i32>,
    record_count: u32,
    identity: Option<ProducerIdentity>,
}

impl SealedBatch {
    pub(crate) fn record_count(&self) -> u32 {
        self.record_count
    }

    pub(crate) fn identity(&self) -> Option<ProducerIdentity> {
        self.identity
    }

    pub(crate) fn is_stamped(&self) -> bool {
        self.identity.is_some()
    }

    /// Clears the producer id and sequence number, so that the batch gets new ones before it is sent again.
    pub(crate) fn unstamp(&mut self) {
        self.identity = None;
    }

    /// Sets the producer id and base sequence, and encodes the batch. Changing them requires re-encoding, because the
    /// checksum covers them.
    pub(crate) fn stamp(&mut self, identity: ProducerIdentity, base_sequence: u32) {
        let gathered = self.builder.take();
        let mut builder = gathered.unwrap_or_else(|| to_builder(&self.bytes, self.compression));
        builder.set_level(self.level);
        builder.set_producer(ProducerBatch {
            id: identity.id,
            epoch: identity.epoch,
            base_sequence,
        });

        if identity.is_transactional {
            builder.set_transactional();
        }
        self.identity = Some(identity);
        self.bytes = builder.build();
    }

    /// Returns the encoded batch, encoding it if necessary.
    pub(crate) fn bytes(&mut self) -> Bytes {
        if let Some(builder) = self.builder.take() {
            self.bytes = builder.build();
        }
        self.bytes.clone()
    }
}

/// Decodes a batch that this client encoded back into a builder.
fn to_builder(bytes: &Bytes, compression: Compression) -> Builder {
    let view = BatchView::open(bytes).expect("this client built the batch");
    let mut builder = Builder::new(compression.convert());
    for record in view.records() {
        let record = record.expect("this client built the batch");
        let headers: Vec<Header<'_>> = record.headers.collect();
        let pushed = builder.push(record.timestamp, record.key, record.value, &headers);
        pushed.expect("the same records fitted before");
    }
    builder
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restamping_keeps_the_records() {
        let mut open = OpenBatch::new(Compression::Lz4);
        for number in 0..50_i64 {
            let record = Record::to("t")
                .key(format!("k{number}"))
                .value(vec![7; 100])
                .header("h", "v");
            let index = open.push(&record, Timestamp(1_000 + number)).expect("fits");
            assert_eq!(i64::from(index), number);
        }

        let mut sealed = open.close();
        let identity = |id| ProducerIdentity {
            id: ProducerId(id),
            epoch: 0,
            is_transactional: false,
        };
        sealed.stamp(identity(1), 10);

        let first = BatchView::open(&sealed.bytes()).expect("valid");
        sealed.unstamp();
        sealed.stamp(identity(2), 0);

        let second = BatchView::open(&sealed.bytes()).expect("valid");
        assert_eq!(second.header().producer.expect("stamped").id, ProducerId(2));

        let records = |view: &BatchView| -> Vec<_> {
            let records = view.records().map(|record| record.expect("readable"));
            records
                .map(|record| (record.timestamp, record.key.map(<[u8]>::to_vec)))
                .collect()
        };
        assert_eq!(records(&first), records(&second));
        assert_eq!(records(&first).len(), 50);
    }
}
