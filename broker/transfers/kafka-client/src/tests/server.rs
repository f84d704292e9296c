//! A scripted Kafka broker.

use crate::{Credentials, Source};
use bytes::{BufMut, Bytes};
use parking_lot::Mutex;
use raftline_kafka::api::Api;
use raftline_kafka::kafka_protocol::messages::api_versions_response::ApiVersion;
use raftline_kafka::kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use raftline_kafka::kafka_protocol::messages::{
    ApiVersionsResponse, MetadataRequest, MetadataResponse, RequestHeader, SaslAuthenticateRequest,
    SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use raftline_kafka::kafka_protocol::protocol::{Decodable, Encodable};
use raftline_kafka::wire::Encoding;
use raftline_security::tls::Duplex;
use raftline_security::tokio_rustls::TlsAcceptor;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

/// The highest versions of a release, where they are below Raftline's. -1 removes an API.
pub(super) type Release = &'static [(Api, i16)];

pub(super) const LATEST: Release = &[];
pub(super) const KAFKA_2_8: Release = &[
    (Api::Fetch, 12),
    (Api::FindCoordinator, 3),
    (Api::OffsetFetch, 7),
    (Api::ListGroups, 4),
];
pub(super) const KAFKA_2_1: Release = &[
    (Api::Fetch, 10),
    (Api::Metadata, 7),
    (Api::ListOffsets, 4),
    (Api::OffsetForLeaderEpoch, 2),
    (Api::FindCoordinator, 2),
    (Api::OffsetFetch, 5),
    (Api::ListGroups, 2),
    (Api::DescribeClientQuotas, -1),
];

pub(super) struct Server {
    port: u16,
    release: Release,
    seen: Mutex<Vec<Api>>,
    script: Mutex<Box<Script>>,
}

type Script = dyn FnMut(&Call) -> Vec<u8> + Send;

pub(super) struct Call {
    pub(super) api: Api,
    pub(super) version: i16,
    pub(super) port: i32,
    body: Bytes,
}

impl Call {
    pub(super) fn request<T: Decodable>(&self) -> T {
        let mut body = self.body.clone();
        let request = T::decode(&mut body, self.version).unwrap();
        assert!(body.is_empty());
        request
    }

    pub(super) fn reply(&self, response: impl Encodable) -> Vec<u8> {
        let mut body = Vec::new();
        response.encode(&mut body, self.version).unwrap();
        body
    }
}

impl Server {
    /// Starts broker 0 of cluster `one`, whose topics have 1,000 partitions. `script` answers all but the two basic requests.
    pub(super) async fn start(
        release: Release,
        tls: Option<TlsAcceptor>,
        script: impl FnMut(&Call) -> Vec<u8> + Send + 'static,
    ) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = Arc::new(Self {
            port,
            release,
            seen: Mutex::default(),
            script: Mutex::new(Box::new(script)),
        });

        let shared = Arc::clone(&server);
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let server = Arc::clone(&shared);
                let tls = tls.clone();
                tokio::spawn(async move {
                    match tls {
                        Some(tls) => server.serve(tls.accept(socket).await?).await,
                        None => server.serve(socket).await,
                    }
                });
            }
        });
        server
    }

    /// Starts a broker that accepts every token, unless it has an `objection`. Also returns the SASL messages.
    pub(super) async fn with_tokens(
        objection: &'static str,
    ) -> (Arc<Self>, Arc<Mutex<Vec<String>>>) {
        let messages = Arc::new(Mutex::new(Vec::new()));

        let seen = Arc::clone(&messages);
        let server = Self::start(LATEST, None, move |call| {
            if call.api == Api::SaslHandshake {
                let request: SaslHandshakeRequest = call.request();
                assert_eq!(request.mechanism.as_str(), "OAUTHBEARER");
                return call.reply(SaslHandshakeResponse::default());
            }

            let message = call.request::<SaslAuthenticateRequest>().auth_bytes;
            seen.lock()
                .push(String::from_utf8(message.to_vec()).unwrap());
            call.reply(SaslAuthenticateResponse::default().with_auth_bytes(objection.into()))
        })
        .await;

        (server, messages)
    }

    pub(super) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub(super) fn source(&self, credentials: Credentials) -> Source {
        Source::new(vec![self.address()], credentials, Some("one".to_owned()))
    }

    pub(super) fn count(&self, api: Api) -> usize {
        self.seen.lock().iter().filter(|seen| **seen == api).count()
    }

    async fn serve(&self, mut stream: impl Duplex) -> std::io::Result<()> {
        loop {
            let mut frame = vec![0; stream.read_u32().await? as usize];
            stream.read_exact(&mut frame).await?;

            let api = Api::from_key(i16::from_be_bytes([frame[0], frame[1]])).unwrap();
            let version = i16::from_be_bytes([frame[2], frame[3]]);
            let is_flexible = api.encoding(version) == Encoding::Flexible;
            let mut body = Bytes::from(frame);
            let header = RequestHeader::decode(&mut body, 1 + i16::from(is_flexible)).unwrap();
            let body = self.answer(&Call {
                api,
                version,
                port: self.port.into(),
                body,
            });

            let mut response = Vec::new();
            response.put_u32(u32::try_from(body.len()).unwrap() + 4 + u32::from(is_flexible));
            response.put_i32(header.correlation_id);
            response.put_bytes(0, is_flexible.into());
            response.put_slice(&body);
            stream.write_all(&response).await?;
            stream.flush().await?;
        }
    }

    fn last_version(&self, api: Api) -> i16 {
        let older = self.release.iter().find(|(other, _)| *other == api);
        older.map_or(api.last_version(), |(_, version)| *version)
    }

    fn answer(&self, call: &Call) -> Vec<u8> {
        assert!(call.version <= self.last_version(call.api));
        self.seen.lock().push(call.api);

        match call.api {
            Api::ApiVersions => {
                let keys = Api::all().map(|api| {
                    ApiVersion::default()
                        .with_api_key(api.key())
                        .with_max_version(self.last_version(api))
                });
                call.reply(ApiVersionsResponse::default().with_api_keys(keys.collect()))
            }
            Api::Metadata => call.reply(metadata(call)),
            _ => self.script.lock()(call),
        }
    }
}

fn metadata(call: &Call) -> MetadataResponse {
    let request: MetadataRequest = call.request();
    assert!(!request.allow_auto_topic_creation);

    let topics = request.topics.into_iter().flatten().map(|topic| {
        let partitions = (0..1000)
            .rev()
            .map(|index| MetadataResponsePartition::default().with_partition_index(index));
        MetadataResponseTopic::default()
            .with_name(topic.name)
            .with_partitions(partitions.collect())
    });
    let broker = MetadataResponseBroker::default()
        .with_host("127.0.0.1".into())
        .with_port(call.port);

    MetadataResponse::default()
        .with_cluster_id(Some("one".into()))
        .with_brokers(vec![broker])
        .with_topics(topics.collect())
}
