//! Tests the CLI without a cluster: argument errors, exit codes and messages.

use crate::common::{cli_command, error_message};
use crate::wording::assert_wording;
use raftline_broker::free_addresses::free_addresses;
use std::io::Write;
use std::process::{Output, Stdio};

/// Runs `raftline` with these arguments, with nothing on stdin.
fn raftline(args: &[&str]) -> Output {
    cli_command()
        .args(args)
        .stdin(Stdio::null())
        .output()
        .expect("the binary runs")
}

/// Returns an address on which nothing listens.
fn unused_address() -> String {
    free_addresses(1).expect("a free port").remove(0)
}

fn check(args: &[&str], code: i32, named: &[&str]) -> String {
    let output = raftline(args);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{args:?}: {stderr}");
    for name in named {
        assert!(
            stderr.contains(name),
            "{args:?} should name `{name}`: {stderr}"
        );
    }

    stderr.into_owned()
}

#[test]
fn invalid_arguments_exit_with_code_2() {
    check(&["nonsense"], 2, &["nonsense"]);
    check(&["topic", "create"], 2, &["NAME"]);
    check(
        &["topic", "create", "t", "--partitions", "0"],
        2,
        &["--partitions"],
    );
    check(
        &["topic", "create", "t", "--config", "retention"],
        2,
        &["NAME=VALUE"],
    );

    check(
        &["produce", "t", "--acks", "all"],
        2,
        &["quorum", "memory", "leader", "none"],
    );
    check(
        &["consume", "t", "--from", "middle"],
        2,
        &["--from", "@TIME"],
    );

    check(&["consume", "t", "--from", "@noon"], 2, &["@2026-11-22"]);
    check(&["consume", "t", "-f", "%q"], 2, &["%q", "--help"]);
    check(
        &["consume", "t", "-g", "g", "-p", "0"],
        2,
        &["--group", "--partition"],
    );

    check(&["group", "reset", "g", "--to-latest"], 2, &["--topic"]);
    check(
        &["group", "reset", "g", "--topic", "t"],
        2,
        &["--to-earliest", "--to-time"],
    );
    check(
        &[
            "group",
            "reset",
            "g",
            "--topic",
            "t",
            "--to-latest",
            "--to-offset",
            "1",
        ],
        2,
        &["--to-offset"],
    );

    check(
        &["group", "reset", "g", "--topic", "t", "--to-time", "noon"],
        2,
        &["2026-11-22"],
    );
    check(
        &["group", "list", "--state", "Sleeping"],
        2,
        &["Sleeping", "Stable"],
    );

    check(
        &["partition", "describe", "orders"],
        2,
        &["TOPIC/PARTITION"],
    );
    check(&["bench", "produce", "--size", "0"], 2, &["--size"]);
    check(&["bench", "produce", "--rate", "-1"], 2, &["rate"]);
    check(&["demo", "--nodes", "2"], 2, &["3..=9"]);
    check(&["log", "diff", "one"], 2, &["2"]);
    check(&["--timeout", "0", "topic", "list"], 2, &["--timeout"]);
}

#[test]
fn unreachable_cluster_error_names_the_address() {
    let address = unused_address();

    // A connection attempt ends half a second before this timeout, which leaves a busy machine time to report it.
    let brokers = ["--brokers", &address, "--timeout", "2.5"];
    for command in [
        &["topic", "list"][..],
        &["cluster", "status"],
        &["consume", "t"],
        &["bench", "consume"],
    ] {
        let stderr = check(
            &[&brokers[..], command, &["-o", "json"]].concat(),
            1,
            &[&address],
        );
        let message = error_message(&stderr, "unreachable");
        assert_wording("unreachable cluster", message.lines().next().unwrap());
    }

    check(
        &["--brokers", "nowhere", "topic", "list"],
        1,
        &["HOST:GRPC_PORT"],
    );
}

#[test]
fn unhealthy_cluster_exits_with_code_10() {
    let address = unused_address();
    let output = raftline(&[
        "--brokers",
        &address,
        "--timeout",
        "0.2",
        "cluster",
        "health",
        "-o",
        "json",
    ]);
    assert_eq!(output.status.code(), Some(10));

    let document: serde_json::Value =
        serde_json::from_slice(&output.stdout).expect("one JSON document");
    assert_eq!(document["healthy"], false);
    assert!(
        document["problems"][0]
            .as_str()
            .is_some_and(|problem| problem.contains(&address))
    );
}

#[test]
fn offline_commands_explain_an_invalid_directory() {
    let dir = tempfile::tempdir().expect("a folder");
    let path = dir.path().to_str().expect("UTF-8");
    let stderr = check(&["log", "verify", path], 1, &[path]);
    assert_wording("log verify of an empty directory", &stderr);
    check(
        &["log", "dump", "/nonexistent/folder"],
        1,
        &["/nonexistent/folder"],
    );

    let damaged = dir.path().join("0000000000000001.segment");
    std::fs::File::create(&damaged)
        .expect("created")
        .write_all(&[7; 4096])
        .expect("written");
    let stderr = check(&["log", "verify", path], 1, &[]);
    assert_wording("log verify of a corrupt header", &stderr);
}

#[test]
fn unreadable_input_error_names_the_file() {
    check(
        &["demo", "--input", "/nonexistent/file"],
        1,
        &["/nonexistent/file"],
    );
}

#[test]
fn a_misspelt_variable_stops_the_program_that_would_read_it() {
    for (line, variable, status) in [
        ("broker --dev --check", "RAFTLINE_ACL", 2),
        ("broker --dev --check", "RAFTLINE_BROKER", 0),
        ("broker --dev --check", "RAFTLINE_SERVICE_HOST", 0),
        ("broker --help", "RAFTLINE_ACL", 0),
        ("generate alerts", "RAFTLINE_BROKER", 1),
        ("generate alerts", "RAFTLINE_ACL", 0),
    ] {
        let mut command = cli_command();
        command.args(line.split(' ')).env(variable, "enforce");

        let output = command.output().expect("the binary runs");
        assert_eq!(output.status.code(), Some(status), "{variable}: {line}");
    }
}

#[test]
fn a_kafka_variable_that_decides_about_data_is_never_ignored() {
    for (name, value) in [
        ("KAFKA_LOG_CLEANUP_POLICY", "compact"),
        (
            "KAFKA_CFG_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS",
            "a:9093,b:9093",
        ),
    ] {
        let mut command = cli_command();
        command.args(["broker", "--dev", "--kafka-variables", "--check"]);

        let output = command.env(name, value).output().expect("the binary runs");
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(name));
    }
}

#[test]
fn cli_and_broker_report_invalid_environment_variables() {
    for args in [
        &["log", "dump", "/nonexistent/folder"][..],
        &["broker", "--print-config"],
        &["broker"],
    ] {
        let output = cli_command()
            .args(args)
            .env("RAFTLINE_PEERS", "1=a:1")
            .output()
            .expect("the binary runs");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(
            stderr.contains("RAFTLINE_PEERS") && stderr.contains("RAFTLINE_PEER?"),
            "{args:?}: {stderr}"
        );
    }

    let output = cli_command()
        .args(["topic", "list"])
        .env("RAFTLINE_LOG", "inof")
        .output()
        .expect("the binary runs");
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("`inof`"));
}

#[test]
fn every_command_has_help() {
    for command in [
        &["--help"][..],
        &["demo", "--help"],
        &["topic", "create", "--help"],
        &["produce", "--help"],
        &["consume", "--help"],
        &["cluster", "--help"],
        &["partition", "transfer", "--help"],
        &["bench", "e2e", "--help"],
        &["log", "dump", "--help"],
        &["broker", "--help"],
    ] {
        let output = raftline(command);
        assert_eq!(output.status.code(), Some(0), "{command:?}");
        assert!(output.stdout.len() > 100, "{command:?}");
    }
}

#[test]
fn help_is_short_and_manual_pages_are_complete() {
    let output = raftline(&["group", "delete", "--help"]);
    let help = String::from_utf8_lossy(&output.stdout);
    assert!(help.contains("raftline group delete billing"), "{help}");
    assert!(!help.contains("RAFTLINE_CA_CERT"), "{help}");

    let folder = tempfile::tempdir().unwrap();
    raftline(&["generate", "man", "--out", folder.path().to_str().unwrap()]);
    let page = std::fs::read_to_string(folder.path().join("raftline-group-delete.1")).unwrap();
    assert!(page.contains("raftline group delete billing"), "{page}");
    assert!(page.contains("RAFTLINE_CA_CERT"), "{page}");
}

#[test]
fn diagnostics_have_no_colours_in_a_pipe() {
    let output = cli_command()
        .args([
            "--brokers",
            &unused_address(),
            "--timeout",
            "0.1",
            "topic",
            "list",
        ])
        .env("RAFTLINE_LOG", "debug")
        .output()
        .expect("the binary runs");
    let said = String::from_utf8_lossy(&output.stderr);

    assert!(said.contains("DEBUG") && !said.contains('\x1b'), "{said:?}");
}

#[test]
fn only_a_release_build_of_a_git_checkout_includes_the_commit_in_its_version() {
    let text = |program: &str, arguments: &[&str]| {
        let output = std::process::Command::new(program)
            .args(arguments)
            .output()
            .ok()?;
        output
            .status
            .success()
            .then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };

    let is_checkout =
        text("git", &["rev-parse", "--show-prefix"]).is_some_and(|prefix| prefix == "tools/");
    let suffix = match text("git", &["rev-parse", "--short=8", "HEAD"]) {
        Some(commit) if is_checkout && !cfg!(debug_assertions) => format!(" ({commit})"),
        _ => String::new(),
    };

    let expected = format!("raftline {}{suffix}", env!("CARGO_PKG_VERSION"));
    assert_eq!(
        text(env!("CARGO_BIN_EXE_raftline"), &["--version"]),
        Some(expected)
    );
}
