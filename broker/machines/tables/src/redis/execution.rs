//! Executes the steps of one request. A step is a command or a transaction, and takes effect completely or not at all.
//!
//! A transaction is encoded as [`transaction_start`], its commands, and [`TRANSACTION_END`].

use super::cell::{Cell, slot_of_cursor};
use super::commands::{self, CommandCall, CommandSpec, Handler, RegionCall};
use super::database::Failure;
use super::limits::{
    CHEAP_STEP_WORK, DATABASES, REPLY_BYTES_MAX, REQUEST_OUTPUT_BYTES, REQUEST_WORK,
};
use super::time_shares::ShareUse;
use super::waiters::{QueueId, WaiterId};
use super::watches::{database_of_stamp, encode_stamp};
use super::{Outcome, Region, RegionAnswer, slots_message};
use crate::tables::TableError;
use alloc::vec::Vec;
use core::mem;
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
pub(super) type Invocation<'a> = (&'static CommandSpec, &'a [&'a [u8]]);

impl Region {
    /// Executes steps until their output or work reaches its limit. Skips the steps whose slots this region does not own.
    /// Stops before a step whose reply does not fit into the memory that the sender has reserved.
    ///
    /// # Errors
    /// `Unavailable` if nothing was executed, for example because a follower met a step that needs the leader.
    pub(super) fn execute(
        &mut self,
        now: Now,
        request: &Commands,
        usage: &mut ShareUse,
    ) -> RegionAnswer {
        if request.needs_leader && self.delays_writes_for_copy(now) {
            return Err(TableError::Unavailable);
        }

        if self.db.is_sharded
            && let Some(leader) = &mut self.leader
        {
            leader.traffic.advance(now.monotonic, self.db.store.owned());
        }

        self.db.user = request.user;
        self.has_denied_write = false;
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
            && self.publications.bytes < REQUEST_OUTPUT_BYTES
            && self.work() - work_before < REQUEST_WORK
            && let Some(after) = split_command(rest, &mut arguments)
        {
            let unread_bytes = rest.len();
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
                        Some(step) => self.run_step(request, &step, usage, &mut out)?,
                        None => out.error(OTHER_VERSION),
                    }
                }
                Some(command) => self.run_step(request, &[command], usage, &mut out)?,
                None => out.error(OTHER_VERSION),
            }

            if usage.is_delayed {
                break;
            }

            if out.position() > reserved_bytes(request) {
                if position == 0 {
                    return Ok(Outcome::NeededBytes(out.position() as u64));
                }
                out.truncate(position);
                break;
            }

            if let Some(leader) = &mut self.leader {
                leader
                    .traffic
                    .charge_step(unread_bytes - rest.len() + out.position() - position);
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
            relayed: mem::take(&mut self.publications.relayed).into(),
            has_published: !self.publications.for_feeds.is_empty(),
            has_denied_write: self.has_denied_write,
            delay_millis: 0,
        }))
    }

    fn run_step(
        &mut self,
        request: &Commands,
        step: &[Invocation<'_>],
        usage: &mut ShareUse,
        out: &mut ReplyWriter,
    ) -> Result<(), TableError> {
        if !self.prepare(request, step)? {
            return Ok(());
        }

        let savepoint = self.db.savepoint();
        let bytes_before = self.db.store.bytes();
        let start = out.position();
        let work_before = self.work();
        self.db.begin_step();
        self.db.store.select(database_of(request));
        if usage.is_over_share {
            self.db.work.limit_to(CHEAP_STEP_WORK);
        }

        let waiter = request.waiter.map(|waiter| (waiter.feed, waiter.id));
        let done = self
            .dispatch(request, step, waiter, out)
            .and_then(|queues| self.check_size(bytes_before, out).map(|()| queues));
        let published = mem::take(&mut self.step_publications);
        let is_costly = self.work() - work_before > CHEAP_STEP_WORK;
        usage.has_costly_step |= is_costly;

        // Commands such as `LPOS` count their work without checking the limit, so a costly step may have succeeded.
        if usage.is_over_share && (is_costly || self.db.work.is_exceeded()) {
            self.db.undo(savepoint);
            out.truncate(start);
            usage.is_delayed = true;
            return Ok(());
        }

        let queues = match done {
            Ok(_) if out.position() > reserved_bytes(request) => {
                self.db.undo(savepoint);
                return Ok(());
            }
            Ok(queues) => {
                self.db.notify_watches(&savepoint);
                self.invalidate_changes(request);
                self.db.end_step();
                if published.bytes > 0 {
                    self.publications.append(published);
                }
                queues
            }
            Err(failure) => {
                self.db.undo(savepoint);
                out.truncate(start);
                out.error(failure.text());
                None
            }
        };

        match (waiter, queues) {
            (Some(waiter), Some(queues)) => self.feeds.waiters.block(waiter, request.user, queues),
            (Some(waiter), None) => self.feeds.waiters.remove(waiter, &self.db.store),
            (None, _) => {}
        }

        Ok(())
    }

    /// Runs the commands of a step. Returns the queues to join, if the client must wait.
    fn dispatch(
        &mut self,
        request: &Commands,
        step: &[Invocation<'_>],
        waiter: Option<WaiterId>,
        out: &mut ReplyWriter,
    ) -> Result<Option<Vec<QueueId>>, Failure> {
        let (command, args) = step[0];

        if command.name == commands::EXEC.name {
            self.run_transaction(request, &args[1..], &step[1..], out)?;
        } else if let Some(waiter) = waiter.filter(|_| command.timeout(args).is_some()) {
            return commands::attempt(
                command,
                waiter,
                RegionCall {
                    region: self,
                    request,
                    args,
                    out,
                },
            );
        } else {
            self.run_command(request, (command, args), out)?;
        }

        Ok(None)
    }

    /// Returns whether this region owns a step's keys. If so, deletes those that have expired, so that no command has
    /// to handle them.
    fn prepare(&mut self, request: &Commands, step: &[Invocation<'_>]) -> Result<bool, TableError> {
        let mut database = database_of(request);
        let mut expired = Vec::new();
        let mut is_owner = !self.db.store.owned().is_empty();

        for (command, args) in step {
            if command.name == commands::EXEC.name {
                for [key, stamp] in args[1..].as_chunks().0 {
                    is_owner &= self.prepare_key(database_of_stamp(stamp), key, &mut expired);
                }
            } else if command.name == commands::SELECT.name {
                database =
                    commands::parse_database(args[1], self.db.is_sharded).unwrap_or(database);
            } else {
                for key in command.keys(args) {
                    is_owner &= self.prepare_key(database, key, &mut expired);
                }
            }
        }

        if step.iter().any(|(command, _)| command.concerns_all_keys()) {
            is_owner &= request.slots == Some(slots_message(&self.db.store.owned()));
            expired.extend(self.expired_keys().cloned());

            if let Some(leader) = &mut self.leader {
                leader.note_read(None);
            }
        }

        if !is_owner {
            return Ok(false);
        }

        // A key may appear absent only once its deletion commits. Otherwise a leader with a slower clock could revive it.
        let needs_leader = |(command, _): &Invocation<'_>| command.needs_leader;
        if self.leader.is_none() && (!expired.is_empty() || step.iter().any(needs_leader)) {
            return Err(TableError::Unavailable);
        }

        Ok(self.expire(expired))
    }

    /// Notes that a step reads a key, and adds the key to `expired` if it has expired. Returns whether this region owns it.
    fn prepare_key(&mut self, database: u8, name: &[u8], expired: &mut Vec<Cell>) -> bool {
        self.db.store.select(database);
        let position = self.db.store.position_of(name);

        if let Some(leader) = &mut self.leader {
            leader.note_read(Some(position));
            leader.traffic.note_key(position);
        }

        if self.has_expired_keys() {
            expired.extend(
                self.db
                    .store
                    .key(name)
                    .filter(|key| self.has_expired(key))
                    .cloned(),
            );
        }

        // Only a table with a single region has further databases.
        database != 0
            || slot_of_cursor(position).is_some_and(|slot| self.db.store.owned().contains(&slot))
    }

    pub(super) fn run_command(
        &mut self,
        request: &Commands,
        (command, args): Invocation<'_>,
        out: &mut ReplyWriter,
    ) -> Result<(), Failure> {
        self.db.work.spend(args.len())?;

        if let Some(tracker) = &request.tracker {
            self.track_reads(tracker, (command, args));
        }

        let start = out.position();
        let first_change = self.db.change_count();
        let done = match command.run {
            Handler::Data(run) => run(CommandCall {
                db: &mut self.db,
                args,
                out,
            }),
            Handler::Region(run) => run(RegionCall {
                region: self,
                request,
                args,
                out,
            }),
        };

        // The commands of a script have noted their own events.
        if done.is_ok() && matches!(command.run, Handler::Data(_)) {
            commands::note_events(&mut self.db, command.name, args, first_change);
        }

        self.db.work.add_bytes(out.position() - start);
        done
    }

    /// Runs a command of a transaction or script. As in Redis, its error is a reply that does not affect the others.
    pub(super) fn run_nested(
        &mut self,
        request: &Commands,
        command: Invocation<'_>,
        out: &mut ReplyWriter,
    ) -> Result<(), Failure> {
        let savepoint = self.db.savepoint();
        let start = out.position();

        match self.run_command(request, command, out) {
            Err(failure) if !failure.is_fatal() => {
                self.db.undo(savepoint);
                out.truncate(start);
                out.error(failure.text());
                Ok(())
            }
            done => done,
        }
    }

    fn run_transaction(
        &mut self,
        request: &Commands,
        watched: &[&[u8]],
        queued: &[Invocation<'_>],
        out: &mut ReplyWriter,
    ) -> Result<(), Failure> {
        for [key, stamp] in watched.as_chunks().0 {
            let database = database_of_stamp(stamp);
            self.db.store.select(database);

            let current = self.db.watches.stamp(self.db.store.position_of(key));
            if current.is_none_or(|current| encode_stamp(current, database) != *stamp) {
                out.null_array();
                return Ok(());
            }
        }
        self.db.store.select(database_of(request));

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
            self.run_nested(request, *command, out)?;

            if out.has_overflowed() {
                break;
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

fn database_of(request: &Commands) -> u8 {
    u8::try_from(request.database).unwrap_or(0) % DATABASES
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
