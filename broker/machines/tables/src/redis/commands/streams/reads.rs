//! `XREAD` and `XREADGROUP`.

use super::handles::{OpenGroup, OpenStream};
use super::ids::parse_id;
use super::replies::{ENTRY_UNITS, no_key_or_group, take_ids, write_entries};
use crate::redis::commands::arguments::{SYNTAX, command_name, integer, is, shown};
use crate::redis::commands::{CommandCall, Done};
use crate::redis::database::Failure;
use crate::redis::limits::STREAM_DELIVERIES_MAX;
use crate::redis::stream_cells::{Delivery, EntryId};
use alloc::format;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;
use raftline_proto::resp::parse_integer;

/// The arguments of `XREAD` or `XREADGROUP`.
#[derive(Default)]
pub(in crate::redis) struct ReadArguments<'a> {
    /// The longest wait. Zero means no limit.
    pub block: Option<Duration>,
    pub group: Option<&'a [u8]>,
    pub keys: &'a [&'a [u8]],
    /// One for each key. These are the command's last arguments.
    pub ids: &'a [&'a [u8]],
    consumer: &'a [u8],
    count: Option<usize>,
    skips_pending_list: bool,
}

impl<'a> ReadArguments<'a> {
    pub fn parse(args: &'a [&'a [u8]]) -> Result<Self, Failure> {
        let has_group = is(args[0], "xreadgroup");
        let mut parsed = Self::default();
        let mut rest = &args[1..];
        let streams = loop {
            rest = match rest {
                [word, streams @ ..] if is(word, "streams") && !streams.is_empty() => {
                    break streams;
                }
                [word, value, after @ ..] if is(word, "block") => {
                    let millis = parse_integer(value)
                        .ok_or("ERR timeout is not an integer or out of range")?;
                    let millis = u64::try_from(millis).map_err(|_| "ERR timeout is negative")?;
                    parsed.block = Some(Duration::from_millis(millis));
                    after
                }
                [word, value, after @ ..] if is(word, "count") => {
                    parsed.count = usize::try_from(integer(value)?)
                        .ok()
                        .filter(|count| *count > 0);
                    after
                }
                [word, ..] if !has_group && (is(word, "group") || is(word, "noack")) => {
                    let option = shown(word).to_ascii_uppercase();
                    return Err(format!("ERR The {option} {GROUP_OPTION}").into());
                }
                [word, group, consumer, after @ ..] if is(word, "group") => {
                    parsed.group = Some(*group);
                    parsed.consumer = *consumer;
                    after
                }
                [word, after @ ..] if is(word, "noack") => {
                    parsed.skips_pending_list = true;
                    after
                }
                _ => return Err(SYNTAX),
            };
        };

        if streams.len() % 2 == 1 {
            let command = command_name(args);
            let symbol = if has_group { '>' } else { '$' };
            let advice = format!("for each stream key an ID or '{symbol}' must be specified.");
            return Err(format!("ERR Unbalanced '{command}' list of streams: {advice}").into());
        }
        if has_group && parsed.group.is_none() {
            return Err("ERR Missing GROUP option for XREADGROUP".into());
        }

        (parsed.keys, parsed.ids) = streams.split_at(streams.len() / 2);
        Ok(parsed)
    }

    /// Returns the most entries that a group delivers from each stream.
    fn deliveries_max(&self) -> usize {
        let share = STREAM_DELIVERIES_MAX.div_ceil(self.keys.len());
        self.count.map_or(share, |count| count.min(share))
    }
}

pub(super) fn find_keys(args: &[&[u8]]) -> [Range<usize>; 2] {
    let count = ReadArguments::parse(args).map_or(0, |parsed| parsed.keys.len());
    [args.len() - 2 * count..args.len() - count, 0..0]
}

pub(super) fn read(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let arguments = ReadArguments::parse(args)?;
    let mut found = Vec::new();
    for (&key, &id) in arguments.keys.iter().zip(arguments.ids) {
        let stream = OpenStream::open(db, key)?;
        let ids = match arguments.group {
            None => read_after(&stream, id, &arguments)?,
            Some(name) => {
                let missing = || no_key_or_group(key, name, " in XREADGROUP with GROUP option");
                let mut group = stream.into_group(name).ok_or_else(missing)?;
                let ids = match id {
                    b">" => deliver_new(&mut group, &arguments)?,
                    b"$" => return Err(LAST_ID_IN_GROUP.into()),
                    _ => deliver_again(&mut group, parse_id(id)?, &arguments)?,
                };
                group.note_contact(arguments.consumer, ids.len())?;
                ids
            }
        };

        let is_history = arguments.group.is_some() && id != b">";
        if is_history || !ids.is_empty() {
            found.push((key, ids));
        }
    }

    match found.len() {
        0 => out.null_array(),
        count if out.is_resp3() => out.map(count),
        count => out.array(count),
    }
    for (key, ids) in found {
        if !out.is_resp3() {
            out.array(2);
        }
        out.bulk(key);
        write_entries(&OpenStream::open(db, key)?, &ids, out)?;
    }
    Ok(())
}

fn read_after(
    stream: &OpenStream<'_>,
    id: &[u8],
    arguments: &ReadArguments<'_>,
) -> Result<Vec<EntryId>, Failure> {
    let after = match id {
        b"$" => return Ok(Vec::new()),
        b">" => return Err(NEW_WITHOUT_GROUP.into()),
        _ => parse_id(id)?,
    };
    take_ids(
        stream,
        stream.index().between(after, EntryId::MAX),
        arguments.count.unwrap_or(usize::MAX),
    )
}

/// Delivers the entries after the group's position.
fn deliver_new(
    group: &mut OpenGroup<'_>,
    arguments: &ReadArguments<'_>,
) -> Result<Vec<EntryId>, Failure> {
    let unread = group
        .stream
        .index()
        .between(group.state.last_delivered, EntryId::MAX);
    let ids = take_ids(&group.stream, unread, arguments.deliveries_max())?;
    let delivery = Delivery {
        at: group.stream.db.now,
        count: 1,
        consumer: arguments.consumer,
    };

    for &id in &ids {
        group.stream.index().advance(&mut group.state, id);
        if !arguments.skips_pending_list {
            group.deliver(id, delivery)?;
        }
    }

    if !ids.is_empty() {
        group.save()?;
    }
    Ok(ids)
}

/// Delivers the consumer's own pending entries after an id.
fn deliver_again(
    group: &mut OpenGroup<'_>,
    after: EntryId,
    arguments: &ReadArguments<'_>,
) -> Result<Vec<EntryId>, Failure> {
    let consumer = arguments.consumer;
    let ids: Vec<EntryId> = match (group.content().consumers.get(consumer), after.successor()) {
        (Some(owner), Some(first)) => owner
            .pending
            .range(first..)
            .take(arguments.deliveries_max())
            .copied()
            .collect(),
        _ => Vec::new(),
    };
    group.stream.db.work.spend(ids.len() * ENTRY_UNITS)?;

    let at = group.stream.db.now;
    for &id in &ids {
        if group.stream.index().entry(id).is_some() {
            let count = group
                .delivery(id)
                .map_or(1, |last| last.count.saturating_add(1));
            group.deliver(
                id,
                Delivery {
                    at,
                    count,
                    consumer,
                },
            )?;
        }
    }
    Ok(ids)
}

const GROUP_OPTION: &str = "option is only supported by XREADGROUP. You called XREAD instead.";

const LAST_ID_IN_GROUP: &str = "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the \
    history of this consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would just \
    return an empty result set.";

const NEW_WITHOUT_GROUP: &str = "ERR The > ID can be specified only when calling XREADGROUP using the GROUP \
    <group> <consumer> option.";
