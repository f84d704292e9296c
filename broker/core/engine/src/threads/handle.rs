//! The handle through which Tokio tasks submit events to the shards.
//!
//! Submitting does not wait for the shard. A request carries a [`ReplySink`], which receives its one response. A full
//! inbox returns [`Busy`] at once, so no queue grows without bound.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use raftline_proto::ids::GroupId;
use raftline_shard::types::{
    Event, FetchRequest, LogRead, ProduceRequest, RequestId, SnapshotWrite,
};
use raftline_storage::Suspect;
use tokio::sync::oneshot;

use crate::telemetry::latency::BatchTimer;
use crate::telemetry::trace::Trace;
use crate::threads::completion::{Completion, ShardSizes};
use crate::threads::inbox::{Class, Sender};
use crate::threads::sinks::{Kind, Sinks};
pub use crate::threads::sinks::{Permits, ReplySink};
pub use crate::threads::submission::{ShardFrame, Submission};
use raftline_executor::payload::{OutReply, Payload};
use raftline_executor::readmission::Readmitted;

/// The error returned when the shard's inbox is full or the process is stopping. The event had no effect, so a retry is
/// safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the broker is busy: nothing was done, try again")]
pub struct Busy;

/// A handle to all shards of this broker. Cloning is cheap, and each long-lived task should have its own clone, so that
/// tasks submit in parallel.
#[derive(Clone)]
pub struct Shards {
    senders: Vec<Sender<Submission, Completion>>,
    sinks: Sinks,
    next_request: Arc<AtomicU64>,
}

impl Shards {
    pub fn new(senders: Vec<Sender<Submission, Completion>>) -> Self {
        assert!(!senders.is_empty(), "a broker has at least one shard");
        let sinks = Sinks::new(senders.len());
        Self {
            senders,
            sinks,
            next_request: Arc::new(AtomicU64::new(1)),
        }
    }

    /// Returns the number of shards.
    #[must_use]
    pub fn count(&self) -> usize {
        self.senders.len()
    }

    /// Returns whether each shard's inbox has work.
    pub(crate) fn have_work(&self) -> impl Iterator<Item = bool> {
        self.senders.iter().map(Sender::has_queued)
    }

    /// Returns the number of events in each shard's inbox.
    pub fn queued(&self) -> impl Iterator<Item = usize> {
        self.senders.iter().map(Sender::queued)
    }

    /// Returns the payload bytes in all inboxes.
    pub fn queued_bytes(&self) -> usize {
        self.senders.iter().map(Sender::queued_bytes).sum()
    }

    /// Asks each shard for the byte counts that the metrics report. Skips a shard whose thread or disk hangs.
    pub async fn sizes(&self) -> Vec<ShardSizes> {
        let mut sizes = Vec::new();
        for shard in (0..self.count()).filter(|shard| !self.sinks.is_stuck(*shard)) {
            let (sender, told) = oneshot::channel();
            self.notify(shard, Completion::Measure(sender));
            sizes.extend(told.await);
        }
        sizes
    }

    /// Returns the bytes of each log. Skips a shard whose thread or disk hangs.
    pub async fn log_sizes(&self) -> Vec<(GroupId, u64)> {
        let mut sizes = Vec::new();
        for shard in (0..self.count()).filter(|shard| !self.sinks.is_stuck(*shard)) {
            let (sender, answer) = oneshot::channel();
            self.notify(shard, Completion::MeasureLogs(sender));
            sizes.extend(answer.await.unwrap_or_default());
        }
        sizes
    }

    /// Checks for corruption at a log position where the background checksum scan found no valid entry. Returns true if
    /// the log is in use and intact there.
    pub async fn is_intact_at(&self, suspect: Suspect) -> bool {
        let (sender, verdict) = oneshot::channel();
        self.notify(
            self.shard_of(suspect.group),
            Completion::Examine(suspect, sender),
        );
        verdict.await.unwrap_or(false)
    }

    /// Submits an event that has no response. A group's event goes to the group's shard, and a node-level event to
    /// shard 0. [`Event::Drain`], [`Event::DiskSpace`] and [`Event::Liveness`] go to all shards and are never rejected.
    ///
    /// # Errors
    /// Returns [`Busy`] if the inbox is full.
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

    /// Submits like [`Shards::submit`], but waits for space in the inbox, which applies backpressure to a peer's
    /// connection. An event for a shard whose thread or disk hangs is dropped like a lost message, so that it does not
    /// block the events for other shards.
    ///
    /// # Errors
    /// Returns [`Busy`] if the process is stopping.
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
        self.push_unless_stuck(shard, Submission::Event(event, None), bytes, class)
            .await
    }

    /// Submits a peer's messages like [`Shards::submit_when_room`].
    ///
    /// # Errors
    /// Returns [`Busy`] if the process is stopping.
    pub async fn submit_frame(&self, frame: ShardFrame) -> Result<(), Busy> {
        let Some(frame) = self.offer_frame(frame) else {
            return Ok(());
        };

        let bytes = frame.weight();
        let class = frame.class();
        self.push_unless_stuck(frame.shard, Submission::Frame(frame.events), bytes, class)
            .await
    }

    /// Submits a peer's messages without waiting. Returns them if the inbox is full.
    pub fn offer_frame(&self, frame: ShardFrame) -> Option<ShardFrame> {
        if self.sinks.is_stuck(frame.shard) {
            return None;
        }

        let bytes = frame.weight();
        let class = frame.class();
        match self.senders[frame.shard].push(Submission::Frame(frame.events), bytes, class) {
            Err(Submission::Frame(events)) => Some(ShardFrame { events, ..frame }),
            Ok(()) | Err(Submission::Event(..)) => None,
        }
    }

    /// Submits a request whose response goes to `sink`, and returns its id. `make` builds the event from that id. If
    /// the shard's thread or disk hangs, now or before it responds, `sink` gets the same error as from a deposed
    /// leader.
    ///
    /// # Errors
    /// Returns [`Busy`] and drops the sink if the inbox is full.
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

    /// Submits like [`Shards::request`], but waits for space in the inbox, which applies backpressure to a producer's
    /// connection.
    ///
    /// # Errors
    /// Returns [`Busy`] and drops the sink if the process is stopping.
    pub async fn request_when_room(
        &self,
        sink: ReplySink,
        make: impl FnOnce(RequestId) -> Event<Payload>,
    ) -> Result<(), Busy> {
        self.request_traced(sink, None, None, make).await
    }

    /// Submits like `request_when_room`, with an optional trace, and a timer that the response stops.
    pub async fn request_traced(
        &self,
        sink: ReplySink,
        trace: Option<Arc<Trace>>,
        timer: Option<BatchTimer>,
        make: impl FnOnce(RequestId) -> Event<Payload>,
    ) -> Result<(), Busy> {
        let request = self.next_request();
        let event = make(request);
        let shard = match route(&event) {
            Route::Group(group) => self.shard_of(group),
            Route::First | Route::All => 0,
        };
        if !self.park(shard, request, &event, sink, timer) {
            return Ok(());
        }

        let class = Class::Producer;
        let (_, bytes) = weigh(&event);
        let Err(submission) =
            self.senders[shard].push(Submission::Event(event, trace), bytes, class)
        else {
            return Ok(());
        };

        let mut unsent = UnsentRequest {
            sinks: &self.sinks,
            shard,
            request: Some(request),
        };

        // If the shard hangs, the sink has already received an error. The box keeps the common case's future small.
        Box::pin(self.push_unless_stuck(shard, submission, bytes, class)).await?;
        unsent.request.take();
        Ok(())
    }

    /// Submits a request and waits for its response.
    ///
    /// # Errors
    /// Returns [`Busy`] if the inbox is full or the process is stopping.
    pub async fn ask(
        &self,
        make: impl FnOnce(RequestId) -> Event<Payload>,
    ) -> Result<OutReply, Busy> {
        let (sender, receiver) = oneshot::channel();
        self.request(ReplySink::One(sender), make)?;
        receiver.await.map_err(|_| Busy)
    }

    /// Submits one request per group and returns the responses in order. All are submitted before the first wait, so
    /// that a shard can answer many in one iteration of its event loop.
    pub async fn ask_each(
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

    /// Submits a request to every shard and returns the responses in shard order. This suits requests without a group,
    /// such as transferring all leaderships.
    ///
    /// # Errors
    /// Returns [`Busy`] if an inbox is full or the process is stopping.
    pub async fn ask_all(
        &self,
        make: impl Fn(RequestId) -> Event<Payload>,
    ) -> Result<Vec<OutReply>, Busy> {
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

    /// Sends an event to every shard but `except`. The event is never rejected.
    pub(crate) fn broadcast_except(&self, except: usize, make: impl Fn() -> Event<Payload>) {
        for (shard, sender) in self.senders.iter().enumerate() {
            if shard != except {
                sender.notify(Completion::Event(Box::new(make())));
            }
        }
    }

    /// Asks a shard to restart the replicas whose saved term and vote were lost. `readmitted` gives them safe terms,
    /// derived from the terms that other brokers reported.
    pub fn readmit(&self, shard: u32, readmitted: Readmitted) {
        self.notify(shard as usize, Completion::Readmitted(readmitted));
    }

    pub(crate) fn notify(&self, shard: usize, completion: Completion) {
        self.senders[shard].notify(completion);
    }

    /// Queues the result of background work for a shard, without waking the shard's thread. See
    /// [`Sender::notify_without_wake`].
    pub(crate) fn notify_without_wake(&self, shard: usize, completion: Completion) {
        self.senders[shard].notify_without_wake(completion);
    }

    fn next_request(&self) -> RequestId {
        RequestId(self.next_request.fetch_add(1, Ordering::Relaxed))
    }

    /// Returns the shard that runs a group.
    #[must_use]
    #[inline]
    pub fn shard_of(&self, group: GroupId) -> usize {
        let shards = self.senders.len() as u64;
        usize::try_from(group.0 % shards).expect("smaller than the number of shards")
    }

    fn push(&self, shard: usize, event: Event<Payload>) -> Result<(), Busy> {
        let (class, bytes) = weigh(&event);
        self.senders[shard]
            .push(Submission::Event(event, None), bytes, class)
            .map_err(|_| Busy)
    }

    /// Waits for space in the inbox. Drops the submission if the shard hangs meanwhile.
    async fn push_unless_stuck(
        &self,
        shard: usize,
        submission: Submission,
        bytes: usize,
        class: Class,
    ) -> Result<(), Busy> {
        tokio::select! {
            biased;
            pushed = self.senders[shard].push_when_room(submission, bytes, class) => pushed.map_err(|_| Busy),
            () = self.sinks.until_stuck(shard) => Ok(()),
        }
    }

    fn push_request(
        &self,
        shard: usize,
        request: RequestId,
        event: Event<Payload>,
        sink: ReplySink,
    ) -> Result<(), Busy> {
        if !self.park(shard, request, &event, sink, None) {
            return Ok(());
        }
        self.push(shard, event)
            .inspect_err(|_| drop(self.sinks.take(shard, request)))
    }

    /// Registers the channel for the request's response. Returns false if the shard hangs, in which case the channel
    /// has already received an error.
    fn park(
        &self,
        shard: usize,
        request: RequestId,
        event: &Event<Payload>,
        sink: ReplySink,
        timer: Option<BatchTimer>,
    ) -> bool {
        let kind = Kind::of(event).expect("a request");
        self.sinks.park(shard, request, sink, kind, timer)
    }

    /// Returns the response channels of the pending requests.
    pub fn sinks(&self) -> &Sinks {
        &self.sinks
    }
}

/// A guard that removes the response channel of a request that never reached its shard, because the client disconnected
/// while waiting for inbox space or the process is stopping.
struct UnsentRequest<'a> {
    sinks: &'a Sinks,
    shard: usize,
    request: Option<RequestId>,
}

impl Drop for UnsentRequest<'_> {
    fn drop(&mut self) {
        drop(
            self.request
                .and_then(|request| self.sinks.take(self.shard, request)),
        );
    }
}

/// The destination of an event.
enum Route {
    Group(GroupId),
    /// The event goes to shard 0, and is rejected if that shard's event queue is full.
    First,
    /// The event goes to every shard, and is never rejected.
    All,
}

fn route(event: &Event<Payload>) -> Route {
    match event {
        Event::Produce {
            produce: ProduceRequest { group, .. },
            ..
        }
        | Event::Fetch(FetchRequest { group, .. })
        | Event::ListOffset { group, .. }
        | Event::PeekOffset { group, .. }
        | Event::CheckTransaction { group, .. }
        | Event::DescribeProducers { group, .. }
        | Event::Barrier { group, .. }
        | Event::Side { group, .. }
        | Event::WriteSnapshot(SnapshotWrite { group, .. })
        | Event::ReadSnapshot { group, .. }
        | Event::Describe { group, .. }
        | Event::Transfer {
            group: Some(group), ..
        }
        | Event::Peer { group, .. }
        | Event::Opened { group, .. }
        | Event::Replay { group, .. }
        | Event::Failed { group, .. }
        | Event::LogDurable { group, .. }
        | Event::HardStateDurable { group, .. }
        | Event::Replicated { group, .. }
        | Event::AppendFailed { group, .. }
        | Event::ReadShort {
            read:
                LogRead {
                    fetch: FetchRequest { group, .. },
                    ..
                },
            ..
        }
        | Event::CompleteFetch { group, .. }
        | Event::DeleteRecords { group, .. }
        | Event::Compact { group, .. }
        | Event::Surveyed { group, .. }
        | Event::Repaired { group, .. }
        | Event::Sealed { group, .. }
        | Event::Compacted { group, .. }
        | Event::CompactionFailed { group }
        | Event::Trimmed { group, .. }
        | Event::ExpiredFound { group, .. }
        | Event::TimesScanned { group }
        | Event::LocalMeasured { group, .. }
        | Event::CopiesVerified { group, .. }
        | Event::TrimHeld { group, .. } => Route::Group(*group),
        Event::Copy(copy) => Route::Group(copy.group),
        Event::Tier(tier) => Route::Group(tier.group),
        Event::Drain
        | Event::DiskSpace(_)
        | Event::Image(_)
        | Event::GroupsKnown { .. }
        | Event::Liveness { .. } => Route::All,
        Event::Tick | Event::ControllerCommand { .. } | Event::Transfer { group: None, .. } => {
            Route::First
        }
    }
}

/// Returns the kind of an event's sender (such as producer or peer) and the event's payload size. The inbox uses both
/// to decide whether it accepts the event.
fn weigh(event: &Event<Payload>) -> (Class, usize) {
    match event {
        Event::Produce { payload, .. } => (Class::Client, payload.bytes().len()),
        Event::Copy(copy) => (Class::Client, copy.batch_bytes()),
        Event::WriteSnapshot(write) => (Class::Client, write.state.len()),
        Event::Fetch(_)
        | Event::Tier(_)
        | Event::ListOffset { .. }
        | Event::PeekOffset { .. }
        | Event::CheckTransaction { .. }
        | Event::DescribeProducers { .. }
        | Event::Barrier { .. }
        | Event::ReadSnapshot { .. }
        | Event::DeleteRecords { .. }
        | Event::Compact { .. }
        | Event::ControllerCommand { .. }
        | Event::Describe { .. }
        | Event::Transfer { .. } => (Class::Client, 0),
        Event::Peer { payload, .. } | Event::Side { payload, .. } => (
            Class::Peer,
            payload.as_ref().map_or(0, |payload| payload.bytes().len()),
        ),
        _ => (Class::Notice, 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::threads::inbox::{InboxBounds, inbox};
    use std::task::{Context, Waker};
    use tokio::sync::mpsc;

    #[test]
    fn fetch_completions_do_not_block_producers() {
        let (sender, _inbox) = inbox(InboxBounds {
            backlog_max: 1,
            ..InboxBounds::default()
        });
        let shards = Shards::new(vec![sender.clone()]);
        shards
            .submit(Event::CompleteFetch {
                group: GroupId(1),
                request: RequestId(1),
            })
            .unwrap();
        assert!(
            sender
                .push(Submission::Event(Event::Tick, None), 0, Class::Producer)
                .is_ok()
        );
    }

    #[tokio::test]
    async fn permits_are_released_by_an_unread_response_or_a_cancelled_request() {
        let (sender, _inbox) = inbox(InboxBounds {
            backlog_max: 1,
            ..InboxBounds::default()
        });
        let shards = Shards::new(vec![sender]);
        let permits = Arc::new(());
        let (replies, _unread) = mpsc::unbounded_channel();
        let ask = || {
            let sink = ReplySink::Holding(
                Box::new(ReplySink::Stream {
                    replies: replies.clone(),
                    tag: 0,
                }),
                permits.clone(),
            );

            Box::pin(shards.request_when_room(sink, |request| Event::Describe {
                request,
                group: GroupId(1),
            }))
        };

        ask().await.unwrap();
        let mut waiting = ask();
        assert!(
            waiting
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()))
                .is_pending()
        );
        assert_eq!(Arc::strong_count(&permits), 3);

        drop(waiting);
        assert_eq!(Arc::strong_count(&permits), 2);
        shards.sinks().set_stuck(&[0]);
        assert_eq!(Arc::strong_count(&permits), 1);
    }
}
