//! Where one request's time goes: its stages, as spans of `tracing` and as a list. Only sampled requests have one.

use parking_lot::Mutex;
use raftline_proto::ids::NodeId;
use raftline_proto::time::Monotonic;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tracing::Span;

use crate::logging::{SPAN_TARGET, trace_id};

/// Ends with its last holder, which may be after the answer: a follower may sync later.
#[derive(Debug)]
pub(crate) struct Trace {
    pub(crate) id: u128,
    api: &'static str,
    span: Span,
    began: Monotonic,
    /// Each with its span, while it lasts.
    stages: Mutex<Vec<(TraceStage, Option<Span>)>>,
    listener: Option<oneshot::Sender<(u128, Vec<TraceStage>)>>,
}

/// Times count from when the request was let in.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TraceStage {
    pub(crate) name: &'static str,
    /// The follower that it is about.
    pub(crate) node: Option<NodeId>,
    pub(crate) from: Duration,
    pub(crate) up_to: Option<Duration>,
}

/// The first stage of every request: quotas, checks, and for most requests all the rest.
pub(crate) const DOOR: &str = "door";

/// Of a fetch: waiting for records and reading them, and then making the answer.
pub(crate) const READ: &str = "read";
pub(crate) const ENCODE: &str = "encode";

impl Trace {
    /// `listener` is told the id and the stages at the end.
    pub(crate) fn begin(
        (door, api): (&str, &'static str),
        now: Monotonic,
        listener: Option<oneshot::Sender<(u128, Vec<TraceStage>)>>,
    ) -> Arc<Self> {
        let span = tracing::info_span!(target: SPAN_TARGET, parent: None, "request", otel.name = api, otel.kind = "server", door);
        let trace = Self { id: trace_id(&span), api, span, began: now, stages: Mutex::default(), listener };
        trace.open(DOOR, None, now);
        Arc::new(trace)
    }

    /// Only the first time counts: an entry may be sent twice.
    pub(crate) fn open(&self, name: &'static str, node: Option<NodeId>, now: Monotonic) {
        let mut stages = self.stages.lock();
        if !stages.iter().any(|(stage, _)| (stage.name, stage.node) == (name, node)) {
            let follower = node.map(NodeId::get);
            let span = tracing::info_span!(target: SPAN_TARGET, parent: &self.span, "stage", otel.name = name, follower);
            stages.push((TraceStage { name, node, from: now.since(self.began), up_to: None }, Some(span)));
        }
    }

    /// Whether it was open.
    pub(crate) fn close(&self, name: &str, node: Option<NodeId>, now: Monotonic) -> bool {
        let mut stages = self.stages.lock();
        let open =
            stages.iter_mut().find(|(stage, _)| (stage.name, stage.node, stage.up_to) == (name, node, None));
        open.map(|(stage, span)| (stage.up_to, *span) = (Some(now.since(self.began)), None)).is_some()
    }

    /// From one stage to the next, if it is in the first.
    pub(crate) fn advance(&self, from: &str, to: &'static str, now: Monotonic) -> bool {
        let was_open = self.close(from, None, now);
        if was_open {
            self.open(to, None, now);
        }
        was_open
    }

    /// The door is done with the request. Gives the trace's id.
    pub(crate) fn answered(&self, now: Monotonic) -> u128 {
        self.close(DOOR, None, now);
        self.close(ENCODE, None, now);
        self.id
    }

    pub(super) fn is_complete(&self) -> bool {
        self.stages.lock().iter().all(|(stage, _)| stage.up_to.is_some())
    }
}

impl Drop for Trace {
    fn drop(&mut self) {
        let stages: Vec<TraceStage> = self.stages.get_mut().drain(..).map(|(stage, _)| stage).collect();
        let told = stages.iter().map(|TraceStage { name, node, from, up_to }| {
            let node = node.map(|node| format!(" ({node})")).unwrap_or_default();
            let took = up_to
                .map_or_else(|| "unfinished".to_owned(), |end| format!("{:?}", end.saturating_sub(*from)));
            format!("{name}{node} {took}")
        });
        tracing::info!(
            trace_id = format!("{:032x}", self.id),
            api = self.api,
            stages = told.collect::<Vec<_>>().join(", "),
            "request traced"
        );
        if let Some(listener) = self.listener.take() {
            drop(listener.send((self.id, stages)));
        }
    }
}
