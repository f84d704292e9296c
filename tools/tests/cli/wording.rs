//! Snapshots of Raftline's wording, in `tools/tests/snapshots`. `just snapshots --test cli` updates them.
//!
//! The tests here cover messages that need little setup. A message that only a long scenario produces is compared in
//! that scenario, with [`assert_wording`].

use crate::common::{Broker, cli_command};
use expect_test::expect_file;
use raftline_tools::support::clock::monotonic;
use raftline_wait::eventually;
use regex::Regex;
use std::collections::BTreeMap;
use std::panic::Location;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::Duration;

/// Keeps tests that share a snapshot file from overwriting each other's updates.
static FILES: Mutex<()> = Mutex::new(());

/// How long an update waits for the old text before it stores a new one.
const SETTLE_TIME: Duration = Duration::from_secs(15);

/// Compares `text` with the section `title` in the snapshot file of the caller's top-level module.
///
/// An update keeps unused sections. To drop them, delete the file first.
#[track_caller]
pub fn assert_wording(title: &str, text: &str) {
    let _guard = FILES.lock().unwrap_or_else(PoisonError::into_inner);
    let path = snapshot_file();
    let mut sections = read_sections(&path);

    let title = normalise(title);
    let text = normalise(text);
    assert!(!text.trim().is_empty(), "no text for `{title}`");
    sections.insert(title, text);

    let sections: Vec<_> = sections
        .iter()
        .map(|(title, text)| format!("## {title}\n{text}\n"))
        .collect();
    expect_file![path].assert_eq(&sections.join("\n"));
}

/// Polls `probe` until its text equals the snapshot `title`, for a state that no code or field identifies.
#[track_caller]
pub fn until_wording(title: &str, mut probe: impl FnMut() -> String) {
    let expected = {
        let _guard = FILES.lock().unwrap_or_else(PoisonError::into_inner);
        read_sections(&snapshot_file()).remove(title)
    };
    let is_updating = std::env::var_os("UPDATE_EXPECT").is_some();
    let began = monotonic();

    let text = eventually(&format!("the snapshot `{title}`"), || {
        let text = normalise(&probe());
        let has_settled = is_updating && began.elapsed() > SETTLE_TIME;
        if expected.as_ref() == Some(&text) || has_settled {
            Ok(text)
        } else {
            Err(text)
        }
    });
    assert_wording(title, &text);
}

/// Replaces each number with `N`, for a message whose ids, sizes or durations vary.
pub fn without_numbers(text: &str) -> String {
    static NUMBER: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"[0-9]+(\.[0-9]+)?").unwrap());

    NUMBER.replace_all(&normalise(text), "N").into_owned()
}

/// Replaces each match of the regular expression `varying` with `…`.
pub fn masked(text: &str, varying: &str) -> String {
    Regex::new(varying)
        .unwrap()
        .replace_all(text, "…")
        .into_owned()
}

/// Returns the first sentence that contains `part`, or else the whole text, so that a failed comparison shows it.
pub fn sentence_with(text: &str, part: &str) -> String {
    text.lines()
        .flat_map(|line| line.split(". "))
        .find(|sentence| sentence.contains(part))
        .unwrap_or(text)
        .to_owned()
}

#[track_caller]
fn snapshot_file() -> PathBuf {
    let (_, source) = Location::caller().file().rsplit_once("tests/cli/").unwrap();
    let (module, _) = source.split_once(['/', '.']).unwrap();
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/snapshots/{module}.txt"))
}

/// Reads the texts of a snapshot file by title.
fn read_sections(path: &Path) -> BTreeMap<String, String> {
    let stored = format!("\n{}", std::fs::read_to_string(path).unwrap_or_default());
    stored
        .split("\n## ")
        .skip(1)
        .filter_map(|section| section.split_once('\n'))
        .map(|(title, text)| (title.to_owned(), text.trim_end().to_owned()))
        .collect()
}

/// Replaces the parts of a text that differ between runs.
fn normalise(text: &str) -> String {
    static PLACEHOLDERS: LazyLock<[(Regex, &str); 4]> = LazyLock::new(|| {
        let temporary = regex::escape(std::env::temp_dir().join("").to_str().unwrap());
        [
            (&*format!("{temporary}[.a-zA-Z0-9_-]+"), "DIR"),
            (r"127(\.[0-9]+){3}:[0-9]+", "ADDRESS"),
            (r"[0-9-]{10}T[0-9:.]+Z", "TIME"),
            // Checksums and tokens.
            (r"\b[0-9a-f]{8}\b", "HEX"),
        ]
        .map(|(pattern, placeholder)| (Regex::new(pattern).unwrap(), placeholder))
    });

    let mut text = text.replace('\r', "");
    for (pattern, placeholder) in &*PLACEHOLDERS {
        text = pattern.replace_all(&text, *placeholder).into_owned();
    }
    text.trim_end().to_owned()
}

#[test]
fn usage_errors() {
    for line in [
        "consume t --from middle",
        "consume t -f %q",
        "--timeout 0 topic list",
        "topic list --bootstrap-server 127.0.0.1:1",
    ] {
        let output = cli_command().args(line.split(' ')).output().unwrap();

        assert_eq!(output.status.code(), Some(2), "{line}");
        assert_wording(line, &String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
fn results_of_commands() {
    let broker = Broker::start();

    for line in [
        "cluster health",
        "topic create t -p 1",
        "partition move t/0 --replicas 1",
        "partition transfer t/0 --to 1",
        "cluster cancel 1",
        "cluster cordon 1",
        "cluster uncordon 1",
        "table create kv",
        "table put kv a 1",
        "table put kv b 2",
        "table delete kv --all",
        "table delete kv a",
        "table create r --redis",
        "table create r --redis --if-not-exists",
        "table put r a 1",
        "table delete r --all",
        // After a deletion, the revisions of new tables depend on the time.
        "topic delete t",
    ] {
        let args: Vec<_> = line.split(' ').collect();
        assert_wording(line, &broker.text(&args, b""));
    }
}

#[test]
fn refusals_of_explain() {
    let broker = Broker::start();
    broker.ok(&["topic", "create", "t", "-p", "1"], b"");

    for (subject, name, code) in [
        ("partition", "t/7", "unknown_partition"),
        ("partition", "nosuch/0", "unknown_topic"),
        ("latency", "nosuch", "unknown_topic"),
        ("lag", "nosuch", "group_not_found"),
    ] {
        broker.assert_fails(&["explain", subject, name], b"", code);
    }
}
