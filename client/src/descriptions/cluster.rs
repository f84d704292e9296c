//! Brokers, topics and partitions.

use crate::error::Refusal;
use std::collections::BTreeMap;

received! {
    /// Brokers and topics at one moment.
    ClusterMetadata = MetadataReply {
        /// Hex; empty until the cluster's first metadata entry is committed.
        cluster_id: String,
        cluster_name: String,
        brokers: Vec<BrokerInfo>,
        topics: Vec<TopicInfo>,
        /// Who leads the coordinator group, if known.
        coordinator_node: Option<u32>,
        /// The broker that answers.
        answering_node: u32,
        /// The coordinator's entry through which it knows the topics, at least.
        applied: u64,
    }

    /// Where the partitions of a topic are.
    TopicInfo = TopicInfo {
        name: String,
        /// Hex: its name for ever; a topic made again under an old name has a new one.
        id: String,
        /// By partition, from 0.
        partitions: Vec<PartitionInfo>,
        /// If the topic was asked for by name and is not known here: then only the name is set beside it.
        error: Option<Refusal>,
        /// Only what differs from the defaults.
        configs: BTreeMap<String, String>,
    }

    /// Where a partition is, who leads it, and what is changing.
    PartitionInfo = PartitionInfo {
        partition: u32,
        /// Its Raft group.
        group: u64,
        /// Nodes, the preferred leader first. Those come last that have lost their replica, and get another one once they are back.
        replicas: Vec<u32>,
        /// Who leads, as far as the answering broker knows.
        leader_node: Option<u32>,
        /// The term that this was known in: of two answers the one with the higher term is the newer.
        term: u64,
        /// The replicas that are open on brokers that answer, and caught up as the last leader saw them.
        in_sync: Vec<u32>,
        /// Of the replicas, those that are on their way to this partition, and those that go once they are there.
        adding: Vec<u32>,
        removing: Vec<u32>,
        /// The id of the last change of its replicas, counted from 1; 0 if there was none.
        change: u64,
        /// Brokers whose replica keeps no records, now or whenever they have one again.
        witnesses: Vec<u32>,
        /// An operator has chosen its preferred leader: the coordinator does not.
        pinned: bool,
        /// Where the replicas are to be in the end. One that is being rebuilt is among them, though it goes first. Older brokers tell none.
        destination: Vec<u32>,
        /// Of the replicas, the brokers that have none now, and get one once they are back. Older brokers tell none.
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
    /// A broker as it has registered.
    BrokerInfo = BrokerInfo {
        node: u32,
        /// host:port
        grpc_address: String,
        /// Hex: the disk that it registered with.
        incarnation: String,
        /// Whether the answering broker hears it.
        alive: bool,
        /// host:port of its Kafka listener, of several that of PLAINTEXT or the first by name; not set if it has none.
        kafka_address: Option<String>,
        /// All its Kafka listeners by their names.
        kafka_listeners: BTreeMap<String, String>,
        /// What it may fail together with (--rack).
        rack: Option<String>,
        /// It gets no new replicas.
        cordoned: bool,
        /// As `set_leader_priority` has set it.
        leader_priority: Option<u32>,
        /// It is to vote in the coordinator group, which decides about the metadata. NodeStatus tells who does.
        voter: bool,
    }

    /// Which replica a partition goes on with.
    PartitionRecovery = RecoverPartitionRequest {
        topic: String,
        partition: u32,
        /// Whose replica, and its term as NodeStatus tells it. With term 0 the node need not have one: the partition then begins again there, empty.
        node: u32,
        term: u64,
        /// As PartitionInfo tells it. Refused if there was another since.
        change: u64,
    }
}
