//! `raftline log diff`: checks that replicas hold the same entries, byte for byte.
//!
//! Replicas compact their logs independently. In a compacted range, one replica may therefore lack records that another
//! still has, and that does not count as a difference.

use super::location::OfflineDisk;
use super::location::{LogLocation, find};
use super::verify::NO_STATE_FILE;
use crate::support::failure::{Code, fail};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{self, OutputFormat, print, print_json, table};
use anyhow::Context as _;
use bytes::Bytes;
use raftline_collections::CollectOrdered;
use raftline_proto::batch::{BatchView, Record};
use raftline_proto::entry::{EntryHeader, EntryKind};
use raftline_proto::ids::{GroupId, Index, Offset};
use raftline_proto::payload::decode_membership;
use raftline_storage::Log;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;
use std::process::ExitCode;

/// The result of comparing the replicas of one Raft group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// The number of entries compared. Only entries that all replicas hold are compared.
    pub compared: u64,
    /// A description of the first difference.
    pub difference: Option<String>,
    /// The corruption that prevented a full comparison.
    pub damage: Option<String>,
    /// True if it is known for every replica how far its log was fsynced. Without that, a replica that lost its last
    /// entries looks like one that merely lags.
    pub floor_known: bool,
    /// The last index of each replica, or `None` for a directory that has no log of this Raft group.
    pub last: Vec<Option<Index>>,
}

impl Comparison {
    /// Returns true if all replicas' logs are identical and equally long.
    pub fn identical(&self) -> bool {
        self.difference.is_none()
            && self.damage.is_none()
            && self
                .last
                .iter()
                .all(|last| last.is_some() && *last == self.last[0])
    }
}

/// Compares the replicas of one Raft group's log. Only the entries that all readable replicas hold are compared.
pub fn compare(places: &[Option<LogLocation>]) -> Comparison {
    let mut damage = Vec::new();
    let mut open = |place: &LogLocation| {
        let opened = place
            .open()
            .with_context(|| place.dir.display().to_string());
        opened
            .map_err(|error| damage.push(format!("{error:#}")))
            .ok()
    };

    let logs: Vec<Option<Log<OfflineDisk>>> = places
        .iter()
        .map(|place| place.as_ref().and_then(&mut open))
        .collect();

    let mut comparison = Comparison {
        last: logs
            .iter()
            .map(|log| log.as_ref().map(|log| log.last().index))
            .collect(),
        floor_known: places.iter().flatten().all(|place| place.floor.is_some()),
        ..Comparison::default()
    };

    if let Err(error) = compare_entries(&logs, &mut comparison) {
        damage.push(format!("{error:#}"));
    }
    comparison.damage = (!damage.is_empty()).then(|| damage.join("; "));
    comparison
}

/// Compares the logs entry by entry, up to the first difference.
///
/// # Errors
/// A log is corrupt or cannot be read.
fn compare_entries(
    logs: &[Option<Log<OfflineDisk>>],
    comparison: &mut Comparison,
) -> anyhow::Result<()> {
    let held: Vec<(usize, &Log<OfflineDisk>)> = (1..)
        .zip(logs)
        .filter_map(|(copy, log)| Some((copy, log.as_ref()?)))
        .collect();

    // The first log is the reference, so sort witnesses last.
    let (witnesses, mut held): (Vec<_>, Vec<_>) =
        held.into_iter().partition(|(_, log)| is_witness_log(log));
    held.extend(witnesses);

    let from = held
        .iter()
        .map(|(_, log)| log.start().0.index.next())
        .max()
        .unwrap_or_default();

    let clean_through = held
        .iter()
        .map(|(_, log)| log.compaction_extent().clean_through)
        .max()
        .unwrap_or_default();
    let mut copies: Vec<_> = held
        .iter()
        .map(|(copy, log)| {
            (
                copy,
                log.replay(from),
                if is_witness_log(log) {
                    Index(u64::MAX)
                } else {
                    clean_through
                },
            )
        })
        .collect();

    let Some(((one, first, _), others @ [_, ..])) = copies.split_first_mut() else {
        return Ok(());
    };

    for entry in first {
        let entry = entry.with_context(|| format!("copy {one}"))?;
        for (copy, other, gaps_through) in &mut *others {
            let Some(other) = other.next() else {
                return Ok(());
            };

            let other = other.with_context(|| format!("copy {copy}"))?;
            if other != entry && !is_compacted(&entry, &other, *gaps_through) {
                let what = if other.0 == entry.0 {
                    "payload"
                } else {
                    "header"
                };
                let name = super::entry_name(&entry.0);
                let other_name = super::entry_name(&other.0);

                comparison.difference = Some(if name == other_name {
                    format!("{name} has a different {what} in copy {one} than in copy {copy}")
                } else {
                    format!("copy {one} has {name} where copy {copy} has {other_name}")
                });
                return Ok(());
            }
        }

        comparison.compared += 1;
    }

    Ok(())
}

/// Returns true if the log appears to belong to a witness, a voter that stores no records. That is assumed if the log
/// holds no batch and its Raft group has a witness.
fn is_witness_log(log: &Log<OfflineDisk>) -> bool {
    let names_one =
        |payload: &Bytes| decode_membership(payload).is_ok_and(|it| !it.witnesses.is_empty());
    let mut has_one = log.start_membership().is_some_and(names_one);
    for (header, payload) in log.replay(Index::ZERO).map_while(Result::ok) {
        if header.kind == EntryKind::Data {
            return false;
        }
        has_one |= header.kind == EntryKind::Membership && names_one(&payload);
    }
    has_one
}

/// Returns true if compaction explains all differences between two copies of an entry.
fn is_compacted(one: &Entry, other: &Entry, clean_through: Index) -> bool {
    let place = |(header, _): &Entry| {
        (
            header.group,
            header.id,
            header.base_offset,
            header.record_count,
        )
    };
    if place(one) != place(other) {
        return false;
    }

    if let (EntryKind::Snapshot, EntryKind::Gap) | (EntryKind::Gap, EntryKind::Snapshot) =
        (one.0.kind, other.0.kind)
    {
        // One replica replaced a corrupt snapshot with a gap.
        return true;
    }

    if one.0.id.index > clean_through {
        return false;
    }

    let drops = |(header, _): &Entry| {
        matches!(
            header.kind,
            EntryKind::NoOp | EntryKind::Data | EntryKind::Command
        )
    };

    match (one.0.kind, other.0.kind) {
        (EntryKind::Data, EntryKind::Data) => common_records_match(&one.1, &other.1),
        (EntryKind::Gap, _) => drops(other),
        (_, EntryKind::Gap) => drops(one),
        (_, _) => false,
    }
}

/// Returns true if the batches have the same producer, and agree on every record that both hold.
fn common_records_match(one: &Bytes, other: &Bytes) -> bool {
    let (Ok(one), Ok(other)) = (BatchView::open(one), BatchView::open(other)) else {
        return false;
    };

    let records: BTreeMap<Offset, Record<'_>> = one
        .records()
        .map_while(Result::ok)
        .map(|record| (record.offset, record))
        .collect_map();

    one.header().producer == other.header().producer
        && other.records().all(|record| {
            record.is_ok_and(|record| {
                records
                    .get(&record.offset)
                    .is_none_or(|same| *same == record)
            })
        })
}

type Entry = (EntryHeader, Bytes);

/// Compares the replicas of every Raft group found in any of the directories. A corrupt log does not stop the other
/// Raft groups from being compared.
///
/// # Errors
/// A directory holds no logs, or no two directories share a Raft group.
pub fn compare_all(dirs: &[PathBuf]) -> anyhow::Result<BTreeMap<GroupId, Comparison>> {
    let mut by_dir: Vec<HashMap<GroupId, LogLocation>> = Vec::new();
    for dir in dirs {
        by_dir.push(
            find(dir, None)?
                .into_iter()
                .map(|place| (place.group, place))
                .collect(),
        );
    }

    let held = |group: &GroupId| {
        by_dir
            .iter()
            .filter(|places| places.contains_key(group))
            .count()
    };
    if by_dir.len() > 1
        && !by_dir
            .iter()
            .flat_map(HashMap::keys)
            .any(|group| held(group) > 1)
    {
        let what = dirs.iter().zip(&by_dir).map(|(dir, places)| {
            let groups = places.keys().copied().collect_set();
            let groups: Vec<String> = groups.iter().map(GroupId::to_string).collect();
            format!("{} holds Raft group {}", dir.display(), groups.join(", "))
        });
        let what: Vec<String> = what.collect();

        fail!(
            Code::InvalidArgument,
            "cannot compare different logs ({}). Specify directories that hold replicas of the same partition \
             (Raft group)",
            what.join("; ")
        );
    }

    let groups: BTreeSet<GroupId> = by_dir
        .iter()
        .flat_map(|places| places.keys().copied())
        .collect_set();

    let mut comparisons = BTreeMap::new();
    for group in groups {
        let places: Vec<Option<LogLocation>> = by_dir
            .iter()
            .map(|places| places.get(&group).cloned())
            .collect();
        comparisons.insert(group, compare(&places));
    }

    Ok(comparisons)
}

/// Formats the result for the text output.
fn result(comparison: &Comparison) -> String {
    match (&comparison.damage, &comparison.difference) {
        (Some(damage), _) => format!("DAMAGED: {damage}"),
        (None, Some(difference)) => format!("DIFFERENT: {difference}"),
        (None, None) if comparison.identical() => "identical".into(),
        (None, None) if comparison.floor_known => {
            "identical up to the end of the shortest copy".into()
        }
        (None, None) => {
            format!(
                "identical up to the end of the shortest copy. A copy may have lost its last entries \
                 unnoticed, because {NO_STATE_FILE}"
            )
        }
    }
}

/// Compares the logs in the directories, and prints the result. The exit code is a failure only if entries differ or
/// are corrupt. A shorter or absent log is no failure, since replicas may lag and not every broker hosts every
/// partition.
///
/// # Errors
/// As [`compare_all`].
pub fn run(common: &GlobalOptions, dirs: &[PathBuf]) -> anyhow::Result<ExitCode> {
    let comparisons = compare_all(dirs)?;
    let wrong =
        |comparison: &Comparison| comparison.difference.is_some() || comparison.damage.is_some();
    let different = comparisons.values().any(wrong);

    let mut rows = Vec::new();
    for (group, comparison) in &comparisons {
        let last: Vec<Option<u64>> = comparison
            .last
            .iter()
            .map(|last| last.map(Index::get))
            .collect();
        if common.output == OutputFormat::Json {
            print_json(&json!({
                "group": group.get(),
                "compared": comparison.compared,
                "last": last,
                "identical": comparison.identical(),
                "difference": comparison.difference,
                "damage": comparison.damage,
                "judged": comparison.floor_known,
            }))?;

            continue;
        }

        let mut row = vec![group.to_string(), output::count(comparison.compared)];
        row.extend(
            last.iter()
                .map(|last| last.map_or_else(|| "-".to_owned(), |last| last.to_string())),
        );
        row.push(result(comparison));
        rows.push(row);
    }

    if common.output == OutputFormat::Text {
        let mut headings = vec![">RAFT GROUP".to_owned(), ">ENTRIES COMPARED".to_owned()];
        for (copy, dir) in (1..).zip(dirs) {
            print(&format!("copy {copy}: {}\n", dir.display()))?;
            headings.push(format!(">LAST INDEX (COPY {copy})"));
        }
        headings.push("RESULT".to_owned());

        let headings: Vec<&str> = headings.iter().map(String::as_str).collect();
        print(&format!("\n{}", table(&headings, &rows)))?;
        if different {
            output::note(
                "`raftline partition list` shows the partition of each Raft group. Group 0 holds the cluster \
                 metadata.",
            );
        }

        if comparisons
            .values()
            .any(|comparison| comparison.difference.is_some())
        {
            output::note(
                "The comparison of a Raft group stops at the first difference. Uncommitted entries may differ \
                 after a leader change. If committed entries differ, keep the directories and report a bug.",
            );
        }
    }

    Ok(if different {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}
