//! Tests the CLI on a terminal: it escapes text from clients, and asks before it deletes or writes.

use crate::common::Broker;
use crate::wording::{assert_wording, without_numbers};
use std::io::Write as _;
use std::process::{Command, Stdio};

/// Text with terminal control sequences: it sets the window title, and then clears the screen with a C1 control
/// character.
const HOSTILE: &str = "x\x1b]0;title\x07\u{9b}2J";

/// Runs a shell line on a pseudo-terminal, using `script` from util-linux. Returns its exit code and the screen's content.
fn on_terminal(broker: &Broker, arguments: &str, typed: &str) -> (Option<i32>, String) {
    let line = format!(
        "{} --brokers {} {arguments}",
        env!("CARGO_BIN_EXE_raftline"),
        broker.address
    );
    let mut command = Command::new("script");
    command
        .args(["-qec", &line, "/dev/null"])
        .env("SHELL", "/bin/sh");

    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("script is installed");
    let mut keyboard = child.stdin.take().unwrap();
    keyboard.write_all(typed.as_bytes()).unwrap();

    let output = child.wait_with_output().unwrap();
    (
        output.status.code(),
        String::from_utf8(output.stdout).unwrap(),
    )
}

/// Returns the screen up to the question, on one line, because the echo of the typed newline may come at any time.
fn prompt(screen: &str) -> String {
    let (question, _) = screen.split_once("[y/N]").expect(screen);
    question.split_whitespace().collect::<Vec<_>>().join(" ")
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
    for (command, before, after) in [
        ("delete-records t --before end", 1, Some(0)),
        ("delete -r t", 0, None),
    ] {
        let (code, screen) = on_terminal(&broker, &format!("topic {command}"), "\n");
        assert!(screen.contains("[y/N]"), "{screen}");
        assert_wording(command, &without_numbers(&prompt(&screen)));
        assert_eq!((code, records()), (Some(1), Some(before)));
        assert_eq!(
            on_terminal(&broker, &format!("topic {command}"), "y\n").0,
            Some(0)
        );
        assert_eq!(records(), after);
    }
}
