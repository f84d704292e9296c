//! Tests the examples in docs/cli.md, the long-running commands, and the generated files.

use crate::common::{Broker, cli_command, eventually_contains};
use expect_test::expect_file;
use raftline_wait::TEST_TIMEOUT;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;

const RAFTLINE: &str = env!("CARGO_BIN_EXE_raftline");

fn read(path: &str) -> String {
    std::fs::read_to_string(in_repository(path)).unwrap()
}

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

#[test]
fn cli_guide_examples_print_the_documented_output() {
    let broker = Broker::start();
    let guide = read("docs/cli.md");
    let path = format!(
        "{}:{}",
        Path::new(RAFTLINE).parent().unwrap().display(),
        std::env::var("PATH").unwrap()
    );

    let examples: Vec<_> = guide
        .split("\n$ ")
        .skip(1)
        .map(|rest| rest.split("\n```").next().unwrap())
        .collect();
    assert!(examples.len() > 30);

    let mut current = guide.clone();

    for (line, expected) in examples
        .iter()
        .map(|example| example.split_once('\n').unwrap())
    {
        let mut shell = Command::new("timeout");
        shell
            .args(["90", "bash", "-c", &format!("exec 2>&1; {line}")])
            .current_dir(broker.data());

        let output = shell
            .env("PATH", &path)
            .env("XDG_CONFIG_HOME", broker.data())
            .env("RAFTLINE_BROKERS", &broker.address)
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        let pattern = regex::Regex::new(&format!(
            "(?s)^{}\n$",
            regex::escape(expected).replace('…', ".*")
        ))
        .unwrap();

        if !pattern.is_match(&said) {
            current = current.replacen(
                &format!("$ {line}\n{expected}\n"),
                &format!("$ {line}\n{said}"),
                1,
            );
        }

        assert_eq!(
            output.status.success(),
            !expected.starts_with("error:") && !expected.starts_with("raftlined:"),
            "$ {line}\n{said}"
        );
    }

    // After an update, put `…` back in place of the parts that vary.
    expect_file![in_repository("docs/cli.md")].assert_eq(&current);
}

#[test]
fn generated_files_are_current_and_use_existing_metrics() {
    let metrics = read("docs/metrics.md");
    let name =
        regex::Regex::new(r"\b((?:raftline|process)_\w+?)(?:_bucket|_sum|_count)?\b").unwrap();
    for (what, file) in [
        ("alerts", "tools/monitoring/alerts.yml"),
        ("dashboard", "tools/monitoring/dashboard.json"),
        ("runbook", "docs/alerts.md"),
        ("config-reference", "docs/configuration.md"),
    ] {
        let made = cli_command()
            .args(["generate", what])
            .output()
            .unwrap()
            .stdout;
        let kept = String::from_utf8(made).unwrap();
        expect_file![in_repository(file)].assert_eq(&kept);

        // `raftline_peer=debug` names a module in a log filter, not a metric.
        for found in name.captures_iter(&kept.replace("raftline_peer=debug", "")) {
            assert!(
                metrics.contains(&format!("| `{}` |", &found[1])),
                "{file}: {}",
                &found[0]
            );
        }
    }
}

#[test]
fn compaction_removes_expired_tombstones_except_the_last_record() {
    let broker = Broker::start_with(&["--cleanup-interval-ms=100"]);

    let run = |line: &str, typed: &[u8]| broker.text(&line.split(' ').collect::<Vec<_>>(), typed);
    run(
        "topic create t -p 1 -c cleanup.policy=compact -c delete.retention.ms=0 -c segment.ms=100 -c max.compaction.lag.ms=100",
        b"",
    );
    run("produce t -K \\t -Z", b"a\t1\ny\t1\nz\t1\ny\t\nz\t");
    eventually_contains("[az]", || {
        format!("[{}]", run("consume t --until-end -f %k", b""))
    });
}

/// A command that runs in the background until it is dropped.
struct Background {
    child: Child,
    lines: mpsc::Receiver<String>,
}

impl Background {
    fn start(line: &str) -> Self {
        let mut child = cli_command()
            .args(line.split(' '))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let printed = BufReader::new(child.stdout.take().unwrap());
        let (sender, lines) = mpsc::channel();

        std::thread::Builder::new()
            .spawn(move || {
                printed
                    .lines()
                    .try_for_each(|line| sender.send(line.unwrap()))
            })
            .unwrap();
        Self { child, lines }
    }

    /// Waits for the next output line that contains `words`.
    fn until(&self, words: &str) -> String {
        std::iter::repeat_with(|| self.lines.recv_timeout(TEST_TIMEOUT).expect(words))
            .find(|line| line.contains(words))
            .unwrap()
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.child), Signal::TERM);
        let _ = self.child.wait();
    }
}

#[test]
fn dev_cluster_serves_long_running_commands_and_survives_restarts() {
    let folder = tempfile::tempdir().unwrap();
    let start = || {
        let dev = Background::start(&format!(
            "dev --port 0 --restart-after 4 -o json --data-dir {}",
            folder.path().display()
        ));
        (dev.until("ready").parse::<Value>().unwrap(), dev)
    };

    let run = |ready: &Value, line: &str| {
        Background::start(&format!(
            "{line} --brokers {}",
            ready["brokers"].as_str().unwrap()
        ))
    };

    let (ready, dev) = start();
    let kill = |index: usize| {
        kill_process(
            Pid::from_raw(ready["nodes"][index]["pid"].to_string().parse().unwrap()).unwrap(),
            Signal::KILL,
        )
    };

    let typing = run(&ready, "produce a1 --report -p 0 -o json");
    writeln!(typing.child.stdin.as_ref().unwrap(), "first").unwrap();
    typing.until(r#""line":1"#);

    let reading = run(&ready, "consume --regex a.");
    reading.until("first");
    run(&ready, "produce a2 --template later -o json").until(r#""records":1"#);
    reading.until("later");
    run(&ready, "topic delete a1 -o json").until(r#""deleted":true"#);
    run(&ready, "produce a1 --template anew -p 0 -o json").until(r#""records":1"#);
    reading.until("anew");

    let watching = run(&ready, "cluster health --watch --timeout 1 -o json");
    let watching_text = run(&ready, "cluster health --watch --timeout 1");
    watching_text.until("Z healthy");
    watching.until(r#""healthy":true"#);
    kill(2).unwrap();
    watching.until(r#""healthy":false"#);
    watching_text.until("Z not healthy");
    run(&ready, "cluster health --wait --timeout 60 -o json").until(r#""healthy":true"#);

    dev.until("restarted");
    watching_text.until("Z healthy");
    watching.until(r#""healthy":true"#);

    drop((typing, reading, watching, watching_text, dev));
    let (again, _dev) = start();
    run(&again, "consume a2 --timeout 60").until("later");
}

#[test]
fn a_group_with_a_pattern_follows_new_and_deleted_topics() {
    let broker = Broker::start();
    broker.ok(&["produce", "a"], b"first");
    let reading = Background::start(&format!(
        "consume --regex .* --group g -b {}",
        broker.address
    ));
    reading.until("first");
    broker.ok(&["produce", "b"], b"second");
    reading.until("second");
    broker.ok(&["topic", "delete", "a"], b"");
    broker.ok(&["produce", "c"], b"third");
    reading.until("third");
    drop(reading);

    let offsets = broker.text(&["group", "export", "g"], b"");
    let read: Vec<_> = offsets
        .lines()
        .filter(|line| !line.ends_with(",0"))
        .map(|line| &line[..2])
        .collect();
    assert_eq!(
        read,
        ["b,", "c,"],
        "internal topics are not read: {offsets}"
    );
}

#[test]
fn the_dev_cluster_has_a_bucket() {
    let dev = Background::start("dev --port 0 -o json");
    let ready: Value = dev.until("ready").parse().unwrap();
    let brokers = ready["brokers"].as_str().unwrap();

    raftline_wait::eventually("a backup", || {
        let output = cli_command()
            .args(["backup", "create", "--brokers", brokers])
            .output()
            .unwrap();
        output.status.success().then_some(()).ok_or(output)
    });

    let folder = Path::new(ready["folder"].as_str().unwrap());
    assert!(folder.join("bucket").is_dir());
}

#[test]
fn brokers_exit_when_dev_is_killed() {
    let folder = tempfile::tempdir().unwrap();
    let mut dev = Background::start(&format!(
        "dev --port 0 -o json --data-dir {}",
        folder.path().display()
    ));
    let ready: Value = dev.until("ready").parse().unwrap();

    dev.child.kill().unwrap();
    for address in ready["brokers"].as_str().unwrap().split(',') {
        eventually_contains("ConnectionRefused", || {
            format!("{:?}", std::net::TcpStream::connect(address))
        });
    }
}
