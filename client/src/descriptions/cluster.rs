//! The descriptions of brokers, topics and partitions.

use crate::error::Refusal;
use std::collections::BTreeMap;

received! {
    /// Brokers and topics at one moment.
    ClusterMetadata = MetadataReply {
        /// The cluster id in hex. It is empty until the cluster's first metadata entry is committed.
        cluster_id: String,
        cluster_name: String,
        brokers: Vec<BrokerInfo>,
        topics: Vec<TopicInfo>,
        /// The controller, if known.
        coordinator_node: Option<u32>,
        /// The broker that responded.
        answering_node: u32,
        /// The topics reflect the metadata log at least up to this index.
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

    /// A partition's replicas, leader and reassignment state.
    PartitionInfo = PartitionInfo {
        partition: u32,
        /// The id of the partition's Raft group.
        group: u64,
        /// The replicas' node ids, with the preferred leader first. Brokers that lost their replica and await a rebuild come
        /// last.
        replicas: Vec<u32>,
        /// The leader, as known to the responding broker.
        leader_node: Option<u32>,
        /// The Raft term of this information. Of two responses, the one with the higher term is newer.
        term: u64,
        /// The replicas that are online and caught up, as last seen by the leader.
        in_sync: Vec<u32>,
        /// The replicas that a reassignment is adding. `removing` lists the replicas that it will then remove.
        adding: Vec<u32>,
        removing: Vec<u32>,
        /// The assignment epoch, which counts replica changes. 0 if there was none.
        change: u64,
        /// The brokers that are witnesses: they vote but store no records.
        witnesses: Vec<u32>,
        /// True if an operator chose the preferred leader, so the controller does not change it.
        pinned: bool,
        /// The replicas that the partition should end up with, including any that are being rebuilt. Older brokers
        /// leave it empty.
        destination: Vec<u32>,
        /// The brokers that lost their replica and get a new one when they return. Older brokers leave it empty.
        awaited: Vec<u32>,
    }

    /// A topic with every config, set or not.
    TopicDescription = DescribeTopicReply {
        topic: Option<TopicInfo>,
        configs: Vec<ConfigEntry>,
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
    /// A broker's registration and liveness.
    BrokerInfo = BrokerInfo {
        node: u32,
        /// The host:port of its gRPC listener.
        grpc_address: String,
        /// The id of the data directory that the broker registered with, in hex.
        incarnation: String,
        /// Whether the responding broker receives its heartbeats.
        alive: bool,
        /// The host:port of its Kafka listener, if any. With several listeners: PLAINTEXT, or else the first by name.
        kafka_address: Option<String>,
        /// All its Kafka listeners by their names.
        kafka_listeners: BTreeMap<String, String>,
        /// The broker's failure domain (--rack).
        rack: Option<String>,
        /// True if the broker receives no new replicas.
        cordoned: bool,
        /// The priority set with `set_leader_priority`, if any.
        leader_priority: Option<u32>,
        /// Whether the broker is designated as a voter of the metadata group. NodeStatus reports the actual voters.
        voter: bool,
    }

    /// A request to recover a partition from one replica.
    PartitionRecovery = RecoverPartitionRequest {
        topic: String,
        partition: u32,
        /// The broker whose replica to recover from. `term` is that replica's term from NodeStatus. With term 0 the
        /// broker needs no replica, and the partition restarts there empty.
        node: u32,
        term: u64,
        /// The partition's count of replica changes (`PartitionInfo::change`). The request is rejected if the count has
        /// changed since.
        change: u64,
    }
}
