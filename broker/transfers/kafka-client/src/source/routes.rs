//! Divides a request among the leaders of its partitions or the coordinators of its groups.

use super::pool::Pool;
use crate::error::ClientError;
use crate::limits::{ATTEMPTS_MAX, BROKERS_AT_ONCE, BROKERS_MAX, CALL_BYTES_MAX, RETRY_PAUSE};
use crate::messages::groups::FindCoordinator;
use crate::messages::{Request, TypedCall, outcomes};
use crate::types::{Outcomes, TopicPartition};
use crate::wire::{Budget, Result};
use futures_util::future::{BoxFuture, join_all};
use raftline_collections::CollectOrdered;
use raftline_kafka::error::ErrorCode;
use std::collections::{BTreeMap, HashMap};

/// A partition or a group's name, which one broker is responsible for.
pub(super) trait Owned: Clone + Ord + Send + Sync {
    /// Returns the address of the owner of each of the sorted `keys`.
    fn locate<'a>(
        pool: &'a Pool,
        keys: &'a [Self],
    ) -> BoxFuture<'a, Result<Outcomes<Self, String>>>;
}

/// Sends each item to its owner, and repeats the items whose owner has changed.
pub(super) async fn ask_owners<R, K, T>(
    pool: &Pool,
    request: &R,
    items: &[R::Item],
    key: fn(&R::Item) -> &K,
) -> Result<Outcomes<K, T>>
where
    R: Request<Answer = (K, Result<T>)>,
    K: Owned,
{
    let budget = Budget::new(CALL_BYTES_MAX);
    // The maps hold indices into `items`, so that all kinds of request share their code.
    let mut pending: BTreeMap<K, usize> = BTreeMap::new();
    for (index, item) in items.iter().enumerate() {
        pending.insert(key(item).clone(), index);
    }
    let mut results = Outcomes::new();

    for attempt in 0..ATTEMPTS_MAX {
        if pending.is_empty() {
            break;
        }
        if attempt > 0 {
            tokio::time::sleep(RETRY_PAUSE).await;
        }

        let keys: Vec<K> = pending.keys().cloned().collect();
        let mut by_owner: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (key, owner) in K::locate(pool, &keys).await? {
            match owner {
                Ok(address) => by_owner.entry(address).or_default().push(pending[&key]),
                Err(error) => _ = results.insert(key, Err(error)),
            }
        }
        if by_owner.len() > BROKERS_MAX {
            return Err(ClientError::malformed("it names too many coordinators"));
        }

        let mut shares: Vec<(String, Vec<R::Item>)> = Vec::new();
        for (address, indices) in by_owner {
            let share = indices.into_iter().map(|index| items[index].clone());
            shares.push((address, share.collect()));
        }

        let responses = ask_each(pool, request, &shares, &budget).await;
        for ((_, items), response) in shares.iter().zip(responses) {
            let keys = items.iter().map(key);
            match response {
                Ok(answers) => results.extend(outcomes(keys, answers)),
                Err(error) => results.extend(keys.map(|key| (key.clone(), Err(error.clone())))),
            }
        }

        pending
            .retain(|key, _| matches!(results.get(key), Some(Err(error)) if may_pass_soon(error)));
    }

    Ok(results)
}

/// Sends a request to every live broker, and concatenates the answers.
pub(super) async fn ask_all<R: Request<Item = ()>>(
    pool: &Pool,
    request: &R,
) -> Result<Vec<R::Answer>> {
    let budget = Budget::new(CALL_BYTES_MAX);
    let brokers = pool.metadata(Some(&[])).await?.brokers;
    let shares: Vec<_> = brokers
        .into_values()
        .map(|address| (address, vec![()]))
        .collect();

    let mut answers = Vec::new();
    for response in ask_each(pool, request, &shares, &budget).await {
        answers.extend(response?);
    }
    Ok(answers)
}

async fn ask_each<R: Request>(
    pool: &Pool,
    request: &R,
    shares: &[(String, Vec<R::Item>)],
    budget: &Budget,
) -> Vec<Result<Vec<R::Answer>>> {
    let mut responses = Vec::new();
    for wave in shares.chunks(BROKERS_AT_ONCE) {
        let mut calls = Vec::new();
        for (_, items) in wave {
            calls.push(TypedCall::new(request, items.as_slice()));
        }

        let mut running = Vec::new();
        for (index, call) in calls.iter_mut().enumerate() {
            running.push(pool.call_at(&wave[index].0, call, budget));
        }
        let results = join_all(running).await;

        for (result, call) in results.into_iter().zip(calls) {
            responses.push(result.map(|()| call.answers));
        }
    }

    responses
}

fn may_pass_soon(error: &ClientError) -> bool {
    error.is_retriable() && !matches!(error, ClientError::Timeout { .. })
}

impl Owned for String {
    fn locate<'a>(
        pool: &'a Pool,
        groups: &'a [Self],
    ) -> BoxFuture<'a, Result<Outcomes<Self, String>>> {
        Box::pin(async move {
            Ok(outcomes(
                groups,
                pool.ask_any(&FindCoordinator, groups).await?,
            ))
        })
    }
}

impl Owned for TopicPartition {
    fn locate<'a>(
        pool: &'a Pool,
        partitions: &'a [Self],
    ) -> BoxFuture<'a, Result<Outcomes<Self, String>>> {
        let mut names: Vec<_> = partitions
            .iter()
            .map(|partition| partition.topic.to_string())
            .collect();
        names.dedup();

        Box::pin(async move {
            let metadata = pool.metadata(Some(&names)).await?;
            let topics: HashMap<_, _> = metadata
                .topics
                .iter()
                .map(|topic| (topic.name.as_str(), topic))
                .collect();

            let leader = |partition: &Self| -> Result<String> {
                let topic = topics
                    .get(&*partition.topic)
                    .ok_or(ErrorCode::UnknownTopicOrPartition)?;
                if let Some(code) = topic.error {
                    return Err(code.into());
                }

                let found = topic
                    .partitions
                    .get(partition.index as usize)
                    .ok_or(ErrorCode::UnknownTopicOrPartition)?;
                let address = found
                    .leader
                    .and_then(|leader| metadata.brokers.get(&leader));
                Ok(address.ok_or(ErrorCode::LeaderNotAvailable)?.clone())
            };
            Ok(partitions
                .iter()
                .map(|partition| (partition.clone(), leader(partition)))
                .collect_map())
        })
    }
}
