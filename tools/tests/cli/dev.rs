//! Tests `raftlined --dev`: it prints a banner, the suggested commands work unchanged, and it logs nothing.

use crate::common::{RAFTLINE, cli_command};
use crate::wording::{assert_wording, without_numbers};
use raftline_proto::ids::NodeId;
use raftline_tests::cluster::Cluster;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

#[test]
fn dev_broker_prints_a_banner_whose_commands_work() {
    let mut cluster = Cluster::unstarted(RAFTLINE, "dev", 1);
    let program = Path::new(RAFTLINE);
    let mut command = cluster.broker_command();
    command
        .args([
            "--dev",
            "--grpc",
            "127.0.0.1:0",
            "--kafka",
            "127.0.0.1:0",
            "--http",
            "127.0.0.1:0",
            "--data-dir",
        ])
        .arg(cluster.root().join("data"))
        .stdout(Stdio::piped());
    let stdout = BufReader::new(cluster.launch(NodeId(1), &mut command).expect("piped"));

    let mut greeting = Vec::new();
    for line in stdout.lines() {
        let line = line.expect("text");
        let is_last = line.starts_with("Ctrl-C");
        greeting.push(line);
        if is_last {
            break;
        }
    }

    let kafka =
        std::fs::read_to_string(cluster.root().join("data/kafka.addr")).expect("it listens");
    let headline = greeting
        .iter()
        .find(|line| !line.is_empty())
        .expect("a banner");
    assert_wording("headline", &without_numbers(headline));
    assert!(
        greeting
            .iter()
            .any(|line| line.contains("Kafka") && line.contains(kafka.trim())),
        "{greeting:?}"
    );

    let path = std::env::var("PATH").unwrap_or_default();
    let path = format!("{}:{path}", program.parent().expect("a folder").display());
    let said: Vec<&String> = greeting
        .iter()
        .filter(|line| line.contains("raftline "))
        .collect();
    let commands: Vec<&&String> = said.iter().filter(|line| line.starts_with("  ")).collect();

    let mut read = 0;
    for command in commands.iter().filter(|line| !line.contains("(gRPC)")) {
        let output = Command::new("sh")
            .args(["-c", command.trim()])
            .env("PATH", &path)
            .output()
            .expect("a shell");
        assert!(
            output.status.success(),
            "{command}: {}",
            String::from_utf8_lossy(&output.stderr)
        );

        if command.contains("consume") {
            read = String::from_utf8_lossy(&output.stdout).lines().count();
        }
    }

    assert_eq!(read, 1000, "{greeting:?}");
    assert_eq!(cluster.log(NodeId(1)), "", "nothing was wrong");
}

#[test]
fn a_link_named_raftlined_is_the_broker() {
    let folder = tempfile::tempdir().expect("a folder");
    let link = folder.path().join("raftlined");
    std::os::unix::fs::symlink(RAFTLINE, &link).expect("linked");

    for (args, code) in [
        ("--help", 0),
        ("--dev --print-config", 0),
        ("topic list", 2),
    ] {
        let linked = Command::new(&link)
            .args(args.split(' '))
            .output()
            .expect("it runs");
        let direct = cli_command()
            .arg("broker")
            .args(args.split(' '))
            .output()
            .expect("it runs");

        assert_eq!(linked.status.code(), Some(code), "{linked:?}");
        assert_eq!(linked, direct);
    }
}

/// The chart rejects any other key under `config`.
#[test]
fn the_helm_chart_lists_every_broker_option() {
    let output = cli_command()
        .args(["broker", "--dev", "--print-config"])
        .output()
        .expect("it runs");
    let listing = String::from_utf8_lossy(&output.stdout);

    let mut names = vec!["config"];
    names.extend(listing.lines().filter_map(|line| line.split(' ').next()));
    names.sort_unstable();

    let expected = expect_test::expect_file!["../../package/chart/files/options.txt"];
    expected.assert_eq(&(names.join("\n") + "\n"));
}
