//! Copies a running etcd to a file: all keys at one revision, and the leases.

use super::file::FrameWriter;
use super::source_login::SourceLogin;
use crate::support::failure::{Code, failure};
use crate::support::output::printable;
use anyhow::Context as _;
use bytes::Bytes;
use futures_util::future::try_join_all;
use hyper_util::rt::TokioIo;
use prost::Message as _;
use raftline_proto::etcdserverpb::auth_client::AuthClient;
use raftline_proto::etcdserverpb::kv_client::KvClient;
use raftline_proto::etcdserverpb::lease_client::LeaseClient;
use raftline_proto::etcdserverpb::{
    AuthenticateRequest, LeaseLeasesRequest, LeaseTimeToLiveRequest, RangeRequest, RangeResponse,
    SavedLease, TableChunk,
};
use raftline_proto::table_file::Contents;
use raftline_security::tls;
use std::fs::File;
use std::sync::Arc;
use std::time::Duration;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Request, Response, Status};

/// This many values of etcd's largest size still fit one gRPC message.
const KEYS_AT_ONCE: i64 = 1000;
const LEASES_AT_ONCE: usize = 64;

pub(super) async fn save(
    address: &str,
    login: &SourceLogin,
    timeout: Duration,
    file: &File,
) -> anyhow::Result<()> {
    let etcd = Etcd::connect(address, login, timeout).await?;
    let mut page = etcd.page(vec![0], 0).await?;
    let revision = page
        .header
        .context("its response has no revision")?
        .revision;

    let mut frames = FrameWriter::new(file, Contents::Etcd)?;
    let start = TableChunk {
        revision,
        ..TableChunk::default()
    };
    frames.push(&start.encode_to_vec())?;
    etcd.save_leases(&mut frames).await?;

    loop {
        let last = page.kvs.last().filter(|_| page.more);
        let next = last.map(|last| [&last.key[..], &[0]].concat());
        for key in page.kvs {
            let chunk = TableChunk {
                kvs: vec![key],
                ..TableChunk::default()
            };
            frames.push(&chunk.encode_to_vec())?;
        }

        let Some(next) = next else {
            return frames.finish();
        };
        page = etcd.page(next, revision).await?;
    }
}

struct Etcd {
    channel: Channel,
    token: Option<AsciiMetadataValue>,
    timeout: Duration,
}

impl Etcd {
    async fn connect(
        address: &str,
        login: &SourceLogin,
        timeout: Duration,
    ) -> anyhow::Result<Self> {
        let config = login.tls()?.map(|mut config| {
            config.alpn_protocols = vec![b"h2".to_vec()];
            Arc::new(config)
        });
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
        let address = address.to_owned();
        let channel = endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
            let address = address.clone();
            let config = config.clone();
            async move { tls::connect(&address, config).await.map(TokioIo::new) }
        }));

        let mut etcd = Self {
            channel,
            token: None,
            timeout,
        };
        if let Some(password) = login.password()? {
            let name = login
                .source_username
                .as_deref()
                .unwrap_or("root")
                .to_owned();
            let mut client = AuthClient::new(etcd.channel.clone());
            let response = etcd
                .answer(client.authenticate(AuthenticateRequest { name, password }))
                .await?;
            etcd.token = Some(response.token.parse()?);
        }

        Ok(etcd)
    }

    async fn page(&self, from: Vec<u8>, revision: i64) -> anyhow::Result<RangeResponse> {
        let range = RangeRequest {
            key: from.into(),
            range_end: Bytes::from_static(&[0]),
            limit: KEYS_AT_ONCE,
            revision,
            ..RangeRequest::default()
        };
        let mut client = KvClient::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        self.answer(client.range(self.request(range))).await
    }

    async fn save_leases(&self, frames: &mut FrameWriter<'_>) -> anyhow::Result<()> {
        let mut client =
            LeaseClient::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        let listed = self
            .answer(client.lease_leases(self.request(LeaseLeasesRequest {})))
            .await?;

        for batch in listed.leases.chunks(LEASES_AT_ONCE) {
            let queries: Vec<_> = batch.iter().map(|lease| self.lease(lease.id)).collect();
            for lease in try_join_all(queries).await?.into_iter().flatten() {
                let chunk = TableChunk {
                    leases: vec![lease],
                    ..TableChunk::default()
                };
                frames.push(&chunk.encode_to_vec())?;
            }
        }

        Ok(())
    }

    /// Returns `None` if the lease has ended.
    async fn lease(&self, id: i64) -> anyhow::Result<Option<SavedLease>> {
        let mut client = LeaseClient::new(self.channel.clone());
        let request = self.request(LeaseTimeToLiveRequest { id, keys: false });
        let found = self.answer(client.lease_time_to_live(request)).await?;

        Ok(
            (found.ttl >= 0 && found.granted_ttl > 0).then_some(SavedLease {
                id,
                ttl: found.granted_ttl,
                remaining: found.ttl,
            }),
        )
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }

    async fn answer<T>(
        &self,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> anyhow::Result<T> {
        match tokio::time::timeout(self.timeout, call).await {
            Ok(result) => result.map(Response::into_inner).map_err(explain),
            Err(_) => Err(failure!(
                Code::TimedOut,
                "it did not answer within --timeout"
            )),
        }
    }
}

fn explain(status: Status) -> anyhow::Error {
    let (code, advice) = match status.code() {
        tonic::Code::OutOfRange => (
            Code::OffsetOutOfRange,
            "Pause its compaction, and try again",
        ),
        tonic::Code::InvalidArgument
        | tonic::Code::Unauthenticated
        | tonic::Code::FailedPrecondition => (
            Code::NotAuthenticated,
            "Check --source-username and --source-password-file",
        ),
        tonic::Code::PermissionDenied => (
            Code::NotAuthorized,
            "Log in as a user that may read all keys",
        ),
        _ => (
            Code::Unreachable,
            "Check the address, --source-tls and the certificates",
        ),
    };

    let mut cause = status.message().to_owned();
    let mut source = std::error::Error::source(&status);
    while let Some(error) = source {
        cause = error.to_string();
        source = error.source();
    }

    failure!(code, "{}. {advice}", printable(&cause))
}
