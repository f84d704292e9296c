//! Tests `cluster health` and the brokers' diagnostic logs on three brokers. Each problem must be reported once, and
//! must name its topic and partition.

use crate::common::three::ThreeBrokers;
use crate::common::{console_request, error_message};
use crate::wording::assert_wording;
use raftline_tests::event;
use raftline_wait::eventually;
use serde_json::json;

/// The topic's partition count. It is large enough for the test to notice if a broker logs one line per partition.
const PARTITIONS: usize = 36;

/// Waits until `expected` partitions are under-replicated. A broker that pauses is briefly out of sync.
#[track_caller]
fn until_under_replicated(three: &ThreeBrokers, expected: usize) {
    eventually(&format!("{expected} under-replicated partitions"), || {
        let count = three.under_replicated();
        (count == expected).then_some(()).ok_or(count)
    });
}

#[test]
fn broker_failure_logs_a_few_lines_and_health_reports_its_effects() {
    let mut three = ThreeBrokers::start(PARTITIONS);
    until_under_replicated(&three, 0);

    let before = three.log(1).len();
    three.kill(3);

    // Each leader reports its own partitions, at its own pace.
    let problems = three.until_problems(
        &[
            json!({ "code": "broker_down", "broker": 3 }),
            json!({ "code": "out_of_sync", "broker": 3, "count": PARTITIONS }),
        ],
        &[],
    );
    // A backlog may follow the list.
    let list = problems[1].split_inclusive("33").next().unwrap();
    assert_wording("many partitions out of sync", list);
    until_under_replicated(&three, PARTITIONS);

    eventually("a log line about the new leaders", || {
        three.log(1)[before..].contains(&event("leaders_changed"))
    });

    let log = three.log(1)[before..].to_owned();
    let lines = |what: &str| log.lines().filter(|line| line.contains(what)).count();
    assert_eq!(lines("WARN") + lines("ERROR"), 1, "{log}");
    assert_eq!(lines(&format!("{} peer=3", event("peer_down"))), 1, "{log}");
    assert!(
        lines(&event("leaders_changed")) <= 3 && lines(" t/") >= 1,
        "{log}"
    );
    assert!(
        log.lines().count() <= 8,
        "not a line for each partition: {log}"
    );
    assert!(!three.log(1).contains("group="), "{}", three.log(1));

    // An unreachable peer is retried repeatedly, but logged only once.
    three.start_one(3, &[]);
    three.until_healthy();
    until_under_replicated(&three, 0);

    three.kill(1);
    three.kill(2);
    let before = three.log(3).len();
    three.kill(3);
    three.start_one(3, &[]);

    let said = |log: &str| log.matches(&event("peer_unreachable")).count();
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
fn the_cli_the_console_and_top_show_the_same_findings() {
    let mut three = ThreeBrokers::unstarted();
    for node in [1, 2] {
        three.start_one(node, &["--kafka=127.0.0.1:0", "--http=127.0.0.1:0"]);
    }
    three.start_one(3, &[]);
    three.until_healthy();

    let warning = "there is no Kafka listener on broker 3,";
    eventually("the console to agree with the CLI", || {
        let (_, cli) = three.run(&["cluster", "health"]);
        let console = console_request(&three.data_dir(1), "GET", "overview", "");
        let fields = ["healthy", "problems", "warnings"];
        let agree = fields.iter().all(|field| cli[field] == console[field]);

        let has_code = console["findings"]
            .to_string()
            .contains("\"kafka_listener_missing\"");

        if agree && has_code && cli["warnings"].to_string().contains(warning) {
            Ok(())
        } else {
            Err((cli, console))
        }
    });

    let top = three.text(&["top", "--interval", "1"]);
    assert!(top.contains(warning), "{top}");

    let (_, top) = three.run(&["top", "--interval", "1"]);
    assert!(
        top["health"]["warnings"].to_string().contains(warning),
        "{top}"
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
    three.until_problems(
        &[
            json!({ "code": "replica_offline", "broker": 2, "topic": "t", "partition": 4 }),
            json!({ "code": "disk_full", "broker": 2 }),
        ],
        &[],
    );
    until_under_replicated(&three, 1);

    let (_, topics) = three.run(&["topic", "list"]);
    assert_eq!(topics[0]["partitions"][4]["under_replicated"], true);
    assert!(
        three.log(2).contains("partition=\"t/4\""),
        "{}",
        three.log(2)
    );

    let printed = three.text(&["partition", "transfer", "t/4", "--to", "2", "-o", "json"]);
    let message = error_message(&printed, "invalid_request");
    // The cause follows the suggested command only if the answering broker knows it.
    let (refusal, _) = message.split_once("`raftline").expect(&message);
    assert_wording("transfer to an offline replica", refusal);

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

    // The free descriptor is for the CLI's connection. After an election a log may take it, so each attempt calls this.
    let leave_one_descriptor = || {
        let free = (0..).find(|descriptor| !is_open(descriptor));
        limit(free.map(|free| free + 1));
    };

    let others = [
        "disk_full",
        "disk_low",
        "broker_down",
        "peer_unreachable",
        "replica_joining",
        "shard_stalled",
        "out_of_sync",
        "connection_limit",
    ]
    .map(|code| json!({ "code": code }));

    eventually("a shortage of descriptors", || {
        leave_one_descriptor();
        three.check_problems(
            &[
                json!({ "code": "replica_offline", "broker": 2, "topic": "t", "partition": 4 }),
                json!({ "code": "file_descriptors_low" }),
            ],
            &others,
        )
    });

    // Logs wait for a descriptor, to be opened or written, and resume as soon as one is available.
    let create = "topic create u --partitions 9 --replication 3 --if-not-exists";
    eventually("a log to wait for a descriptor", || {
        let log = three.log(1);
        if log.contains(&event("log_open_delayed")) || log.contains(&event("log_append_failed")) {
            return Ok(());
        }

        leave_one_descriptor();
        Err(three.run(&Vec::from_iter(create.split(' '))))
    });

    limit(own.maximum);
    three.until_problems(
        &[
            json!({ "code": "replica_offline", "broker": 2, "topic": "t", "partition": 4 }),
            json!({ "code": "file_descriptors_exhausted", "broker": 1 }),
        ],
        &others,
    );
}

#[test]
fn health_warns_if_one_broker_leads_all_partitions() {
    // On a busy machine, the first leaderships would otherwise return before the last has moved.
    let three = ThreeBrokers::start_all_with(PARTITIONS, &["--preferred-leader-after-ms=0"]);

    // An election may take a leadership from broker 1 again, so each attempt repeats the transfers.
    eventually("a warning that broker 1 leads all partitions", || {
        for partition in 0..PARTITIONS {
            let place = format!("t/{partition}");
            // Another transfer may be in progress. A transfer to the current leader succeeds.
            three.until_ok(&["partition", "transfer", &place, "--to", "1"]);
        }

        // Right after a transfer, the new leader may not have been announced yet.
        let health = three.until_ok(&["cluster", "health"]);
        assert_eq!(health["healthy"], true, "{health}");

        let warning = &health["warning_details"][0];
        if warning["code"] == "uneven_leaders" && warning["count"] == PARTITIONS {
            Ok(())
        } else {
            Err(health)
        }
    });
}
