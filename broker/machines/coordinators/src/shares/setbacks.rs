//! Keeps a share group's progress valid when its partitions are set back or deleted (docs/internals/setbacks.md).

use super::coordinator::Context;
use super::record::{Item, Value};
use super::unfinished::Unfinished;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use raftline_machines::history::LogFate;
use raftline_proto::ids::TopicId;
use raftline_proto::metadata::HistoryStamp;
use raftline_proto::shares::{Head, StoredPage};

impl Context<'_> {
    /// Rewinds the group in the partitions that were set back, and deletes its progress in deleted topics.
    pub(super) fn follow_history(&mut self) {
        let mut set_back = Vec::new();
        let mut gone = BTreeSet::new();
        for entry in self.store.items(self.group, Item::Head(TopicId(0), 0)) {
            let (&Item::Head(topic, index), Value::Head(head)) = entry else {
                break;
            };

            match self
                .history
                .topic(topic)
                .fate(index, head.stamp.map(HistoryStamp))
            {
                LogFate::Intact => {}
                LogFate::Gone if self.stamp(topic, 0).is_none() => _ = gone.insert(topic),
                LogFate::Gone | LogFate::SetBack { .. } => set_back.push((topic, index)),
            }
        }

        for (topic, index) in set_back {
            self.rewind(topic, index);
        }
        if !gone.is_empty() {
            self.delete_items(|item| item.topic().is_some_and(|topic| gone.contains(&topic)));
        }
    }

    /// Starts the group at the beginning of each of its partitions that has no progress. Its reset policy could skip
    /// the records that were written since the coordinator's setback.
    pub(super) fn replace_lost_heads(&mut self) {
        let mut partitions = Vec::new();
        for entry in self.store.items(self.group, Item::Topic(TopicId(0))) {
            let (&Item::Topic(topic), Value::Topic(assigned)) = entry else {
                break;
            };
            partitions.extend((0..assigned.partitions).map(|index| (topic, index)));
        }
        partitions.retain(|(topic, index)| self.store.head(self.group, *topic, *index).is_none());

        for (topic, index) in partitions {
            self.start_at(topic, index, 0);
        }
    }

    /// Forgets the progress in the lost part of a partition, if there is one, and fences the partition's queue.
    pub(super) fn rewind(&mut self, topic: TopicId, index: i32) {
        let Some(head) = self.store.head(self.group, topic, index) else {
            return;
        };
        let end = match self
            .history
            .topic(topic)
            .fate(index, head.stamp.map(HistoryStamp))
        {
            LogFate::Intact => return,
            LogFate::SetBack { end } => end.0.min(head.end),
            // A recovery of the metadata has lost this partition of the topic, and it may be added again.
            LogFate::Gone => 0,
        };

        let stored = self.store.pages(self.group, topic, index);
        let stored: Vec<_> = stored
            .map(|(id, content)| StoredPage {
                id,
                content: content.clone(),
            })
            .collect();
        let Some(mut records) = Unfinished::load(&stored) else {
            self.start_at(topic, index, head.start.min(end));
            return;
        };

        for (offset, _) in records.select(|offset, _| offset >= end) {
            records.set(offset, None);
        }

        let count = |count| u32::try_from(count).unwrap_or(u32::MAX);
        let head = Head {
            start: head.start.min(end),
            end,
            unfinished: count(records.slots().len()),
            delayed: count(records.delayed.len()),
            archiving: count(records.archiving.len()),
            stamp: self.stamp(topic, index),
            ..Head::default()
        };
        let pages = records.take_changes().into_iter().map(|page| {
            let value = (!page.content.is_empty()).then_some(Value::Page(page.content));
            (Item::Page(topic, index, page.id), value)
        });
        self.write(pages.chain([(Item::Head(topic, index), Some(Value::Head(head)))]));
    }

    /// Returns the stamp for progress that is valid now.
    pub(super) fn stamp(&self, topic: TopicId, index: i32) -> Option<u64> {
        self.history.topic(topic).stamp(index).map(|stamp| stamp.0)
    }
}
