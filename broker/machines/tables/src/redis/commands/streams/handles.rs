//! The handles through which commands read and change a stream or one of its groups.

use super::replies::no_key_or_group;
use crate::redis::cell::Kind;
use crate::redis::commands::Done;
use crate::redis::database::{Database, Failure, OpenCollection};
use crate::redis::limits::CONSUMER_REFRESH_MILLIS;
use crate::redis::stream_cells::{Delivery, EntryId, GroupState, StreamPart, StreamState};
use crate::redis::stream_index::{GroupContent, StreamConsumer, StreamIndex};
use alloc::string::ToString;

/// A stream, whose key is created by the first write.
pub(super) struct OpenStream<'a> {
    pub db: &'a mut Database,
    /// Whether the key existed when it was opened.
    pub exists: bool,
    collection: OpenCollection<'a>,
}

/// A consumer group that exists.
pub(super) struct OpenGroup<'a> {
    pub stream: OpenStream<'a>,
    /// Changes take effect with [`OpenGroup::save`].
    pub state: GroupState,
    name: &'a [u8],
}

impl<'a> OpenStream<'a> {
    pub fn open(db: &'a mut Database, key: &'a [u8]) -> Result<Self, Failure> {
        let collection = db.open(key, Kind::Stream)?;
        let exists = db.store.key(key).is_some();
        Ok(Self {
            db,
            exists,
            collection,
        })
    }

    pub fn index(&self) -> &StreamIndex {
        self.db.content(&self.collection).stream()
    }

    pub fn put(&mut self, part: StreamPart<'_>, payload: &[u8]) -> Done {
        self.db
            .put(&mut self.collection, &part.name(), payload)
            .map(drop)
    }

    /// Deletes a cell, and returns true if it existed.
    pub fn remove(&mut self, part: StreamPart<'_>) -> Result<bool, Failure> {
        self.db.remove(&mut self.collection, &part.name())
    }

    pub fn set_state(&mut self, state: StreamState) -> Done {
        self.put(StreamPart::State, &state.encode())
    }

    pub fn into_group(self, name: &'a [u8]) -> Option<OpenGroup<'a>> {
        self.db.work.add_bytes(name.len());
        let state = *self.index().groups().get(name)?;
        Some(OpenGroup {
            stream: self,
            state,
            name,
        })
    }
}

impl<'a> OpenGroup<'a> {
    pub fn open(db: &'a mut Database, key: &'a [u8], name: &'a [u8]) -> Result<Self, Failure> {
        OpenStream::open(db, key)?
            .into_group(name)
            .ok_or_else(|| no_key_or_group(key, name, ""))
    }

    pub fn content(&self) -> &GroupContent {
        self.stream.index().content(&self.state)
    }

    pub fn save(&mut self) -> Done {
        self.stream
            .put(StreamPart::Group(self.name), &self.state.encode())
    }

    pub fn delivery(&self, id: EntryId) -> Option<Delivery<'_>> {
        self.content().pending.get(&id).map(Delivery::of)
    }

    pub fn deliver(&mut self, id: EntryId, delivery: Delivery<'_>) -> Done {
        self.stream.put(
            StreamPart::Pending(self.state.number, id),
            &delivery.encode(),
        )
    }

    /// Removes an entry from the pending list, and returns true if it was there.
    pub fn acknowledge(&mut self, id: EntryId) -> Result<bool, Failure> {
        self.stream
            .remove(StreamPart::Pending(self.state.number, id))
    }

    /// Creates a consumer, or updates the time of its last contact. A poll without deliveries rarely writes.
    pub fn note_contact(&mut self, consumer: &[u8], deliveries: usize) -> Done {
        let now = self.stream.db.now;
        let tolerance = if deliveries == 0 {
            CONSUMER_REFRESH_MILLIS
        } else {
            0
        };
        self.stream.db.work.add_bytes(consumer.len());

        let seen_at = self
            .content()
            .consumers
            .get(consumer)
            .and_then(StreamConsumer::seen_at);
        if seen_at.is_some_and(|at| now.abs_diff(at) <= tolerance) {
            return Ok(());
        }

        self.stream.put(
            StreamPart::Consumer(self.state.number, consumer),
            now.to_string().as_bytes(),
        )
    }
}
