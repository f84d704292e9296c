//! The commands that add, list and delete a stream's entries.

use super::handles::OpenStream;
use super::ids::{INVALID_ID, parse_bound, parse_id, parse_ids};
use super::replies::{take_ids, write_entries};
use super::trimming::TrimOptions;
use crate::redis::cell::Kind;
use crate::redis::commands::arguments::{
    End, NO_SUCH_KEY, SYNTAX, integer, is, magnitude, wrong_arity,
};
use crate::redis::commands::{CommandCall, Done};
use crate::redis::database::Failure;
use crate::redis::stream_cells::{EntryId, StreamPart, StreamState, decimal};
use alloc::format;
use alloc::string::ToString;
use raftline_proto::resp::request::encode_command;
use raftline_proto::resp::signed;

pub(super) fn add(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let mut trimming = TrimOptions::default();
    let mut creates = true;
    let mut rest = &args[2..];
    while let Some(word) = rest.first() {
        if is(word, "nomkstream") {
            creates = false;
            rest = &rest[1..];
        } else if let Some(after) = trimming.parse_next(rest)? {
            rest = after;
        } else {
            break;
        }
    }

    let (wanted, fields) = rest.split_first().ok_or_else(|| wrong_arity(args))?;
    let wanted = WantedId::parse(wanted)?;
    trimming.check()?;
    if fields.is_empty() || fields.len() % 2 == 1 {
        return Err(wrong_arity(args));
    }
    if wanted == WantedId::Exact(EntryId::ZERO) {
        return Err("ERR The ID specified in XADD must be greater than 0-0".into());
    }

    let mut stream = OpenStream::open(db, args[1])?;
    if !stream.exists && !creates {
        out.null();
        return Ok(());
    }

    let mut state = stream.index().state();
    state.last_id = wanted.after(state.last_id, stream.db.now)?;
    state.entries_added = state.entries_added.saturating_add(1);
    stream.put(StreamPart::Entry(state.last_id), &encode_command(fields))?;
    trimming.apply(&mut stream, &mut state)?;

    out.bulk(state.last_id.to_string());
    stream.set_state(state)
}

pub(super) fn count(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    out.count(db.read(args[1], Kind::Stream)?.stream().len());
    Ok(())
}

/// Implements `XRANGE` and `XREVRANGE`.
pub(super) fn range(CommandCall { db, args, out }: CommandCall<'_>, start: End) -> Done {
    let (low, high) = match start {
        End::Low => (args[2], args[3]),
        End::High => (args[3], args[2]),
    };
    let after = parse_bound(low, End::Low)?
        .predecessor()
        .unwrap_or(EntryId::ZERO);
    let through = parse_bound(high, End::High)?;

    let mut count = usize::MAX;
    for option in args[4..].chunks(2) {
        match option {
            [word, value] if is(word, "count") => count = magnitude(integer(value)?.max(0)),
            _ => return Err(SYNTAX),
        }
    }

    let stream = OpenStream::open(db, args[1])?;
    if stream.exists && count == 0 {
        out.null_array();
        return Ok(());
    }

    let ids = take_ids(
        &stream,
        start.walk(stream.index().between(after, through)),
        count,
    )?;
    write_entries(&stream, &ids, out)
}

pub(super) fn delete(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let mut stream = OpenStream::open(db, args[1])?;
    if !stream.exists {
        out.count(0);
        return Ok(());
    }

    let mut state = stream.index().state();
    let mut deleted = 0;
    for id in parse_ids(&args[2..])? {
        if stream.index().entry(id).is_some() {
            stream.remove(StreamPart::Entry(id))?;
            state.deleted_max = state.deleted_max.max(id);
            deleted += 1;
        }
    }

    if state != stream.index().state() {
        stream.set_state(state)?;
    }
    out.count(deleted);
    Ok(())
}

pub(super) fn set_id(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let last_id = parse_id(args[2])?;
    let mut entries_added = None;
    let mut deleted_max = None;
    for option in args[3..].chunks(2) {
        match option {
            [word, value] if is(word, "entriesadded") => entries_added = Some(integer(value)?),
            [word, value] if is(word, "maxdeletedid") => deleted_max = Some(parse_id(value)?),
            _ => return Err(SYNTAX),
        }
    }

    let too_small = |bound: &str| {
        Failure::from(format!(
            "ERR The ID specified in XSETID is smaller than {bound}"
        ))
    };
    if entries_added.is_some_and(|count| count < 0) {
        return Err("ERR entries_added must be positive".into());
    }
    if deleted_max.is_some_and(|id| last_id < id) {
        return Err(too_small("the provided max_deleted_entry_id"));
    }

    let mut stream = OpenStream::open(db, args[1])?;
    let old = stream.index().state();
    if !stream.exists {
        return Err(NO_SUCH_KEY);
    }
    if last_id < old.deleted_max {
        return Err(too_small("current max_deleted_entry_id"));
    }
    if stream
        .index()
        .between(last_id, EntryId::MAX)
        .next()
        .is_some()
    {
        return Err(too_small("the target stream top item"));
    }
    if entries_added.is_some_and(|count| count < signed(stream.index().len())) {
        return Err(
            "ERR The entries_added specified in XSETID is smaller than the target stream length"
                .into(),
        );
    }

    // New entries can reuse the ids above `last_id`, so no trimmed entry may remain there.
    while let Some(id) = stream.index().last_stored_after(last_id)
        && stream.remove(StreamPart::Entry(id))?
    {}

    out.ok();
    stream.set_state(StreamState {
        last_id,
        entries_added: entries_added.unwrap_or(old.entries_added),
        deleted_max: deleted_max
            .filter(|id| *id != EntryId::ZERO)
            .unwrap_or(old.deleted_max),
        trimmed_through: old.trimmed_through.min(last_id),
    })
}

/// The id argument of `XADD`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WantedId {
    Automatic,
    InMillisecond(u64),
    Exact(EntryId),
}

impl WantedId {
    fn parse(text: &[u8]) -> Result<Self, Failure> {
        match text {
            [b'*'] => Ok(Self::Automatic),
            [millis @ .., b'-', b'*'] => decimal(millis).map(Self::InMillisecond).ok_or(INVALID_ID),
            _ => parse_id(text).map(Self::Exact),
        }
    }

    /// Chooses an id above `last`, even if the clock has gone back.
    fn after(self, last: EntryId, now: i64) -> Result<EntryId, Failure> {
        let next = last
            .successor()
            .ok_or("ERR The stream has exhausted the last possible ID, unable to add more items")?;
        let id = match self {
            Self::Automatic => next.max(EntryId::new(now.max(0).unsigned_abs(), 0)),
            Self::InMillisecond(millis) if millis == next.millis => next,
            Self::InMillisecond(millis) => EntryId::new(millis, 0),
            Self::Exact(id) => id,
        };

        if id < next {
            return Err(
                "ERR The ID specified in XADD is equal or smaller than the target stream top item"
                    .into(),
            );
        }
        Ok(id)
    }
}
