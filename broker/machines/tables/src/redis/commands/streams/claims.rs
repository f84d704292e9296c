//! The commands that acknowledge pending entries, or hand them to another consumer.

use super::handles::{OpenGroup, OpenStream};
use super::ids::{parse_bound, parse_id, parse_ids};
use super::replies::{ENTRY_UNITS, write_entries, write_ids};
use crate::redis::commands::arguments::{End, SYNTAX, command_name, is, magnitude, shown};
use crate::redis::commands::{CommandCall, Done};
use crate::redis::database::Failure;
use crate::redis::limits::STREAM_DELIVERIES_MAX;
use crate::redis::stream_cells::{Delivery, EntryId};
use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;
use raftline_proto::resp::parse_integer;
use raftline_proto::resp::reply::ReplyWriter;

pub(super) fn acknowledge(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let mut count = 0;
    if let Some(mut group) = OpenStream::open(db, args[1])?.into_group(args[2]) {
        group.stream.db.work.spend(args.len() * ENTRY_UNITS)?;
        for id in parse_ids(&args[3..])? {
            count += usize::from(group.acknowledge(id)?);
        }
    }

    out.count(count);
    Ok(())
}

/// Implements `XCLAIM`.
pub(super) fn claim_listed(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let now = db.now;
    let mut group = OpenGroup::open(db, args[1], args[2])?;
    let mut claim = Claim::new(args, now)?;
    let ids: Vec<EntryId> = args[5..].iter().map_while(|id| parse_id(id).ok()).collect();

    let mut last_delivered = EntryId::ZERO;
    let mut words = args[5 + ids.len()..].iter().copied();
    while let Some(word) = words.next() {
        let option = shown(word).to_ascii_uppercase();
        let unknown = || format!("ERR Unrecognized XCLAIM option '{}'", shown(word));
        let invalid = || format!("ERR Invalid {option} option argument for XCLAIM");
        let number = |text: &[u8]| parse_integer(text).ok_or_else(invalid);
        let mut value = || words.next().ok_or_else(unknown);

        match option.as_str() {
            "FORCE" => claim.is_forced = true,
            "JUSTID" => claim.omits_fields = true,
            "IDLE" => claim.at = now.saturating_sub(number(value()?)?),
            "TIME" => claim.at = number(value()?)?,
            "RETRYCOUNT" => claim.count = Some(number(value()?)?).filter(|count| *count >= 0),
            "LASTID" => last_delivered = parse_id(value()?)?,
            _ => return Err(unknown().into()),
        }
    }

    if !(0..=now).contains(&claim.at) {
        claim.at = now;
    }
    if last_delivered > group.state.last_delivered {
        group.state.last_delivered = last_delivered;
        group.save()?;
    }

    for id in ids {
        claim.attempt(&mut group, id)?;
    }
    claim.finish(&mut group, out)
}

/// Implements `XAUTOCLAIM`.
pub(super) fn claim_idle(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let mut claim = Claim::new(args, db.now)?;
    let start = parse_bound(args[5], End::Low)?;
    let mut count = 100;
    let mut words = args[6..].iter();
    while let Some(word) = words.next() {
        if is(word, "justid") {
            claim.omits_fields = true;
        } else {
            let value = words.next().filter(|_| is(word, "count")).ok_or(SYNTAX)?;
            let wanted = parse_integer(value).filter(|count| (1..=COUNT_MAX).contains(count));
            count = magnitude(wanted.ok_or("ERR COUNT must be > 0")?).min(STREAM_DELIVERIES_MAX);
        }
    }

    let mut group = OpenGroup::open(db, args[1], args[2])?;
    let mut cursor = next_pending(&group, start);
    for _ in 0..count * ATTEMPTS_PER_ENTRY {
        let is_full = claim.claimed.len() + claim.deleted.len() == count;
        let Some(id) = cursor.filter(|_| !is_full) else {
            break;
        };
        claim.attempt(&mut group, id)?;
        cursor = id.successor().and_then(|next| next_pending(&group, next));
    }

    out.array(3);
    out.bulk(cursor.unwrap_or(EntryId::ZERO).to_string());
    claim.finish(&mut group, out)?;
    write_ids(&claim.deleted, out);
    Ok(())
}

/// The options and the results of one claiming command.
#[derive(Default)]
struct Claim<'a> {
    consumer: &'a [u8],
    idle_min: i64,
    /// The delivery time to record.
    at: i64,
    /// The delivery count to record, if the client has chosen one.
    count: Option<i64>,
    is_forced: bool,
    omits_fields: bool,
    claimed: Vec<EntryId>,
    /// The pending entries that were dropped, because the stream no longer has them.
    deleted: Vec<EntryId>,
}

impl<'a> Claim<'a> {
    fn new(args: &[&'a [u8]], now: i64) -> Result<Self, Failure> {
        let idle_min = parse_integer(args[4]).ok_or_else(|| {
            let command = command_name(args).to_ascii_uppercase();
            format!("ERR Invalid min-idle-time argument for {command}")
        })?;
        Ok(Self {
            consumer: args[3],
            idle_min,
            at: now,
            ..Self::default()
        })
    }

    fn attempt(&mut self, group: &mut OpenGroup<'_>, id: EntryId) -> Done {
        group.stream.db.work.spend(ENTRY_UNITS)?;
        if group.stream.index().entry(id).is_none() {
            if group.acknowledge(id)? {
                self.deleted.push(id);
            }
            return Ok(());
        }

        let earlier: i64 = match group.delivery(id) {
            Some(last) if last.idle(group.stream.db.now) >= self.idle_min => last.count,
            None if self.is_forced => 1,
            _ => return Ok(()),
        };
        let count = self
            .count
            .unwrap_or(earlier.saturating_add(i64::from(!self.omits_fields)));

        self.claimed.push(id);
        group.deliver(
            id,
            Delivery {
                at: self.at,
                count,
                consumer: self.consumer,
            },
        )
    }

    /// Notes the consumer's contact, and writes the claimed entries.
    fn finish(&self, group: &mut OpenGroup<'_>, out: &mut ReplyWriter) -> Done {
        group.note_contact(self.consumer, self.claimed.len())?;
        if self.omits_fields {
            write_ids(&self.claimed, out);
            return Ok(());
        }
        write_entries(&group.stream, &self.claimed, out)
    }
}

fn next_pending(group: &OpenGroup<'_>, from: EntryId) -> Option<EntryId> {
    group
        .content()
        .pending
        .range(from..)
        .next()
        .map(|(id, _)| *id)
}

/// `XAUTOCLAIM` examines this many pending entries for each one that it may return.
const ATTEMPTS_PER_ENTRY: usize = 10;

/// The highest `COUNT` that Redis accepts.
const COUNT_MAX: i64 = i64::MAX / 16;
