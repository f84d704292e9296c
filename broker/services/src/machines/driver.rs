//! The task that drives one replica's state machine: it feeds events to the [`Runtime`] and performs the resulting
//! actions.

use super::monitor::MachineStatus;
use super::{Caller, EngineHandles, MachineKind};
use crate::limits::{MACHINE_REQUESTS_AT_ONCE, MACHINE_TIME_SLICE};
use parking_lot::Mutex;
use raftline_balancer::report::Traffic;
use raftline_common::log_fields::milliseconds;
use raftline_engine::threads::handle::ReplySink;
use raftline_engine::view::GroupLeader;
use raftline_executor::machine_log;
use raftline_executor::payload::OutReply;
use raftline_machines::history::LogHistory;
use raftline_machines::machine::{Freshness, LoadError, Machine};
use raftline_machines::runtime::{Action, LogReply, LogRequest, Runtime, RuntimeEvent, Ticket};
use raftline_proto::ids::{GroupId, Index, PartitionIndex, TopicId};
use raftline_proto::time::{Monotonic, Now};
use raftline_raft::types::Role;
use raftline_shard::image::Topics;
use raftline_shard::types::{ProduceError, RequestId};
use std::collections::VecDeque;
use std::future::{poll_fn, ready};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};

/// A queued request, with the channel for its answer.
pub(crate) struct QueuedRequest<M: Machine> {
    pub(crate) request: M::Request,
    pub(crate) freshness: Freshness,
    pub(crate) answer: oneshot::Sender<M::Answer>,
}

/// The task that runs the state machine of one local replica.
pub(crate) struct MachineDriver<M: Machine> {
    topic: TopicId,
    partition: PartitionIndex,
    group: GroupId,
    links: EngineHandles,
    /// The machine's name in log lines.
    name: &'static str,
    /// A receiver that wakes when the metadata, a leader or a peer's liveness changes.
    changes: watch::Receiver<u64>,
    /// The partition's leadership as last reported to the runtime.
    leadership: Option<GroupLeader>,
    /// The cluster's topics as last reported to the state machine, or `None` if the machine does not need them.
    topics: Option<Topics>,
    /// True if the metadata may have changed since `topics` was updated.
    are_topics_stale: bool,
    /// The version of the metadata whose history was last reported to the runtime.
    history_at: Option<Index>,
    runtime: Runtime<M>,
    actions: Vec<Action<M::Answer>>,
    inbox: mpsc::Receiver<QueuedRequest<M>>,
    /// The requests that were taken from the inbox, and are not handled yet.
    backlog: VecDeque<QueuedRequest<M>>,
    waiting: foldhash::HashMap<RequestId, oneshot::Sender<M::Answer>>,
    next_request: u64,
    /// The channel for the shard's replies, each tagged with its [`Ticket`].
    reply_sender: mpsc::UnboundedSender<(u64, OutReply)>,
    replies: mpsc::UnboundedReceiver<(u64, OutReply)>,
    caller: Option<Caller>,
    /// The channel for the results of calls to other partitions.
    call_sender: mpsc::UnboundedSender<(Ticket, bool)>,
    call_results: mpsc::UnboundedReceiver<(Ticket, bool)>,
    status: Arc<Mutex<MachineStatus>>,
    /// The traffic that is not in `status` yet.
    traffic: Traffic,
}

impl<M: Machine> MachineDriver<M> {
    pub(crate) fn new(
        (topic, partition, group): (TopicId, PartitionIndex, GroupId),
        links: EngineHandles,
        kind: &MachineKind<M>,
        machine: M,
        inbox: mpsc::Receiver<QueuedRequest<M>>,
        status: Arc<Mutex<MachineStatus>>,
    ) -> Self {
        let mut actions = Vec::new();
        let runtime = Runtime::new(machine, kind.pace, links.clock.now(), &mut actions);
        status.lock().loading = runtime.load_progress();

        let (reply_sender, replies) = mpsc::unbounded_channel();
        let (call_sender, call_results) = mpsc::unbounded_channel();

        Self {
            topic,
            partition,
            group,
            changes: links.view.changes(),
            links,
            name: kind.name,
            leadership: None,
            topics: kind.follows_topics.then(Topics::default),
            are_topics_stale: true,
            history_at: None,
            runtime,
            actions,
            inbox,
            backlog: VecDeque::new(),
            waiting: <_>::default(),
            next_request: 0,
            reply_sender,
            replies,
            caller: kind.caller.clone(),
            call_sender,
            call_results,
            status,
            traffic: Traffic::default(),
        }
    }

    /// Runs the state machine until its inbox is closed. If the task ends or is aborted, the answer channels of the
    /// waiting requests close.
    pub(crate) async fn run(self) {
        let status = Arc::clone(&self.status);
        let clock = self.links.clock;
        let mut serving = pin!(self.serve());

        poll_fn(|context| {
            status.lock().busy_since = Some(clock.monotonic());
            let polled = serving.as_mut().poll(context);
            status.lock().busy_since = None;
            polled
        })
        .await;
    }

    async fn serve(mut self) {
        self.refresh_view();
        let mut requests = Vec::new();
        loop {
            let now = self.links.clock.now();
            if self
                .runtime
                .next_deadline()
                .is_some_and(|at| at <= now.monotonic)
            {
                // An append that committed during a long request must not time out.
                while let Ok((ticket, reply)) = self.replies.try_recv() {
                    self.handle_reply(Ticket(ticket), reply);
                }

                self.runtime
                    .tick(now, self.links.view.is_clock_doubted(), &mut self.actions);
            }

            let has_used_slice = self.has_work() && self.work(now.monotonic + MACHINE_TIME_SLICE);
            {
                let mut status = self.status.lock();
                status.is_nearly_full = self.runtime.machine().is_nearly_full();
                status.applied = self.runtime.applied();
                status.loading = self.runtime.load_progress();
                if status.loading.is_none() {
                    status.loading_since = None;
                } else if status.loading_since.is_none() && self.has_leader() {
                    status.loading_since = Some(now.monotonic);
                }
                status.warning = self.runtime.machine().warning().map(str::to_owned);
                status.busy_since = Some(now.monotonic);
                status.footprint = self.runtime.machine().footprint();
                status.traffic.written += std::mem::take(&mut self.traffic.written);
                status.traffic.read += std::mem::take(&mut self.traffic.read);
            }
            self.perform_actions();

            if has_used_slice {
                tokio::task::yield_now().await;
                self.drop_abandoned_reads();
            }

            let has_work = self.has_work();
            let wait = self
                .runtime
                .next_deadline()
                .map(|at| at.since(now.monotonic));
            tokio::select! {
                count = self.inbox.recv_many(&mut requests, MACHINE_REQUESTS_AT_ONCE), if self.backlog.is_empty() => {
                    if count == 0 {
                        return;
                    }
                    self.backlog.extend(requests.drain(..));
                }
                Some((ticket, reply)) = self.replies.recv() => self.handle_reply(Ticket(ticket), reply),
                Some((ticket, succeeded)) = self.call_results.recv(), if self.caller.is_some() => {
                    self.runtime.call_returned(self.links.clock.now(), ticket, succeeded, &mut self.actions);
                }
                Ok(()) = self.changes.changed() => self.refresh_view(),
                () = ready(()), if has_work && self.replies.is_empty() => {}
                () = tokio::time::sleep(wait.unwrap_or(Duration::MAX)), if wait.is_some() && !has_work => {}
            }
        }
    }

    fn has_leader(&self) -> bool {
        self.leadership.is_some_and(|known| known.leader.is_some())
    }

    fn has_work(&self) -> bool {
        !self.backlog.is_empty() || self.runtime.has_applied_reads()
    }

    /// Handles received requests and confirmed reads. Returns true if it stopped because `deadline` has passed.
    fn work(&mut self, deadline: Monotonic) -> bool {
        // The client may have seen newer metadata, and an offset commit must not outlive its topic.
        if self.changes.has_changed().unwrap_or_default() {
            self.refresh_view();
        }
        self.refresh_topics();

        let now = self.links.clock.now();
        while self.has_work() {
            match self.backlog.pop_front() {
                Some(queued) => self.handle_request(now, queued),
                None => self.runtime.serve_applied_reads(now, &mut self.actions),
            }

            if self.links.clock.monotonic() >= deadline {
                return true;
            }
        }

        false
    }

    fn handle_request(&mut self, now: Now, queued: QueuedRequest<M>) {
        let QueuedRequest {
            request,
            freshness,
            answer,
        } = queued;

        // A client may send a write and disconnect, but a read has no use without its client.
        if freshness != Freshness::Local && answer.is_closed() {
            return;
        }

        self.next_request += 1;
        let id = RequestId(self.next_request);
        self.waiting.insert(id, answer);
        self.runtime
            .handle_request(now, id, request, freshness, &mut self.actions);
    }

    /// Passes the shard's reply to the runtime. Applying a batch can take longer than its first callers wait, so their
    /// responses are sent meanwhile.
    fn handle_reply(&mut self, ticket: Ticket, reply: OutReply) {
        let now = self.links.clock.now();

        let mut send_answers = |actions: &mut Vec<Action<M::Answer>>| {
            for action in actions.extract_if(.., |action| matches!(action, Action::Respond { .. }))
            {
                if let Action::Respond { request, answer } = action {
                    Self::respond(self.waiting.remove(&request), answer, &mut self.traffic);
                }
            }
        };

        machine_log::answered_with(
            &mut self.runtime,
            now,
            (ticket, reply),
            &mut self.actions,
            &mut send_answers,
        );
    }

    fn respond(
        client: Option<oneshot::Sender<M::Answer>>,
        answer: M::Answer,
        traffic: &mut Traffic,
    ) {
        traffic.read += M::served_bytes(&answer);

        // The client may have disconnected.
        if let Some(client) = client {
            drop(client.send(answer));
        }
    }

    fn drop_abandoned_reads(&mut self) {
        self.runtime.retain_reads(|id| {
            let has_left = self.waiting.get(&id).is_none_or(oneshot::Sender::is_closed);
            if has_left {
                self.waiting.remove(&id);
            }
            !has_left
        });
    }

    /// Performs the actions that the runtime has requested, in order, including any further actions that result from
    /// them.
    fn perform_actions(&mut self) {
        while !self.actions.is_empty() {
            for action in std::mem::take(&mut self.actions) {
                match action {
                    Action::Ask(ticket, question) => self.ask(ticket, question),
                    Action::Call(ticket, call) => {
                        for caller in self.caller.iter() {
                            caller(call, ticket, self.call_sender.clone());
                        }
                    }
                    Action::Respond { request, answer } => {
                        Self::respond(self.waiting.remove(&request), answer, &mut self.traffic);
                    }
                    Action::Report(event) => self.report(event),
                }
            }
        }
    }

    fn ask(&mut self, ticket: Ticket, question: LogRequest) {
        if let LogRequest::Append { records, .. } = &question {
            for record in records {
                self.traffic.written +=
                    (record.key.len() + record.value.as_ref().map_or(0, Vec::len)) as u64;
            }
        }

        let now = self.links.clock.now();
        self.runtime.note_sent(now.monotonic, ticket);

        let sink = ReplySink::Stream {
            replies: self.reply_sender.clone(),
            tag: ticket.0,
        };
        let event = machine_log::event(question, self.group, now);

        if let Err(error) = event.and_then(|event| {
            self.links
                .shards
                .request(sink, event)
                .or(Err(ProduceError::Busy))
        }) {
            // The runtime treats this reply as a failure of any kind of request.
            self.runtime.answered(
                now,
                ticket,
                LogReply::Appended(Err(error)),
                &mut self.actions,
            );
        }
    }

    fn report(&self, event: RuntimeEvent) {
        let partition = self.links.view.name_of(self.group);
        let name = self.name;
        let term = self
            .leadership
            .map(|known| tracing::field::display(known.term));

        match event {
            RuntimeEvent::Leads {
                records,
                restored,
                took,
            } => tracing::info!(
                partition,
                term,
                restored,
                records,
                took = %milliseconds(took),
                "the {name} has loaded its state, and this broker now leads the partition. It read \
                 {restored} records from a snapshot and {records} from the log"
            ),
            RuntimeEvent::Rewrites { batches } => tracing::info!(
                partition,
                term,
                batches,
                "the {name} is converting its stored records from the format of an earlier Raftline \
                 version to the current format"
            ),
            RuntimeEvent::CannotWrite { why } => tracing::warn!(
                partition,
                term,
                why,
                "the {name} cannot write to its log. Until writing works again, requests that change its \
                 state fail with a retriable error"
            ),
            RuntimeEvent::Notice(text) | RuntimeEvent::Anomaly(text) => {
                tracing::info!(partition, "{text}")
            }
            RuntimeEvent::WritesAgain => {
                tracing::info!(partition, term, "the {name} can write again")
            }
            RuntimeEvent::Reloads(why) => {
                tracing::info!(
                    event_type = "state_reloading",
                    halted = %why,
                    partition,
                    "the {name} is loading its state again, because {why}"
                );
            }
            RuntimeEvent::CannotLoad(error) => {
                let why = explain(&error);
                tracing::error!(
                    partition,
                    halted = %why,
                    "the {name} cannot serve requests on this broker, because {why}"
                );
                self.status.lock().failure = Some(why);
            }
            RuntimeEvent::Salvaged => tracing::warn!(
                event_type = "state_salvaged",
                partition,
                "the {name} serves incomplete data, because a restore or an unsafe recovery kept only a part of its \
                 log. Any key may be missing or outdated, so check the data"
            ),
            RuntimeEvent::LoadsAgain => {
                tracing::info!(
                    partition,
                    "the {name} has loaded its state, and serves requests again"
                );
                self.status.lock().failure = None;
            }
        }
    }

    /// Reports the current configs, topics and leadership to the runtime.
    fn refresh_view(&mut self) {
        self.changes.mark_unchanged();

        // The leadership is read first, so that the metadata includes the recovery that may have caused it.
        let leadership = self.links.view.leader(self.group);
        let is_catching_up = self.links.view.may_lack_topics(self.links.own);
        let image = self.links.view.image();
        if let Some(topic) = image.topics.get(self.topic) {
            self.runtime.configure(&topic.configs);
        }

        // After a restart, the log can be ahead of the metadata.
        let history = LogHistory::new(&image, self.topic, self.partition);
        let leadership =
            leadership.filter(|known| !(is_catching_up && history.predates(known.term)));
        if self.history_at.replace(image.applied) != Some(image.applied) {
            self.runtime
                .history_changed(self.links.clock.now(), history, &mut self.actions);
        }

        self.are_topics_stale = true;
        self.refresh_topics();

        if std::mem::replace(&mut self.leadership, leadership) != leadership {
            let elected = leadership
                .filter(|known| known.role == Role::Leader)
                .map(|known| known.term);
            self.runtime
                .leadership_changed(self.links.clock.now(), elected, &mut self.actions);
        }
    }

    /// Reports changed topics to the state machine, but only once this broker's list of topics is complete.
    fn refresh_topics(&mut self) {
        let Some(reported) = self.topics.as_mut().filter(|_| self.are_topics_stale) else {
            return;
        };
        if self.links.view.may_lack_topics(self.links.own) {
            return;
        }

        self.are_topics_stale = false;
        let before = std::mem::replace(reported, self.links.view.image().topics.clone());
        let changed = machine_log::changed_topics(&before, reported);

        // Other metadata changes, such as new brokers or producer ids, do not concern the machine.
        if !changed.is_empty() {
            self.runtime
                .topics_changed(self.links.clock.now(), changed, &mut self.actions);
        }
    }
}

/// Explains why a state machine cannot load its log, and what the operator can do.
fn explain(error: &LoadError) -> String {
    match error {
        LoadError::Unreadable { detail } => format!(
            "its stored data is corrupt or comes from a newer Raftline. If other brokers run a \
             newer version, upgrade this one. Otherwise report this with `raftline debug bundle`. \
             Detail: {detail}"
        ),
        LoadError::NewerFormat { detail } => format!(
            "its stored data is in a newer format ({detail}): run a newer Raftline on this broker"
        ),
        LoadError::Application { detail } => detail.clone(),
        LoadError::Inconsistent => "records are missing from its log. Move the leadership to another replica by stopping this \
             broker. If all replicas fail, back up the cluster and run `raftline cluster restore`, which keeps the \
             remaining records".to_owned(),
        LoadError::OutOfMemory { limit_bytes } => format!(
            "the broker's Redis and etcd keys do not fit into their {} MiB of memory. Raise \
             --table-memory (and --memory, if it is set), or move partitions to another broker with \
             `raftline partition move`",
            limit_bytes >> 20
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_error_gets_the_advice_for_its_kind() {
        for (error, advice) in [
            (LoadError::unreadable("a record"), "raftline debug bundle"),
            (
                LoadError::newer_format("unknown kind 16"),
                "(unknown kind 16): run a newer Raftline",
            ),
            (LoadError::OutOfMemory { limit_bytes: 1 }, "--table-memory"),
        ] {
            assert!(explain(&error).contains(advice), "{error}");
        }
    }
}
