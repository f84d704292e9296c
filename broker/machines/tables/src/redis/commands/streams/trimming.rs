//! `XTRIM`, and the options that it shares with `XADD`.

use super::handles::OpenStream;
use super::ids::parse_id;
use super::replies::take_ids;
use crate::redis::commands::arguments::{SYNTAX, integer, is, magnitude};
use crate::redis::commands::{CommandCall, Done};
use crate::redis::database::Failure;
use crate::redis::limits::{STREAM_BLOCK_ENTRIES, TRIM_DELETIONS_MAX};
use crate::redis::stream_cells::{EntryId, StreamPart, StreamState};
use crate::redis::stream_index::StreamIndex;
use alloc::format;

/// The options that choose the oldest entries to remove.
#[derive(Default)]
pub(super) struct TrimOptions {
    threshold: Option<Threshold>,
    is_approximate: bool,
    limit: Option<usize>,
}

#[derive(Clone, Copy)]
enum Threshold {
    Length(usize),
    FirstId(EntryId),
}

pub(super) fn trim(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let mut options = TrimOptions::default();
    let mut rest = &args[2..];
    while !rest.is_empty() {
        rest = options.parse_next(rest)?.ok_or(SYNTAX)?;
    }
    options.check()?;

    let mut stream = OpenStream::open(db, args[1])?;
    let mut state = stream.index().state();
    let removed = options.apply(&mut stream, &mut state)?;
    if state != stream.index().state() {
        stream.set_state(state)?;
    }

    out.count(removed);
    Ok(())
}

impl TrimOptions {
    /// Parses one option, and returns the arguments after it. Returns `None` if they start with something else.
    pub fn parse_next<'a>(
        &mut self,
        arguments: &'a [&'a [u8]],
    ) -> Result<Option<&'a [&'a [u8]]>, Failure> {
        let [word, value, rest @ ..] = arguments else {
            return Ok(None);
        };

        if is(word, "limit") {
            self.limit = Some(not_negative(value, "LIMIT")?);
            return Ok(Some(rest));
        }
        if !is(word, "maxlen") && !is(word, "minid") {
            return Ok(None);
        }
        if self.threshold.is_some() {
            return Err(
                "ERR syntax error, MAXLEN and MINID options at the same time are not compatible"
                    .into(),
            );
        }

        self.is_approximate = is(value, "~");
        let has_operator = self.is_approximate || is(value, "=");
        let (value, rest) = rest
            .split_first()
            .filter(|_| has_operator)
            .unwrap_or((value, rest));
        self.threshold = Some(if is(word, "maxlen") {
            Threshold::Length(not_negative(value, "MAXLEN")?)
        } else {
            Threshold::FirstId(parse_id(value)?)
        });
        Ok(Some(rest))
    }

    /// Fails if the parsed options contradict each other.
    pub fn check(&self) -> Done {
        if self.limit.is_none() || self.is_approximate {
            return Ok(());
        }

        Err(Failure::fixed(match self.threshold {
            None => "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy",
            Some(_) => "ERR syntax error, LIMIT cannot be used without the special ~ option",
        }))
    }

    /// Removes entries, and returns their number. The caller must store `state`, which hides most of a large trim.
    pub fn apply(
        &self,
        stream: &mut OpenStream<'_>,
        state: &mut StreamState,
    ) -> Result<usize, Failure> {
        let excess = self.excess(stream.index());
        stream.db.work.spend(excess)?;

        let length = stream.index().len();
        let mut count = excess;
        if self.is_approximate && excess < length {
            let removed_earlier = magnitude(state.entries_added).saturating_sub(length);
            count = excess.saturating_sub((removed_earlier + excess) % STREAM_BLOCK_ENTRIES);
        }

        if count > TRIM_DELETIONS_MAX
            && let Some((id, _)) = stream.index().entries().nth(count - 1)
        {
            state.trimmed_through = id;
        }

        // Even a large trim deletes some entries now. Otherwise it could grow the table, and fail at the quota.
        let deleted = take_ids(
            stream,
            stream.index().entries(),
            count.min(TRIM_DELETIONS_MAX),
        )?;
        for id in deleted {
            stream.remove(StreamPart::Entry(id))?;
        }
        Ok(count)
    }

    /// Counts the entries beyond the threshold, up to the limit.
    fn excess(&self, index: &StreamIndex) -> usize {
        let limit = match self.limit {
            None if self.is_approximate => 100 * STREAM_BLOCK_ENTRIES,
            None | Some(0) => usize::MAX,
            Some(limit) => limit,
        };

        match self.threshold {
            None => 0,
            Some(Threshold::Length(length)) => index.len().saturating_sub(length).min(limit),
            Some(Threshold::FirstId(first)) => index
                .entries()
                .take(limit)
                .take_while(|(id, _)| *id < first)
                .count(),
        }
    }
}

fn not_negative(value: &[u8], option: &str) -> Result<usize, Failure> {
    usize::try_from(integer(value)?)
        .map_err(|_| format!("ERR The {option} argument must be >= 0.").into())
}
