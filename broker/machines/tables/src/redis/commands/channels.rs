//! `PUBLISH`, `SPUBLISH` and `PUBSUB`. All channels of a table belong to its partition 0.

use super::Access::{Read, Write};
use super::arguments::shown;
use super::glob::matches_within;
use super::{CommandSpec, Done, KeySpec, RegionCall, region_command};
use crate::redis::database::Failure;
use crate::redis::feeds::{SubscriberCounts, publication_bytes};
use crate::redis::limits::PUBLISHED_BYTES_MAX;
use crate::redis::{CHANNELS_PARTITION, Region};
use crate::tables::work::{WorkExceeded, WorkMeter};
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::vec::Vec;
use bytes::Bytes;
use raftline_proto::redis::SubscriptionKind::{Channel, Pattern, ShardChannel};
use raftline_proto::redis::{Publication, SubscriptionKind};
use raftline_proto::resp::request::encode_command;

pub(super) const COMMANDS: &[CommandSpec] = &[
    region_command("publish", 3, Write, KeySpec::None, |call| {
        publish(call, Channel)
    }),
    region_command("pubsub", -2, Read, KeySpec::None, inspect),
    region_command("spublish", 3, Write, KeySpec::None, |call| {
        publish(call, ShardChannel)
    }),
];

/// The messages that steps have published.
#[derive(Debug, Default)]
pub(in crate::redis) struct Publications {
    /// Each message with the id of its feed.
    pub for_feeds: Vec<(u64, Publication)>,
    /// The encoded commands, in a region that does not have the channels.
    pub relayed: Vec<u8>,
    pub bytes: usize,
}

impl Publications {
    pub fn append(&mut self, later: Self) {
        self.for_feeds.extend(later.for_feeds);
        self.relayed.extend(later.relayed);
        self.bytes += later.bytes;
    }
}

/// Counts one feed's subscribers of a message, and adds their patterns to the message.
pub(in crate::redis) fn count_receivers(
    subscribers: &[SubscriberCounts; 3],
    message: &mut Publication,
    work: &WorkMeter,
) -> Result<usize, WorkExceeded> {
    let kind = message.kind();
    let mut count = subscribers[kind as usize]
        .get(&message.channel)
        .copied()
        .unwrap_or(0);

    if kind == Channel {
        for (pattern, of_pattern) in &subscribers[Pattern as usize] {
            if matches_within(pattern, &message.channel, work)? {
                message.patterns.push(pattern.clone());
                count += of_pattern;
            }
        }
    }

    Ok(count)
}

fn publish(
    RegionCall {
        region, args, out, ..
    }: RegionCall<'_>,
    kind: SubscriptionKind,
) -> Done {
    let mut receivers = 0;

    if region.partition == CHANNELS_PARTITION {
        receivers = address(region, kind, args[1], args[2])?;
    } else {
        let published = &mut region.step_publications;
        published.relayed.extend(encode_command(args));
        published.bytes = published.relayed.len();
    }

    if region.step_publications.bytes > PUBLISHED_BYTES_MAX {
        let text = "ERR nothing was changed or published, because one script or transaction may publish \
                    at most 10 MiB. Publish fewer messages at a time";
        return Err(Failure::Limit(text.into()));
    }

    out.count(receivers);
    Ok(())
}

/// Prepares a message for each feed that has subscribers for it, and returns their number.
fn address(
    region: &mut Region,
    kind: SubscriptionKind,
    channel: &[u8],
    payload: &[u8],
) -> Result<usize, Failure> {
    let message = Publication {
        kind: kind.into(),
        channel: Bytes::copy_from_slice(channel),
        payload: Bytes::copy_from_slice(payload),
        patterns: Vec::new(),
    };
    region.db.work.add_bytes(publication_bytes(&message));

    let mut receivers = 0;
    let mut bytes = 0;

    for (feed, subscribers) in region.feeds.subscribers() {
        let mut publication = message.clone();
        let count = count_receivers(subscribers, &mut publication, &region.db.work)?;

        if count > 0 {
            receivers += count;
            bytes = bytes.max(publication_bytes(&publication));
            region.step_publications.for_feeds.push((feed, publication));
        }
    }

    region.step_publications.bytes += bytes;
    Ok(receivers)
}

fn inspect(
    RegionCall {
        region, args, out, ..
    }: RegionCall<'_>,
) -> Done {
    let subcommand = shown(args[1]).to_ascii_lowercase();
    let kind = if subcommand.starts_with("shard") {
        ShardChannel
    } else {
        Channel
    };

    match (&*subcommand, &args[2..]) {
        ("channels" | "shardchannels", []) => out.strings(names(region, kind, b"*")?.into_iter()),
        ("channels" | "shardchannels", [pattern]) => {
            out.strings(names(region, kind, pattern)?.into_iter())
        }
        ("numpat", []) => out.count(names(region, Pattern, b"*")?.len()),
        ("numsub" | "shardnumsub", channels) => {
            out.array(channels.len() * 2);

            for channel in channels {
                let counts = region
                    .feeds
                    .subscribers_of(kind)
                    .filter_map(|counts| counts.get(*channel));
                out.bulk(channel);
                out.count(counts.sum());
            }
        }
        _ => {
            let text = format!(
                "ERR unknown subcommand or wrong number of arguments for '{subcommand}'. PUBSUB has \
                 CHANNELS, NUMPAT, NUMSUB, SHARDCHANNELS and SHARDNUMSUB"
            );
            return Err(text.into());
        }
    }

    Ok(())
}

/// Returns the subscribed names that match a pattern.
fn names<'a>(
    region: &'a Region,
    kind: SubscriptionKind,
    pattern: &[u8],
) -> Result<BTreeSet<&'a Bytes>, Failure> {
    let mut found = BTreeSet::new();

    for (name, _) in region.feeds.subscribers_of(kind).flatten() {
        if matches_within(pattern, name, &region.db.work)? {
            found.insert(name);
        }
    }

    Ok(found)
}
