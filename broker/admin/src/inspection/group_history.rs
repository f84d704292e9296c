//! Keeps the last hour of each consumer group's lag in its coordinator's memory, for the console.

use crate::metrics::groups::GroupLag;
use raftline_coordinators::consumer_groups::types::GroupListing;
use raftline_services::inquiry::documents::{GroupHistory, GroupSample};
use std::collections::HashMap;

/// The histories of the groups that this broker coordinates, by name.
#[derive(Default)]
pub(super) struct GroupHistories {
    by_name: HashMap<String, GroupHistory>,
    /// The time of the last measurement, in seconds.
    time: i64,
}

impl GroupHistories {
    /// Adds a sample for each measured group, and forgets the groups that are no longer listed.
    pub(super) fn record(&mut self, time: i64, listed: &[GroupListing], lags: &[GroupLag<'_>]) {
        self.time = time;

        let mut earlier = std::mem::take(&mut self.by_name);
        for listing in listed {
            let mut history = earlier.remove(&listing.group).unwrap_or_default();
            history.group.clone_from(&listing.group);
            history.members = listing.members;
            self.by_name.insert(listing.group.clone(), history);
        }

        for measured in lags {
            let Some(history) = self.by_name.get_mut(measured.group) else {
                continue;
            };

            if history.samples.len() >= SAMPLES_MAX {
                history.samples.remove(0);
            }
            history.partitions = measured.partitions;
            history.samples.push(GroupSample {
                time,
                lag: measured.lag,
                committed: measured.committed,
                uncommitted: measured.uncommitted,
            });
        }
    }

    /// Returns one group's history. Without a name, returns the recent samples of every group that lags.
    pub(super) fn select(&self, name: Option<&str>) -> Vec<GroupHistory> {
        if let Some(name) = name {
            return self.by_name.get(name).into_iter().cloned().collect();
        }

        // A group that has lost its offsets, such as with a deleted topic, stays listed but gets no more samples.
        let is_lagging = |sample: &GroupSample| {
            sample.lag + sample.uncommitted > 0 && self.time - sample.time <= SAMPLE_AGE_MAX_SECONDS
        };

        let mut lagging = Vec::new();
        for history in self.by_name.values() {
            if history.samples.last().is_some_and(is_lagging) {
                let first = history.samples.len().saturating_sub(RECENT_SAMPLES_MAX);
                lagging.push(GroupHistory {
                    group: history.group.clone(),
                    members: history.members,
                    partitions: history.partitions,
                    samples: history.samples[first..].to_vec(),
                });
            }
        }

        lagging
    }
}

/// The number of samples in an hour.
const SAMPLES_MAX: usize = 360;
/// The number of samples that span two minutes.
const RECENT_SAMPLES_MAX: usize = 13;
/// The age up to which a sample stands for a group's current lag. It allows for two failed measurements.
const SAMPLE_AGE_MAX_SECONDS: i64 = 20;

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_coordinators::consumer_groups::types::GroupType;

    fn listing(group: &str) -> GroupListing {
        GroupListing {
            group: group.to_owned(),
            protocol_type: String::new(),
            state: String::new(),
            group_type: GroupType::Classic,
            members: 1,
        }
    }

    fn measured(group: &str, lag: u64) -> GroupLag<'_> {
        GroupLag {
            uncommitted: 0,
            deleted: 0,
            group,
            lag,
            committed: 7,
            partitions: 1,
        }
    }

    #[test]
    fn a_group_has_an_hour_of_samples_and_only_lagging_groups_are_listed() {
        let listed = [listing("slow"), listing("fast")];
        let mut histories = GroupHistories::default();
        for time in 0..400 {
            histories.record(time, &listed, &[measured("slow", 5), measured("fast", 0)]);
        }

        let fast = histories.select(Some("fast"));
        assert!(fast[0].samples.iter().map(|it| it.time).eq(40..400));

        let lagging = histories.select(None);
        assert_eq!(lagging.len(), 1);
        assert_eq!(lagging[0].group, "slow");
        assert!(lagging[0].samples.iter().map(|it| it.time).eq(387..400));
    }

    #[test]
    fn a_group_that_is_no_longer_measured_stops_lagging() {
        let listed = [listing("slow")];
        let mut histories = GroupHistories::default();
        histories.record(10, &listed, &[measured("slow", 5)]);

        histories.record(30, &listed, &[]);
        assert_eq!(histories.select(None).len(), 1);

        histories.record(40, &listed, &[]);
        assert!(histories.select(None).is_empty());
    }

    #[test]
    fn a_history_outlives_a_failed_measurement_but_not_its_group() {
        let listed = [listing("slow")];
        let mut histories = GroupHistories::default();

        histories.record(10, &listed, &[measured("slow", 5)]);
        histories.record(20, &listed, &[]);
        assert_eq!(histories.select(Some("slow"))[0].samples.len(), 1);

        histories.record(30, &[], &[]);
        assert!(histories.select(Some("slow")).is_empty());
    }
}
