//! The descriptions of brokers, topics and partitions.

use crate::error::Refusal;
use crate::wire::Convert;
use raftline_proto::api;
use std::collections::BTreeMap;

received! {
    /// Brokers and topics at one moment.
    ClusterMetadata = MetadataReply {
        /// The cluster id in hex. It is empty until the cluster's first metadata entry is committed.
        cluster_id: String,
        cluster_name: String,
        brokers: Vec<BrokerInfo>,
        topics: Vec<TopicInfo>,
        /// The node id of the controller, if the responding broker knows it.
        coordinator_node: Option<u32>,
        /// The broker that responded.
        answering_node: u32,
        /// The index in the metadata log that the responding broker has applied. The listed topics include all changes
        /// up to this index.
        applied: u64,
    }

    /// A topic and the placement of its partitions.
    TopicInfo = TopicInfo {
        name: String,
        /// The unique topic id, in hex. A recreated topic gets a new id.
        id: String,
        /// The partitions, in order from 0.
        partitions: Vec<PartitionInfo>,
        /// Set if a requested topic is unknown to this broker. Only the name is then valid.
        error: Option<Refusal>,
        /// The configs that differ from the defaults.
        configs: BTreeMap<String, String>,
    }

    /// A topic with all its configs, including those that have their default value.
    TopicDescription = DescribeTopicReply {
        topic: Option<TopicInfo>,
        configs: Vec<ConfigEntry>,
        /// The cluster link that copies the topic. While it is set, the topic is read-only.
        link: Option<String>,
    }

    /// One of a topic's configs, under Kafka's name.
    ConfigEntry = ConfigEntry {
        name: String,
        value: String,
        default_value: String,
        is_default: bool,
        documentation: String,
    }
}

exchanged! {
    /// A partition's replicas, leader and reassignment state.
    PartitionInfo = PartitionInfo {
        partition: u32,
        /// The id of the partition's Raft group.
        group: u64,
        /// The replicas' node ids, with the preferred leader first. Brokers that lost their replica and are waiting for
        /// a new copy come last.
        replicas: Vec<u32>,
        /// The leader, as known to the responding broker.
        leader_node: Option<u32>,
        /// The Raft term to which the reported leader belongs. If two responses differ, the one with the higher term is
        /// newer.
        term: u64,
        /// The replicas that are online and caught up, as last seen by the leader.
        in_sync: Vec<u32>,
        /// The replicas that a reassignment in progress is adding.
        adding: Vec<u32>,
        /// The replicas that a reassignment in progress will remove once the new ones have caught up.
        removing: Vec<u32>,
        /// The number of times that the partition's replica assignment has changed, or 0 if it never has.
        change: u64,
        /// The brokers that are witnesses: they vote but store no records.
        witnesses: Vec<u32>,
        /// True if an operator chose the preferred leader, so the controller does not change it.
        pinned: bool,
        /// The replicas that the partition will have once any reassignment is complete, including lost replicas that
        /// are being copied again.
        destination: Vec<u32>,
        /// The brokers that lost their replica of this partition, and will get a new copy when they return.
        awaited: Vec<u32>,
    }

    /// A broker's registration and liveness.
    BrokerInfo = BrokerInfo {
        node: u32,
        /// The host:port of the broker's gRPC listener.
        grpc_address: String,
        /// The random id of the broker's data directory, in hex. It changes when the directory is replaced.
        incarnation: String,
        /// Whether the broker that sent this response receives heartbeats from the described broker.
        alive: bool,
        /// The host:port of the broker's Kafka listener, if it has one. If it has several, this is the listener named
        /// PLAINTEXT, or else the first by name.
        kafka_address: Option<String>,
        /// The addresses of all the broker's Kafka listeners, by listener name.
        kafka_listeners: BTreeMap<String, String>,
        /// The broker's failure domain (--rack).
        rack: Option<String>,
        /// True if the broker receives no new replicas.
        cordoned: bool,
        /// The broker's priority for leading partitions, if one was set with `set_leader_priority`.
        leader_priority: Option<u32>,
        /// Whether the broker has been chosen as a voter of the Raft group that stores the metadata. It may not be
        /// voting yet; `NodeStatus` lists the current voters.
        voter: bool,
        /// The names of the applications' state machines that the broker can run.
        machines: Vec<String>,
    }

    /// A request to recover a partition from one replica.
    PartitionRecovery = RecoverPartitionRequest {
        topic: String,
        partition: u32,
        /// The broker whose replica the partition is recovered from.
        node: u32,
        /// The term of the replica on `node`, from `NodeStatus`. With 0, that broker needs no replica, and the
        /// partition restarts there empty.
        term: u64,
        /// The partition's count of replica changes (`PartitionInfo::change`). The request is rejected if the count has
        /// changed since.
        change: u64,
    }
}

impl ClusterMetadata {
    /// Converts the brokers and partitions back to a message, for the CLI's health check.
    #[doc(hidden)]
    #[must_use]
    pub fn to_message(&self) -> api::MetadataReply {
        let topics = self.topics.iter().map(|topic| api::TopicInfo {
            name: topic.name.clone(),
            partitions: topic.partitions.clone().convert(),
            ..api::TopicInfo::default()
        });

        api::MetadataReply {
            cluster_id: self.cluster_id.clone(),
            brokers: self.brokers.clone().convert(),
            topics: topics.collect(),
            coordinator_node: self.coordinator_node,
            ..api::MetadataReply::default()
        }
    }
}
