//! Schedules the background reads of record timestamps that retention needs before it deletes a doubtful segment.

use crate::open_logs::OpenLogs;
use raftline_collections::GroupMap;
use raftline_proto::ids::{GroupId, Index};
use raftline_proto::time::Timestamp;
use raftline_storage::{DeferredRead, Disk, Log};
use std::ops::Bound::{Excluded, Unbounded};

/// The logs whose retention check waits for a scan. They take turns, one short step at a time.
pub(crate) struct TimeScans {
    /// The age limit and the end index of each log's latest check.
    waiting: GroupMap<(Timestamp, Index)>,
    last_scanned: GroupId,
}

impl TimeScans {
    pub(crate) fn new() -> Self {
        Self {
            waiting: GroupMap::default(),
            last_scanned: GroupId::METADATA,
        }
    }

    /// Queues a log if its retention check with these limits needs a scan.
    pub(crate) fn request<D: Disk>(
        &mut self,
        group: GroupId,
        log: &Log<D>,
        older_than: Option<Timestamp>,
        up_to: Index,
    ) {
        if let Some(older_than) = older_than
            && log.needs_time_scan(older_than, up_to)
        {
            self.waiting.insert(group, (older_than, up_to));
        }
    }

    /// Returns the next step to run. It is `None` for a log that no longer needs one.
    pub(crate) fn next_step<D: Disk>(
        &mut self,
        logs: &mut OpenLogs<D>,
    ) -> Option<(GroupId, Option<DeferredRead<()>>)> {
        let first = self.waiting.iter().next()?;
        let later = (Excluded(self.last_scanned), Unbounded);
        let (&group, &(older_than, up_to)) = self.waiting.range(later).next().unwrap_or(first);
        self.last_scanned = group;

        let step = logs
            .touch(group)
            .and_then(|open| open.log.defer_time_scan(older_than, up_to));
        Some((group, step))
    }

    /// Ends a log's scan, because it is complete or has failed. The next retention check retries a failed one.
    pub(crate) fn finish(&mut self, group: GroupId) {
        self.waiting.remove(&group);
    }
}
