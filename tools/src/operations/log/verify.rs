//! `raftline log verify`: checks logs for corruption and missing data.

use super::location::{LogLocation, data_dir_damage, find};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{self, OutputFormat, print, print_json, table};
use raftline_proto::batch::BatchView;
use raftline_proto::entry::EntryKind;
use raftline_proto::ids::Index;
use raftline_storage::CORRUPTION_ADVICE;
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;

/// The result of checking one log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogCheck {
    /// The number of valid entries.
    pub entries: u64,
    /// The number of records in the valid entries.
    pub records: u64,
    /// The id of the last entry.
    pub last: String,
    /// The size of an incomplete write after the last fsynced position, which the broker's next start would truncate.
    pub tail_bytes: u64,
    /// True if it is known how far the log was fsynced. Without that, a log that lost its last entries looks complete.
    pub floor_known: bool,
    /// The first corruption found.
    pub damage: Option<String>,
}

impl LogCheck {
    /// Returns true if the log is certainly not corrupt. Invalid bytes at its end are accepted only if they are known
    /// to lie beyond the fsynced data, where they are an interrupted write.
    fn is_intact(&self) -> bool {
        self.damage.is_none() && (self.floor_known || self.tail_bytes == 0)
    }

    fn state(&self) -> String {
        match (&self.damage, self.floor_known, self.tail_bytes) {
            // The advice is printed once, below the table.
            (Some(damage), _, _) => {
                format!(
                    "DAMAGED: {}",
                    damage.trim_end_matches(CORRUPTION_ADVICE).trim_end()
                )
            }
            (None, true, 0) => "ok".into(),
            (None, true, bytes) => format!(
                "ok, but an interrupted write left {bytes} bytes that were never fsynced. The broker removes \
                 them at its next start"
            ),
            (None, false, 0) => {
                format!(
                    "ok, but entries missing at the end cannot be detected, because {NO_STATE_FILE}"
                )
            }
            (None, false, bytes) => {
                format!(
                    "UNKNOWN: {bytes} bytes after the last entry are either a harmless interrupted write \
                     or damage. The check cannot tell which, because {NO_STATE_FILE}"
                )
            }
        }
    }
}

/// The message that explains why a log's fsynced length is unknown, and what that means for the check.
pub(super) const NO_STATE_FILE: &str = "the broker's `state` file, which records each log's length, was not \
    found. For a full check, run the command on the broker's complete data directory";

/// Checks one log. Its entries must be intact and consecutive, and each batch must have a valid checksum, counts and
/// records.
pub fn check(place: &LogLocation) -> LogCheck {
    let mut checked = LogCheck {
        floor_known: place.floor.is_some(),
        ..LogCheck::default()
    };
    let log = match place.open() {
        Ok(log) => log,
        Err(error) => {
            return LogCheck {
                damage: Some(error.to_string()),
                ..checked
            };
        }
    };

    checked.last = log.last().to_string();
    checked.tail_bytes = log.recovery().bytes_cut;
    for entry in log.replay_skipping_gaps(Index::ZERO, log.last().index) {
        let (header, payload) = match entry {
            Ok(entry) => entry,
            Err(error) => {
                checked.damage = Some(error.to_string());
                return checked;
            }
        };

        checked.entries = header.id.index.since(log.start().0.index);
        if header.kind != EntryKind::Data {
            continue;
        }

        match check_batch(&header, &payload) {
            Ok(records) => checked.records += records,
            Err(reason) => {
                checked.damage = Some(format!(
                    "{} is corrupt: {reason}",
                    super::entry_name(&header)
                ));
                return checked;
            }
        }
    }

    checked
}

/// Checks a batch against its entry's header, and returns the batch's record count. After compaction, a batch may have
/// fewer records than offsets.
fn check_batch(
    header: &raftline_proto::entry::EntryHeader,
    payload: &bytes::Bytes,
) -> Result<u64, String> {
    let view = BatchView::open(payload).map_err(|error| format!("{error:#}"))?;
    let batch = view.header();
    if batch.base_offset != header.base_offset {
        return Err(format!(
            "its record batch begins at offset {} instead of {}",
            batch.base_offset, header.base_offset
        ));
    }

    if batch.offset_count != header.record_count {
        return Err(format!(
            "its record batch spans {} offsets instead of {}",
            batch.offset_count, header.record_count
        ));
    }

    if batch.leader_epoch != header.id.term.leader_epoch() {
        return Err(format!(
            "its record batch has leader epoch {} instead of {}",
            batch.leader_epoch,
            header.id.term.leader_epoch()
        ));
    }

    for record in view.records() {
        record.map_err(|error| format!("{error:#}"))?;
    }
    Ok(batch.record_count.into())
}

/// Verifies every log in the directories, and prints the results.
///
/// # Errors
/// A directory holds no logs.
pub fn run(common: &GlobalOptions, dirs: &[PathBuf]) -> anyhow::Result<ExitCode> {
    let mut rows = Vec::new();
    let mut sound = true;
    let mut has_damage = false;
    for dir in dirs {
        if let Some((data_dir, damage)) = data_dir_damage(dir)? {
            sound = false;
            has_damage = true;
            if common.output == OutputFormat::Json {
                print_json(&json!({ "dir": data_dir, "group": null, "damage": damage }))?;
            } else {
                let dash = || "-".to_owned();
                let damage = format!("DAMAGED: {damage}");
                rows.push(vec![
                    data_dir.display().to_string(),
                    dash(),
                    dash(),
                    dash(),
                    damage,
                ]);
            }
        }

        for place in find(dir, None)? {
            let checked = check(&place);
            sound &= checked.is_intact();
            has_damage |= checked.damage.is_some();
            if common.output == OutputFormat::Json {
                print_json(&json!({
                    "dir": place.dir,
                    "group": place.group.get(),
                    "entries": checked.entries,
                    "records": checked.records,
                    "last": checked.last,
                    "tail_bytes": checked.tail_bytes,
                    "judged": checked.floor_known,
                    "damage": checked.damage,
                }))?;

                continue;
            }

            rows.push(vec![
                place.dir.display().to_string(),
                output::count(checked.entries),
                output::count(checked.records),
                checked.last.clone(),
                checked.state(),
            ]);
        }
    }

    if common.output == OutputFormat::Text {
        print(&table(
            &["LOG", ">ENTRIES", ">RECORDS", ">LAST (TERM.INDEX)", "STATE"],
            &rows,
        ))?;

        if has_damage {
            output::note(
                "Check the disk for faults. A running broker repairs most damage from other replicas: check \
                 `raftline cluster health`. If the damage remains, rebuild the broker with `raftline cluster \
                 replace NODE`. A log without other replicas must be restored from a backup.",
            );
        }
    }

    Ok(if sound {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
