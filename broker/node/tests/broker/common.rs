//! Test helpers: in-process brokers on ephemeral ports, and clients of the raw gRPC API.

pub mod cluster;
pub mod http;

use bytes::Bytes;
use raftline_broker::config::Config;
use raftline_broker::gate::{Gate, OpenGate};
use raftline_broker::server::{HTTP_ADDRESS_FILE, ServeError};
use raftline_proto::api::broker_client::BrokerClient;
use raftline_proto::api::{
    self, CreateTopicRequest, MetadataRequest, ProduceReply, ProduceRequest,
};
use raftline_proto::batch::{Builder, Codec};
use raftline_proto::time::Timestamp;
use raftline_tests::cluster::Server;
use raftline_wait::eventually_async;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Endpoint};

pub use raftline_tests::cluster::{Cluster as Fixture, configured, raise_descriptor_limit};

/// A loopback address with an ephemeral port.
pub const ANY: &str = "127.0.0.1:0";

/// The timeout for a reply. Nothing in these tests takes long, so reaching it is a failure.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(30);

pub type Client = BrokerClient<Channel>;

/// A broker that runs in this process, with its clients.
pub struct RunningBroker {
    pub address: String,
    pub client: Client,
    /// A client of the HTTP listener, if the broker has one.
    pub http: Option<http::HttpClient>,
    pub server: Server,
}

/// Returns the configuration of a single broker on ephemeral ports.
pub fn single_broker_config(directory: &Path, more: &[&str]) -> Config {
    let data_dir = directory.to_str().unwrap();
    let own = [
        "--dev",
        "--data-dir",
        data_dir,
        "--grpc",
        ANY,
        "--kafka",
        ANY,
        "--http",
        ANY,
    ];
    let args = [&own, more].concat();

    configured(&args)
}

/// Starts a single broker on ephemeral ports.
pub async fn start_single_broker(directory: &Path, more: &[&str]) -> RunningBroker {
    RunningBroker::start(single_broker_config(directory, more)).await
}

impl RunningBroker {
    /// Starts a broker and waits until it listens.
    pub async fn start(config: Config) -> Self {
        Self::start_with_gate(Arc::new(OpenGate), config).await
    }

    /// Starts a broker like `start`, with an admission hook that sees every request.
    pub async fn start_with_gate(gate: Arc<dyn Gate>, config: Config) -> Self {
        let http_file = config.data_dir.join(HTTP_ADDRESS_FILE);
        let server = Fixture::serve(config, gate).await;

        let address = server.address.clone();
        let client = connect(&address).await;
        let http = std::fs::read_to_string(http_file)
            .ok()
            .map(|address| http::HttpClient(address.trim().to_owned()));

        Self {
            address,
            client,
            http,
            server,
        }
    }

    /// Stops the broker gracefully.
    pub async fn stop(self) -> Result<(), ServeError> {
        self.server.stop.graceful.cancel();
        self.server.ended().await
    }
}

pub async fn connect(address: &str) -> Client {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let channel = endpoint.connect().await.unwrap();
    BrokerClient::new(channel)
        .max_decoding_message_size(64 << 20)
        .max_encoding_message_size(64 << 20)
}

/// Creates a topic, and waits until `client`'s broker knows a leader for each partition.
pub async fn create(client: &mut Client, name: &str, partitions: u32, configs: &[(&str, &str)]) {
    let configs: BTreeMap<String, String> = configs
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect();
    let request = CreateTopicRequest {
        name: name.to_owned(),
        partitions,
        replication: 0,
        configs,
        assignment: Vec::new(),
    };
    let reply = client.create_topic(request).await.unwrap().into_inner();

    assert_eq!(reply.error, None);
    assert_eq!(reply.partitions, partitions);
    leaders(client, name).await;
}

/// Waits until every partition has a leader, and returns the leaders.
pub async fn leaders(client: &mut Client, topic: &str) -> Vec<u32> {
    eventually_async("a leader for every partition", async || {
        let request = MetadataRequest {
            topics: vec![topic.to_owned()],
            auto_create: false,
            consistency: 0,
        };
        let mut reply = client.metadata(request).await.unwrap().into_inner();
        let topic = reply.topics.pop().unwrap();
        let leaders: Option<Vec<u32>> = topic
            .partitions
            .iter()
            .map(|found| found.leader_node)
            .collect();

        leaders.filter(|_| topic.error.is_none())
    })
    .await
}

/// Builds a batch of these values, with timestamps one millisecond apart from `timestamp`.
pub fn batch(timestamp: i64, values: &[&str]) -> Bytes {
    let mut builder = Builder::new(Codec::None);
    for (value, at) in values.iter().zip(0..) {
        builder
            .push(Timestamp(timestamp + at), None, Some(value.as_bytes()), &[])
            .unwrap();
    }
    builder.build()
}

/// Returns the values in a fetch reply at or above its `from_offset`.
pub fn values(reply: &api::FetchReply) -> Vec<String> {
    let mut values = Vec::new();
    let mut rest = reply.batches.clone();
    while !rest.is_empty() {
        let header = raftline_proto::batch::BatchHeader::decode(&rest).unwrap();
        let whole = rest.split_to(header.batch_bytes as usize);
        raftline_proto::batch::check_crc(&whole).unwrap();

        let records = &whole[raftline_proto::batch::HEADER_BYTES..];
        for record in raftline_proto::batch::record::Records::new(&header, records) {
            let record = record.unwrap();
            if record.offset.0 >= reply.from_offset {
                values.push(String::from_utf8(record.value.unwrap().to_vec()).unwrap());
            }
        }
    }

    values
}

/// The client side of a produce stream.
pub struct ProduceStream {
    pub requests: mpsc::Sender<ProduceRequest>,
    pub replies: tonic::Streaming<ProduceReply>,
}

impl ProduceStream {
    pub async fn open(client: &mut Client) -> Self {
        let (requests, outgoing) = mpsc::channel(64);
        let replies = client
            .produce(ReceiverStream::new(outgoing))
            .await
            .unwrap()
            .into_inner();
        Self { requests, replies }
    }

    pub async fn send(&self, correlation_id: u64, topic: &str, partition: u32, batch: Bytes) {
        let topic = topic.to_owned();
        let request = ProduceRequest {
            correlation_id,
            topic,
            partition,
            batch,
            ..ProduceRequest::default()
        };
        self.requests.send(request).await.unwrap();
    }

    pub async fn reply(&mut self) -> ProduceReply {
        let reply = tokio::time::timeout(TEST_TIMEOUT, self.replies.message())
            .await
            .expect("a reply comes");
        reply.unwrap().expect("the stream is open")
    }

    /// Sends one batch and waits for its offset.
    pub async fn produce(&mut self, topic: &str, partition: u32, batch: Bytes) -> u64 {
        self.send(1, topic, partition, batch).await;
        match self.reply().await.result.unwrap() {
            api::produce_reply::Result::Produced(produced) => produced.base_offset,
            api::produce_reply::Result::Error(error) => panic!("{}", error.message),
        }
    }

    /// Sends one batch, and returns the error that it is expected to cause.
    pub async fn produce_error(&mut self, request: ProduceRequest) -> api::Error {
        self.requests.send(request).await.unwrap();
        match self.reply().await.result.unwrap() {
            api::produce_reply::Result::Produced(produced) => panic!("taken: {produced:?}"),
            api::produce_reply::Result::Error(error) => error,
        }
    }
}
