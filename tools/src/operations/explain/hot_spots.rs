//! Names the partitions and Redis hash slots whose traffic no move can spread.

use super::explanation::Explanation;
use raftline_client::Admin;
use raftline_collections::Order;
use raftline_proto::balancer_api as pb;
use std::cmp::Reverse;
use std::time::Duration;

/// Adds the hot spots of a topic, or of all topics if `topic` is empty. Adds nothing if the balancer does not answer
/// promptly, because a diagnosis must also work without a controller.
pub(super) async fn add(
    admin: &Admin,
    topic: &str,
    partition: Option<u32>,
    explanation: &mut Explanation,
) {
    let request = pb::DescribeRequest {
        topic: topic.to_owned(),
        moves_max: Some(0),
    };
    let calls = admin.balancer_calls();

    if let Ok(Ok(state)) = tokio::time::timeout(WAIT, calls.describe(&request)).await {
        merge(state.obstacles, partition, explanation);
    }
}

/// Makes the hottest spot the cause, unless a fault was found. The other spots become evidence.
fn merge(mut obstacles: Vec<pb::Obstacle>, partition: Option<u32>, explanation: &mut Explanation) {
    obstacles.retain(|it| {
        it.code == "hot_partition" && (partition.is_none() || it.partition == partition)
    });
    obstacles.order_by_key(|spot| Reverse(spot.traffic));

    for spot in obstacles {
        if explanation.cause != "none" {
            explanation.evidence.push(spot.text);
            continue;
        }

        explanation.cause = if spot.hot_slot.is_some() {
            "hot-slot"
        } else {
            "hot-partition"
        };
        explanation.sentence += &format!(". {}", spot.text.trim_end_matches('.'));
    }
}

const WAIT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hottest_selected_spot_is_the_cause_unless_there_is_a_fault() {
        let spot = |partition, traffic, hot_slot| pb::Obstacle {
            code: "hot_partition".to_owned(),
            partition: Some(partition),
            traffic,
            hot_slot,
            ..pb::Obstacle::default()
        };

        for (cause, partition, expected) in [
            ("none", None, ("hot-slot", 1)),
            ("none", Some(0), ("hot-partition", 0)),
            ("none", Some(2), ("none", 0)),
            ("disk-full", Some(1), ("disk-full", 1)),
        ] {
            let mut explanation = Explanation {
                cause,
                sentence: String::new(),
                evidence: Vec::new(),
            };

            merge(
                vec![spot(0, 10, None), spot(1, 20, Some(7))],
                partition,
                &mut explanation,
            );

            assert_eq!((explanation.cause, explanation.evidence.len()), expected);
        }
    }
}
