//! The output and exit codes of `raftline cluster rebalance` and `raftline cluster balancer`.

use crate::common::Broker;
use raftline_wait::eventually;
use serde_json::{Value, json};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn run(broker: &Broker, line: &str) -> Value {
    broker.json(&words(line), b"")
}

/// Starts two brokers without automatic balancing. The first has all four partitions of a topic.
fn uneven_pair() -> (Broker, Broker) {
    let first = Broker::start();
    run(&first, "cluster balancer off --report-interval 200ms");
    // The balancer fills no broker whose disk is within ten points of this limit.
    run(&first, "cluster balancer --usage-percent-max 90");
    run(&first, "topic create t -p 4");

    let second = Broker::join(&first, 2);
    (first, second)
}

#[test]
fn settings_are_validated_and_survive_a_restart() {
    let mut broker = Broker::start();
    run(&broker, "cluster balancer off --replace-after 1h30m");
    run(&broker, "cluster balancer --traffic-min 2KiB");

    broker.failure(
        &words("cluster balancer --usage-percent-max 101"),
        b"",
        "invalid_request",
    );
    for line in [
        "cluster balancer --cooldown 15",
        "cluster rebalance --dry-run --cancel",
    ] {
        assert_eq!(
            broker.run(&words(line), b"").status.code(),
            Some(2),
            "{line}"
        );
    }

    broker.kill_and_restart();
    let settings = &run(&broker, "cluster balancer")["settings"];
    assert_eq!(settings["automatic"], false);
    assert_eq!(settings["replace_after_ms"], 5_400_000);
    assert_eq!(settings["traffic_min"], 2048);
    assert!(
        broker
            .text(&words("cluster balancer"), b"")
            .contains("1h30m")
    );
}

#[test]
fn a_rebalance_fills_a_broker_unless_it_is_drained() {
    let (_first, second) = uneven_pair();
    let dry_run = "cluster rebalance --dry-run";

    let plan = eventually("a plan with moves", || {
        let plan = run(&second, dry_run);
        if plan["moves_total"] == 0 {
            Err(plan)
        } else {
            Ok(plan)
        }
    });
    assert_eq!(plan["moves"][0]["to"], json!([2]));
    assert_eq!(plan["brokers"][1]["after"]["replicas"], plan["moves_total"]);
    assert!(second.text(&words(dry_run), b"").contains("4 -> "));

    let rebalance = &run(&second, "cluster rebalance")["rebalance"];
    assert_eq!(rebalance["state"], "finished");
    assert_eq!(rebalance["moves_done"], plan["moves_total"]);
    assert_eq!(
        run(&second, "cluster rebalance --follow")["rebalance"],
        *rebalance
    );
    assert_eq!(
        run(&second, "cluster rebalance --cancel")["cancelled"],
        false
    );

    for undo in ["cluster cancel 2", "cluster uncordon 2", "cluster add 2"] {
        run(&second, "cluster drain 2");
        let state = run(&second, "cluster balancer");
        assert_eq!(state["drained"], json!([2]));
        assert_eq!(state["brokers"][1]["before"]["replicas"], 0);
        assert_eq!(run(&second, dry_run)["moves_total"], 0);

        run(&second, undo);
        assert_eq!(
            run(&second, "cluster balancer")["drained"],
            json!([]),
            "{undo}"
        );
    }
}

#[test]
fn add_reports_that_pinned_partitions_stay() {
    let (first, _second) = uneven_pair();
    for partition in 0..4 {
        run(
            &first,
            &format!("partition move t/{partition} --replicas 1"),
        );
    }

    let added = run(&first, "cluster add 2");

    assert_eq!(added["moved"], json!([]));
    assert_eq!(added["limited_by_pins"], true);
}

#[test]
fn a_pinned_partition_is_listed_and_unpinned_in_place() {
    let broker = Broker::start();
    run(&broker, "topic create t -p 2");

    let moved = broker.run(&words("partition move t/1 --replicas 1"), b"");
    assert!(String::from_utf8_lossy(&moved.stderr).contains("t/1 --unpinned"));
    assert_eq!(run(&broker, "partition list --pinned")[0]["partition"], 1);

    run(&broker, "partition move t/1 --unpinned");
    assert_eq!(run(&broker, "partition list --pinned"), json!([]));
}

#[test]
fn turning_the_balancer_on_ends_the_wait_after_a_cancellation() {
    let broker = Broker::start();
    run(&broker, "cluster balancer on");

    let text = broker.text(&words("cluster rebalance --cancel"), b"");
    assert!(text.contains("Until "), "{text}");

    run(&broker, "cluster balancer on");
    assert!(run(&broker, "cluster balancer")["cancelled_at_ms"].is_null());
}
