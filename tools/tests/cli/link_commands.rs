//! The output, dry runs and exit codes of `raftline link`, between two single brokers.

use crate::common::Broker;
use crate::wording::assert_wording;
use raftline_wait::eventually;
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader};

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

    let report = run(&target, &reverse);
    assert_eq!(report["state"], "done");
    assert_eq!(report["warnings"], json!([]));
    run(&target, "produce orders --template y");
    until_copied(&source, 4);
}

#[test]
fn a_stopped_link_is_a_warning_and_fails_over_only_with_confirmation() {
    let (source, target) = linked_pair();
    run(&source, "topic delete orders");

    let warning = eventually("a warning", || {
        let health = target.healthy_report();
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

/// Returns the code and the resource of each finding.
fn findings(problems: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let problems = problems.as_array().unwrap();

    problems
        .iter()
        .map(|problem| format!("{} {}", text(&problem["code"]), text(&problem["resource"])))
        .collect()
}

/// Returns the report of a command that exits with 10.
fn found_error(broker: &Broker, line: &str) -> Value {
    let output = broker.run(&words(&format!("{line} -o json")), b"");
    assert_eq!(output.status.code(), Some(10), "{output:?}");

    serde_json::from_slice(&output.stdout).unwrap()
}

fn until_blocked_by(broker: &Broker, expected: &[&str]) {
    eventually("the blockers", || {
        let report = found_error(broker, "link promote old --dry-run");
        let blockers = findings(&report["blockers"]);
        (blockers == expected).then_some(()).ok_or(blockers)
    });
}

#[test]
fn missing_names_block_a_promotion_until_they_are_accepted() {
    let (source, target) = linked_pair();
    let patterns = "--topics orders|payments|skipped --exclude-topics skipped --groups billing --groups audit.*";
    let expected = [
        "named_group_missing billing",
        "named_topic_missing payments",
        "pattern_unmatched audit.*",
    ];
    run(&target, &format!("link update old {patterns}"));

    until_blocked_by(&target, &expected[..2]);
    let report = found_error(&target, "link verify old");
    assert_eq!(findings(&report["problems"]), expected);

    eventually("the warnings of a failover", || {
        let report = run(&target, "link failover old --dry-run");
        let warnings = findings(&report["warnings"]);
        (warnings == expected[..2]).then_some(()).ok_or(warnings)
    });

    run(&target, "link pause old");
    eventually("the same warnings after a pause", || {
        let report = run(&target, "link failover old --dry-run");
        let warnings = findings(&report["warnings"]);
        (warnings == ["link_paused ", expected[0], expected[1]])
            .then_some(())
            .ok_or(warnings)
    });
    run(&target, "link resume old");

    let report = run(&target, "link promote old --accept-missing");
    assert_eq!(report["state"], "done");
    assert_eq!(findings(&report["warnings"]), expected);

    // A new link of the same name does not take the promoted topic for its copy.
    run(&target, "link delete old");
    let creation = format!("link create old --source {}", source.kafka());
    let text = target.text(&words(&creation), b"");
    assert!(
        text.contains("warning: orders") && !text.contains("error:"),
        "{text}"
    );
    until_blocked_by(&target, &["topic_exists orders"]);
}

#[test]
fn records_below_the_start_of_a_copy_are_missing_unless_its_retention_deletes_them() {
    let (source, target) = linked_pair();
    run(&source, "topic delete-records orders --before 2 --yes");
    run(&target, "link promote old");
    run(
        &target,
        &format!("link reverse old --to {}", source.address),
    );

    until_blocked_by(&source, &["records_missing orders/0"]);
    let report = found_error(&source, "link verify old");
    let difference = &report["partitions"][0]["differences"][0];
    assert_eq!(difference["code"], "records_missing");
    assert_eq!(difference["offset"], 0);

    eventually("the warning of a failover", || {
        let report = run(&source, "link failover old --dry-run");
        findings(&report["warnings"]) == ["records_missing orders/0"]
    });

    run(
        &source,
        "topic alter orders -c raftline.link.overrides=retention.ms -c retention.ms=1",
    );
    assert_eq!(run(&source, "link verify old")["equal"], true);
    assert_eq!(run(&source, "link promote old")["state"], "done");
}

#[test]
fn a_late_reversal_of_a_compacted_topic_succeeds_with_a_warning() {
    let (source, target) = linked_pair();
    run(&target, "link promote old");
    run(
        &target,
        "topic alter orders -c cleanup.policy=compact -c delete.retention.ms=1",
    );

    let reverse = format!("link reverse old --to {}", source.address);
    let preview = format!("{reverse} --dry-run");
    let text = target.text(&words(&preview), b"");
    assert!(text.contains("warning: orders: "), "{text}");

    for (line, state) in [(preview, "ready"), (reverse, "done")] {
        let report = run(&target, &line);
        assert_eq!(report["state"], state);
        assert_eq!(report["blockers"], json!([]));
        assert_eq!(findings(&report["warnings"]), ["compaction_lag orders"]);
    }
}

#[test]
fn a_failover_reports_that_the_link_is_paused() {
    let (_source, target) = linked_pair();
    run(&target, "link pause old");

    eventually("the paused partition", || {
        let report = run(&target, "link failover old --dry-run");
        report["topics"][0]["partitions"][0]["state"] == "paused"
    });

    let link = run(&target, "link describe old");
    assert!(link["lag_ms"].is_u64(), "{link}");

    for line in ["link failover old --dry-run", "link failover old --yes"] {
        assert_eq!(findings(&run(&target, line)["warnings"]), ["link_paused "]);
    }
}

#[test]
fn a_check_accepts_commas_and_reports_an_empty_selection() {
    let source = Broker::start();
    let target = Broker::start();
    for topic in ["orders-eu", "inventory"] {
        run(&source, &format!("topic create {topic} -p 1"));
    }
    let check = format!("link check --source {} --topics", source.kafka());

    let report = run(&target, &format!("{check} orders-eu,inventory"));
    assert_eq!(report["topics"].as_array().unwrap().len(), 2, "{report}");

    let output = target.run(&words(&format!("{check} orders*")), b"");
    let text = String::from_utf8_lossy(&output.stdout);
    let warning = String::from_utf8_lossy(&output.stderr);
    assert!(
        text.contains("No topic is selected") && !text.contains("Ready"),
        "{text}"
    );
    assert!(warning.contains("write 'orders.*'"), "{warning}");

    // The verdict counts that warning too.
    let text = target.text(&words(&format!("{check} inventory*")), b"");
    assert!(
        text.contains("Ready to link") && !text.contains("0 warnings"),
        "{text}"
    );
}

#[test]
fn a_link_is_awaited_and_watched() {
    let (source, target) = linked_pair();
    run(&source, "produce orders --template x --count 2");

    let link = run(&target, "link status old --wait");
    assert_eq!(link["topics"][0]["partitions"][0]["copied_end"], 5);
    assert_eq!(link["progress"]["percent"], 100);

    eventually("the copy's size", || {
        let progress = run(&target, "link describe old")["progress"].clone();
        (progress["copied_bytes"].as_u64() > Some(0))
            .then_some(())
            .ok_or(progress)
    });

    let mut watcher = target.spawn(&words("link describe old --watch"));
    let mut line = String::new();
    let outcome = BufReader::new(watcher.stdout.take().unwrap()).read_line(&mut line);
    watcher.kill().unwrap();
    watcher.wait().unwrap();
    assert!(outcome.is_ok() && line.contains("100%"), "{line}");

    run(&target, "link pause old");
    eventually("the paused partition", || {
        run(&target, "link describe old")["topics"][0]["partitions"][0]["state"] == "paused"
    });
    let message = target.failure(&words("link describe old --wait"), b"", "invalid_state");
    assert!(message.contains("link resume old"), "{message}");
}

#[test]
fn a_paused_link_has_an_unknown_lag_and_fails_its_verification() {
    let (source, target) = linked_pair();
    run(&target, "link pause old");
    eventually("the paused partition", || {
        run(&target, "link describe old")["topics"][0]["partitions"][0]["state"] == "paused"
    });
    run(&source, "produce orders --template x --count 200");

    let link = run(&target, "link describe old");
    for unknown in [
        &link["lag"],
        &link["topics"][0]["lag"],
        &link["progress"]["percent"],
    ] {
        assert!(unknown.is_null(), "{link}");
    }
    assert!(target.text(&words("link list"), b"").contains(" ? "));

    let report = found_error(&target, "link verify old");
    let difference = &report["partitions"][0]["differences"][0];
    assert_eq!(
        (&difference["code"], &difference["offset"]),
        (&json!("not_copied"), &json!(3))
    );

    // The verification waits for a link that runs.
    run(&target, "link resume old");
    assert_eq!(run(&target, "link verify old")["compared_records"], 203);
}

#[test]
fn a_verification_names_a_deleted_topic_and_compares_the_others() {
    let (source, target) = linked_pair();
    run(&source, "topic create audit -p 1");
    run(&source, "produce audit --template x --count 3");
    run(&target, "link update old --topics .*");
    eventually("the second copy", || {
        let topics = run(&target, "link describe old")["topics"].clone();
        (0..2).all(|index| topics[index]["partitions"][0]["copied_end"] == 3)
    });

    run(&source, "topic delete audit");
    let report = found_error(&target, "link verify old");
    assert_eq!(report["compared_records"], 3);
    assert!(
        findings(&report["problems"]).contains(&"not_verified audit/0".to_owned()),
        "{report}"
    );
}
