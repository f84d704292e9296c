//! Checks that a sharded Redis table is linearizable, from its answers alone.
//!
//! Each hash tag has a version, which every write increments. An answer shows the version, and the tokens of the last
//! three writes. The history is linearizable if:
//!
//! - An answer's version is at least that of every answer that was sent before its request arrived.
//! - All answers agree on the token of each version, and a token has one version. A rejected write has none.
//! - All keys of the hash tag show the same last write, and an expired key does not return.

use std::collections::BTreeMap;

use raftline_proto::resp::reply::{RedisReply, decode_replies};
use raftline_shard::types::RequestId;
use raftline_tables::redis::{Outcome, RegionAnswer};
use raftline_tables::tables::TableError;

use super::{Check, Ledger};
use crate::facts::{Fact, RedisIntent};

#[derive(Debug, Default)]
pub(super) struct RedisSafety {
    /// Each pending request, with the latest state of its hash tag when it arrived.
    pending: BTreeMap<RequestId, (RedisIntent, TagState)>,
    latest: BTreeMap<u64, TagState>,
    /// The token of each hash tag's versions.
    tokens: BTreeMap<(u64, u64), u64>,
    /// The version of each token that was seen, or `None` if its write was rejected.
    versions: BTreeMap<u64, Option<u64>>,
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
            Fact::RedisAnswered {
                life,
                request,
                answer,
            } => {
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

        let [count, list, set, hash, renamed, expiring] = replies
            .last_chunk()
            .ok_or("too few replies")?
            .each_ref()
            .map(numbers);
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

        for (token, version) in list.into_iter().rev().zip((1..=version).rev()) {
            self.place(token, Some(version))?;
            if *self
                .tokens
                .entry((intent.hash_tag, version))
                .or_insert(token)
                != token
            {
                return Err("a lost write: two writes have the same version");
            }
        }

        let latest = self.latest.entry(intent.hash_tag).or_default();
        *latest = state.max(*latest);
        Ok(())
    }

    fn place(&mut self, token: u64, version: Option<u64>) -> Result<(), &'static str> {
        let is_consistent = *self.versions.entry(token).or_insert(version) == version;
        is_consistent
            .then_some(())
            .ok_or("a write took effect twice, or although it was rejected")
    }
}

/// Returns the numbers in a string or in an array of strings.
fn numbers(reply: &RedisReply) -> Vec<u64> {
    match reply {
        RedisReply::Bytes(text) => String::from_utf8_lossy(text).parse().into_iter().collect(),
        RedisReply::Array(items) => items.iter().flat_map(numbers).collect(),
        _ => Vec::new(),
    }
}
