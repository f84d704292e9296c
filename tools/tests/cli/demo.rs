//! Runs a short `raftline demo`, which checks the README's durability claim.

use crate::common::{cli_command, line_with};
use crate::wording::{assert_wording, masked};
use serde_json::Value;
use std::io::Write;

#[test]
fn no_acknowledged_record_is_lost_when_a_leader_is_killed() {
    let mut input = tempfile::NamedTempFile::new().expect("a file");
    for number in 0..3000 {
        input
            .write_all(format!("line {number}\r \u{2028} \n").as_bytes())
            .expect("written");
    }

    input
        .write_all(b"\xff\xfe\n\nthe last line has no end")
        .expect("written");

    let folder = tempfile::tempdir().expect("a folder");
    let output = cli_command()
        .args(["demo", "--spread", "2", "-o", "json", "--input"])
        .arg(input.path())
        .env("TMPDIR", folder.path())
        .output()
        .expect("the binary runs");
    let story = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{story}");

    let report: Value = serde_json::from_slice(&output.stdout).expect("one JSON document");
    assert_eq!(report["verdict"], "held", "{report}");
    assert_eq!(report["acknowledged"], 3003);
    assert_eq!(report["findings"]["read"], 3003);
    assert!(report["pause_ms"].as_f64().is_some_and(|pause| pause > 0.0));

    let left = std::fs::read_dir(folder.path())
        .expect("the folder")
        .count();
    assert_eq!(left, 0, "nothing is left behind");
}

#[test]
fn keeping_the_data_does_not_change_the_verdict() {
    let folder = tempfile::tempdir().expect("a folder");
    let input = folder.path().join("input");
    std::fs::write(&input, "a line\n".repeat(3000)).expect("written");

    let output = cli_command()
        .args(["demo", "--spread", "2", "--keep", "--input"])
        .arg(input)
        .env("TMPDIR", folder.path())
        .output()
        .expect("the binary runs");
    let report = String::from_utf8_lossy(&output.stdout);
    assert_eq!(
        output.status.code(),
        Some(0),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    assert!(!report.contains("BROKEN"), "{report}");
    assert_wording("verdict", &line_with(&report, "Verdict"));

    let path = folder.path().to_str().expect("UTF-8");
    let kept = report
        .lines()
        .rfind(|line| line.contains(path))
        .expect(&report);
    assert_wording("kept data", &masked(kept, "/.*"));
}
