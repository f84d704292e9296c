//! The descriptions of consumer groups, their members and their offsets.

received! {
    /// A summary of a consumer group.
    ConsumerGroupInfo = ConsumerGroupInfo {
        group: String,
        /// Kafka's state name: "Empty", "Stable", "PreparingRebalance", "CompletingRebalance", "Assigning" or
        /// "Reconciling".
        state: String,
        /// The group's protocol: "consumer" if the brokers assign partitions (KIP-848), or "classic" if the members
        /// assign them. A group that never had members is also "classic".
        r#type: String,
        /// The members' protocol type, such as "consumer" or "connect". Empty if the group never had members.
        protocol_type: String,
        /// The broker that is the group's coordinator.
        coordinator_node: u32,
    }

    /// A group's state and members, without its offsets.
    GroupMembers = DescribeConsumerGroupReply {
        group: Option<ConsumerGroupInfo>,
        /// The assignor: "uniform", "range", or the one that the members of a classic group agreed on.
        assignor: String,
        /// The group epoch, which increases whenever members or subscriptions change. Always 0 for a group that uses
        /// the classic protocol.
        group_epoch: i32,
        members: Vec<ConsumerGroupMember>,
    }

    /// A group member, with its subscription and assignment.
    ConsumerGroupMember = ConsumerGroupMember {
        member_id: String,
        /// The `group.instance.id` of a static member.
        instance_id: Option<String>,
        client_id: String,
        /// The address that the member connects from.
        client_host: String,
        /// The member epoch (KIP-848). Always 0 in a classic group.
        member_epoch: i32,
        /// The topics that the member subscribes to, sorted by name. Not available for a classic group.
        subscribed_topics: Vec<String>,
        /// The member's current assignment.
        assignment: Vec<TopicPartitions>,
        /// The member's assignment once the rebalance completes. Not available for a classic group.
        target: Vec<TopicPartitions>,
        /// A KIP-848 member's subscription pattern, which must match the full topic name.
        subscribed_regex: Option<String>,
    }

    /// A topic and a list of its partition numbers.
    TopicPartitions = TopicPartitions {
        topic: String,
        partitions: Vec<u32>,
    }

    /// A group's committed offset in one partition.
    CommittedOffset = CommittedOffset {
        topic: String,
        partition: u32,
        /// The next offset to read, or `None` if none is committed.
        offset: Option<u64>,
        /// Application-defined metadata of at most 4096 bytes.
        metadata: String,
    }
}
