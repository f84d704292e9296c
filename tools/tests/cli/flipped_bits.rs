//! Tests that a broker recovers by itself from one flipped bit in any file of its data directory, while a majority is
//! intact.

use crate::common::eventually_contains;
use crate::common::three::ThreeBrokers;
use raftline_wait::eventually;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

#[test]
fn a_broker_recovers_from_a_flipped_bit_at_the_start_of_any_file_after_a_crash() {
    flip_a_bit_in_each_file(Outage::Crash, Edge::Start);
}

#[test]
fn a_broker_recovers_from_a_flipped_bit_at_the_end_of_any_file_after_a_crash() {
    flip_a_bit_in_each_file(Outage::Crash, Edge::End);
}

#[test]
fn a_broker_recovers_from_a_flipped_bit_at_the_start_of_any_file_after_a_power_cut() {
    flip_a_bit_in_each_file(Outage::PowerCut, Edge::Start);
}

#[test]
fn a_broker_recovers_from_a_flipped_bit_at_the_end_of_any_file_after_a_power_cut() {
    flip_a_bit_in_each_file(Outage::PowerCut, Edge::End);
}

/// The last entry is damaged beyond the position that the follower knows to be fsynced, so it looks like an unfinished
/// write. Only the leader knows that the follower had acknowledged the entry.
#[test]
fn a_damaged_last_entry_is_replicated_again_and_leaves_only_a_warning() {
    let mut three = ThreeBrokers::start_all_with(1, &["--shards", "1"]);
    let directory = three.data_dir(3);
    let floors = directory.join("shard-0/floors");
    let mut written = Vec::new();

    // A smaller record may go into the journal, whose replay would repair the damage.
    let zeros = "0".repeat(200 << 10);

    // Broker 3 must be a follower whose acknowledgement has reached the leader. That can take a few attempts.
    let has_warned = (1_000_000..1_000_020).any(|number| {
        let synced_floors = std::fs::read(&floors).expect("readable");
        written.push(number);
        three.write("t", &format!("{zeros}{number}\n"));

        let find_record =
            || find_in_files(&directory.join("groups/1"), number.to_string().as_bytes());
        eventually("the record to reach broker 3", find_record);
        three.until_healthy();
        three.kill(3);
        std::fs::write(&floors, synced_floors).expect("written");

        let (segment, at) = find_record().expect("the record is still there");
        let segment = std::fs::File::options()
            .write(true)
            .open(segment)
            .expect("writable");
        segment.write_all_at(b"0", at).expect("written");
        three.start_one(3, &["--shards", "1"]);

        eventually_contains("\"healthy\":true", || {
            three.run(&["cluster", "health"]).1.to_string()
        })
        .contains("damaged log tail")
    });

    assert!(has_warned, "{}", three.log(3));
    three.kill(1);
    assert_eq!(three.numbers(), written);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outage {
    Crash,
    /// A simulated power cut. The file `floors`, which records how far each log is fsynced, loses everything written
    /// since the broker started, because that file is not itself fsynced.
    PowerCut,
}

/// The part of a file's data in which a bit is flipped.
#[derive(Clone, Copy)]
enum Edge {
    Start,
    End,
}

fn flip_a_bit_in_each_file(outage: Outage, edge: Edge) {
    let seed = std::env::var("SEED").map_or_else(
        |_| u64::from(std::process::id()),
        |seed| seed.parse().expect("a number"),
    );
    println!("SEED={seed}");

    let mut three = ThreeBrokers::start_all_with(2, &["--shards", "1"]);
    let directory = three.data_dir(3);
    let floors = directory.join("shard-0/floors");

    // The journal is created by the first fsync that covers two logs.
    eventually("a journal", || {
        three.typing(
            &["produce", "t", "-K", ":"],
            &(0..20).map(|key| format!("{key}:-\n")).collect::<String>(),
        );
        directory.join("shard-0/journal").exists()
    });

    let files = crate::common::files_below(&directory);
    for kind in [
        "identity",
        "recorded",
        "clock",
        "shard-0/state",
        "shard-0/floors",
        "groups/0/0000000000000001.segment",
    ] {
        assert!(
            files.contains(&directory.join(kind)),
            "{kind} is not among {files:?}"
        );
    }

    let mut written = Vec::new();
    for (round, file) in (seed..).zip(&files) {
        let synced_floors = std::fs::read(&floors).expect("readable");
        written.push(u32::try_from(written.len()).expect("few"));
        three.write("t", &format!("{}\n", written.len() - 1));

        // An election leaves a vote among the last records of the state file.
        three.run(&["partition", "transfer", "t/0"]);
        three.kill(3);
        if outage == Outage::PowerCut {
            std::fs::write(&floors, synced_floors).expect("written");
        }

        let flipped = flip(file, edge, round);
        println!("{}: flipped byte {flipped:?}", file.display());
        three.start_one(3, &["--shards", "1"]);
        eventually_contains("\"healthy\":true", || {
            assert_eq!(three.exit_status(3), None, "{}", three.log(3));
            three.run(&["cluster", "health"]).1.to_string()
        });
    }

    three.kill(1);
    assert_eq!(three.numbers(), written);
}

/// Returns the first file below `directory` that contains `wanted`, and the position in it.
fn find_in_files(directory: &Path, wanted: &[u8]) -> Option<(PathBuf, u64)> {
    crate::common::files_below(directory)
        .into_iter()
        .find_map(|path| {
            let at = memchr::memmem::find(&std::fs::read(&path).ok()?, wanted)?;
            Some((path, at as u64))
        })
}

/// Flips a bit in the first or the last 48 bytes of a file's data, and returns its position. Returns `None` if the file
/// is missing, since a broker deletes some files itself.
fn flip(path: &Path, edge: Edge, seed: u64) -> Option<u64> {
    let bytes = std::fs::read(path).ok()?;
    let used = bytes
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(bytes.len(), |last| last + 1);
    let distance = usize::try_from(seed.wrapping_mul(31) % 48)
        .expect("small")
        .checked_rem(used)?;
    let at = match edge {
        Edge::Start => distance,
        Edge::End => used - 1 - distance,
    };

    let file = std::fs::File::options()
        .write(true)
        .open(path)
        .expect("writable");
    file.write_all_at(&[bytes[at] ^ (1 << (seed % 8))], at as u64)
        .expect("written");
    Some(at as u64)
}
