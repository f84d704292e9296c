//! The health check of a whole cluster, and the findings that compare its brokers.

use super::finding::{Finding, FindingCode, Findings};
use super::state::{ClusterState, NoStatus};
use super::{broker, partitions, wording};
use raftline_proto::api::{Condition, NodeStatusReply};
use std::collections::BTreeMap;

/// The message for a cluster whose brokers have not yet elected their first controller.
pub const NOT_FORMED: &str = "the cluster has not formed yet: start a majority of the brokers";

/// The maximum number of problems listed. The rest are only counted.
const PROBLEMS_LISTED: usize = 50;

/// Checks a cluster, its brokers and its partitions. The time grows about linearly with the number of replicas.
pub fn of_cluster(state: &ClusterState) -> Findings {
    let mut found = Findings::default();
    let is_formed = !state.metadata.cluster_id.is_empty();
    if !is_formed {
        let finding = Finding::problem(FindingCode::NotFormed, NOT_FORMED);
        found.add([finding.hint("Start the other brokers")]);
    }

    if is_formed {
        found.add(unregistered_brokers(state));
    }
    found.add(no_controller(state));
    found.add(few_voters(state));
    found.add(uneven_leaders(state));
    found.add(unfinalized_upgrade(state));
    found.add(missing_kafka_listeners(state));

    for (node, status) in &state.nodes {
        match status {
            Err(cause) => found.add(without_status(*node, cause)),
            Ok(status) => {
                let own = broker::check(status, &format!("broker {node}: "));
                found.add(unreachable_peers(state, status));
                if own.problems.is_empty() && is_formed {
                    found.add(unready(status));
                }

                found.add(own.problems);
                found.add(own.warnings);
                found.add(broker::of_balancer(status));
            }
        }
    }

    found.add(pending_voters(state));
    found.add(partitions::leaderless(state));
    found.add(partitions::out_of_sync(state));
    found.add(partitions::last_copies(state));
    found.add(partitions::behind(state));

    if found.problems.len() > PROBLEMS_LISTED {
        let more = found.problems.len() - PROBLEMS_LISTED;
        found.problems.truncate(PROBLEMS_LISTED);

        let finding = Finding::problem(FindingCode::MoreProblems, format!("and {more} more"));
        found.add([finding
            .hint("Fix the listed problems first")
            .count(more as u64)]);
    }

    found
}

/// Reports the brokers of a new cluster that run but have not registered. They cannot take replicas yet.
fn unregistered_brokers(state: &ClusterState) -> Option<Finding> {
    let brokers = &state.metadata.brokers;
    let is_registered = |node: u32| brokers.iter().any(|broker| broker.node == node);
    let mut peers = state.statuses().flat_map(|(_, status)| &status.peers);

    let message = match peers.find(|peer| peer.alive && !is_registered(peer.node)) {
        Some(peer) => format!(
            "broker {} has not registered with the controller yet",
            peer.node
        ),
        None if brokers.is_empty() => "no broker has registered with the controller yet".to_owned(),
        None => return None,
    };
    Some(Finding::problem(FindingCode::BrokerNotReady, message).hint("Wait a moment"))
}

fn no_controller(state: &ClusterState) -> Option<Finding> {
    state.metadata.coordinator_node.is_none().then(|| {
        let message = "the metadata group has no leader (controller), so topics and settings cannot be changed";
        Finding::problem(FindingCode::NoController, message).step(
            "Start the brokers that are down. If none is down, look below for a broker whose copy of the \
             metadata is offline. Retention and compaction wait meanwhile. A broker that restarts refuses \
             writes, unless it has \
             --stale-metadata-writes true",
        )
    })
}

fn without_status(node: u32, cause: &NoStatus) -> Vec<Finding> {
    let findings = match cause {
        NoStatus::Silent(reason) => {
            let message = format!(
                "broker {node} does not answer: check that it is running and reachable. Cause: {reason}"
            );
            vec![
                Finding::problem(FindingCode::BrokerDown, message)
                    .hint("Start it if it has stopped"),
            ]
        }
        NoStatus::NoAddress(error) => {
            let message = format!(
                "broker {node} was not checked. If it was just added or removed, run the command again. \
                 Looking up its address failed: {error}"
            );
            vec![Finding::problem(FindingCode::BrokerNotChecked, message)]
        }
    };

    findings.into_iter().map(|it| it.broker(node)).collect()
}

/// Reports a broker's own reasons for not being ready for clients.
fn unready(status: &NodeStatusReply) -> Option<Finding> {
    let reasons = &status.health.as_ref()?.not_ready;
    (!reasons.is_empty()).then(|| {
        let message = format!(
            "broker {} is not ready: {}",
            status.node,
            reasons.join("; ")
        );
        Finding::problem(FindingCode::BrokerNotReady, message).broker(status.node)
    })
}

/// Reports the peers that a broker cannot reach. Skips the peers that are already reported as down.
fn unreachable_peers(state: &ClusterState, status: &NodeStatusReply) -> Vec<Finding> {
    let node = status.node;
    let mut findings = Vec::new();

    for peer in &status.peers {
        if peer.alive || peer.node == node || state.is_down(peer.node) {
            continue;
        }

        let mut message = format!(
            "broker {node} cannot reach broker {} at {}",
            peer.node, peer.address
        );
        if !peer.last_error.is_empty() {
            message += &format!(": {}", peer.last_error);
        }

        let mut finding = Finding::problem(FindingCode::PeerUnreachable, message).broker(node);
        finding.subject.peer = Some(peer.node);
        findings.push(finding.hint("Check the network between the two brokers"));
    }

    findings
}

/// Reports brokers that were chosen as voters of the metadata group but are not voting yet. Until they are, the cluster
/// tolerates fewer failures than its voter count suggests.
fn pending_voters(state: &ClusterState) -> Option<Finding> {
    let now = state.voters();
    let wanted = state.voters_wanted();

    wanted.iter().any(|node| !now.contains(node)).then(|| {
        let message = format!(
            "the cluster metadata's Raft voters are changing from brokers {} to brokers {}",
            wording::nodes(&now),
            wording::nodes(&wanted)
        );
        Finding::problem(FindingCode::VotersChanging, message).step(
            "Until the change completes, keep a majority of the old voters and a majority of the new voters \
             running",
        )
    })
}

/// Warns if the metadata group has too few voters to survive the loss of one, although the cluster has enough brokers
/// for more.
fn few_voters(state: &ClusterState) -> Option<Finding> {
    let wanted = state.voters_wanted();
    let brokers = &state.metadata.brokers;
    if !matches!(wanted.len(), 1 | 2) || brokers.len() < 3 {
        return None;
    }

    let cordoned = brokers.iter().filter(|broker| broker.cordoned);
    let cordoned: Vec<u32> = cordoned.map(|broker| broker.node).collect();
    let remedy = if brokers.len() - cordoned.len() < 3 {
        format!(
            "Cordoned brokers cannot become voters, so uncordon {} with `raftline cluster uncordon NODE`",
            wording::brokers(&cordoned)
        )
    } else {
        "To have three voters, run `raftline cluster voters 3`".to_owned()
    };

    let message = format!(
        "the cluster has {} brokers, but only {} can vote on metadata changes. If one voter goes down, topics and \
         settings cannot be changed",
        brokers.len(),
        wording::brokers(&wanted)
    );
    let finding = Finding::warning(FindingCode::FewVoters, message).step(&remedy);
    Some(finding.count(wanted.len() as u64))
}

/// Warns if all brokers support a higher feature level than the cluster uses.
fn unfinalized_upgrade(state: &ClusterState) -> Option<Finding> {
    let levels = state.levels()?;
    let next = levels.next()?;
    let message = format!(
        "the upgrade is not finalized: the cluster is at feature level {}, but all brokers support level {next}",
        levels.now
    );

    Some(Finding::warning(FindingCode::UpgradeNotFinalized, message).step(
        "To enable the newer features, run `raftline cluster upgrade finalize` once you no longer need to roll \
         back",
    ))
}

/// Warns if only some brokers serve Kafka clients. Those clients cannot use the partitions that the others lead.
fn missing_kafka_listeners(state: &ClusterState) -> Option<Finding> {
    let brokers = &state.metadata.brokers;
    let without = brokers.iter().filter(|it| it.kafka_address.is_none());
    let without: Vec<String> = without.map(|it| format!("broker {}", it.node)).collect();

    (!without.is_empty() && without.len() < brokers.len()).then(|| {
        let message = format!(
            "there is no Kafka listener on {}, so Kafka clients cannot use the partitions whose leader is there",
            without.join(", ")
        );
        Finding::warning(FindingCode::KafkaListenerMissing, message)
            .step("Start every broker with --kafka")
            .count(without.len() as u64)
    })
}

/// Warns if leaders are spread unevenly over the responding brokers.
fn uneven_leaders(state: &ClusterState) -> Option<Finding> {
    // Different priorities mean that the imbalance is intended.
    let mut pairs = state.metadata.brokers.windows(2);
    if pairs.any(|pair| pair[0].leader_priority != pair[1].leader_priority) {
        return None;
    }

    let is_fit = |it: &Condition| !it.disk_full && !it.disk_slow && it.stuck_shards.is_empty();
    let mut led: BTreeMap<u32, usize> = BTreeMap::new();
    for (node, status) in state.statuses() {
        if status.condition.as_ref().is_none_or(is_fit) {
            // A partition with one replica has no other possible leader.
            let leaders = status.replicas.iter().filter(|it| it.role == "leader");
            let movable = leaders.filter(|it| it.group != 0 && it.voters.len() > 1);
            led.insert(node, movable.count());
        }
    }

    let total: usize = led.values().sum();
    let (&busiest, &most) = led.iter().max_by_key(|(_, count)| **count)?;
    let least = *led.values().min()?;
    let fair = total / led.len();

    let finding = if led.len() > 1 && total >= led.len() && most == total {
        let message = format!(
            "broker {busiest} leads all {total} replicated partitions, and the other brokers lead none"
        );
        let finding = Finding::warning(FindingCode::UnevenLeaders, message);
        finding.broker(busiest).count(total as u64)
    } else if most - least > (fair / 2).max(2) {
        let counts: Vec<String> = led
            .iter()
            .map(|(node, count)| format!("broker {node} leads {count}"))
            .collect();
        let message = format!("partition leaders are uneven: {}", counts.join(", "));
        Finding::warning(FindingCode::UnevenLeaders, message)
    } else {
        return None;
    };

    Some(finding.step(&rebalancing_advice(state)))
}

fn rebalancing_advice(state: &ClusterState) -> String {
    let partitions = state.metadata.topics.iter().flat_map(|it| &it.partitions);
    match partitions.filter(|partition| partition.pinned).count() {
        0 => "By default, the cluster rebalances leaders once the brokers have been healthy for 30 s. If it \
            does not, check the broker option --preferred-leader-after-ms"
            .to_owned(),
        pinned => format!(
            "Automatic rebalancing skips {pinned} partition(s) whose replicas were assigned by hand. To allow \
             rebalancing of such a partition, run `raftline partition move TOPIC/PARTITION --unpinned`. \
             `raftline partition list --pinned` lists them"
        ),
    }
}
