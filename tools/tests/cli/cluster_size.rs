//! Tests the commands that grow and shrink a cluster.

use crate::common::Broker;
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

    let alone = first.refused(&["topic", "alter", "t", "--replication", "2"], b"");
    assert!(alone.contains("there are only 1"), "{alone}");

    let second = Broker::join(&first, 2);
    assert_eq!(held(&first), [6, 0, 0]);

    let added = second.json(&["cluster", "add", "2"], b"");
    assert_eq!(
        (added["moved"].as_array().map(Vec::len), &added["done"]),
        (Some(3), &json!(true))
    );
    assert_eq!(held(&second), [3, 3, 0]);
    assert!(
        second
            .text(&["cluster", "add", "2"], b"")
            .contains("Nothing to move: broker 2 has its fair share")
    );

    second.ok(&["topic", "alter", "t", "--replication", "2"], b"");
    assert_eq!(held(&first), [6, 6, 0]);

    let stuck = first.refused(&["cluster", "drain", "1"], b"");
    assert!(
        stuck.contains("t/0") && stuck.contains("raftlined --join"),
        "{stuck}"
    );

    for _ in 0..2 {
        assert!(
            second
                .text(&["cluster", "snapshot"], b"")
                .contains("Took a snapshot")
        );
    }

    let third = Broker::join(&second, 3);
    assert!(
        third
            .text(&["cluster", "drain", "2"], b"")
            .contains("broker 2 has no partition replicas")
    );
    assert_eq!(held(&third), [6, 0, 6]);
    assert!(
        third
            .text(&["cluster", "cancel", "2"], b"")
            .contains("no replicas are moving")
    );

    let mut read: Vec<u32> = third
        .text(&["consume", "t", "--until-end"], b"")
        .lines()
        .map(|line| line.parse().expect("a number"))
        .collect();
    read.sort_unstable();
    assert!(read.into_iter().eq(0..600), "all is there, once");

    let unknown = first.refused(&["cluster", "drain", "9"], b"");
    assert!(unknown.contains("its brokers are 1,2,3"), "{unknown}");

    let told: Value = first.json(&["cluster", "status"], b"");
    assert_eq!(told["healthy"], true, "{told}");
}
