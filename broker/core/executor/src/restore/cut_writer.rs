//! Builds a partition's log from the batches of a cut.

use super::{BestLog, Cut, Restore};
use crate::limits::RESTORE_BUFFERED_BATCHES_MAX;
use crate::log_options;
use bytes::Bytes;
use raftline_proto::batch::{BatchHeader, foreign, marker};
use raftline_proto::command::{Command, TrimReason};
use raftline_proto::entry::{EntryBody, EntryInfo};
use raftline_proto::ids::{EntryId, Index, NodeId, Offset, Position, ProducerId, Term};
use raftline_proto::limits::GAP_OFFSETS_MAX;
use raftline_proto::link_state::CopyStage;
use raftline_proto::manifest::{Manifest, ManifestChange};
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::time::Timestamp;
use raftline_proto::transactions::{Marker, Producer};
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::Settings;
use raftline_storage::{Disk, Log, log_dir};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The writer of one log, which [`Restore::write`] then gives to all replicas and makes durable. Every method fails on
/// an I/O error.
pub struct CutWriter<D: Disk> {
    disk: D,
    dir: PathBuf,
    log: Log<D>,
    cut: Cut,
    /// The replica that is written last, and can therefore take the files instead of a copy.
    node: NodeId,
    new_term: Term,
    /// Whether the open transactions belong to a link's source, which may still end them.
    is_copy: bool,
    /// The last entry, buffered or written.
    last: EntryId,
    next_offset: Offset,
    /// The first offset and the producer epoch of each open transaction.
    open: BTreeMap<ProducerId, (Offset, u16)>,
    /// The end of the remote rows, until the log has reached it.
    frontier_at: Option<Offset>,
}

impl<D: Disk> CutWriter<D> {
    /// Starts the log of a partition that [`Restore::of_cuts`] has planned, in a data directory below `staging`.
    /// That directory must be on the file system of the restore's output.
    pub fn new(
        disk: D,
        staging: &Path,
        topic: &TopicImage,
        record: &PartitionRecord,
        cut: Cut,
    ) -> io::Result<Self> {
        let (Some(&node), Some(changes)) = (record.replicas.iter().max(), &record.changes) else {
            return Err(io::Error::other(
                "the partition has no replicas in the new cluster",
            ));
        };

        let dir = log_dir(&Restore::data_dir(staging, node), record.group);
        let options = log_options(Settings::of_topic(topic).log_config());
        let log = Log::open(disk.clone(), &dir, record.group, options, Position::ZERO)
            .map_err(io::Error::other)?;
        let is_unclosed = cut
            .link
            .is_some_and(|state| !matches!(state.stage, CopyStage::Closed(_)));

        Ok(Self {
            disk,
            dir,
            log,
            node,
            new_term: changes.settled,
            is_copy: topic.is_linked() || is_unclosed,
            last: EntryId::ZERO,
            next_offset: Offset::ZERO,
            open: BTreeMap::new(),
            frontier_at: cut
                .remote
                .as_ref()
                .and_then(Manifest::offsets)
                .map(|rows| rows.end),
            cut,
        })
    }

    /// Appends the next verified batches, in their original terms. Skips those outside [`Cut::local_offsets`].
    pub fn append(&mut self, batches: &[(BatchHeader, Bytes)]) -> io::Result<()> {
        let wanted = self.cut.local_offsets();

        for run in batches.chunks(RESTORE_BUFFERED_BATCHES_MAX) {
            for (header, batch) in run {
                if header.next_offset() <= wanted.start || header.base_offset >= wanted.end {
                    continue;
                }

                let epoch = u64::try_from(header.leader_epoch).unwrap_or_default();
                let term = Term(epoch.max(1)).clamp(self.last.term, self.new_term);
                self.advance_to(header.base_offset, term)?;
                self.push(term, EntryBody::Data(header.info()), Some(batch.clone()));
                self.track(header);
            }

            self.flush()?;
        }

        Ok(())
    }

    /// Leaves out offsets whose batches are lost. Their place holds abort markers for the open transactions, because a
    /// producer's next marker would otherwise decide a transaction whose own marker is lost.
    pub fn skip(&mut self, lost: &Range<Offset>, now: Timestamp) -> io::Result<()> {
        let term = self.last.term.max(Term(1));
        self.advance_to(lost.start.max(self.next_offset), term)?;

        while self.next_offset < lost.end
            && let Some((id, (_, epoch))) = self.open.pop_first()
        {
            self.push_abort(Producer { id, epoch }, term, now);
        }

        self.flush()
    }

    /// Ends the log with the partition's state. Returns it with the number of transactions that were aborted.
    pub fn finish(mut self, now: Timestamp) -> io::Result<(BestLog, usize)> {
        // Consumers pass a gap only on their way to a batch, so lost records at the end need an empty one.
        let wanted = self.cut.local_offsets();
        if self.next_offset.max(wanted.start) < wanted.end {
            let term = self.last.term.max(Term(1));
            let (batch, info) = foreign::filler();

            self.advance_to(Offset(wanted.end.0 - 1), term)?;
            self.push(term, EntryBody::Data(info), Some(batch));
        }

        self.advance_to(self.cut.offsets.end, self.new_term)?;
        let aborted = if self.is_copy {
            0
        } else {
            self.abort_open(now)
        };

        // A snapshot replaces the producers' state, so an empty one would expose a link's open transactions.
        if self.open.is_empty() {
            self.push_command(Command::Producers {
                producers: Arc::default(),
            });
        }

        if let Some(state) = self.cut.link {
            self.push_command(Command::LinkState(Arc::new(state)));
        }

        if let Some(manifest) = self.cut.remote.take() {
            self.push_command(Command::Manifest(Arc::new(ManifestChange::Snapshot(
                Arc::new(manifest),
            ))));
        }

        // The log start offset may lie inside the first batch.
        if self.log.start().1 < self.cut.offsets.start {
            self.push_command(Command::TrimTo {
                offset: self.cut.offsets.start,
                reason: TrimReason::Asked,
            });
        }

        self.flush()?;

        let names = self.disk.list(&self.dir)?;
        let log = BestLog {
            node: self.node,
            offsets: self.cut.offsets.clone(),
            is_truncated: false,
            corrupt_copies: Vec::new(),
            salvage: None,
            newest: None,
            last: self.last,
            end: self.log.durable_position(),
            files: names.iter().map(|name| self.dir.join(name)).collect(),
            journaled: Vec::new(),
        };
        Ok((log, aborted))
    }

    /// Makes `offset` the next offset, before an entry of `term`.
    fn advance_to(&mut self, offset: Offset, term: Term) -> io::Result<()> {
        let is_first = self.last == EntryId::ZERO;
        let gap_term = if is_first { term } else { self.last.term };

        let start = self.cut.local_offsets().start.min(offset);
        if is_first && start > Offset::ZERO {
            self.last = EntryId::new(term, Index(1));
            self.next_offset = start;
            self.log
                .reset(self.last, start, None)
                .map_err(io::Error::other)?;
        }

        if offset < self.next_offset {
            let text = format!("the backup's batches overlap at offset {offset}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }

        while self.next_offset < offset {
            let missing = u32::try_from(offset.0 - self.next_offset.0).unwrap_or(u32::MAX);
            self.push(
                gap_term,
                EntryBody::Gap {
                    offsets: missing.min(GAP_OFFSETS_MAX),
                },
                None,
            );
        }

        // The log starts at the rows' last stable offset, so it has the start of every transaction that is open here.
        if self.frontier_at.take_if(|end| *end <= offset).is_some()
            && let Some(manifest) = &mut self.cut.remote
        {
            manifest.frontier.open = self
                .open
                .iter()
                .map(|(id, (first, _))| (*id, *first))
                .collect();
        }

        Ok(())
    }

    fn track(&mut self, header: &BatchHeader) {
        let Some(producer) = header
            .producer
            .filter(|_| header.attributes.is_transactional())
        else {
            return;
        };

        if header.attributes.is_control() {
            self.open.remove(&producer.id);
        } else {
            let first = self
                .open
                .get(&producer.id)
                .map_or(header.base_offset, |(first, _)| *first);
            self.open.insert(producer.id, (first, producer.epoch));
        }
    }

    fn abort_open(&mut self, now: Timestamp) -> usize {
        let open = std::mem::take(&mut self.open);
        for (&id, &(_, epoch)) in &open {
            self.push_abort(Producer { id, epoch }, self.new_term, now);
        }

        open.len()
    }

    fn push_abort(&mut self, producer: Producer, term: Term, now: Timestamp) {
        let (batch, info) = marker::build(producer, Marker::ABORT, now);
        self.push(term, EntryBody::Data(info), Some(batch));
    }

    fn push_command(&mut self, command: Command) {
        self.push(self.new_term, EntryBody::Command(command), None);
    }

    fn push(&mut self, term: Term, body: EntryBody, batch: Option<Bytes>) {
        self.last = EntryId::new(term, self.last.index.next());
        let EntryInfo { header, body } =
            EntryInfo::new(self.log.group(), self.last, self.next_offset, body);
        self.next_offset = header.next_offset();

        match batch {
            Some(batch) => self.log.append_batch(header, batch),
            None => self.log.append(
                header,
                [
                    body.encode_payload().unwrap_or_default().into(),
                    Bytes::new(),
                ],
            ),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.log.write().map_err(io::Error::other)?;

        // The log keeps its files open until their fsync is confirmed. The fsync itself is skipped, because the
        // restore syncs the whole file system before a data directory gets its name.
        if let Some(ticket) = self.log.begin_sync() {
            self.log.durable_through(ticket.through());
        }
        Ok(())
    }
}
