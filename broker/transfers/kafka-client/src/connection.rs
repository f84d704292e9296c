//! One connection to a broker of the source.

mod login;

use crate::credentials::{Credentials, Login};
use crate::error::ClientError;
use crate::fetch::FetchSession;
use crate::limits::{
    CALL_BYTES_MAX, CONNECT_TIMEOUT, FRAME_BYTES_MAX, HANDSHAKE_BYTES_MAX, REQUEST_TIMEOUT,
};
use crate::messages::handshake::ApiVersions;
use crate::messages::partitions::{GetMetadata, ListOffsets, OffsetForLeaderEpoch};
use crate::messages::{Call, Request, TypedCall, outcomes, single};
use crate::types::{
    EpochEnd, EpochQuery, FetchRequest, FetchedPartition, OffsetKind, Outcomes, TopicPartition,
};
use crate::wire::{Budget, Header, Result};
use bytes::Bytes;
use raftline_collections::{CollectOrdered, Order};
use raftline_common::untrusted::excerpt;
use raftline_kafka::api::Api;
use raftline_proto::ids::Offset;
use raftline_security::tls::{self, Duplex};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use std::{io, mem};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::Instant;

/// A logged-in connection to a broker of the expected cluster.
///
/// A request first reconnects if the previous one failed or was cancelled, or if the SASL session is about to expire.
/// It uses the same address, so call [`Source::connect`](crate::Source::connect) again after an error.
pub struct Connection {
    pub(crate) address: String,
    settings: Arc<Settings>,
    stream: Box<dyn Duplex>,
    versions: BTreeMap<Api, RangeInclusive<i16>>,
    correlation_id: i32,
    renewal: Option<Instant>,
    state: State,
    session: FetchSession,
}

/// The settings that all connections to a source share.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) credentials: Credentials,
    pub(crate) cluster_id: Option<String>,
}

enum State {
    Idle,
    /// A request has not finished, so the stream may be in the middle of a frame.
    Busy,
    /// The size of a fetch response has been read, and its body has not.
    Announced(Header, usize),
}

impl Connection {
    /// Makes fetches create no session. A short-lived connection would leave one behind in the source's small cache.
    #[must_use]
    pub fn without_fetch_session(mut self) -> Self {
        self.session.is_disabled = true;
        self
    }

    /// Returns the credentials with which this connection logs in, also when it renews its session.
    #[must_use]
    pub fn credentials(&self) -> &Credentials {
        &self.settings.credentials
    }

    /// Looks up offsets in partitions that this broker leads.
    pub async fn list_offsets(
        &mut self,
        partitions: &[TopicPartition],
        kind: OffsetKind,
    ) -> Result<Outcomes<TopicPartition, Offset>> {
        let budget = Budget::new(CALL_BYTES_MAX);
        let mut sorted = partitions.to_vec();
        sorted.order();
        sorted.dedup();

        let answers = self.call(&ListOffsets(kind), &sorted, &budget).await?;
        Ok(outcomes(partitions, answers))
    }

    /// Looks up the ends of leader epochs, one per partition. `None` means that the broker does not know the epoch.
    pub async fn epoch_ends(
        &mut self,
        queries: &[EpochQuery],
    ) -> Result<Outcomes<TopicPartition, Option<EpochEnd>>> {
        let budget = Budget::new(CALL_BYTES_MAX);
        let mut sorted = queries.to_vec();
        sorted.order_by(|left, right| left.partition.cmp(&right.partition));

        let answers = self.call(&OffsetForLeaderEpoch, &sorted, &budget).await?;
        Ok(outcomes(
            queries.iter().map(|query| &query.partition),
            answers,
        ))
    }

    /// Sends a fetch and reads its response.
    pub async fn fetch(&mut self, request: &FetchRequest) -> Result<Vec<FetchedPartition>> {
        self.send_fetch(request).await?;
        self.read_fetch().await
    }

    /// Sends a fetch, and returns the size of its response, so that the caller can reserve memory for
    /// [`Self::read_fetch`]. The size is at most the requested total or Raftline's largest batch, plus headers.
    pub async fn send_fetch(&mut self, request: &FetchRequest) -> Result<usize> {
        self.renew().await?;
        let version = self.version(Api::Fetch, "Fetch", FetchSession::versions(request))?;
        let header = self.header(Api::Fetch, version);
        let frame = header.encode(|output| self.session.encode(request, output));

        self.state = State::Busy;
        let timeout = request
            .wait
            .saturating_add(REQUEST_TIMEOUT + self.session.throttle);
        let size = within(timeout, &self.address, async {
            write(&mut self.stream, &self.address, &frame).await?;
            read_size(
                &mut self.stream,
                &self.address,
                self.session.frame_bytes_max(request),
            )
            .await
        })
        .await?;

        self.state = State::Announced(header, size);
        Ok(size)
    }

    /// Reads the response that [`Self::send_fetch`] announced. It has only requested partitions, each at most once, and
    /// may omit those without news. It is empty if the source lost the fetch session, or throttles the link.
    pub async fn read_fetch(&mut self) -> Result<Vec<FetchedPartition>> {
        let State::Announced(header, size) = mem::replace(&mut self.state, State::Busy) else {
            return Err(ClientError::from_io(
                &self.address,
                &io::Error::other("no fetch is in progress"),
            ));
        };

        let reading = read_body(&mut self.stream, &self.address, size);
        let frame = within(REQUEST_TIMEOUT, &self.address, reading).await?;
        let budget = Budget::new(self.session.header_bytes_max());
        let partitions = header.decode(&frame, &budget, |input| self.session.decode(input))?;

        self.state = State::Idle;
        Ok(partitions)
    }

    pub(crate) async fn open(address: &str, settings: &Arc<Settings>) -> Result<Self> {
        // The login then finds the token in the cache, so a slow token server is not reported as a slow broker.
        if let Some(Login::OAuth { tokens, .. }) = &settings.credentials.login {
            Box::pin(tokens.token()).await?;
        }

        let opening = Box::pin(async {
            let stream = tls::connect(address, settings.credentials.tls.clone())
                .await
                .map_err(|error| {
                    let failure = ClientError::from_io(address, &error);
                    if tls::is_plaintext_listener(&error) {
                        with_protocol_hint(failure)
                    } else {
                        failure
                    }
                })?;

            let mut connection = Self {
                address: address.to_owned(),
                settings: Arc::clone(settings),
                stream,
                versions: std::iter::once((Api::ApiVersions, ApiVersions::VERSIONS)).collect_map(),
                correlation_id: 0,
                renewal: None,
                state: State::Idle,
                session: FetchSession::default(),
            };
            connection.handshake().await.map_err(with_protocol_hint)?;
            Ok(connection)
        });

        within(CONNECT_TIMEOUT, address, opening).await
    }

    async fn call<R: Request>(
        &mut self,
        request: &R,
        items: &[R::Item],
        budget: &Budget,
    ) -> Result<Vec<R::Answer>> {
        let mut call = TypedCall::new(request, items);
        self.perform(&mut call, budget).await?;
        Ok(call.answers)
    }

    /// Reconnects if necessary, and leaves the answers in `call`.
    pub(crate) async fn perform(&mut self, call: &mut dyn Call, budget: &Budget) -> Result<()> {
        self.renew().await?;
        Box::pin(self.transfer(call, budget)).await
    }

    pub(crate) const fn is_idle(&self) -> bool {
        matches!(self.state, State::Idle)
    }

    async fn handshake(&mut self) -> Result<()> {
        let budget = Budget::new(HANDSHAKE_BYTES_MAX);
        let versions = match self.exchange(&ApiVersions, &[()], &budget).await {
            // A TLS alert or an HTTP status line reads as a huge size.
            Err(ClientError::Oversized { .. }) => {
                let cause = io::Error::other("the response is not in Kafka's protocol");
                return Err(ClientError::from_io(&self.address, &cause));
            }
            versions => versions?,
        };
        self.versions = versions
            .into_iter()
            .filter_map(|(key, range)| Some((Api::from_key(key)?, range)))
            .collect_map();

        let settings = Arc::clone(&self.settings);
        if let Some(login) = &settings.credentials.login {
            self.renewal = login::log_in(self, login, &budget).await?;
        }

        // A listener that needs a login closes the connection at this request, so it is sent even without an id to check.
        let metadata = single(
            self.exchange(&GetMetadata(Some(&[])), &[()], &budget)
                .await?,
        )?;
        match &settings.cluster_id {
            Some(expected) if *expected != metadata.cluster_id => {
                Err(ClientError::ClusterChanged {
                    expected: excerpt(expected),
                    found: excerpt(&metadata.cluster_id),
                })
            }
            _ => Ok(()),
        }
    }

    async fn renew(&mut self) -> Result<()> {
        if self.is_idle() && self.renewal.is_none_or(|renewal| Instant::now() < renewal) {
            return Ok(());
        }

        let fresh = Self::open(&self.address, &self.settings).await?;
        self.session = mem::replace(self, fresh).session;
        self.session.restart();
        Ok(())
    }

    async fn exchange<R: Request>(
        &mut self,
        request: &R,
        items: &[R::Item],
        budget: &Budget,
    ) -> Result<Vec<R::Answer>> {
        let mut call = TypedCall::new(request, items);
        self.transfer(&mut call, budget).await?;
        Ok(call.answers)
    }

    /// Sends all frames of a request without waiting for responses, so that any number of items takes one round trip.
    async fn transfer(&mut self, call: &mut dyn Call, budget: &Budget) -> Result<()> {
        let (api, name, versions) = call.kind();
        let version = self.version(api, name, versions)?;
        let mut frames = Vec::new();
        let mut expected = Vec::new();
        for chunk in call.start(version) {
            let header = self.header(api, version);
            frames.extend_from_slice(&header.encode(|output| call.encode(chunk.clone(), output)));
            expected.push((header, chunk));
        }

        self.state = State::Busy;
        let address = &self.address;
        let (mut reader, mut writer) = tokio::io::split(&mut self.stream);
        let reading = async {
            for (header, chunk) in expected {
                let size = read_size(&mut reader, address, FRAME_BYTES_MAX).await?;
                budget.charge(size)?;

                let frame = read_body(&mut reader, address, size).await?;
                header.decode(&frame, budget, |input| call.decode(chunk, input))?;
                budget.refund(size);
            }
            Ok(())
        };

        // A broker stops reading while its responses are not read, so writing everything first could deadlock.
        let both = futures_util::future::try_join(write(&mut writer, address, &frames), reading);
        within(REQUEST_TIMEOUT, address, both).await?;

        self.state = State::Idle;
        Ok(())
    }

    /// Returns the highest version that both sides support.
    fn version(&self, api: Api, name: &'static str, own: RangeInclusive<i16>) -> Result<i16> {
        let offered = self.versions.get(&api);
        let common =
            offered.and_then(|offered| own.rev().find(|version| offered.contains(version)));
        common.ok_or(ClientError::Unsupported { api: name })
    }

    fn header(&mut self, api: Api, version: i16) -> Header {
        self.correlation_id = self.correlation_id.checked_add(1).unwrap_or(0);
        Header {
            api,
            version,
            correlation_id: self.correlation_id,
        }
    }
}

pub(crate) async fn within<T>(
    timeout: Duration,
    address: &str,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let outcome = tokio::time::timeout(timeout, work).await;
    outcome.map_err(|_| ClientError::Timeout {
        address: excerpt(address),
    })?
}

fn with_protocol_hint(mut error: ClientError) -> ClientError {
    if let ClientError::Unreachable { cause, .. } | ClientError::Tls { cause, .. } = &mut error {
        cause.push_str(". Check that this is a Kafka listener. If it needs TLS or a login, give --credentials a \
            file whose security.protocol and client certificate match");
    }
    error
}

async fn write(stream: &mut (impl AsyncWrite + Unpin), address: &str, frames: &[u8]) -> Result<()> {
    let failed = |error| ClientError::from_io(address, &error);
    stream.write_all(frames).await.map_err(failed)?;
    stream.flush().await.map_err(failed)
}

async fn read_size(
    stream: &mut (impl AsyncRead + Unpin),
    address: &str,
    bytes_max: usize,
) -> Result<usize> {
    let bytes = stream
        .read_u32()
        .await
        .map_err(|error| ClientError::from_io(address, &error))? as usize;
    if bytes > bytes_max {
        return Err(ClientError::Oversized { bytes, bytes_max });
    }

    Ok(bytes)
}

async fn read_body(
    stream: &mut (impl AsyncRead + Unpin),
    address: &str,
    size: usize,
) -> Result<Bytes> {
    let failed = |error| ClientError::from_io(address, &error);
    let mut body = Vec::with_capacity(size);
    let mut rest = stream.take(size as u64);

    while body.len() < size {
        if rest.read_buf(&mut body).await.map_err(failed)? == 0 {
            return Err(failed(io::ErrorKind::UnexpectedEof.into()));
        }
    }
    Ok(body.into())
}
