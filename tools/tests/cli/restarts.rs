//! Tests brokers that restart under changed conditions: all at once, at new addresses, or with parts of their data
//! directory missing.

use crate::common::three::ThreeBrokers;
use crate::common::{error_message, eventually_contains, line_with};
use crate::wording::{assert_wording, masked, sentence_with, until_wording};
use raftline_client::{Client, ClientConfig};
use raftline_proto::ids::NodeId;
use raftline_tests::event;
use serde_json::json;

/// Returns a cluster of nodes 4, 5 and 6, from which the three initial brokers have been removed.
fn without_founders() -> ThreeBrokers {
    let mut cluster = ThreeBrokers::start(1);
    cluster.write("t", "1\n");
    for node in 4..=6 {
        cluster.join(node, 1);
        cluster.until_ok(&["cluster", "uncordon", &node.to_string()]);
    }

    cluster.until_healthy();
    for node in 1..=3 {
        cluster.run(&["cluster", "cordon", &node.to_string()]);
    }

    for node in 1..=3 {
        cluster.until_ok(&["cluster", "remove", &node.to_string()]);
    }
    cluster
}

#[test]
fn joined_brokers_restart_without_the_founders() {
    let mut cluster = without_founders();
    for _ in 0..5 {
        for node in 4..=6 {
            cluster.kill(node);
        }
        for node in 4..=6 {
            cluster.join(node, 1);
        }
        cluster.until_healthy();
    }

    assert_eq!(cluster.numbers(), [1]);
}

#[test]
fn joined_brokers_restart_at_new_addresses() {
    let mut cluster = without_founders();
    // Move two of the three voters, so that no new address can be committed until they are connected.
    for node in [4, 5] {
        cluster.kill(node);
        cluster.addresses[node - 1] = cluster.reserve_address();
    }

    // Restart the third too, so that it is not a leader that contacts them.
    cluster.kill(6);
    for node in [6, 4, 5] {
        cluster.join(node, 6);
    }

    eventually_contains(&cluster.addresses[3], || {
        cluster
            .text(&["cluster", "nodes"])
            .lines()
            .filter(|line| line.contains(" up "))
            .collect()
    });
    cluster.until_healthy();
    cluster.kill(6);
    cluster.write("t", "2\n");
    assert_eq!(cluster.numbers(), [1, 2]);
}

#[test]
fn a_broker_names_its_new_address_before_it_has_registered() {
    let mut cluster = ThreeBrokers::start(1);
    cluster.stop(1);
    cluster.kill(2);
    cluster.kill(3);

    // Without a majority, the metadata keeps the old address. A copy's clients would reach the original there.
    cluster.addresses[0] = cluster.reserve_address();
    cluster.start_one(1, &[]);
    eventually_contains(&cluster.addresses[0], || {
        cluster.run(&["cluster", "nodes"]).1[0].to_string()
    });
}

#[test]
fn founder_restarts_at_an_address_that_no_peer_has_configured() {
    let mut cluster = ThreeBrokers::start(1);
    cluster.write("t", "1\n");
    let before = cluster.addresses[2].clone();
    let now = cluster.reserve_address();
    cluster.kill(3);
    cluster.addresses[2].clone_from(&now);
    cluster.start_one(3, &[]);
    eventually_contains(&now, || {
        cluster
            .text(&["cluster", "nodes"])
            .lines()
            .filter(|line| line.contains(" up "))
            .collect()
    });

    cluster.until_healthy();

    // Node 1 restarts with its old flags, and needs node 3 for a majority.
    for node in [1, 2] {
        cluster.kill(node);
    }
    cluster.addresses[2] = before;
    cluster.start_one(1, &[]);
    cluster.until_ok(&["cluster", "nodes"]);
    cluster.write("t", "2\n");
    assert_eq!(cluster.numbers(), [1, 2]);
}

#[test]
fn founders_that_all_moved_find_each_other_through_their_flags() {
    let mut cluster = ThreeBrokers::start(1);
    cluster.write("t", "1\n");
    for node in 1..=3 {
        cluster.kill(node);
    }
    cluster.addresses.rotate_left(1);

    for node in 1..=3 {
        cluster.start_one(node, &[]);
    }
    cluster.until_healthy();
    assert_eq!(cluster.numbers(), [1]);
}

#[test]
fn recovery_survivor_rebuilds_its_metadata_from_a_log_that_starts_with_it_as_sole_voter() {
    let mut cluster = ThreeBrokers::start(1);
    cluster.write("t", "1\n");
    for node in [1, 2] {
        cluster.kill(node);
    }

    cluster.until_ok(&["cluster", "recover"]);
    cluster.run(&["topic", "delete", "t"]);

    for topic in ["a", "b", "c"] {
        assert_eq!(
            cluster
                .run(&["topic", "create", topic, "--replication", "1"])
                .0,
            Some(0)
        );
        assert_eq!(cluster.run(&["cluster", "snapshot"]).0, Some(0));
    }

    for node in [1, 2] {
        std::fs::remove_dir_all(cluster.data_dir(node)).expect("removed");
        cluster.join(node, 3);
    }

    eventually_contains("3 vote", || {
        format!(
            "{} vote",
            cluster
                .run(&["cluster", "nodes"])
                .1
                .to_string()
                .matches(r#""voter":true"#)
                .count()
        )
    });

    cluster.until_healthy();
    cluster.kill(3);
    std::fs::remove_dir_all(cluster.data_dir(3).join("groups/0")).expect("removed");
    cluster.start_one(3, &[]);
    eventually_contains(&event("replica_repaired"), || cluster.log(3));
    cluster.until_healthy();
    cluster.kill(1);

    let create = [
        "topic",
        "create",
        "d",
        "--replication",
        "1",
        "--if-not-exists",
    ];
    eventually_contains("Some(0)", || format!("{:?}", cluster.run(&create)));
}

/// A broker that lost its stored Raft terms and votes cannot vote, although it still has all records. The leaders of
/// its idle partitions do not notice this, but the check for a safe stop must.
#[test]
fn no_broker_is_safe_to_stop_while_another_has_lost_its_votes() {
    let mut cluster = ThreeBrokers::start(30);
    cluster.kill(3);
    std::fs::remove_file(cluster.data_dir(3).join("shard-0/state")).expect("removed");

    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let client = Client::connect([cluster.addresses[0].clone()], ClientConfig::default());
    let admin = runtime.block_on(client).expect("it is up").admin();
    let until_it_is = |safe: bool| {
        eventually_contains(&format!("safe: {safe}"), || {
            let health = runtime
                .block_on(admin.node_health(NodeId(1)))
                .ok()
                .and_then(|status| status.health);
            health.map_or(String::new(), |told| {
                format!("safe: {}, {told:?}", told.not_safe_to_stop.is_empty())
            })
        })
    };

    until_it_is(false);
    cluster.start_one(3, &[]);
    until_it_is(true);

    let replicas = runtime
        .block_on(admin.node_status(NodeId(3)))
        .expect("it is up")
        .replicas;
    let voteless = ["opening", "voteless", "joining"];
    let voteless: Vec<_> = replicas
        .iter()
        .filter(|it| voteless.contains(&it.role.as_str()))
        .collect();
    assert!(voteless.is_empty(), "{voteless:?}");
}

#[test]
fn directory_in_place_of_a_segment_is_moved_aside() {
    let mut cluster = ThreeBrokers::start(1);
    cluster.write("t", "1\n2\n");
    cluster.kill(3);

    let groups = cluster.data_dir(3).join("groups");
    let segment = groups.join("1/0000000000000001.segment");
    std::fs::remove_file(&segment).expect("removed");
    std::fs::create_dir_all(segment.join("inside")).expect("made");
    cluster.start_one(3, &[]);
    cluster.until_healthy();
    assert_eq!(cluster.numbers(), [1, 2]);
    assert!(
        groups
            .join("1.0000000000000001.segment.stray/inside")
            .is_dir()
    );
}

#[test]
fn broker_that_lost_its_votes_and_metadata_recovers_by_itself() {
    let mut cluster = ThreeBrokers::start(2);
    cluster.write("t", "1\n2\n");
    cluster.kill(3);
    for part in ["shard-0", "groups/0"] {
        std::fs::remove_dir_all(cluster.data_dir(3).join(part)).expect("removed");
    }

    cluster.start_one(3, &[]);
    cluster.until_healthy();
    cluster.kill(1);
    cluster.write("t", "3\n");
    assert_eq!(cluster.numbers(), [1, 2, 3]);
}

#[test]
fn founder_that_lost_its_votes_finds_its_peers_through_join() {
    let mut cluster = ThreeBrokers::start(1);
    cluster.write("t", "1\n");
    for node in [3, 2] {
        cluster.kill(node);
        std::fs::remove_file(cluster.data_dir(node).join("shard-0/state")).expect("removed");
        cluster.join(node, 1);
        cluster.until_healthy();

        if cluster.addresses.len() == 3 {
            // The next broker to restart then has this one as its only remembered peer.
            cluster.join(4, 1);
            cluster.until_ok(&["cluster", "uncordon", "4"]);
            cluster.until_healthy();
        }
    }

    assert_eq!(cluster.numbers(), [1]);
}

#[test]
fn segment_of_another_group_is_moved_aside() {
    let mut cluster = ThreeBrokers::start(2);
    cluster.write("t", "1\n2\n");
    cluster.kill(3);

    let groups = cluster.data_dir(3).join("groups");
    let stray = std::fs::read(groups.join("2/0000000000000001.segment")).expect("readable");
    std::fs::write(groups.join("1/0000000000000007.segment"), &stray).expect("written");
    std::fs::create_dir(cluster.data_dir(3).join("shard-1")).expect("made");
    cluster.start_one(3, &[]);
    cluster.until_healthy();
    assert_eq!(cluster.numbers(), [1, 2]);
    assert_eq!(
        std::fs::read(groups.join("1.0000000000000007.segment.stray")).ok(),
        Some(stray)
    );

    cluster.kill(3);
    assert_eq!(
        cluster
            .run(&["log", "verify", &cluster.data_dir(3).display().to_string()])
            .0,
        Some(0)
    );
}

#[test]
fn only_copy_lost_with_the_votes_and_metadata_does_not_reuse_offsets() {
    let shards = ["--shards", "2"];
    let mut cluster = ThreeBrokers::start_all_with(2, &shards);
    cluster.run(&[
        "topic",
        "create",
        "one",
        "--partitions",
        "1",
        "--replication",
        "1",
    ]);

    cluster.write("one", "1\n2\n");
    let placed = cluster.run(&["partition", "list", "--topic", "one"]).1;
    let [node]: [usize; 1] = serde_json::from_value(placed[0]["replicas"].clone()).expect("one");
    assert_eq!(
        placed[0]["group"], 3,
        "it is not on the shard of the metadata"
    );

    cluster.kill(node);
    for part in ["shard-0", "shard-1", "groups/0", "groups/3"] {
        std::fs::remove_dir_all(cluster.data_dir(node).join(part)).expect("removed");
    }
    cluster.start_one(node, &shards);
    cluster.until_problems(
        &[json!({ "code": "replica_offline", "topic": "one", "partition": 0 })],
        &[json!("one/0")],
    );
}

#[test]
fn former_leader_without_a_majority_is_not_reported_as_leader() {
    for loses_votes in [false, true] {
        let mut cluster = ThreeBrokers::start(1);
        cluster.join(4, 1);
        cluster.until_ok(&["cluster", "uncordon", "4"]);
        cluster.until_done(&["partition", "move", "t/0", "--replicas", "3,4"]);
        cluster.until_ok(&["partition", "transfer", "t/0", "--to", "3"]);
        cluster.write("t", "1\n");

        for node in [3, 4] {
            cluster.kill(node);
        }
        if loses_votes {
            std::fs::remove_file(cluster.data_dir(3).join("shard-0/state")).expect("removed");
        }

        cluster.start_one(3, &[]);
        eventually_contains(&cluster.addresses[2], || {
            cluster
                .text(&["cluster", "nodes"])
                .lines()
                .filter(|line| line.contains(" up "))
                .collect()
        });

        // Query each broker separately, as a client would.
        for (address, node) in cluster.addresses.iter().zip(1..=3) {
            eventually_contains(&format!("({node}, None)"), || {
                format!("{:?}", leader_reported_by(address))
            });
        }

        cluster.until_problems(
            &[json!({ "code": "no_leader", "topic": "t", "partition": 0 })],
            &[json!({ "broker": 4 }), json!("t/0")],
        );
    }
}

/// Returns the id of the broker at `address`, and the leader that it reports for `t/0`. Returns `None` if a
/// restarted broker does not know the topic yet.
fn leader_reported_by(address: &str) -> Option<(u32, Option<u32>)> {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let client = Client::connect([address], ClientConfig::default())
            .await
            .expect("it is up");
        let told = client
            .admin()
            .cluster(vec!["t".into()])
            .await
            .expect("it answers");

        let partition = told.topics.first()?.partitions.first()?;
        Some((told.answering_node, partition.leader_node))
    })
}

/// Returns a recovery plan's sentence about t/0, without the end offset, which varies. The JSON has no start offset.
fn kept_copy(plan: &str) -> String {
    masked(&sentence_with(plan, "t/0"), r"[0-9]+\)")
}

#[test]
fn recovery_plan_counts_the_logs_of_a_shard_without_votes() {
    let shards = ["--shards", "2"];
    let mut cluster = ThreeBrokers::start_all_with(1, &shards);
    cluster.write("t", "1\n2\n");
    cluster.until_healthy();
    for node in [1, 2] {
        cluster.kill(node);
    }

    // Stop it gracefully, so that it records the metadata's commit index.
    cluster.stop(3);
    std::fs::remove_file(cluster.data_dir(3).join("shard-1/state")).expect("removed");
    cluster.start_one(3, &shards);

    cluster.until_planned(&["cluster", "recover"], |plan| {
        plan["topic"] == "t" && plan["to"] == 3 && plan["end_offset"].is_u64()
    });
    until_wording("plan for a shard without votes", || {
        kept_copy(&cluster.text(&["cluster", "recover", "--dry-run"]))
    });
}

#[test]
fn original_replica_that_lost_its_log_does_not_lead_alone() {
    let mut cluster = ThreeBrokers::start(1);
    cluster.run(&[
        "topic",
        "create",
        "one",
        "--partitions",
        "1",
        "--replication",
        "1",
    ]);

    cluster.write("one", "1\n");
    let placed = cluster.run(&["partition", "list", "--topic", "one"]).1;
    let [founder]: [usize; 1] = serde_json::from_value(placed[0]["replicas"].clone()).expect("one");
    assert_eq!(
        cluster
            .run(&["topic", "alter", "one", "--replication", "2"])
            .0,
        Some(0)
    );

    cluster.write("one", "2\n");
    cluster.kill(founder);
    std::fs::remove_file(cluster.data_dir(founder).join("shard-0/floors")).expect("removed");
    std::fs::remove_dir_all(cluster.data_dir(founder).join("groups/2")).expect("removed");
    cluster.start_one(founder, &[]);
    eventually_contains(&event("raft_state_rebuilt"), || cluster.log(founder));
    cluster.until_problems(
        &[json!({ "code": "no_leader", "topic": "one", "partition": 0 })],
        &[json!("one/0")],
    );
    cluster.recover_one(&["partition", "recover", "one/0"]);
    cluster.until_healthy();
    assert!(
        cluster
            .text(&["consume", "one", "--until-end"])
            .starts_with("1\n2\n")
    );
}

#[test]
fn stale_copy_is_not_elected_by_a_replica_that_lost_its_log() {
    let mut cluster = ThreeBrokers::start(1);
    cluster.join(4, 1);
    cluster.until_done(&[
        "partition",
        "move",
        "t/0",
        "--replicas",
        "1,2",
        "--witness",
        "4",
    ]);

    cluster.write("t", "1\n");
    cluster.kill(2);
    cluster.write("t", "2\n");
    cluster.kill(1);
    std::fs::remove_file(cluster.data_dir(1).join("shard-0/floors")).expect("removed");
    std::fs::remove_dir_all(cluster.data_dir(1).join("groups/1")).expect("removed");

    for node in [2, 1] {
        cluster.start_one(node, &[]);
    }
    eventually_contains(&event("raft_state_rebuilt"), || cluster.log(1));

    let written = cluster.typing(&["--timeout", "3", "produce", "t", "-o", "json"], "3");
    let message = error_message(&written, "timed_out");
    let (outcome, _) = message.split_once("`t`").expect(&message);
    assert_wording("produce without a leader", outcome.lines().last().unwrap());

    cluster.until_planned(&["partition", "recover", "t/0"], |plan| {
        plan["topic"] == "t" && plan["to"] == 2 && plan["end_offset"].is_u64()
    });
    until_wording("plan for a stale copy", || {
        kept_copy(&cluster.text(&["partition", "recover", "t/0", "--dry-run"]))
    });
}

#[test]
fn restored_shard_copy_without_its_state_file_is_not_readmitted() {
    let mut cluster = ThreeBrokers::start(1);
    cluster.write("t", "1\n");
    cluster.kill(3);

    let shard = cluster.data_dir(3).join("shard-0");
    std::fs::copy(shard.join("floors"), shard.join("copy")).expect("copied");
    std::fs::rename(shard.join("copy"), shard.join("floors")).expect("renamed");
    std::fs::remove_file(shard.join("state")).expect("removed");
    cluster.start_one(3, &[]);
    eventually_contains("shard-0/state", || cluster.log(3));
    assert!(
        !cluster.log(3).contains(&event("raft_state_rebuilding")),
        "{}",
        cluster.log(3)
    );
    assert!(!cluster.wait_for_exit(3).success());
}

#[test]
fn torn_marker_is_removed_once_the_idle_replicas_have_caught_up() {
    let mut cluster = ThreeBrokers::start(3);
    cluster.write("t", "1\n");

    let markers = [1, 2, 3].map(|node| cluster.data_dir(node).join("shard-0/torn"));
    for (node, marker) in (1..).zip(&markers) {
        cluster.kill(node);
        std::fs::write(marker, "").expect("written");
    }

    // One broker is no majority, so its replicas cannot catch up.
    cluster.start_one(1, &[]);
    eventually_contains("journal replayed", || cluster.log(1));
    cluster.kill(1);
    assert!(markers[0].exists());

    for node in 1..=3 {
        cluster.start_one(node, &[]);
    }
    eventually_contains("[false, false, false]", || {
        format!("{:?}", markers.each_ref().map(|marker| marker.exists()))
    });
    assert_eq!(cluster.numbers(), [1]);
}

#[test]
fn files_deleted_under_a_running_broker_are_detected_and_rebuilt() {
    let mut three = ThreeBrokers::start(2);
    three.write("t", "1\n2\n3\n4\n");
    three.until_healthy();

    let segment = |node, group| {
        three
            .data_dir(node)
            .join(format!("groups/{group}/0000000000000001.segment"))
    };
    let partitions = three.run(&["partition", "list", "--topic", "t"]).1;
    let [first, second] = [0, 1].map(|nth| partitions[nth]["group"].to_string());
    std::fs::remove_file(segment(2, &first)).expect("it is there");
    std::fs::remove_dir_all(segment(3, &second).parent().expect("its folder"))
        .expect("it is there");

    for node in [2, 3] {
        eventually_contains(&event("replica_closed"), || three.log(node));
    }
    three.until_healthy();
    three.kill(1);
    assert_eq!(three.numbers(), [1, 2, 3, 4]);
}

#[test]
fn broker_with_an_emptied_directory_exits_with_advice() {
    let mut three = ThreeBrokers::start(1);
    eventually_contains(&event("data_dir_gone"), || {
        // Repeat the deletion, since a broker that has just started may write the file again.
        drop(std::fs::remove_file(three.data_dir(3).join("identity")));
        three.log(3)
    });
    assert_eq!(three.wait_for_exit(3).code(), Some(1));

    three.kill(2);
    for part in ["groups", "shard-0"] {
        std::fs::remove_dir_all(three.data_dir(2).join(part)).expect("it is there");
    }
    three.start_one(2, &[]);

    let log = eventually_contains(&event("data_dir_emptied"), || three.log(2));
    assert_wording(
        "emptied directory",
        &line_with(&log, &event("data_dir_emptied")),
    );
}
