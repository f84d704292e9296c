//! Streams the changes of a key range, and resumes at the next revision when the broker or connection fails.

use super::transport::{CallFailure, classify, open_stream};
use super::{KeyRange, KeyValue, Revision, Table, TableError};
use crate::cluster::Backoff;
use crate::connection::SubscriptionSlot;
use crate::error::{ErrorCode, Refusal};
use crate::limits::TABLE_RESPONSE_BYTES_MAX;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use raftline_proto::etcdserverpb::watch_client::WatchClient;
use raftline_proto::etcdserverpb::watch_request::RequestUnion;
use raftline_proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use raftline_proto::mvccpb::{self, event::EventType};
use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::sync::mpsc;
use tonic::metadata::MetadataValue;
use tonic::{Code, Streaming};

/// The changes of a key range, in the order of their revisions, each exactly once.
///
/// Broker failures and leader changes are retried indefinitely and are not reported. Any other error ends the watch:
/// the [`Stream`] yields it as its last item. Keep reading a watch or drop it, because unread events occupy a
/// connection that the client's other watches and consumers share.
pub struct Watch {
    events: BoxStream<'static, Result<WatchEvent, TableError>>,
    /// The error that ended the watch.
    failure: Option<TableError>,
}

/// A change to one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchEvent {
    /// The key was created or replaced.
    Put(KeyValue),
    /// The key was deleted, by a client or by the end of its lease.
    Delete { key: Bytes, revision: Revision },
}

impl WatchEvent {
    /// Returns the key that changed.
    #[must_use]
    pub fn key(&self) -> &Bytes {
        match self {
            Self::Put(KeyValue { key, .. }) | Self::Delete { key, .. } => key,
        }
    }

    /// Returns the revision of the change. All events of one transaction have the same revision.
    #[must_use]
    pub fn revision(&self) -> Revision {
        match self {
            Self::Put(entry) => entry.mod_revision,
            Self::Delete { revision, .. } => *revision,
        }
    }

    fn from_wire(event: mvccpb::Event) -> Option<Self> {
        let kind = event.r#type();
        let entry = KeyValue::from_wire(event.kv?);
        Some(match kind {
            EventType::Put => Self::Put(entry),
            EventType::Delete => Self::Delete {
                key: entry.key,
                revision: entry.mod_revision,
            },
        })
    }
}

impl Table {
    /// Watches a range for changes. The watch reports every write that begins after this call returns.
    pub async fn watch(&self, range: KeyRange) -> Result<Watch, TableError> {
        Ok(self.watch_from(range, self.revision().await?.next()))
    }

    /// Watches a range for the changes of revision `first` and later. The watch connects when it is first read.
    #[must_use]
    pub fn watch_from(&self, range: KeyRange, first: Revision) -> Watch {
        let cursor = WatchCursor {
            table: self.clone(),
            range,
            // Revision 0 would mean "now" on the wire.
            next: first.max(Revision(1)),
            ready: VecDeque::new(),
            call: None,
        };

        let events = stream::unfold(cursor, |mut cursor| async {
            Some((cursor.next_event().await, cursor))
        });
        Watch {
            events: events.boxed(),
            failure: None,
        }
    }
}

impl Watch {
    /// Waits for the next change. Cancelling the call loses no event.
    ///
    /// # Errors
    /// [`TableError::Compacted`] if the table has discarded changes that the watch has not reported: scan the range
    /// again, and watch from there. The table may also have been deleted, or a permission revoked. Later calls return the
    /// same error.
    pub async fn next(&mut self) -> Result<WatchEvent, TableError> {
        match StreamExt::next(self).await {
            Some(result) => result,
            None => Err(self
                .failure
                .clone()
                .expect("a watch ends only after an error")),
        }
    }
}

impl Stream for Watch {
    type Item = Result<WatchEvent, TableError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.failure.is_some() {
            return Poll::Ready(None);
        }
        let item = ready!(self.events.poll_next_unpin(context));
        if let Some(Err(error)) = &item {
            self.failure = Some(error.clone());
        }
        Poll::Ready(item)
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Watch")
            .field("failure", &self.failure)
            .finish_non_exhaustive()
    }
}

/// The position of a watch, which outlives its calls to brokers.
struct WatchCursor {
    table: Table,
    range: KeyRange,
    /// The first revision whose events have been neither returned nor put in `ready`.
    next: Revision,
    ready: VecDeque<WatchEvent>,
    call: Option<WatchCall>,
}

/// An open watch at one broker.
struct WatchCall {
    address: String,
    responses: Streaming<WatchResponse>,
    is_created: bool,
    _requests: mpsc::Sender<WatchRequest>,
    _slot: SubscriptionSlot,
}

impl WatchCursor {
    async fn next_event(&mut self) -> Result<WatchEvent, TableError> {
        let mut backoff = Backoff::new(&self.table.cluster.config);
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Ok(event);
            }

            let call = self.call.take();
            let address = match &call {
                Some(call) => call.address.clone(),
                None => self.table.address().await,
            };
            let result = match call {
                Some(call) => self.receive(call).await,
                None => self.open(&address).await,
            };

            match result {
                Ok(call) => self.call = Some(call),
                Err(CallFailure::Final(error)) => return Err(error),
                Err(CallFailure::NotExecuted(cause) | CallFailure::MaybeExecuted(cause)) => {
                    tracing::debug!(
                        table = self.table.name(),
                        address,
                        cause,
                        "resuming a watch"
                    );
                    self.table.route.note_failure(&address);
                    tokio::time::sleep(backoff.next_delay()).await;
                }
            }
        }
    }

    async fn open(&mut self, address: &str) -> Result<WatchCall, CallFailure> {
        let create = WatchCreateRequest {
            key: self.range.key.clone(),
            range_end: self.range.range_end.clone(),
            start_revision: self.next.to_wire(),
            // Without progress reports, an idle watch would resume at a revision that was compacted long ago.
            progress_notify: true,
            fragment: true,
            ..WatchCreateRequest::default()
        };

        let message = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        };
        let (mut request, requests) =
            open_stream(self.table.addressed(message).map_err(CallFailure::Final)?);

        // A broker that is cut off from the leader then ends the call, instead of staying silent.
        request
            .metadata_mut()
            .insert("hasleader", MetadataValue::from_static("true"));

        let reserved = self.table.cluster.connections.reserve_stream(address);
        let (session, slot) =
            reserved.map_err(|error| CallFailure::NotExecuted(error.to_string()))?;
        let mut stub =
            WatchClient::new(session).max_decoding_message_size(TABLE_RESPONSE_BYTES_MAX);
        let responses = stub
            .watch(request)
            .await
            .map_err(|status| classify(self.table.name(), &status))?;

        let address = address.to_owned();
        let responses = responses.into_inner();
        Ok(WatchCall {
            address,
            responses,
            is_created: false,
            _requests: requests,
            _slot: slot,
        })
    }

    /// Receives one response with all its fragments. A response holds only whole revisions, so the watch can resume after
    /// it. If the call fails between two fragments, the next call receives them all again.
    async fn receive(&mut self, mut call: WatchCall) -> Result<WatchCall, CallFailure> {
        let interrupted = |cause: &str| CallFailure::NotExecuted(cause.to_owned());
        let mut events = Vec::new();
        let last = loop {
            let mut response = match call.responses.message().await {
                Ok(Some(response)) => response,
                Ok(None) => return Err(interrupted("the broker ended the watch")),
                // The login has expired, and the next call logs in again.
                Err(status) if call.is_created && status.code() == Code::Unauthenticated => {
                    return Err(interrupted(status.message()));
                }
                Err(status) => return Err(classify(self.table.name(), &status)),
            };
            events.extend(response.events.drain(..).filter_map(WatchEvent::from_wire));

            if !response.fragment {
                break response;
            }
        };

        if last.canceled {
            let table = self.table.name.to_string();
            return Err(match u64::try_from(last.compact_revision) {
                Ok(oldest @ 1..) => CallFailure::Final(TableError::Compacted {
                    table,
                    oldest: Some(Revision(oldest)),
                }),
                _ if call.is_created => interrupted(&last.cancel_reason),
                _ => {
                    let refusal = Refusal {
                        code: ErrorCode::InvalidRequest,
                        message: last.cancel_reason,
                    };
                    CallFailure::Final(TableError::Refused { table, refusal })
                }
            });
        }

        call.is_created = true;

        // Only a progress report's header says how far this watch has come. Other headers may be ahead of the events.
        let progress = (!last.created).then(|| Revision::of(last.header.as_ref()));
        if let Some(through) = events.last().map(WatchEvent::revision).or(progress) {
            self.next = self.next.max(through.next());
        }
        self.ready.extend(events);
        Ok(call)
    }
}
