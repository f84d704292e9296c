//! Tests the commands that grow and shrink a cluster.

use crate::common::Broker;
use crate::common::workload::Workload;
use crate::wording::{assert_wording, without_numbers};
use raftline_shard::limits::{GROUP_PARTITIONS, SHARE_PARTITIONS, TRANSACTION_PARTITIONS};
use raftline_wait::eventually;
use serde_json::{Value, json};

/// Returns the number of replicas on each of brokers 1 to 3, according to `partition list`.
fn held(broker: &Broker) -> Vec<u64> {
    let partitions = broker.json(&["partition", "list"], b"");
    let replicas = partitions
        .as_array()
        .expect("a list")
        .iter()
        .map(|found| found["replicas"].clone());
    let replicas: Vec<u64> = replicas
        .flat_map(|nodes| serde_json::from_value::<Vec<u64>>(nodes).expect("numbers"))
        .collect();
    (1..=3)
        .map(|node| replicas.iter().filter(|replica| **replica == node).count() as u64)
        .collect()
}

#[test]
fn add_drain_and_replication_changes_move_replicas() {
    let first = Broker::start();
    first.ok(&["topic", "create", "t", "--partitions", "6"], b"");
    let lines: String = (0..600).map(|number| format!("{number}\n")).collect();
    first.ok(&["produce", "t"], lines.as_bytes());

    first.assert_fails(
        &["topic", "alter", "t", "--replication", "2"],
        b"",
        "not_enough_brokers",
    );

    let second = Broker::join(&first, 2);
    assert_eq!(held(&first), [6, 0, 0]);

    let added = second.json(&["cluster", "add", "2"], b"");
    assert_eq!(
        (added["moved"].as_array().map(Vec::len), &added["done"]),
        (Some(3), &json!(true))
    );
    assert_eq!(held(&second), [3, 3, 0]);
    assert_wording(
        "add without moves",
        &second.text(&["cluster", "add", "2"], b""),
    );

    second.ok(&["topic", "alter", "t", "--replication", "2"], b"");
    assert_eq!(held(&first), [6, 6, 0]);

    let stuck = first.refused(&["cluster", "drain", "1"], b"");
    assert!(
        stuck.contains("t/0") && stuck.contains("raftline broker --join"),
        "{stuck}"
    );

    for _ in 0..2 {
        assert_wording(
            "snapshot",
            &without_numbers(&second.text(&["cluster", "snapshot"], b"")),
        );
    }

    let third = Broker::join(&second, 3);
    assert_eq!(third.json(&["cluster", "drain", "2"], b"")["done"], true);
    assert_eq!(held(&third), [6, 0, 6]);
    assert_wording(
        "drain without moves",
        &third.text(&["cluster", "drain", "2"], b""),
    );
    assert_eq!(
        third.json(&["cluster", "cancel", "2"], b"")["taken_back"],
        json!([])
    );

    let mut read: Vec<u32> = third
        .text(&["consume", "t", "--until-end"], b"")
        .lines()
        .map(|line| line.parse().expect("a number"))
        .collect();
    read.sort_unstable();
    assert!(read.into_iter().eq(0..600), "all is there, once");

    let message = first.assert_fails(&["cluster", "drain", "9"], b"", "unknown_broker");
    assert!(message.contains("1,2,3"), "{message}");

    eventually("a healthy status", || {
        let status: Value = first.json(&["cluster", "status"], b"");
        (status["healthy"] == true).then_some(()).ok_or(status)
    });
}

#[test]
fn internal_topics_gain_replicas_when_the_third_broker_joins() {
    let mut first = Broker::start();
    let mut workload = Workload::start(vec![first.address.clone()]);
    let all = held(&first)[0];
    assert!(all > u64::from(GROUP_PARTITIONS + TRANSACTION_PARTITIONS + SHARE_PARTITIONS));

    let second = Broker::join(&first, 2);
    assert_eq!(
        held(&first),
        [all, 0, 0],
        "two replicas tolerate no failure"
    );

    let _third = Broker::join(&first, 3);
    eventually("three replicas of each partition", || {
        let counts = held(&first);
        (counts == [all; 3]).then_some(()).ok_or(counts)
    });

    // An operator's choice stays, also under a new controller.
    first.ok(
        &[
            "topic",
            "alter",
            "__transaction_state",
            "--replication",
            "2",
        ],
        b"",
    );
    first.kill_and_restart();
    let expected = 3 * all - u64::from(TRANSACTION_PARTITIONS);
    assert_eq!(held(&second).iter().sum::<u64>(), expected);

    workload.run_round();
}

#[test]
fn topics_whose_replication_factor_nobody_chose_grow_with_the_cluster() {
    let first = crate::common::Broker::start();
    for command in [
        "topic create default",
        "table create settings",
        "topic create chosen -r 1",
    ] {
        first.ok(&command.split(' ').collect::<Vec<_>>(), b"");
    }
    first.ok(&["cluster", "snapshot"], b"");

    let _others = [2, 3].map(|node| crate::common::Broker::join(&first, node));
    let in_sync = |topic: &str| {
        let partitions = first.json(&["partition", "list", "--topic", topic], b"");
        partitions[0]["in_sync"].as_array().map(Vec::len)
    };
    raftline_wait::eventually("the topics to have three replicas", || {
        in_sync("default") == Some(3) && in_sync("settings") == Some(3)
    });
    assert_eq!(in_sync("chosen"), Some(1));

    let created = first.run(&["topic", "create", "pair", "-r", "2"], b"");
    let warnings = String::from_utf8_lossy(&created.stderr);
    assert!(
        warnings.contains("warning: pair: with 2 replicas"),
        "{warnings}"
    );
}
