//! Tests the offline log commands on corrupt logs. They must find the same damage whether they are given one
//! partition's directory or the whole data directory.

use crate::common::{Broker, cli_command};
use crate::wording::{assert_wording, without_numbers};
use raftline_tools::operations::log::diff::compare_all;
use raftline_tools::operations::log::location::find;
use raftline_tools::operations::log::verify::{LogCheck, check};
use std::path::{Path, PathBuf};

/// Returns a broker that was killed after acknowledging a few records, and the directory of their log.
fn killed() -> (Broker, PathBuf) {
    let mut broker = Broker::start();
    broker.ok(&["topic", "create", "t", "--partitions", "1"], b"");
    for _ in 0..3 {
        broker.ok(&["produce", "t"], b"one\ntwo\n");
    }

    // A smaller last batch may be only in the journal, whose replay would also repair its damage.
    broker.append("t", &"-".repeat(200 << 10));

    let described = broker.json(&["topic", "describe", "t"], b"");
    let group = described["partitions"][0]["group"]
        .as_u64()
        .expect("a group");
    broker.kill();

    let dir = broker.data().join("data/groups").join(group.to_string());
    (broker, dir)
}

/// Corrupts the last entry, which is the last acknowledged batch.
fn damage(dir: &Path) {
    let place = find(dir, None).expect("a log").remove(0);
    let segments = place.open().expect("whole").recovery().segments.clone();

    // Skip the next segment's file, which may have been preallocated.
    let (file, end) = segments
        .iter()
        .rev()
        .find_map(|segment| Some((&segment.file, segment.end?.1)))
        .expect("entries");
    let mut bytes = std::fs::read(file).expect("readable");
    bytes[usize::try_from(end).expect("small") - 12] ^= 1;
    std::fs::write(file, bytes).expect("writable");
}

fn one(path: &Path) -> LogCheck {
    let mut places = find(path, None).expect("a log");
    assert_eq!(places.len(), 1);
    check(&places.remove(0))
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("made");
    for entry in std::fs::read_dir(from).expect("listed") {
        let entry = entry.expect("listed");
        let to = to.join(entry.file_name());
        if entry.file_type().expect("known").is_dir() {
            copy(&entry.path(), &to);
        } else {
            std::fs::copy(entry.path(), to).expect("copied");
        }
    }
}

/// Returns the output of `log verify` without numbers and column padding.
fn verdict(text: &str) -> String {
    without_numbers(text)
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}

fn verify(path: &Path) -> (Option<i32>, String) {
    let output = cli_command()
        .args(["log", "verify"])
        .arg(path)
        .output()
        .expect("the binary runs");
    (
        output.status.code(),
        String::from_utf8(output.stdout).expect("text"),
    )
}

#[test]
fn group_directory_reports_the_same_damage_as_the_data_directory() {
    let (broker, dir) = killed();
    assert_eq!(one(&dir).damage, None);

    let other = tempfile::tempdir().expect("a folder");
    copy(broker.data(), other.path());
    damage(&dir);

    let found = one(&dir).damage.expect("the last entry is damaged");
    let whole = find(&broker.data().join("data"), None).expect("logs");
    let whole: Vec<String> = whole
        .iter()
        .filter_map(|place| check(place).damage)
        .collect();
    assert_eq!(whole, [found]);
    assert_eq!(verify(&dir).0, Some(1));

    // Both kinds of directory can be compared, and the corrupt replica does not hide the result for the others.
    let name = |of: &Path| {
        of.join("data/groups")
            .join(dir.file_name().expect("a name"))
    };
    let here = broker.data().join("data");
    let there = other.path().join("data");

    for dirs in [
        [dir.clone(), name(other.path()), name(other.path())],
        [here, there.clone(), there],
    ] {
        let comparisons = compare_all(&dirs).expect("logs");
        let damaged: Vec<_> = comparisons
            .values()
            .filter(|comparison| comparison.damage.is_some())
            .collect();
        assert_eq!(damaged.len(), 1, "{comparisons:?}");

        let reach: Vec<bool> = damaged[0].last.iter().map(Option::is_some).collect();
        assert!(
            reach == [false, true, true] && damaged[0].compared > 0,
            "{damaged:?}"
        );
        assert!(
            comparisons
                .values()
                .filter(|comparison| comparison.identical())
                .count()
                == comparisons.len() - 1
        );
    }
}

#[test]
fn log_without_its_state_file_is_not_reported_as_intact() {
    let (_broker, dir) = killed();
    let apart = tempfile::tempdir().expect("a folder");
    let apart = apart.path().join("copy");
    copy(&dir, &apart);

    let (code, text) = verify(&apart);
    assert_eq!(code, Some(0), "{text}");
    assert_wording("verify without a state file", &verdict(&text));

    damage(&apart);
    let (code, text) = verify(&apart);
    assert_eq!(code, Some(1), "{text}");
    assert_wording(
        "verify of a damaged log without a state file",
        &verdict(&text),
    );
}

#[test]
fn group_that_lost_its_segments_is_reported_as_damaged() {
    let (broker, dir) = killed();
    for file in std::fs::read_dir(&dir).expect("listed") {
        std::fs::remove_file(file.expect("listed").path()).expect("removed");
    }
    assert!(one(&dir).damage.is_some());

    std::fs::remove_dir(&dir).expect("removed");
    let (code, text) = verify(&broker.data().join("data"));
    assert_eq!(code, Some(1));

    let gone = text
        .lines()
        .filter(|line| line.contains("DAMAGED"))
        .collect::<Vec<_>>();
    assert!(
        gone.len() == 1 && gone[0].contains(dir.to_str().expect("text")),
        "{text}"
    );
}

#[test]
fn missing_state_or_floors_file_is_reported_as_damage() {
    let (broker, dir) = killed();
    let data = broker.data().join("data");
    for lost in ["shard-0/floors", "shard-0/state", "shard-0"] {
        let lost = data.join(lost);
        let kept = data.join("kept");
        std::fs::rename(&lost, &kept).expect("moved");

        for path in [&data, &dir] {
            let (code, text) = verify(path);
            assert!(
                code == Some(1) && text.contains("DAMAGED"),
                "{lost:?}: {code:?} {text}"
            );
        }

        std::fs::rename(&kept, &lost).expect("moved back");
    }

    assert_eq!(verify(&data).0, Some(0));
}

#[test]
fn logs_of_different_groups_are_not_compared() {
    let (broker, dir) = killed();
    let coordinator = broker.data().join("data/groups/0");
    let error = compare_all(&[dir.clone(), coordinator])
        .expect_err("nothing to compare")
        .to_string();
    assert_wording("diff of different groups", &error);
    assert!(compare_all(&[dir]).is_ok());
}
