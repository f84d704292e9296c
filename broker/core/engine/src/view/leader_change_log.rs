//! Combines the leader changes of one second into a single log line, because a broker's failure moves all of its
//! leaderships at once.

use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::Monotonic;
use std::collections::{BTreeMap, HashMap};
use std::fmt::Write as _;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// The leader changes that have not been logged yet.
#[derive(Debug, Default)]
pub(crate) struct LeaderChangeLog(Mutex<GatheredChanges>);

#[derive(Debug, Default)]
struct GatheredChanges {
    /// The time of the first change.
    since: Option<Monotonic>,
    /// The new leader of each group.
    leaders: BTreeMap<GroupId, NodeId>,
}

/// How long changes are collected. The elections after a broker's failure take about as long.
const COLLECT_INTERVAL: Duration = Duration::from_millis(1000);

/// The number of partitions that are named per leader. The rest are only counted.
const NAMED_PARTITIONS_MAX: usize = 3;

impl LeaderChangeLog {
    /// Records that a group has a new leader.
    pub(crate) fn note(&self, group: GroupId, leader: NodeId, now: Monotonic) {
        // The state is valid after every step, so a poisoned lock is harmless.
        let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.since.get_or_insert(now);
        waiting.leaders.insert(group, leader);
    }

    /// Takes the collected changes if they are due to be logged.
    pub(crate) fn due(&self, now: Monotonic) -> Option<BTreeMap<GroupId, NodeId>> {
        let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if waiting
            .since
            .is_none_or(|since| now.since(since) < COLLECT_INTERVAL)
        {
            return None;
        }
        waiting.since = None;
        Some(std::mem::take(&mut waiting.leaders))
    }
}

/// Formats the changes, for example as `node 2 leads t/0, t/1 and 12 more; node 3 leads u/4`.
pub(crate) fn line(
    leaders: &BTreeMap<GroupId, NodeId>,
    names: &HashMap<GroupId, String>,
) -> String {
    let mut led: BTreeMap<NodeId, Vec<String>> = BTreeMap::new();
    for (group, leader) in leaders {
        let name = names
            .get(group)
            .cloned()
            .unwrap_or_else(|| format!("Raft group {group}"));
        led.entry(*leader).or_default().push(name);
    }

    let mut text = String::new();
    for (node, mut places) in led {
        let separator = if text.is_empty() { "" } else { "; " };
        let more = places.len().saturating_sub(NAMED_PARTITIONS_MAX);
        places.truncate(NAMED_PARTITIONS_MAX);
        let _ = write!(text, "{separator}broker {node} leads {}", places.join(", "));
        if more > 0 {
            let _ = write!(text, " and {more} more");
        }
    }

    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_within_a_second_are_logged_as_one_line() {
        let lines = LeaderChangeLog::default();
        let at = |ms| Monotonic::ZERO + Duration::from_millis(ms);
        for group in 1..=5 {
            lines.note(GroupId(group), NodeId(2), at(group * 10));
        }
        lines.note(GroupId(5), NodeId(3), at(70));
        assert_eq!(lines.due(at(900)), None);

        let due = lines.due(at(1010)).expect("a second after the first");
        let names = (1..=4)
            .map(|group| (GroupId(group), format!("t/{group}")))
            .collect();
        assert_eq!(
            line(&due, &names),
            "broker 2 leads t/1, t/2, t/3 and 1 more; broker 3 leads Raft group 5"
        );
        assert_eq!(lines.due(at(5000)), None);
    }
}
