//! Runs a blocking command for a client that will wait. If the command finds nothing, the client joins the queues in
//! `waiters`, and its broker gets a status in place of the reply. No blocking command has a status as its own reply.

use super::blocking::{self, BlockingPop};
use super::events::note_events;
use super::streams::{ReadArguments, last_id};
use super::{CommandCall, CommandSpec, RegionCall, find_in};
use crate::redis::cell::hash;
use crate::redis::database::Failure;
use crate::redis::limits::WAITER_KEYS_MAX;
use crate::redis::waiters::{Demand, QueueId, WaiterId};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;
use raftline_proto::resp::request::encode_command;

/// The result of one attempt of a blocking command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AttemptResult {
    /// The reply is for the client.
    Answered,
    /// The client waits. When it is woken, its broker must send this encoded command.
    Blocked(Vec<u8>),
    /// The command had no effect, because the leader does not know the waiter's feed.
    UnknownFeed,
}

/// For a stream, this status is followed by the id that each `$` stands for.
const BLOCKED: &str = "BLOCKED";
const UNKNOWN_FEED: &str = "NOFEED";

impl AttemptResult {
    /// Decodes a region's reply to the command `args`.
    #[must_use]
    pub fn of(reply: &[u8], args: &[&[u8]]) -> Self {
        let Some(status) = reply.strip_prefix(b"+") else {
            return Self::Answered;
        };

        let mut words = status.trim_ascii_end().split(|byte| *byte == b' ');
        if words.next() != Some(BLOCKED.as_bytes()) {
            return Self::UnknownFeed;
        }

        // The ids are the last arguments. A key can be named `$` too.
        let mut next = args.to_vec();
        let placeholders = next.iter_mut().rev().filter(|argument| **argument == b"$");
        for (placeholder, id) in placeholders.zip(words.rev()) {
            *placeholder = id;
        }

        Self::Blocked(encode_command(&next))
    }
}

impl CommandSpec {
    /// Returns how long a call may block, where zero means forever. Returns `None` if it is invalid or never blocks.
    #[must_use]
    pub fn timeout(&self, args: &[&[u8]]) -> Option<Duration> {
        if !self.is_extension || !self.accepts(args.len()) {
            return None;
        }

        if self.reads_streams() {
            return ReadArguments::parse(args).ok()?.block;
        }

        find_in(blocking::COMMANDS, self.name.as_bytes())?;
        BlockingPop::parse(args).ok().map(|pop| pop.timeout)
    }

    pub(super) fn reads_streams(&self) -> bool {
        matches!(self.name, "xread" | "xreadgroup")
    }
}

/// Runs a command that has a [`CommandSpec::timeout`]. Returns the queues to join, if the client must wait.
pub(in crate::redis) fn attempt(
    command: &'static CommandSpec,
    waiter: WaiterId,
    mut call: RegionCall<'_>,
) -> Result<Option<Vec<QueueId>>, Failure> {
    if !call.region.feeds.contains(waiter.0) {
        call.out.status(UNKNOWN_FEED);
        return Ok(None);
    }

    let queues = if command.reads_streams() {
        attempt_read(command, waiter, &mut call)?
    } else {
        attempt_pop(command, waiter, &mut call)?
    };

    let waits = queues.as_ref().map_or(0, Vec::len);
    if waits > WAITER_KEYS_MAX {
        return Err(
            "ERR a command can wait for at most 1,024 keys. Use several connections".into(),
        );
    }

    let waiters = &call.region.feeds.waiters;
    if !waiters.has_space(call.request.user, waits) && !waiters.contains(waiter) {
        return Err("TRYAGAIN the command cannot block, because clients already wait for 500,000 keys, or this \
            user's clients for 250,000. Wait for fewer keys".into());
    }

    Ok(queues)
}

fn attempt_pop(
    command: &CommandSpec,
    waiter: WaiterId,
    RegionCall {
        region, args, out, ..
    }: &mut RegionCall<'_>,
) -> Result<Option<Vec<QueueId>>, Failure> {
    let pop = BlockingPop::parse(args)?;
    let waiters = &region.feeds.waiters;
    let db = &mut region.db;
    let mut queues = Vec::new();

    for source in pop.sources {
        let queue = (db.store.position_of(source), pop.demand);
        let available = match db.read(source, pop.demand.kind()) {
            Ok(collection) => collection.len(),
            // As in Redis, a key of another type does not end a wait.
            Err(_) if waiters.contains(waiter) => 0,
            Err(failure) => return Err(failure),
        };

        if available > 0 && !waiters.is_reserved(queue, waiter, available) {
            let first_change = db.change_count();
            pop.pop_from(source, CommandCall { db, args, out })?;
            note_events(db, command.name, args, first_change);
            return Ok(None);
        }

        queues.push(queue);
    }

    out.status(BLOCKED);
    Ok(Some(queues))
}

fn attempt_read(
    command: &'static CommandSpec,
    waiter: WaiterId,
    RegionCall {
        region,
        request,
        args,
        out,
    }: &mut RegionCall<'_>,
) -> Result<Option<Vec<QueueId>>, Failure> {
    let read = ReadArguments::parse(args)?;
    let demand = read
        .group
        .map_or(Demand::Entry, |group| Demand::GroupEntry(hash(0, group)));
    let queues: Vec<_> = read
        .keys
        .iter()
        .map(|key| (region.db.store.position_of(key), demand))
        .collect();

    let waiters = &region.feeds.waiters;
    let has_stream = |key: &&[u8]| {
        region.db.store.key(key).is_some() && region.db.read(key, demand.kind()).is_ok()
    };
    if read.group.is_some() && waiters.contains(waiter) && !read.keys.iter().all(has_stream) {
        return Err("UNBLOCKED the stream key no longer exists".into());
    }

    let must_queue = read.group.is_some()
        && read.ids.iter().all(|id| *id == b">")
        && queues
            .iter()
            .all(|queue| waiters.is_reserved(*queue, waiter, 1));

    if !must_queue {
        let start = out.position();
        region.run_command(request, (command, args), out)?;

        if !out.is_null_array_at(start) {
            return Ok(None);
        }
        out.truncate(start);
    }

    let mut status = String::from(BLOCKED);
    for (key, id) in read.keys.iter().zip(read.ids) {
        if *id == b"$" {
            status.push(' ');
            status.push_str(&last_id(&region.db, key));
        }
    }

    out.status(&status);
    Ok(Some(queues))
}
