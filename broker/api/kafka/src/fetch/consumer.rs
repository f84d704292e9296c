//! The partitions that a connection fetches. They are kept for its next request, which looks up and reads only those
//! that changed (docs/decisions/0046).

use super::partition_read::{PartitionRead, readable};
use crate::call::{Call, CloseReason};
use crate::fetch_sessions::{FetchedPartition, Listing, Naming, RequestedPartition, TopicKey};
use crate::limits::CONNECTION_WAITS_BYTES_MAX;
use crate::listener::ListenerState;
use raftline_kafka::fetch::{FetchRequest, ForgottenTopic, Isolation};
use raftline_proto::ids::Index;
use raftline_services::partitions::fetch_set::FetchSet;
use raftline_services::partitions::fetches::FetchLimits;
use raftline_shard::image::access::UserGroups;
use raftline_shard::types::FetchError;
use std::collections::HashMap;
use std::sync::Arc;

/// The fetch state of one connection. It is only a cache: a full request or a fetch session can rebuild it.
pub(crate) struct Consumer {
    view: ViewVersion,
    principal: Arc<str>,
    groups: UserGroups,
    rack: Box<str>,
    isolation: Isolation,
    /// The session id and epoch of an incremental fetch that directly follows the last request.
    next_in_session: Option<(i32, i32)>,
    fetches: FetchSet,
    /// The partitions, by their slot in `fetches`.
    entries: Vec<Option<Entry>>,
    free_slots: Vec<usize>,
    slots_by_partition: HashMap<(TopicKey, i32), usize>,
    /// The slots to look up: those that the request changed, and those whose last look-up failed.
    unresolved: Vec<usize>,
    /// All slots in request order, during a request that lists all partitions.
    listed: Option<Vec<usize>>,
    next_place: usize,
    name_bytes: usize,
    has_duplicates: bool,
}

struct Entry {
    topic: TopicKey,
    read: PartitionRead,
    /// The partition's place in the last full request that listed it. Places grow from request to request.
    listed_at: Option<usize>,
    /// The slot that followed this one in the last full request. Clients keep or rotate their order, so this usually
    /// saves a hash look-up.
    successor: usize,
}

/// A value that changes with the metadata (including ACLs), the leaders, the in-sync replicas and brokers' liveness.
#[derive(Clone, Copy, PartialEq, Eq)]
struct ViewVersion {
    changes: u64,
    /// New metadata is visible shortly before `changes` counts it.
    metadata: Index,
}

impl Consumer {
    pub(super) fn new(listener: &ListenerState, call: &Call, request: &FetchRequest) -> Self {
        Self {
            view: ViewVersion::current(listener),
            principal: Arc::clone(&call.context.principal),
            groups: call.context.groups.clone(),
            rack: request.rack_id.as_str().into(),
            isolation: request.isolation,
            next_in_session: None,
            fetches: FetchSet::new(Arc::clone(&listener.broker.partitions)),
            entries: Vec::new(),
            free_slots: Vec::new(),
            slots_by_partition: HashMap::new(),
            unresolved: Vec::new(),
            listed: None,
            next_place: 0,
            name_bytes: 0,
            has_duplicates: false,
        }
    }

    /// Returns whether the earlier look-ups and permission checks also hold for this request.
    pub(super) fn is_valid_for(
        &self,
        listener: &ListenerState,
        call: &Call,
        request: &FetchRequest,
    ) -> bool {
        self.view == ViewVersion::current(listener)
            && self.principal == call.context.principal
            && self.groups == call.context.groups
            && *self.rack == *request.rack_id.as_str()
            && self.isolation == request.isolation
    }

    /// Returns which partitions of the request's session this state needs.
    pub(super) fn listing(&self, request: &FetchRequest) -> Listing {
        if self.next_in_session == Some((request.session_id, request.session_epoch)) {
            Listing::Changes
        } else {
            Listing::All
        }
    }

    /// Records the session id in a response, and the epoch of its request.
    pub(super) fn note_session(&mut self, id: i32, epoch: i32) {
        self.next_in_session = epoch.checked_add(1).map(|next| (id, next));
    }

    /// Applies the changes of an incremental fetch.
    pub(super) fn update(
        &mut self,
        partitions: Vec<RequestedPartition>,
        forgotten: &[ForgottenTopic],
        naming: Naming,
    ) {
        for wanted in partitions {
            let slot = self
                .find(&wanted.topic, wanted.partition.index)
                .unwrap_or_else(|| self.add(&wanted));
            self.entry(slot).read.wanted = wanted.partition;
            self.unresolved.push(slot);
        }

        for topic in forgotten {
            let key = TopicKey::of(naming, &topic.name, topic.id);
            for index in &topic.partitions {
                if let Some(slot) = self.find(&key, *index) {
                    self.remove(slot);
                }
            }
        }
    }

    /// Replaces the partitions with a complete list. Unchanged partitions keep their waits.
    pub(super) fn replace(&mut self, partitions: Vec<RequestedPartition>) {
        let growth = partitions.len().saturating_sub(self.entries.len());
        self.entries.reserve_exact(growth);
        self.fetches.reserve(growth);

        let first_place = Some(self.next_place);
        let mut listed = Vec::with_capacity(partitions.len());
        let mut expected = 0;

        for wanted in partitions {
            let slot = match self.find_expected(&wanted, expected) {
                Some(slot) if self.entry(slot).listed_at < first_place => slot,
                duplicate => {
                    self.has_duplicates |= duplicate.is_some();
                    self.add(&wanted)
                }
            };

            let place = self.move_to_end(slot);
            let entry = self.entry(slot);
            entry.listed_at = Some(place);
            expected = entry.successor;
            if entry.read.wanted != wanted.partition {
                entry.read.wanted = wanted.partition;
                self.unresolved.push(slot);
            }

            if let Some(&previous) = listed.last() {
                self.entry(previous).successor = slot;
            }
            listed.push(slot);
        }

        if listed.len() < self.partition_count() {
            for slot in 0..self.entries.len() {
                if self.entries[slot]
                    .as_ref()
                    .is_some_and(|entry| entry.listed_at < first_place)
                {
                    self.remove(slot);
                }
            }
        }

        self.listed = Some(listed);
    }

    /// Looks up the new, changed and failed partitions, and checks their permissions.
    pub(super) fn resolve(
        &mut self,
        listener: &ListenerState,
        call: &Call,
        request: &FetchRequest,
    ) {
        let mut slots = std::mem::take(&mut self.unresolved);
        slots.sort_unstable();
        slots.dedup();

        let image = listener.broker.view.image();
        let mut previous = None;
        for slot in slots {
            let Some(entry) = &mut self.entries[slot] else {
                continue;
            };

            let topic = match &previous {
                Some((key, topic)) if *key == entry.topic => *topic,
                _ => {
                    let topic = readable(listener, call, &image, &entry.topic);
                    previous = Some((entry.topic.clone(), topic));
                    topic
                }
            };

            let fetch = entry.read.resolve(listener, request, topic);
            self.fetches.set(slot, fetch);
            if fetch.is_none() {
                self.unresolved.push(slot);
            }
        }
    }

    /// Returns the size of the last results' records that only their response will hold.
    pub(super) const fn copied_bytes(&self) -> usize {
        self.fetches.copied_bytes()
    }

    /// Waits for records. Returns the results of all partitions after [`Self::replace`], and only those that may have
    /// changed after [`Self::update`].
    pub(super) async fn fetch(
        &mut self,
        listener: &ListenerState,
        mut limits: FetchLimits,
    ) -> Result<Vec<FetchedPartition>, CloseReason> {
        // If any partition has an error, respond at once.
        if !self.unresolved.is_empty() || self.partition_count() == 0 {
            limits.bytes_min = 0;
        }

        let changed = self.fetches.fetch(limits).await;
        let slots = self.listed.take().unwrap_or(changed);
        let is_view_unchanged = self.view == ViewVersion::current(listener);

        let mut results = Vec::with_capacity(slots.len());
        for slot in slots {
            let Some(Entry { topic, read, .. }) = &self.entries[slot] else {
                continue;
            };

            let found = self.fetches.take_result(slot);
            if matches!(found, Err(FetchError::Busy)) && listener.stop.is_cancelled() {
                return Err(CloseReason::Stopping);
            }

            let is_idle = found.as_ref().is_ok_and(|found| found.batches.is_empty());
            let epoch_check = if is_idle && is_view_unchanged {
                Ok(())
            } else {
                read.check_epoch(listener)
            };
            let mut answer = read.answer(listener, self.isolation, epoch_check, found);
            answer
                .preferred_read_replica
                .take_if(|_| !self.fetches.is_redirected(slot));

            let has_records = !answer.records.is_empty();
            results.push(FetchedPartition {
                topic: topic.clone(),
                asked: read.wanted,
                answer,
            });

            // Rotate as a fetch session does, so that full responses starve no partition.
            if has_records {
                self.move_to_end(slot);
            }
        }

        Ok(results)
    }

    /// Returns whether the state is small enough, is not mostly unused, and has each partition only once.
    pub(super) fn is_worth_keeping(&self) -> bool {
        self.bytes() <= CONNECTION_WAITS_BYTES_MAX
            && self.free_slots.len() <= self.partition_count()
            && !self.has_duplicates
    }

    /// Returns the approximate memory usage, including the waits in the shards.
    pub(super) fn bytes(&self) -> usize {
        CONSUMER_BYTES + self.entries.len() * PARTITION_BYTES + self.name_bytes + self.rack.len()
    }

    /// Ends all waits.
    pub(super) async fn close(mut self: Box<Self>) {
        self.fetches.cancel_waits().await;
    }

    fn partition_count(&self) -> usize {
        self.entries.len() - self.free_slots.len()
    }

    fn entry(&mut self, slot: usize) -> &mut Entry {
        self.entries[slot].as_mut().expect("the slot is in use")
    }

    fn find(&self, topic: &TopicKey, index: i32) -> Option<usize> {
        self.slots_by_partition
            .get(&(topic.clone(), index))
            .copied()
    }

    fn find_expected(&self, wanted: &RequestedPartition, expected: usize) -> Option<usize> {
        let index = wanted.partition.index;
        match self.entries.get(expected) {
            Some(Some(entry))
                if entry.read.wanted.index == index && entry.topic == wanted.topic =>
            {
                Some(expected)
            }
            _ => self.find(&wanted.topic, index),
        }
    }

    fn add(&mut self, wanted: &RequestedPartition) -> usize {
        // Neighbouring partitions share one copy of their topic's name.
        let topic = match self.entries.last() {
            Some(Some(last)) if last.topic == wanted.topic => last.topic.clone(),
            _ => wanted.topic.detached(),
        };
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            self.entries.push(None);
            self.entries.len() - 1
        });

        self.name_bytes += topic.bytes();
        self.slots_by_partition
            .insert((topic.clone(), wanted.partition.index), slot);
        self.entries[slot] = Some(Entry {
            topic,
            read: PartitionRead::new(wanted.partition),
            listed_at: None,
            successor: 0,
        });

        self.move_to_end(slot);
        self.unresolved.push(slot);
        slot
    }

    fn remove(&mut self, slot: usize) {
        if let Some(Entry { topic, read, .. }) = self.entries[slot].take() {
            self.name_bytes -= topic.bytes();
            self.slots_by_partition.remove(&(topic, read.wanted.index));
            self.fetches.set(slot, None);
            self.free_slots.push(slot);
        }
    }

    /// Makes a partition the last to fill a response, and returns its place.
    fn move_to_end(&mut self, slot: usize) -> usize {
        let place = self.next_place;
        self.next_place += 1;
        self.fetches.set_place(slot, place);
        place
    }
}

impl ViewVersion {
    fn current(listener: &ListenerState) -> Self {
        let view = &listener.broker.view;
        Self {
            changes: view.change_count(),
            metadata: view.with_image(|image| image.applied),
        }
    }
}

/// The approximate memory of a consumer without partitions, mostly its channel for replies.
const CONSUMER_BYTES: usize = 8 << 10;
/// The approximate memory of one partition: its entry, its slot, its response channel and its wait in the shard.
const PARTITION_BYTES: usize = 1 << 10;
