//! Tests the CLI on a terminal: it escapes text from clients, and asks before it deletes or writes.

use crate::common::Broker;
use crate::common::bucket::Bucket;
use crate::wording::assert_wording;
use raftline_wait::eventually;
use std::io::Write as _;
use std::process::{Command, Stdio};

/// Text with terminal control sequences: it sets the window title, and then clears the screen with a C1 control
/// character.
const HOSTILE: &str = "x\x1b]0;title\x07\u{9b}2J";

/// Runs a shell line on a pseudo-terminal, using `script` from util-linux. Returns its exit code and the screen's content.
fn on_terminal(broker: &Broker, arguments: &str, typed: &str) -> (Option<i32>, String) {
    on_terminal_with(broker, "", arguments, typed)
}

/// Like [`on_terminal`], with this value of `RAFTLINE_YES`.
fn on_terminal_with(
    broker: &Broker,
    yes: &str,
    arguments: &str,
    typed: &str,
) -> (Option<i32>, String) {
    let mut child = start_on_terminal(broker, yes, arguments);
    let mut keyboard = child.stdin.take().unwrap();
    keyboard.write_all(typed.as_bytes()).unwrap();

    let output = child.wait_with_output().unwrap();
    (
        output.status.code(),
        String::from_utf8(output.stdout).unwrap(),
    )
}

fn start_on_terminal(broker: &Broker, yes: &str, arguments: &str) -> std::process::Child {
    let line = format!(
        "RAFTLINE_YES={yes} {} --brokers {} {arguments}",
        env!("CARGO_BIN_EXE_raftline"),
        broker.address
    );

    Command::new("script")
        .args(["-qec", &line, "/dev/null"])
        .env("SHELL", "/bin/sh")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("script is installed")
}

/// Returns the screen up to the question, on one line, because the echo of the typed newline may come at any time.
fn prompt(screen: &str) -> String {
    let (question, _) = screen.split_once("[y/N]").expect(screen);
    question.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn run(broker: &Broker, line: &str) -> String {
    broker.text(&line.split(' ').collect::<Vec<_>>(), b"")
}

/// Checks that a command asks a question that has this text, and stops if the user declines.
#[track_caller]
fn assert_asks(broker: &Broker, command: &str, text: &str) {
    let (code, screen) = on_terminal(broker, &format!("--timeout 60 {command}"), "n\n");
    assert!(prompt(&screen).contains(text), "{command}: {screen}");
    assert_eq!(code, Some(1), "{command}: {screen}");
}

#[track_caller]
fn assert_runs_unasked(broker: &Broker, command: &str) {
    // The answer ends a question that should not have been asked.
    let (code, screen) = on_terminal(broker, &format!("--timeout 60 {command}"), "n\n");
    assert!(!screen.contains("[y/N]"), "{command}: {screen}");
    assert_eq!(code, Some(0), "{command}: {screen}");
}

#[track_caller]
fn assert_escaped(text: &str) {
    assert!(
        text.contains("title") && !text.contains(['\x1b', '\x07', '\u{9b}']),
        "{text:?}"
    );
}

#[test]
fn text_from_clients_is_escaped_in_results_and_errors() {
    let broker = Broker::start();
    broker.ok(&["topic", "create", "t"], b"");
    broker.ok(
        &[
            "group",
            "reset",
            HOSTILE,
            "--new",
            "--topic",
            "t",
            "--to-earliest",
        ],
        b"",
    );

    let schema = format!("syntax = \"proto3\";\n// {HOSTILE}\nmessage A {{}}\n");
    broker.ok(
        &["schema", "register", "s", "--type", "protobuf"],
        schema.as_bytes(),
    );

    for command in [
        &["group", "describe", HOSTILE][..],
        &["group", "list"],
        &["schema", "get", "s"],
        &["schema", "describe", "s"],
    ] {
        assert_escaped(&broker.text(command, b""));
        assert_escaped(&broker.text(&[command, &["-o", "json"]].concat(), b""));
    }

    assert_eq!(
        broker.json(&["schema", "get", "s"], b"")["schema"],
        schema,
        "JSON keeps the exact text"
    );
    assert_escaped(&broker.refused(&["group", "delete", HOSTILE, "--topic", "other"], b""));
}

#[test]
fn records_are_escaped_on_a_terminal_and_exact_in_a_pipe() {
    let broker = Broker::start();
    broker.ok(
        &[
            "produce",
            "t",
            "-k",
            HOSTILE,
            "-H",
            &format!("{HOSTILE}={HOSTILE}"),
        ],
        HOSTILE.as_bytes(),
    );
    assert_eq!(
        broker.text(&["consume", "t", "-n", "1", "-f", "%s"], b""),
        HOSTILE
    );

    for flags in ["-f '%k %s %h'", "-o json"] {
        assert_escaped(&on_terminal(&broker, &format!("consume t -n 1 {flags}"), "").1);
    }

    let (_, bold) = on_terminal(&broker, r"consume t -n 1 -f '\x1b[1m%o'", "");
    assert_eq!(bold, "\x1b[1m0", "the user's own format is kept");
}

#[test]
fn trace_produce_asks_on_a_terminal_and_only_warns_in_a_script() {
    let broker = Broker::start();
    broker.ok(&["topic", "create", "t"], b"");
    let count = || {
        broker
            .text(&["consume", "t", "--until-end"], b"")
            .lines()
            .count()
    };

    let (code, screen) = on_terminal(&broker, "trace produce t", "\n");
    assert!(screen.contains("[y/N]"), "{screen}");
    assert_wording("trace produce asks", &prompt(&screen));
    assert_eq!((code, count()), (Some(1), 0));

    for (flags, typed) in [
        ("", "y\n"),
        ("--yes", ""),
        ("> /dev/null", ""),
        ("-o json", ""),
    ] {
        assert_eq!(
            on_terminal(&broker, &format!("trace produce t {flags}"), typed).0,
            Some(0),
            "{flags}"
        );
    }

    let script = broker.run(&["trace", "produce", "t"], b"");
    assert!(script.status.success());
    assert_wording(
        "trace produce warns",
        &String::from_utf8_lossy(&script.stderr),
    );

    let json = broker.run(&["trace", "produce", "t", "-o", "json"], b"");
    assert!(json.status.success() && json.stderr.is_empty(), "{json:?}");
    assert_eq!(count(), 6);
}

#[test]
fn deleting_records_or_matching_topics_asks_on_a_terminal() {
    let broker = Broker::start();
    broker.ok(&["produce", "t"], b"one");
    let records = || broker.json(&["topic", "list"], b"")[0]["records"].as_u64();
    for (command, text, before, after) in [
        (
            "delete-records t --before end",
            "1 record of t will be deleted permanently",
            1,
            Some(0),
        ),
        ("delete -r t", "Topic t will be deleted: 0 records", 0, None),
    ] {
        let (code, screen) = on_terminal(&broker, &format!("topic {command}"), "\n");
        assert!(prompt(&screen).contains(text), "{screen}");
        assert_eq!((code, records()), (Some(1), Some(before)));
        assert_eq!(
            on_terminal(&broker, &format!("topic {command}"), "y\n").0,
            Some(0)
        );
        assert_eq!(records(), after);
    }
}

#[test]
fn one_outdated_plan_prevents_all_confirmed_changes() {
    let broker = Broker::start();
    run(&broker, "topic create a b -p 1");
    run(&broker, "produce a --template v --count 3");

    let file = broker.data().join("topics.yaml");
    let topics = "topics: [{name: a, config: {retention.bytes: 1}}, {name: b, config: {retention.bytes: 1}}]";
    std::fs::write(&file, topics).unwrap();
    let apply = format!("apply -f {} --allow-record-deletion", file.display());
    let configs = || broker.json(&["topic", "describe", "a"], b"")["configs"].clone();
    let before = configs();

    for (days, command) in [(30, "topic delete a b"), (31, &apply)] {
        let mut child = start_on_terminal(&broker, "", command);
        let mut screen = Vec::new();
        while !screen.ends_with(b"[y/N]") {
            let mut byte = [0];
            std::io::Read::read_exact(child.stdout.as_mut().unwrap(), &mut byte)
                .expect("a question");
            screen.extend(byte);
        }

        run(&broker, &format!("topic alter b -c retention.ms={days}d"));
        let mut keyboard = child.stdin.take().unwrap();
        keyboard.write_all(b"y\n").unwrap();

        let output = child.wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert_eq!(configs(), before, "{command}");
    }
}

#[test]
fn deleting_a_topic_shows_its_records_and_its_backup() {
    let mut broker = Broker::unstarted();
    let bucket = broker.data().join("bucket");
    std::fs::create_dir(&bucket).unwrap();
    broker.start_again(&["--bucket", bucket.to_str().unwrap()]);

    run(&broker, "topic create saved -p 1 -c raftline.backup=true");
    run(
        &broker,
        "topic create other third -p 1 -c raftline.backup=false",
    );
    run(&broker, "produce saved --template a --count 3");
    run(&broker, "backup create");

    // A leader reports a backup's upload at its next check of the partition.
    eventually("the uploaded bytes", || {
        let topic = broker.json(&["topic", "describe", "saved"], b"");
        let uploaded = topic["uploads"][0]["remote_bytes"].as_u64();
        (uploaded > Some(0)).then_some(()).ok_or(topic)
    });

    assert_asks(
        &broker,
        "topic delete saved",
        "saved will be deleted: 3 records",
    );
    assert_asks(&broker, "topic delete saved", "The last backup has it");
    assert_asks(&broker, "topic delete saved", "B in the bucket.");
    assert_asks(&broker, "topic delete other", "B on disk.");
    assert_asks(&broker, "topic delete other third", "does not have it");
    assert_runs_unasked(&broker, "topic delete nosuch --if-exists");

    run(&broker, "backup create");
    assert_asks(
        &broker,
        "backup configure --retention 1ms",
        "can delete up to",
    );
    assert_runs_unasked(&broker, "backup configure --retention 1d");

    let (code, screen) = on_terminal_with(&broker, "perhaps", "topic delete other", "n\n");
    assert_eq!(code, Some(2), "{screen}");

    let (code, screen) = on_terminal_with(&broker, "1", "topic delete other", "n\n");
    assert!(code == Some(0) && !screen.contains("warning"), "{screen}");
    assert_runs_unasked(&broker, "topic delete third --yes");
    assert_eq!(on_terminal(&broker, "topic delete saved", "y\n").0, Some(0));

    for name in ["saved", "other", "third"] {
        broker.failure(&["topic", "describe", name], b"", "unknown_topic");
    }
}

#[test]
fn ending_the_backups_of_records_needs_an_answer() {
    let broker = Broker::start();
    run(&broker, "topic create plain -p 1");
    run(
        &broker,
        "topic create tiered -p 1 -c remote.storage.enable=true",
    );

    for (command, text) in [
        (
            "topic alter plain -c raftline.backup=false",
            "out of all new backups",
        ),
        (
            "topic alter tiered -c remote.log.copy.disable=true",
            "its new records out of the backups",
        ),
        (
            "backup configure --all-topics false",
            "no more backups of ordinary topics",
        ),
        ("backup configure --interval 0", "no more periodic backups"),
    ] {
        assert_asks(&broker, command, text);
    }

    assert_runs_unasked(&broker, "topic alter plain -c raftline.backup=true");
    let script = broker.run(&["backup", "configure", "--all-topics", "false"], b"");
    assert!(
        String::from_utf8_lossy(&script.stderr).contains("warning: "),
        "{script:?}"
    );
    assert_asks(
        &broker,
        "topic alter plain --reset raftline.backup",
        "out of all new backups",
    );
}

#[test]
fn the_question_says_why_the_backups_could_not_be_checked() {
    let (old, new) = (Bucket::new(), Bucket::new());
    let mut broker = Broker::start_with(&old.flags());
    run(&broker, "topic create saved -p 1 -c raftline.backup=true");
    run(&broker, "backup create");

    broker.kill();
    broker.start_again(&new.flags());
    broker.append("saved", "newest");

    assert_asks(&broker, "topic delete saved", "lacks the cluster's marker");
}

#[test]
fn configs_that_can_delete_records_need_an_answer() {
    let broker = Broker::start();
    run(&broker, "topic create t empty -p 1");
    run(&broker, "produce t --template a --count 3 --timestamp=-1h");

    for (config, text) in [
        ("retention.ms=30", "records for 30 milliseconds"),
        ("retention.bytes=1", "1 byte per partition"),
        ("cleanup.policy=compact", "only the last record of each key"),
    ] {
        let text = format!("{text}, which can permanently delete up to 3 of");
        assert_asks(&broker, &format!("topic alter t -c {config}"), &text);
    }

    let file = broker.data().join("topics.yaml");
    std::fs::write(&file, "topics: [{name: t, config: {retention.ms: 30}}]").unwrap();
    let apply = format!("apply -f {} --allow-record-deletion", file.display());
    assert_asks(&broker, &apply, "up to 3 of");
    assert_runs_unasked(&broker, &format!("{apply} --dry-run"));
    assert!(run(&broker, "topic describe t").contains("All configs have their default"));

    assert_runs_unasked(&broker, "topic alter t -c retention.ms=1d");
    assert_runs_unasked(&broker, "topic alter empty -c retention.ms=30");
}

#[test]
fn deleting_several_keys_shows_their_number() {
    let broker = Broker::start();
    for (table, flags) in [("kv", ""), ("cache", " --redis")] {
        run(&broker, &format!("table create {table}{flags}"));
        for key in ["a1", "a2", "b"] {
            run(&broker, &format!("table put {table} {key} value"));
        }

        let delete = format!("table delete {table}");
        assert_asks(&broker, &format!("{delete} --prefix a"), "lose 2 keys");
        assert_asks(&broker, &format!("{delete} --all"), "lose 3 keys");
        assert_asks(
            &broker,
            &format!("table import {table} file --replace"),
            "lose 3 keys",
        );
        assert_asks(
            &broker,
            &format!("topic delete {table}"),
            "a table with 3 keys",
        );

        assert_runs_unasked(&broker, &format!("{delete} --prefix z"));
        assert_runs_unasked(&broker, &format!("{delete} b"));
        assert_eq!(run(&broker, &format!("{delete} --all")), "Deleted 2 keys\n");
    }
}

#[test]
fn deleting_offsets_progress_or_schemas_needs_an_answer() {
    let broker = Broker::start();
    run(&broker, "topic create t -p 2");
    run(&broker, "group reset g --new --topic t --to-earliest");
    assert_asks(&broker, "group delete g", "offsets in 2 partitions");

    run(&broker, "share reset q --new --topic t --to-earliest");
    let reset = "share reset q --topic t -p 1 --to-latest";
    assert_asks(&broker, "share delete q", "progress in 2 partitions");
    assert_asks(&broker, reset, "in 1 partition. Its backlog");
    assert_runs_unasked(&broker, &format!("{reset} --dry-run"));

    broker.ok(&["schema", "register", "s"], br#""string""#);
    assert_runs_unasked(&broker, "schema delete s");
    assert_asks(&broker, "schema delete s --permanent", "Every version of s");
}

#[test]
fn the_question_reaches_the_terminal_when_the_output_is_redirected() {
    let broker = Broker::start();
    run(&broker, "topic create orders -p 1");
    broker.ok(&["produce", "orders"], b"record\n");

    assert_asks(&broker, "topic delete orders >/dev/null 2>&1", "orders");
    let (_, screen) = on_terminal(&broker, "topic delete orders 2>&1 | cat", "n\n");
    assert!(prompt(&screen).contains("orders"), "{screen}");
    assert_eq!(run(&broker, "consume orders --until-end"), "record\n");
}
