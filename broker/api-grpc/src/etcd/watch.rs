//! The `Watch` service. Each watch repeatedly polls the table for its next revisions. A client that does not read only
//! delays its own polls, so it catches up from the table's history or learns that the history is gone.

use super::EtcdService;
use super::call::{READ, TableCall, messages};
use super::responses::Responses;
use crate::ReplyStream;
use crate::limits::{WATCH_POLL_WAIT_MS, WATCHES_PER_STREAM_MAX};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use prost::Message;
use raftline_proto::etcdserverpb::watch_create_request::FilterType;
use raftline_proto::etcdserverpb::watch_request::RequestUnion;
use raftline_proto::etcdserverpb::watch_server::Watch;
use raftline_proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use raftline_proto::mvccpb::Event;
use raftline_proto::mvccpb::event::EventType;
use raftline_proto::table::{WatchEvents, WatchPoll};
use raftline_tables::tables::limits::REQUEST_BYTES_MAX;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_stream::Stream;
use tonic::{Request, Response, Status, Streaming};

#[tonic::async_trait]
impl Watch for EtcdService {
    type WatchStream = ReplyStream<WatchResponse>;

    async fn watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let requests = messages::<WatchRequest, _>(&request)?;
        let (call, ()) = TableCall::open(&self.0, request.map(drop), READ).await?;
        Ok(Responses::stream(call, |call, responses| {
            let (watchers, polls) = Default::default();
            WatchSession {
                call,
                responses,
                watchers,
                polls,
                next_id: 0,
                created: 0,
            }
            .run(requests)
        }))
    }
}

/// The watches of one stream.
struct WatchSession {
    call: Arc<TableCall>,
    responses: Responses<WatchResponse>,
    watchers: BTreeMap<i64, Watcher>,
    /// One poll for each watch.
    polls: FuturesUnordered<BoxFuture<'static, FinishedPoll>>,
    /// The lowest id that the broker may still choose for a watch.
    next_id: i64,
    /// The number of watches created so far.
    created: u64,
}

/// A watch's id and serial number, and the result of its poll.
type FinishedPoll = (i64, u64, Result<WatchEvents, Status>);

struct Watcher {
    /// A number that distinguishes this watch from a cancelled one with the same id.
    serial: u64,
    request: WatchCreateRequest,
    /// The first revision whose events the client has not received.
    next: i64,
}

/// The watch id of a response that concerns no single watch.
const NO_WATCH: i64 = -1;

impl WatchSession {
    async fn run(
        mut self,
        requests: impl Stream<Item = Result<WatchRequest, Status>>,
    ) -> Result<(), Status> {
        let mut requests = Box::pin(requests.fuse());
        loop {
            tokio::select! {
                Some(request) = requests.next() => match request?.request_union {
                    Some(RequestUnion::CreateRequest(create)) => self.create(create).await?,
                    Some(RequestUnion::CancelRequest(cancel)) => self.cancel(cancel.watch_id).await?,
                    Some(RequestUnion::ProgressRequest(_)) => self.report_progress().await?,
                    None => {}
                },
                Some((id, serial, found)) = self.polls.next() => {
                    if self.watchers.get(&id).is_some_and(|watcher| watcher.serial == serial) {
                        self.deliver(id, found?).await?;
                        self.start_poll(id);
                    }
                }
                else => return Ok(()),
            }
        }
    }

    async fn create(&mut self, mut request: WatchCreateRequest) -> Result<(), Status> {
        if request.key.is_empty() {
            request.key = [0].as_slice().into();
        }

        // A watch that starts now must not report a change that was acknowledged before.
        let revision = self.call.usage(request.start_revision == 0).await?.revision;
        let created = WatchResponse {
            created: true,
            ..self.response(NO_WATCH, revision)
        };
        if let Some(reason) = self.objection(&request) {
            let refused = WatchResponse {
                canceled: true,
                cancel_reason: reason.to_owned(),
                ..created
            };
            return self.responses.send(refused).await;
        }

        let watch_id = match request.watch_id {
            0 => self.unused_id(),
            chosen => chosen,
        };
        let next = if request.start_revision == 0 {
            revision + 1
        } else {
            request.start_revision
        };

        self.created += 1;
        self.watchers.insert(
            watch_id,
            Watcher {
                serial: self.created,
                request,
                next,
            },
        );

        self.responses
            .send(WatchResponse {
                watch_id,
                ..created
            })
            .await?;
        self.start_poll(watch_id);
        Ok(())
    }

    /// Returns the reason why a watch cannot be created, in etcd's words where it has some.
    fn objection(&self, request: &WatchCreateRequest) -> Option<&'static str> {
        if request.start_revision < 0 {
            Some("etcdserver: mvcc: required revision has been compacted")
        } else if !matches!(&*request.range_end, [] | [0]) && request.key >= request.range_end {
            Some("mvcc: watcher range is empty")
        } else if request.watch_id != 0 && self.watchers.contains_key(&request.watch_id) {
            Some("mvcc: duplicate watch ID provided on the WatchStream")
        } else if self.polls.len() >= WATCHES_PER_STREAM_MAX {
            Some(
                "this stream has too many watches: cancel some, or watch a prefix instead of single keys",
            )
        } else {
            None
        }
    }

    fn unused_id(&mut self) -> i64 {
        while self.watchers.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    async fn cancel(&mut self, id: i64) -> Result<(), Status> {
        if self.watchers.remove(&id).is_none() {
            return Ok(());
        }
        let revision = self.call.usage(false).await?.revision;
        self.responses
            .send(WatchResponse {
                canceled: true,
                ..self.response(id, revision)
            })
            .await
    }

    /// Brings every watch to the current revision, and then reports that revision. Like etcd, it reports nothing if a
    /// watch cannot reach that revision now, so that progress never overtakes an event.
    async fn report_progress(&mut self) -> Result<(), Status> {
        let current = self.call.usage(false).await?.revision;
        if self
            .watchers
            .values()
            .any(|watcher| watcher.request.start_revision > current)
        {
            return Ok(());
        }

        let Some(furthest) = self.watchers.values().map(|watcher| watcher.next - 1).max() else {
            return Ok(());
        };

        let through = current.max(furthest);
        for id in self.watchers.keys().copied().collect::<Vec<_>>() {
            while let Some(poll) = self
                .watchers
                .get(&id)
                .filter(|it| it.next <= through)
                .map(Watcher::poll)
            {
                let found = self
                    .call
                    .poll(WatchPoll {
                        through,
                        wait_ms: 0,
                        ..poll
                    })
                    .await?;
                if found.revision < through {
                    return Ok(());
                }

                self.send_events(id, found).await?;
            }
        }

        self.responses.send(self.response(NO_WATCH, through)).await
    }

    fn start_poll(&mut self, id: i64) {
        let Some(watcher) = self.watchers.get(&id) else {
            return;
        };
        let call = Arc::clone(&self.call);
        let serial = watcher.serial;
        let poll = watcher.poll();
        self.polls
            .push(Box::pin(async move { (id, serial, call.poll(poll).await) }));
    }

    /// Sends a poll's events, or a progress notification if the watch is idle and wants those.
    async fn deliver(&mut self, id: i64, found: WatchEvents) -> Result<(), Status> {
        let through = found.through;
        let is_idle = found.events.is_empty() && through == found.revision;
        self.send_events(id, found).await?;

        let wants_progress = |watcher: &Watcher| {
            watcher.request.progress_notify
                && watcher.next == through + 1
                && watcher.request.start_revision <= through
        };
        if is_idle && self.watchers.get(&id).is_some_and(wants_progress) {
            self.responses.send(self.response(id, through)).await?;
        }

        Ok(())
    }

    /// Sends the events that a watch has not received yet. A progress request may have overtaken the poll.
    async fn send_events(&mut self, id: i64, found: WatchEvents) -> Result<(), Status> {
        let WatchEvents {
            mut events,
            through,
            compact_revision,
            ..
        } = found;

        let Some(watcher) = self.watchers.get_mut(&id) else {
            return Ok(());
        };

        if watcher.next < compact_revision {
            self.watchers.remove(&id);
            // As in etcd, this response has no revision, because a client could mistake one for progress.
            let canceled = WatchResponse {
                canceled: true,
                compact_revision,
                ..self.response(id, 0)
            };
            return self.responses.send(canceled).await;
        }

        events.retain(|event| watcher.wants(event));
        watcher.next = watcher.next.max(through + 1);
        let bytes_max = if watcher.request.fragment {
            REQUEST_BYTES_MAX
        } else {
            usize::MAX
        };

        while !events.is_empty() {
            let rest = events.split_off(fitting(&events, bytes_max));
            let (events, fragment) = (std::mem::replace(&mut events, rest), !events.is_empty());
            self.responses
                .send(WatchResponse {
                    events,
                    fragment,
                    ..self.response(id, through)
                })
                .await?;
        }

        Ok(())
    }

    fn response(&self, watch_id: i64, revision: i64) -> WatchResponse {
        WatchResponse {
            header: self.call.header(revision),
            watch_id,
            ..WatchResponse::default()
        }
    }
}

impl Watcher {
    fn poll(&self) -> WatchPoll {
        let WatchCreateRequest {
            key,
            range_end,
            prev_kv,
            ..
        } = &self.request;
        let key = key.clone();
        let range_end = range_end.clone();

        WatchPoll {
            key,
            range_end,
            from: self.next,
            through: 0,
            wait_ms: WATCH_POLL_WAIT_MS,
            prev_kv: *prev_kv,
        }
    }

    fn wants(&self, event: &Event) -> bool {
        let filter = match event.r#type() {
            EventType::Put => FilterType::Noput,
            EventType::Delete => FilterType::Nodelete,
        };
        event
            .kv
            .as_ref()
            .is_some_and(|kv| kv.mod_revision >= self.next)
            && !self.request.filters.contains(&filter.into())
    }
}

/// Returns how many of the first events fit into `bytes_max`, but at least one.
fn fitting(events: &[Event], bytes_max: usize) -> usize {
    let mut bytes = 0;
    let fits = |event: &&Event| {
        bytes += event.encoded_len();
        bytes <= bytes_max
    };
    events.iter().take_while(fits).count().max(1)
}
