//! The `Watch` service. Each watch repeatedly polls the table for its next revisions. A client that does not read only
//! delays its own polls, so it catches up from the table's history or learns that the history is gone.
//!
//! A waiting poll only announces large events. The stream fetches those one at a time, as its client reads.

use super::call::{READ, TableCall, WatchSlot, messages};
use super::responses::Responses;
use super::{EtcdService, pages};
use crate::ReplyStream;
use crate::limits::{EVENTS_REUSE_TIME, WATCH_POLL_WAIT_MS, WATCHES_PER_STREAM_MAX};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use prost::Message;
use raftline_collections::Order;
use raftline_proto::etcdserverpb::watch_create_request::FilterType;
use raftline_proto::etcdserverpb::watch_request::RequestUnion;
use raftline_proto::etcdserverpb::watch_server::Watch;
use raftline_proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use raftline_proto::mvccpb::Event;
use raftline_proto::mvccpb::event::EventType;
use raftline_proto::table::{EventPaging, PagedAnswer, WatchEvents, WatchPoll};
use raftline_services::admission::response_memory::ResponseMemory;
use raftline_tables::tables::limits::{MESSAGE_BYTES_MAX, REQUEST_BYTES_MAX};
use std::collections::HashMap;
use std::sync::Arc;
use tokio::time::{Instant, sleep_until};
use tokio_stream::Stream;
use tonic::{Request, Response, Status, Streaming};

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
                fetched: None,
            }
            .run(requests)
        }))
    }
}

/// The watches of one stream.
struct WatchSession {
    call: Arc<TableCall>,
    responses: Responses<WatchResponse>,
    watchers: HashMap<i64, Watcher>,
    /// One poll for each watch.
    polls: FuturesUnordered<BoxFuture<'static, FinishedPoll>>,
    /// The lowest id that the broker may still choose for a watch.
    next_id: i64,
    /// The number of watches created so far.
    created: u64,
    fetched: Option<FetchedEvents>,
}

/// The announced events that were fetched last, which the stream's identical watches reuse.
struct FetchedEvents {
    /// The poll, and the watch's filters and `fragment` flag.
    query: (WatchPoll, Vec<i32>, bool),
    events: EncodedEvents,
    expires: Instant,
}

/// The part of a poll's answer that a watch wants.
#[derive(Clone)]
struct EncodedEvents {
    /// The `events` field of each response.
    fragments: Vec<Bytes>,
    through: i64,
    compact_revision: i64,
}

/// A watch's id and serial number, and the result of its poll.
type FinishedPoll = (i64, u64, Result<WatchEvents, Status>);

struct Watcher {
    /// A number that distinguishes this watch from a cancelled one with the same id.
    serial: u64,
    request: WatchCreateRequest,
    /// The first revision whose events the client has not received.
    next: i64,
    /// Shared with the poll, which outlives a cancelled watch.
    slot: Arc<WatchSlot>,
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
            let expires = self.fetched.as_ref().map(|fetched| fetched.expires);
            let expired = async move {
                sleep_until(expires?).await;
                Some(())
            };

            tokio::select! {
                Some(()) = expired => self.fetched = None,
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
        self.call.reauthorize()?;
        if request.key.is_empty() {
            request.key = [0].as_slice().into();
        }

        // Nothing large may remain uncounted while this stream waits for its client.
        let admitted = self.admit(&request);
        let starts_now = request.start_revision == 0;
        let admitted = admitted.map(|slot| (detached(request), slot));

        // A watch that starts now must not report a change that was acknowledged before.
        let revision = self.call.usage(starts_now).await?.revision;
        let created = WatchResponse {
            created: true,
            ..self.response(NO_WATCH, revision)
        };
        let (request, slot) = match admitted {
            Ok(admitted) => admitted,
            Err(reason) => {
                let refused = WatchResponse {
                    canceled: true,
                    cancel_reason: reason.to_owned(),
                    ..created
                };
                return self.responses.send(refused).await;
            }
        };

        let watch_id = match request.watch_id {
            0 => self.unused_id(),
            chosen => chosen,
        };
        let next = if starts_now {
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
                slot: Arc::new(slot),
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

    /// Admits a watch, or returns the reason why it cannot be created, in etcd's words where it has some.
    fn admit(&self, request: &WatchCreateRequest) -> Result<WatchSlot, &'static str> {
        if request.start_revision < 0 {
            Err("etcdserver: mvcc: required revision has been compacted")
        } else if !matches!(&*request.range_end, [] | [0]) && request.key >= request.range_end {
            Err("mvcc: watcher range is empty")
        } else if request.watch_id != 0 && self.watchers.contains_key(&request.watch_id) {
            Err("mvcc: duplicate watch ID provided on the WatchStream")
        } else if self.polls.len() >= WATCHES_PER_STREAM_MAX {
            Err(
                "this stream has too many watches: cancel some, or watch a prefix instead of single keys",
            )
        } else {
            self.call
                .watch_slot(request.key.len() + request.range_end.len())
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
        let mut ids: Vec<i64> = self.watchers.keys().copied().collect();
        ids.order();

        for id in ids {
            while let Some(poll) = self
                .watchers
                .get(&id)
                .filter(|it| it.next <= through)
                .map(Watcher::poll)
            {
                let (found, _) = self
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

                self.send_events(id, found, through).await?;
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
        let slot = Arc::clone(&watcher.slot);
        self.polls.push(Box::pin(async move {
            let _slot = slot;
            (id, serial, call.poll(poll).await.map(|(found, _)| found))
        }));
    }

    /// Sends a poll's events, or a progress notification if the watch is idle and wants those.
    async fn deliver(&mut self, id: i64, found: WatchEvents) -> Result<(), Status> {
        let through = found.through;
        let is_idle = found.events.is_empty() && through == found.revision;
        self.send_events(id, found, 0).await?;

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
    /// Announced events are fetched through the revision `last`, or without that limit for 0.
    async fn send_events(&mut self, id: i64, found: WatchEvents, last: i64) -> Result<(), Status> {
        let Some(watcher) = self.watchers.get(&id) else {
            return Ok(());
        };

        if found.needed_bytes == 0 {
            let events = watcher.encode(&self.call, (found, self.call.account.empty()));
            return self.send_encoded(id, events).await;
        }

        let poll = WatchPoll {
            from: watcher.next.max(found.through + 1),
            through: last,
            wait_ms: 0,
            is_announced: true,
            ..watcher.poll()
        };
        let query = (
            poll.clone(),
            watcher.request.filters.clone(),
            watcher.request.fragment,
        );

        // Other events are dropped here, because their memory must not be held during the wait for more.
        let reusable = self.fetched.take().filter(|fetched| fetched.query == query);
        let events = match reusable {
            Some(fetched) => fetched.events,
            None => {
                self.responses.drained().await;
                let (found, memory) = Box::pin(self.call.poll(poll)).await?;
                if let Some(answer) = found.paged {
                    drop(memory);
                    return Box::pin(self.send_paged(id, answer)).await;
                }
                watcher.encode(&self.call, (found, memory))
            }
        };

        self.send_encoded(id, events.clone()).await?;
        if self.watchers.len() > 1 && !events.fragments.is_empty() {
            let expires = Instant::now() + EVENTS_REUSE_TIME;
            self.fetched = Some(FetchedEvents {
                query,
                events,
                expires,
            });
        }
        Ok(())
    }

    /// Sends paged events as one response, or as one fragment for each page.
    async fn send_paged(&mut self, id: i64, answer: PagedAnswer) -> Result<(), Status> {
        let mut reader = self.call.broker.tables.pages(self.call.group, &answer);
        let head = self.response(id, answer.revision);
        let wants_fragments = self
            .watchers
            .get(&id)
            .is_some_and(|watcher| watcher.request.fragment);

        let mut compact_revision = 0;
        if wants_fragments {
            while let Some(page) = pages::next_page(&self.call, &mut reader).await? {
                let fragment = WatchResponse {
                    fragment: reader.remaining_bytes() > 0,
                    ..head.clone()
                };
                self.responses.send_with(fragment, page).await?;
                self.responses.drained().await;
            }
        } else if answer.bytes <= MESSAGE_BYTES_MAX {
            self.responses.send_paged(head, reader).await?;
        } else {
            compact_revision = answer.revision + 1;
        }

        let end = EncodedEvents {
            fragments: Vec::new(),
            through: answer.revision,
            compact_revision,
        };
        self.send_encoded(id, end).await
    }

    async fn send_encoded(&mut self, id: i64, events: EncodedEvents) -> Result<(), Status> {
        let EncodedEvents {
            fragments,
            through,
            compact_revision,
        } = events;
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

        watcher.next = watcher.next.max(through + 1);
        let count = fragments.len();
        for (index, fields) in fragments.into_iter().enumerate() {
            let head = WatchResponse {
                fragment: index + 1 < count,
                ..self.response(id, through)
            };
            self.responses.send_with(head, fields).await?;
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
            is_announced: false,
            paging: Some(EventPaging {
                omits_puts: self.request.filters.contains(&FilterType::Noput.into()),
                omits_deletes: self.request.filters.contains(&FilterType::Nodelete.into()),
            }),
        }
    }

    fn encode(
        &self,
        call: &TableCall,
        (found, memory): (WatchEvents, ResponseMemory),
    ) -> EncodedEvents {
        let mut events = found.events;
        events.retain(|event| self.wants(event));

        let bytes_max = if self.request.fragment {
            REQUEST_BYTES_MAX
        } else {
            usize::MAX
        };
        let sizes = fragment_sizes(&events, bytes_max);
        let mut encoded = call.encode(
            WatchResponse {
                events,
                ..WatchResponse::default()
            },
            memory,
        );

        EncodedEvents {
            fragments: sizes
                .into_iter()
                .map(|bytes| encoded.split_to(bytes))
                .collect(),
            through: found.through,
            compact_revision: found.compact_revision,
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

/// Copies the parts of a request that a watch uses. The decoded keys would keep the whole message allocated.
fn detached(request: WatchCreateRequest) -> WatchCreateRequest {
    let known = [FilterType::Noput, FilterType::Nodelete].map(i32::from);
    let filters = known
        .into_iter()
        .filter(|filter| request.filters.contains(filter))
        .collect();
    WatchCreateRequest {
        key: Bytes::copy_from_slice(&request.key),
        range_end: Bytes::copy_from_slice(&request.range_end),
        filters,
        ..request
    }
}

/// Divides events into responses of up to `bytes_max`, or of one larger event. Returns their encoded sizes.
fn fragment_sizes(events: &[Event], bytes_max: usize) -> Vec<usize> {
    let mut sizes: Vec<usize> = Vec::new();
    for length in events.iter().map(Event::encoded_len) {
        // An event is preceded by one byte for its field number, and by its length.
        let bytes = 1 + prost::length_delimiter_len(length) + length;
        match sizes.last_mut() {
            Some(size) if *size + bytes <= bytes_max => *size += bytes,
            _ => sizes.push(bytes),
        }
    }
    sizes
}
