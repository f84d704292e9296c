//! The requests other than Fetch. Each one's versions end with the last that adds something which links need.

pub(crate) mod access;
pub(crate) mod configs;
pub(crate) mod groups;
pub(crate) mod handshake;
pub(crate) mod partitions;

use crate::error::ClientError;
use crate::limits::REQUEST_PARTITIONS_MAX;
use crate::types::Outcomes;
use crate::wire::{Decoder, Encoder, Result};
use raftline_kafka::api::Api;
use std::ops::RangeInclusive;

/// A request about a list of items, such as partitions. A request without such a list has the single item `()`.
pub(crate) trait Request: Sync {
    type Item: Clone + Send + Sync;
    type Answer: Send;

    const API: Api;
    const NAME: &'static str;
    const VERSIONS: RangeInclusive<i16>;

    /// Returns the most items in one frame.
    fn items_max(_version: i16) -> usize {
        REQUEST_PARTITIONS_MAX
    }

    /// Writes the body for at least one item.
    fn encode(&self, items: &[Self::Item], output: &mut Encoder);

    fn decode(items: &[Self::Item], input: &mut Decoder<'_>) -> Result<Vec<Self::Answer>>;
}

/// Returns exactly one result for each requested key, even if the source omitted or invented some.
pub(crate) fn outcomes<'a, K: Clone + Ord + 'a, T>(
    keys: impl IntoIterator<Item = &'a K>,
    answers: Vec<(K, Result<T>)>,
) -> Outcomes<K, T> {
    let mut outcomes: Outcomes<K, T> = keys
        .into_iter()
        .map(|key| (key.clone(), Err(omitted())))
        .collect();

    for (key, answer) in answers {
        if let Some(outcome) = outcomes.get_mut(&key) {
            *outcome = answer;
        }
    }
    outcomes
}

/// Returns the answer to a request about one item.
pub(crate) fn single<T>(mut answers: Vec<T>) -> Result<T> {
    answers.pop().ok_or_else(omitted)
}

fn omitted() -> ClientError {
    ClientError::malformed("a requested partition, topic or group is missing")
}
