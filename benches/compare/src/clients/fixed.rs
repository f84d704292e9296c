//! The client of the fixed load. Every batch holds one record, however fast the brokers are. A client library would
//! send larger batches to slower brokers, and so hide the cost of a batch.

use super::Topic;
use super::librdkafka::{ASK, admin};
use super::wire::{put_string, read_frame, take, take_count, take_string};
use crate::clock::{self, PATIENCE};
use crate::load::RECORD_BYTES;
use anyhow::ensure;
use bytes::{Buf as _, BufMut as _};
use rand::RngCore as _;
use std::io::Write as _;
use std::net::TcpStream;

/// A connection to each leader, with a Produce request that has one batch for each of the leader's partitions.
pub struct FixedProducer {
    leaders: Vec<(TcpStream, Vec<u8>)>,
    partitions: usize,
    buffer: Vec<u8>,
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

            let stream = TcpStream::connect(format!("{}:{}", broker.host(), broker.port()))?;
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(PATIENCE))?;
            leaders.push((stream, produce_frame(&topic.name, &partitions)?));
        }

        Ok(Self {
            leaders,
            partitions: topic.partitions as usize,
            buffer: Vec::new(),
        })
    }

    /// Writes one batch to every partition, and fails unless all are acknowledged.
    pub fn write_to_all(&mut self) -> anyhow::Result<()> {
        for (stream, frame) in &mut self.leaders {
            stream.write_all(frame)?;
        }

        let mut acknowledged = 0;
        for (stream, _) in &mut self.leaders {
            acknowledged += acknowledged_batches(read_frame(stream, &mut self.buffer)?)?;
        }

        ensure!(
            acknowledged == self.partitions,
            "only {acknowledged} of {} batches were acknowledged",
            self.partitions
        );
        Ok(())
    }
}

/// Encodes a Produce request in version 7, with its length prefix.
fn produce_frame(topic: &str, partitions: &[i32]) -> anyhow::Result<Vec<u8>> {
    let mut request = Vec::new();
    request.put_i16(0); // Produce
    request.put_i16(7);
    request.put_i32(0); // correlation id
    put_string(&mut request, b"compare")?;
    request.put_i16(-1); // no transactional id
    request.put_i16(-1); // acks=all
    request.put_i32(ASK.as_millis().try_into()?);
    request.put_i32(1); // topics
    put_string(&mut request, topic.as_bytes())?;
    request.put_i32(partitions.len().try_into()?);

    for &partition in partitions {
        request.put_i32(partition);
        request.extend(with_length(&batch()?)?);
    }

    with_length(&request)
}

/// Encodes a batch of one random record.
fn batch() -> anyhow::Result<Vec<u8>> {
    let mut value = [0; RECORD_BYTES];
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

fn acknowledged_batches(mut response: &[u8]) -> anyhow::Result<usize> {
    let rest = &mut response;
    take(rest, 8)?; // correlation id, topics
    take_string(rest)?;

    let partitions = take_count(rest)?;
    for _ in 0..partitions {
        let partition = rest.try_get_i32()?;
        let error = rest.try_get_i16()?;
        ensure!(
            error == 0,
            "partition {partition} rejected a batch with Kafka error {error}"
        );
        take(rest, 24)?; // base offset, append time, log start offset
    }

    Ok(partitions)
}
