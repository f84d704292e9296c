//! Deletions and config changes of a topic whose majority does not reach the controller.

use crate::common::eventually_contains;
use crate::common::three::ThreeBrokers;
use raftline_wait::eventually;
use rustix::process::Signal;
use serde_json::{Value, json};

const FAST_CHECKS: &str = "--cleanup-interval-ms=100";
const VOTERS: [usize; 3] = [1, 2, 3];
const OUTSIDERS: [usize; 2] = [4, 5];

fn run(cluster: &ThreeBrokers, line: &str) -> Value {
    cluster.until_ok(&line.split(' ').collect::<Vec<_>>())
}

fn join(cluster: &mut ThreeBrokers, node: usize) {
    let place = [
        format!("--grpc={}", cluster.addresses[node - 1]),
        format!("--join={}", cluster.addresses[0]),
    ];
    cluster.start_with(node, &place, &[FAST_CHECKS]);
}

/// Starts five brokers. New topics have their replicas on the brokers 1, 4 and 5, of which only 1 votes on metadata.
fn start() -> ThreeBrokers {
    let mut cluster = ThreeBrokers::start_all_with(1, &[FAST_CHECKS]);
    for node in OUTSIDERS {
        cluster.add_broker();
        join(&mut cluster, node);
    }

    for line in [
        "cluster uncordon 4",
        "cluster uncordon 5",
        "cluster cordon 2",
        "cluster cordon 3",
    ] {
        run(&cluster, line);
    }
    cluster.until_healthy();
    cluster
}

/// Calls `act` with a CLI that knows only the brokers `nodes`.
fn through<T>(
    cluster: &mut ThreeBrokers,
    nodes: &[usize],
    act: impl FnOnce(&ThreeBrokers) -> T,
) -> T {
    let chosen = nodes
        .iter()
        .map(|node| cluster.addresses[node - 1].clone())
        .collect();
    let all = std::mem::replace(&mut cluster.addresses, chosen);

    let outcome = act(cluster);
    cluster.addresses = all;
    outcome
}

/// Freezes the brokers 4 and 5, and waits until the others send them no more metadata.
fn freeze_outsiders(cluster: &ThreeBrokers) {
    let count = |voter, node| {
        cluster
            .log(voter)
            .matches(&format!("broker {node} is down"))
            .count()
    };

    for node in OUTSIDERS {
        let before = VOTERS.map(|voter| count(voter, node));
        cluster.signal(node, Signal::STOP);
        eventually("the broker to count as down", || {
            VOTERS
                .iter()
                .zip(before)
                .all(|(voter, before)| count(*voter, node) > before)
        });
    }
}

/// Kills the voters, and resumes the brokers 4 and 5.
fn leave_outsiders_alone(cluster: &mut ThreeBrokers) {
    for node in VOTERS {
        cluster.kill(node);
    }
    for node in OUTSIDERS {
        cluster.signal(node, Signal::CONT);
    }
}

fn restart_voters(cluster: &mut ThreeBrokers) {
    for node in VOTERS {
        cluster.start_one(node, &[FAST_CHECKS]);
    }
    cluster.until_healthy();
}

#[track_caller]
fn assert_pending(cluster: &mut ThreeBrokers, line: &str) {
    let arguments: Vec<&str> = line.split(' ').collect();
    let printed = through(cluster, &VOTERS, |cluster| cluster.text(&arguments));
    assert!(
        printed.contains("is pending, because brokers 4, 5 have not"),
        "{printed}"
    );
}

#[test]
fn a_longer_retention_is_pending_and_the_cut_off_majority_deletes_nothing() {
    let mut cluster = start();
    run(
        &cluster,
        "topic create kept -p 1 -c retention.bytes=1 -c segment.bytes=4096",
    );

    freeze_outsiders(&cluster);
    assert_pending(&mut cluster, "topic alter kept -c retention.bytes=-1");
    through(&mut cluster, &VOTERS, |cluster| {
        run(
            cluster,
            "quota create --user alice producer_byte_rate=10MiB",
        );
        eventually_contains("topic `kept` is pending", || {
            cluster.text(&["cluster", "health"])
        });
    });

    leave_outsiders_alone(&mut cluster);
    through(&mut cluster, &OUTSIDERS, |cluster| {
        for _ in 0..10 {
            cluster.write("kept", &format!("{}\n", "x".repeat(1000)).repeat(10));
        }
    });

    restart_voters(&mut cluster);
    run(&cluster, "topic alter kept -c retention.bytes=-1");
    let records = cluster.text_once_ok(&["consume", "kept", "--until-end"]);
    assert_eq!(records.lines().count(), 100);
}

#[test]
fn a_deleted_table_keeps_its_name_and_restarted_brokers_do_not_read_it() {
    let mut cluster = start();
    run(&cluster, "table create settings");
    run(&cluster, "table put settings colour old");

    for node in OUTSIDERS {
        cluster.stop(node);
    }
    assert_pending(&mut cluster, "topic delete settings");
    assert_pending(&mut cluster, "table create settings");

    for node in VOTERS {
        cluster.kill(node);
    }
    for node in OUTSIDERS {
        join(&mut cluster, node);
    }
    through(&mut cluster, &OUTSIDERS, |cluster| {
        eventually("the brokers to elect the table's leader", || {
            let (_, partitions) = cluster.run(&["partition", "list", "--topic", "settings"]);
            partitions[0]["leader"].is_u64()
        });

        let (code, value) = cluster.run(&["--timeout=3", "table", "get", "settings", "colour"]);
        assert_ne!(code, Some(0), "{value}");
    });

    restart_voters(&mut cluster);
    run(&cluster, "table create settings");
    assert_eq!(run(&cluster, "table describe settings")["keys"], 0);
}

#[test]
fn replacing_the_brokers_that_are_gone_completes_a_deletion() {
    let mut cluster = start();
    run(&cluster, "topic create orders");

    for node in OUTSIDERS {
        cluster.kill(node);
    }
    assert_pending(&mut cluster, "topic delete orders");

    through(&mut cluster, &VOTERS, |cluster| {
        run(cluster, "cluster replace 4 --no-wait");
        let created = run(cluster, "topic create orders -r 1");
        assert_eq!(created["created"], json!(true));
    });
}
