//! `raftline log`: reads the segment files of a stopped or running broker, without changing them.
//!
//! This file has the subcommands and `dump`. [`location`] finds the logs, [`verify`] checks them, [`diff`] compares
//! replicas, and [`disk`] makes all access read-only.

pub mod diff;
pub mod disk;
pub mod location;
mod metadata;
pub mod verify;

use crate::support::failure::{Code, failure};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{self, OutputFormat, print, print_json, table};
use clap::{Args, Subcommand};
use location::LogLocation;
use raftline_proto::batch::BatchView;
use raftline_proto::command::{Command, TrimReason};
use raftline_proto::entry::{BatchInfo, EntryBody, EntryHeader, EntryInfo};
use raftline_proto::ids::{GroupId, Index};
use raftline_proto::link_state::{CopyStage, LinkState};
use raftline_proto::manifest::ManifestChange;
use raftline_proto::producers::ProducerState;
use raftline_proto::snapshot::SnapshotPart;
use raftline_proto::transactions::{BatchRole, Outcome};
use raftline_storage::SegmentReport;
use serde_json::{Value, json};
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

/// The subcommands of `raftline log`.
#[derive(Debug, Subcommand)]
pub enum LogCommand {
    /// Print the Raft log entries, such as record batches and membership changes.
    Dump(DumpArgs),
    /// Check every checksum, index, term and offset. Exit code 1 on actual or possible corruption.
    Verify {
        /// A broker's data directory, or a Raft group's directory inside it. Entries missing at the end of a log can be
        /// detected only within a complete data directory. May be repeated.
        #[arg(required = true)]
        dirs: Vec<PathBuf>,
    },
    /// Compare the logs of replicas, entry by entry. Exit code 1 if they differ, or one is damaged.
    Diff {
        /// The data directories (or Raft group directories) of two or more brokers.
        #[arg(required = true, num_args = 2..)]
        dirs: Vec<PathBuf>,
    },
}

/// The options of `raftline log dump`.
#[derive(Debug, Args)]
pub struct DumpArgs {
    /// A broker's data directory, or one Raft group's directory.
    dir: PathBuf,
    /// Only the Raft group with this id. Group 0 holds the cluster metadata, and `raftline partition describe` shows
    /// the group of a partition.
    #[arg(long, short)]
    group: Option<u64>,
    /// Only entries from this index on.
    #[arg(long, value_name = "INDEX", default_value_t = 0)]
    from: u64,
    /// At most this many entries of each Raft group.
    #[arg(long, short = 'n', value_name = "COUNT")]
    number: Option<usize>,
    /// Print the records of each batch, too.
    #[arg(long)]
    records: bool,
    /// Print segment files instead of entries.
    #[arg(long, conflicts_with_all = ["from", "number", "records"])]
    segments: bool,
}

/// Runs a log subcommand.
///
/// # Errors
/// There is no log, or it cannot be read.
pub fn run(common: &GlobalOptions, command: LogCommand) -> anyhow::Result<ExitCode> {
    match command {
        LogCommand::Dump(args) => dump(common, &args),
        LogCommand::Verify { dirs } => verify::run(common, &dirs),
        LogCommand::Diff { dirs } => diff::run(common, &dirs),
    }
}

fn dump(common: &GlobalOptions, args: &DumpArgs) -> anyhow::Result<ExitCode> {
    let mut out = io::BufWriter::new(io::stdout().lock());
    for place in location::find(&args.dir, args.group.map(GroupId))? {
        if place.floor.is_none() {
            output::note(
                "The newest records may be missing from this output, because the broker keeps its latest \
                 writes in other files, which were not found. Run the command on the broker's complete data \
                 directory.",
            );
        }

        if args.segments {
            dump_segments(common, &place)?;
        } else {
            dump_entries(common, args, &place, &mut out)?;
        }
    }

    out.flush()?;
    Ok(ExitCode::SUCCESS)
}

fn dump_entries(
    common: &GlobalOptions,
    args: &DumpArgs,
    place: &LogLocation,
    out: &mut impl Write,
) -> anyhow::Result<()> {
    let log = place.open()?;
    let entries = log.replay(Index(args.from));
    for entry in entries.take(args.number.unwrap_or(usize::MAX)) {
        let (header, payload) = entry?;
        let info = EntryInfo::decode(header, &payload).map_err(|error| {
            failure!(
                Code::CorruptData,
                "cannot decode {}. {}. Detail: {error}",
                entry_name(&header),
                error.advice()
            )
        })?;
        let has_records = matches!(info.body, EntryBody::Data(batch) if !matches!(batch.role, BatchRole::Marker(_)));
        let view = has_records.then(|| BatchView::open(&payload)).transpose();
        let view = view
            .map_err(|error| failure!(Code::CorruptData, "{}: {error:#}", entry_name(&header)))?;

        match common.output {
            OutputFormat::Json => {
                let mut document = entry_json(&header, &info.body);
                if let Some(view) = &view {
                    document["batch_record_count"] = view.header().record_count.into();
                }
                if let Some(view) = view.as_ref().filter(|_| args.records) {
                    document["records"] = records_json(view)?;
                }
                writeln!(out, "{document}")?;
            }
            OutputFormat::Text => {
                writeln!(out, "{}", entry_text(&header, &info.body, view.as_ref()))?;
                if let Some(view) = view.as_ref().filter(|_| args.records) {
                    for record in view.records() {
                        let record = record.map_err(|error| {
                            failure!(Code::CorruptData, "{}: {error}", entry_name(&header))
                        })?;
                        let lossy = |bytes: Option<&[u8]>| {
                            bytes.map_or("null".into(), |bytes| {
                                format!("{:?}", String::from_utf8_lossy(bytes))
                            })
                        };
                        let key = lossy(record.key);
                        let value = lossy(record.value);

                        writeln!(
                            out,
                            "    offset {}, timestamp {}, key {key}, value {value}",
                            record.offset,
                            record.timestamp.get()
                        )?;
                    }
                }
            }
        }
    }

    Ok(())
}

/// Names a log entry in a message, for example "entry 120 of term 3".
fn entry_name(header: &EntryHeader) -> String {
    format!(
        "entry {} of term {}",
        header.id.index.get(),
        header.id.term.get()
    )
}

/// Formats an entry as one line. For a compacted batch, includes the number of remaining records.
fn entry_text(header: &EntryHeader, body: &EntryBody, view: Option<&BatchView>) -> String {
    let place = format!("Raft group {}, {}:", header.group, entry_name(header));
    match body {
        EntryBody::NoOp => format!("{place} no-op"),
        EntryBody::Data(BatchInfo {
            role: BatchRole::Marker(marker),
            producer: Some(producer),
            ..
        }) => {
            format!(
                "{place} offset {}, {} marker of producer {} (epoch {}), transaction number {} of its \
                 transactional id, coordinator epoch {}",
                header.base_offset,
                outcome_name(marker.outcome),
                producer.id,
                producer.epoch,
                marker.serial.0,
                marker.coordinator_epoch
            )
        }
        EntryBody::Data(batch) => {
            let producer = batch.producer.map_or(String::new(), |producer| {
                let transactional = match batch.role {
                    BatchRole::Transactional => {
                        format!(", transactional, epoch {}", producer.epoch)
                    }
                    BatchRole::Plain | BatchRole::Marker(_) => String::new(),
                };

                format!(
                    ", producer {}, first sequence {}{transactional}",
                    producer.id, producer.base_sequence
                )
            });

            let last = header.base_offset + u64::from(header.record_count - 1);
            let left = view
                .map(|view| view.header().record_count)
                .filter(|left| *left < header.record_count);
            let left = left.map_or(String::new(), |left| {
                format!(" with {left} records left after compaction")
            });

            format!(
                "{place} offsets {} to {last}{left}, {} bytes{producer}",
                header.base_offset, header.payload_bytes
            )
        }
        EntryBody::Membership(membership) => {
            let voters: Vec<u32> = membership.voters.iter().map(|node| node.get()).collect();
            let learners: Vec<u32> = membership.learners.iter().map(|node| node.get()).collect();
            format!(
                "{place} voters {}, learners {}",
                output::nodes(&voters),
                output::nodes(&learners)
            )
        }
        EntryBody::Metadata(records) => {
            let records: Vec<String> = records.iter().map(metadata::describe).collect();
            format!("{place} {}", records.join("; "))
        }
        EntryBody::Snapshot(SnapshotPart {
            part,
            is_last,
            records,
        }) => {
            let end = if *is_last { " (the last)" } else { "" };
            format!(
                "{place} cluster metadata snapshot, part {part}{end}, with {} metadata items",
                records.len()
            )
        }
        EntryBody::Command(command) => format!("{place} {}", command_text(command)),
        EntryBody::Gap { offsets: 0 } => {
            format!("{place} placeholder for a removed entry that held no records")
        }
        EntryBody::Gap { offsets } => {
            let last = header.base_offset + u64::from(offsets - 1);
            format!(
                "{place} offsets {} to {last} dropped by topic compaction",
                header.base_offset
            )
        }
    }
}

const fn outcome_name(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Commit => "commit",
        Outcome::Abort => "abort",
    }
}

fn command_text(command: &Command) -> String {
    match command {
        Command::Compact {
            through,
            end_offset,
            tombstones_before,
            start_offset,
            points: _,
        } => format!(
            "command for the replicas to compact the records below offset {end_offset} (those in entries up \
             to {through}), and to remove tombstones below offset {tombstones_before}; log start offset \
             {start_offset}"
        ),
        Command::TrimTo { offset, reason } => {
            let why = match reason {
                TrimReason::Asked => "requested by a client",
                TrimReason::Age => "retention.ms",
                TrimReason::Size => "retention.bytes",
            };
            format!("command for the replicas to delete the records below offset {offset} ({why})")
        }
        Command::ForgetProducers { through } => format!(
            "command for the replicas to forget the idempotent producers that have not written after entry {through}"
        ),
        Command::Producers { producers } if producers.is_empty() => {
            "snapshot of idempotent producers, which lists no producer".to_owned()
        }
        Command::Producers { producers } => {
            let describe = |producer: &ProducerState| {
                format!(
                    "producer {} (epoch {}, last sequence {})",
                    producer.id,
                    producer.epoch,
                    last_sequence(producer)
                )
            };
            let producers: Vec<String> = producers.iter().map(describe).collect();
            format!("snapshot of idempotent producers: {}", producers.join(", "))
        }
        Command::Manifest(change) => manifest_text(change),
        Command::LinkState(state) => link_state_text(state),
        Command::MachineSnapshot {
            part,
            is_last,
            state,
        } => {
            let end = if *is_last { " (the last)" } else { "" };
            format!(
                "state machine snapshot, part {part}{end}, {} bytes",
                state.len()
            )
        }
    }
}

fn manifest_text(change: &ManifestChange) -> String {
    match change {
        ManifestChange::Snapshot(manifest) => format!(
            "manifest, revision {}: {} rows, local start offset {}",
            manifest.revision.number,
            manifest.rows.len(),
            manifest.local_start
        ),
        ManifestChange::Splice(splice) => format!(
            "manifest, revision {}: {} rows added, {} removed",
            splice.revision.number,
            splice.rows.len(),
            splice.replaced.len()
        ),
        ManifestChange::LocalStart(offset) => format!("local start offset {offset}"),
    }
}

fn link_state_text(state: &LinkState) -> String {
    let stage = match (state.stage, state.source_epoch) {
        (CopyStage::Copying, Some(epoch)) => format!("copying source epoch {epoch}"),
        (CopyStage::Copying, None) => "copying".to_owned(),
        (CopyStage::Diverged, _) => "diverged".to_owned(),
        (CopyStage::Closing(end), _) => format!("closing at offset {}", end.offset),
        (CopyStage::Closed(end), _) => format!("closed at offset {}", end.offset),
    };

    format!("link state, generation {}: {stage}", state.generation)
}

fn last_sequence(producer: &ProducerState) -> impl std::fmt::Display {
    producer
        .batches
        .last()
        .map_or(0, |batch| batch.last_sequence)
}

/// Returns the value of the JSON field `command`. Scripts may parse it, so its format must not change.
fn command_json(command: &Command) -> String {
    match command {
        Command::Compact {
            through,
            end_offset,
            tombstones_before,
            start_offset,
            points: _,
        } => format!(
            "Compact {{ through: Index({through}), end_offset: Offset({end_offset}), \
             tombstones_before: Offset({tombstones_before}), start_offset: Offset({start_offset}) }}"
        ),
        Command::TrimTo { offset, reason } => {
            let reason = match reason {
                TrimReason::Asked => "Asked",
                TrimReason::Age => "Age",
                TrimReason::Size => "Size",
            };
            format!("TrimTo {{ offset: Offset({offset}), reason: {reason} }}")
        }
        Command::Producers { producers } => producers_json(producers),
        Command::ForgetProducers { through } => {
            format!("ForgetProducers {{ through: Index({through}) }}")
        }
        Command::Manifest(change) => manifest_text(change),
        Command::LinkState(state) => link_state_text(state),
        Command::MachineSnapshot {
            part,
            is_last,
            state,
        } => {
            let bytes: Vec<String> = state.iter().map(u8::to_string).collect();
            let state = bytes.join(", ");
            format!("MachineSnapshot {{ part: {part}, is_last: {is_last}, state: [{state}] }}")
        }
    }
}

fn producers_json(producers: &[ProducerState]) -> String {
    let last = |producer: &ProducerState| {
        format!(
            "{} epoch {} through sequence {}",
            producer.id,
            producer.epoch,
            last_sequence(producer)
        )
    };
    let producers: Vec<String> = producers.iter().map(last).collect();
    format!("Producers {{ {} }}", producers.join(", "))
}

fn entry_json(header: &EntryHeader, body: &EntryBody) -> Value {
    let mut document = json!({
        "group": header.group.get(),
        "term": header.id.term.get(),
        "index": header.id.index.get(),
        "base_offset": header.base_offset.get(),
        "record_count": header.record_count,
        "payload_bytes": header.payload_bytes,
    });

    match body {
        EntryBody::NoOp => document["kind"] = "no-op".into(),
        EntryBody::Data(BatchInfo {
            role: BatchRole::Marker(marker),
            producer: Some(producer),
            ..
        }) => {
            document["kind"] = "marker".into();
            document["outcome"] = outcome_name(marker.outcome).into();
            document["producer_id"] = producer.id.get().into();
            document["producer_epoch"] = producer.epoch.into();
            document["transaction"] = marker.serial.0.into();
            document["coordinator_epoch"] = marker.coordinator_epoch.into();
        }
        EntryBody::Data(batch) => {
            document["kind"] = "data".into();
            document["transactional"] = (batch.role == BatchRole::Transactional).into();
            document["max_timestamp"] = batch.max_timestamp.get().into();
            document["producer_id"] = batch.producer.map(|producer| producer.id.get()).into();
            document["base_sequence"] =
                batch.producer.map(|producer| producer.base_sequence).into();
        }
        EntryBody::Membership(membership) => {
            document["kind"] = "membership".into();
            document["voters"] = membership.voters.iter().map(|node| node.get()).collect();
            document["learners"] = membership.learners.iter().map(|node| node.get()).collect();
        }
        EntryBody::Metadata(records) => {
            document["kind"] = "metadata".into();
            document["records"] = records.iter().map(metadata::released_form).collect();
            document["descriptions"] = records.iter().map(metadata::describe).collect();
        }
        EntryBody::Command(command) => {
            document["kind"] = "command".into();
            document["command"] = command_json(command).into();
        }
        EntryBody::Snapshot(SnapshotPart {
            part,
            is_last,
            records,
        }) => {
            document["kind"] = "snapshot".into();
            document["part"] = (*part).into();
            document["is_last"] = (*is_last).into();
            document["records"] = records.iter().map(metadata::released_form).collect();
            document["descriptions"] = records.iter().map(metadata::describe).collect();
        }
        EntryBody::Gap { .. } => document["kind"] = "gap".into(),
    }

    document
}

fn records_json(view: &BatchView) -> anyhow::Result<Value> {
    let mut documents = Vec::new();
    for record in view.records() {
        let record = record.map_err(|error| failure!(Code::CorruptData, "{error}"))?;
        let lossy = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        documents.push(json!({
            "offset": record.offset.get(),
            "timestamp": record.timestamp.get(),
            "key": record.key.map(lossy),
            "value": record.value.map(lossy),
        }));
    }

    Ok(documents.into())
}

/// Returns the last entry index covered by the compaction that wrote this segment, or `None` if the segment is not
/// compacted.
fn clean_through(segment: &SegmentReport) -> Option<u64> {
    segment
        .header?
        .compacted
        .map(|range| range.clean_through.get())
}

fn dump_segments(common: &GlobalOptions, place: &LogLocation) -> anyhow::Result<()> {
    let log = place.open()?;
    let segments = &log.recovery().segments;
    if common.output == OutputFormat::Json {
        for segment in segments {
            print_json(&json!({
                "group": place.group.get(),
                "file": segment.file,
                "bytes": segment.bytes,
                "live": segment.live,
                "base_index": segment.header.map(|header| header.base_index().get()),
                "base_offset": segment.header.map(|header| header.base_offset.get()),
                "end_index": segment.end.map(|end| end.0.get()),
                "used_bytes": segment.end.map(|end| end.1),
                "compacted_through": clean_through(segment),
                "stopped_by": segment.stop.to_string(),
            }))?;
        }

        return Ok(());
    }

    let rows: Vec<Vec<String>> = segments
        .iter()
        .map(|segment| {
            let dash = || "-".to_owned();
            vec![
                segment.file.display().to_string(),
                output::bytes(segment.bytes),
                segment
                    .header
                    .map_or_else(dash, |header| header.base_index().to_string()),
                segment.end.map_or_else(dash, |end| end.0.to_string()),
                segment
                    .header
                    .map_or_else(dash, |header| header.base_offset.to_string()),
                segment.end.map_or_else(dash, |end| output::bytes(end.1)),
                match (segment.live, clean_through(segment)) {
                    (false, _) if segment.blank => "empty".into(),
                    (false, _) => "obsolete".into(),
                    (true, None) => "in use".into(),
                    (true, Some(through)) => {
                        format!("in use, compacted up to Raft index {through}")
                    }
                },
            ]
        })
        .collect();

    let headings = [
        "FILE",
        ">SIZE",
        ">BASE INDEX",
        ">END INDEX",
        ">BASE OFFSET",
        ">USED",
        "STATE",
    ];

    Ok(print(&format!(
        "Raft group {}\n{}\n",
        place.group,
        table(&headings, &rows)
    ))?)
}
