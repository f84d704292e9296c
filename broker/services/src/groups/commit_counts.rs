//! Counts the offset commits of each group, so that the metrics can report the busiest groups by name.

use parking_lot::Mutex;
use raftline_collections::Order;
use raftline_coordinators::consumer_groups::types::GroupListing;
use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

/// The maximum number of counted groups. Further groups are ignored until a scrape removes deleted ones.
const COUNTED_MAX: usize = 10_000;

/// The number of offset commits that each group has made on this broker.
#[derive(Debug, Default)]
pub struct Commits(Mutex<HashMap<String, u64>>);

impl Commits {
    pub(crate) fn count(&self, group: &str) {
        let mut counts = self.0.lock();
        if let Some(count) = counts.get_mut(group) {
            *count += 1;
        } else if counts.len() < COUNTED_MAX {
            counts.insert(group.to_owned(), 1);
        }
    }

    /// Splits `groups` into the `count` consumer groups with the most commits, sorted by name, and the rest. The
    /// metrics report the rest as one sum under the label `sum_name`, so a group with that name is always put in the
    /// rest. Also drops the counters of groups that are not in `groups`.
    pub fn busiest(
        &self,
        groups: Vec<GroupListing>,
        count: usize,
        sum_name: &str,
    ) -> (Vec<GroupListing>, Vec<GroupListing>) {
        let mut ranked: Vec<(u64, GroupListing)> = {
            let mut counts = self.0.lock();
            let names: HashSet<&str> = groups.iter().map(|group| &*group.group).collect();
            counts.retain(|name, _| names.contains(&**name));
            drop(names);
            let commits = |name: &str| counts.get(name).copied().unwrap_or_default();
            groups
                .into_iter()
                .map(|group| (commits(&group.group), group))
                .collect()
        };

        // The sort is stable, so ties stay in name order.
        ranked.order_by_key(|(commits, _)| Reverse(*commits));

        // A client can name its group like the aggregate series, and a duplicate series would invalidate the whole
        // scrape.
        let (mut others, mut busiest): (Vec<_>, Vec<_>) = ranked
            .into_iter()
            .map(|(_, group)| group)
            .partition(|it| it.group == sum_name);
        others.extend(busiest.drain(count.min(busiest.len())..));
        busiest.order_by(|one, other| one.group.cmp(&other.group));
        (busiest, others)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_coordinators::consumer_groups::types::GroupType;

    const OTHERS: &str = "(others)";

    #[test]
    fn the_groups_with_most_commits_are_reported_by_name() {
        let commits = Commits::default();
        let group = |name: &str| GroupListing {
            group: name.to_owned(),
            protocol_type: String::new(),
            state: String::new(),
            group_type: GroupType::Classic,
            members: 1,
        };

        for name in ["c", "b", "c", "gone"] {
            commits.count(name);
        }

        let names = |groups: Vec<GroupListing>| {
            groups
                .into_iter()
                .map(|group| group.group)
                .collect::<Vec<_>>()
        };

        let all = || ["a", "b", "c"].map(group).to_vec();
        let (busiest, others) = commits.busiest(all(), 2, OTHERS);
        assert_eq!(
            (names(busiest), names(others)),
            (vec!["b".to_owned(), "c".to_owned()], vec!["a".to_owned()])
        );
        assert!(!commits.0.lock().contains_key("gone"));
        assert_eq!(commits.busiest(all(), 9, OTHERS).1, []);
        assert_eq!(
            commits.busiest(vec![group(OTHERS)], 9, OTHERS),
            (vec![], vec![group(OTHERS)])
        );
    }
}
