//! Opens logs and replays their entries to the shard, a bounded amount in each iteration of the event loop.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::path::PathBuf;

use raftline_collections::GroupMap;
use raftline_proto::entry::{EntryHeader, EntryInfo};
use raftline_proto::ids::{GroupId, Index, Position};
use raftline_proto::payload::decode_membership;
use raftline_proto::time::Monotonic;
use raftline_raft::types::LogStart;
use raftline_shard::types::{Event, FailureCause, LogConfig, OpenedGroup, RepairOutcome};
use raftline_storage::{
    CORRUPTION_ADVICE, Disk, Log, LogOptions, OpenError, ReadError, is_bad_sector,
    is_out_of_descriptors, quarantine_strays, repair_with_snapshot, torn_marker,
};

use super::{Environment, Executor, Names, log_options};
use crate::limits;
use crate::payload::Payload;

/// The logs that are being opened, and the ones that wait for another attempt.
#[derive(Default)]
pub(crate) struct Openings {
    /// The Raft groups whose log is being opened by a background job or waits for another attempt, each with its latest
    /// log configuration.
    being_opened: GroupMap<LogConfig>,
    /// The Raft groups whose stored entries are still being passed to the shard so that it can rebuild its state, each
    /// with the next entry to pass.
    replaying: VecDeque<(GroupId, Index)>,
    /// The Raft groups whose log failed to open, for lack of file descriptors or with another I/O error. Opening is
    /// retried at `retry_at`.
    retries: Vec<GroupId>,
    retry_at: Option<Monotonic>,
    /// The Raft groups whose log failed to open for a reason other than a lack of file descriptors. Their replicas stay
    /// offline until a retry succeeds.
    unopened: BTreeSet<GroupId>,
}

impl Openings {
    /// Returns true if no job is opening a log, and none waits for another attempt.
    pub(crate) fn is_idle(&self) -> bool {
        self.being_opened.is_empty()
    }

    pub(crate) fn waiting(&self) -> usize {
        self.being_opened.len() + self.replaying.len() + self.retries.len()
    }

    /// Returns when to try again to open the logs that failed to open.
    pub(crate) const fn deadline(&self) -> Option<Monotonic> {
        self.retry_at
    }

    pub(crate) fn configure(&mut self, group: GroupId, config: LogConfig) {
        if let Some(latest) = self.being_opened.get_mut(&group) {
            *latest = config;
        }
    }

    /// Forgets that a deleted group's log failed to open.
    pub(crate) fn forget_failure(&mut self, group: GroupId) {
        self.unopened.remove(&group);
    }

    /// Stops opening the log. Returns true if an [`OpenJob`] for it is still in flight.
    pub(crate) fn cancel(&mut self, group: GroupId) -> bool {
        let waits = self.retries.contains(&group);
        self.retries.retain(|short| *short != group);
        self.stop_replay(group);
        self.being_opened.remove(&group).is_some() && !waits
    }

    pub(crate) fn stop_replay(&mut self, group: GroupId) {
        self.replaying.retain(|(replaying, _)| *replaying != group);
    }

    fn retry_later(&mut self, group: GroupId, config: LogConfig) {
        self.being_opened.insert(group, config);
        self.retries.push(group);
    }
}

impl<D: Disk> Executor<D> {
    /// Starts opening a log, on another thread if the environment has one.
    pub(crate) fn open(
        &mut self,
        group: GroupId,
        config: LogConfig,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        if self.deletions.postpones_open(group, config) {
            return;
        }
        if self.refuses_voteless(group, outside, answers) {
            return;
        }

        self.openings.being_opened.insert(group, config);
        let job = OpenJob {
            disk: self.disk.clone(),
            dir: self.group_dir(group),
            group,
            names: self.logs.names.clone(),
            options: log_options(config),
            floor: self.state.get(group).floor,
            committed: self.state.get(group).commit_hint,
            unmarked_dir: self.torn_tails.unmarked_dir(),
        };

        if let Some(job) = outside.open_log(job) {
            self.log_opened(job.run(), outside, answers);
        }
    }

    /// Handles the result of an [`OpenJob`]. The log's stored entries are then passed to the shard, which rebuilds its
    /// state from them, over one or more iterations of the event loop.
    pub fn log_opened(
        &mut self,
        opened: OpenedLog<D>,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let OpenedLog {
            group,
            dir,
            is_torn,
            result,
        } = opened;
        if self.deletions.absorb_open(group) {
            return;
        }
        let Some(config) = self.openings.being_opened.remove(&group) else {
            return;
        };

        if is_torn {
            self.torn_tails.insert(group);
        }

        if !matches!(result, Err(OpenError::Io { .. })) && self.openings.unopened.remove(&group) {
            // The shard has closed the replica, and will open the log again for a new one.
            outside.group_reopened(group);

            return answers.push(Event::Repaired {
                group,
                outcome: RepairOutcome::Done,
            });
        }

        match result {
            Ok(mut log) => {
                log.configure(log_options(config));
                log.set_checks_headers(config.checks_headers);
                log.remove_later();
                let recovery = log.take_recovery();
                self.shipments
                    .staged
                    .extend(recovery.has_staged.then_some(group));

                // Finding the name searches all topics, so it is looked up only for a line that is logged.
                let partition = || self.logs.name_of(group);
                let last = log.last();
                if recovery.bytes_cut > 0 {
                    tracing::warn!(
                        partition = partition(), dir = %dir.display(), %last, bytes_cut = recovery.bytes_cut,
                        "log recovered: incomplete data at its end (a torn tail) was truncated. This is \
                         expected after a crash or power cut that interrupted a write, and needs no action"
                    );
                } else if recovery.bytes_settled > 0 {
                    tracing::info!(partition = partition(), %last, bytes_settled = recovery.bytes_settled,
                        "log recovered: its newest {} bytes were intact, and are now fsynced. No action is \
                         needed. `last` is the log's last entry, as TERM.INDEX",
                        recovery.bytes_settled);
                }

                tracing::debug!(partition = partition(), ?recovery, "log opened");

                // All recovered entries are durable now, and may be acknowledged.
                if log.durable_position() > self.state.get(group).floor {
                    self.state.note_floor(group, log.durable_position());
                    self.rounds.note_lazy();
                    self.write_floors();
                }

                let first = log.start().0.index.next();
                self.logs.insert(group, log);
                self.openings.replaying.push_back((group, first));
                self.file_queue.check_footers(group);
                self.logs.touch(group);
            }
            // The log is intact, and descriptors may be released soon.
            Err(OpenError::Io { source, .. }) if is_out_of_descriptors(&source) => {
                tracing::debug!(partition = self.logs.name_of(group), error = %source, "a partition's log \
                    will be opened later, because no file descriptor is available");
                self.openings.retry_later(group, config);
            }
            Err(error) => {
                let cause = cause_of(&error, self.state.get(group).floor);
                let may_pass =
                    matches!(error, OpenError::Io { .. }) && cause == FailureCause::Other;
                let is_retry = self.openings.unopened.contains(&group);
                if may_pass || is_retry {
                    self.openings.unopened.insert(group);
                    self.openings.retry_later(group, config);
                }

                if !is_retry {
                    self.fail(group, cause, error.to_string(), outside, answers);
                }
            }
        }
    }

    /// Retries the work that lacked a file descriptor or disk space: opening logs, and creating segments for truncated
    /// logs.
    pub(crate) fn retry_after_shortage(
        &mut self,
        now: Monotonic,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        match self.openings.retry_at {
            None if self.openings.retries.is_empty() && self.logs.needing_segment.is_empty() => {}
            None => {
                self.openings.retry_at = Some(now + limits::SHORTAGE_INTERVAL);
                if let Some(first) = self
                    .openings
                    .retries
                    .iter()
                    .find(|group| !self.openings.unopened.contains(group))
                {
                    self.shortages.missing.descriptors = true;
                    self.warn_of_shortage(*first, self.openings.retries.len(), now);
                }
            }
            Some(until) if now < until => {}
            Some(_) => {
                self.openings.retry_at = None;
                for group in std::mem::take(&mut self.openings.retries) {
                    if let Some(config) = self.openings.being_opened.get(&group).copied() {
                        self.open(group, config, outside, answers);
                    }
                }
                self.logs.create_needed_segments();
            }
        }
    }

    fn warn_of_shortage(&self, first: GroupId, logs: usize, now: Monotonic) {
        if self.shortages.may_warn(now) {
            let first = self.logs.name_of(first);
            tracing::warn!(
                event_type = "log_open_delayed",
                %first,
                logs,
                "partition logs cannot be opened because no file descriptor is available. This affects \
                 {logs} of them, including {first}. Raise the limit (ulimit -n) and restart the broker"
            );
        }
    }

    /// Passes a bounded number of stored entries from the newly opened logs to the shard, which rebuilds its state from
    /// them. The bound keeps a log of many gigabytes from being loaded into memory at once.
    pub(crate) fn replay_some(
        &mut self,
        now: Monotonic,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let mut budget = ReplayBudget {
            entries: limits::REPLAY_ENTRIES_MAX,
            bytes: limits::REPLAY_BYTES_MAX,
        };

        while !budget.is_spent()
            && let Some((group, from)) = self.openings.replaying.pop_front()
        {
            // The group may have been deleted or closed while it was being opened.
            let state = self.state.get(group);
            let is_torn = self.torn_tails.contains(group);
            let Some(open) = self.logs.touch(group) else {
                continue;
            };

            let last = open.log.last();
            let outline = open.log.take_summary(from);
            let outlined = outline
                .as_ref()
                .and_then(|outline| outline.last())
                .map(|(last, _)| last.id.index);
            let commit_hint = state
                .commit_hint
                .max(open.log.compacted_through())
                .min(last.index)
                .max(outlined.unwrap_or_default());

            let chunk = match outline {
                Some(outline) => outline
                    .iter()
                    .map(|(header, payload)| budget.decode(*header, payload))
                    .collect(),
                None => replay_chunk(&open.log, from, commit_hint, &mut budget),
            };

            match chunk {
                Ok(entries) => {
                    let next = entries
                        .last()
                        .map_or(from, |entry| entry.header.id.index.next());
                    if !entries.is_empty() {
                        answers.push(Event::Replay {
                            group,
                            commit_hint,
                            entries,
                        });
                    }

                    if next <= last.index {
                        // The logs take turns, so that a long one does not delay the others.
                        self.openings.replaying.push_back((group, next));
                        continue;
                    }

                    let (previous, offset) = open.log.start();
                    let membership = open
                        .log
                        .start_membership()
                        .map(|payload| decode_membership(payload));
                    let start_membership = match membership.transpose() {
                        Ok(membership) => membership,
                        Err(error) => {
                            let reason = format!(
                                "failed to decode the list of replicas that is stored at the start of the \
                                 log. {}. Detail: {error}",
                                error.advice()
                            );
                            self.fail(group, FailureCause::Other, reason, outside, answers);
                            continue;
                        }
                    };

                    let recovered = OpenedGroup {
                        hard_state: state.hard_state,
                        commit_hint,
                        start: LogStart { previous, offset },
                        start_membership,
                        last,
                        torn: is_torn,
                        term_starts: open.log.term_starts(),
                    };

                    answers.push(Event::Opened {
                        group,
                        recovered: Box::new(recovered),
                    });
                }
                // The log is intact, but its files were closed as idle or never opened.
                Err(ReplayError::Short(error)) => {
                    tracing::debug!(partition = self.logs.name_of(group), %error, "a partition's log will \
                        be loaded later, because no file descriptor is available");
                    self.warn_of_shortage(group, self.openings.replaying.len() + 1, now);
                    self.openings.replaying.push_back((group, from));
                    self.openings
                        .retry_at
                        .get_or_insert(now + limits::SHORTAGE_INTERVAL);
                    return;
                }
                Err(ReplayError::Broken(cause, reason)) => {
                    self.fail(group, cause, reason, outside, answers)
                }
            }
        }
    }

    /// Returns the groups of all shards that have a log directory. Each shard needs this list before it starts.
    ///
    /// # Errors
    /// Fails if the parent directory cannot be listed.
    pub fn groups_found(&self) -> io::Result<Vec<GroupId>> {
        match self.disk.list(&self.groups_dir) {
            Ok(names) => Ok(names
                .iter()
                .filter_map(|name| name.parse().ok().map(GroupId))
                .collect()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn group_dir(&self, group: GroupId) -> PathBuf {
        self.groups_dir.join(group.to_string())
    }
}

/// Classifies an error from opening a log as either lost data or another failure. `floor` is the position up to which
/// the log was known to be fsynced.
fn cause_of(error: &OpenError, floor: Position) -> FailureCause {
    match error {
        OpenError::Corrupt { .. } => FailureCause::Damage,
        // A bad sector is data loss only if the log had data. Otherwise a failing disk would have an empty log rebuilt
        // forever.
        OpenError::Io { source, .. } if is_bad_sector(source) && floor > Position::ZERO => {
            FailureCause::Damage
        }
        OpenError::Io { .. } | OpenError::NewerVersion { .. } | OpenError::WrongGroup { .. } => {
            FailureCause::Other
        }
    }
}

fn may_be_stray_file(error: &OpenError) -> bool {
    matches!(error, OpenError::WrongGroup { .. })
        || matches!(error, OpenError::Io { source, .. } if source.kind() == std::io::ErrorKind::IsADirectory)
}

/// A job that opens a log. It reads the stored indexes of sealed segments and scans the last segments, or creates the
/// first file, so it should run on another thread.
pub struct OpenJob<D: Disk> {
    disk: D,
    dir: PathBuf,
    group: GroupId,
    names: Names,
    options: LogOptions,
    floor: Position,
    committed: Index,
    /// The shard's directory, if a torn tail still has to be recorded there.
    unmarked_dir: Option<PathBuf>,
}

impl<D: Disk> OpenJob<D> {
    /// Opens the log on the calling thread.
    #[must_use]
    pub fn run(self) -> OpenedLog<D> {
        let Self {
            disk,
            dir,
            group,
            names,
            options,
            floor,
            committed,
            unmarked_dir,
        } = self;

        let mut is_torn = false;
        let mut on_torn_tail = || {
            if let Some(shard_dir) = &unmarked_dir {
                torn_marker::create_unless_full(&disk, shard_dir).map_err(|source| {
                    OpenError::Io {
                        file: shard_dir.clone(),
                        source,
                    }
                })?;
            }

            is_torn = true;
            Ok(())
        };
        let mut open =
            || Log::open_with(disk.clone(), &dir, group, options, floor, &mut on_torn_tail);

        let mut result = open();
        if result.as_ref().is_err_and(may_be_stray_file)
            && let Ok(files) = quarantine_strays(&disk, &dir, group)
            && !files.is_empty()
        {
            let files: Vec<_> = files
                .iter()
                .map(|file| file.display().to_string())
                .collect();
            tracing::warn!(partition = names(group), %group, dir = %dir.display(), files = %files.join(", "),
                "the broker moved files out of a partition's directory, because they do not belong to its \
                 log. `files` lists their new paths. Keep them until the cluster is healthy, because \
                 they may be the only copy of another partition's records");
            result = open();
        }

        for _ in 0..MENDED_MAX {
            let Err(OpenError::Corrupt {
                file, at, reason, ..
            }) = &result
            else {
                break;
            };

            let error = format!("{} is damaged at byte {at}: {reason}", file.display());
            let Ok(Some(mended)) = repair_with_snapshot(&disk, &dir, group, committed) else {
                break;
            };

            tracing::warn!(
                partition = names(group), %group, error, dropped = mended.to_string(),
                "dropped a corrupt part of the log. Nothing is lost, because the rest of the log holds the \
                 same information. Check the disk"
            );
            result = open();
        }

        if let Ok(log) = &mut result {
            log.prepare();
        }
        OpenedLog {
            group,
            dir,
            is_torn,
            result,
        }
    }
}

/// The maximum number of corrupt parts that startup may discard from a log with snapshots, because other parts hold the
/// same state. Such a log has five parts: two snapshots, and the ranges of entries before, between and after them.
const MENDED_MAX: usize = 4;

/// The result of an [`OpenJob`], to pass to [`Executor::log_opened`].
pub struct OpenedLog<D: Disk> {
    group: GroupId,
    dir: PathBuf,
    /// Whether the job found a torn tail, even if it failed afterwards.
    is_torn: bool,
    result: Result<Log<D>, OpenError>,
}

/// The number of entries and bytes that may still be replayed in this iteration of the event loop.
struct ReplayBudget {
    entries: usize,
    bytes: u64,
}

impl ReplayBudget {
    /// Decodes one entry, and subtracts it from the entries and bytes that may still be replayed in this iteration of
    /// the event loop.
    fn decode(&mut self, header: EntryHeader, payload: &[u8]) -> Result<EntryInfo, ReplayError> {
        self.entries = self.entries.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(payload.len() as u64);
        EntryInfo::decode(header, payload).map_err(|error| {
            let index = header.id.index;
            let term = header.id.term;
            let reason = format!(
                "log entry {index} of term {term} has a valid checksum but cannot be \
                decoded. {}. Detail: {error}",
                error.advice()
            );
            ReplayError::Broken(FailureCause::Other, reason)
        })
    }

    const fn is_spent(&self) -> bool {
        self.entries == 0 || self.bytes == 0
    }
}

/// The reason why a starting replica could not read its log's stored entries.
enum ReplayError {
    /// A file cannot be opened at the moment.
    Short(ReadError),
    /// The log cannot be used.
    Broken(FailureCause, String),
}

/// Reads a starting replica's entries from index `from`, up to the limit on entries and bytes for this iteration of the
/// event loop. Up to `committed`, the shard needs only the two ends of each gap.
fn replay_chunk<D: Disk>(
    log: &Log<D>,
    from: Index,
    committed: Index,
    budget: &mut ReplayBudget,
) -> Result<Vec<EntryInfo>, ReplayError> {
    let mut entries = Vec::new();
    for next in log.replay_skipping_gaps(from, committed) {
        let (header, payload) = next.map_err(|error| match error {
            ReadError::Io { .. } => ReplayError::Short(error),
            error => ReplayError::Broken(
                FailureCause::Damage,
                format!("{error}. {CORRUPTION_ADVICE}"),
            ),
        })?;
        entries.push(budget.decode(header, &payload)?);

        if budget.is_spent() || log.next_summary() == Some(header.id.index.next()) {
            break;
        }
    }

    Ok(entries)
}
