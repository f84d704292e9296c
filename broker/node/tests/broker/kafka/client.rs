//! A low-level Kafka test client. It sends raw frames, or messages that the `kafka-protocol` crate encodes and decodes.
#![allow(dead_code, reason = "every test takes what it needs")]

use crate::common::cluster::Cluster;
use crate::common::{RunningBroker, TEST_TIMEOUT};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{
    FetchRequest, FetchResponse, MetadataRequest, ProduceRequest, ProduceResponse, RequestHeader,
    ResponseHeader, TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, Request, StrBytes};
use raftline_broker::server::KAFKA_ADDRESS_FILE;
use raftline_kafka::uuid::Uuid;
use raftline_proto::batch::BatchHeader;
use raftline_security::tls::{Duplex, connect};
use std::fmt::Debug;
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::timeout;

/// A single broker with a Kafka listener.
pub struct SingleBroker {
    pub broker: RunningBroker,
    /// The address of the Kafka listener.
    pub kafka: String,
    pub directory: tempfile::TempDir,
}

impl SingleBroker {
    pub async fn start() -> Self {
        Self::with_flags(&[]).await
    }

    pub async fn with_flags(flags: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let broker = crate::common::start_single_broker(directory.path(), flags).await;
        let kafka = kafka_address(directory.path());
        Self {
            broker,
            kafka,
            directory,
        }
    }

    /// Starts a broker with a topic of `partitions` partitions, all of which have leaders.
    pub async fn with_topic(name: &str, partitions: u32) -> Self {
        let mut lone = Self::start().await;
        crate::common::create(&mut lone.broker.client, name, partitions, &[]).await;
        lone
    }

    pub async fn connect(&self) -> Connection {
        Connection::open(&self.kafka).await
    }

    pub async fn stop(self) {
        self.broker.stop().await.unwrap();
    }

    /// Restarts the broker on the same data, and waits until every partition of `topic` has a leader.
    pub async fn restart(self, topic: &str) -> Self {
        self.restart_with(topic, &[]).await
    }

    pub async fn restart_with(self, topic: &str, flags: &[&str]) -> Self {
        self.broker.stop().await.unwrap();
        let mut broker = crate::common::start_single_broker(self.directory.path(), flags).await;
        crate::common::leaders(&mut broker.client, topic).await;

        let kafka = kafka_address(self.directory.path());
        Self {
            broker,
            kafka,
            directory: self.directory,
        }
    }
}

impl Cluster {
    /// Starts `size` brokers with Kafka listeners.
    pub async fn start_kafka(directory: &Path, size: usize, more: &'static [&'static str]) -> Self {
        Self::unstarted(directory, size, more)
            .with_kafka()
            .start_all()
            .await
    }

    /// Returns a broker's Kafka address. Its id may have Kafka's signed type.
    pub fn kafka(&self, node: impl TryInto<usize, Error: Debug>) -> String {
        kafka_address(self.data_dir(node.try_into().unwrap()))
    }

    /// Opens a Kafka connection to a broker.
    pub async fn connect(&self, node: impl TryInto<usize, Error: Debug>) -> Connection {
        Connection::open(&self.kafka(node)).await
    }
}

/// Reads the Kafka address of the broker that runs in `data_dir`.
pub fn kafka_address(data_dir: &Path) -> String {
    let address = std::fs::read_to_string(data_dir.join(KAFKA_ADDRESS_FILE)).unwrap();
    address.trim().to_owned()
}

/// A connection to a Kafka listener.
pub struct Connection {
    stream: BufReader<Box<dyn Duplex>>,
    correlation_id: i32,
}

impl Connection {
    pub async fn open(address: &str) -> Self {
        Self::over(connect(address, None).await.unwrap())
    }

    pub fn over(stream: Box<dyn Duplex>) -> Self {
        Self {
            stream: BufReader::new(stream),
            correlation_id: 0,
        }
    }

    /// Sends raw bytes.
    pub async fn send_bytes(&mut self, bytes: &[u8]) {
        // If the broker has closed the connection, the next read detects that.
        drop(self.stream.write_all(bytes).await);
    }

    /// Sends a request without waiting for its response, and returns its correlation id.
    pub async fn send<R: Request>(&mut self, version: i16, request: &R) -> i32 {
        self.correlation_id += 1;
        let frame = frame(version, self.correlation_id, request);
        self.send_bytes(&frame).await;
        self.correlation_id
    }

    /// Reads the next frame, without its size prefix. Returns `None` once the broker has closed the connection.
    pub async fn frame(&mut self) -> Option<Bytes> {
        self.frame_within(TEST_TIMEOUT).await
    }

    /// Like [`Connection::frame`], for a response that may take `time`.
    pub async fn frame_within(&mut self, time: Duration) -> Option<Bytes> {
        let read = async {
            let size = self.stream.read_i32().await.ok()?;
            let mut frame = vec![0; usize::try_from(size).unwrap()];
            self.stream.read_exact(&mut frame).await.ok()?;
            Some(Bytes::from(frame))
        };
        timeout(time, read)
            .await
            .expect("an answer or the end comes in time")
    }

    /// Returns true if no data arrives within `time`.
    pub async fn is_silent_for(&mut self, time: Duration) -> bool {
        timeout(time, self.stream.fill_buf()).await.is_err()
    }

    /// Reads the next response, which must have this correlation id and no trailing bytes.
    pub async fn answer<R: Request>(&mut self, version: i16, correlation_id: i32) -> R::Response {
        let frame = self.frame().await.expect("the connection is open");
        decode::<R>(version, correlation_id, frame).unwrap()
    }

    /// Sends a request and waits for its response.
    pub async fn ask<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        let correlation_id = self.send(version, request).await;
        self.answer::<R>(version, correlation_id).await
    }

    /// Asserts that the broker closes the connection without another response.
    pub async fn assert_closed(&mut self) {
        assert_eq!(self.frame().await, None);
    }

    /// Produces one batch to one partition.
    pub async fn produce(
        &mut self,
        version: i16,
        topic: &str,
        partition: i32,
        batch: Bytes,
    ) -> PartitionProduceResponse {
        let answer = self
            .ask(version, &produce(-1, topic, partition, batch))
            .await;
        only_produced(answer)
    }

    /// Returns the Metadata of one topic, without auto-creating it.
    pub async fn described(&mut self, topic: &str) -> MetadataResponseTopic {
        let wanted = MetadataRequestTopic::default().with_name(Some(name(topic)));
        let request = MetadataRequest::default()
            .with_topics(Some(vec![wanted]))
            .with_allow_auto_topic_creation(false);
        self.ask(13, &request).await.topics.remove(0)
    }

    pub async fn topic_id(&mut self, topic: &str) -> Uuid {
        let found = self.described(topic).await;
        assert!(
            found.error_code == 0 && !found.topic_id.is_nil(),
            "{found:?}"
        );
        found.topic_id
    }

    /// Fetches one partition from an offset, without waiting for new records.
    pub async fn fetch(
        &mut self,
        version: i16,
        topic: &str,
        partition: i32,
        from: i64,
    ) -> PartitionData {
        let request = fetch(topic, &[(partition, from, i32::MAX)]).with_max_wait_ms(0);
        only_fetched(self.ask(version, &request).await)
    }
}

/// Encodes a request as a frame, including the size prefix.
pub fn frame<R: Request>(version: i16, correlation_id: i32, request: &R) -> Bytes {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(correlation_id)
        .with_client_id(Some(text("test")));
    let mut body = BytesMut::new();
    header
        .encode(&mut body, R::header_version(version))
        .unwrap();
    request.encode(&mut body, version).unwrap();
    sized(&body)
}

/// Adds the size prefix to a frame body.
pub fn sized(body: &[u8]) -> Bytes {
    let mut frame = BytesMut::new();
    frame.put_i32(i32::try_from(body.len()).unwrap());
    frame.put_slice(body);
    frame.freeze()
}

/// Decodes a response. Fails on a wrong correlation id or trailing bytes.
pub fn decode<R: Request>(
    version: i16,
    correlation_id: i32,
    mut frame: Bytes,
) -> Result<R::Response, String> {
    use kafka_protocol::protocol::HeaderVersion;

    let said = |error| format!("version {version}: {error}");
    let header =
        ResponseHeader::decode(&mut frame, R::Response::header_version(version)).map_err(said)?;
    if header.correlation_id != correlation_id {
        return Err(format!(
            "answer {} instead of {correlation_id}",
            header.correlation_id
        ));
    }

    let answer = R::Response::decode(&mut frame, version).map_err(said)?;
    if frame.has_remaining() {
        return Err(format!(
            "version {version}: {} bytes are left",
            frame.remaining()
        ));
    }

    Ok(answer)
}

pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub fn name(topic: &str) -> TopicName {
    TopicName(text(topic))
}

/// Builds a Produce request for one batch, which may be invalid.
pub fn produce(acks: i16, topic: &str, partition: i32, batch: Bytes) -> ProduceRequest {
    let data = PartitionProduceData::default()
        .with_index(partition)
        .with_records(Some(batch));
    let topic = TopicProduceData::default()
        .with_name(name(topic))
        .with_partition_data(vec![data]);
    ProduceRequest::default()
        .with_acks(acks)
        .with_timeout_ms(10_000)
        .with_topic_data(vec![topic])
}

/// Builds a Fetch request for one topic. Each partition is given as its index, offset and byte limit.
pub fn fetch(topic: &str, partitions: &[(i32, i64, i32)]) -> FetchRequest {
    let partition = |&(partition, from, bytes_max)| {
        FetchPartition::default()
            .with_partition(partition)
            .with_fetch_offset(from)
            .with_partition_max_bytes(bytes_max)
    };
    let partitions = partitions.iter().map(partition).collect();
    let topic = FetchTopic::default()
        .with_topic(name(topic))
        .with_partitions(partitions);

    FetchRequest::default()
        .with_max_wait_ms(10_000)
        .with_min_bytes(1)
        .with_max_bytes(i32::MAX)
        .with_topics(vec![topic])
}

/// Adds the topic id, which versions from 13 use instead of the name.
pub fn produce_by_id(mut request: ProduceRequest, id: Uuid) -> ProduceRequest {
    for topic in request.topic_data.iter_mut() {
        topic.topic_id = id;
    }
    request
}

/// Adds the topic id, which versions from 13 use instead of the name.
pub fn fetch_by_id(mut request: FetchRequest, id: Uuid) -> FetchRequest {
    for topic in request.topics.iter_mut() {
        topic.topic_id = id;
    }
    for topic in request.forgotten_topics_data.iter_mut() {
        topic.topic_id = id;
    }
    request
}

/// Returns the result for the only partition of a Produce response.
pub fn only_produced(mut answer: ProduceResponse) -> PartitionProduceResponse {
    assert_eq!(
        (
            answer.responses.len(),
            answer.responses[0].partition_responses.len()
        ),
        (1, 1)
    );
    answer.responses.remove(0).partition_responses.remove(0)
}

/// Returns the result for the only partition of a Fetch response.
pub fn only_fetched(mut answer: FetchResponse) -> PartitionData {
    assert_eq!(answer.error_code, 0);
    assert_eq!(
        (answer.responses.len(), answer.responses[0].partitions.len()),
        (1, 1)
    );
    answer.responses.remove(0).partitions.remove(0)
}

/// Returns the base offset and record count of each batch in a fetched partition.
pub fn batches(fetched: &PartitionData) -> Vec<(u64, u32)> {
    let mut rest = fetched.records.clone().expect("empty, never null");
    let mut batches = Vec::new();
    while !rest.is_empty() {
        let header = BatchHeader::decode(&rest).unwrap();
        let whole = rest.split_to(header.batch_bytes as usize);
        raftline_proto::batch::check_crc(&whole).unwrap();
        batches.push((header.base_offset.0, header.record_count));
    }
    batches
}
