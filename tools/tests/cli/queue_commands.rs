//! Tests `raftline consume --share`, `raftline share` and `raftline dlq`, and their permissions.

use crate::common::{Broker, cli_command, error_message, eventually_contains, output_in_time};
use crate::wording::assert_wording;
use serde_json::{Value, json};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn run(broker: &Broker, line: &str, typed: &str) -> String {
    broker.text(&words(line), typed.as_bytes())
}

fn json(broker: &Broker, line: &str) -> Value {
    broker.json(&words(line), b"")
}

#[track_caller]
fn assert_refused(broker: &Broker, line: &str, code: &str) {
    broker.assert_fails(&words(line), b"", code);
}

/// Starts a broker with a topic `t` of one partition.
fn start() -> Broker {
    let broker = Broker::start();
    run(&broker, "topic create t -p 1", "");
    broker
}

/// Makes a new group reject all records of `t`, with dead letters in `dlq.t`.
fn reject_all(broker: &Broker, group: &str, copies: bool) {
    let configs = format!(
        "-c {EARLIEST} -c {DEAD_LETTERS}=dlq.t -c errors.deadletterqueue.copy.record.enable={copies}"
    );
    run(
        broker,
        &format!("share alter {group} {configs} --create-dlq"),
        "",
    );

    run(
        broker,
        &format!("consume t --share {group} --reject --until-end"),
        "",
    );
}

const EARLIEST: &str = "share.auto.offset.reset=earliest";
const DEAD_LETTERS: &str = "errors.deadletterqueue.topic.name";

#[test]
fn members_share_records_and_reset_repeats_them() {
    let broker = start();
    run(&broker, "produce t", "a\nb\nc\nd\ne\nf\ng");
    assert_refused(
        &broker,
        "share reset g --topic t --to-earliest",
        "group_not_found",
    );
    assert_eq!(
        json(
            &broker,
            "share reset g --topic t --to-offset 1 --new --dry-run"
        )["reset"],
        false
    );
    assert_eq!(json(&broker, "share list"), json!([]));

    run(&broker, "share reset g --topic t --to-earliest --new", "");

    // A record that was only prefetched must not reach the delivery limit of 5.
    let singly: String = (0..6)
        .map(|_| run(&broker, "consume t --share g -n 1", ""))
        .collect();
    assert_eq!(singly, "a\nb\nc\nd\ne\nf\n");

    let described = json(&broker, "share describe g");
    assert_eq!(
        [
            &described["backlog"],
            &described["partitions"][0]["start_offset"]
        ],
        [1, 6],
        "{described}"
    );
    assert_eq!(run(&broker, "consume t --share g --until-end", ""), "g\n");

    let reset = json(&broker, "share reset g --all-topics --to-offset 5");
    assert_eq!(
        reset["partitions"],
        json!([{ "topic": "t", "partition": 0, "from_offset": 7, "to_offset": 5 }])
    );
    assert_eq!(
        run(&broker, "consume t --share g --until-end", ""),
        "f\ng\n"
    );
    assert_refused(
        &broker,
        "share reset g --topic t --to-offset 8",
        "offset_out_of_range",
    );
    assert_refused(&broker, "consume t --group g", "group_type_mismatch");
    assert_refused(&broker, "group describe g", "group_not_found");
    assert_refused(&broker, "share delete g --topic other", "not_found");

    run(&broker, "share delete g --topic t", "");
    assert_eq!(json(&broker, "share describe g")["partitions"], json!([]));
    run(&broker, "share delete g", "");
    assert_refused(&broker, "share describe g", "group_not_found");

    for line in [
        "consume t --share g --from end",
        "consume t --share g -p 0",
        "consume t --reject",
    ] {
        assert_eq!(
            broker.run(&words(line), b"").status.code(),
            Some(2),
            "{line}"
        );
    }
}

#[test]
fn list_shows_delayed_records_and_waiting_dead_letters() {
    let broker = start();
    let line = format!("share alter g -c {EARLIEST} -c {DEAD_LETTERS}=dlq.t");
    let said = broker.run(&words(&line), b"");
    assert!(
        String::from_utf8_lossy(&said.stderr).contains("--create-dlq"),
        "{said:?}"
    );

    run(&broker, "produce t --delay 1h --timestamp=-2h", "later");
    run(&broker, "produce t", "now");
    assert_eq!(
        run(&broker, "consume t --share g -n 1 --reject", ""),
        "now\n"
    );

    let mut listed = json(&broker, "share list")[0].take();
    assert!(listed["oldest_age_ms"].take().as_u64().unwrap() >= 7_200_000);

    let expected = json!({
        "group": "g", "members": 0, "backlog": 2, "in_flight": 0, "delayed": 1, "pending_dead_letters": 1,
        "oldest_age_ms": null,
    });
    assert_eq!(listed, expected);

    let warning = || String::from_utf8(broker.run(&words("share describe g"), b"").stderr).unwrap();
    assert_wording("missing dead-letter topic", &warning());

    run(&broker, "topic create dlq.t", "");
    assert!(
        warning().contains("errors.deadletterqueue.group.enable=true"),
        "{}",
        warning()
    );

    run(&broker, "topic delete dlq.t --yes", "");
    assert_eq!(
        json(&broker, "share alter g --create-dlq")["created_topic"],
        "dlq.t"
    );
    assert_eq!(warning(), "");

    eventually_contains(r#""pending_dead_letters":0"#, || {
        json(&broker, "share list").to_string()
    });

    // A group that ignores due times says why it does not wait.
    run(
        &broker,
        &format!("share alter hasty -c {EARLIEST} -c raftline.due.header="),
        "",
    );
    let said = broker.run(&words("consume t --share hasty -n 1"), b"");
    assert!(
        String::from_utf8_lossy(&said.stderr).contains("raftline.due.header"),
        "{said:?}"
    );
}

#[test]
fn configs_are_set_validated_and_reset() {
    let broker = start();
    let backoff = || {
        let configs = json(&broker, "share configs g");
        configs
            .as_array()
            .unwrap()
            .iter()
            .find(|it| it["name"] == "raftline.retry.backoff.ms")
            .unwrap()["value"]
            .clone()
    };

    run(&broker, "share alter g -c raftline.retry.backoff.ms=2m", "");
    assert_eq!(backoff(), "120000");
    assert_refused(
        &broker,
        "share alter g --reset raftline.retry.backoff.ms -c nosuch=1",
        "invalid_config",
    );
    assert_refused(
        &broker,
        "share alter g -c raftline.retry.backoff.ms=soon",
        "invalid_argument",
    );
    assert_refused(
        &broker,
        &format!("share alter g -c {DEAD_LETTERS}=t2 --create-dlq"),
        "invalid_config",
    );
    assert_refused(&broker, "share alter g --create-dlq", "invalid_argument");
    assert_refused(&broker, "share alter g", "nothing_to_do");
    assert_refused(
        &broker,
        "share alter g -c share.heartbeat.interval.ms=50s",
        "invalid_config",
    );

    run(
        &broker,
        &format!("share alter late -c {DEAD_LETTERS}=dlq.late"),
        "",
    );
    run(&broker, "topic create dlq.late", "");
    assert_refused(&broker, "share alter late --create-dlq", "invalid_config");
    assert_eq!(backoff(), "120000");

    run(
        &broker,
        "share alter g --reset raftline.retry.backoff.ms",
        "",
    );
    assert_eq!(backoff(), "0");
}

#[test]
fn each_record_is_redriven_once_with_or_without_a_copy() {
    for copies in [true, false] {
        let broker = start();
        run(&broker, "produce t -K : -H via=web", "k1:a\nk2:b\nk3:c");
        reject_all(&broker, "g", copies);
        reject_all(&broker, "other", !copies);

        let letters = json(&broker, "dlq list dlq.t --group g");
        assert_eq!(
            letters[1]["source"],
            json!({ "topic": "t", "partition": 0, "offset": 1 }),
            "{letters}"
        );
        assert_eq!(
            (letters.as_array().unwrap().len(), &letters[1]["has_copy"]),
            (3, &json!(copies))
        );

        assert_eq!(json(&broker, "dlq redrive dlq.t --dry-run")["records"], 3);
        let first = broker.run(&words("dlq redrive dlq.t -n 1"), b"");
        assert_wording("redrive warning", &String::from_utf8_lossy(&first.stderr));
        assert_eq!(
            json(&broker, "dlq list"),
            json!([{ "topic": "dlq.t", "letters": 6, "not_redriven": 5 }])
        );

        let second = json(&broker, "dlq redrive dlq.t");
        assert_eq!([&second["records"], &second["duplicates"]], [2, 3]);
        assert_eq!(json(&broker, "dlq redrive dlq.t")["records"], 0);
        assert_eq!(json(&broker, "dlq list dlq.t"), json!([]));
        assert_eq!(json(&broker, "dlq list dlq.t --all")[5]["redriven"], true);

        let again = run(&broker, "consume t --share g --until-end -f %k:%s:%h,", "");
        assert_eq!(again, "k1:a:via=web,k2:b:via=web,k3:c:via=web,");

        // A redriven record that fails again gets a new letter, which can be redriven.
        run(&broker, "consume t --share other --reject --until-end", "");
        assert_eq!(json(&broker, "dlq redrive dlq.t")["records"], 3);
    }
}

#[test]
fn concurrent_redrives_do_not_repeat_each_other() {
    let broker = start();
    run(&broker, "produce t --template {{count}} --count 1200", "");
    reject_all(&broker, "g", false);
    for child in [(); 3].map(|()| broker.spawn(&words("dlq redrive dlq.t"))) {
        // A fenced redrive fails.
        child.wait_with_output().unwrap();
    }

    run(&broker, "dlq redrive dlq.t", "");
    let redriven = run(
        &broker,
        "consume t --from 1200 --until-end --isolation read-committed",
        "",
    );
    assert!(
        redriven
            .lines()
            .map(|line| line.parse::<u32>().unwrap())
            .eq(1..=1200),
        "{redriven}"
    );
}

#[test]
fn a_chosen_letter_is_redriven_once() {
    let broker = start();
    run(&broker, "produce t", "a\nb\nc");
    reject_all(&broker, "g", false);
    reject_all(&broker, "h", true);

    let letters = json(&broker, "dlq list dlq.t");
    let letters = letters.as_array().unwrap();
    let letter = letters.iter().find(|it| it["value"] == "b").unwrap();
    let place = format!("{}@{}", letter["partition"], letter["offset"]);
    let chosen = format!("dlq redrive dlq.t --letter {place}");

    let mistyped = format!("{chosen},0@99");
    assert_refused(&broker, &mistyped, "not_found");
    assert_eq!(json(&broker, &chosen)["records"], 1);
    assert_eq!(json(&broker, &chosen)["records"], 0);
    assert_eq!(json(&broker, "dlq list")[0]["not_redriven"], 5);

    // The other group's letter for `b` must not repeat that record either.
    let rest = json(&broker, "dlq redrive dlq.t");
    assert_eq!([&rest["records"], &rest["duplicates"]], [2, 3]);
    assert_eq!(json(&broker, &chosen)["records"], 0);

    let redriven = run(&broker, "consume t --from 3 --until-end", "");
    assert_eq!(redriven, "b\na\nc\n");
}

#[test]
fn redrive_stops_at_a_missing_record_unless_told_to_skip_it() {
    let broker = start();
    run(&broker, "produce t", "a\nb");
    reject_all(&broker, "g", false);
    run(&broker, "topic delete-records t --before 1 --yes", "");
    run(&broker, "produce dlq.t -p 0", "not a letter");
    assert_refused(&broker, "dlq redrive dlq.t", "invalid_input");
    assert_eq!(json(&broker, "dlq list")[0]["not_redriven"], 3);

    let skipped = json(&broker, "dlq redrive dlq.t --skip-missing");
    assert_eq!([&skipped["records"], &skipped["missing"]], [1, 2]);
    assert_refused(&broker, "dlq redrive t", "invalid_argument");
    assert_refused(&broker, "dlq list dlq.nosuch", "unknown_topic");
}

/// Restarts a broker with logins and ACLs, the super user `root`, and the user `ann` with these permissions.
fn secure(broker: &mut Broker, permissions: &[&str]) {
    for user in ["root", "ann"] {
        run(
            broker,
            &format!("user create {user} --password-stdin"),
            "password-of-test",
        );
    }

    broker.kill();
    broker.start_secured(&["--super-users=User:root", "--audit=true"]);
    eventually_contains("\nt ", || run_as(broker, "root", "topic list").1);
    for permission in permissions {
        done_as(broker, "root", &format!("acl create ann {permission}"));
    }
}

/// Returns whether a command succeeded, and all that it printed.
fn run_as(broker: &Broker, user: &str, line: &str) -> (bool, String) {
    let mut command = cli_command();
    command
        .args(["--brokers", &broker.address, "--username", user])
        .env("RAFTLINE_PASSWORD", "password-of-test");
    let output = command.args(words(line)).output().unwrap();
    (
        output.status.success(),
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    )
}

#[track_caller]
fn done_as(broker: &Broker, user: &str, line: &str) -> String {
    let (is_done, said) = run_as(broker, user, line);
    assert!(is_done, "{line}: {said}");
    said
}

#[track_caller]
fn assert_denied(broker: &Broker, user: &str, line: &str) {
    let (is_done, said) = run_as(broker, user, &format!("{line} -o json"));
    assert!(!is_done, "{line}: {said}");
    error_message(&said, "not_authorized");
}

#[test]
fn records_are_copied_only_if_the_authors_of_the_configs_may_read_them() {
    let mut broker = start();
    secure(&mut broker, &["alter-configs group:g", "write topic:dlq.t"]);
    let root = |line: &str| done_as(&broker, "root", line);
    let letters_after = |value: &str| {
        root(&format!("produce t --template {value} --count 1"));
        root("consume t --share g --reject --until-end");
        root("consume dlq.t --until-end -f %s,")
    };

    // The group reads no topic yet.
    let copying = format!(
        "share alter g -c {DEAD_LETTERS}=dlq.t -c errors.deadletterqueue.copy.record.enable=true"
    );
    done_as(
        &broker,
        "ann",
        &format!("{copying} --reset raftline.author"),
    );
    done_as(
        &broker,
        "ann",
        &format!("share alter g --reset {DEAD_LETTERS}.author"),
    );
    root(&format!(
        "share alter g -c {EARLIEST} -c errors.deadletterqueue.copy.record.enable=true --create-dlq"
    ));
    assert!(!letters_after("secret").contains("secret"));
    assert_denied(&broker, "ann", &copying);
    assert_denied(
        &broker,
        "ann",
        "share alter g -c raftline.record.age.max.ms=0",
    );

    root("acl create ann read topic:t");
    assert!(letters_after("shared").contains("shared"));
}

#[test]
fn a_forged_letter_is_redriven_only_where_its_writer_may_write() {
    let mut broker = start();
    run(&broker, "produce t", "genuine");
    reject_all(&broker, "g", true);
    run(&broker, "topic create payments -p 1", "");
    secure(&mut broker, &["write topic:dlq.t"]);

    let root = |line: &str| done_as(&broker, "root", line);
    let records = |topic: &str| root(&format!("consume {topic} --until-end"));
    let forge = |topic: &str, offset: u64| {
        let headers = format!("topic={topic} partition=0 offset={offset} group=g")
            .replace(' ', " -H __dlq.errors.");
        done_as(
            &broker,
            "ann",
            &format!("produce dlq.t -p 0 --template forged --count 1 -H __dlq.errors.{headers}"),
        );
    };

    forge("payments", 0);
    assert_denied(&broker, "root", "dlq redrive dlq.t");
    assert_eq!(
        records("t"),
        "genuine\n",
        "ann could have forged the first letter too"
    );

    root("acl create ann read topic:t");
    forge("t", 1);
    root("dlq redrive dlq.t --skip-missing");
    assert_eq!(
        [records("t"), records("payments")],
        ["genuine\ngenuine\n", ""]
    );

    root("acl create ann write topic:t");
    forge("t", 99);
    root("dlq redrive dlq.t");
    assert_eq!(records("t"), "genuine\ngenuine\nforged\n");

    forge("payments", 1);
    assert_denied(&broker, "root", "dlq redrive dlq.t --to t");
    root("dlq redrive dlq.t --to payments");
    assert_eq!(records("payments"), "forged\n");
}

#[test]
fn commands_need_their_permissions_and_are_audited() {
    let mut broker = start();
    run(&broker, "produce t", "a");
    run(&broker, "share reset g --topic t --to-earliest --new", "");
    secure(&mut broker, &[]);
    let run_as = |user: &str, line: &str| run_as(&broker, user, line);

    eventually_contains("\ng ", || run_as("root", "share list").1);
    assert_eq!(run_as("ann", "share list -o json"), (true, "[]\n".into()));

    let alter = format!("share alter g -c {DEAD_LETTERS}=dlq.t");
    for (line, permissions) in [
        ("share describe g", &["describe group:g"][..]),
        ("share configs g", &["describe-configs group:g"]),
        (&alter, &["alter-configs group:g", "write topic:dlq.t"]),
        (
            "consume t --share g -n 1",
            &["describe topic:t", "read group:g", "read topic:t"],
        ),
        ("share delete g", &["delete group:g"]),
    ] {
        for permission in permissions {
            let (is_done, said) = run_as("ann", &format!("{line} -o json"));
            assert!(!is_done, "{line} without {permission}: {said}");
            error_message(&said, "not_authorized");

            assert!(run_as("root", &format!("acl create ann {permission}")).0);
        }

        let (is_done, said) = run_as("ann", line);
        assert!(is_done, "{line}: {said}");
    }

    for action in ["alter-configs", "delete-group"] {
        eventually_contains(
            &format!(r#""{action}" "group:g" "User:ann" "done""#),
            || {
                let said = run_as("root", "consume __audit --until-end").1;
                let events = said.lines().flat_map(str::parse::<Value>);
                events
                    .map(|it| {
                        format!(
                            "{} {} {} {}\n",
                            it["action"], it["resource"], it["principal"], it["outcome"]
                        )
                    })
                    .collect()
            },
        );
    }
}

#[test]
fn a_job_that_retention_would_delete_before_it_is_due_is_refused() {
    let broker = start();
    for codec in ["none", "lz4"] {
        let line = format!("produce t --delay 30d --compression {codec}");
        let error = broker.refused(&words(&line), "job".repeat(100).as_bytes());
        assert!(error.contains("retention.ms"), "{error}");
    }
    assert_eq!(run(&broker, "consume t --until-end", ""), "");

    run(&broker, "produce t --delay 6d", "job");
    run(&broker, "topic alter t -c retention.ms=31d", "");
    run(&broker, "produce t --delay 30d", "job");
}

#[test]
fn a_retry_is_delivered_before_retention_can_delete_it() {
    let broker = start();
    run(&broker, "share create g --backoff 30d", "");
    run(
        &broker,
        "share alter g -c share.record.lock.duration.ms=2000",
        "",
    );

    // The default retention of seven days ends in half an hour.
    broker.ok(
        &["produce", "t", "--timestamp", "10050 minutes ago"],
        b"job",
    );

    assert_eq!(
        run(&broker, "consume t --share g -n 1 --release", ""),
        "job\n"
    );
    let worker = broker.spawn(&words("consume t --share g -n 1"));
    assert_eq!(output_in_time("consume", worker).stdout, b"job\n");
}

#[test]
fn delayed_jobs_do_not_block_a_job_that_is_due() {
    let broker = start();
    run(&broker, "share create g", "");
    run(&broker, "produce t --delay 1d", &"later\n".repeat(2500));
    run(&broker, "produce t", "now");

    let worker = broker.spawn(&words("consume t --share g -n 1"));
    assert_eq!(output_in_time("consume", worker).stdout, b"now\n");
}

#[test]
fn health_names_a_group_that_its_retries_block() {
    let broker = start();
    run(&broker, "share create stuck --backoff 1h", "");
    run(
        &broker,
        "share alter stuck -c share.partition.max.record.locks=2",
        "",
    );
    run(&broker, "produce t", "a\nb\nc");

    let worker = broker.spawn(&words("consume t --share stuck -n 3 --release"));
    eventually_contains(
        "share group `stuck` reads no new records of topic t",
        || run(&broker, "cluster health", ""),
    );

    run(
        &broker,
        "share alter stuck -c share.partition.max.record.locks=3",
        "",
    );
    assert_eq!(output_in_time("consume", worker).stdout, b"a\nb\nc\n");
}
