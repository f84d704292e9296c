//! The console's overview of all brokers. It is computed on demand and shared by all viewers.

use super::answer_cache::RecentAnswers;
use super::{Inspection, metadata};
use crate::blocking::spawn_blocking;
use crate::findings::{
    self, ClusterState, Finding, FindingCode, Findings, NoStatus, Severity, messages, wording,
};
use crate::limits::{SHARED_AGE_MAX, VERDICT_AGE_MAX};
use crate::operations::cluster::NodeStatus;
use crate::table::{self, Operation as _};
use crate::{Admin, OperationError};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join, join_all};
use raftline_collections::Order;
use raftline_proto::api::{MetadataReply, NodeStatusReply, NodeStatusRequest};
use raftline_proto::ids::NodeId;
use raftline_proto::time::Monotonic;
use raftline_services::broker::Broker;
use raftline_services::broker_liveness::PARTITIONS_AT_ONCE;
use raftline_services::inquiry::documents::{
    BrokerOverview, BrokerReport, ClusterOverview, OverviewFinding,
};
use raftline_services::inquiry::{Inquiry, InquiryError, json_text};
use raftline_services::request::RequestContext;
use raftline_shard::image::TopicImage;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

/// The time by which each partition extends the use of one overview, because every broker describes all its replicas.
const AGE_PER_PARTITION: Duration = Duration::from_micros(200);

/// How long the overview waits for a broker's status.
const STATUS_WAIT: Duration = Duration::from_secs(5);

type Statuses = BTreeMap<u32, Result<NodeStatusReply, NoStatus>>;
type Reports = BTreeMap<NodeId, Result<BrokerReport, InquiryError>>;

#[derive(Default)]
pub(crate) struct OverviewCache {
    /// The overview for each set of live peers, so that a broker's failure shows at once.
    last: RecentAnswers<BTreeSet<NodeId>, String>,
    verdict: parking_lot::Mutex<StopVerdict>,
}

/// The cached reasons why this broker is not safe to stop, with the time and the count of `NodeView` changes at which
/// they were computed.
#[derive(Default)]
struct StopVerdict {
    found: Option<(Vec<String>, u64, Monotonic)>,
    is_being_renewed: bool,
}

/// The number of partitions that are leaderless or under-replicated.
#[derive(Default)]
pub struct PartitionCounts {
    pub leaderless: usize,
    pub under_replicated: usize,
}

impl Admin {
    /// Returns the overview as JSON. All viewers share it for about a second, or longer in a cluster with many
    /// partitions. The caller checks that the client may describe the cluster.
    pub fn overview<'a>(&'a self, client: &'a Arc<RequestContext>) -> BoxFuture<'a, String> {
        Box::pin(async move {
            let view = &self.broker.view;
            let partitions = u32::try_from(view.image().topics.partition_count());
            let age_max = SHARED_AGE_MAX + AGE_PER_PARTITION * partitions.unwrap_or(u32::MAX);

            let now = self.broker.clock.monotonic();
            let build = Box::pin(self.build_overview(client));
            let cache = &self.inspection.survey.last;
            Arc::unwrap_or_clone(cache.get_within(age_max, now, view.alive(), build).await)
        })
    }

    async fn build_overview(&self, client: &Arc<RequestContext>) -> String {
        let broker = Arc::clone(&self.broker);
        let nodes: Vec<NodeId> = broker.view.image().brokers.keys().copied().collect();

        let mut requests = Vec::new();
        for node in &nodes {
            requests.push(self.status_of(*node, client));
        }

        let reports = broker
            .forwarder
            .inquire_all::<BrokerReport>(nodes.clone(), &Inquiry::Broker);
        let (reports, answers) = join(reports, join_all(requests)).await;

        let mut statuses = Statuses::new();
        for (node, answer) in nodes.into_iter().zip(answers) {
            let status = answer.map_err(|error| NoStatus::Silent(error.to_string()));
            statuses.insert(node.0, status);
        }

        // Checking every partition would delay the requests on a network thread.
        let check = move || json_text(&overview(&broker, statuses, reports));
        match spawn_blocking(check).await {
            Ok(overview) => overview,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is shutting down, and will drop this task too.
            Err(_) => std::future::pending().await,
        }
    }

    async fn status_of(
        &self,
        node: NodeId,
        client: &Arc<RequestContext>,
    ) -> Result<NodeStatusReply, OperationError> {
        let silent = |cause: &str| OperationError::Unavailable(cause.to_owned());
        let request = NodeStatus(NodeStatusRequest {
            groups: Vec::new(),
            without_safe_to_stop: true,
        });

        let answer = self.run_on(node, client, request.row(), request.encode());
        match tokio::time::timeout(STATUS_WAIT, answer).await {
            Ok(Ok(reply)) => table::decode(reply.message),
            _ if !self.broker.liveness.snapshot().is_up(node) => {
                Err(silent("it sends no heartbeats"))
            }
            Ok(Err(error)) => Err(error),
            Err(_) => Err(silent("timed out")),
        }
    }
}

impl Inspection {
    /// Counts leaderless and under-replicated partitions, and yields to other tasks after every few hundred partitions.
    /// `seen` carries the number of visited partitions from one call to the next, so that many short calls also yield.
    pub async fn count_partitions(
        &self,
        topics: &[&Arc<TopicImage>],
        seen: &mut usize,
    ) -> PartitionCounts {
        let liveness = self.broker.liveness.snapshot();
        let mut counts = PartitionCounts::default();
        for topic in topics {
            for record in &topic.partitions {
                let (leader, in_sync) = self.broker.liveness.leader_and_in_sync(&liveness, record);
                counts.under_replicated +=
                    usize::from(in_sync.len() < record.replicas.len() + record.awaited().count());
                counts.leaderless += usize::from(leader.is_none());
                *seen += 1;

                if seen.is_multiple_of(PARTITIONS_AT_ONCE) {
                    tokio::task::yield_now().await;
                }
            }
        }

        counts
    }

    /// Summarises this broker.
    pub(super) fn own_report(self: &Arc<Self>) -> BrokerReport {
        let status = self.health.quick_status();
        let mut found = findings::of_broker(&status);
        found.warnings.extend(findings::of_balancer(&status));

        let mut problems = self.health.not_ready();
        problems.extend(messages(&found.problems));

        let [_, received_bytes, _, sent_bytes] = self.broker.partitions.traffic.total();
        BrokerReport {
            version: status.version,
            uptime_ms: status.uptime_ms,
            disk_free_bytes: status.disk_free_bytes,
            received_bytes,
            sent_bytes,
            problems,
            warnings: messages(&found.warnings),
            not_safe_to_stop: self.stop_verdict(self.broker.clock.monotonic()),
        }
    }

    /// Returns the cached reasons why this broker is not safe to stop, and refreshes them in the background. Returns
    /// `None` if the cached result predates the cluster's last change.
    fn stop_verdict(self: &Arc<Self>, now: Monotonic) -> Option<Vec<String>> {
        let mut verdict = self.survey.verdict.lock();
        let changes = self.broker.view.change_count();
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

fn overview(broker: &Broker, nodes: Statuses, mut reports: Reports) -> ClusterOverview {
    let metadata = describe_cluster(broker);
    let state = ClusterState { metadata, nodes };
    let Findings { problems, warnings } = findings::of_cluster(&state);

    let sentence = headline(&problems);
    let details = problems.iter().chain(&warnings).map(with_subject).collect();
    let problems = messages(&problems);

    let mut led: HashMap<Option<u32>, usize> = HashMap::new();
    for partition in state.metadata.topics.iter().flat_map(|it| &it.partitions) {
        *led.entry(partition.leader_node).or_default() += 1;
    }

    let image = broker.view.image();
    let mut brokers = Vec::new();
    for info in state.metadata.brokers {
        brokers.push(BrokerOverview {
            node: info.node,
            address: info.grpc_address,
            up: info.alive,
            report: reports.remove(&NodeId(info.node)).and_then(Result::ok),
            leads: led.get(&Some(info.node)).copied().unwrap_or(0),
            replicas: image.topics.replicas_on(NodeId(info.node)),
            kafka: info.kafka_listeners,
            rack: info.rack,
            cordoned: info.cordoned,
            drained: image.balancer.drained.contains(&NodeId(info.node)),
            leader_priority: info.leader_priority.unwrap_or_default(),
        });
    }

    ClusterOverview {
        healthy: problems.is_empty(),
        sentence,
        problems,
        warnings: messages(&warnings),
        findings: details,
        brokers,
        coordinator: state.metadata.coordinator_node,
        topics: state.metadata.topics.len(),
        partitions: led.values().sum(),
    }
}

fn with_subject(finding: &Finding) -> OverviewFinding {
    OverviewFinding {
        code: json_text(&finding.code).trim_matches('"').to_owned(),
        is_problem: finding.severity == Severity::Problem,
        message: finding.message.clone(),
        broker: finding.subject.broker,
        topic: finding.subject.topic.clone(),
        link: finding.subject.link.clone(),
    }
}

/// Names the brokers that are down, which usually explains the other problems. The page lists all of them below.
fn headline(problems: &[Finding]) -> String {
    if problems.is_empty() {
        return "Healthy: every broker is up, and every partition has a leader and all its replicas.".to_owned();
    }

    let down: Vec<u32> = problems
        .iter()
        .filter(|problem| problem.code == FindingCode::BrokerDown)
        .filter_map(|problem| problem.subject.broker)
        .collect();

    match down.len() {
        0 if problems.len() == 1 => "Not healthy: there is one problem.".to_owned(),
        0 => "Not healthy: there are several problems.".to_owned(),
        1 => format!("Not healthy: {} is down.", wording::brokers(&down)),
        _ => format!("Not healthy: {} are down.", wording::brokers(&down)),
    }
}

/// Describes all topics as the CLI sees them: sorted by name, and without the leaders that are down.
fn describe_cluster(broker: &Broker) -> MetadataReply {
    let liveness = broker.liveness.snapshot();
    let image = broker.view.image();
    let mut topics = Vec::new();

    for topic in image.topics.iter() {
        let mut info = metadata::topic(broker, topic);
        for partition in &mut info.partitions {
            partition
                .leader_node
                .take_if(|node| !liveness.is_up(NodeId(*node)));
        }
        topics.push(info);
    }

    topics.order_by(|left, right| left.name.cmp(&right.name));
    metadata::cluster(broker, topics)
}
