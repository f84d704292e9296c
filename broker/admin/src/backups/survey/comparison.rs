//! Finds out from the brokers' answers which of them share a bucket.

use raftline_collections::CollectOrdered;
use raftline_proto::ids::NodeId;
use raftline_services::inquiry::survey::{BucketReport, Report, Search, SearchOutcome, Sighting};
use std::collections::{BTreeMap, BTreeSet};

/// The answers to one question.
#[derive(Default)]
pub(super) struct Answers {
    pub reports: BTreeMap<NodeId, Report>,
    /// The number of brokers, with those that are down or have not registered yet.
    pub expected: usize,
}

/// The brokers that have answered, by their use of the bucket.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Comparison {
    /// The largest set of brokers that see each other's probes.
    pub sharing: BTreeSet<NodeId>,
    /// The brokers that write to another bucket, such as a copy with the same marker.
    pub apart: BTreeSet<NodeId>,
    /// The brokers whose bucket lacks the marker, or rejects them.
    pub foreign: BTreeSet<NodeId>,
    pub without_bucket: BTreeSet<NodeId>,
    /// The brokers whose bucket is unavailable, or has not responded yet.
    unknown: BTreeSet<NodeId>,
    /// Whether `sharing` has most of the brokers that may be writing to a bucket.
    pub has_majority: bool,
    /// Whether it has all of them, including those that are down.
    pub is_unanimous: bool,
    has_marker: bool,
    /// Whether most brokers run with `--bucket none`.
    is_declined: bool,
}

impl Answers {
    /// Returns whether a broker is still waiting for its bucket.
    pub fn is_pending(&self) -> bool {
        self.buckets().any(|(_, bucket)| bucket.outcome.is_none())
    }

    /// Returns the probes that are not `known`. Nobody has looked for them yet, so their brokers become pending.
    pub fn take_new_probes(&mut self, known: &BTreeMap<u32, String>) -> BTreeMap<u32, String> {
        let mut probes = BTreeMap::new();

        for (node, report) in &mut self.reports {
            if let Some(bucket) = &mut report.bucket
                && let Some(SearchOutcome::Seen(Sighting {
                    probe: Some(probe), ..
                })) = &bucket.outcome
                && known.get(&node.0) != Some(probe)
            {
                probes.insert(node.0, probe.clone());
                bucket.outcome = None;
            }
        }

        probes
    }

    /// Returns the brokers that have a bucket.
    pub fn buckets(&self) -> impl Iterator<Item = (NodeId, &BucketReport)> {
        let reports = self.reports.iter();
        reports.filter_map(|(node, report)| Some((*node, report.bucket.as_ref()?)))
    }

    /// Returns what a broker has found in its bucket.
    pub fn sighting(&self, node: NodeId) -> Option<&Sighting> {
        match self.reports.get(&node)?.bucket.as_ref()?.outcome.as_ref()? {
            SearchOutcome::Seen(sighting) => Some(sighting),
            SearchOutcome::Misconfigured(_) | SearchOutcome::Unavailable(_) => None,
        }
    }

    /// Returns whether there are buckets, and none has a marker or any data of this cluster.
    pub fn are_buckets_unused(&self) -> bool {
        let is_unused = |sighting: &Sighting| !sighting.has_data && sighting.markers.is_empty();

        self.buckets().next().is_some()
            && self
                .buckets()
                .all(|(node, _)| self.sighting(node).is_some_and(is_unused))
    }

    /// Returns whether all brokers are running without a bucket, and an operator has asked for that.
    pub fn has_given_up_bucket(&self) -> bool {
        self.reports.len() >= self.expected
            && self.buckets().next().is_none()
            && self.reports.values().any(|report| report.declines_bucket)
    }

    pub fn compare(&self, search: &Search) -> Comparison {
        let mut comparison = Comparison {
            has_marker: search.marker.is_some(),
            ..Comparison::default()
        };
        let mut writers = BTreeMap::new();

        for (node, report) in &self.reports {
            let Some(bucket) = &report.bucket else {
                comparison.without_bucket.insert(*node);
                continue;
            };

            match &bucket.outcome {
                Some(SearchOutcome::Seen(sighting)) if sighting.probe.is_some() => {
                    writers.insert(*node, sighting);
                }
                Some(SearchOutcome::Seen(sighting)) => {
                    if search
                        .marker
                        .is_some_and(|id| !sighting.markers.contains(&id))
                    {
                        comparison.foreign.insert(*node);
                    }
                }
                Some(SearchOutcome::Misconfigured(_)) => {
                    comparison.foreign.insert(*node);
                }
                Some(SearchOutcome::Unavailable(_)) | None => {
                    comparison.unknown.insert(*node);
                }
            }
        }

        // Sight must be mutual: a copy of the bucket has the probes of the brokers that still use the original.
        for (node, sighting) in &writers {
            let shares = |other: &&NodeId| {
                sighting.seen.contains(&other.0) && writers[*other].seen.contains(&node.0)
            };
            let group: BTreeSet<NodeId> = writers.keys().filter(shares).copied().collect_set();

            if group.len() > comparison.sharing.len() {
                comparison.sharing = group;
            }
        }
        comparison.apart = writers
            .into_keys()
            .filter(|node| !comparison.sharing.contains(node))
            .collect_set();

        let mut candidates = self
            .expected
            .saturating_sub(comparison.without_bucket.len());
        if comparison.has_marker {
            candidates = candidates.saturating_sub(comparison.foreign.len());
        }
        comparison.is_unanimous = comparison.sharing.len() >= candidates;

        if self.buckets().any(|(_, bucket)| bucket.is_private) {
            // Brokers may join a development broker without getting its bucket.
            comparison.without_bucket.clear();
        } else if !comparison.has_marker {
            // A few brokers must not choose the first bucket, and then take all leaderships.
            candidates = self.expected;
        }
        comparison.has_majority = 2 * comparison.sharing.len() > candidates;

        let reports = self.reports.values();
        let declining = reports.filter(|report| report.declines_bucket && report.bucket.is_none());
        comparison.is_declined = 2 * declining.count() > self.expected;

        comparison
    }
}

impl Comparison {
    /// Excludes the brokers that cannot use the bucket. A broker whose state is unknown keeps its last one.
    pub fn update_exclusions(&self, excluded: &mut BTreeSet<NodeId>) {
        if self.is_declined || !(self.has_marker || self.has_majority) {
            excluded.clear();
            return;
        }

        excluded.retain(|node| !self.sharing.contains(node));

        // While a cluster moves to a copy of its bucket, both sides must keep serving.
        if self.has_marker {
            excluded.retain(|node| !self.apart.contains(node));
        } else {
            excluded.extend(&self.apart);
        }

        let unable = self.foreign.union(&self.without_bucket);
        if !self.sharing.is_empty() {
            excluded.extend(unable);
        } else if self.unknown.is_empty() {
            // No other broker could do better. During an outage, the others will once it ends.
            for node in unable {
                excluded.remove(node);
            }
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use raftline_services::inquiry::survey::BackupOptions;

    const MARKER: u128 = 7;

    /// Returns the answers of brokers 1, 2 and so on. Each sees these probes, and has a probe itself if it sees its own.
    pub fn answers(seen: &[Option<&[u32]>]) -> Answers {
        let mut answers = Answers {
            expected: seen.len(),
            ..Answers::default()
        };

        for (node, seen) in (1..).zip(seen) {
            let bucket = seen.map(|seen| BucketReport {
                url: format!("/bucket-{node}"),
                backup_options: BackupOptions(<_>::default()),
                is_private: false,
                outcome: Some(SearchOutcome::Seen(Sighting {
                    probe: seen.contains(&node).then(|| node.to_string()),
                    seen: seen.iter().copied().collect(),
                    markers: seen.iter().map(|_| MARKER).collect(),
                    has_data: false,
                })),
            });
            answers.reports.insert(
                NodeId(node),
                Report {
                    bucket,
                    ..Report::default()
                },
            );
        }

        answers
    }

    fn compare(seen: &[Option<&[u32]>], marker: Option<u128>) -> (Comparison, Vec<u32>) {
        let comparison = answers(seen).compare(&Search {
            marker,
            ..Search::default()
        });
        let mut excluded = BTreeSet::new();
        comparison.update_exclusions(&mut excluded);

        (
            comparison,
            excluded.into_iter().map(|node| node.0).collect(),
        )
    }

    #[test]
    fn a_broker_without_the_marker_or_a_bucket_is_excluded_and_blocks_nobody() {
        let (comparison, excluded) = compare(&[Some(&[1]), Some(&[]), None], Some(MARKER));

        assert!(comparison.is_unanimous && comparison.apart.is_empty());
        assert_eq!(excluded, [2, 3]);
    }

    #[test]
    fn a_copy_of_the_bucket_is_told_apart_although_it_has_the_marker_and_the_probes() {
        let (comparison, excluded) = compare(
            &[Some(&[1, 2]), Some(&[1, 2]), Some(&[1, 2, 3])],
            Some(MARKER),
        );

        assert_eq!(comparison.apart, [NodeId(3)].into());
        assert_eq!(excluded, [0; 0]);
    }

    #[test]
    fn the_majority_chooses_the_first_bucket() {
        let (comparison, excluded) = compare(&[Some(&[1]), Some(&[2, 3]), Some(&[2, 3])], None);
        assert!(comparison.has_majority && !comparison.is_unanimous);
        assert_eq!(excluded, [1]);

        let (comparison, excluded) = compare(&[Some(&[1]), Some(&[2])], None);
        assert!(!comparison.has_majority);
        assert_eq!(excluded, [0; 0]);
    }

    #[test]
    fn a_broker_without_a_bucket_stays_excluded_during_an_outage() {
        let mut answers = answers(&[Some(&[1]), None]);
        let first = answers.reports.values_mut().next().unwrap();
        first.bucket.as_mut().unwrap().outcome = Some(SearchOutcome::Unavailable(String::new()));

        let comparison = answers.compare(&Search {
            marker: Some(MARKER),
            ..Search::default()
        });
        let mut excluded = BTreeSet::from([NodeId(2)]);
        comparison.update_exclusions(&mut excluded);

        assert_eq!(excluded, BTreeSet::from([NodeId(2)]));
    }

    #[test]
    fn a_rolling_restart_that_adds_or_drops_the_bucket_excludes_no_majority() {
        let (comparison, excluded) = compare(&[Some(&[1]), None, None], None);
        assert!(!comparison.has_majority);
        assert_eq!(excluded, [0; 0]);

        let (comparison, excluded) = compare(&[Some(&[1, 2]), Some(&[1, 2]), None], None);
        assert!(comparison.has_majority);
        assert_eq!(excluded, [3]);

        let mut answers = answers(&[Some(&[1]), None, None]);
        for report in answers.reports.values_mut().skip(1) {
            report.declines_bucket = true;
        }
        let comparison = answers.compare(&Search {
            marker: Some(MARKER),
            ..Search::default()
        });
        let mut excluded = BTreeSet::from([NodeId(3)]);
        comparison.update_exclusions(&mut excluded);
        assert_eq!(excluded, BTreeSet::new());
    }

    #[test]
    fn nobody_is_excluded_from_an_emptied_bucket() {
        let (comparison, excluded) = compare(&[Some(&[]), Some(&[])], Some(MARKER));

        assert_eq!(comparison.foreign.len(), 2);
        assert_eq!(excluded, [0; 0]);
    }
}
