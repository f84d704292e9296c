//! The cluster's feature level, which determines the formats that brokers may write. It can be raised once all brokers
//! support the new level. It is never lowered, because data written since would be unreadable.

use super::situation::{Plan, Situation};
use crate::limits::{FEATURE_LEVEL_MAX, FEATURE_LEVEL_MIN};
use crate::types::Condition;
use crate::types::{ControllerError, ControllerReply};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use raftline_proto::ids::NodeId;
use raftline_proto::metadata::MetadataRecord;

/// Returns a new cluster's feature level: the highest that all live brokers support.
#[must_use]
pub fn initial_level(alive: &BTreeSet<NodeId>, conditions: &BTreeMap<NodeId, Condition>) -> u32 {
    let known = alive
        .iter()
        .filter_map(|node| conditions.get(node))
        .map(|condition| condition.feature_level_max);
    known
        .min()
        .unwrap_or(FEATURE_LEVEL_MAX)
        .clamp(FEATURE_LEVEL_MIN, FEATURE_LEVEL_MAX)
}

/// Plans raising the cluster's feature level to `asked`. Zero means the highest level that all brokers support.
pub(super) fn raise(situation: Situation<'_>, asked: u32) -> Plan {
    let Situation {
        image,
        alive,
        conditions,
        ..
    } = situation;
    let is_heard = |node: &NodeId| alive.contains(node) && conditions.contains_key(node);
    let silent: Vec<String> = image
        .brokers
        .keys()
        .filter(|node| !is_heard(node))
        .map(|node| format!("{node}"))
        .collect();

    let now = image.feature_level;
    if asked == now && asked != 0 {
        return Ok((Vec::new(), ControllerReply::FeatureLevel(now)));
    }

    if !silent.is_empty() {
        let why = format!(
            "broker {} does not answer, so its supported feature level is unknown. Start it, then try again",
            silent.join(", ")
        );
        return Err(cannot_change(&why));
    }

    // A restarted broker counts as up before its first heartbeat. Until then, its level is that of the old process.
    let is_restarting = |node: &NodeId| {
        conditions
            .get(node)
            .is_some_and(|it| it.stopping || it.is_outdated)
    };
    if image.brokers.keys().any(is_restarting) {
        return Err(ControllerError::Busy);
    }

    let known = |node: &NodeId| conditions[node].feature_level_max;
    let newest = image
        .brokers
        .keys()
        .map(known)
        .min()
        .unwrap_or(FEATURE_LEVEL_MAX)
        .min(FEATURE_LEVEL_MAX);
    let level = if asked == 0 { newest.max(now) } else { asked };
    if level < now {
        let why = format!(
            "the cluster is at feature level {now} and cannot be downgraded, because brokers that support \
             only level {level} could not read its data"
        );
        return Err(cannot_change(&why));
    }

    if level > newest {
        let behind = image.brokers.keys().filter(|node| known(node) < level);
        let behind: Vec<String> = behind.map(|node| format!("{node}")).collect();
        let who = if behind.is_empty() {
            "the controller".into()
        } else {
            format!("broker {}", behind.join(", "))
        };
        let why = format!(
            "the highest feature level supported by {who} is {newest}. Upgrade raftlined there, then try \
             again"
        );

        return Err(cannot_change(&why));
    }

    let records = if level == now {
        Vec::new()
    } else {
        vec![MetadataRecord::FeatureLevel { level }]
    };
    Ok((records, ControllerReply::FeatureLevel(level)))
}

fn cannot_change(why: &str) -> ControllerError {
    let why = format!("the cluster's feature level cannot be changed: {why}");
    ControllerError::InvalidFeatureLevel { why }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::TopicDefaults;
    use crate::controller::apply::apply;
    use crate::controller::situation::Quorum;
    use crate::image::MetadataImage;
    use raftline_proto::ids::{ClusterId, Incarnation};
    use raftline_proto::metadata::BrokerRecord;

    /// Tries to raise a cluster's feature level from `now` to `level`. `known` holds each broker's highest supported
    /// level, or `None` for a broker that is down.
    fn asked(now: u32, known: &[Option<u32>], level: u32) -> Result<(bool, u32), String> {
        asked_while_stopping(None, now, known, level)
    }

    fn asked_while_stopping(
        stopping: Option<NodeId>,
        now: u32,
        known: &[Option<u32>],
        level: u32,
    ) -> Result<(bool, u32), String> {
        let mut image = MetadataImage::default();
        let cluster = MetadataRecord::Cluster {
            id: ClusterId(1),
            name: "c".into(),
            feature_level: now,
        };
        apply(&mut image, &cluster).expect("applies");

        let mut alive = BTreeSet::new();
        let mut conditions = BTreeMap::new();
        for (node, known) in (1..).map(NodeId).zip(known) {
            let broker = BrokerRecord {
                node,
                incarnation: Incarnation(1),
                grpc_address: String::new(),
                rack: None,
                machines: [].into(),
                kafka: BTreeMap::new(),
            };
            apply(&mut image, &MetadataRecord::Broker(broker)).expect("applies");

            if let Some(feature_level_max) = *known {
                alive.insert(node);
                conditions.insert(
                    node,
                    Condition {
                        feature_level_max,
                        stopping: stopping == Some(node),
                        ..Condition::default()
                    },
                );
            }
        }

        let defaults = TopicDefaults::default();
        let quorum = Quorum::default();
        let situation = Situation {
            image: &image,
            alive: &alive,
            conditions: &conditions,
            defaults,
            quorum,
        };

        match raise(situation, level) {
            Ok((records, ControllerReply::FeatureLevel(level))) => {
                for record in &records {
                    apply(&mut image, record).expect("applies");
                }
                assert_eq!(image.feature_level, level);
                Ok((!records.is_empty(), level))
            }
            Err(refused) => Err(format!("{refused}")),
            Ok(other) => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_level_is_raised_only_if_all_brokers_support_it() {
        for level in [0, 18] {
            let known = [Some(18), Some(18), Some(19)];
            assert_eq!(asked(17, &known, level), Ok((true, 18)));
            assert_eq!(asked(18, &known, level), Ok((false, 18)));
        }

        let mixed = [Some(18), Some(17), Some(17)];
        assert_eq!(asked(17, &mixed, 0), Ok((false, 17)));

        let refused = asked(17, &mixed, 18).unwrap_err();
        assert!(
            refused.contains("supported by broker 2, 3 is 17"),
            "{refused}"
        );

        let refused = asked(17, &[Some(18), None], 0).unwrap_err();
        assert!(
            refused.contains("broker 2 does not answer, so its supported feature level is unknown"),
            "{refused}"
        );

        let refused = asked(17, &[Some(FEATURE_LEVEL_MAX + 1)], FEATURE_LEVEL_MAX + 1).unwrap_err();
        let newest = format!("supported by the controller is {FEATURE_LEVEL_MAX}");
        assert!(refused.contains(&newest), "{refused}");
        assert!(
            asked(18, &[Some(18)], 17)
                .unwrap_err()
                .contains("the cluster is at feature level 18")
        );
    }

    #[test]
    fn the_level_of_a_stopping_process_decides_nothing() {
        for old_level in [17, 18] {
            let known = [Some(18), Some(18), Some(old_level)];

            assert_eq!(
                asked_while_stopping(Some(NodeId(3)), 17, &known, 0),
                Err(format!("{}", ControllerError::Busy))
            );
        }
    }

    #[test]
    fn a_new_cluster_starts_at_the_highest_level_that_all_live_brokers_support() {
        let level = |known: &[(u32, u32)]| {
            let of = |(node, feature_level_max): &(u32, u32)| {
                (
                    NodeId(*node),
                    Condition {
                        feature_level_max: *feature_level_max,
                        ..Condition::default()
                    },
                )
            };

            initial_level(
                &BTreeSet::from([NodeId(1), NodeId(2)]),
                &known.iter().map(of).collect(),
            )
        };

        assert_eq!(level(&[]), FEATURE_LEVEL_MAX);
        assert_eq!(
            level(&[(1, 18), (2, 19), (3, 17)]),
            18,
            "a broker that is down is ignored"
        );
        assert_eq!(level(&[(1, 18), (2, 17)]), 17);
    }
}
