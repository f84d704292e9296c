//! Runs the scripted scenarios in `raft/tests/scripts/*.txt`.
//!
//! A line that starts with `> ` is a command, and the indented lines after it are its expected output. `REWRITE=1 cargo
//! test --workspace --test raft scripts` replaces the expected output with the actual output, and keeps comments and
//! blank lines. Review the diff before you commit it. `scripts/stage.rs` describes the commands.

mod stage;
mod text;

use stage::Stage;
use stage::faults::DiskFault;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

fn scripts() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts");
    let mut paths: Vec<PathBuf> = fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "txt"));
    paths.sort();
    paths
}

/// Runs the script and returns its text with the actual output of each command.
fn play(script: &str) -> String {
    let mut stage = Stage::default();
    let mut played = String::new();
    let mut in_outcome = false;
    for line in script.lines() {
        if let Some(command) = line.strip_prefix("> ") {
            played.push_str(line);
            played.push('\n');
            for outcome in stage.command(command) {
                played.push_str("  ");
                played.push_str(&outcome);
                played.push('\n');
            }
            in_outcome = true;
        } else if in_outcome && line.starts_with("  ") {
            // Skip the expected output.
        } else {
            in_outcome = false;
            played.push_str(line);
            played.push('\n');
        }
    }

    played
}

/// Describes the first line in which two texts differ, with context.
fn difference(expected: &str, found: &str) -> String {
    let expected: Vec<&str> = expected.lines().collect();
    let found: Vec<&str> = found.lines().collect();
    let same = expected
        .iter()
        .zip(&found)
        .take_while(|(expected, found)| expected == found)
        .count();
    let context = expected[same.saturating_sub(4)..same].join("\n");

    let show = |lines: &[&str]| {
        lines
            .iter()
            .skip(same)
            .take(6)
            .copied()
            .collect::<Vec<_>>()
            .join("\n")
    };

    format!(
        "line {}:\n{context}\n--- expected\n{}\n--- found\n{}\n",
        same + 1,
        show(&expected),
        show(&found)
    )
}

#[test]
fn every_script_produces_its_expected_output() {
    let rewrite = std::env::var("REWRITE").is_ok();
    let mut failures = Vec::new();
    let scripts = scripts();
    assert!(scripts.len() > 20, "the scripts are missing");

    for path in scripts {
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        eprintln!("{name}");
        let expected = fs::read_to_string(&path).unwrap();
        let found = play(&expected);
        if found == expected {
            continue;
        }

        if rewrite {
            fs::write(&path, found).unwrap();
        } else {
            failures.push(format!("{name}, {}", difference(&expected, &found)));
        }
    }

    assert!(
        failures.is_empty(),
        "REWRITE=1 accepts what is found.\n\n{}",
        failures.join("\n")
    );
}

/// Injects each fault on each replica after each command of each script. The output then differs, so only the
/// invariants are checked.
#[test]
fn every_script_is_safe_and_recovers_under_every_disk_fault() {
    let mut runs = BTreeMap::new();
    for path in scripts() {
        let script = fs::read_to_string(&path).unwrap();
        let commands: Vec<&str> = script
            .lines()
            .filter_map(|line| line.strip_prefix("> "))
            .collect();
        let played = |count: usize| {
            let mut stage = Stage::default();
            for command in commands[..count].iter() {
                drop(stage.command(command));
            }
            stage
        };

        for at in 1..=commands.len() {
            for (node, leads) in played(at).running() {
                for fault in DiskFault::ALL {
                    let run = std::panic::catch_unwind(|| {
                        let mut stage = played(at);
                        stage.inject_fault(node, fault);
                        for (nth, command) in commands[at..].iter().enumerate() {
                            if nth == FAULT_COMMANDS {
                                stage.clear_fault(node);
                            }
                            stage.command(command);
                        }
                        stage.assert_recovers();
                    });
                    assert!(
                        run.is_ok(),
                        "{}: {fault:?} on node {node} after command {at}",
                        path.display()
                    );

                    *runs.entry((fault, leads)).or_insert(0) += 1;
                }
            }
        }
    }

    println!("runs by fault, and whether it struck a leader: {runs:?}");
    assert!(runs.len() == 2 * DiskFault::ALL.len() && runs.values().all(|count| *count > 500));
}

/// The number of commands for which a disk stays full or slow.
const FAULT_COMMANDS: usize = 4;
