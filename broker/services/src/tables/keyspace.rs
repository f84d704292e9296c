//! Executes the commands that concern all keys of a sharded table, by asking one region after another in slot order.
//! Such a command is atomic within each region, but not across them.

use super::Tables;
use super::pipeline::{Place, RedisTable, RegionFailure, RegionScope, ReplyMemory, Route};
use bytes::Bytes;
use raftline_proto::redis::Commands;
use raftline_proto::resp::parse_integer;
use raftline_proto::resp::reply::{Protocol, RedisReply, ReplyWriter, decode_replies};
use raftline_proto::resp::request::{encode_command, split_command};
use raftline_proto::resp::slots::SLOTS;
use raftline_tables::redis::limits::REPLY_BYTES_MAX;
use raftline_tables::redis::{first_position, slot_of_cursor, slots_message};
use rand::seq::IndexedRandom;
use std::sync::Arc;

impl Tables {
    /// Runs `DBSIZE`, `FLUSHALL`, `FLUSHDB`, `KEYS`, `RANDOMKEY` or `SCAN`. Returns the reply, or the text of an error.
    pub(super) async fn ask_all_regions(
        &self,
        table: &mut Arc<RedisTable>,
        (encoded, route, protocol): (&[u8], Route, Protocol),
        scope: RegionScope<'_>,
        memory: &ReplyMemory,
    ) -> Result<Bytes, String> {
        let mut arguments = Vec::new();
        split_command(encoded, &mut arguments);
        let name = arguments[0].to_ascii_lowercase();
        let cursor = |argument: &[u8]| str::from_utf8(argument).ok()?.parse::<u64>().ok();
        let cursor = (name == b"scan")
            .then(|| cursor(arguments[1]).ok_or("ERR invalid cursor"))
            .transpose()?;
        let mut slot = cursor.map_or(0, |cursor| slot_of_cursor(cursor).unwrap_or(SLOTS));
        let mut replies = Vec::new();
        let mut bytes = 0;
        let mut deadline = None;

        while slot < SLOTS {
            let region = table.map.owner(slot).clone();
            if scope(table.partition(region.partition)) {
                let start = cursor.map(|cursor| cursor.max(first_position(slot)).to_string());
                let steps = start.map_or_else(
                    || encoded.to_vec(),
                    |start| {
                        encode_command(
                            &[&[arguments[0], start.as_bytes()], &arguments[2..]].concat(),
                        )
                    },
                );

                let needs_leader = route.needs_leader;
                let slots = Some(slots_message(&region.slots));
                let commands = Commands {
                    steps: steps.into(),
                    is_resp3: false,
                    needs_leader,
                    slots,
                    ..Commands::default()
                };
                let reply = self
                    .ask_region(table, region.partition, commands, (memory, Place::First))
                    .await
                    .map_err(RegionFailure::text)?
                    .replies;

                if reply.is_empty() {
                    self.wait_for_owner(table, &mut deadline).await?;
                    continue;
                }

                bytes += reply.len();
                if cursor.is_some() || reply.starts_with(b"-") {
                    return Ok(reply);
                } else if bytes > REPLY_BYTES_MAX {
                    return Err("ERR the reply would exceed 64 MiB. Use SCAN instead".into());
                }

                replies.push(reply);
            }

            slot = region.slots.end;
        }

        let combined = if name == b"keys" {
            join_arrays(replies)
        } else {
            combine(&name, replies, protocol)
        };
        Ok(memory.hold(combined, memory.account.empty()))
    }
}

/// Joins encoded arrays. Decoding their items would take several times their memory.
fn join_arrays(mut arrays: Vec<Bytes>) -> Bytes {
    let mut count = 0;
    for array in &mut arrays {
        let header_bytes = array
            .iter()
            .position(|byte| *byte == b'\n')
            .map_or(0, |at| at + 1);
        let header = array.split_to(header_bytes);
        count += header
            .trim_ascii_end()
            .strip_prefix(b"*")
            .and_then(parse_integer)
            .unwrap_or(0);
    }

    arrays.insert(0, format!("*{count}\r\n").into());
    arrays.concat().into()
}

/// Builds one reply from the replies of all regions.
fn combine(name: &[u8], replies: Vec<Bytes>, protocol: Protocol) -> Bytes {
    let mut sum = 0;
    let mut keys = Vec::new();
    let mut out = ReplyWriter::new(protocol);
    for reply in replies
        .iter()
        .filter_map(|reply| decode_replies(reply))
        .flatten()
    {
        match reply {
            RedisReply::Integer(count) => sum += count,
            RedisReply::Bytes(key) => keys.push(key),
            _ => {}
        }
    }

    match name {
        b"dbsize" => out.integer(sum),
        b"randomkey" => out.optional(keys.choose(&mut rand::rng()).map(Vec::as_slice)),
        b"scan" => {
            out.array(2);
            out.bulk("0");
            out.array(0);
        }
        _ => out.ok(),
    }

    out.into_bytes().into()
}
