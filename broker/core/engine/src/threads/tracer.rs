//! Follows traced batches through a shard by observing its events and effects. The shard and the executor are unaware
//! of tracing.

use super::handle::Submission;
use crate::telemetry::trace::Trace;
use bytes::Bytes;
use raftline_executor::payload::Payload;
use raftline_proto::ids::{GroupId, Index};
use raftline_proto::time::Monotonic;
use raftline_raft::types::{AppendResult, Message};
use raftline_shard::types::{Effect, Event, RequestId};
use std::sync::Arc;
use std::time::Duration;

/// The trace stage in which a batch waits in its shard's inbox.
pub const QUEUE: &str = "queue";
const TURN: &str = "turn";
const APPEND: &str = "append";
const SYNC_HERE: &str = "sync here";
const SYNC_THERE: &str = "sync there";
const COMMIT: &str = "commit";
const REPLY: &str = "reply";

/// How long a produce request's trace stays open after the response, to record the fsyncs of followers that were slower
/// than the majority.
const STRAGGLER_WAIT: Duration = Duration::from_secs(1);
/// The maximum number of produced batches for which one shard records latency traces at once. The limit bounds the cost
/// of tracing, because every event that the shard handles is matched against each traced batch. A further batch's trace
/// records nothing after its wait in the shard's event queue.
const FOLLOWED_MAX: usize = 32;

#[derive(Default)]
pub(crate) struct Tracer(Vec<FollowedBatch>);

struct FollowedBatch {
    trace: Arc<Trace>,
    request: RequestId,
    group: GroupId,
    /// The bytes of a traced batch. The tracer recognises the write that appends the batch to the log by the memory
    /// address of these bytes.
    payload: Bytes,
    index: Option<Index>,
    give_up_at: Monotonic,
}

impl Tracer {
    pub(crate) const fn is_idle(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn deadline(&self) -> Option<Monotonic> {
        self.0.iter().map(|batch| batch.give_up_at).min()
    }

    /// Observes the events at the start of an iteration of the shard's event loop.
    pub(crate) fn begin_turn(
        &mut self,
        submissions: &mut [Submission],
        answers: &[Event<Payload>],
        now: Monotonic,
    ) {
        for batch in &self.0 {
            for event in answers
                .iter()
                .chain(submissions.iter().flat_map(Submission::events))
            {
                batch.observe_event(event, now);
            }
        }

        for submission in submissions {
            if let Submission::Event(Event::Produce { produce, payload }, trace) = submission
                && let Some(trace) = trace.take()
                && self.0.len() < FOLLOWED_MAX
            {
                trace.advance(QUEUE, TURN, now);
                let request = produce.request;
                let group = produce.group;
                let give_up_at = produce.deadline + STRAGGLER_WAIT;

                self.0.push(FollowedBatch {
                    trace,
                    request,
                    group,
                    payload: payload.bytes().clone(),
                    index: None,
                    give_up_at,
                });
            }
        }
    }

    /// Observes the effects (writes, messages and replies) that the shard has decided on, before they are performed.
    pub(crate) fn decided(&mut self, effects: &[Effect<Payload>], now: Monotonic) {
        for batch in &mut self.0 {
            for effect in effects.iter() {
                batch.observe_effect(effect, now);
            }
        }
    }

    /// Records that the writes and replies of this event loop iteration are done.
    pub(crate) fn flushed(&mut self, now: Monotonic) {
        self.0.retain(
            |FollowedBatch {
                 trace, give_up_at, ..
             }| {
                let is_answered = trace.close(REPLY, None, now);
                if trace.advance(APPEND, SYNC_HERE, now) && !is_answered {
                    trace.open(COMMIT, None, now);
                }
                !trace.is_complete() && now < *give_up_at
            },
        );
    }
}

impl FollowedBatch {
    fn is_among(&self, group: GroupId, entries: impl std::ops::RangeBounds<Index>) -> bool {
        group == self.group && self.index.is_some_and(|index| entries.contains(&index))
    }

    fn observe_event(&self, event: &Event<Payload>, now: Monotonic) {
        let (group, durable, stage, node) = match *event {
            Event::LogDurable { group, last } => (group, last.index, SYNC_HERE, None),
            Event::Peer {
                from,
                group,
                message:
                    Message::AppendReply {
                        result: AppendResult::Matched { durable, .. },
                        ..
                    },
                ..
            } => (group, durable, SYNC_THERE, Some(from)),
            _ => return,
        };

        if self.is_among(group, ..=durable) {
            self.trace.close(stage, node, now);
        }
    }

    fn observe_effect(&mut self, effect: &Effect<Payload>, now: Monotonic) {
        match effect {
            Effect::Append {
                entry,
                payload: Some(payload),
            } if payload.bytes().as_ptr() == self.payload.as_ptr() => {
                self.index = Some(entry.header.id.index);
                self.trace.advance(TURN, APPEND, now);
            }
            Effect::Replicate {
                group,
                to,
                from,
                up_to,
                ..
            } if self.is_among(*group, from..up_to) => self.trace.open(SYNC_THERE, Some(*to), now),
            Effect::Reply { request, .. } if *request == self.request => {
                // A rejected batch is still in the turn stage.
                self.trace.close(TURN, None, now);
                self.trace.close(COMMIT, None, now);
                self.trace.open(REPLY, None, now);
                self.give_up_at = now + STRAGGLER_WAIT;
            }
            _ => {}
        }
    }
}
