//! Brokers that come back otherwise than they went: all at once, elsewhere, or without a part of their data directory.

mod common;

use common::three::{Three, until_said};
use raftline_broker::free_addresses::free_addresses;
use raftline_client::{Client, ClientConfig};
use raftline_proto::ids::NodeId;
use rustix::process::{Pid, Signal, kill_process};

/// Nodes 4, 5 and 6 have joined, and the three that the cluster began with are removed.
fn without_founders() -> Three {
    let mut cluster = Three::start(1);
    cluster.write("t", "1\n");
    for node in 4..=6 {
        cluster.join(node, 1);
        until_said(&format!("node {node} gets"), || {
            cluster.text(&["cluster", "uncordon", &node.to_string()])
        });
    }
    cluster.until_healthy();
    for node in 1..=3 {
        cluster.run(&["cluster", "cordon", &node.to_string()]);
    }
    for node in 1..=3 {
        until_said("Removed node", || cluster.text(&["cluster", "remove", &node.to_string()]));
    }
    cluster
}

#[test]
fn brokers_that_have_joined_start_again_by_themselves() {
    let mut cluster = without_founders();
    for _ in 0..5 {
        (4..=6).for_each(|node| cluster.kill(node));
        (4..=6).for_each(|node| cluster.join(node, 1));
        cluster.until_healthy();
    }
    assert_eq!(cluster.numbers(), [1]);
}

#[test]
fn brokers_that_have_joined_come_back_at_other_addresses() {
    let mut cluster = without_founders();
    // Two of the three that vote: nothing can be registered before they are dialled.
    for node in [4, 5] {
        cluster.kill(node);
        cluster.addresses[node - 1] = free_addresses(1).expect("a free port").remove(0);
    }
    // Nor does the third lead, and tell them so.
    cluster.kill(6);
    [6, 4, 5].into_iter().for_each(|node| cluster.join(node, 6));
    until_said(&cluster.addresses[3], || {
        cluster.text(&["cluster", "nodes"]).lines().filter(|line| line.contains(" up ")).collect()
    });
    cluster.until_healthy();
    cluster.kill(6);
    cluster.write("t", "2\n");
    assert_eq!(cluster.numbers(), [1, 2]);
}

#[test]
fn a_founder_comes_back_at_another_address_that_nobody_is_configured_with() {
    let mut cluster = Three::start(1);
    cluster.write("t", "1\n");
    let (before, now) = (cluster.addresses[2].clone(), free_addresses(1).expect("a free port").remove(0));
    cluster.kill(3);
    cluster.addresses[2].clone_from(&now);
    cluster.start_one(3, &[]);
    until_said(&now, || {
        cluster.text(&["cluster", "nodes"]).lines().filter(|line| line.contains(" up ")).collect()
    });
    cluster.until_healthy();

    // Node 1 starts with the flags that it had, and has no majority but with node 3.
    [1, 2].into_iter().for_each(|node| cluster.kill(node));
    cluster.addresses[2] = before;
    cluster.start_one(1, &[]);
    cluster.write("t", "2\n");
    assert_eq!(cluster.numbers(), [1, 2]);
}

#[test]
fn founders_that_have_all_moved_find_each_other_by_their_flags() {
    let mut cluster = Three::start(1);
    cluster.write("t", "1\n");
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.addresses.rotate_left(1);
    (1..=3).for_each(|node| cluster.start_one(node, &[]));
    cluster.until_healthy();
    assert_eq!(cluster.numbers(), [1]);
}

#[test]
fn the_survivor_of_a_recovery_gets_the_metadata_anew_from_a_log_that_begins_with_it_alone() {
    let mut cluster = Three::start(1);
    cluster.write("t", "1\n");
    [1, 2].into_iter().for_each(|node| cluster.kill(node));
    until_said("Recovered the metadata", || cluster.typing(&["cluster", "recover"], "accept data loss"));
    cluster.run(&["topic", "delete", "t"]);
    for topic in ["a", "b", "c"] {
        assert_eq!(cluster.run(&["topic", "create", topic, "--replication", "1"]).0, Some(0));
        assert_eq!(cluster.run(&["cluster", "snapshot"]).0, Some(0));
    }
    for node in [1, 2] {
        std::fs::remove_dir_all(cluster.data_dir(node)).expect("removed");
        cluster.join(node, 3);
    }
    until_said("3 vote", || {
        format!(
            "{} vote",
            cluster.run(&["cluster", "nodes"]).1.to_string().matches(r#""voter":true"#).count()
        )
    });
    cluster.until_healthy();
    cluster.kill(3);
    std::fs::remove_dir_all(cluster.data_dir(3).join("groups/0")).expect("removed");
    cluster.start_one(3, &[]);
    until_said("replica repaired", || cluster.log(3));
    cluster.until_healthy();
    cluster.kill(1);
    let create = ["topic", "create", "d", "--replication", "1", "--if-not-exists"];
    until_said("Some(0)", || format!("{:?}", cluster.run(&create)));
}

/// Its partitions are idle, and it has all their records: their leaders see nothing amiss.
#[test]
fn no_broker_is_safe_to_stop_while_another_one_is_without_its_votes() {
    let mut cluster = Three::start(30);
    cluster.kill(3);
    std::fs::remove_file(cluster.data_dir(3).join("shard-0/state")).expect("removed");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let client = Client::connect([cluster.addresses[0].clone()], ClientConfig::default());
    let admin = runtime.block_on(client).expect("it is up").admin();
    let until_it_is = |safe: bool| {
        until_said(&format!("safe: {safe}"), || {
            let health = runtime.block_on(admin.node_health(NodeId(1))).ok().and_then(|status| status.health);
            health
                .map_or(String::new(), |told| format!("safe: {}, {told:?}", told.not_safe_to_stop.is_empty()))
        })
    };
    until_it_is(false);
    cluster.start_one(3, &[]);
    until_it_is(true);
    let replicas = runtime.block_on(admin.node_status(NodeId(3))).expect("it is up").replicas;
    let voteless = ["opening", "voteless", "joining"];
    let voteless: Vec<_> = replicas.iter().filter(|it| voteless.contains(&it.role.as_str())).collect();
    assert!(voteless.is_empty(), "{voteless:?}");
}

#[test]
fn a_directory_in_the_place_of_a_segment_is_put_aside() {
    let mut cluster = Three::start(1);
    cluster.write("t", "1\n2\n");
    cluster.kill(3);
    let groups = cluster.data_dir(3).join("groups");
    let segment = groups.join("1/0000000000000001.segment");
    std::fs::remove_file(&segment).expect("removed");
    std::fs::create_dir_all(segment.join("inside")).expect("made");
    cluster.start_one(3, &[]);
    cluster.until_healthy();
    assert_eq!(cluster.numbers(), [1, 2]);
    assert!(groups.join("1.0000000000000001.segment.stray/inside").is_dir());
}

#[test]
fn a_broker_without_its_votes_and_its_metadata_comes_back_by_itself() {
    let mut cluster = Three::start(2);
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
fn a_founder_without_its_votes_finds_the_others_by_join() {
    let mut cluster = Three::start(1);
    cluster.write("t", "1\n");
    for node in [3, 2] {
        cluster.kill(node);
        std::fs::remove_file(cluster.data_dir(node).join("shard-0/state")).expect("removed");
        cluster.join(node, 1);
        cluster.until_healthy();
        if cluster.brokers.len() == 3 {
            // The next one remembers this broker, and no other.
            cluster.join(4, 1);
            until_said("node 4 gets", || cluster.text(&["cluster", "uncordon", "4"]));
            cluster.until_healthy();
        }
    }
    assert_eq!(cluster.numbers(), [1]);
}

#[test]
fn a_segment_of_another_group_is_put_aside() {
    let mut cluster = Three::start(2);
    cluster.write("t", "1\n2\n");
    cluster.kill(3);
    let groups = cluster.data_dir(3).join("groups");
    let stray = std::fs::read(groups.join("2/0000000000000001.segment")).expect("readable");
    std::fs::write(groups.join("1/0000000000000007.segment"), &stray).expect("written");
    std::fs::create_dir(cluster.data_dir(3).join("shard-1")).expect("made");
    cluster.start_one(3, &[]);
    cluster.until_healthy();
    assert_eq!(cluster.numbers(), [1, 2]);
    assert_eq!(std::fs::read(groups.join("1.0000000000000007.segment.stray")).ok(), Some(stray));
    cluster.kill(3);
    assert_eq!(cluster.run(&["log", "verify", &cluster.data_dir(3).display().to_string()]).0, Some(0));
}

#[test]
fn an_only_copy_that_is_lost_with_the_votes_and_the_metadata_gives_no_offset_out_again() {
    let shards = ["--shards", "2"];
    let mut cluster = Three::start_all_with(2, &shards);
    cluster.run(&["topic", "create", "one", "--partitions", "1", "--replication", "1"]);
    cluster.write("one", "1\n2\n");
    let placed = cluster.run(&["partition", "list", "--topic", "one"]).1;
    let [node]: [usize; 1] = serde_json::from_value(placed[0]["replicas"].clone()).expect("one");
    assert_eq!(placed[0]["group"], 3, "it is not on the shard of the metadata");
    cluster.kill(node);
    for part in ["shard-0", "shard-1", "groups/0", "groups/3"] {
        std::fs::remove_dir_all(cluster.data_dir(node).join(part)).expect("removed");
    }
    cluster.start_one(node, &shards);
    cluster.until_named(&["has closed one/0"], &["one/0"]);
}

#[test]
fn a_leader_that_comes_back_without_a_majority_is_told_of_as_none() {
    for loses_votes in [false, true] {
        let mut cluster = Three::start(1);
        cluster.join(4, 1);
        until_said("node 4 gets", || cluster.text(&["cluster", "uncordon", "4"]));
        until_said(" now", || cluster.text(&["partition", "move", "t/0", "--replicas", "3,4"]));
        until_said("led by node 3", || cluster.text(&["partition", "transfer", "t/0", "--to", "3"]));
        cluster.write("t", "1\n");
        [3, 4].into_iter().for_each(|node| cluster.kill(node));
        if loses_votes {
            std::fs::remove_file(cluster.data_dir(3).join("shard-0/state")).expect("removed");
        }
        cluster.start_one(3, &[]);
        until_said(&cluster.addresses[2], || {
            cluster.text(&["cluster", "nodes"]).lines().filter(|line| line.contains(" up ")).collect()
        });
        // Each by itself, as a client asks them.
        for (address, node) in cluster.addresses.iter().zip(1..=3) {
            until_said(&format!("({node}, None)"), || format!("{:?}", leader_told_by(address)));
        }
        cluster.until_named(&["t/0 has no leader"], &["node 4", "t/0"]);
    }
}

/// Which broker answers there, and whom it takes for the leader of `t/0`.
fn leader_told_by(address: &str) -> (u32, Option<u32>) {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let client = Client::connect([address], ClientConfig::default()).await.expect("it is up");
        let told = client.admin().cluster(vec!["t".into()]).await.expect("it answers");
        (told.answering_node, told.topics[0].partitions[0].leader_node)
    })
}

#[test]
fn the_plan_of_a_recovery_counts_the_logs_of_a_shard_without_votes() {
    let shards = ["--shards", "2"];
    let mut cluster = Three::start_all_with(1, &shards);
    cluster.write("t", "1\n2\n");
    cluster.until_healthy();
    [1, 2].into_iter().for_each(|node| cluster.kill(node));
    // In order, so that it has noted how far the metadata are committed.
    let mut last = cluster.brokers[2].take().expect("it runs");
    kill_process(Pid::from_child(&last), Signal::TERM).expect("it runs");
    last.wait().expect("ended");
    std::fs::remove_file(cluster.data_dir(3).join("shard-1/state")).expect("removed");
    cluster.start_one(3, &shards);
    until_said("t/0: node 3 has the offsets from 0 up to", || {
        cluster.text(&["cluster", "recover", "--dry-run"])
    });
}

#[test]
fn a_founder_that_has_lost_its_log_does_not_go_on_alone() {
    let mut cluster = Three::start(1);
    cluster.run(&["topic", "create", "one", "--partitions", "1", "--replication", "1"]);
    cluster.write("one", "1\n");
    let placed = cluster.run(&["partition", "list", "--topic", "one"]).1;
    let [founder]: [usize; 1] = serde_json::from_value(placed[0]["replicas"].clone()).expect("one");
    assert_eq!(cluster.run(&["topic", "alter", "one", "--replication", "2"]).0, Some(0));
    cluster.write("one", "2\n");
    cluster.kill(founder);
    std::fs::remove_file(cluster.data_dir(founder).join("shard-0/floors")).expect("removed");
    std::fs::remove_dir_all(cluster.data_dir(founder).join("groups/2")).expect("removed");
    cluster.start_one(founder, &[]);
    until_said("readmitted: each", || cluster.log(founder));
    cluster.until_named(&["one/0 has no leader"], &["one/0"]);
    until_said("recovered: 1 of 1", || {
        cluster.typing(&["partition", "recover", "one/0"], "accept data loss")
    });
    cluster.until_healthy();
    assert!(cluster.text(&["consume", "one", "--until-end"]).starts_with("1\n2\n"));
}

#[test]
fn a_copy_that_was_left_behind_is_not_elected_by_one_that_has_lost_its_log() {
    let mut cluster = Three::start(1);
    cluster.join(4, 1);
    until_said(" now", || cluster.text(&["partition", "move", "t/0", "--replicas", "1,2", "--witness", "4"]));
    cluster.write("t", "1\n");
    cluster.kill(2);
    cluster.write("t", "2\n");
    cluster.kill(1);
    std::fs::remove_file(cluster.data_dir(1).join("shard-0/floors")).expect("removed");
    std::fs::remove_dir_all(cluster.data_dir(1).join("groups/1")).expect("removed");
    [2, 1].into_iter().for_each(|node| cluster.start_one(node, &[]));
    until_said("readmitted: each", || cluster.log(1));
    let written = cluster.typing(&["--timeout", "3", "produce", "t"], "3");
    assert!(written.contains("no acknowledgement"), "{written}");
    until_said("node 2 has the offsets from 0 up to", || {
        cluster.text(&["partition", "recover", "t/0", "--dry-run"])
    });
}

#[test]
fn an_old_copy_of_a_shard_is_not_readmitted_for_lack_of_its_state_file() {
    let mut cluster = Three::start(1);
    cluster.write("t", "1\n");
    cluster.kill(3);
    let shard = cluster.data_dir(3).join("shard-0");
    std::fs::copy(shard.join("floors"), shard.join("copy")).expect("copied");
    std::fs::rename(shard.join("copy"), shard.join("floors")).expect("renamed");
    std::fs::remove_file(shard.join("state")).expect("removed");
    cluster.start_one(3, &[]);
    until_said("shard-0/state", || cluster.log(3));
    assert!(!cluster.log(3).contains("votes are damaged"), "{}", cluster.log(3));
    assert!(!cluster.brokers[2].take().expect("started").wait().expect("ended").success());
}

#[test]
fn files_that_go_under_a_running_broker_are_missed_and_made_anew() {
    let mut three = Three::start(2);
    three.write("t", "1\n2\n3\n4\n");
    three.until_healthy();
    let segment = |node, group| three.data_dir(node).join(format!("groups/{group}/0000000000000001.segment"));
    let partitions = three.run(&["partition", "list", "--topic", "t"]).1;
    let [first, second] = [0, 1].map(|nth| partitions[nth]["group"].to_string());
    std::fs::remove_file(segment(2, &first)).expect("it is there");
    std::fs::remove_dir_all(segment(3, &second).parent().expect("its folder")).expect("it is there");
    for node in [2, 3] {
        until_said("replica closed", || three.log(node));
    }
    three.until_healthy();
    three.kill(1);
    assert_eq!(three.numbers(), [1, 2, 3, 4]);
}

#[test]
fn a_broker_whose_directory_is_emptied_ends_and_says_what_to_do() {
    let mut three = Three::start(1);
    until_said("has lost its identity file", || {
        // A broker that has just begun may write it anew.
        drop(std::fs::remove_file(three.data_dir(3).join("identity")));
        three.log(3)
    });
    assert_eq!(three.brokers[2].take().expect("started").wait().expect("ours").code(), Some(1));

    three.kill(2);
    for part in ["groups", "shard-0"] {
        std::fs::remove_dir_all(three.data_dir(2).join(part)).expect("it is there");
    }
    three.start_one(2, &[]);
    until_said(
        "has been emptied. Restore its contents. If they are lost, run `raftline cluster replace",
        || three.log(2),
    );
}
