//! What is told of consumer groups: their members, and how far they are behind.

use super::gathering::{Gathered, OTHERS};
use crate::limits;
use crate::services::broker::Broker;
use parking_lot::Mutex;
use raftline_machines::consumer_groups::types::{
    GroupListing, GroupRequest, GroupResponse, ListGroups, OffsetFetch,
};
use raftline_machines::machine::Freshness;
use raftline_proto::ids::{GroupId, NodeId, Offset};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};

/// Groups whose commits are counted: of new ones none beyond these, until a look at the metrics has dropped those that are gone.
const COUNTED_MAX: usize = 10_000;

/// How often each group has committed here. Those that do so most are told one by one in the metrics.
#[derive(Debug, Default)]
pub(in crate::services) struct Commits(Mutex<HashMap<String, u64>>);

impl Commits {
    pub(in crate::services) fn count(&self, group: &str) {
        let mut counts = self.0.lock();
        if let Some(count) = counts.get_mut(group) {
            *count += 1;
        } else if counts.len() < COUNTED_MAX {
            counts.insert(group.to_owned(), 1);
        }
    }

    /// Those that commit most, up to `count`, in the order of their names; and the others. Groups that are not among these are gone.
    fn busiest(&self, groups: Vec<GroupListing>, count: usize) -> (Vec<GroupListing>, Vec<GroupListing>) {
        let mut ranked: Vec<(u64, GroupListing)> = {
            let mut counts = self.0.lock();
            let names: HashSet<&str> = groups.iter().map(|group| &*group.group).collect();
            counts.retain(|name, _| names.contains(&**name));
            drop(names);
            let commits = |name: &str| counts.get(name).copied().unwrap_or_default();
            groups.into_iter().map(|group| (commits(&group.group), group)).collect()
        };
        // Stable: of equals the first by name.
        ranked.sort_by_key(|(commits, _)| Reverse(*commits));
        // A client may choose the name of the sum, and a series that is told twice spoils the whole page.
        let (mut others, mut busiest): (Vec<_>, Vec<_>) =
            ranked.into_iter().map(|(_, group)| group).partition(|it| it.group == OTHERS);
        others.extend(busiest.drain(count.min(busiest.len())..));
        busiest.sort_by(|one, other| one.group.cmp(&other.group));
        (busiest, others)
    }
}

impl Broker {
    pub(super) async fn gather_groups(&self, found: &mut Gathered) {
        let (here, _) = self.groups.list(&ListGroups { states: Vec::new(), types: Vec::new() }).await;
        found.count("raftline_groups", here.groups.len());
        let (busiest, others) = self.groups.commits.busiest(here.groups, self.metrics.series_max);
        for group in &busiest {
            found.by("raftline_group_members", &group.group, group.members.into());
        }
        let members = others.iter().map(|group| u64::from(group.members)).sum();
        found.by("raftline_group_members", OTHERS, members);
        for (group, lag) in self.lags(&busiest).await {
            found.by("raftline_group_lag_records", group, lag);
        }
        if others.len() <= limits::OTHER_LAGS_MAX {
            let lags = self.lags(&others).await;
            found.by("raftline_group_lag_records", OTHERS, lags.into_iter().map(|(_, lag)| lag).sum());
        }
    }

    /// How far each group is behind that has committed anything, where all of its partitions can be asked.
    async fn lags<'g>(&self, groups: &'g [GroupListing]) -> Vec<(&'g str, u64)> {
        let image = self.view.image();
        let (mut committed, mut asked) = (Vec::new(), HashSet::new());
        for group in groups {
            let fetch = OffsetFetch {
                group: group.group.clone(),
                member_id: None,
                member_epoch: -1,
                partitions: None,
            };
            let answer = self.groups.ask_with(Freshness::AsKnown, GroupRequest::OffsetFetch(fetch)).await;
            let Ok(GroupResponse::Offsets(offsets)) = answer else { continue };
            let offsets = offsets.into_iter().filter_map(|offset| {
                // Those of a deleted topic say nothing.
                let topic = image.topics.named(&offset.topic_partition.topic)?;
                let record = topic.partitions.get(usize::try_from(offset.topic_partition.partition).ok()?)?;
                Some((record.group, u64::try_from(offset.offset).ok()?))
            });
            let offsets: Vec<(GroupId, u64)> = offsets.collect();
            let more = offsets.iter().filter(|(partition, _)| !asked.contains(partition)).count();
            if !offsets.is_empty() && asked.len() + more <= limits::ENDS_MAX {
                asked.extend(offsets.iter().map(|(partition, _)| *partition));
                committed.push((&*group.group, offsets));
            }
        }
        let ends = self.ends(asked).await;
        let lag = |offsets: Vec<(GroupId, u64)>| -> Option<u64> {
            let behind = offsets
                .iter()
                .map(|(partition, offset)| ends.get(partition).map(|end| end.0.saturating_sub(*offset)));
            behind.sum()
        };
        committed.into_iter().filter_map(|(group, offsets)| Some((group, lag(offsets)?))).collect()
    }

    /// How far partitions are committed, wherever they are; without those that nobody could tell of at once.
    pub(crate) async fn ends(&self, partitions: HashSet<GroupId>) -> HashMap<GroupId, Offset> {
        let mut ends: HashMap<GroupId, Offset> =
            self.ends_here(partitions.iter().copied()).await.into_iter().collect();
        let mut elsewhere: BTreeMap<NodeId, Vec<GroupId>> = BTreeMap::new();
        for partition in partitions.into_iter().filter(|partition| !ends.contains_key(partition)) {
            let leader = self.view.leader(partition).and_then(|known| known.leader);
            if let Some(leader) = leader.filter(|leader| self.view.is_alive(*leader)) {
                elsewhere.entry(leader).or_default().push(partition);
            }
        }
        for (node, partitions) in elsewhere {
            let asked =
                async { self.forwarder.connection(node).await.ok()?.read_ends(&partitions).await.ok() };
            if let Ok(Some(told)) = tokio::time::timeout(limits::ENDS_WAIT, asked).await {
                ends.extend(told);
            }
        }
        ends
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_machines::consumer_groups::types::GroupType;

    #[test]
    fn who_commits_most_is_told_by_name() {
        let commits = Commits::default();
        let group = |name: &str| GroupListing {
            group: name.to_owned(),
            protocol_type: String::new(),
            state: String::new(),
            group_type: GroupType::Classic,
            members: 1,
        };
        ["c", "b", "c", "gone"].into_iter().for_each(|name| commits.count(name));
        let names =
            |groups: Vec<GroupListing>| groups.into_iter().map(|group| group.group).collect::<Vec<_>>();
        let all = || ["a", "b", "c"].map(group).to_vec();
        let (busiest, others) = commits.busiest(all(), 2);
        assert_eq!(
            (names(busiest), names(others)),
            (vec!["b".to_owned(), "c".to_owned()], vec!["a".to_owned()])
        );
        assert!(!commits.0.lock().contains_key("gone"));
        assert_eq!(commits.busiest(all(), 9).1, []);
        assert_eq!(commits.busiest(vec![group(OTHERS)], 9), (vec![], vec![group(OTHERS)]));
    }
}
