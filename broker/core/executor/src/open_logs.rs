//! The open logs of a shard, and the effects that modify them.
//!
//! Appends are buffered and written together. Failed appends are reported at the end of each iteration of the event
//! loop, once per group, with the log's end at that time.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use raftline_collections::GroupMap;
use raftline_proto::entry::{EntryHeader, EntryInfo, EntryKind};
use raftline_proto::ids::{GroupId, Index};
use raftline_proto::time::Timestamp;
use raftline_shard::types::{
    CompactionFacts, Event, ExpiredPrefix, FailureCause, FetchError, LocalExtent, RemovalReason,
    Trim,
};
use raftline_storage::{AppendError, Disk, Log, is_out_of_descriptors};

use super::idle_logs::IdleTracker;
use super::lazy_writes::LazyWritePolicy;
use super::shortages::Shortages;
use super::sync_queue::{RunningSync, SyncQueue};
use super::{Environment, Executor};
use crate::payload::Payload;

/// The open logs of a shard, and the state of their writes.
pub(crate) struct OpenLogs<D: Disk> {
    pub(crate) groups: GroupMap<Box<OpenLog<D>>>,
    /// Groups with buffered entries, each listed once.
    unwritten: Vec<GroupId>,
    /// Groups with a failed append in this iteration of the event loop, each listed once.
    refused: Vec<GroupId>,
    pub(crate) unsynced: SyncQueue,
    /// The Raft groups whose log was truncated, and that still need disk space for the new segment file that every
    /// truncation starts.
    pub(crate) needing_segment: BTreeSet<GroupId>,
    pub(crate) idle: IdleTracker,
    pub(crate) lazy_writes: LazyWritePolicy,
    /// The error of writing a closing log's tail, after which the process must stop.
    pub(crate) lost_write: Option<io::Error>,
    pub(crate) bytes_appended: u64,
    pub(crate) names: Names,
}

/// An open log, and the executor's state for it.
pub(crate) struct OpenLog<D: Disk> {
    pub(crate) log: Log<D>,
    /// True while entries are buffered. The group is then listed in `OpenLogs::unwritten`.
    pub(crate) unwritten: bool,
    /// True while the log is queued for the next sync round.
    pub(crate) is_dirty: bool,
    /// True while the log waits for space in the journal.
    pub(crate) is_postponed: bool,
    pub(crate) running_sync: Option<RunningSync>,
    /// The place of the log's latest claim in `SpaceWait::claims`. It is outdated if that claim names another group.
    pub(crate) claim: usize,
    /// True after an append failed in this iteration of the event loop. Later appends in the same iteration would leave
    /// a gap in the log, so they are dropped.
    pub(crate) refused: bool,
    /// True if the last write failed.
    pub(crate) full: bool,
    /// The reason for the latest deletion of old records.
    pub(crate) trim_reason: RemovalReason,
    /// True while a background job preallocates disk space for future appends, and no entries are waiting for that
    /// space.
    pub(crate) allocating: bool,
    /// The number of background jobs that are preallocating disk space for this log.
    pub(crate) allocations: usize,
    /// True if the log was read or written since the last check for idle logs.
    pub(crate) is_active: bool,
}

/// A function that returns a group's topic and partition, for log lines.
pub type Names = Arc<dyn Fn(GroupId) -> String + Send + Sync>;

impl<D: Disk> OpenLogs<D> {
    pub(crate) fn new() -> Self {
        Self {
            groups: GroupMap::default(),
            unwritten: Vec::new(),
            refused: Vec::new(),
            unsynced: SyncQueue::new(),
            needing_segment: BTreeSet::new(),
            idle: IdleTracker::new(usize::MAX),
            lazy_writes: LazyWritePolicy::default(),
            lost_write: None,
            bytes_appended: 0,
            names: Arc::new(|group| format!("group {group}")),
        }
    }

    pub(crate) fn insert(&mut self, group: GroupId, log: Log<D>) {
        let open = OpenLog {
            log,
            unwritten: false,
            is_dirty: false,
            is_postponed: false,
            running_sync: None,
            claim: 0,
            refused: false,
            full: false,
            trim_reason: RemovalReason::Snapshot,
            allocating: false,
            allocations: 0,
            is_active: false,
        };

        self.groups.insert(group, Box::new(open));
    }

    /// Closes the log, if it is open. Returns the number of its disk space preallocations that are still running.
    pub(crate) fn close(&mut self, group: GroupId) -> usize {
        let Some(open) = self.groups.remove(&group) else {
            return 0;
        };
        // A repair or a reopening reads the files. Writing the tail after either could overwrite other entries.
        if let Err(error) = open.log.write_tail() {
            self.lost_write = Some(error);
        }
        open.allocations
    }

    /// Returns the name of the group in log lines.
    pub(crate) fn name_of(&self, group: GroupId) -> String {
        (self.names)(group)
    }

    /// Counts the logs with a pending write, an unreported append failure or a pending fsync.
    pub(crate) fn waiting(&self) -> usize {
        self.unwritten.len() + self.refused.len() + self.unsynced.len() + self.needing_segment.len()
    }

    /// Adds the log, if it is open, to the next sync round.
    pub(crate) fn mark_dirty(&mut self, group: GroupId) {
        if let Some(open) = self.groups.get_mut(&group) {
            self.unsynced.push(open);
        }
    }

    /// Buffers an entry that this replica created as the leader.
    pub(crate) fn append(&mut self, entry: &EntryInfo, payload: Option<Payload>) {
        let header = entry.header;
        let Some(open) = self.touch(header.group) else {
            return;
        };
        if open.refused {
            return;
        }

        match (header.kind, payload) {
            (EntryKind::Data, Some(Payload::Batch(batch) | Payload::Entries(batch))) => {
                open.log.append_batch(header, batch);
            }
            (EntryKind::Data, None) => {
                panic!(
                    "internal error: a log entry was appended without its record batch: {header:?}"
                )
            }
            (
                EntryKind::NoOp
                | EntryKind::Membership
                | EntryKind::Metadata
                | EntryKind::Command
                | EntryKind::Gap
                | EntryKind::Snapshot,
                _,
            ) => {
                let encoded = entry
                    .body
                    .encode_payload()
                    .expect("only data entries have no encoding");
                open.log
                    .append(header, [encoded.into(), bytes::Bytes::new()]);
            }
        }

        if !std::mem::replace(&mut open.unwritten, true) {
            self.unwritten.push(header.group);
        }
        self.bytes_appended += header.entry_bytes();
    }

    /// Buffers, on a follower, the entries that it received from its leader, byte for byte. Returns true if any were
    /// buffered.
    pub(crate) fn accept(
        &mut self,
        group: GroupId,
        entries: &[EntryHeader],
        skip_bytes: u64,
        payload: &Payload,
    ) -> bool {
        let Some(open) = self.touch(group) else {
            return false;
        };
        if open.refused || entries.is_empty() {
            return false;
        }

        let skip = usize::try_from(skip_bytes).expect("within a message");
        let entry_bytes: u64 = entries.iter().map(EntryHeader::entry_bytes).sum();
        let up_to = skip + usize::try_from(entry_bytes).expect("within a message");
        open.log
            .append_encoded(entries, payload.bytes().slice(skip..up_to));

        if !std::mem::replace(&mut open.unwritten, true) {
            self.unwritten.push(group);
        }
        self.bytes_appended += entry_bytes;
        true
    }

    /// Writes the group's buffered entries, and drops its further appends until the end of this iteration of the event
    /// loop.
    pub(crate) fn refuse_appends(&mut self, group: GroupId, shortages: &mut Shortages<D>) {
        self.write(group, shortages);
        if self
            .groups
            .get_mut(&group)
            .is_some_and(|open| !std::mem::replace(&mut open.refused, true))
        {
            self.refused.push(group);
        }
    }

    /// Writes the buffered entries of all groups.
    pub(crate) fn write_all(&mut self, shortages: &mut Shortages<D>) {
        let mut unwritten = std::mem::take(&mut self.unwritten);
        for group in unwritten.drain(..) {
            self.write(group, shortages);
        }
        self.unwritten = unwritten;
    }

    /// Writes one group's buffered entries with a single write.
    pub(crate) fn write(&mut self, group: GroupId, shortages: &mut Shortages<D>) {
        let Some(open) = self.groups.get_mut(&group).filter(|open| open.unwritten) else {
            return;
        };

        open.unwritten = false;

        // Even a failed write may have written its first entries.
        self.unsynced.push(open);
        let written = match self.lazy_writes.limits_for(group) {
            Some(limits) => open.log.write_lazily(limits),
            None => open.log.write(),
        };

        match written {
            Ok(()) => {
                if std::mem::take(&mut open.full) {
                    tracing::info!(partition = (self.names)(group), last = %open.log.last(),
                        "appends succeed again after an earlier write error. `last` is the log's last \
                         entry, as TERM.INDEX");
                }
            }
            Err(AppendError { last, source }) => {
                shortages.missing.descriptors |= is_out_of_descriptors(&source);
                shortages.missing.disk_space |=
                    group == GroupId::METADATA && source.kind() == io::ErrorKind::StorageFull;

                // Log only the first failure, because a leader retries several times a second.
                if !std::mem::replace(&mut open.full, true) {
                    tracing::warn!(
                        event_type = "log_append_failed",
                        partition = (self.names)(group),
                        %last,
                        error = %source,
                        "failed to append to the log: check the disk and its free space. This replica \
                         stores no new records until a retry succeeds. `last` is the log's last entry, as \
                         TERM.INDEX"
                    );
                }

                if !std::mem::replace(&mut open.refused, true) {
                    self.refused.push(group);
                }
            }
        }
    }

    /// Puts the reports of failed appends in front of all other results for the shard. If the shard handled another
    /// result first, it could append new entries after entries that were never written.
    pub(crate) fn report_failed_appends(&mut self, answers: &mut Vec<Event<Payload>>) {
        for group in std::mem::take(&mut self.refused) {
            if let Some(open) = self.groups.get_mut(&group) {
                open.refused = false;
                let last = open.log.last();
                let next_offset = open.log.next_offset();
                answers.insert(
                    0,
                    Event::AppendFailed {
                        group,
                        last,
                        next_offset,
                    },
                );
            }
        }
    }

    /// Retries creating segment files for truncated logs. Every truncation starts a new segment, which may have failed
    /// for lack of disk space or file descriptors.
    pub(crate) fn create_needed_segments(&mut self) {
        for group in std::mem::take(&mut self.needing_segment) {
            let Some(open) = self.touch(group) else {
                continue;
            };

            match open.log.create_pending_segment() {
                Ok(()) => {
                    self.mark_dirty(group);
                }
                Err(_) => {
                    self.needing_segment.insert(group);
                }
            }
        }
    }

    /// Reports how much of a log is compacted.
    pub(crate) fn report_compaction(&self, group: GroupId, answers: &mut Vec<Event<Payload>>) {
        let Some(open) = self.groups.get(&group) else {
            return;
        };
        let facts = open.log.compaction_extent();
        let facts = CompactionFacts {
            clean_bytes: facts.clean_bytes,
            dirty_bytes: facts.dirty_bytes,
            dirty_since: facts.dirty_since,
        };
        answers.push(Event::Surveyed { group, facts });
    }

    pub(crate) fn touch_for_read(&mut self, group: GroupId) -> Result<&mut OpenLog<D>, FetchError> {
        self.touch(group).ok_or_else(|| {
            FetchError::Storage(String::from(
                "the replica is not online. Retry in a moment, in case it is still loading. If the error \
                 persists, run `raftline cluster health`",
            ))
        })
    }
}

impl<D: Disk> Executor<D> {
    /// Truncates a log, or discards it and restarts it at a new index. This is done even if an append has just failed,
    /// because the shard already assumes the log's new end. The `AppendFailed` event that follows tells the shard where
    /// the log really ends.
    pub(crate) fn truncate_or_reset(
        &mut self,
        group: GroupId,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
        change: impl Fn(&mut Log<D>) -> Result<(), AppendError>,
    ) {
        self.logs.write(group, &mut self.shortages);
        self.logs.touch(group);
        let Some(open) = self.logs.groups.get_mut(&group) else {
            return;
        };

        let mut changed = change(&mut open.log);
        if changed
            .as_ref()
            .is_err_and(|refused| is_out_of_descriptors(&refused.source))
        {
            // The log is unchanged. Another thread may take a freed descriptor first, so free as many as possible.
            self.shortages.give_spare();
            self.journal.end_lap();
            self.logs.close_files();
            let Some(open) = self.logs.groups.get_mut(&group) else {
                return;
            };
            changed = change(&mut open.log);
        }

        let Some(open) = self.logs.groups.get_mut(&group) else {
            return;
        };

        match changed {
            Ok(()) => {
                if open.log.has_pending_segment() {
                    let last = open.log.last();
                    tracing::warn!(
                        partition = self.logs.name_of(group), %last,
                        "there is no disk space for the log's next segment file, so this replica cannot \
                         store new records. Free some disk space. `last` is the log's last entry, as \
                         TERM.INDEX"
                    );
                    self.logs.needing_segment.insert(group);
                }

                self.logs.mark_dirty(group);
            }
            // The log still holds entries that Raft has dropped, so the replica must stay closed.
            Err(AppendError { last, source }) => {
                let index = last.index;
                let term = last.term;
                let reason = format!(
                    "failed to truncate the log, which now ends at entry {index} of term {term}: {source}. \
                     Check the disk. If the replica stays offline, restart the broker"
                );

                let cause = match source.kind() {
                    io::ErrorKind::InvalidData
                    | io::ErrorKind::UnexpectedEof
                    | io::ErrorKind::NotFound => FailureCause::Damage,
                    _ => FailureCause::Other,
                };
                self.fail(group, cause, reason, outside, answers);
            }
        }
    }

    /// Reports which records have exceeded the retention limits.
    pub(crate) fn check_retention(
        &mut self,
        group: GroupId,
        (older_than, bytes_max): (Option<Timestamp>, Option<u64>),
        up_to: Index,
        answers: &mut Vec<Event<Payload>>,
    ) {
        self.logs.write(group, &mut self.shortages);
        let Some(open) = self.logs.groups.get(&group) else {
            return;
        };
        self.file_queue
            .time_scans
            .request(group, &open.log, older_than, up_to);

        let outlived = open.log.expired_prefix(older_than, bytes_max, up_to);
        let outlived = outlived.map(|outlived| ExpiredPrefix {
            below: outlived.below,
            reason: outlived.reason,
        });
        answers.push(Event::ExpiredFound { group, outlived });
    }

    /// Returns the groups whose log has a timestamp more than a century ahead.
    pub fn far_future_logs(&self) -> Vec<GroupId> {
        self.logs
            .groups
            .iter()
            .filter(|(_, open)| open.log.has_far_future_time())
            .map(|(group, _)| *group)
            .collect()
    }

    /// Measures a tiered log's segments against the limits of local retention.
    pub(crate) fn measure_local(
        &mut self,
        group: GroupId,
        (older_than, bytes_max): (Option<Timestamp>, Option<u64>),
        up_to: Index,
    ) -> Option<Event<Payload>> {
        let log = &self.logs.groups.get(&group)?.log;
        self.file_queue
            .time_scans
            .request(group, log, older_than, up_to);

        let expired = log.expired_prefix(older_than, bytes_max, up_to);
        let extent = LocalExtent {
            from: log.start().1,
            bytes: log.bytes(),
            expired_below: expired.map(|prefix| prefix.below),
        };

        Some(Event::LocalMeasured { group, extent })
    }

    /// Starts deleting the oldest segments. Their files are removed after the next batch of fsyncs has made the new log
    /// start durable.
    pub(crate) fn trim(&mut self, group: GroupId, trim: Trim, answers: &mut Vec<Event<Payload>>) {
        self.logs.write(group, &mut self.shortages);
        if self.compactions.postpones_trim(group, trim) {
            return;
        }

        let Trim {
            below,
            reason,
            up_to: commit_limit,
            kept_from,
        } = trim;

        self.logs.touch(group);
        let Some(open) = self.logs.groups.get_mut(&group) else {
            return;
        };

        let up_to = kept_from.map_or(commit_limit, |kept_from| kept_from.min(commit_limit));
        match open.log.trim(below, up_to) {
            Ok(false) => {}
            Ok(true) => {
                open.trim_reason = reason;
                self.logs.unsynced.push(open);
            }
            // The remaining segments stay until the next retention check.
            Err(error) => {
                tracing::warn!(partition = (self.logs.names)(group), %error, "old segments could not be removed; retrying at the next retention check")
            }
        }

        // Report only segments that the limit held back. Segments below the limit remain only after a failed write.
        if let Some(first_left) = open.log.first_retained(below, commit_limit)
            && first_left > up_to
        {
            answers.push(Event::TrimHeld {
                group,
                up_to: first_left,
            });
        }
    }
}
