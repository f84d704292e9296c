//! Lets a restore read the records in the backups, and add records to the restored logs. State that spans several
//! partitions can then be completed before any broker runs.

use super::{Backup, Restore, RestoredPartition};
use crate::machine_log::batch_of;
use bytes::Bytes;
use raftline_machines::limits::APPEND_BYTES;
use raftline_machines::machine::{EncodedRecord, State};
use raftline_proto::batch::{self, BatchView};
use raftline_proto::entry::{EntryBody, EntryInfo, EntryKind};
use raftline_proto::ids::{EntryId, GroupId, Index, NodeId, Position, Term};
use raftline_proto::time::Timestamp;
use raftline_shard::image::{TopicImage, Topics};
use raftline_storage::{Disk, Log, log_dir};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

impl<D: Disk> Backup<'_, D> {
    /// Loads this backup's copy of a log into `state`, and returns its last entry.
    ///
    /// # Errors
    /// Fails if the log cannot be read, or if `state` rejects a record.
    pub fn load(&self, group: GroupId, state: &mut impl State) -> io::Result<EntryId> {
        let dir = log_dir(self.directory, group);
        let log = Log::inspect(self.disk.clone(), &dir, group, Position::ZERO)
            .map_err(io::Error::other)?;

        for entry in log.replay(Index::ZERO) {
            let (header, payload) = entry.map_err(io::Error::other)?;
            load_entry(header.kind, &payload, state)?;
        }

        Ok(log.last())
    }
}

impl RestoredPartition {
    /// Loads the log that the partition will have into `state`.
    ///
    /// # Errors
    /// The same as [`Backup::load`].
    pub fn load<D: Disk>(
        &self,
        backups: &BTreeMap<NodeId, Backup<'_, D>>,
        state: &mut impl State,
    ) -> io::Result<()> {
        let Some(source) = &self.source else {
            return Ok(());
        };

        match &source.salvage {
            Some(salvage) => salvage.for_each_entry(|header, payload| {
                load_entry(header.kind, &Bytes::copy_from_slice(payload), state)
            }),
            None => backups[&source.node]
                .load(self.record.group, state)
                .map(drop),
        }
    }
}

impl Restore {
    /// Returns the topics of the new cluster.
    #[must_use]
    pub const fn topics(&self) -> &Topics {
        &self.image.topics
    }

    /// Plans to append records to a partition's restored log. They are held in memory until then.
    ///
    /// # Errors
    /// Fails if a record is too large for a batch.
    pub fn amend(
        &mut self,
        group: GroupId,
        records: &[EncodedRecord],
        now: Timestamp,
    ) -> io::Result<()> {
        let mut bytes = 0;
        let ends_batch = |record: &EncodedRecord| {
            bytes += size_of::<EncodedRecord>()
                + record.key.len()
                + record.value.as_ref().map_or(0, Vec::len);
            let is_full = bytes >= APPEND_BYTES;
            if is_full {
                bytes = 0;
            }
            is_full
        };

        for records in records.split_inclusive(ends_batch) {
            let batch = batch_of(records, now).map_err(io::Error::other)?;
            self.amendments.entry(group).or_default().push(batch);
        }

        if !records.is_empty() {
            self.begin_log(group);
        }
        Ok(())
    }

    /// Gives a partition that has no backup a first term, in which the restore can write its log.
    fn begin_log(&mut self, group: GroupId) {
        let is_it = |partition: &&mut RestoredPartition| {
            partition.record.group == group && partition.source.is_none()
        };
        let Some(RestoredPartition { record, .. }) = self.partitions.iter_mut().find(is_it) else {
            return;
        };

        let changes = record.changes.get_or_insert_default();
        changes.settled = Term(1);
        changes.assignment_epoch = 1;

        let changed = self.image.topics.iter().find_map(|topic| {
            let index = topic.partitions.iter().position(|it| it.group == group)?;
            let mut topic = TopicImage::clone(topic);
            topic.partitions[index] = record.clone();
            Some(topic)
        });
        if let Some(topic) = changed {
            self.image.topics.insert(Arc::new(topic));
        }
    }
}

/// Appends batches without an fsync.
pub(super) fn append(log: &mut Log<impl Disk>, term: Term, batches: &[Bytes]) -> io::Result<()> {
    for bytes in batches {
        let info = batch::validate(bytes).map_err(io::Error::other)?;
        let id = EntryId::new(term, log.last().index.next());
        let entry = EntryInfo::new(log.group(), id, log.next_offset(), EntryBody::Data(info));

        log.append(
            entry.header,
            batch::stamped(bytes, entry.header.base_offset, term),
        );
        log.write().map_err(io::Error::other)?;
    }

    Ok(())
}

fn load_entry(kind: EntryKind, payload: &Bytes, state: &mut impl State) -> io::Result<()> {
    if kind != EntryKind::Data {
        return Ok(());
    }

    let view = BatchView::open(payload).map_err(io::Error::other)?;
    for record in view.records() {
        let record = record.map_err(io::Error::other)?;
        state.load(&record).map_err(io::Error::other)?;
    }

    Ok(())
}
