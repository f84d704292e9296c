//! The gRPC API (`api.proto`), also called the native API. It translates requests into service calls, and their results
//! into replies.
//!
//! In reading order: this file (shared helpers), `middleware` (the checks before every request), `login`,
//! `permissions`, `errors`, `produce`, `fetch` with `fetch_body`, `metadata`, `admin` (controller commands), `groups`
//! (consumer groups), `transactions` with `transaction_admin`, `schemas`, `access`, `status`, `health`, `etcd` (etcd's
//! API, for tables) and `redis` (Redis tables). `queues`, `links`, `backups` and `balancer` serve the proto files of
//! those names. `service` maps each gRPC method to its handler, and `routes` lists the services.

mod access;
mod admin;
mod backups;
mod balancer;
mod consistency;
mod deletion;
mod diagnostics;
pub(crate) mod errors;
pub mod etcd;
mod fetch;
mod fetch_body;
mod forwarding;
mod groups;
mod health;
mod limits;
mod links;
mod login;
mod machine_calls;
mod message_reader;
mod metadata;
mod middleware;
pub mod peer_frames;
mod permissions;
mod produce;
mod queues;
mod redis;
mod request_lists;
mod response_body;
mod routes;
mod schemas;
mod service;
mod status;
mod table_body;
mod transaction_admin;
mod transactions;

use errors::PartitionName;
use raftline_proto::api as pb;
use raftline_proto::ids::GroupId;
use raftline_services::broker::Broker;
use raftline_services::partitions::NotHosted;
use raftline_shard::image::TopicImage;
pub use routes::routes;
use std::pin::Pin;
use std::sync::Arc;
use tokio_stream::Stream;
use tonic::Status;

type ReplyStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

fn find_topic(broker: &Broker, name: &str) -> Result<Arc<TopicImage>, pb::Error> {
    broker
        .cluster
        .find(name)
        .map_err(|why| errors::no_topic(name, why))
}

/// Returns the Raft group of a partition, or an error if this broker has no replica of it.
fn find_group(broker: &Broker, place: PartitionName<'_>) -> Result<GroupId, pb::Error> {
    find_topic(broker, place.topic).and_then(|topic| hosted_group(broker, &topic, place))
}

/// Returns the Raft group of a partition of `topic`, or an error if this broker has no replica of that partition.
fn hosted_group(
    broker: &Broker,
    topic: &TopicImage,
    place: PartitionName<'_>,
) -> Result<GroupId, pb::Error> {
    broker
        .partitions
        .find(topic, place.partition)
        .map(|record| record.group)
        .map_err(|why| match why {
            NotHosted::Unknown => errors::unknown_partition(place, topic.partitions.len()),
            NotHosted::Elsewhere(record) => {
                errors::not_leader(place, record.replicas.first().copied())
            }
        })
}
