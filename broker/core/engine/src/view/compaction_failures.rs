//! The replicas whose compaction fails repeatedly, for the broker's health.

use crate::limits::COMPACTION_FAILURES_REPORTED;
use parking_lot::Mutex;
use raftline_proto::ids::GroupId;
use raftline_storage::CompactionError;
use std::collections::BTreeMap;

/// The number of consecutive failures of each replica's compaction, and the last cause.
#[derive(Debug, Default)]
pub struct CompactionFailures(Mutex<BTreeMap<GroupId, (u32, String)>>);

impl CompactionFailures {
    pub(crate) fn note(&self, group: GroupId, outcome: Result<(), &CompactionError>) {
        let mut failures = self.0.lock();
        match outcome {
            Ok(()) => drop(failures.remove(&group)),
            Err(error) => {
                let (count, cause) = failures.entry(group).or_default();
                *count = count.saturating_add(1);
                *cause = error.to_string();
            }
        }
    }

    /// Returns each replica whose compaction has failed several times in a row, with the last cause. Forgets the groups
    /// for which `has_replica` is false.
    pub fn repeated(&self, has_replica: impl Fn(GroupId) -> bool) -> Vec<(GroupId, String)> {
        let mut failures = self.0.lock();
        failures.retain(|group, _| has_replica(*group));

        failures
            .iter()
            .filter(|(_, (count, _))| *count >= COMPACTION_FAILURES_REPORTED)
            .map(|(group, (_, cause))| (*group, cause.clone()))
            .collect()
    }
}
