//! Finds the size of the batches that a client produced. The batches are fetched after the measurement, so that
//! fetching does not disturb it.

use super::Topic;
use super::librdkafka::{ASK, admin};
use super::wire::{put_string, record_counts, request_header, take, take_count, take_string};
use anyhow::{Context as _, ensure};
use bytes::{Buf as _, BufMut as _};

/// Returns the mean records per batch, sampled over a few megabytes from the middle of each of the first partitions.
pub(super) fn records_a_batch(topic: &Topic) -> anyhow::Result<f64> {
    let admin = admin(topic)?;
    let metadata = admin.inner().fetch_metadata(Some(&topic.name), ASK)?;
    let mut counts = Vec::new();
    for partition in metadata
        .topics()
        .iter()
        .flat_map(|topic| topic.partitions())
        .take(PARTITIONS_READ)
    {
        let leader = metadata
            .brokers()
            .iter()
            .find(|broker| broker.id() == partition.leader());
        let leader =
            leader.with_context(|| format!("partition {} has no leader", partition.id()))?;
        let (_, end) = admin
            .inner()
            .fetch_watermarks(&topic.name, partition.id(), ASK)?;

        let mut connection = topic.cluster.connect(leader.port().try_into()?, ASK)?;
        let response = connection.ask(&fetch_request(&topic.name, partition.id(), end / 2)?)?;
        counts.extend(record_counts(batches_of(response)?));
    }

    ensure!(
        !counts.is_empty(),
        "what was acknowledged cannot be read back"
    );

    Ok(f64::from(counts.iter().sum::<u32>()) / counts.len() as f64)
}

/// Encodes a Fetch request in version 4.
fn fetch_request(topic: &str, partition: i32, offset: i64) -> anyhow::Result<Vec<u8>> {
    let mut request = request_header(FETCH, 4)?;
    request.put_i32(-1); // no replica
    request.put_i32(0); // no wait
    request.put_i32(1); // bytes at least
    request.put_i32(FETCH_BYTES);
    request.put_i8(0); // read uncommitted
    request.put_i32(1); // topics
    put_string(&mut request, topic.as_bytes())?;
    request.put_i32(1); // partitions
    request.put_i32(partition);
    request.put_i64(offset);
    request.put_i32(FETCH_BYTES);
    Ok(request)
}

fn batches_of(mut answer: &[u8]) -> anyhow::Result<&[u8]> {
    let rest = &mut answer;
    take(rest, 12)?; // correlation id, throttle time, topics
    take_string(rest)?;
    take(rest, 8)?; // partitions, and this one's number

    let error = rest.try_get_i16()?;
    ensure!(error == 0, "a fetch is refused with error {error}");
    take(rest, 16)?; // high watermark, last stable offset

    let aborted = take_count(rest)?;
    take(rest, 16 * aborted)?;
    let bytes = take_count(rest)?;
    take(rest, bytes)
}

const FETCH: i16 = 1;
const PARTITIONS_READ: usize = 16;
const FETCH_BYTES: i32 = 4 << 20;
