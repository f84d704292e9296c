//! Stores the progress of queues at the coordinator, and lets operators describe, reset and delete it.

use super::coordinator::{Context, ShareAnswer};
use super::record::{Item, Value};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;
use raftline_collections::CollectOrdered;
use raftline_proto::ids::TopicId;
use raftline_proto::metadata::HistoryStamp;
use raftline_proto::shares::description::{DescribedMember, DescribedPartition};
use raftline_proto::shares::reply::Response;
use raftline_proto::shares::reset::Start;
use raftline_proto::shares::{
    Code, CopyStarts, Describe, Description, Empty, Failure, Group, Head, Member, Open, Partition,
    Progress, Reset, StoredPage, Topic, Write,
};

impl Context<'_> {
    /// Hands a partition's progress to a new queue, and fences the previous one.
    pub(super) fn open(
        &mut self,
        Open {
            partition,
            owner,
            start,
            setback_stamp,
        }: Open,
    ) -> ShareAnswer {
        let (topic, index) = key(partition);
        if !self
            .store
            .assigned_partitions(self.group, topic)
            .is_some_and(|count| (0..count).contains(&index))
        {
            let why = "the share group does not know this partition, because it has not been assigned to \
                any member. Subscribe to its topic, and wait for the assignment";
            return Err(Failure::new(Code::UnknownTopicOrPartition, why));
        }

        if setback_stamp.map(HistoryStamp) > self.history.stamp() {
            let why =
                "the share coordinator has not yet learned of the partition's recovery: try again";
            return Err(Failure::new(Code::CoordinatorLoadInProgress, why));
        }

        // The log may have rejected an earlier rewind.
        self.rewind(topic, index);

        let head = match (self.store.head(self.group, topic, index), start) {
            (Some(head), _) => head,
            (None, Some(start)) => self.start_at(topic, index, start),
            (None, None) => return Ok(Response::NeedsStart(Empty {})),
        };

        // The previous queue's locks have ended with it.
        let head = Head {
            owner,
            sequence: 0,
            acquired: 0,
            stamp: head.stamp.max(self.stamp(topic, index)),
            ..head
        };
        self.write([(Item::Head(topic, index), Some(Value::Head(head)))]);

        let pages = self
            .store
            .pages(self.group, topic, index)
            .map(|(id, content)| StoredPage {
                id,
                content: content.clone(),
            });

        Ok(Response::Progress(Progress {
            head: Some(head),
            pages: pages.collect(),
        }))
    }

    /// Applies the next write of the partition's current queue. A repeated or delayed write changes nothing.
    pub(super) fn store_progress(
        &mut self,
        Write {
            partition,
            head,
            pages,
        }: Write,
    ) -> Result<(), Failure> {
        let (topic, index) = key(partition);
        let head = head.unwrap_or_default();
        match self
            .store
            .head(self.group, topic, index)
            .filter(|stored| stored.owner == head.owner)
        {
            Some(stored) if head.sequence <= stored.sequence => Ok(()),
            Some(stored) if head.sequence == stored.sequence + 1 => {
                let head = Head {
                    stamp: stored.stamp,
                    ..head
                };

                // A page that came from another broker shares the buffer of a whole message.
                let value = |content: &[u8]| {
                    (!content.is_empty()).then(|| Value::Page(Bytes::copy_from_slice(content)))
                };
                let pages = pages
                    .iter()
                    .map(|page| (Item::Page(topic, index, page.id), value(&page.content)));
                self.write(pages.chain([(Item::Head(topic, index), Some(Value::Head(head)))]));
                Ok(())
            }
            Some(_) | None => {
                let why = match self
                    .store
                    .head(self.group, topic, index)
                    .map(|stored| stored.owner)
                {
                    None => "its offsets for this partition were deleted",
                    Some(0) => "its offsets for this partition were reset",
                    Some(owner) if owner == head.owner => {
                        "its coordinator missed the previous progress update"
                    }
                    Some(_) => {
                        "delivery from this partition was restarted, usually by a leader change"
                    }
                };

                let why = alloc::format!(
                    "the share group's progress was not saved, because {why}. No records are lost, but some \
                     may be delivered again. Keep consuming"
                );
                Err(Failure::new(Code::FencedStateEpoch, why))
            }
        }
    }

    pub(super) fn reset(&mut self, reset: &Reset, may_create: bool) -> Result<(), Failure> {
        let counts: BTreeMap<_, _> = self
            .topics
            .values()
            .map(|topic| (TopicId(topic.id), topic.partitions))
            .collect_map();
        let is_known = |(topic, index)| {
            counts
                .get(&topic)
                .is_some_and(|count| (0..*count).contains(&index))
        };

        if !reset
            .starts
            .iter()
            .all(|start| is_known(key(start.partition)))
        {
            let why = "the offsets were not reset, because the share coordinator has not yet learned of a \
                recently created topic or partition: try again";
            return Err(Failure::new(Code::CoordinatorLoadInProgress, why));
        }

        if may_create && self.epoch().is_err() {
            self.check_space()?;
            self.write([(Item::Group, Some(Value::Group(Group { epoch: 0 })))]);
        }
        self.check_empty()?;

        for start in &reset.starts {
            let (topic, index) = key(start.partition);
            if self.store.assigned_partitions(self.group, topic).is_none() {
                self.check_space()?;
                self.write([(
                    Item::Topic(topic),
                    Some(Value::Topic(Topic {
                        partitions: counts[&topic],
                    })),
                )]);
            }

            self.start_at(topic, index, start.offset);
        }

        Ok(())
    }

    /// Resets the group for a cluster link, unless a newer copy or a consumer has moved it meanwhile.
    pub(super) fn copy_starts(
        &mut self,
        copy: &CopyStarts,
        may_create: bool,
    ) -> Result<(), Failure> {
        let mut starts = Vec::new();
        for start in &copy.starts {
            let (topic, index) = key(start.partition);
            let head = self.store.head(self.group, topic, index);
            if head.map(|head| head.start) != start.previous {
                self.check_empty()?;
                let why = "the group's start offsets changed while the link was copying them";
                return Err(Failure::new(Code::FencedStateEpoch, why));
            }

            starts.push(Start {
                partition: start.partition,
                offset: start.offset,
            });
        }

        self.reset(&Reset { starts }, may_create)
    }

    pub(super) fn forget(&mut self, topics: &[alloc::string::String]) -> Result<(), Failure> {
        self.check_empty()?;
        let ids: Vec<_> = topics
            .iter()
            .filter_map(|name| Some(TopicId(self.topics.get(name)?.id)))
            .collect();
        self.delete_items(|item| item.topic().is_some_and(|topic| ids.contains(&topic)));
        Ok(())
    }

    pub(super) fn describe(&self, wanted: Describe) -> Result<Description, Failure> {
        let member = |(id, member): (&alloc::string::String, &Member)| DescribedMember {
            id: Clone::clone(id),
            member: Some(member.clone()),
            assignment: Some(self.assignment(id, member)),
        };

        let partitions = self
            .store
            .items(self.group, Item::Head(TopicId(0), 0))
            .map_while(|entry| {
                let (Item::Head(topic, index), Value::Head(head)) = entry else {
                    return None;
                };
                Some(DescribedPartition {
                    partition: Some(Partition::new(*topic, *index)),
                    head: Some(*head),
                })
            });

        let members = self.store.members(self.group).map(member).collect();
        Ok(Description {
            epoch: self.epoch()?,
            members,
            partitions: if wanted.members_only {
                Vec::new()
            } else {
                partitions.collect()
            },
        })
    }

    /// Replaces a partition's progress with a start offset. No queue owns the result.
    pub(super) fn start_at(&mut self, topic: TopicId, index: i32, start: u64) -> Head {
        let head = Head {
            start,
            end: start,
            stamp: self.stamp(topic, index),
            ..Head::default()
        };
        let pages = self.store.pages(self.group, topic, index);
        let mut changes: Vec<_> = pages
            .map(|(id, _)| (Item::Page(topic, index, id), None))
            .collect();
        changes.push((Item::Head(topic, index), Some(Value::Head(head))));
        self.write(changes);
        head
    }
}

fn key(partition: Option<Partition>) -> (TopicId, i32) {
    let partition = partition.unwrap_or_default();
    (partition.topic(), partition.index)
}
