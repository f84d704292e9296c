//! The findings about partitions: missing leaders, replicas that are not in sync, and lag.

use super::backlog::{Backlogs, backlog_suffix};
use super::broker::name;
use super::finding::{Finding, FindingCode};
use super::state::ClusterState;
use super::wording::{self, abbreviate};
use raftline_collections::{CollectOrdered, Order};
use raftline_proto::api::PartitionInfo;
use raftline_shard::controller::internal_topics::is_internal;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fmt;

/// The number of log entries by which a replica may lag before that is a health problem. Some lag is normal under load,
/// because entries are always in flight. A smaller lag is still reported if it lasts ten seconds, because the leader
/// then marks the replica as out of sync.
const LAG_ENTRIES: u64 = 1000;

const EXPLAIN_ADVICE: &str = "See `raftline explain partition TOPIC/PARTITION`";

/// A topic's name and a partition's index.
#[derive(Clone, Copy)]
struct Place<'a>(&'a str, u32);

/// Reports the leaderless partitions. Partitions with the same set of replicas share one line.
pub(super) fn leaderless(state: &ClusterState) -> Vec<Finding> {
    // The brokers' statuses are newer than the metadata, and a leader knows of its election before the others do.
    let leaders = state.replicas().filter(|replica| replica.role == "leader");
    let led_groups: BTreeSet<u64> = leaders.map(|replica| replica.group).collect_set();

    let mut elected = Vec::new();
    let mut among: BTreeMap<_, Vec<Place<'_>>> = BTreeMap::new();
    for (place, partition) in partitions(state).filter(|(_, it)| it.leader_node.is_none()) {
        if led_groups.contains(&partition.group) {
            elected.push(place);
            continue;
        }

        let mut replicas = partition.replicas.clone();
        replicas.order();
        let key = (replicas, &partition.witnesses);
        among.entry(key).or_default().push(place);
    }

    let mut findings = Vec::new();
    for ((replicas, witnesses), places) in among {
        let has = if places.len() == 1 { "has" } else { "have" };
        let mut message = format!(
            "{} {has} no leader: a majority of brokers {} has to be up, with their replicas online",
            abbreviate(&places),
            wording::nodes(&replicas)
        );
        if !witnesses.is_empty() {
            message += &format!(
                ". The witness on {} only votes, so the broker with the newest records must be part of that majority",
                wording::brokers(witnesses)
            );
        }

        let advice = election_advice(state, &replicas);
        findings.push(problem_of(&places, FindingCode::NoLeader, message).step(&advice));
    }

    if !elected.is_empty() {
        let names = abbreviate(&elected);
        let message = format!("the new leader of {names} has not been announced yet");
        let finding = problem_of(&elected, FindingCode::NoLeader, message);
        findings.push(finding.step("Run the command again in a few seconds"));
    }

    findings
}

/// Reports the out-of-sync replicas, with one line per node. Offline replicas have their own findings.
pub(super) fn out_of_sync(state: &ClusterState) -> Vec<Finding> {
    let mut offline = HashSet::new();
    for (node, status) in state.statuses() {
        let failed = status.replicas.iter().filter(|it| !it.failure.is_empty());
        offline.extend(failed.map(|replica| (node, replica.group)));
    }

    let mut lacking: BTreeMap<u32, Vec<Place<'_>>> = BTreeMap::new();
    for (place, partition) in partitions(state) {
        for node in &partition.replicas {
            if !partition.in_sync.contains(node) && !offline.contains(&(*node, partition.group)) {
                lacking.entry(*node).or_default().push(place);
            }
        }
    }

    let backlogs = Backlogs::of(state);
    let mut findings = Vec::new();
    for (node, places) in lacking {
        let names = abbreviate(&places);
        let finding = if state.nodes.contains_key(&node) {
            let backlog = backlog_suffix(backlogs.of_node(node));
            let message = format!("broker {node} is not in sync in {names}{backlog}");
            problem_of(&places, FindingCode::OutOfSync, message).hint(EXPLAIN_ADVICE)
        } else {
            let message =
                format!("broker {node} has lost its data, including its replicas of {names}");
            problem_of(&places, FindingCode::BrokerDataLost, message).step(&format!(
                "To rebuild them, start broker {node} with an empty data directory and --join HOST:PORT. If that \
                 broker will not return, move its replicas to a spare broker (raftline cluster drain {node})"
            ))
        };
        findings.push(finding.broker(node));
    }

    findings
}

/// Reports partitions whose records are on only one in-sync replica, because the other is a witness, which stores none.
pub(super) fn last_copies(state: &ClusterState) -> Option<Finding> {
    let mut places = Vec::new();
    for (place, partition) in partitions(state) {
        let in_sync = partition.in_sync.iter();
        let witnesses = in_sync
            .filter(|node| partition.witnesses.contains(node))
            .count();
        if witnesses > 0 && partition.in_sync.len() == witnesses + 1 {
            places.push(place);
        }
    }

    (!places.is_empty()).then(|| {
        let message = format!(
            "only one broker stores the new records of {}, so one more failure loses data. The other in-sync \
             replica is a witness, which stores no records",
            abbreviate(&places)
        );
        problem_of(&places, FindingCode::LastCopy, message)
            .step("Start or repair the brokers whose replicas are listed above")
    })
}

/// Reports replicas that are far behind their leader's commit index. It uses the last index that each replica reports
/// itself, because the leader's record of a follower's progress may be wrong.
pub(super) fn behind(state: &ClusterState) -> Vec<Finding> {
    let mut committed: HashMap<u64, u64> = HashMap::new();
    for leader in state.replicas().filter(|replica| replica.role == "leader") {
        let known = committed.entry(leader.group).or_default();
        *known = leader.commit_index.max(*known);
    }

    let mut problems = Vec::new();
    for (node, status) in state.statuses() {
        for replica in &status.replicas {
            // Replicas in these roles report no log indexes, and a replica in term 0 has only just started.
            let has_indexes = !matches!(replica.role.as_str(), "stuck" | "opening" | "busy");
            let is_open = replica.failure.is_empty() && has_indexes && replica.term > 0;

            let committed = committed.get(&replica.group).copied().unwrap_or(0);
            let lag = committed.saturating_sub(replica.last_index);
            if is_open && lag > LAG_ENTRIES {
                let name = name(replica);
                let message =
                    format!("broker {node} is {lag} log entries behind the leader of {name}");
                let finding =
                    Finding::problem(FindingCode::ReplicaBehind, message).hint(EXPLAIN_ADVICE);
                problems.push(finding.broker(node).replica(replica).count(lag));
            }
        }
    }

    problems
}

fn election_advice(state: &ClusterState, replicas: &[u32]) -> String {
    let mut down = replicas.to_vec();
    down.retain(|node| state.is_down(*node));
    let start = match down.len() {
        0 => String::new(),
        1 => format!("Start {}, which is down. ", wording::brokers(&down)),
        _ => format!("Start {}, which are down. ", wording::brokers(&down)),
    };

    let recovery = match state.metadata.coordinator_node {
        Some(_) => "`raftline partition recover`",
        None => "`raftline cluster recover`, and then `raftline partition recover`",
    };
    format!("{start}If too many replicas are permanently lost, see {recovery}")
}

/// Creates a problem that counts the affected partitions, and names the partition if there is only one.
fn problem_of(places: &[Place<'_>], code: FindingCode, message: String) -> Finding {
    let finding = Finding::problem(code, message).count(places.len() as u64);
    match places {
        [Place(topic, partition)] => finding.partition(topic, *partition),
        _ => finding,
    }
}

fn partitions(state: &ClusterState) -> impl Iterator<Item = (Place<'_>, &PartitionInfo)> {
    // A message names only the first few, and users look for their own topics.
    let topics = |internal| {
        state
            .metadata
            .topics
            .iter()
            .filter(move |topic| is_internal(&topic.name) == internal)
    };

    topics(false).chain(topics(true)).flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(move |it| (Place(&topic.name, it.partition), it))
    })
}

impl fmt::Display for Place<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.0, self.1)
    }
}
