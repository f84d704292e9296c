//! Measures the lists of a request, removes repeated names from them, and groups their results.

use super::errors::{KafkaError, invalid};
use raftline_kafka::kafka_protocol::messages::TopicName;
use raftline_kafka::messages::{self, Body};
use raftline_kafka::request::Request;
use raftline_kafka::topic_ids::has_offset_topic_ids;
use raftline_proto::limits::TOPIC_NAME_BYTES_MAX;
use raftline_services::admission::list_memory::ListSize;
use std::collections::HashSet;
use std::hash::Hash;

/// Returns the size of the lists of `request`, which decodes to `body`.
pub(crate) fn measure(request: &Request, body: &Body) -> ListSize {
    let mut size = ListSize::default();
    match body {
        Body::Produce(produce) => {
            for topic in &produce.topics {
                size.elements += 1 + topic.partitions.len();
                size.repeated_name_bytes += topic.name.len();
            }
        }
        Body::Fetch(fetch) => {
            for topic in &fetch.topics {
                size.elements += 1 + topic.partitions.len();
                size.repeated_name_bytes += topic.name.len() * topic.partitions.len();
            }
            for topic in &fetch.forgotten {
                size.elements += 1 + topic.partitions.len();
                size.repeated_name_bytes += topic.name.len() * topic.partitions.len();
            }
        }
        Body::ShareFetch(share) | Body::ShareAcknowledge(share) => {
            size.elements = share.partitions.len() + share.forgotten.len();
        }
        Body::DescribeShareGroupOffsets(offsets) => {
            size.elements = offsets.groups.len();
            for (name, partitions) in offsets
                .groups
                .iter()
                .flat_map(|group| group.topics.iter().flatten())
            {
                size.elements += 1 + partitions.len();
                size.repeated_name_bytes += name.len() * partitions.len();
            }
        }
        // Every other request with lists has a shape, whose precheck has passed once already.
        _ => {
            let header = &request.header;
            let cost =
                messages::cost(header.api, header.version, &request.body).unwrap_or_default();
            size.elements = cost.elements;
            size.repeated_name_bytes = cost.repeated_name_bytes;

            // The handler looks up the name of each topic id, and copies it for each partition.
            if has_offset_topic_ids(header.api, header.version) {
                size.repeated_name_bytes += cost.elements * TOPIC_NAME_BYTES_MAX;
            }
        }
    }

    size
}

/// Keeps the first of the items that have the same key, so that a repeated name does not repeat stored data.
pub(crate) fn distinct<T, K: Eq + Hash>(mut items: Vec<T>, key: impl Fn(&T) -> K) -> Vec<T> {
    if items.len() > 1 {
        let mut seen = HashSet::new();
        items.retain(|item| seen.insert(key(item)));
    }
    items
}

/// Like [`distinct`], but pairs each item with an error if its key is repeated. Kafka rejects such an item in a request
/// that changes something.
pub(crate) fn reject_repeated<T, K: Eq + Hash>(
    items: Vec<T>,
    key: impl Fn(&T) -> K,
) -> impl Iterator<Item = (T, Result<(), KafkaError>)> {
    let repeated = repeated(items.iter().map(&key));

    distinct(items, &key).into_iter().map(move |item| {
        let checked = if repeated.contains(&key(&item)) {
            Err(invalid("this item appears in the request more than once"))
        } else {
            Ok(())
        };
        (item, checked)
    })
}

/// Returns the keys that occur more than once.
pub(crate) fn repeated<K: Eq + Hash>(keys: impl Iterator<Item = K>) -> HashSet<K> {
    let mut seen = HashSet::new();
    keys.filter_map(|key| seen.replace(key)).collect()
}

/// The topics of a request and the number of partitions that each names, to group the partitions' results again.
pub(crate) struct TopicSizes(Vec<(TopicName, usize)>);

impl TopicSizes {
    pub(crate) fn of<T>(topics: &[T], size: impl Fn(&T) -> (&TopicName, usize)) -> Self {
        let sizes = topics.iter().map(size);
        Self(sizes.map(|(name, count)| (name.clone(), count)).collect())
    }

    /// Builds each topic's response from its partitions' results, which must be in the order of the request.
    pub(crate) fn group<R, T>(
        self,
        results: Vec<R>,
        topic: impl Fn(TopicName, Vec<R>) -> T,
    ) -> Vec<T> {
        let mut results = results.into_iter();
        let mut topics = Vec::with_capacity(self.0.len());

        for (name, count) in self.0 {
            topics.push(topic(name, results.by_ref().take(count).collect()));
        }
        topics
    }
}
