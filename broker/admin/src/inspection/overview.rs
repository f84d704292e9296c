//! The console's overview of all brokers. It is computed on demand and shared by all viewers.

use super::Inspection;
use super::answer_cache::RecentAnswers;
use crate::limits::VERDICT_AGE_MAX;
use futures_util::FutureExt as _;
use raftline_engine::view::TROUBLE_KEPT;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::Monotonic;
use raftline_services::broker_liveness::PARTITIONS_AT_ONCE;
use raftline_services::host;
use raftline_services::inquiry::InquiryError;
use raftline_services::inquiry::documents::{BrokerOverview, BrokerReport, ClusterOverview};
use raftline_services::inquiry::{Inquiry, json_text};
use raftline_shard::controller::broker_configs::{is_cordoned, leader_priority};
use raftline_shard::image::TopicImage;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct OverviewCache {
    last: RecentAnswers<(), String>,
    verdict: parking_lot::Mutex<StopVerdict>,
}

/// The cached reasons why this broker is not safe to stop, with the time and the count of `NodeView` changes at which
/// they were computed.
#[derive(Default)]
struct StopVerdict {
    found: Option<(Vec<String>, u64, Monotonic)>,
    is_being_renewed: bool,
}

/// The number of partitions that are leaderless, under-replicated, and led by each broker.
#[derive(Default)]
pub struct PartitionCounts {
    pub leaderless: usize,
    pub under_replicated: usize,
    led: BTreeMap<NodeId, usize>,
}

impl Inspection {
    /// Returns the overview as JSON, less than a second old.
    pub async fn overview(self: &Arc<Self>) -> String {
        let survey = Box::pin(async { json_text(&self.build_overview().await) });
        Arc::unwrap_or_clone(
            self.survey
                .last
                .get(self.clock.monotonic(), (), survey)
                .await,
        )
    }

    /// Counts leaderless and under-replicated partitions, and yields to other tasks after every few hundred partitions.
    /// `seen` carries the number of visited partitions from one call to the next, so that many short calls also yield.
    pub async fn count_partitions(
        &self,
        topics: &[&Arc<TopicImage>],
        seen: &mut usize,
    ) -> PartitionCounts {
        let outlook = self.liveness.snapshot();
        let mut counts = PartitionCounts::default();
        for topic in topics {
            for record in &topic.partitions {
                let (leader, in_sync) = self.liveness.leader_and_in_sync(&outlook, record);
                counts.under_replicated +=
                    usize::from(in_sync.len() < record.replicas.len() + record.awaited().count());
                *leader.map_or(&mut counts.leaderless, |leader| {
                    counts.led.entry(leader).or_default()
                }) += 1;
                *seen += 1;

                if seen.is_multiple_of(PARTITIONS_AT_ONCE) {
                    tokio::task::yield_now().await;
                }
            }
        }

        counts
    }

    async fn build_overview(self: &Arc<Self>) -> ClusterOverview {
        let image = self.view.image();
        let nodes: Vec<NodeId> = image.brokers.keys().copied().collect();
        let reports = self
            .forwarder
            .inquire_all::<BrokerReport>(nodes, &Inquiry::Broker)
            .await;
        let counts = self
            .count_partitions(&image.topics.iter().collect::<Vec<_>>(), &mut 0)
            .await;
        let outlook = self.liveness.snapshot();
        let mut brokers = Vec::new();
        let mut warnings = Vec::new();
        let mut problems = if reports.is_empty() {
            self.health.not_ready()
        } else {
            Vec::new()
        };

        for (node, report) in reports {
            match &report {
                _ if !outlook.is_up(node) => problems.insert(0, format!("broker {node} is down")),
                Err(InquiryError::Unsupported) => warnings.push(format!(
                    "the status of broker {node} cannot be shown, because it runs a different version of \
                     Raftline than the broker that serves this page. This is normal during an upgrade"
                )),
                Err(why) => {
                    warnings.push(format!(
                        "broker {node} sends heartbeats, but did not report its status: {why}. If this \
                         persists, check that broker's log and load"
                    ));
                }
                Ok(report) => {
                    let named = |line: &String| format!("broker {node}: {line}");
                    problems.extend(report.problems.iter().map(named));
                    warnings.extend(report.warnings.iter().map(named));
                }
            }

            brokers.push(BrokerOverview {
                node: node.0,
                address: image.brokers[&node].grpc_address.clone(),
                up: outlook.is_up(node),
                report: report.ok(),
                leads: counts.led.get(&node).copied().unwrap_or(0),
                replicas: image.topics.replicas_on(node),
                kafka: image.brokers[&node].kafka.clone(),
                rack: image.rack(node).map(str::to_owned),
                cordoned: is_cordoned(&image, node),
                leader_priority: leader_priority(&image, node),
            });
        }

        let partitions = image.topics.partition_count();
        for (count, what) in [
            (counts.leaderless, "have no leader"),
            (counts.under_replicated, "have an out-of-sync replica"),
        ] {
            problems
                .extend((count > 0).then(|| format!("{count} of {partitions} partitions {what}")));
        }

        let sentence = match problems.len() {
            0 => "Healthy: every broker is up, and every partition has a leader and all its replicas."
                .to_owned(),
            count => format!("Not healthy: {}.", problems[..count.min(2)].join("; ")),
        };
        let coordinator = self
            .view
            .leader(GroupId::COORDINATOR)
            .and_then(|known| known.leader)
            .map(NodeId::get);

        ClusterOverview {
            healthy: problems.is_empty(),
            sentence,
            problems,
            warnings,
            brokers,
            coordinator,
            topics: image.topics.len(),
            partitions,
        }
    }

    pub(super) fn own_report(self: &Arc<Self>) -> BrokerReport {
        let now = self.clock.monotonic();
        let disk = host::disk(self.identity.directory());
        let troubles = [
            (
                disk.free_bytes < self.reserve_bytes + self.reserve_bytes / 2,
                "its disk is nearly full, so it rejects new records or will soon do so",
            ),
            (
                self.view.condition(self.identity.node()).slow,
                "its disk is slow: fsync has taken longer than normal for several seconds. Check the disk's \
                 load and health",
            ),
            (
                !self.view.closed().is_empty(),
                "some of its replicas are offline after a storage error. Run `raftline cluster health` to \
                 list them, and check the disk",
            ),
            (
                self.view.is_clock_doubted(),
                "its clock jumped or differs from the other brokers' clocks, so time-based retention is \
                 paused. Correct the clock, and if retention stays paused, run `raftline cluster \
                 trust-clock`",
            ),
            (
                self.view.alarms().count > 0,
                "it detected a bug or corrupt data. Look for errors in its log, and report them with \
                 `raftline debug bundle`",
            ),
            (
                self.view.was_short_of_descriptors(now, TROUBLE_KEPT),
                "it ran out of file descriptors",
            ),
            (
                self.health.has_refused_connections(),
                "it refused connections because it reached its connection limit (--max-connections)",
            ),
        ];

        let mut problems = self.health.not_ready();
        problems.extend(self.health.machine_messages());
        problems.extend(
            troubles
                .into_iter()
                .filter(|(is_so, _)| *is_so)
                .map(|(_, what)| what.to_owned()),
        );

        let mut warnings = self.health.warnings();
        warnings.extend(self.health.link_messages());
        warnings.extend(self.health.bucket_messages());
        warnings.extend(self.health.balancer_messages());
        warnings.extend(
            self.view
                .slow_sync(now, TROUBLE_KEPT)
                .map(|_| "an fsync in the last minute took over a second".to_owned()),
        );

        let [_, received_bytes, _, sent_bytes] = self.partitions.traffic.total();
        BrokerReport {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_ms: now.0 / 1000,
            disk_free_bytes: disk.free_bytes,
            received_bytes,
            sent_bytes,
            problems,
            warnings,
            not_safe_to_stop: self.stop_verdict(now),
        }
    }

    /// Returns the cached reasons why this broker is not safe to stop, and refreshes them in the background. Returns
    /// `None` if the cached result predates the cluster's last change.
    fn stop_verdict(self: &Arc<Self>, now: Monotonic) -> Option<Vec<String>> {
        let mut verdict = self.survey.verdict.lock();
        let changes = self.view.change_count();
        let found = verdict
            .found
            .clone()
            .filter(|(_, by, at)| *by == changes && now.since(*at) < VERDICT_AGE_MAX);

        // A reason can disappear without a change of the view, so a negative result is refreshed sooner.
        let is_fresh = found.as_ref().is_some_and(|(reasons, _, at)| {
            now.since(*at) < VERDICT_AGE_MAX.mul_f64(if reasons.is_empty() { 0.9 } else { 0.2 })
        });

        if !is_fresh && !std::mem::replace(&mut verdict.is_being_renewed, true) {
            let inspection = Arc::clone(self);
            tokio::spawn(
                async move {
                    let found = Some((inspection.health.not_safe_to_stop().await, changes, now));
                    *inspection.survey.verdict.lock() = StopVerdict {
                        found,
                        is_being_renewed: false,
                    };
                }
                .boxed(),
            );
        }

        found.map(|(reasons, ..)| reasons)
    }
}
