//! Redrives in the console and the CLI, across recreated topics, a failover, a restore and an upgrade.

use crate::common::three::ThreeBrokers;
use crate::common::{Broker, console_request, eventually_contains};
use raftline_wait::eventually;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

const CREATE_LETTERS: &str = "topic create dlq.t -p 1 -c errors.deadletterqueue.group.enable=true";
const CREATE_GROUP: &str =
    "share create g --dlq dlq.t -c errors.deadletterqueue.copy.record.enable=false";
const REJECT: &str = "consume t --share g --reject -n 2";
const READ: &str = "consume t --until-end --isolation read-committed";

/// The console's page for `dlq.t`, which remembers the topic's id as a browser does.
struct Page {
    data_dir: PathBuf,
    query: String,
}

impl Page {
    /// Waits until the topic has `count` letters.
    fn open(data_dir: PathBuf, count: usize) -> Self {
        let mut page = Self {
            data_dir,
            query: "name=dlq.t".to_owned(),
        };
        let listing = eventually("the dead letters", || {
            let listing = page.request("GET", "letters", "");
            if listing["letters"] == count {
                Ok(listing)
            } else {
                Err(listing)
            }
        });

        page.query = format!("name=dlq.t&id={}", listing["id"].as_str().unwrap());
        page
    }

    fn of(broker: &Broker, count: usize) -> Self {
        Self::open(broker.data().join("data"), count)
    }

    /// Redrives one letter, and retries while the cluster is unavailable.
    fn redrive(&self, offset: u64) -> Value {
        let choice = json!({ "letters": [[0, offset]] }).to_string();

        eventually("the redrive to be decided", || {
            let answer = self.request("PUT", "redrive", &choice);
            if answer["status"] == 503 {
                Err(answer)
            } else {
                Ok(answer)
            }
        })
    }

    #[track_caller]
    fn assert_redrive(&self, offset: u64, status: u16) {
        let answer = self.redrive(offset);
        assert_eq!(answer["status"], status, "{answer}");
    }

    /// Retries after any error, because a former leader rejects the records.
    fn until_redriven(&self, offset: u64) {
        eventually("the redrive to succeed", || {
            let answer = self.redrive(offset);
            (answer["status"] == 200).then_some(()).ok_or(answer)
        });
    }

    fn request(&self, method: &str, view: &str, body: &str) -> Value {
        console_request(
            &self.data_dir,
            method,
            &format!("{view}?{}", self.query),
            body,
        )
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn run(broker: &Broker, line: &str) -> String {
    broker.text(&words(line), b"")
}

/// Waits for the committed records of `t`, because commit markers can follow the response to a redrive.
#[track_caller]
fn assert_records(broker: &Broker, expected: &str) {
    let records = eventually_contains(expected, || run(broker, READ));
    assert_eq!(records, expected);
}

/// Runs a redrive, and checks its numbers of resent, duplicate and missing records.
#[track_caller]
fn assert_totals(broker: &Broker, line: &str, expected: [u64; 3]) {
    let report = broker.json(&words(line), b"");
    let totals = ["records", "duplicates", "missing"].map(|name| report[name].as_u64().unwrap());
    assert_eq!(totals, expected, "{report}");
}

fn recreate_source(broker: &Broker) {
    run(broker, "topic delete t --yes");
    run(broker, "topic create t -p 1");
}

/// Returns the time of a producer whose clock is ten minutes fast.
fn future_timestamp() -> u128 {
    UNIX_EPOCH.elapsed().unwrap().as_millis() + 600_000
}

/// Rejects the records `a` and `b` of a new topic `t`. Their letters hold no copies.
fn two_letters(broker: &Broker) -> Page {
    run(broker, "topic create t -p 1");
    broker.ok(&words("produce t"), b"a\nb");
    for line in [CREATE_LETTERS, CREATE_GROUP, REJECT] {
        run(broker, line);
    }

    Page::of(broker, 2)
}

#[test]
fn a_recreated_source_is_not_mistaken_for_the_deleted_one() {
    let broker = Broker::start();
    let page = two_letters(&broker);
    page.assert_redrive(0, 200);

    run(&broker, "topic delete t --yes");
    page.assert_redrive(1, 422);

    run(&broker, "topic create t -p 1");
    broker.ok(&words("produce t"), b"c\nd");
    page.assert_redrive(1, 422);
    assert_records(&broker, "c\nd\n");

    // The letter for `c` names the same offset as the redriven letter for `a`.
    run(&broker, REJECT);
    Page::of(&broker, 4).assert_redrive(2, 200);
    assert_records(&broker, "c\nd\nc\n");

    // The stale letter is reported, and the letter after it is still redriven.
    let answer = page.request("PUT", "redrive", r#"{"letters": [[0, 1], [0, 3]]}"#);
    assert_eq!(answer["status"], 422, "{answer}");
    assert_records(&broker, "c\nd\nc\nd\n");

    assert_totals(&broker, "dlq redrive dlq.t --letter 0@1 --to t", [0, 0, 1]);
}

#[test]
fn a_redrive_of_all_letters_skips_only_the_stale_one() {
    let broker = Broker::start();
    two_letters(&broker);
    assert_totals(&broker, "dlq redrive dlq.t -n 1", [1, 0, 0]);

    recreate_source(&broker);
    assert_totals(&broker, "dlq redrive dlq.t --dry-run", [0, 0, 1]);

    broker.ok(&words("produce t"), b"c\nd");
    run(&broker, REJECT);
    Page::of(&broker, 4);
    assert_totals(&broker, "dlq redrive dlq.t", [2, 0, 1]);
    assert_records(&broker, "c\nd\nc\nd\n");
}

#[test]
fn future_and_repeated_timestamps_do_not_mislead_a_redrive() {
    let broker = Broker::start();
    let produce = format!("produce t --timestamp {}", future_timestamp());
    run(&broker, "topic create t -p 1");
    broker.ok(&words(&produce), b"a\nb");
    for line in [CREATE_LETTERS, CREATE_GROUP, REJECT] {
        run(&broker, line);
    }
    Page::of(&broker, 2).assert_redrive(0, 200);

    recreate_source(&broker);
    broker.ok(&words(&produce), b"c\nd");
    run(&broker, REJECT);
    let page = Page::of(&broker, 4);
    page.assert_redrive(1, 422);
    page.assert_redrive(2, 200);
    assert_records(&broker, "c\nd\nc\n");

    // A restored topic looks the same, so the user may trust the letter.
    assert_totals(&broker, "dlq redrive dlq.t --letter 0@1 --to t", [1, 0, 0]);
}

#[test]
fn letters_of_older_releases_and_of_linked_clusters_are_redriven() {
    let broker = Broker::start();
    let timestamp = future_timestamp();
    run(&broker, "topic create t -p 1");
    run(&broker, CREATE_LETTERS);
    broker.ok(
        &words(&format!("produce t --timestamp {timestamp}")),
        b"a\nb\nc",
    );

    let foreign_ids = "raftline.topic.id=1 raftline.dlq.id=2";
    for headers in [
        "offset=0".to_owned(),
        "offset=0".to_owned(),
        format!("offset=1 {foreign_ids} raftline.timestamp=7"),
        format!("offset=2 {foreign_ids} raftline.timestamp={timestamp}"),
    ] {
        let flags = format!(" topic=t partition=0 {headers}").replace(' ', " -H __dlq.errors.");
        broker.ok(
            &words(&format!("produce dlq.t --json{flags}")),
            br#"{"value": null}"#,
        );
    }

    assert_totals(&broker, "dlq redrive dlq.t", [2, 1, 1]);
    assert_records(&broker, "a\nb\nc\na\nc\n");
}

#[test]
fn a_recreated_dead_letter_topic_has_its_own_progress() {
    let broker = Broker::start();
    let outdated = two_letters(&broker);
    outdated.assert_redrive(1, 200);
    outdated.assert_redrive(0, 200);

    run(&broker, "topic delete dlq.t --yes");
    outdated.assert_redrive(0, 404);

    run(&broker, CREATE_LETTERS);
    run(&broker, REJECT);
    let page = Page::of(&broker, 2);
    outdated.assert_redrive(1, 422);
    page.assert_redrive(0, 200);
    assert_records(&broker, "a\nb\nb\na\nb\n");
}

#[test]
fn each_letter_is_redriven_once_across_a_failover() {
    let mut three = ThreeBrokers::start_all_with(1, &["--http=127.0.0.1:0"]);
    three.write("t", "a\nb");
    for line in [CREATE_LETTERS, CREATE_GROUP, REJECT] {
        three.text_once_ok(&words(line));
    }
    Page::open(three.data_dir(1), 2).until_redriven(1);
    three.until_healthy();

    let leader = eventually("the source's leader", || {
        three.until_ok(&words("partition list --topic t"))[0]["leader"].as_u64()
    });
    let leader = usize::try_from(leader).unwrap();
    let page = Page::open(three.data_dir(leader % 3 + 1), 2);
    three.kill(leader);

    for offset in [0, 1, 0] {
        page.until_redriven(offset);
    }

    let expected = "a\nb\nb\na\n";
    let records = eventually_contains(expected, || three.text_once_ok(&words(READ)));
    assert_eq!(records, expected);
}

#[test]
fn a_restore_keeps_the_progress_of_its_backup() {
    let bucket = tempfile::tempdir().unwrap();
    let url = bucket.path().to_str().unwrap();
    let flags = ["--bucket", url, "--backup-interval-ms=0"];
    let restore = format!("cluster restore --from-bucket {url} --nodes 1");

    let mut old = Broker::start_with(&flags);
    let page = two_letters(&old);
    page.assert_redrive(1, 200);
    assert_eq!(page.redrive(1)["duplicates"], 1);

    eventually("a backup with the progress topic", || {
        run(&old, "backup create");
        let plan = old.run(&words(&format!("{restore} --dry-run -o json")), b"");
        let plan: Value = serde_json::from_slice(&plan.stdout).unwrap_or_default();
        let has_progress = plan["partitions"].to_string().contains("raftline-redrives");
        (has_progress && plan["left_out"] == json!([]))
            .then_some(())
            .ok_or(plan)
    });
    old.kill();

    let mut new = Broker::unstarted();
    let restored = new.data().join("restored");
    run(&new, &format!("{restore} --to {}", restored.display()));
    std::fs::rename(restored.join("node-1"), new.data().join("data")).unwrap();
    new.start_again(&flags);
    assert_records(&new, "a\nb\nb\n");

    let page = Page::of(&new, 2);
    page.assert_redrive(1, 200);
    page.assert_redrive(0, 200);
    assert_records(&new, "a\nb\nb\na\n");
}

#[test]
fn the_console_knows_the_letters_that_the_cli_redrove() {
    let broker = Broker::start();
    let page = two_letters(&broker);

    run(&broker, "dlq redrive dlq.t --letter 0@1");
    assert_eq!(page.redrive(1)["duplicates"], 1);

    page.assert_redrive(0, 200);
    assert_records(&broker, "a\nb\nb\na\n");
}
