//! Chooses the broker for a table's requests. Any broker can answer, but the table's leader need not forward them.
//!
//! Tables stay out of the client's shared metadata cache. A producer that creates missing topics would otherwise create
//! an ordinary topic under the name of a missing table.

use super::Table;
use crate::clock;
use crate::limits::{
    SILENCE_MAX, TABLE_FAILURE_MEMORY, TABLE_FALLBACK_CACHE_TIME, TABLE_LEADER_CACHE_TIME,
};
use crate::task::in_own_task;
use parking_lot::Mutex;
use raftline_proto::api;
use std::collections::HashMap;
use tokio::time::Instant;

/// The choice of broker that all clones of a table handle share.
#[derive(Debug, Default)]
pub(super) struct Route {
    /// The address in use, and the time at which to choose again.
    chosen: Mutex<Option<(String, Instant)>>,
    /// The time of the latest failure at each address that failed recently.
    failures: Mutex<HashMap<String, Instant>>,
    /// Held during a lookup, so that concurrent requests share its result.
    lookup: tokio::sync::Mutex<()>,
}

impl Route {
    /// Makes the next request prefer another broker to the one at `address`.
    pub(super) fn note_failure(&self, address: &str) {
        self.failures
            .lock()
            .insert(address.to_owned(), clock::monotonic());
        self.chosen.lock().take_if(|(chosen, _)| chosen == address);
    }

    fn cached(&self) -> Option<String> {
        let chosen = self.chosen.lock();
        chosen
            .as_ref()
            .filter(|(_, until)| clock::monotonic() < *until)
            .map(|(address, _)| address.clone())
    }

    /// Picks the leader, or else another broker, and passes over brokers that are down or have failed recently.
    fn choose(&self, metadata: &api::MetadataReply, known: Vec<String>) -> String {
        let now = clock::monotonic();
        let leader = metadata
            .topics
            .first()
            .and_then(|topic| topic.partitions.first()?.leader_node);
        let leader = metadata
            .brokers
            .iter()
            .find(|broker| Some(broker.node) == leader);
        let leader = leader.map(|broker| broker.grpc_address.clone());
        let is_down = |address: &String| {
            metadata
                .brokers
                .iter()
                .any(|broker| !broker.alive && broker.grpc_address == *address)
        };

        let mut failures = self.failures.lock();
        failures.retain(|_, failed| now < *failed + TABLE_FAILURE_MEMORY);
        let listed = metadata
            .brokers
            .iter()
            .map(|broker| broker.grpc_address.clone());
        let candidates = leader.iter().cloned().chain(known).chain(listed);
        let address = candidates
            .min_by_key(|address| (is_down(address), failures.get(address).copied()))
            .expect("a client has at least one bootstrap address");
        let is_leader = leader.as_ref() == Some(&address);
        let valid = if is_leader {
            TABLE_LEADER_CACHE_TIME
        } else {
            TABLE_FALLBACK_CACHE_TIME
        };

        *self.chosen.lock() = Some((address.clone(), now + valid));
        address
    }
}

impl Table {
    /// Returns the address for the next request. If no broker names the leader promptly, returns any known address.
    pub(super) async fn address(&self) -> String {
        match self.route.cached() {
            Some(address) => address,
            None => in_own_task(self.clone().look_up_address()).await,
        }
    }

    async fn look_up_address(self) -> String {
        let _lookup = self.route.lookup.lock().await;
        if let Some(address) = self.route.cached() {
            return address;
        }

        let fetched = Box::pin(self.cluster.fetch_metadata(vec![self.name.to_string()]));
        let metadata = tokio::time::timeout(SILENCE_MAX, fetched)
            .await
            .ok()
            .and_then(Result::ok);
        self.route
            .choose(&metadata.unwrap_or_default(), self.cluster.candidates(None))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_and_down_brokers_are_passed_over() {
        let broker = |node| api::BrokerInfo {
            node,
            grpc_address: format!("b:{node}"),
            alive: node != 1,
            ..api::BrokerInfo::default()
        };

        let partitions = vec![api::PartitionInfo {
            leader_node: Some(3),
            ..api::PartitionInfo::default()
        }];
        let metadata = api::MetadataReply {
            brokers: (1..=3).map(broker).collect(),
            topics: vec![api::TopicInfo {
                partitions,
                ..api::TopicInfo::default()
            }],
            ..api::MetadataReply::default()
        };

        let route = Route::default();
        assert_eq!(route.choose(&metadata, vec!["b:1".into()]), "b:3");
        route.note_failure("b:3");
        assert_eq!(route.cached(), None);
        assert_eq!(route.choose(&metadata, vec!["b:1".into()]), "b:2");
    }
}
