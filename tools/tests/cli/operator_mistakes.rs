//! Tests operator mistakes. A command or broker start that would destroy healthy data must be rejected, or must verify
//! the data first.

use crate::common::three::ThreeBrokers;
use crate::common::{error_message, eventually_contains};
use crate::wording::{assert_wording, until_wording, without_numbers};
use raftline_client::descriptions::PartitionRecovery;
use raftline_client::{Client, ClientConfig};
use raftline_tests::event;
use serde_json::json;
use std::os::unix::fs::FileExt;
use std::process::Command;

/// `partition recover --empty` may fail to reach a broker that has a live replica. This test sends the request that the
/// command would then send, and the controller must refuse it.
#[test]
fn controller_refuses_to_empty_a_partition_with_a_live_replica() {
    let mut three = ThreeBrokers::start(1);
    three.write("t", "1\n2\n");
    three.until_done(&["partition", "move", "t/0", "--replicas", "1,2"]);

    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let client = Client::connect([three.addresses[2].clone()], ClientConfig::default());
    let admin = runtime.block_on(client).expect("it is up").admin();
    let empty_on_node_3 = || {
        runtime.block_on(async {
            let change = admin.cluster(vec!["t".into()]).await?.topics[0].partitions[0].change;
            admin
                .recover_partition(
                    &PartitionRecovery::default()
                        .topic("t".into())
                        .node(3)
                        .change(change),
                )
                .await
        })
    };

    let refusal = || {
        empty_on_node_3()
            .expect_err("the records would be lost")
            .to_string()
    };
    until_wording("recovery of a partition with a leader", || {
        without_numbers(&refusal())
    });

    // Without a leader, the one reachable copy still blocks the request.
    three.kill(2);
    three.kill(1);
    three.start_one(1, &[]);
    until_wording("recovery beside a more complete copy", refusal);
    three.start_one(2, &[]);
    three.until_healthy();
    assert_eq!(three.numbers(), [1, 2]);
}

/// Returns a cluster whose topic `t` has 2,000 records in several segments. One bit is flipped in the byte at position
/// `at` of node 1's first segment.
fn with_a_flipped_bit(at: u64) -> ThreeBrokers {
    let three = ThreeBrokers::start(1);
    assert_eq!(
        three
            .run(&["topic", "alter", "t", "--config", "segment.bytes=1048576"])
            .0,
        Some(0)
    );

    // Node 1 must not read its log for a client or a follower, which would find the corruption.
    three.until_ok(&["partition", "transfer", "t/0", "--to", "2"]);

    for hundred in 0..20 {
        three.write(
            "t",
            &(0..100)
                .map(|number| format!("{:01000}\n", hundred * 100 + number))
                .collect::<String>(),
        );
    }

    three.until_healthy();
    let segment = three.data_dir(1).join("groups/1/0000000000000001.segment");
    let file = std::fs::File::options()
        .read(true)
        .write(true)
        .open(segment)
        .expect("it is there");

    let mut byte = [0];
    file.read_exact_at(&mut byte, at).expect("readable");
    file.write_all_at(&[byte[0] ^ 1], at).expect("written");
    three
}

#[test]
fn the_remaining_copy_is_repaired_before_the_others_are_deleted() {
    // In a record, and in the segment's header.
    for at in [300_000, 20] {
        let three = with_a_flipped_bit(at);
        three.until_done(&["partition", "move", "t/0", "--replicas", "1"]);
        three.until_healthy();
        assert_eq!(three.numbers(), (0..2000).collect::<Vec<_>>(), "byte {at}");
        assert!(
            three.log(1).contains(&event("replica_closed")),
            "{}",
            three.log(1)
        );
    }
}

#[test]
fn move_to_an_unrepairable_copy_stalls_and_keeps_the_other() {
    let mut three = ThreeBrokers::start(1);
    three.until_done(&["partition", "move", "t/0", "--replicas", "1,2"]);
    three.write("t", "1\n2\n");
    three.kill(1);

    // A log that is gone cannot be repaired by range, and one of two replicas cannot be rebuilt.
    std::fs::remove_dir_all(three.data_dir(1).join("groups/1")).expect("removed");
    three.start_one(1, &[]);
    three.until_problems(
        &[json!({ "code": "no_leader", "topic": "t", "partition": 0 })],
        &[json!("t/0")],
    );
    assert_eq!(
        three
            .run(&["topic", "alter", "t", "--replication", "1", "--no-wait"])
            .0,
        Some(0)
    );

    let repeated = three.text(&["topic", "alter", "t", "--replication", "1", "-o", "json"]);
    let message = error_message(&repeated, "no_leader");
    assert_wording("stalled move", message.lines().next().unwrap());

    three.recover_one(&["partition", "recover", "t/0"]);
    assert_eq!(three.numbers(), [1, 2]);
}

#[test]
fn a_lone_founder_with_an_empty_disk_does_not_start_a_second_cluster() {
    let mut cluster = ThreeBrokers::unstarted();
    let alone = [format!("--grpc={}", cluster.addresses[0])];
    cluster.start_with(1, &alone, &[]);
    for node in [2, 3] {
        cluster.join(node, 1);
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
    cluster.kill(1);
    std::fs::remove_dir_all(cluster.data_dir(1)).expect("removed");

    // The second time it is a supervisor's restart, which is refused before the broker listens.
    for refusals in 1..=2 {
        cluster.start_with(1, &alone, &[]);
        assert!(!cluster.wait_for_exit(1).success());

        let log = cluster.log(1);
        let failures: Vec<_> = log
            .lines()
            .filter(|line| line.contains(" ERROR ") && line.contains("second-cluster"))
            .collect();
        assert_eq!(failures.len(), refusals, "{log}");
        assert_wording(
            &format!("second cluster, start {refusals}"),
            failures[refusals - 1],
        );
    }

    assert_eq!(cluster.log(1).matches("formatted=").count(), 2);

    // The message's advice works.
    eventually_contains("Some(0)", || {
        format!(
            "{:?}",
            cluster.run(&["cluster", "replace", "1", "--no-wait"]).0
        )
    });

    // The same mistake is also caught after the replacement, and after the other brokers have restarted.
    for restarted in [&[][..], &[2, 3]] {
        for &node in restarted {
            cluster.stop(node);
            cluster.join(node, 5 - node);
        }
        cluster.until_ok(&["cluster", "snapshot"]);

        std::fs::remove_dir_all(cluster.data_dir(1)).expect("removed");
        cluster.start_with(1, &alone, &[]);
        assert!(!cluster.wait_for_exit(1).success());
        assert!(cluster.data_dir(1).join("second-cluster").exists());
    }

    std::fs::remove_dir_all(cluster.data_dir(1)).expect("removed");
    cluster.join(1, 2);

    eventually_contains("3 up", || {
        format!(
            "{} up",
            cluster.text(&["cluster", "nodes"]).matches(" up ").count()
        )
    });
}

#[test]
fn a_token_adopts_one_copy_once() {
    let mut broker = crate::common::Broker::start();
    broker.ok(&["produce", "t"], b"one\n");
    broker.kill();

    let data = broker.data().join("data");
    let backup = broker.data().join("backup");
    std::fs::rename(&data, &backup).expect("renamed");

    let restore = || {
        assert!(
            Command::new("cp")
                .arg("-a")
                .arg(&backup)
                .arg(&data)
                .status()
                .expect("cp runs")
                .success()
        )
    };

    let token = |refusal: String| {
        refusal
            .split("--adopt-copy-token ")
            .nth(1)
            .expect("a token")[..8]
            .to_owned()
    };

    restore();
    let first = token(broker.refuses_to_start());
    assert_eq!(
        token(broker.refuses_to_start()),
        first,
        "a refused start changes nothing"
    );

    // The token stays in the configuration.
    for _ in 0..2 {
        broker.start_again(&["--adopt-copy-token", &first]);
        assert_eq!(broker.text(&["consume", "t", "--until-end"], b""), "one\n");
        broker.kill();
    }

    std::fs::remove_dir_all(&data).expect("removed");
    restore();
    assert_ne!(
        token(broker.refuses_to_start_with(&["--adopt-copy-token", &first])),
        first
    );
}

#[test]
fn adopt_copy_flag_logs_a_warning() {
    let mut cluster = ThreeBrokers::unstarted();
    cluster.start_one(1, &["--adopt-copy"]);
    eventually_contains(&event("copy_check_disabled"), || cluster.log(1));
}

#[test]
fn a_replica_that_failed_to_open_opens_once_the_cause_is_gone() {
    let mut three = ThreeBrokers::start(1);
    three.write("t", "1\n");
    three.kill(3);

    // A link to itself cannot be listed, even by root.
    let log = three.data_dir(3).join("groups/1");
    let aside = three.data_dir(3).join("aside");
    std::fs::rename(&log, &aside).expect("renamed");
    std::os::unix::fs::symlink("1", &log).expect("linked");
    three.start_one(3, &[]);
    three.until_problems(
        &[json!({ "code": "replica_offline", "broker": 3, "topic": "t", "partition": 0 })],
        &[],
    );
    std::fs::remove_file(&log)
        .and_then(|()| std::fs::rename(&aside, &log))
        .expect("restored");
    three.until_healthy();
    three.kill(1);
    three.write("t", "2\n");
    assert_eq!(three.numbers(), [1, 2]);
}
