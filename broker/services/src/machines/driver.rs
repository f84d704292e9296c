//! The task that drives one partition's state machine: it feeds events to the [`Runtime`] and performs the resulting
//! actions.

use super::{EngineHandles, MachineKind};
use raftline_engine::threads::handle::ReplySink;
use raftline_executor::machine_log;
use raftline_executor::payload::OutReply;
use raftline_machines::machine::{Freshness, Machine};
use raftline_machines::runtime::{Action, Halt, LogRequest, Runtime, RuntimeEvent};
use raftline_proto::ids::{GroupId, Term};
use raftline_shard::image::Topics;
use raftline_shard::types::{FetchError, ProduceError, RequestId};
use std::collections::HashMap;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

/// A queued request, with the channel for its answer.
pub(crate) struct QueuedRequest<M: Machine> {
    pub(crate) request: M::Request,
    pub(crate) freshness: Freshness,
    pub(crate) answer: oneshot::Sender<M::Answer>,
}

/// The task that runs one partition's state machine for one Raft term.
pub(crate) struct MachineDriver<M: Machine> {
    group: GroupId,
    links: EngineHandles,
    /// The machine's name in log lines.
    name: &'static str,
    /// A receiver that wakes when the metadata, a leader or a peer's liveness changes.
    changes: watch::Receiver<u64>,
    /// The cluster's topics as last reported to the state machine.
    topics: Topics,
    /// True if the metadata may have changed since `topics` was updated.
    is_behind: bool,
    runtime: Runtime<M>,
    actions: Vec<Action<M::Answer>>,
    inbox: mpsc::Receiver<QueuedRequest<M>>,
    waiting: HashMap<RequestId, oneshot::Sender<M::Answer>>,
    next_request: u64,
    /// The pending reply to the state machine's latest request to read or append to its partition's log.
    log: Option<oneshot::Receiver<OutReply>>,
    /// The pending reply to [`LogRequest::Confirm`], which runs concurrently with other requests to the log.
    confirmation: Option<oneshot::Receiver<OutReply>>,
}

impl<M: Machine> MachineDriver<M> {
    pub(crate) fn new(
        (group, term): (GroupId, Term),
        links: EngineHandles,
        kind: &MachineKind<M>,
        inbox: mpsc::Receiver<QueuedRequest<M>>,
    ) -> Self {
        let (now, mut actions) = (links.clock.now(), Vec::new());
        let runtime = Runtime::new((kind.make)(), term, kind.pace, now, &mut actions);
        let changes = links.view.changes();
        Self {
            group,
            links,
            name: kind.name,
            changes,
            topics: Topics::default(),
            is_behind: true,
            runtime,
            actions,
            inbox,
            waiting: HashMap::new(),
            next_request: 0,
            log: None,
            confirmation: None,
        }
    }

    /// Runs the state machine until it is stopped or fails. Waiting requests then get an error that makes their clients
    /// look for the partition's leader again.
    pub(crate) async fn run(mut self, ended: CancellationToken) {
        let halted = tokio::select! {
            halted = self.lead() => halted,
            () = ended.cancelled() => Halt::Deposed,
        };
        let (partition, term, name) = (self.links.view.name_of(self.group), self.runtime.term(), self.name);
        match halted {
            Halt::Deposed => tracing::debug!(partition, %term, "the {name} is no longer the leader"),
            Halt::Append(_) => tracing::info!(partition, %term, %halted, "the {name} is restarting"),
            Halt::Log(_) => tracing::error!(partition, %term, %halted, "the {name} failed to load its log, \
                so it cannot serve the requests that depend on this partition"),
        }
        self.runtime.end(&mut self.actions);
        for action in std::mem::take(&mut self.actions) {
            if let Action::Respond { request, answer } = action {
                self.respond(request, answer);
            }
        }
        // Dropping the inbox and the remaining senders fails all other requests.
    }

    async fn lead(&mut self) -> Halt {
        self.refresh_topics();
        loop {
            if let Err(halted) = self.perform_actions() {
                return halted;
            }
            if let Err(halted) = self.step().await {
                return halted;
            }
        }
    }

    /// Waits for one event and handles it: a request, a reply from the log, a change of metadata or leaders, or a
    /// deadline.
    async fn step(&mut self) -> Result<(), Halt> {
        let now = self.links.clock.monotonic();
        let wait = self.runtime.next_deadline().map(|at| at.since(now));
        tokio::select! {
            asked = self.inbox.recv() => {
                let Some(QueuedRequest { request, freshness, answer }) = asked else { return Err(Halt::Deposed) };
                // The client may have seen newer metadata, and an offset commit must not outlive its topic.
                self.refresh_topics();
                let id = RequestId(self.next_request);
                self.next_request += 1;
                self.waiting.insert(id, answer);
                self.runtime.handle_request(self.links.clock.now(), id, request, freshness, &mut self.actions);
            }
            reply = answered(&mut self.log) => self.handle_reply(reply)?,
            reply = answered(&mut self.confirmation) => self.handle_reply(reply)?,
            changed = self.changes.changed() => {
                changed.map_err(|_| Halt::Deposed)?;
                self.is_behind = true;
                self.refresh_topics();
            }
            () = tokio::time::sleep(wait.unwrap_or(Duration::MAX)), if wait.is_some() => {
                self.runtime.tick(self.links.clock.now(), self.links.view.is_clock_doubted(), &mut self.actions);
            }
        }
        Ok(())
    }

    fn handle_reply(&mut self, reply: Option<OutReply>) -> Result<(), Halt> {
        let reply = reply.ok_or(Halt::Deposed)?;
        machine_log::answered(&mut self.runtime, self.links.clock.now(), reply, &mut self.actions)
    }

    /// Performs the actions that the state machine's runtime has requested, in order, including any further actions
    /// that result from them.
    fn perform_actions(&mut self) -> Result<(), Halt> {
        while !self.actions.is_empty() {
            for action in std::mem::take(&mut self.actions) {
                match action {
                    Action::Ask(question) => self.ask(question)?,
                    Action::Respond { request, answer } => self.respond(request, answer),
                    Action::Report(news) => self.report(&news),
                }
            }
        }
        Ok(())
    }

    fn ask(&mut self, question: LogRequest) -> Result<(), Halt> {
        let confirms = question == LogRequest::Confirm;
        let is_append = matches!(question, LogRequest::Append { .. } | LogRequest::WriteSnapshot { .. });
        let event = machine_log::event(question, (self.group, self.runtime.term()), self.links.clock.now());
        let (sender, answer) = oneshot::channel();
        let asked = event.and_then(|event| {
            self.links.shards.request(ReplySink::One(sender), event).map_err(|_| ProduceError::Busy)
        });
        match asked {
            Ok(_) if confirms => self.confirmation = Some(answer),
            Ok(_) => self.log = Some(answer),
            Err(_) if confirms => {
                self.runtime.confirmed(self.links.clock.now(), &Err(FetchError::Busy), &mut self.actions)
            }
            Err(error) if is_append => {
                self.runtime.appended(self.links.clock.now(), Err(error), &mut self.actions)?
            }
            Err(_) => return Err(Halt::Deposed),
        }
        Ok(())
    }

    fn respond(&mut self, request: RequestId, answer: M::Answer) {
        if let Some(sender) = self.waiting.remove(&request) {
            // The client may have disconnected.
            let _ = sender.send(answer);
        }
    }

    fn report(&self, news: &RuntimeEvent) {
        let (partition, term, name) = (self.links.view.name_of(self.group), self.runtime.term(), self.name);
        match news {
            RuntimeEvent::Leads { records, restored, took } => {
                tracing::info!(
                    partition,
                    %term,
                    restored,
                    records,
                    ?took,
                    "the {name} leads its partition and has loaded its state"
                );
            }
            RuntimeEvent::Rewrites { batches } => tracing::info!(
                partition, %term, batches, "the {name} is converting records that an earlier Raftline \
                     version wrote to the current format"
            ),
            RuntimeEvent::CannotWrite { why } => tracing::warn!(
                partition, %term, why,
                "the {name} cannot write to its log: changes are rejected with a retriable error until it can"
            ),
            RuntimeEvent::WritesAgain => tracing::info!(partition, %term, "the {name} can write again"),
        }
    }

    /// Reports changed topics to the state machine, but only once this broker's list of topics is complete.
    fn refresh_topics(&mut self) {
        self.is_behind |= self.changes.has_changed().unwrap_or_default();
        if !self.is_behind || self.links.view.may_lack_topics(self.links.own) {
            return;
        }
        self.is_behind = false;
        self.changes.mark_unchanged();
        let topics = self.links.view.image().topics.clone();
        let before = std::mem::replace(&mut self.topics, topics);
        let changed = machine_log::changed_topics(&before, &self.topics);
        // Other metadata changes, such as new brokers or producer ids, do not concern the machine.
        if !changed.is_empty() {
            self.runtime.topics_changed(self.links.clock.now(), changed, &mut self.actions);
        }
    }
}

/// Waits for the pending reply and clears it. Returns `None` if the shard has stopped, and never returns if nothing is
/// pending.
async fn answered(log: &mut Option<oneshot::Receiver<OutReply>>) -> Option<OutReply> {
    let Some(answer) = log.as_mut() else { return std::future::pending().await };
    let reply = answer.await;
    *log = None;
    reply.ok()
}
