//! How tokio tasks reach the shards.
//!
//! A task submits an event and goes on; a request carries a [`ReplySink`], through which its one answer comes back.
//! A full inbox answers [`Busy`] at the door: nothing queues without bound behind it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use raftline_proto::ids::GroupId;
use raftline_shard::types::{Event, FetchRequest, LogRead, ProduceRequest, RequestId, SnapshotWrite};
use raftline_storage::Suspect;
use tokio::sync::oneshot;

use crate::engine::completion::{Completion, ShardSizes};
use crate::engine::inbox::{Class, Sender};
use crate::engine::payload::{OutReply, Payload};
use crate::engine::readmission::Readmitted;
use crate::engine::sinks::{Kind, Sinks};
pub use crate::engine::sinks::{Permits, ReplySink};
use crate::engine::trace::Trace;

/// The shard cannot take it now (its inbox is full) or not any more (the process is stopping). Nothing was done:
/// trying again is safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the broker is busy: nothing was done, try again")]
pub struct Busy;

/// What travels through a shard's ring.
#[derive(Debug)]
pub(crate) struct Submission {
    pub(crate) event: Event<Payload>,
    pub(crate) trace: Option<Arc<Trace>>,
}

/// The way to all shards of this node. Cheap to clone; a long-lived task should have its own clone, so that tasks
/// publish side by side.
#[derive(Clone)]
pub struct Shards {
    senders: Vec<Sender<Submission, Completion>>,
    sinks: Sinks,
    next_request: Arc<AtomicU64>,
}

impl Shards {
    pub(crate) fn new(senders: Vec<Sender<Submission, Completion>>) -> Self {
        assert!(!senders.is_empty(), "a node has at least one shard");
        let sinks = Sinks::new(senders.len());
        Self { senders, sinks, next_request: Arc::new(AtomicU64::new(1)) }
    }

    /// How many shards there are.
    #[must_use]
    pub fn count(&self) -> usize {
        self.senders.len()
    }

    /// Of each shard, whether its thread has something to take.
    pub(crate) fn have_work(&self) -> impl Iterator<Item = bool> {
        self.senders.iter().map(Sender::has_queued)
    }

    /// Of each shard, how much waits for its thread.
    pub(crate) fn queued(&self) -> impl Iterator<Item = usize> {
        self.senders.iter().map(Sender::queued)
    }

    /// Of payloads, in all inboxes.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.senders.iter().map(Sender::queued_bytes).sum()
    }

    /// Asks each shard that goes on.
    pub(crate) async fn sizes(&self) -> Vec<ShardSizes> {
        let mut sizes = Vec::new();
        for shard in (0..self.count()).filter(|shard| !self.sinks.is_stuck(*shard)) {
            let (sender, told) = oneshot::channel();
            self.notify(shard, Completion::Measure(sender));
            sizes.extend(told.await);
        }
        sizes
    }

    /// Has a log examine a place where a scrub stopped. Returns true if the log is open and has no corruption there.
    pub(crate) async fn is_intact_at(&self, suspect: Suspect) -> bool {
        let (sender, verdict) = oneshot::channel();
        self.notify(self.shard_of(suspect.group), Completion::Examine(suspect, sender));
        verdict.await.unwrap_or(false)
    }

    /// Submits an event that wants no answer. Goes to the shard of its group; node-level events go to shard 0, and
    /// [`Event::Drain`], [`Event::DiskSpace`] and [`Event::Liveness`] to all. Those are never refused.
    ///
    /// # Errors
    /// [`Busy`] if the inbox is full.
    pub fn submit(&self, event: Event<Payload>) -> Result<(), Busy> {
        match route(&event) {
            Route::Group(group) => self.push(self.shard_of(group), event),
            Route::First => self.push(0, event),
            Route::All => {
                for sender in &self.senders {
                    sender.notify(Completion::Event(Box::new(event.clone())));
                }
                Ok(())
            }
        }
    }

    /// Like [`Shards::submit`], but waits for room: for a peer's stream, which is then not read on. What is for a shard that
    /// does not go on is lost, as on a network: it must not keep the stream from the others.
    ///
    /// # Errors
    /// [`Busy`] if the process is stopping.
    pub async fn submit_when_room(&self, event: Event<Payload>) -> Result<(), Busy> {
        let shard = match route(&event) {
            Route::Group(group) => self.shard_of(group),
            Route::First => 0,
            Route::All => return self.submit(event),
        };
        if self.sinks.is_stuck(shard) {
            return Ok(());
        }
        let (class, bytes) = weigh(&event);
        tokio::select! {
            pushed = self.senders[shard].push_when_room(Submission { event, trace: None }, bytes, class) => pushed.map_err(|_| Busy),
            () = self.sinks.until_stuck(shard) => Ok(()),
        }
    }

    /// Submits a group's event if its shard goes on and has room; else gives it back, for [`Shards::submit_when_room`].
    pub(crate) fn offer(&self, event: Event<Payload>) -> Option<Event<Payload>> {
        let shard = match route(&event) {
            Route::Group(group) if !self.sinks.is_stuck(self.shard_of(group)) => self.shard_of(group),
            Route::Group(_) | Route::First | Route::All => return Some(event),
        };
        let (class, bytes) = weigh(&event);
        self.senders[shard]
            .push(Submission { event, trace: None }, bytes, class)
            .err()
            .map(|refused| refused.event)
    }

    /// Submits a request whose answer goes into `sink`. `make` gets the request's id, for the event; it is returned, to
    /// name the request later. If the shard does not go on, be it now or while it holds the request, the answer is what one
    /// gets of a leader that was deposed.
    ///
    /// # Errors
    /// [`Busy`] if the inbox is full; the sink is dropped.
    pub fn request(
        &self,
        sink: ReplySink,
        make: impl FnOnce(RequestId) -> Event<Payload>,
    ) -> Result<RequestId, Busy> {
        let request = self.next_request();
        let event = make(request);
        let shard = match route(&event) {
            Route::Group(group) => self.shard_of(group),
            Route::First | Route::All => 0,
        };
        self.push_request(shard, request, event, sink)?;
        Ok(request)
    }

    /// Like [`Shards::request`], but waits for room: for a producer's stream, which is then not read on.
    ///
    /// # Errors
    /// [`Busy`] if the process is stopping; the sink is dropped.
    pub async fn request_when_room(
        &self,
        sink: ReplySink,
        make: impl FnOnce(RequestId) -> Event<Payload>,
    ) -> Result<(), Busy> {
        self.request_traced(sink, None, make).await
    }

    /// The same for a batch that may be traced.
    pub(crate) async fn request_traced(
        &self,
        sink: ReplySink,
        trace: Option<Arc<Trace>>,
        make: impl FnOnce(RequestId) -> Event<Payload>,
    ) -> Result<(), Busy> {
        let request = self.next_request();
        let event = make(request);
        let shard = match route(&event) {
            Route::Group(group) => self.shard_of(group),
            Route::First | Route::All => 0,
        };
        if !self.park(shard, request, &event, sink) {
            return Ok(());
        }
        let (class, (_, bytes)) = (Class::Producer, weigh(&event));
        let mut unsent = UnsentRequest { sinks: &self.sinks, shard, request: Some(request) };
        tokio::select! {
            pushed = self.senders[shard].push_when_room(Submission { event, trace }, bytes, class) => pushed.map_err(|_| Busy)?,
            // The sink is answered.
            () = self.sinks.until_stuck(shard) => {}
        }
        unsent.request.take();
        Ok(())
    }

    /// Submits a request and waits for its answer.
    ///
    /// # Errors
    /// [`Busy`] if the inbox is full or the process is stopping.
    pub async fn ask(&self, make: impl FnOnce(RequestId) -> Event<Payload>) -> Result<OutReply, Busy> {
        let (sender, receiver) = oneshot::channel();
        self.request(ReplySink::One(sender), make)?;
        receiver.await.map_err(|_| Busy)
    }

    /// Submits a request for each group, and only then waits for the answers, in their order: one turn of a shard gives many.
    pub(crate) async fn ask_each(
        &self,
        groups: &[GroupId],
        make: impl Fn(RequestId, GroupId) -> Event<Payload>,
    ) -> Vec<Result<OutReply, Busy>> {
        let mut receivers = Vec::with_capacity(groups.len());
        for group in groups {
            let (sender, receiver) = oneshot::channel();
            let submitted = self.request(ReplySink::One(sender), |request| make(request, *group));
            receivers.push(submitted.map(|_| receiver));
        }
        let mut replies = Vec::with_capacity(receivers.len());
        for receiver in receivers {
            replies.push(async { receiver?.await.map_err(|_| Busy) }.await);
        }
        replies
    }

    /// Submits a request to every shard and waits for all answers, in the shards' order: for what concerns no one
    /// group, like handing over all leaderships.
    ///
    /// # Errors
    /// [`Busy`] if an inbox is full or the process is stopping.
    pub async fn ask_all(&self, make: impl Fn(RequestId) -> Event<Payload>) -> Result<Vec<OutReply>, Busy> {
        let mut receivers = Vec::with_capacity(self.senders.len());
        for shard in 0..self.senders.len() {
            let (sender, receiver) = oneshot::channel();
            let request = self.next_request();
            self.push_request(shard, request, make(request), ReplySink::One(sender))?;
            receivers.push(receiver);
        }
        let mut replies = Vec::with_capacity(receivers.len());
        for receiver in receivers {
            replies.push(receiver.await.map_err(|_| Busy)?);
        }
        Ok(replies)
    }

    /// Completions for all shards but `except`: what one shard found out for all of them.
    pub(crate) fn tell_others(&self, except: usize, make: impl Fn() -> Event<Payload>) {
        for (shard, sender) in self.senders.iter().enumerate() {
            if shard != except {
                sender.notify(Completion::Event(Box::new(make())));
            }
        }
    }

    /// Has a shard open replicas that had lost their votes.
    pub(crate) fn readmit(&self, shard: u32, readmitted: Readmitted) {
        self.notify(shard as usize, Completion::Readmitted(readmitted));
    }

    pub(crate) fn notify(&self, shard: usize, completion: Completion) {
        self.senders[shard].notify(completion);
    }

    /// See [`Sender::note`].
    pub(crate) fn note(&self, shard: usize, completion: Completion) {
        self.senders[shard].note(completion);
    }

    fn next_request(&self) -> RequestId {
        RequestId(self.next_request.fetch_add(1, Ordering::Relaxed))
    }

    fn shard_of(&self, group: GroupId) -> usize {
        let shards = self.senders.len() as u64;
        usize::try_from(group.0 % shards).expect("smaller than the number of shards")
    }

    fn push(&self, shard: usize, event: Event<Payload>) -> Result<(), Busy> {
        let (class, bytes) = weigh(&event);
        self.senders[shard].push(Submission { event, trace: None }, bytes, class).map_err(|_| Busy)
    }

    fn push_request(
        &self,
        shard: usize,
        request: RequestId,
        event: Event<Payload>,
        sink: ReplySink,
    ) -> Result<(), Busy> {
        if !self.park(shard, request, &event, sink) {
            return Ok(());
        }
        self.push(shard, event).inspect_err(|_| drop(self.sinks.take(shard, request)))
    }

    /// `false` if the request is answered already.
    fn park(&self, shard: usize, request: RequestId, event: &Event<Payload>, sink: ReplySink) -> bool {
        let kind = Kind::of(event).expect("a request");
        self.sinks.park(shard, request, sink, kind)
    }

    /// Where answers go.
    pub(crate) fn sinks(&self) -> &Sinks {
        &self.sinks
    }
}

/// Drops the sink of a request that no shard will see: its client went while it waited for room, or the process stops.
struct UnsentRequest<'a> {
    sinks: &'a Sinks,
    shard: usize,
    request: Option<RequestId>,
}

impl Drop for UnsentRequest<'_> {
    fn drop(&mut self) {
        drop(self.request.and_then(|request| self.sinks.take(self.shard, request)));
    }
}

/// Where an event goes.
enum Route {
    Group(GroupId),
    /// Shard 0, refusable.
    First,
    /// Every shard, never refused.
    All,
}

fn route(event: &Event<Payload>) -> Route {
    match event {
        Event::Produce { produce: ProduceRequest { group, .. }, .. }
        | Event::Fetch(FetchRequest { group, .. })
        | Event::ListOffset { group, .. }
        | Event::PeekOffset { group, .. }
        | Event::Barrier { group, .. }
        | Event::Side { group, .. }
        | Event::WriteSnapshot(SnapshotWrite { group, .. })
        | Event::ReadSnapshot { group, .. }
        | Event::Describe { group, .. }
        | Event::Transfer { group: Some(group), .. }
        | Event::Peer { group, .. }
        | Event::Opened { group, .. }
        | Event::Replay { group, .. }
        | Event::Failed { group, .. }
        | Event::LogDurable { group, .. }
        | Event::HardStateDurable { group, .. }
        | Event::Replicated { group, .. }
        | Event::AppendFailed { group, .. }
        | Event::ReadShort { read: LogRead { fetch: FetchRequest { group, .. }, .. }, .. }
        | Event::CompleteFetch { group, .. }
        | Event::DeleteRecords { group, .. }
        | Event::Surveyed { group, .. }
        | Event::Repaired { group, .. }
        | Event::Sealed { group, .. }
        | Event::Compacted { group, .. }
        | Event::CompactionFailed { group }
        | Event::Trimmed { group, .. }
        | Event::Appraised { group, .. }
        | Event::CopiesVerified { group, .. }
        | Event::TrimHeld { group, .. } => Route::Group(*group),
        Event::Drain
        | Event::DiskSpace(_)
        | Event::Image(_)
        | Event::GroupsKnown { .. }
        | Event::Liveness { .. } => Route::All,
        Event::Tick | Event::Coordinate { .. } | Event::Transfer { group: None, .. } => Route::First,
    }
}

/// The class and payload bytes of an event.
fn weigh(event: &Event<Payload>) -> (Class, usize) {
    match event {
        Event::Produce { payload, .. } => (Class::Client, payload.bytes().len()),
        Event::WriteSnapshot(write) => (Class::Client, write.state.len()),
        Event::Fetch(_)
        | Event::ListOffset { .. }
        | Event::PeekOffset { .. }
        | Event::Barrier { .. }
        | Event::ReadSnapshot { .. }
        | Event::DeleteRecords { .. }
        | Event::Coordinate { .. }
        | Event::Describe { .. }
        | Event::Transfer { .. } => (Class::Client, 0),
        Event::Peer { payload, .. } | Event::Side { payload, .. } => {
            (Class::Peer, payload.as_ref().map_or(0, |payload| payload.bytes().len()))
        }
        _ => (Class::Notice, 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::inbox::{InboxBounds, inbox};
    use std::task::{Context, Waker};
    use tokio::sync::mpsc;

    #[test]
    fn fetches_that_end_keep_no_producer_waiting() {
        let (sender, _inbox) = inbox(InboxBounds { backlog_max: 1, ..InboxBounds::default() });
        let shards = Shards::new(vec![sender.clone()]);
        shards.submit(Event::CompleteFetch { group: GroupId(1), request: RequestId(1) }).unwrap();
        assert!(sender.push(Submission { event: Event::Tick, trace: None }, 0, Class::Producer).is_ok());
    }

    #[tokio::test]
    async fn permits_come_back_with_an_unread_answer_or_when_the_request_is_given_up() {
        let (sender, _inbox) = inbox(InboxBounds { backlog_max: 1, ..InboxBounds::default() });
        let (shards, permits) = (Shards::new(vec![sender]), Arc::new(()));
        let (replies, _unread) = mpsc::unbounded_channel();
        let ask = || {
            let sink = ReplySink::Holding(
                Box::new(ReplySink::Stream { replies: replies.clone(), tag: 0 }),
                permits.clone(),
            );
            Box::pin(shards.request_when_room(sink, |request| Event::Describe { request, group: GroupId(1) }))
        };
        ask().await.unwrap();
        let mut waiting = ask();
        assert!(waiting.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        assert_eq!(Arc::strong_count(&permits), 3);
        drop(waiting);
        assert_eq!(Arc::strong_count(&permits), 2);
        shards.sinks().set_stuck(&[0]);
        assert_eq!(Arc::strong_count(&permits), 1);
    }
}
