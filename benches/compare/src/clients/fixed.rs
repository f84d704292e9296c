//! The client of the fixed load. Every batch holds one record, however fast the brokers are. A client library would
//! send larger batches to slower brokers, and so hide the cost of a batch.

use super::librdkafka::{ASK, admin};
use super::wire::{put_string, request_header, take, take_count, take_string};
use super::{Connection, Topic};
use crate::clock::{self, PATIENCE};
use crate::load::RECORD_BYTES;
use anyhow::ensure;
use bytes::{Buf as _, BufMut as _};
use rand::Rng as _;

/// A connection to each leader, with a Produce request that has one batch for each of the leader's partitions.
pub struct FixedProducer {
    leaders: Vec<(Connection, Vec<u8>)>,
    partitions: usize,
}

impl FixedProducer {
    pub fn connect(topic: &Topic) -> anyhow::Result<Self> {
        let metadata = admin(topic)?
            .inner()
            .fetch_metadata(Some(&topic.name), ASK)?;

        let mut leaders = Vec::new();
        for broker in metadata.brokers() {
            let partitions: Vec<i32> = metadata
                .topics()
                .iter()
                .flat_map(|topic| topic.partitions())
                .filter(|partition| partition.leader() == broker.id())
                .map(|partition| partition.id())
                .collect();
            if partitions.is_empty() {
                continue;
            }

            let connection = topic.cluster.connect(broker.port().try_into()?, PATIENCE)?;
            leaders.push((
                connection,
                produce_request(&topic.name, &partitions, RECORD_BYTES)?,
            ));
        }

        Ok(Self {
            leaders,
            partitions: topic.partitions as usize,
        })
    }

    /// Writes one batch to every partition, and fails unless all are acknowledged.
    pub fn write_to_all(&mut self) -> anyhow::Result<()> {
        for (connection, request) in &mut self.leaders {
            connection.send(request)?;
        }

        let mut acknowledged = 0;
        for (connection, _) in &mut self.leaders {
            for (partition, error) in produce_results(connection.receive()?)? {
                ensure!(
                    error == 0,
                    "partition {partition} rejected a batch with Kafka error {error}"
                );
                acknowledged += 1;
            }
        }

        ensure!(
            acknowledged == self.partitions,
            "only {acknowledged} of {} batches were acknowledged",
            self.partitions
        );
        Ok(())
    }
}

/// Encodes a Produce request in version 7, with one record for each partition.
pub(super) fn produce_request(
    topic: &str,
    partitions: &[i32],
    value_bytes: usize,
) -> anyhow::Result<Vec<u8>> {
    let mut request = request_header(PRODUCE, 7)?;
    request.put_i16(-1); // no transactional id
    request.put_i16(-1); // acks=all
    request.put_i32(ASK.as_millis().try_into()?);
    request.put_i32(1); // topics
    put_string(&mut request, topic.as_bytes())?;
    request.put_i32(partitions.len().try_into()?);

    for &partition in partitions {
        request.put_i32(partition);
        request.extend(with_length(&batch(value_bytes)?)?);
    }

    Ok(request)
}

/// Encodes a batch of one random record.
fn batch(value_bytes: usize) -> anyhow::Result<Vec<u8>> {
    let mut value = vec![0; value_bytes];
    rand::rng().fill_bytes(&mut value);

    let mut record = vec![0, 0, 0, 1]; // attributes, time delta, offset delta, null key
    put_varint(&mut record, value.len());
    record.put_slice(&value);
    record.put_u8(0); // headers

    let timestamp = clock::unix_ms()?;
    let mut checksummed = Vec::new();
    checksummed.put_i16(0); // attributes
    checksummed.put_i32(0); // last offset delta
    checksummed.put_i64(timestamp);
    checksummed.put_i64(timestamp);
    checksummed.put_bytes(0xff, 14); // no producer id, epoch or sequence
    checksummed.put_i32(1); // records
    put_varint(&mut checksummed, record.len());
    checksummed.extend(record);

    let mut body = Vec::new();
    body.put_i32(-1); // no leader epoch
    body.put_u8(2); // format
    body.put_u32(crc32c::crc32c(&checksummed));
    body.extend(checksummed);

    let base_offset = vec![0; 8];
    Ok([base_offset, with_length(&body)?].concat())
}

fn with_length(bytes: &[u8]) -> anyhow::Result<Vec<u8>> {
    Ok([&u32::try_from(bytes.len())?.to_be_bytes(), bytes].concat())
}

fn put_varint(bytes: &mut Vec<u8>, length: usize) {
    let mut zigzag = 2 * length;
    while zigzag >= 0x80 {
        bytes.push(zigzag.to_le_bytes()[0] | 0x80);
        zigzag >>= 7;
    }
    bytes.push(zigzag.to_le_bytes()[0]);
}

/// Returns each partition of a Produce response with its error code.
pub(super) fn produce_results(mut response: &[u8]) -> anyhow::Result<Vec<(i32, i16)>> {
    let rest = &mut response;
    take(rest, 8)?; // correlation id, topics
    take_string(rest)?;

    let mut results = Vec::new();
    for _ in 0..take_count(rest)? {
        results.push((rest.try_get_i32()?, rest.try_get_i16()?));
        take(rest, 24)?; // base offset, append time, log start offset
    }

    Ok(results)
}

const PRODUCE: i16 = 0;
