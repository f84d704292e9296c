//! Three fake brokers that acknowledge immediately and store nothing, to measure librdkafka's own maximum throughput.

use super::wire::{
    put_string, read_frame, record_counts, take, take_count, take_string, write_frame,
};
use crate::clusters::BROKERS;
use crate::processes::free_ports;
use anyhow::bail;
use bytes::{Buf as _, BufMut as _};
use std::io::BufReader;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;

/// The fake brokers, which serve only [`Self::TOPIC`]. They run in this process, so their CPU time is attributed to the
/// load generator.
pub struct Sink(Arc<Shared>);

struct Shared {
    ports: [u16; BROKERS],
    partitions: u32,
    batches: AtomicU64,
    records: AtomicU64,
    is_closed: AtomicBool,
}

impl Sink {
    pub const TOPIC: &str = "sink";

    pub fn start(partitions: u32) -> anyhow::Result<Self> {
        let ports = free_ports()?;
        let batches = 0.into();
        let records = 0.into();
        let is_closed = false.into();
        let sink = Self(Arc::new(Shared {
            ports,
            partitions,
            batches,
            records,
            is_closed,
        }));

        for port in ports {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
            let shared = sink.0.clone();
            thread::Builder::new().name("sink".into()).spawn(move || {
                for stream in listener
                    .incoming()
                    .flatten()
                    .take_while(|_| !shared.is_closed.load(Relaxed))
                {
                    let shared = shared.clone();
                    // An error closes the connection, which fails the client's records.
                    let _ = thread::Builder::new()
                        .name("sink".into())
                        .spawn(move || shared.serve(&stream));
                }
            })?;
        }

        Ok(sink)
    }

    pub fn ports(&self) -> [u16; BROKERS] {
        self.0.ports
    }

    pub fn records_a_batch(&self) -> f64 {
        self.0.records.load(Relaxed) as f64 / self.0.batches.load(Relaxed) as f64
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        self.0.is_closed.store(true, Relaxed);
        for port in self.0.ports {
            // Wake the thread that is blocked in `accept`.
            let _ = TcpStream::connect((Ipv4Addr::LOCALHOST, port));
        }
    }
}

impl Shared {
    fn serve(&self, mut stream: &TcpStream) -> anyhow::Result<()> {
        stream.set_nodelay(true)?;
        let mut reader = BufReader::new(stream);
        let mut buffer = Vec::new();
        loop {
            let request = &mut read_frame(&mut reader, &mut buffer)?;
            let key = request.try_get_i16()?;
            let version = request.try_get_i16()?;
            let mut answer = take(request, 4)?.to_vec(); // correlation id
            take_string(request)?; // client id

            match key {
                PRODUCE => self.produce(request, &mut answer)?,
                METADATA => self.metadata(&mut answer)?,
                API_VERSIONS => api_versions(version, &mut answer),
                _ => bail!("API {key} was not offered"),
            }

            write_frame(&mut stream, &answer)?;
        }
    }

    /// Handles a Produce request in version 3.
    fn produce(&self, request: &mut &[u8], answer: &mut Vec<u8>) -> anyhow::Result<()> {
        take_string(request)?; // transactional id
        take(request, 6)?; // acks, timeout
        let topics = request.try_get_i32()?;
        answer.put_i32(topics);

        for _ in 0..topics {
            put_string(answer, take_string(request)?)?;
            let partitions = request.try_get_i32()?;
            answer.put_i32(partitions);

            for _ in 0..partitions {
                answer.put_i32(request.try_get_i32()?);
                answer.put_i16(0); // no error
                answer.put_i64(0); // offset
                answer.put_i64(-1); // no time of the broker's
                let bytes = take_count(request)?;
                for records in record_counts(take(request, bytes)?) {
                    self.batches.fetch_add(1, Relaxed);
                    self.records.fetch_add(records.into(), Relaxed);
                }
            }
        }

        answer.put_i32(0); // throttle time
        Ok(())
    }

    /// Encodes a Metadata response in version 1.
    fn metadata(&self, answer: &mut Vec<u8>) -> anyhow::Result<()> {
        let brokers = u32::try_from(BROKERS)?;
        answer.put_u32(brokers);
        for (node, port) in (0..).zip(self.ports) {
            answer.put_i32(node);
            put_string(answer, b"127.0.0.1")?;
            answer.put_i32(port.into());
            answer.put_i16(-1); // no rack
        }

        answer.put_i32(0); // controller
        answer.put_i32(1); // topics
        answer.put_i16(0); // no error
        put_string(answer, Sink::TOPIC.as_bytes())?;
        answer.put_i8(0); // not internal
        answer.put_u32(self.partitions);

        for partition in 0..self.partitions {
            let leader = partition % brokers;
            answer.put_i16(0); // no error
            // The leader is the only replica, and is in sync.
            for field in [partition, leader, 1, leader, 1, leader] {
                answer.put_u32(field);
            }
        }

        Ok(())
    }
}

/// Encodes an ApiVersions response in version 0. A client that asked in a later version gets an error, and retries with
/// version 0.
fn api_versions(asked_in: i16, answer: &mut Vec<u8>) {
    answer.put_i16(if asked_in == 0 {
        0
    } else {
        UNSUPPORTED_VERSION
    });
    answer.put_i32(4);

    // Fetch is never used, but librdkafka sends format 2 batches only to a broker that offers Fetch 4.
    for (key, version) in [(PRODUCE, 3), (FETCH, 4), (METADATA, 1), (API_VERSIONS, 0)] {
        for field in [key, version, version] {
            answer.put_i16(field);
        }
    }
}

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const METADATA: i16 = 3;
const API_VERSIONS: i16 = 18;
const UNSUPPORTED_VERSION: i16 = 35;
