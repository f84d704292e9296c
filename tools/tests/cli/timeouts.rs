//! Tests that `--timeout` limits every command, against a frozen broker and against a cluster with only one of three
//! brokers up.

use crate::common::three::ThreeBrokers;
use crate::common::{Broker, cli_command, error_message};
use crate::wording::{assert_wording, without_numbers};
use serde_json::{Value, json};
use std::io::Write;
use std::net::TcpListener;
use std::process::{Child, Output, Stdio};

/// The timeout in seconds for each command.
const TIMEOUT: &str = "2";

/// The number of successive reference commands that a command must not outlast. Each waits for 0.8 s, so together they
/// take less than the default timeout on an idle machine. A busy machine slows them down like the commands under test.
const REFERENCE_RUNS: usize = 11;

/// Runs the commands in parallel, asserts that each fails in time with exit code `code`, and returns their output.
fn fail_in_time<'a>(
    address: &str,
    commands: impl Iterator<Item = &'a &'a [&'a str]>,
    code: i32,
) -> String {
    fail_within(TIMEOUT, address, commands, code)
}

/// Runs the commands in parallel with a custom `--timeout`, asserts that each fails in time, and returns their output.
fn fail_within<'a>(
    timeout: &str,
    address: &str,
    commands: impl Iterator<Item = &'a &'a [&'a str]>,
    code: i32,
) -> String {
    let spawn = |args: &&'a [&'a str]| {
        let mut child = cli_command()
            .args(["--brokers", address, "--timeout", timeout])
            .args(*args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the binary runs");
        let mut pipe = child.stdin.take().expect("piped");

        // A command that reads no input may have exited already.
        let _ = pipe.write_all(b"one\n");
        (*args, child)
    };
    let mut children: Vec<_> = commands.map(spawn).collect();
    assert_all_exit_within(REFERENCE_RUNS, &mut children);

    let mut all = String::new();
    for (args, child) in children {
        let Output {
            status,
            stdout,
            stderr,
        } = child.wait_with_output().expect("ended");
        let text = format!(
            "{}{}",
            String::from_utf8_lossy(&stdout),
            String::from_utf8_lossy(&stderr)
        );
        assert_eq!(status.code(), Some(code), "{args:?}: {text}");

        all.push_str(&text);
    }

    all
}

/// Asserts that all commands have exited by the end of `runs` successive reference commands.
fn assert_all_exit_within(runs: usize, children: &mut [(&[&str], Child)]) {
    for _ in 0..runs {
        run_reference_command();

        if children.iter_mut().all(|(_, child)| has_exited(child)) {
            return;
        }
    }

    let mut late = Vec::new();
    for (args, child) in children {
        if !has_exited(child) {
            child.kill().expect("a child can be killed");
            child.wait().expect("a child can be waited for");
            late.push(args.join(" "));
        }
    }

    assert!(
        late.is_empty(),
        "{late:?} outlasted {runs} reference commands"
    );
}

/// Runs a command with `--timeout 1` against a listener that never responds.
fn run_reference_command() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();

    let output = cli_command()
        .args(["--brokers", &address, "--timeout", "1", "topic", "list"])
        .output()
        .expect("the binary runs");

    // If every command ignored `--timeout`, a slow reference would hide that. The connection's timeout usually expires
    // first, and the whole command's on a busy machine.
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(
        message.contains("within 800ms") || message.contains("within --timeout 1 s"),
        "{output:?}"
    );
}

fn has_exited(child: &mut Child) -> bool {
    child.try_wait().expect("a child has a status").is_some()
}

const HEALTH: &[&str] = &["cluster", "health", "-o", "json"];

const COMMANDS: &[&[&str]] = &[
    &["produce", "t"],
    &["topic", "create", "u"],
    &["topic", "alter", "t", "--config", "retention.ms=1"],
    &["topic", "delete", "t"],
    &["partition", "transfer", "t/0"],
    &["consume", "t"],
    &["consume", "t", "--until-end"],
    &["consume", "t", "-g", "g"],
    &["consume", "t", "-g", "g", "--until-end"],
    &["group", "list"],
    &["group", "describe", "g"],
    &["group", "reset", "g", "--topic", "t", "--to-latest"],
    &[
        "bench",
        "produce",
        "--topic",
        "t",
        "--duration",
        "1",
        "--warmup",
        "0",
    ],
    &["bench", "consume", "--topic", "t"],
    &[
        "bench",
        "e2e",
        "--topic",
        "t",
        "--duration",
        "1",
        "--warmup",
        "0",
    ],
];

#[test]
fn every_command_times_out_against_a_frozen_broker() {
    let broker = Broker::start();
    broker.ok(&["topic", "create", "t"], b"");
    broker.ok(&["produce", "t"], b"one\ntwo\n");
    broker.pause();

    let others: [&[&str]; 3] = [
        &["topic", "list"],
        &["topic", "describe", "t"],
        &["cluster", "status"],
    ];
    fail_in_time(&broker.address, COMMANDS.iter().chain(&others), 1);

    let text = fail_in_time(&broker.address, [HEALTH].iter(), 10);
    assert!(
        !text.contains("`raftline cluster health`"),
        "it is that command: {text}"
    );
}

#[test]
fn every_command_times_out_without_a_majority() {
    let broker = Broker::start_of_three();
    // Listing must fail too, since an empty list would suggest that nothing exists.
    let lists: [&[&str]; 2] = [&["topic", "list"], &["partition", "list"]];
    fail_in_time(&broker.address, COMMANDS.iter().chain(&lists), 1);
    let text = fail_in_time(&broker.address, [HEALTH].iter(), 10);
    assert!(text.contains(r#""code":"not_formed""#), "{text}");
}

#[test]
fn joining_a_group_that_cannot_write_times_out_with_the_cause() {
    assert_join_times_out(&["consume", "t", "-g", "g"]);
}

#[test]
fn reading_to_the_end_in_a_group_that_cannot_write_times_out_with_the_cause() {
    assert_join_times_out(&["consume", "t", "-g", "g", "--until-end"]);
}

fn assert_join_times_out(join: &[&str]) {
    let mut broker = Broker::start();
    broker.ok(&["topic", "create", "t"], b"");
    broker.ok(&["produce", "t"], b"one\ntwo\n");
    broker.ok(&["consume", "t", "-g", "g", "-n", "1"], b"");
    broker.kill();
    broker.start_no_wait(&["--disk-reserve", "1024TiB"]);
    broker.until_problem("disk_full");

    // With a slow disk, the coordinator takes up to 4 s to report that it cannot write.
    let join = [join, &["-o", "json"]].concat();
    let text = fail_within("6", &broker.address, [&join[..]].iter(), 1);
    assert_wording(
        "join with full disks",
        &without_numbers(&error_message(&text, "timed_out")),
    );
}

#[test]
fn group_consumer_times_out_on_a_leaderless_partition() {
    let mut three = ThreeBrokers::start(3);
    three.run(&[
        "topic",
        "create",
        "u",
        "--partitions",
        "3",
        "--replication",
        "1",
    ]);

    // Commit all offsets first, so that the next member needs no offset lookup from the leaders.
    assert_eq!(
        three.run(&["consume", "u", "-g", "g", "--until-end"]).0,
        Some(0)
    );

    three.kill(3);
    three.until_problems(
        &[
            json!({ "code": "broker_down", "broker": 3 }),
            json!("u/"),
            json!({ "code": "out_of_sync" }),
        ],
        &[],
    );
    let text = fail_in_time(
        &three.addresses[0],
        [&["consume", "u", "-g", "g", "-o", "json"][..]].iter(),
        1,
    );
    let message = error_message(&text, "timed_out");
    // The cause that follows the suggested command depends on timing.
    let (outcome, _) = message.split_once("`raftline").expect(&message);
    assert_wording("group consumer without a leader", outcome);
}

#[test]
fn commands_time_out_after_a_topic_loses_its_majority() {
    let mut three = ThreeBrokers::start(3);
    let (code, _) = three.run(&["produce", "t", "/dev/null"]);
    assert_eq!(code, Some(0));

    three.kill(2);
    three.kill(3);

    // Only these commands need a majority. The remaining broker can still describe the topic, and the offsets topic
    // does not exist.
    let decided = |args: &&&[&str]| {
        args[0] == "produce" || (args[0] == "topic" && args[1] != "list") || args[0] == "bench"
    };
    fail_in_time(&three.addresses[0], COMMANDS.iter().filter(decided), 1);

    let text = fail_in_time(&three.addresses[0], [HEALTH].iter(), 10);
    let health: Value = serde_json::from_str(text.lines().next().unwrap()).expect(&text);
    let problems = health["problem_details"].as_array().unwrap();
    assert!(
        problems
            .iter()
            .any(|problem| problem["code"] == "broker_down" && problem["broker"] == 2),
        "{text}"
    );
    assert!(
        problems
            .iter()
            .any(|problem| problem["code"] == "no_controller" || problem["code"] == "no_leader"),
        "{text}"
    );

    let (_, topics) = three.run(&["topic", "describe", "t"]);
    assert_eq!(topics["partitions"][0]["leader"], Value::Null, "{topics}");

    let listed = three.text(&["partition", "list"]);
    assert!(
        listed.contains("no leader") && !listed.contains("under-replicated"),
        "{listed}"
    );
}

#[test]
fn consumer_fails_when_its_broker_freezes() {
    let broker = Broker::start();
    broker.ok(&["topic", "create", "t"], b"");

    let mut consumers = Vec::new();
    let mut open_pipes = Vec::new();
    for args in [&["consume", "t"][..], &["consume", "t", "-g", "g"]] {
        let mut child = broker.spawn(&[&["--timeout", TIMEOUT], args].concat());
        let mut stdout = child.stdout.take().expect("piped");

        // The consumer is running once it has printed a record.
        broker.ok(&["produce", "t", "-p", "0"], b"one\n");
        std::io::Read::read_exact(&mut stdout, &mut [0; 4]).expect("a record");

        consumers.push((args, child));
        open_pipes.push(stdout);
    }

    broker.pause();

    // A group member also tries to leave its group before it exits.
    assert_all_exit_within(3 * REFERENCE_RUNS, &mut consumers);
    for (args, mut child) in consumers {
        assert_eq!(child.wait().expect("ended").code(), Some(1), "{args:?}");
    }
}
