//! Writes a Redis key to a file, as the commands that create it.

use super::file::FrameWriter;
use crate::support::failure::{Code, failure};
use crate::tables::table::selection::key_text;
use anyhow::ensure;
use raftline_collections::Order;
use raftline_proto::resp::request::{COMMAND_BYTES_MAX, encode_command};
use raftline_tables::redis::dump::{GroupDump, KeyDump, StreamDump, StreamId, ValueDump};
use raftline_tables::redis::limits::STRING_BYTES_MAX;
use raftline_tables::tables::limits::ENTRY_OVERHEAD_BYTES;

/// The logged size at which a collection continues in another command.
const COMMAND_COST: u64 = 256 << 10;
/// The size of the parts of a string. The largest string does not fit into one command.
const STRING_PART_BYTES: usize = STRING_BYTES_MAX / 2;

pub(super) fn save_key(frames: &mut FrameWriter<'_>, key: &KeyDump) -> anyhow::Result<()> {
    let mut writer = KeyWriter { frames, key };
    match &key.value {
        ValueDump::String(value) => writer.string(value)?,
        ValueDump::Hash(pairs) => writer.elements("HSET", pairs, 2)?,
        ValueDump::Set(members) => writer.elements("SADD", members, 1)?,
        ValueDump::SortedSet(pairs) => writer.elements("ZADD", pairs, 2)?,
        ValueDump::List(items) => writer.elements("RPUSH", items, 1)?,
        ValueDump::Stream(stream) => writer.stream(stream)?,
    }

    if let Some(at) = key.expires_at {
        writer.command("PEXPIREAT", &[], &at.to_string())?;
    }
    Ok(())
}

struct KeyWriter<'a, 'f> {
    frames: &'a mut FrameWriter<'f>,
    key: &'a KeyDump,
}

impl KeyWriter<'_, '_> {
    fn string(&mut self, value: &[u8]) -> anyhow::Result<()> {
        ensure!(value.len() <= STRING_BYTES_MAX, self.too_large());

        let (first, rest) = value.split_at(value.len().min(STRING_PART_BYTES));
        self.command("SET", &[first], "")?;
        if !rest.is_empty() {
            self.command("APPEND", &[rest], "")?;
        }
        Ok(())
    }

    /// Writes a collection whose elements have `width` strings each.
    fn elements(&mut self, name: &str, strings: &[Vec<u8>], width: usize) -> anyhow::Result<()> {
        let mut arguments: Vec<&[u8]> = Vec::new();
        let mut total = 0;
        for element in strings.chunks(width) {
            let bytes: usize = element.iter().map(Vec::len).sum();
            let cost = (bytes + self.key.name.len()) as u64 + ENTRY_OVERHEAD_BYTES;
            if total > 0 && total + cost > COMMAND_COST {
                self.command(name, &arguments, "")?;
                arguments.clear();
                total = 0;
            }

            arguments.extend(element.iter().map(Vec::as_slice));
            total += cost;
        }

        if total > 0 {
            self.command(name, &arguments, "")?;
        }
        Ok(())
    }

    /// Writes a stream. Only an existing entry can become pending, so a deleted one gets a temporary placeholder.
    fn stream(&mut self, stream: &StreamDump) -> anyhow::Result<()> {
        let pending = stream.groups.iter().flat_map(|group| &group.pending);
        let mut ids: Vec<StreamId> = pending.map(|delivery| delivery.id).collect();
        ids.extend(stream.entries.keys().copied());
        ids.order();
        ids.dedup();

        if ids.is_empty() {
            self.command("XGROUP CREATE", &[], "placeholder 0 MKSTREAM")?;
            self.command("XGROUP DESTROY", &[], "placeholder")?;
        }

        let placeholder = vec![Vec::new(); 2];
        for id in &ids {
            let fields = stream.entries.get(id).unwrap_or(&placeholder);
            let id = id_text(*id);
            let mut arguments = vec![id.as_bytes()];
            arguments.extend(fields.iter().map(Vec::as_slice));
            self.command("XADD", &arguments, "")?;
        }
        for group in &stream.groups {
            self.group(group)?;
        }

        // The placeholders before the first entry are trimmed, because XDEL would raise the highest deleted id.
        let is_placeholder = |id: &&StreamId| !stream.entries.contains_key(*id);
        for id in ids.iter().skip_while(is_placeholder).filter(is_placeholder) {
            self.command("XDEL", &[], &id_text(*id))?;
        }
        self.command("XTRIM", &[], &format!("MAXLEN {}", stream.entries.len()))?;

        let counters = format!(
            "{} ENTRIESADDED {} MAXDELETEDID {}",
            id_text(stream.last_id),
            stream.entries_added,
            id_text(stream.deleted_max)
        );
        self.command("XSETID", &[], &counters)
    }

    fn group(&mut self, group: &GroupDump) -> anyhow::Result<()> {
        let name = group.name.as_slice();
        let position = format!(
            "{} ENTRIESREAD {}",
            id_text(group.last_delivered),
            group.entries_read.unwrap_or(-1)
        );
        self.command("XGROUP CREATE", &[name], &position)?;

        for consumer in &group.consumers {
            self.command("XGROUP CREATECONSUMER", &[name, consumer], "")?;
        }
        for pending in &group.pending {
            let claim = format!(
                "0 {} TIME {} RETRYCOUNT {} FORCE JUSTID",
                id_text(pending.id),
                pending.delivered_at,
                pending.deliveries
            );
            self.command("XCLAIM", &[name, &pending.consumer], &claim)?;
        }

        Ok(())
    }

    /// Writes the command that consists of the words of `name`, the key, `arguments`, and the words of `options`.
    fn command(&mut self, name: &str, arguments: &[&[u8]], options: &str) -> anyhow::Result<()> {
        let mut words: Vec<&[u8]> = name.split(' ').map(str::as_bytes).collect();
        words.push(&self.key.name);
        words.extend_from_slice(arguments);
        words.extend(options.split_whitespace().map(str::as_bytes));

        let mut frame = encode_command(&words);
        ensure!(frame.len() <= COMMAND_BYTES_MAX, self.too_large());
        frame.insert(0, self.key.database);
        self.frames.push(&frame)
    }

    fn too_large(&self) -> anyhow::Error {
        failure!(
            Code::InvalidInput,
            "key `{}` has a string or element above the limit of 8 MiB. Delete or shrink it in the source",
            key_text(&self.key.name)
        )
    }
}

fn id_text((millis, sequence): StreamId) -> String {
    format!("{millis}-{sequence}")
}
