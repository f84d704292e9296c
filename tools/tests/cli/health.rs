//! Tests `cluster health` and the brokers' diagnostic logs on three brokers. Each problem must be reported once, and
//! must name its topic and partition.

use crate::common::three::ThreeBrokers;
use raftline_wait::eventually;
use serde_json::Value;

/// The topic's partition count. It is large enough for the test to notice if a broker logs one line per partition.
const PARTITIONS: usize = 36;

#[test]
fn broker_failure_logs_a_few_lines_and_health_reports_its_effects() {
    let mut three = ThreeBrokers::start(PARTITIONS);
    assert_eq!(three.under_replicated(), 0);

    let before = three.log(1).len();
    three.kill(3);

    // Each leader reports its own partitions, at its own pace.
    three.until_named(
        &[
            "broker 3 does not answer",
            "broker 3 is not in sync in t/0, t/1, t/2 and 33 more",
        ],
        &[],
    );
    assert_eq!(three.under_replicated(), PARTITIONS);

    eventually("a log line about the new leaders", || {
        three.log(1)[before..].contains("leaders changed")
    });

    let log = three.log(1)[before..].to_owned();
    let lines = |what: &str| log.lines().filter(|line| line.contains(what)).count();
    assert_eq!(lines("WARN") + lines("ERROR"), 1, "{log}");
    assert_eq!(lines("broker 3 is down"), 1, "{log}");
    assert!(lines("leaders changed") <= 3 && lines(" t/") >= 1, "{log}");
    assert!(
        log.lines().count() <= 8,
        "not a line for each partition: {log}"
    );
    assert!(!three.log(1).contains("group="), "{}", three.log(1));

    // An unreachable peer is retried repeatedly, but logged only once.
    three.start_one(3, &[]);
    three.until_healthy();
    assert_eq!(three.under_replicated(), 0);

    three.kill(1);
    three.kill(2);
    let before = three.log(3).len();
    three.kill(3);
    three.start_one(3, &[]);

    let said = |log: &str| log.matches("cannot be reached").count();
    eventually("a log line about each peer", || {
        said(&three.log(3)[before..]) >= 2
    });

    three.start_one(1, &[]);
    three.start_one(2, &[]);
    three.until_healthy();
    assert_eq!(
        said(&three.log(3)[before..]),
        2,
        "of each peer once: {}",
        three.log(3)
    );
}

#[test]
fn health_reports_each_problem_of_a_broker() {
    let mut three = ThreeBrokers::start(PARTITIONS);
    // Another group's segment in a log closes the replica. Unlike corruption, this does not trigger a rebuild.
    let (_, described) = three.run(&["topic", "describe", "t"]);
    let group = described["partitions"][4]["group"]
        .as_u64()
        .expect("a group");

    three.kill(2);
    let segment = three
        .data_dir(2)
        .join(format!("groups/{group}/0000000000000001.segment"));
    std::fs::copy(
        three.data_dir(2).join("groups/0/0000000000000001.segment"),
        segment,
    )
    .expect("writable");

    three.start_one(2, &["--disk-reserve", "1024TiB"]);

    // A broker with a full disk transfers its leaderships. Any resulting imbalance is only a warning.
    three.until_named(
        &[
            "broker 2 took its replica of t/4 offline",
            "it rejects produce requests",
        ],
        &[],
    );
    assert_eq!(three.under_replicated(), 1);

    let (_, topics) = three.run(&["topic", "list"]);
    assert_eq!(topics[0]["partitions"][4]["under_replicated"], true);
    assert!(
        three.log(2).contains("partition=\"t/4\""),
        "{}",
        three.log(2)
    );

    let refused = three.text(&["partition", "transfer", "t/4", "--to", "2"]);
    assert!(
        refused.contains("broker 2 cannot lead t/4, because its replica is offline"),
        "{refused}"
    );

    // Leave one free file descriptor, which the health request's connection takes.
    let pid = three.pid(1);
    let nofile = rustix::process::Resource::Nofile;
    let own = rustix::process::getrlimit(nofile);
    let limit = |current| {
        let limit = rustix::process::Rlimit { current, ..own };
        rustix::process::prlimit(Some(pid), nofile, limit).expect("it is ours");
    };

    let is_open = |descriptor: &u64| {
        std::fs::exists(format!("/proc/{}/fd/{descriptor}", pid.as_raw_pid())).expect("it is ours")
    };
    limit(
        (0..)
            .find(|descriptor| !is_open(descriptor))
            .map(|free| free + 1),
    );

    let others = [
        "produce requests",
        "does not",
        "cannot reach",
        "cannot vote",
        "is stalled",
        "not in sync",
        "rejected connections",
    ];

    three.until_named(
        &[
            "broker 2 took its replica of t/4 offline",
            "descriptors open",
        ],
        &others,
    );

    // Logs wait for a descriptor, to be opened or written, and resume as soon as one is available.
    three.run(&[
        "topic",
        "create",
        "u",
        "--partitions",
        "9",
        "--replication",
        "3",
    ]);

    let waits = |log: &str| {
        log.contains("logs cannot be opened because no file descriptor")
            || log.contains("failed to append to the log")
    };
    eventually("a log to wait for a descriptor", || waits(&three.log(1)));

    limit(own.maximum);
    three.until_named(
        &[
            "broker 2 took its replica of t/4 offline",
            "broker 1: partitions had to wait for a free file descriptor",
        ],
        &others,
    );
}

#[test]
fn health_warns_if_one_broker_leads_all_partitions() {
    // On a busy machine, the first leaderships would otherwise return before the last has moved.
    let three = ThreeBrokers::start_all_with(PARTITIONS, &["--preferred-leader-after-ms=0"]);
    for partition in 0..PARTITIONS {
        let place = format!("t/{partition}");
        // Another transfer may be in progress. A transfer to the current leader succeeds.
        eventually("the transfer", || {
            three.run(&["partition", "transfer", &place, "--to", "1"]).0 == Some(0)
        });
    }

    let (code, health) = three.run(&["cluster", "health"]);
    assert_eq!(
        (code, &health["healthy"]),
        (Some(0), &Value::Bool(true)),
        "{health}"
    );
    assert!(
        health["warnings"][0]
            .as_str()
            .is_some_and(|text| text.contains("leads all 36")),
        "{health}"
    );
}
