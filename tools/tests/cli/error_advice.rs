//! Follows the advice in the broker's messages literally, and checks that it works.

use crate::common::{Broker, cli_command};
use crate::wording::{assert_wording, masked, without_numbers};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const RECORDS: &[u8] = b"one\ntwo\nthree\n";

/// Returns a broker that was killed after storing some records.
fn stopped() -> Broker {
    let mut broker = Broker::start();
    broker.ok(&["topic", "create", "t", "--partitions", "1"], b"");
    broker.ok(&["produce", "t"], RECORDS);
    broker.kill();
    broker
}

/// Asserts that the broker starts and still has the stored records.
fn assert_intact(broker: &mut Broker, more: &[&str]) {
    broker.start_again(more);
    assert_eq!(
        broker.ok(&["consume", "t", "--until-end"], b""),
        RECORDS,
        "{more:?}"
    );
    broker.kill();
}

/// Asserts that the broker refuses to start, and compares its advice with the snapshot `title`.
fn assert_start_fails(broker: &Broker, title: &str) {
    // The broker names whichever entry the file system lists first.
    let log = masked(&broker.refuses_to_start(), "`(groups|shard-[0-9]+)`");
    assert_wording(title, &without_numbers(&log));
}

fn back_up(file: &Path) -> PathBuf {
    let kept = file.with_extension("kept");
    std::fs::copy(file, &kept).expect("copied");
    kept
}

#[test]
fn restored_identity_file_can_be_adopted() {
    let mut broker = stopped();
    let file = broker.data().join("data/identity");
    let kept = broker.data().join("identity.kept");
    std::fs::copy(&file, &kept).expect("copied");
    std::fs::remove_file(&file).expect("there");
    assert_start_fails(&broker, "missing identity file");

    std::fs::write(&file, b"nonsense").expect("written");
    assert_start_fails(&broker, "corrupt identity file");

    std::fs::remove_file(&file).expect("there");
    std::fs::copy(&kept, &file).expect("copied");
    assert_start_fails(&broker, "copied identity file");
    assert_intact(&mut broker, &["--adopt-copy"]);
    assert_intact(&mut broker, &[]);
}

#[test]
fn restored_state_file_lets_the_broker_start() {
    let mut broker = stopped();
    let file = broker.data().join("data/shard-0/state");
    let kept = back_up(&file);
    std::fs::remove_file(&file).expect("there");
    assert_start_fails(&broker, "missing state file");

    let mut bytes = std::fs::read(&kept).expect("readable");
    bytes.truncate(bytes.len() / 2 - 1);
    std::fs::write(&file, bytes).expect("written");
    assert_start_fails(&broker, "truncated state file");

    std::fs::rename(&kept, &file).expect("renamed");
    assert_intact(&mut broker, &[]);
}

#[test]
fn restored_segment_reopens_the_replica() {
    let mut broker = stopped();
    broker.start_again(&[]);
    let described = broker.json(&["topic", "describe", "t"], b"");
    let group = described["partitions"][0]["group"]
        .as_u64()
        .expect("a group");

    broker.kill();
    let file = broker
        .data()
        .join(format!("data/groups/{group}/0000000000000001.segment"));
    let kept = back_up(&file);
    let mut bytes = std::fs::read(&file).expect("readable");
    bytes[0] ^= 1;
    std::fs::write(&file, bytes).expect("written");
    broker.start_no_wait(&[]);

    let problem = broker.until_problem("replica_offline");
    assert_eq!(problem["topic"], "t");
    assert_eq!(problem["partition"], 0);
    assert_wording("corrupt segment", problem["message"].as_str().unwrap());

    broker.kill();
    std::fs::rename(&kept, &file).expect("renamed");
    assert_intact(&mut broker, &[]);
}

/// Returns every `raftline` command that a message, comment or doc page quotes in backticks, with its file. The word
/// `raftline` itself is left out.
fn named_commands() -> Vec<(PathBuf, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut found = Vec::new();
    let mut folders: Vec<PathBuf> = ["broker", "client", "docs", "storage", "tools/src"]
        .map(|name| root.join(name))
        .into();
    let mut files = vec![root.join("README.md"), root.join("ARCHITECTURE.md")];

    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).expect("listed") {
            let path = entry.expect("listed").path();
            if path.is_dir() && !path.ends_with("target") {
                folders.push(path);
            } else if path
                .extension()
                .is_some_and(|kind| kind == "rs" || kind == "md")
            {
                files.push(path);
            }
        }
    }

    for file in files {
        let text = std::fs::read_to_string(&file).expect("text");
        for part in text
            .split('`')
            .skip(1)
            .step_by(2)
            .chain(text.split('`').skip(2).step_by(2))
        {
            if let Some(command) = part
                .strip_prefix("raftline ")
                .filter(|command| !command.contains('\n'))
            {
                found.push((file.clone(), command.to_owned()));
            }
        }
    }

    found
}

#[test]
fn every_quoted_command_exists_with_its_flags() {
    let help = |words: &[&str]| {
        let output = cli_command()
            .args(words)
            .arg("--help")
            .output()
            .expect("the binary runs");
        output
            .status
            .success()
            .then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    };

    let named = named_commands();
    assert!(named.len() > 30, "{named:?}");

    // Only the top-level help lists the global options.
    let global_options = help(&[]).expect("help");
    let mut help_pages = BTreeMap::new();
    for (file, command) in named {
        let words: Vec<&str> = command.split_whitespace().collect();
        let is_name = |word: &&&str| {
            !word.starts_with('-')
                && word
                    .chars()
                    .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
        };
        let names: Vec<&str> = words.iter().take(2).take_while(is_name).copied().collect();

        // The second word may be an argument rather than a subcommand, as in `consume t`.
        let text = help_pages
            .entry(names.join(" "))
            .or_insert_with(|| help(&names).or_else(|| help(&names[..names.len().min(1)])));
        let Some(text) = text else {
            panic!("{}: `raftline {command}`: no such command", file.display())
        };

        for flag in words.iter().filter(|word| word.starts_with("--")) {
            assert!(
                text.contains(flag) || global_options.contains(flag),
                "{}: `raftline {command}` has no {flag}",
                file.display()
            );
        }
    }
}

#[test]
fn delete_records_advises_no_config_change_that_would_be_rejected() {
    let broker = Broker::start();
    broker.ok(&["table", "create", "kv"], b"");
    broker.ok(&["table", "put", "kv", "KEY", "value"], b"");
    broker.ok(&["consume", "kv", "--group", "g", "--until-end"], b"");

    for topic in ["kv", "__consumer_offsets"] {
        broker.assert_fails(
            &["topic", "delete-records", topic, "--before", "end"],
            b"",
            "invalid_state",
        );
    }
    broker.ok(&["table", "delete", "kv", "KEY"], b"");
}

#[test]
fn a_connection_error_names_the_advertised_address() {
    let mut broker = stopped();
    let elsewhere = Broker::unstarted();
    broker.start_no_wait(&["--advertise-grpc", &elsewhere.address]);

    for line in ["produce t", "consume t", "cluster health"] {
        raftline_wait::eventually(line, || {
            let args: Vec<_> = line.split(' ').chain(["--timeout", "2"]).collect();
            let output = broker.run(&args, RECORDS);
            let printed = [output.stdout, output.stderr].concat();
            let text = String::from_utf8_lossy(&printed).into_owned();

            text.contains(&elsewhere.address).then_some(()).ok_or(text)
        });
    }
}
