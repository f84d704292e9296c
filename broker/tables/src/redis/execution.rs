//! Executes the steps of one request. A step is a command or a transaction, and takes effect completely or not at all.
//!
//! A transaction is encoded as [`transaction_start`], its commands, and [`TRANSACTION_END`].

use super::cell::{key_position, slot_of_cursor};
use super::commands::{self, Access, CommandCall, CommandSpec, KeySpec};
use super::database::Failure;
use super::limits::{REPLY_BYTES_MAX, REQUEST_OUTPUT_BYTES, REQUEST_WORK};
use super::{Outcome, Region, RegionAnswer, slots_message};
use crate::tables::TableError;
use alloc::vec::Vec;
use raftline_proto::redis::{Commands, Replies};
use raftline_proto::resp::reply::{Protocol, ReplyWriter};
use raftline_proto::resp::request::{encode_command, split_command};
use raftline_proto::time::Now;

/// The end of a transaction in a request.
pub const TRANSACTION_END: &[u8] = b"*0\r\n";

/// Encodes the start of a transaction, with each watched key and the stamp that `WATCH` returned for it.
#[must_use]
pub fn transaction_start(watched: &[(Vec<u8>, Vec<u8>)]) -> Vec<u8> {
    let pairs = watched.iter().flat_map(|(key, stamp)| [&key[..], stamp]);
    encode_command(
        &[commands::EXEC.name.as_bytes()]
            .into_iter()
            .chain(pairs)
            .collect::<Vec<_>>(),
    )
}

/// Encodes a command of a transaction whose reply the connection already knows, such as `PING`.
#[must_use]
pub fn fixed_reply(reply: &[u8]) -> Vec<u8> {
    encode_command(&[commands::REPLY.name.as_bytes(), reply])
}

/// A command with its arguments, the first of which is its name.
type Invocation<'a> = (&'static CommandSpec, &'a [&'a [u8]]);

impl Region {
    /// Executes steps until their output or work reaches its limit. Skips the steps whose slots this region does not own.
    /// Stops before a step whose reply does not fit into the memory that the sender has reserved.
    ///
    /// # Errors
    /// `Unavailable` if nothing was executed, for example because a follower met a step that needs the leader.
    pub(super) fn execute(&mut self, now: Now, request: &Commands) -> RegionAnswer {
        if request.needs_leader && self.delays_writes_for_copy(now) {
            return Err(TableError::Unavailable);
        }

        self.db.now = now.wall.get();
        let protocol = if request.is_resp3 {
            Protocol::Resp3
        } else {
            Protocol::Resp2
        };
        let mut out =
            ReplyWriter::bounded(protocol, REPLY_BYTES_MAX).storing(reserved_bytes(request));
        let mut rest = &request.steps[..];
        let mut arguments = Vec::new();
        let mut ends = Vec::new();
        let work_before = self.work();

        while out.position() < REQUEST_OUTPUT_BYTES
            && self.db.pending_cost() < REQUEST_OUTPUT_BYTES as u64
            && self.work() - work_before < REQUEST_WORK
            && let Some(after) = split_command(rest, &mut arguments)
        {
            rest = after;
            let position = out.position();
            match invocation(&arguments) {
                Some(start) if start.0.name == commands::EXEC.name => {
                    let queued = split_transaction(&mut rest);
                    let queued = queued.iter().map(|arguments| invocation(arguments));
                    match [Some(start)]
                        .into_iter()
                        .chain(queued)
                        .collect::<Option<Vec<_>>>()
                    {
                        Some(step) => self.run_step(request, &step, &mut out)?,
                        None => out.error(OTHER_VERSION),
                    }
                }
                Some(command) => self.run_step(request, &[command], &mut out)?,
                None => out.error(OTHER_VERSION),
            }

            if out.position() > reserved_bytes(request) {
                if position == 0 {
                    return Ok(Outcome::NeededBytes(out.position() as u64));
                }
                out.truncate(position);
                break;
            }

            ends.push(u32::try_from(out.position()).unwrap_or(u32::MAX));
        }

        // A reply that waits for its client must not hold more memory than its length.
        let mut replies = out.into_bytes();
        replies.shrink_to_fit();

        Ok(Outcome::Replies(Replies {
            replies: replies.into(),
            ends,
            written_bytes: self.db.pending_bytes(),
        }))
    }

    fn run_step(
        &mut self,
        request: &Commands,
        step: &[Invocation<'_>],
        out: &mut ReplyWriter,
    ) -> Result<(), TableError> {
        if !self.prepare(request, step)? {
            return Ok(());
        }

        let savepoint = self.db.savepoint();
        let bytes_before = self.db.store.bytes();
        let start = out.position();
        self.db.begin_step();

        let done = match step {
            [(first, watched), queued @ ..] if first.name == commands::EXEC.name => {
                self.run_transaction(&watched[1..], queued, out)
            }
            _ => step
                .iter()
                .try_for_each(|command| self.run_command(*command, out)),
        };

        match done.and_then(|()| self.check_size(bytes_before, out)) {
            Ok(()) if out.position() > reserved_bytes(request) => self.db.undo(savepoint),
            Ok(()) => self.db.notify_watches(&savepoint),
            Err(failure) => {
                self.db.undo(savepoint);
                out.truncate(start);
                out.error(failure.text());
            }
        }

        Ok(())
    }

    /// Returns whether this region owns a step's keys. If so, deletes those that have expired, so that no command has
    /// to handle them.
    fn prepare(&mut self, request: &Commands, step: &[Invocation<'_>]) -> Result<bool, TableError> {
        let owned = self.db.store.owned();
        let keys = || {
            step.iter()
                .flat_map(|(command, arguments)| command.keys(arguments))
        };

        for position in keys().map(key_position) {
            if !slot_of_cursor(position).is_some_and(|slot| owned.contains(&slot)) {
                return Ok(false);
            }
            for leader in self.leader.iter_mut() {
                leader.note_read(Some(position));
            }
        }

        let reads_all_keys = step
            .iter()
            .any(|(command, _)| command.key_spec == KeySpec::All);
        if reads_all_keys {
            if request.slots != Some(slots_message(&owned)) {
                return Ok(false);
            }
            for leader in self.leader.iter_mut() {
                leader.note_read(None);
            }
        }

        let mut expired = Vec::new();
        if self.has_expired_keys() {
            let named = keys()
                .filter_map(|name| self.db.store.key(name))
                .filter(|key| self.has_expired(key));
            expired.extend(
                named
                    .chain(self.expired_keys().take_while(|_| reads_all_keys))
                    .cloned(),
            );
        }

        // A key may appear absent only once its deletion commits. Otherwise a leader with a slower clock could revive it.
        let needs_leader = |(command, _): &Invocation<'_>| command.access != Access::Read;
        if self.leader.is_none() && (!expired.is_empty() || step.iter().any(needs_leader)) {
            return Err(TableError::Unavailable);
        }

        Ok(self.expire(expired))
    }

    fn run_command(
        &mut self,
        (command, args): Invocation<'_>,
        out: &mut ReplyWriter,
    ) -> Result<(), Failure> {
        self.db.work.spend(args.len())?;

        let start = out.position();
        let done = (command.run)(CommandCall {
            db: &mut self.db,
            args,
            out,
        });

        self.db.work.add_bytes(out.position() - start);
        done
    }

    /// Runs the commands of a transaction. As in Redis, an error of one command does not affect the others.
    fn run_transaction(
        &mut self,
        watched: &[&[u8]],
        queued: &[Invocation<'_>],
        out: &mut ReplyWriter,
    ) -> Result<(), Failure> {
        let is_unchanged = |[key, stamp]: &[&[u8]; 2]| {
            self.db
                .watches
                .stamp(key_position(key))
                .is_some_and(|current| current.to_le_bytes() == **stamp)
        };
        if !watched.as_chunks().0.iter().all(is_unchanged) {
            out.null_array();
            return Ok(());
        }

        // The least cost of `KEYS` is known in advance, so too many are refused without delaying other clients.
        let scans = queued
            .iter()
            .filter(|(command, _)| command.name == "keys")
            .count();
        if scans > 0 {
            self.db
                .work
                .check(scans * self.db.store.key_count() * KEYS_UNITS_MIN)?;
        }

        out.array(queued.len());
        for command in queued {
            let savepoint = self.db.savepoint();
            let start = out.position();
            match self.run_command(*command, out) {
                Ok(()) if out.has_overflowed() => break,
                Ok(()) => {}
                Err(failure @ (Failure::ChangeTooLarge | Failure::TooMuchWork)) => {
                    return Err(failure);
                }
                Err(failure) => {
                    self.db.undo(savepoint);
                    out.truncate(start);
                    out.error(failure.text());
                }
            }
        }

        Ok(())
    }

    fn check_size(&self, bytes_before: u64, out: &ReplyWriter) -> Result<(), Failure> {
        let bytes = self.db.store.bytes();
        Err(Failure::from(if out.has_overflowed() {
            "ERR the command failed without effect, because the reply would exceed 64 MiB. Read a smaller \
             range, or use the SCAN commands"
        } else if bytes > bytes_before && bytes > self.quota_bytes {
            "OOM command not allowed, because the data would exceed its quota. Delete keys, or raise \
             raftline.table.quota.bytes on the topic that stores them (the broker's --redis-table)"
        } else if bytes > bytes_before && !self.memory.allows(bytes) {
            "OOM command not allowed, because the broker that leads this key's partition has used up its \
             memory for Redis and etcd keys. Delete keys, or raise --table-memory"
        } else {
            return Ok(());
        }))
    }
}

fn reserved_bytes(request: &Commands) -> usize {
    usize::try_from(request.reserved_bytes)
        .ok()
        .filter(|bytes| *bytes > 0)
        .unwrap_or(usize::MAX)
}

fn invocation<'a>(arguments: &'a [&'a [u8]]) -> Option<Invocation<'a>> {
    let command =
        commands::find_any(arguments.first()?).filter(|it| it.accepts(arguments.len()))?;
    Some((command, arguments))
}

/// Removes a transaction's commands and its end from `rest`.
fn split_transaction<'a>(rest: &mut &'a [u8]) -> Vec<Vec<&'a [u8]>> {
    let next = || {
        let mut arguments = Vec::new();
        *rest = split_command(rest, &mut arguments)?;
        Some(arguments).filter(|it| !it.is_empty())
    };
    core::iter::from_fn(next).collect()
}

/// The least work of `KEYS` for each key: one visit, and one match of the pattern.
const KEYS_UNITS_MIN: usize = 2;

const OTHER_VERSION: &str = "ERR the broker that holds the key does not know this command. Upgrade all brokers to the same version";
