//! The history of the cluster's logs: which were set back, deleted or recreated, and when
//! (docs/internals/setbacks.md).

use raftline_proto::ids::{GroupId, Offset, PartitionIndex, Term, TopicId};
use raftline_proto::metadata::{HistoryStamp, PartitionRecord, Setback};
use raftline_shard::image::{MetadataImage, TopicImage, Topics};
use raftline_shard::limits::RECOVERY_TERMS;

/// One broker's knowledge of the history of all logs, as a state machine sees it. Clones are cheap.
///
/// The knowledge can be older than the state machine's records. It never declares such newer records outdated.
#[derive(Clone, Debug, Default)]
pub struct LogHistory {
    topics: Topics,
    stamp: Option<HistoryStamp>,
    era_start: Option<HistoryStamp>,
    /// The lowest Raft group id of any deleted topic.
    first_deleted: Option<GroupId>,
    /// The partition that stores the state machine.
    own: Option<(TopicId, PartitionIndex)>,
}

/// The fate of a log since a given [`HistoryStamp`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFate {
    /// No loss is known.
    Intact,
    /// The offsets from `end` on may now hold other records. A log that was emptied has the end 0.
    SetBack { end: Offset },
    /// The topic was deleted. Another topic may have its name now.
    Gone,
}

impl LogHistory {
    /// Reads the history from the metadata, for the state machine of the given partition.
    #[must_use]
    pub fn new(image: &MetadataImage, topic: TopicId, partition: PartitionIndex) -> Self {
        Self {
            topics: image.topics.clone(),
            stamp: image.stamp(),
            era_start: image.era_start(),
            first_deleted: image.deleted_groups.iter().next().map(|(first, _)| first),
            own: Some((topic, partition)),
        }
    }

    /// Returns the stamp for state that is written now, or `None` until old metadata has been upgraded.
    #[must_use]
    pub const fn stamp(&self) -> Option<HistoryStamp> {
        self.stamp
    }

    /// Returns the stamp of the last restore or unsafe recovery of the metadata, which may have lost whole topics.
    #[must_use]
    pub const fn era_start(&self) -> Option<HistoryStamp> {
        self.era_start
    }

    /// Returns whether an earlier topic may have had the name of the state machine's topic. The metadata keeps no names
    /// of deleted or lost topics, so any older topic that is gone counts.
    #[must_use]
    pub fn may_reuse_name(&self) -> bool {
        let groups = self.first_deleted.zip(self.own());
        self.era_start.is_some() || groups.is_some_and(|(deleted, own)| deleted < own.group)
    }

    /// Returns the id of the state machine's own topic.
    #[must_use]
    pub fn own_topic_id(&self) -> Option<TopicId> {
        self.own.map(|(topic, _)| topic)
    }

    /// Returns the last setback of the state machine's own log.
    #[must_use]
    pub fn own_setback(&self) -> Option<Setback> {
        self.own()?.setbacks().last().copied()
    }

    /// Returns whether the state machine's own log is in an unsafe recovery whose setback is not recorded yet.
    #[must_use]
    pub fn is_recovering(&self) -> bool {
        self.own().is_some_and(PartitionRecord::is_recovering)
    }

    /// Returns whether a link or `raftline.read.only` forbids the state machine to write its log.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.own_topic().is_some_and(TopicImage::is_read_only)
    }

    /// Returns whether a link has ever copied the state machine's log. The source may then have had more records.
    #[must_use]
    pub fn was_linked(&self) -> bool {
        self.own_topic().is_some_and(|topic| topic.link.is_some())
    }

    /// Returns the id of the state machine's topic, if `raftline topic restore` created that topic.
    #[must_use]
    pub fn restored_topic(&self) -> Option<TopicId> {
        let topic = self.own_topic()?;
        topic.link.as_ref()?.restore.as_ref().map(|_| topic.id)
    }

    /// Returns whether `term` of the state machine's own log follows an unsafe recovery that this history lacks.
    #[must_use]
    pub fn predates(&self, term: Term) -> bool {
        let changes = self.own().and_then(|own| own.changes.as_deref());
        let known = changes.map_or(Term::ZERO, |changes| changes.settled);
        term.0 / RECOVERY_TERMS > known.0 / RECOVERY_TERMS
    }

    /// Returns whether `term` of the state machine's own log follows a recovery whose setback will never be recorded.
    /// Releases before 0.3.0 recorded none.
    #[must_use]
    pub fn follows_unrecorded_setback(&self, term: Term) -> bool {
        let is_record_due = self.stamp.is_some() && (self.is_recovering() || self.predates(term));
        term.0 >= RECOVERY_TERMS && !is_record_due
    }

    /// Looks up a topic by name.
    #[must_use]
    pub fn named(&self, name: &str) -> TopicHistory<'_> {
        TopicHistory {
            topic: self.topics.named(name).map(AsRef::as_ref),
            stamp: self.stamp,
        }
    }

    /// Looks up a topic by id.
    #[must_use]
    pub fn topic(&self, id: TopicId) -> TopicHistory<'_> {
        TopicHistory {
            topic: self.topics.get(id).map(AsRef::as_ref),
            stamp: self.stamp,
        }
    }

    /// Returns whether state that agreed with `before`, an earlier history, must be checked again. The creation of a
    /// topic needs no check. The cost is proportional to the number of changed topics.
    #[must_use]
    pub fn has_losses_since(&self, before: &Self) -> bool {
        if self.stamp.is_some() != before.stamp.is_some() || self.era_start != before.era_start {
            return true;
        }

        let changed = self.topics.changed_since(&before.topics);
        changed.into_iter().any(|id| {
            let Some(topic) = self.topics.get(id) else {
                return true;
            };

            let mut setbacks = topic.partitions.iter().flat_map(PartitionRecord::setbacks);
            setbacks.any(|setback| Some(setback.stamp) > before.stamp)
        })
    }

    fn own_topic(&self) -> Option<&TopicImage> {
        let (topic, _) = self.own?;
        self.topics.get(topic).map(AsRef::as_ref)
    }

    fn own(&self) -> Option<&PartitionRecord> {
        let (topic, index) = self.own?;
        self.topics.get(topic)?.partitions.get(index.0 as usize)
    }
}

/// The history of one topic, which may not exist.
#[derive(Clone, Copy, Debug)]
pub struct TopicHistory<'a> {
    topic: Option<&'a TopicImage>,
    stamp: Option<HistoryStamp>,
}

impl TopicHistory<'_> {
    /// Returns the stamp for a new reference to a partition. An unknown partition gets none: it may have been created
    /// after the current stamp, and would then seem to be recreated.
    #[must_use]
    pub fn stamp(self, partition: i32) -> Option<HistoryStamp> {
        self.partition(partition).and(self.stamp)
    }

    /// Returns the fate of a partition since the stamp of a reference to it. A reference without a stamp counts as
    /// written when the current partition was created.
    #[must_use]
    pub fn fate(self, partition: i32, since: Option<HistoryStamp>) -> LogFate {
        let Some(partition) = self.partition(partition) else {
            let was_known = since.is_some() && since <= self.stamp;
            return if was_known {
                LogFate::Gone
            } else {
                LogFate::Intact
            };
        };
        if since.is_some_and(|since| partition.group.0 >= since.0) {
            return LogFate::Gone;
        }

        let later = partition
            .setbacks()
            .iter()
            .filter(|setback| Some(setback.stamp) > since);
        let end = later.map(|setback| setback.end).min();
        end.map_or(LogFate::Intact, |end| LogFate::SetBack { end })
    }

    /// Returns the end of the kept log, if `leader_epoch` precedes the partition's last unsafe recovery. No record of
    /// that epoch lies beyond this offset.
    #[must_use]
    pub fn end_of_epoch(self, partition: i32, leader_epoch: i32) -> Option<Offset> {
        let partition = self.partition(partition).filter(|it| !it.is_recovering())?;
        let earlier_epochs = 0..partition.recovery()?.term.leader_epoch();
        let setback = partition.setbacks().last()?;
        earlier_epochs
            .contains(&leader_epoch)
            .then_some(setback.end)
    }

    fn partition(&self, index: i32) -> Option<&PartitionRecord> {
        self.topic?.partitions.get(usize::try_from(index).ok()?)
    }
}
