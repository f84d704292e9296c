//! The output, dry runs and exit codes of `raftline link`, between two single brokers.

use crate::common::Broker;
use crate::wording::assert_wording;
use raftline_wait::eventually;
use serde_json::{Value, json};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn run(broker: &Broker, line: &str) -> Value {
    broker.json(&words(line), b"")
}

fn until_copied(broker: &Broker, end: u64) {
    eventually("the copy", || {
        let link = run(broker, "link describe old");
        (link["topics"][0]["partitions"][0]["copied_end"] == end)
            .then_some(())
            .ok_or(link)
    });
}

/// Starts a source with three records, and a target that has copied them.
fn linked_pair() -> (Broker, Broker) {
    let source = Broker::start();
    let target = Broker::start();
    run(&source, "topic create orders -p 1");
    run(&source, "produce orders --template x --count 3");

    let settings = format!("--source {} --topics orders", source.kafka());
    assert_eq!(
        run(&target, &format!("link check {settings}"))["ready"],
        true
    );

    run(&target, &format!("link create old {settings} --dry-run"));
    assert_eq!(run(&target, "link list"), json!([]));

    run(&target, &format!("link create old {settings}"));
    until_copied(&target, 3);

    (source, target)
}

#[test]
fn a_link_is_updated_verified_promoted_and_reversed() {
    let (source, target) = linked_pair();
    let reverse = format!("link reverse old --to {}", source.address);

    target.failure(&words("link describe nosuch"), b"", "not_found");
    target.failure(&words("link update old"), b"", "nothing_to_do");
    target.failure(&words(&reverse), b"", "invalid_state");

    run(&target, "link update old --rate 5MB");
    let settings = run(&target, "link describe old")["settings"].clone();
    assert_eq!(settings["bytes_per_second"], 5_000_000);
    assert_eq!(settings["topics"], json!(["orders"]));

    for line in ["link verify old", "link pause old", "link resume old"] {
        assert_wording(line, &target.text(&words(line), b""));
    }

    assert_eq!(run(&target, "topic describe orders")["link"], "old");
    assert_eq!(run(&target, "link promote old")["state"], "done");
    assert_eq!(run(&target, "topic describe orders")["link"], Value::Null);

    assert_eq!(run(&target, &reverse)["state"], "done");
    run(&target, "produce orders --template y");
    until_copied(&source, 4);
}

#[test]
fn a_stopped_link_is_a_warning_and_fails_over_only_with_confirmation() {
    let (source, target) = linked_pair();
    run(&source, "topic delete orders");

    let warning = eventually("a warning", || {
        let health = run(&target, "cluster health");
        let warnings = health["warning_details"].as_array().unwrap();
        warnings
            .iter()
            .find(|warning| warning["code"] == "link_stopped")
            .cloned()
    });
    assert_eq!(warning["link"], "old");

    let preview = target.run(&words("link promote old --dry-run"), b"");
    assert_eq!(preview.status.code(), Some(10), "{preview:?}");
    target.failure(&words("link promote old --wait 0"), b"", "invalid_state");

    assert_eq!(
        run(&target, "link failover old --dry-run")["state"],
        "ready"
    );
    target.failure(&words("link failover old"), b"y\n", "not_confirmed");
    assert_eq!(run(&target, "topic describe orders")["link"], "old");

    let outcome = run(&target, "link failover old --yes");
    assert_eq!(outcome["topics"][0]["end_offsets"], json!([3]));

    run(&target, "link delete old");
    assert_eq!(run(&target, "link list"), json!([]));
}
