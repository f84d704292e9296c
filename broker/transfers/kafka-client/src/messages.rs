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
use raftline_collections::CollectOrdered;
use raftline_kafka::api::Api;
use std::ops::{Range, RangeInclusive};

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

/// A request with its items and answers, whose types are erased so that the network code is compiled once.
pub(crate) trait Call: Send {
    /// Returns the request's API, name and versions.
    fn kind(&self) -> (Api, &'static str, RangeInclusive<i16>);

    /// Discards the answers of an earlier attempt, and returns the positions of each frame's items.
    fn start(&mut self, version: i16) -> Vec<Range<usize>>;

    fn encode(&self, chunk: Range<usize>, output: &mut Encoder);

    /// Reads and stores the answers of one frame.
    fn decode(&mut self, chunk: Range<usize>, input: &mut Decoder<'_>) -> Result<()>;
}

pub(crate) struct TypedCall<'a, R: Request> {
    request: &'a R,
    items: &'a [R::Item],
    pub(crate) answers: Vec<R::Answer>,
}

impl<'a, R: Request> TypedCall<'a, R> {
    pub(crate) fn new(request: &'a R, items: &'a [R::Item]) -> Self {
        Self {
            request,
            items,
            answers: Vec::new(),
        }
    }
}

impl<R: Request> Call for TypedCall<'_, R> {
    fn kind(&self) -> (Api, &'static str, RangeInclusive<i16>) {
        (R::API, R::NAME, R::VERSIONS)
    }

    fn start(&mut self, version: i16) -> Vec<Range<usize>> {
        self.answers.clear();
        chunks(self.items.len(), R::items_max(version))
    }

    fn encode(&self, chunk: Range<usize>, output: &mut Encoder) {
        R::encode(self.request, &self.items[chunk], output);
    }

    fn decode(&mut self, chunk: Range<usize>, input: &mut Decoder<'_>) -> Result<()> {
        let answers = R::decode(&self.items[chunk], input)?;
        self.answers.extend(answers);
        Ok(())
    }
}

fn chunks(count: usize, size: usize) -> Vec<Range<usize>> {
    (0..count)
        .step_by(size)
        .map(|start| start..count.min(start.saturating_add(size)))
        .collect()
}

/// Returns exactly one result for each requested key, even if the source omitted or invented some.
pub(crate) fn outcomes<'a, K: Clone + Ord + 'a, T>(
    keys: impl IntoIterator<Item = &'a K>,
    answers: Vec<(K, Result<T>)>,
) -> Outcomes<K, T> {
    let mut outcomes: Outcomes<K, T> = keys
        .into_iter()
        .map(|key| (key.clone(), Err(omitted())))
        .collect_map();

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
