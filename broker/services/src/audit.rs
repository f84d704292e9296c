//! The audit log of changes and rejected requests. Each event becomes a log line and a JSON record in the topic
//! `__audit`.
//!
//! `AuditLog::on_behalf` stores a request's client in a task-local variable, and code that makes a change calls
//! [`recorded`], which reads it. The functions in between need no parameter for the client. Changes that brokers make
//! by themselves have no client and are not audited, except the balancer's.

pub mod changes;
mod refusal_limit;

use super::request::{BROKERS, RequestContext};
use crate::limits::{
    AUDIT_DETAILS_BYTES_MAX, AUDIT_QUEUE_MAX, AUDIT_WAIT, FAILURES_PER_CLIENT_MAX,
    REFUSALS_PER_CLIENT_MAX,
};
use raftline_common::clock::Clock;
use raftline_engine::telemetry::counters::Count;
use raftline_proto::ids::NodeId;
use refusal_limit::RefusalLimit;
use serde::Serialize;
use serde_json::{Value, json};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio::sync::{Mutex, mpsc, oneshot};

/// This broker's queue of audit events, and the limits on their rate.
pub struct AuditLog {
    /// The queue of events for the audit topic. `None` if that topic is disabled; rejected requests are then still
    /// logged.
    queue: Option<mpsc::Sender<QueuedEvent>>,
    pub(crate) queued: Mutex<mpsc::Receiver<QueuedEvent>>,
    node: NodeId,
    clock: Clock,
    /// True if the last append to the audit topic failed. While it is set, requests do not wait for their audit events
    /// to commit.
    is_stalled: AtomicBool,
    refusals: parking_lot::Mutex<RefusalLimit>,
    failures: parking_lot::Mutex<RefusalLimit>,
    /// The number of events that were dropped because the queue was full.
    pub dropped: Count,
}

pub(crate) struct QueuedEvent {
    pub(crate) json: String,
    /// A sender that is dropped once the event is committed, which wakes the waiting request.
    _written: oneshot::Sender<()>,
}

/// A change that a client requested. It must not contain secrets.
pub struct AuditedChange {
    pub(crate) action: &'static str,
    /// The affected resource, as `TYPE:NAME`.
    pub(crate) resource: String,
    pub(crate) details: Value,
}

/// The JSON of an event.
#[derive(Serialize)]
struct AuditEvent<'a> {
    action: &'a str,
    address: Option<SocketAddr>,
    api: &'a str,
    client_id: fmt::Arguments<'a>,
    details: &'a Value,
    id: fmt::Arguments<'a>,
    listener: &'a str,
    node: u32,
    outcome: Outcome,
    principal: &'a str,
    resource: fmt::Arguments<'a>,
    time_ms: i64,
}

fn json_text(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("an event has only text keys")
}

/// The result of a request, as its audit event records it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    Done,
    /// The change was authorised, but the cluster rejected it.
    Failed,
    /// The change may have happened: no result arrived, or the client disconnected first.
    Unknown,
    Denied,
    WouldBeDenied,
    Unauthenticated,
    OverQuota,
}

tokio::task_local! {
    static CLIENT: (Arc<AuditLog>, Arc<RequestContext>);
}

/// Runs `work`. If the current task serves a client's request, also writes audit events for `changes` with the outcome,
/// and waits briefly for those events to commit.
pub async fn recorded<T>(
    changes: impl FnOnce() -> Vec<AuditedChange>,
    work: impl Future<Output = T>,
    outcome: impl FnOnce(&T) -> Outcome,
) -> T {
    let client = CLIENT
        .try_with(Clone::clone)
        .ok()
        .filter(|(log, _)| log.queue.is_some());
    let under_way = client.map(|(log, request)| PendingChanges {
        log,
        request,
        changes: changes(),
    });

    let done = work.await;
    if let Some(mut under_way) = under_way
        && let Some(written) = under_way.write(outcome(&done))
        && !under_way.log.is_stalled.load(Relaxed)
        && &*under_way.request.listener != BROKERS
    {
        drop(tokio::time::timeout(AUDIT_WAIT, written).await);
    }

    done
}

/// A guard that audits changes with an unknown outcome if it is dropped before their result is known. That happens when
/// a client disconnects: the request's task is cancelled, but the change may still take effect.
struct PendingChanges {
    log: Arc<AuditLog>,
    request: Arc<RequestContext>,
    changes: Vec<AuditedChange>,
}

impl PendingChanges {
    /// Logs and queues the events. Returns a receiver that completes when the last event is committed.
    fn write(&mut self, outcome: Outcome) -> Option<oneshot::Receiver<()>> {
        let mut written = None;
        for mut change in self.changes.drain(..) {
            if outcome == Outcome::Failed && !self.log.admit_failure(&self.request, &mut change) {
                continue;
            }
            let event = self.log.event(&self.request, change, outcome);
            tracing::info!(%event, "audit");
            written = self.log.enqueue(event, outcome);
        }
        written
    }
}

impl Drop for PendingChanges {
    fn drop(&mut self) {
        self.write(Outcome::Unknown);
    }
}

impl AuditLog {
    pub(crate) fn new(
        config: &raftline_config::security::SecurityConfig,
        node: NodeId,
        clock: Clock,
    ) -> Arc<Self> {
        let (queue, queued) = mpsc::channel(AUDIT_QUEUE_MAX);
        let (is_stalled, dropped) = Default::default();
        let [refusals, failures] = [REFUSALS_PER_CLIENT_MAX, FAILURES_PER_CLIENT_MAX]
            .map(|max| RefusalLimit::new(max).into());
        let queue = config.audits.then_some(queue);

        Arc::new(Self {
            queue,
            queued: Mutex::new(queued),
            node,
            clock,
            is_stalled,
            refusals,
            failures,
            dropped,
        })
    }

    /// Wraps `work` so that the audit log attributes its changes to the request's client. A task that `work` spawns
    /// must be wrapped again.
    pub fn on_behalf<F: Future>(
        self: &Arc<Self>,
        request: &Arc<RequestContext>,
        work: F,
    ) -> impl Future<Output = F::Output> + use<F> {
        CLIENT.scope((Arc::clone(self), Arc::clone(request)), work)
    }

    /// Audits a rejected request. Anyone can cause rejections, so their events are rate-limited, and each event
    /// includes the number omitted before it.
    pub(crate) fn record_refusal(
        &self,
        request: &RequestContext,
        (action, resource): (&'static str, &str),
        outcome: Outcome,
        why: &str,
    ) {
        let who = (&request.principal, request.ip());
        let what = (&request.listener, action, resource, why);
        let Some(left_out) = self
            .refusals
            .lock()
            .admit(who, what, self.clock.monotonic())
        else {
            return;
        };

        let mut details = json!({ "left_out": left_out });
        if !why.is_empty() {
            details["why"] = format!("{why:.255}").into();
        }

        let event = self.event(
            request,
            AuditedChange {
                action,
                resource: resource.to_owned(),
                details,
            },
            outcome,
        );

        let summary = match outcome {
            Outcome::WouldBeDenied => {
                "a request was served, but would be denied with --acls enforce"
            }
            Outcome::Unauthenticated => "a client failed to authenticate",
            _ if action == "connect" => "a connection was refused",
            _ => "a request was refused",
        };

        let omitted = match left_out {
            0 => String::new(),
            count => format!(" (earlier events that were not logged: {count})"),
        };

        let why = if why.is_empty() && matches!(outcome, Outcome::WouldBeDenied) {
            Some(format!(
                "{} is not authorized for `{action}` on {resource:.255}",
                request.principal
            ))
        } else {
            (!why.is_empty()).then(|| format!("{why:.255}"))
        };

        // A failed login has no principal yet, so name the user that the client claimed to be.
        let user = resource
            .strip_prefix("user:")
            .filter(|_| action == "login")
            .map(|user| format!("{user:.255}"));
        let address = request.address.map(tracing::field::display);
        tracing::warn!(why, user, address, listener = &*request.listener, %event, "{summary}{omitted}");
        self.enqueue(event, outcome);
    }

    /// Returns whether to audit a failed change. A client can cause failures as easily as denials, so their events are
    /// rate-limited too.
    fn admit_failure(&self, request: &RequestContext, change: &mut AuditedChange) -> bool {
        let what = (
            &request.listener,
            change.action,
            &change.resource,
            change.details.to_string(),
        );
        let left_out = self.failures.lock().admit(
            (&request.principal, request.ip()),
            what,
            self.clock.monotonic(),
        );

        if let (Some(left_out @ 1..), Some(details)) = (left_out, change.details.as_object_mut()) {
            details.insert("left_out".into(), left_out.into());
        }
        left_out.is_some()
    }

    /// Returns whether events are written to the audit topic.
    pub(crate) const fn has_topic(&self) -> bool {
        self.queue.is_some()
    }

    pub fn is_stalled(&self) -> bool {
        self.is_stalled.load(Relaxed)
    }

    pub(crate) fn set_stalled(&self, is_stalled: bool) {
        self.is_stalled.store(is_stalled, Relaxed);
    }

    /// Returns the number of queued events that the writer has not taken yet.
    pub fn waiting(&self) -> usize {
        self.queue
            .as_ref()
            .map_or(0, |queue| AUDIT_QUEUE_MAX - queue.capacity())
    }

    fn event(
        &self,
        request: &RequestContext,
        AuditedChange {
            action,
            resource,
            mut details,
        }: AuditedChange,
        outcome: Outcome,
    ) -> String {
        let written = json_text(&details);
        if written.len() > AUDIT_DETAILS_BYTES_MAX {
            details = json!({ "truncated": written[..written.floor_char_boundary(AUDIT_DETAILS_BYTES_MAX)] });
        }

        json_text(&AuditEvent {
            action,
            address: request.address,
            api: request.api,
            client_id: format_args!("{:.255}", request.client_id),
            details: &details,
            id: format_args!("{:032x}", rand::random::<u128>()),
            listener: &request.listener,
            node: self.node.0,
            outcome,
            principal: &request.principal,
            resource: format_args!("{resource:.1100}"),
            time_ms: self.clock.now().wall.0,
        })
    }

    fn enqueue(&self, json: String, outcome: Outcome) -> Option<oneshot::Receiver<()>> {
        let places_kept = if matches!(outcome, Outcome::Done | Outcome::Unknown) {
            0
        } else {
            AUDIT_QUEUE_MAX / 4 * 3
        };
        let queue = self.queue.as_ref()?;
        let (sender, written) = oneshot::channel();

        if queue.capacity() <= places_kept
            || queue
                .try_send(QueuedEvent {
                    json,
                    _written: sender,
                })
                .is_err()
        {
            self.dropped.add(1);
        }

        Some(written)
    }
}
