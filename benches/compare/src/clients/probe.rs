//! Finds out how soon all partitions of a topic accept a write. It uses no client library, whose backoff would be most
//! of that time.

use super::fixed::{produce_request, produce_results};
use super::wire::{put_string, request_header, take, take_count, take_string};
use super::{Connection, Topic};
use crate::certificates::Certificates;
use crate::clock::{self, PATIENCE, RETRY_AFTER};
use anyhow::{anyhow, bail};
use bytes::{Buf as _, BufMut as _};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::thread;
use std::time::Instant;

/// Writes one small record to every partition, and retries until its leader acknowledges it. The brokers may still be
/// starting. Returns the time of the last acknowledgement.
pub fn write_to_every_partition(topic: &Topic) -> anyhow::Result<Instant> {
    let probe = &Probe {
        topic: &topic.name,
        tls: topic.cluster.environment.certificates.as_ref(),
        pending: Mutex::new((0..topic.partitions.cast_signed()).collect()),
        last_acknowledgement: Mutex::new(clock::now()),
    };

    thread::scope(|scope| {
        let mut threads = Vec::new();
        for (node, port) in (1..).zip(topic.cluster.ports) {
            let builder = thread::Builder::new().name("probe".into());
            threads.push(builder.spawn_scoped(scope, move || probe.run(node, port))?);
        }

        for thread in threads {
            thread.join().map_err(|_| anyhow!("the probe panicked"))??;
        }
        Ok(*probe.last_acknowledgement.lock())
    })
}

/// The state that the threads share. Each thread writes to the partitions that one broker leads.
struct Probe<'a> {
    topic: &'a str,
    tls: Option<&'a Certificates>,
    pending: Mutex<BTreeSet<i32>>,
    last_acknowledgement: Mutex<Instant>,
}

impl Probe<'_> {
    fn run(&self, node: i32, port: u16) -> anyhow::Result<()> {
        let deadline = clock::now() + PATIENCE;
        loop {
            let attempt = self.write_to_led_partitions(node, port);
            let pending = self.pending.lock().len();
            if pending == 0 {
                return Ok(());
            }

            if clock::now() > deadline {
                attempt?;
                bail!("{pending} partitions accepted no write within {PATIENCE:?}");
            }
            thread::sleep(RETRY_AFTER);
        }
    }

    fn write_to_led_partitions(&self, node: i32, port: u16) -> anyhow::Result<()> {
        let mut connection = Connection::open(port, self.tls, PATIENCE)?;
        let mut partitions = led_partitions(connection.ask(&metadata_request(self.topic)?)?, node)?;
        partitions.retain(|partition| self.pending.lock().contains(partition));
        if partitions.is_empty() {
            return Ok(());
        }

        let request = produce_request(self.topic, &partitions, VALUE_BYTES)?;
        for (partition, error) in produce_results(connection.ask(&request)?)? {
            if error == 0 && self.pending.lock().remove(&partition) {
                *self.last_acknowledgement.lock() = clock::now();
            }
        }
        Ok(())
    }
}

/// Encodes a Metadata request in version 1.
fn metadata_request(topic: &str) -> anyhow::Result<Vec<u8>> {
    let mut request = request_header(METADATA, 1)?;
    request.put_i32(1); // topics
    put_string(&mut request, topic.as_bytes())?;
    Ok(request)
}

/// Returns the partitions whose leader is `node`, according to a Metadata response.
fn led_partitions(mut response: &[u8], node: i32) -> anyhow::Result<Vec<i32>> {
    let rest = &mut response;
    take(rest, 4)?; // correlation id
    for _ in 0..take_count(rest)? {
        take(rest, 4)?; // broker id
        take_string(rest)?; // host
        take(rest, 4)?; // port
        take_string(rest)?; // rack
    }

    take(rest, 10)?; // controller, topics, error
    take_string(rest)?;
    take(rest, 1)?; // is internal

    let mut partitions = Vec::new();
    for _ in 0..take_count(rest)? {
        take(rest, 2)?; // error
        let partition = rest.try_get_i32()?;
        if rest.try_get_i32()? == node {
            partitions.push(partition);
        }

        let replicas = take_count(rest)?;
        take(rest, 4 * replicas)?;
        let in_sync_replicas = take_count(rest)?;
        take(rest, 4 * in_sync_replicas)?;
    }
    Ok(partitions)
}

const METADATA: i16 = 3;
const VALUE_BYTES: usize = 100;
