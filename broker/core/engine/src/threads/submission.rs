//! The items of a shard's inbox.

use crate::telemetry::trace::Trace;
use crate::threads::inbox::Class;
use raftline_executor::payload::Payload;
use raftline_shard::types::Event;
use std::sync::Arc;

/// One item in a shard's inbox.
#[derive(Debug)]
pub enum Submission {
    /// A single event, and its trace if it is a traced batch.
    Event(Event<Payload>, Option<Arc<Trace>>),
    /// The events that one frame from a peer holds for this shard, in order.
    Frame(Vec<Event<Payload>>),
}

impl Submission {
    /// Returns the item's events.
    #[must_use]
    pub fn events(&self) -> &[Event<Payload>] {
        match self {
            Self::Event(event, _) => std::slice::from_ref(event),
            Self::Frame(events) => events,
        }
    }

    /// Moves the item's events to the end of `events`.
    #[inline]
    pub(crate) fn unpack(self, events: &mut Vec<Event<Payload>>) {
        match self {
            Self::Event(event, _) => events.push(event),
            Self::Frame(mut frame) => events.append(&mut frame),
        }
    }

    pub(crate) const fn is_traced(&self) -> bool {
        matches!(self, Self::Event(_, Some(_)))
    }
}

/// The messages of one network frame that go to one shard.
#[derive(Debug, Default)]
pub struct ShardFrame {
    pub shard: usize,
    pub events: Vec<Event<Payload>>,
    /// The total size of the entries that the messages carry.
    pub payload_bytes: usize,
    /// Whether any message needs handling before the shard can start its next fsync.
    pub is_urgent: bool,
}

impl ShardFrame {
    pub(crate) const fn class(&self) -> Class {
        if self.is_urgent {
            Class::Frame(self.events.len())
        } else {
            Class::Appends(self.events.len())
        }
    }

    /// Returns the bytes that the frame counts toward the inbox's limit.
    pub(crate) const fn weight(&self) -> usize {
        self.payload_bytes + self.events.len() * size_of::<Event<Payload>>()
    }
}
