//! The timed stages of one sampled request, recorded as `tracing` spans and as a list.

use parking_lot::Mutex;
use raftline_common::log_fields::milliseconds;
use raftline_proto::ids::NodeId;
use raftline_proto::time::Monotonic;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tracing::Span;

use raftline_config::logging::{SPAN_TARGET, trace_id};

/// The trace of one request. It ends when its last reference is dropped, which may be after the response, because a
/// follower may fsync later.
#[derive(Debug)]
pub struct Trace {
    pub id: u128,
    api: &'static str,
    span: Span,
    began: Monotonic,
    /// The stages so far, each with its span while it is open.
    stages: Mutex<Vec<(TraceStage, Option<Span>)>>,
    listener: Option<oneshot::Sender<(u128, Vec<TraceStage>)>>,
}

/// One stage of a request. Times are relative to the request's admission.
#[derive(Clone, Copy, Debug)]
pub struct TraceStage {
    pub name: &'static str,
    /// The follower that this stage of a produce request's trace measures, if it measures one.
    pub node: Option<NodeId>,
    pub from: Duration,
    pub up_to: Option<Duration>,
}

/// The name of every request's first trace stage. It covers quotas and checks, and for most requests all remaining
/// work.
pub const API_STAGE: &str = "door";

/// The trace stage in which a fetch waits for records and reads them.
pub const READ: &str = "read";
/// The trace stage in which a fetch builds its response.
pub const ENCODE: &str = "encode";

impl Trace {
    /// Starts a trace. `listener` receives its id and stages when it ends.
    pub fn begin(
        (door, api): (&str, &'static str),
        now: Monotonic,
        listener: Option<oneshot::Sender<(u128, Vec<TraceStage>)>>,
    ) -> Arc<Self> {
        let span = tracing::info_span!(target: SPAN_TARGET, parent: None, "request", otel.name = api, otel.kind = "server", door);
        let trace = Self {
            id: trace_id(&span),
            api,
            span,
            began: now,
            stages: Mutex::default(),
            listener,
        };
        trace.open(API_STAGE, None, now);
        Arc::new(trace)
    }

    /// Starts timing a stage. Does nothing if the stage was started before, which happens when an entry is sent to a
    /// follower twice.
    pub(crate) fn open(&self, name: &'static str, node: Option<NodeId>, now: Monotonic) {
        let mut stages = self.stages.lock();
        if !stages
            .iter()
            .any(|(stage, _)| (stage.name, stage.node) == (name, node))
        {
            let follower = node.map(NodeId::get);
            let span = tracing::info_span!(target: SPAN_TARGET, parent: &self.span, "stage", otel.name = name, follower);
            stages.push((
                TraceStage {
                    name,
                    node,
                    from: now.since(self.began),
                    up_to: None,
                },
                Some(span),
            ));
        }
    }

    /// Closes a stage, and returns true if it was open.
    pub(crate) fn close(&self, name: &str, node: Option<NodeId>, now: Monotonic) -> bool {
        let mut stages = self.stages.lock();
        let open = stages
            .iter_mut()
            .find(|(stage, _)| (stage.name, stage.node, stage.up_to) == (name, node, None));
        open.map(|(stage, span)| (stage.up_to, *span) = (Some(now.since(self.began)), None))
            .is_some()
    }

    /// Closes stage `from` and opens stage `to`. Returns false and does nothing if `from` is not open.
    pub fn advance(&self, from: &str, to: &'static str, now: Monotonic) -> bool {
        let was_open = self.close(from, None, now);
        if was_open {
            self.open(to, None, now);
        }
        was_open
    }

    /// Records that the API has finished the request, and returns the trace id.
    pub fn answered(&self, now: Monotonic) -> u128 {
        self.close(API_STAGE, None, now);
        self.close(ENCODE, None, now);
        self.id
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.stages
            .lock()
            .iter()
            .all(|(stage, _)| stage.up_to.is_some())
    }
}

impl Drop for Trace {
    fn drop(&mut self) {
        let stages: Vec<TraceStage> = self
            .stages
            .get_mut()
            .drain(..)
            .map(|(stage, _)| stage)
            .collect();
        let told = stages.iter().map(
            |TraceStage {
                 name,
                 node,
                 from,
                 up_to,
             }| {
                let node = node.map(|node| format!(" ({node})")).unwrap_or_default();
                let took = up_to.map_or_else(
                    || "unfinished".to_owned(),
                    |end| milliseconds(end.saturating_sub(*from)),
                );
                format!("{name}{node} {took}")
            },
        );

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
