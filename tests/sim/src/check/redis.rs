//! Checks that a sharded Redis table is linearizable, from its answers alone.
//!
//! Each hash tag has a version, which every write increments. An answer shows the version, and the tokens of the last
//! three writes. The history is linearizable if:
//!
//! - An answer's version is at least that of every answer that was sent before its request arrived.
//! - All answers agree on the token of each version, and a token has one version. A rejected write has none.
//! - All keys of the hash tag show the same last write, and an expired key does not return.
//!
//! Each write also publishes its version and token. A delivered message counts as an answer, so its write must have
//! committed. A feed must deliver the versions of a hash tag without a gap or a repetition.

use std::collections::BTreeMap;

use raftline_proto::redis::FeedEvents;
use raftline_proto::redis::feed_event::Event;
use raftline_proto::resp::reply::{RedisReply, decode_replies};
use raftline_shard::types::RequestId;
use raftline_tables::redis::{Outcome, RegionAnswer};
use raftline_tables::tables::TableError;

use super::{Check, Ledger};
use crate::facts::{Fact, RedisFamily, RedisIntent};

#[derive(Debug, Default)]
pub(super) struct RedisSafety {
    /// Each pending request, with the latest state of its hash tag when it arrived.
    pending: BTreeMap<RequestId, (RedisIntent, TagState)>,
    latest: BTreeMap<u64, TagState>,
    /// The token of each hash tag's versions.
    tokens: BTreeMap<(u64, u64), u64>,
    /// The version of each token that was seen, or `None` if its write was rejected.
    versions: BTreeMap<u64, Option<u64>>,
    /// Each pending poll, with the number of the first event that it asks for.
    polls: BTreeMap<RequestId, u64>,
    /// The events by feed and number. A repeated poll must return the same ones.
    events: BTreeMap<(u64, u64), Option<Event>>,
    /// The last delivered version, by feed and hash tag.
    delivered: BTreeMap<(u64, u64), u64>,
}

/// A version, and whether its expiring key has expired.
type TagState = (u64, bool);

impl Check for RedisSafety {
    fn name(&self) -> &'static str {
        "Redis tables are linearizable"
    }

    fn observe(&mut self, fact: &Fact<'_>, _: &Ledger) -> Result<(), String> {
        match fact {
            Fact::RedisAsked { request, intent } => {
                self.pending.insert(
                    *request,
                    (
                        *intent,
                        self.latest
                            .get(&intent.hash_tag)
                            .copied()
                            .unwrap_or_default(),
                    ),
                );

                Ok(())
            }
            Fact::RedisPolled { request, received } => {
                self.polls.insert(*request, *received);
                Ok(())
            }
            Fact::RedisAnswered {
                life,
                request,
                answer,
            } => {
                if let Some(first) = self.polls.remove(request)
                    && let Ok(Outcome::Events(events)) = answer
                {
                    return self
                        .check_events(first, events)
                        .map_err(|why| format!("{why}: {life} sent {events:?}"));
                }

                let Some((intent, floor)) = self.pending.remove(request) else {
                    return Ok(());
                };
                self.check(intent, floor, answer)
                    .map_err(|why| format!("{why}: {life} answered {intent:?} with {answer:?}"))
            }
            _ => Ok(()),
        }
    }
}

impl RedisSafety {
    fn check(
        &mut self,
        intent: RedisIntent,
        floor: TagState,
        answer: &RegionAnswer,
    ) -> Result<(), &'static str> {
        let encoded = match answer {
            Err(TableError::OutcomeUnknown) => return Ok(()),
            Ok(Outcome::Replies(replies)) if !replies.replies.is_empty() => &replies.replies,
            _ => return intent.token.map_or(Ok(()), |token| self.place(token, None)),
        };
        let Some([RedisReply::Array(replies)]) =
            decode_replies(encoded).and_then(|it| <[_; 1]>::try_from(it).ok())
        else {
            return Err("a transaction failed");
        };

        let (changes, reads) = replies.split_last_chunk::<9>().ok_or("too few replies")?;
        let [of_family @ .., count, list, set, hash, renamed, expiring] =
            reads.each_ref().map(numbers);
        let version = count.first().copied().unwrap_or(0);
        let last = Vec::from_iter(list.last().copied());
        let state = (version, expiring.is_empty());
        if state < floor {
            return Err("a stale read or a lost write: an earlier answer showed a later state");
        }

        let is_whole = list.len() as u64 == version.min(3)
            && [set, hash, renamed].iter().all(|it| *it == last);
        if !is_whole
            || !(expiring.is_empty() || expiring == last)
            || intent.token.is_some_and(|own| last != [own])
        {
            return Err("the keys of one transaction disagree");
        }

        if of_family != family_reads(intent.family(), version, &list) {
            return Err("a stream, a queue or a derived key disagrees with the other keys");
        }
        if intent.token.is_some() && changes.last().map(numbers) != Some(last) {
            return Err("a write did not get back exactly its own item");
        }

        for (token, version) in list.into_iter().rev().zip((1..=version).rev()) {
            self.note_write(intent.hash_tag, token, version)?;
        }

        let latest = self.latest.entry(intent.hash_tag).or_default();
        *latest = state.max(*latest);
        Ok(())
    }

    fn check_events(&mut self, first: u64, answer: &FeedEvents) -> Result<(), &'static str> {
        for (item, number) in answer.events.iter().zip(first..) {
            let earlier = self
                .events
                .insert((answer.feed, number), item.event.clone());

            match (earlier, &item.event) {
                (Some(earlier), event) if earlier != *event => {
                    return Err("a repeated poll returned another event");
                }
                (None, Some(Event::Publication(message))) => {
                    self.check_message(answer.feed, &message.payload)?
                }
                _ => {}
            }
        }

        Ok(())
    }

    fn check_message(&mut self, feed: u64, payload: &[u8]) -> Result<(), &'static str> {
        let text = String::from_utf8_lossy(payload);
        let fields: Vec<u64> = text
            .split(' ')
            .filter_map(|field| field.parse().ok())
            .collect();
        let [hash_tag, token, version] = fields[..] else {
            return Err("a message is malformed");
        };

        let previous = self.delivered.insert((feed, hash_tag), version);
        if previous.is_some_and(|previous| previous + 1 != version) {
            return Err("a message was lost, repeated or reordered");
        }

        let latest = self.latest.entry(hash_tag).or_default();
        *latest = (version, false).max(*latest);
        self.note_write(hash_tag, token, version)
    }

    fn note_write(&mut self, hash_tag: u64, token: u64, version: u64) -> Result<(), &'static str> {
        self.place(token, Some(version))?;

        if *self.tokens.entry((hash_tag, version)).or_insert(token) != token {
            return Err("a lost write: two writes have the same version");
        }

        Ok(())
    }

    fn place(&mut self, token: u64, version: Option<u64>) -> Result<(), &'static str> {
        let is_consistent = *self.versions.entry(token).or_insert(version) == version;
        is_consistent
            .then_some(())
            .ok_or("a write took effect twice, or although it was rejected")
    }
}

/// Returns the numbers that a family's three reads must show, given the tokens of the last three writes.
fn family_reads(family: RedisFamily, version: u64, tokens: &[u64]) -> [Vec<u64>; 3] {
    let last = |count: usize| tokens[tokens.len().saturating_sub(count)..].to_vec();
    let entries = version.min(2);

    match family {
        RedisFamily::Streams if version == 0 => [vec![], vec![], vec![0]],
        // `XPENDING` counts for the group, and for its only consumer.
        RedisFamily::Streams => [last(2), vec![entries; 2], vec![entries]],
        RedisFamily::Pops => [last(2), last(1), vec![0]],
        RedisFamily::Extras => {
            let mut sorted = tokens.to_vec();
            sorted.sort_unstable();
            [sorted, vec![version], vec![version.min(1)]]
        }
    }
}

/// Returns the integers and numeric strings in a reply.
fn numbers(reply: &RedisReply) -> Vec<u64> {
    match reply {
        RedisReply::Bytes(text) => String::from_utf8_lossy(text).parse().into_iter().collect(),
        RedisReply::Integer(number) => vec![number.cast_unsigned()],
        RedisReply::Array(items) => items.iter().flat_map(numbers).collect(),
        _ => Vec::new(),
    }
}
