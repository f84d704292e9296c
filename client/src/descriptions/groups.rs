//! Consumer groups.

received! {
    /// A line in the list of groups.
    ConsumerGroupInfo = ConsumerGroupInfo {
        group: String,
        /// Kafka's word: "Empty", "Stable", "PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling".
        state: String,
        /// "consumer": the brokers assign (KIP-848); "classic": the members do, or there never were any.
        r#type: String,
        /// What its members are: "consumer", "connect", ...; empty if it never had any.
        protocol_type: String,
        /// The broker that coordinates it.
        coordinator_node: u32,
    }

    /// Who is in a group, without its offsets.
    GroupMembers = DescribeConsumerGroupReply {
        group: Option<ConsumerGroupInfo>,
        /// Who assigns: "uniform" or "range", or what the members of a classic group agreed on.
        assignor: String,
        /// Moves with every change of members or subscriptions; 0 of a classic group.
        group_epoch: i32,
        members: Vec<ConsumerGroupMember>,
    }

    /// A consumer, and what it reads.
    ConsumerGroupMember = ConsumerGroupMember {
        member_id: String,
        /// Of a static member.
        instance_id: Option<String>,
        client_id: String,
        /// Where it connects from.
        client_host: String,
        /// 0 of a classic group's.
        member_epoch: i32,
        /// By name; not known of a classic group's.
        subscribed_topics: Vec<String>,
        /// What it may own now.
        assignment: Vec<TopicPartitions>,
        /// What it is to own once the others have given it up; not known of a classic group's.
        target: Vec<TopicPartitions>,
        /// Of topics whose whole name it matches, besides those named. Members of Kafka's new protocol may have one.
        subscribed_regex: Option<String>,
    }

    /// Some partitions of one topic, by number.
    TopicPartitions = TopicPartitions {
        topic: String,
        partitions: Vec<u32>,
    }

    /// Where a group goes on in a partition.
    CommittedOffset = CommittedOffset {
        topic: String,
        partition: u32,
        /// The next offset to read. Absent in an answer: none is committed.
        offset: Option<u64>,
        /// Whatever the client wants to find again; at most 4096 bytes.
        metadata: String,
    }
}
