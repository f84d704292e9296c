//! Converts the client's descriptions to JSON. The client does not depend on serde.

use raftline_client::access::{
    Acl, EntityName, Hosts, Operation, PatternType, Permission, QuotaEntity, QuotaKind, QuotaRate,
    ResourcePattern, ResourceType,
};
use raftline_client::descriptions::{
    AclListing, AlarmStatus, BalancerWarning, BrokerInfo, BucketWarning, ClusterMetadata,
    Condition, ConsumerGroupInfo, ConsumerGroupMember, Dropped, FollowerStatus, LinkWarning,
    NodeHealth, NodeStatus, OpenTransaction, PartitionInfo, PeerStatus, Quota, ReplicaStatus,
    Spent, TopicInfo, TopicPartitions,
};
use raftline_client::{
    ErrorCode, GroupDescription, GroupPartition, Offset, PartitionIndex, Refusal, TopicPartition,
};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// A value that a debug bundle can hold.
pub(super) trait ToJson {
    fn to_json(&self) -> Value;
}

impl<T: ToJson> ToJson for &T {
    fn to_json(&self) -> Value {
        T::to_json(self)
    }
}

impl<T: ToJson> ToJson for Option<T> {
    fn to_json(&self) -> Value {
        self.as_ref().map_or(Value::Null, T::to_json)
    }
}

impl<T: ToJson> ToJson for Vec<T> {
    fn to_json(&self) -> Value {
        self.iter().map(T::to_json).collect()
    }
}

impl ToJson for EntityName {
    fn to_json(&self) -> Value {
        match self {
            Self::Default => json!("default"),
            Self::Named(name) => json!({ "named": name.to_json() }),
        }
    }
}

/// Converts each type through an expression that serde can serialise.
macro_rules! values {
    ($($($type:ty),+ => |$value:ident| $serialisable:expr;)+) => {$($(
        impl ToJson for $type {
            fn to_json(&self) -> Value {
                let $value = self;
                json!($serialisable)
            }
        }
    )+)+};
}

values! {
    bool, i32, u32, u64, str, String, BTreeMap<String, String> => |value| value;
    Offset, PartitionIndex => |number| number.0;
    ErrorCode, Operation, PatternType, Permission, QuotaKind, ResourceType => |code| code.name();
    Hosts => |hosts| hosts.to_string();
    QuotaRate => |rate| rate.get();
}

/// Converts each struct to an object with the listed fields.
macro_rules! objects {
    ($($type:ident { $($field:ident),+ })+) => {$(
        impl ToJson for $type {
            fn to_json(&self) -> Value {
                object([$((stringify!($field), self.$field.to_json())),+])
            }
        }
    )+};
}

fn object(fields: impl IntoIterator<Item = (&'static str, Value)>) -> Value {
    let mut object = Map::new();
    for (name, value) in fields {
        object.insert(name.trim_start_matches("r#").to_owned(), value);
    }

    Value::Object(object)
}

objects! {
    ClusterMetadata {
        cluster_id, cluster_name, brokers, topics, coordinator_node, answering_node, applied
    }
    BrokerInfo {
        node, grpc_address, incarnation, alive, kafka_address, kafka_listeners, rack, cordoned,
        leader_priority, voter, machines
    }
    TopicInfo { name, id, partitions, error, configs }
    PartitionInfo {
        partition, group, replicas, leader_node, term, in_sync, adding, removing, change, witnesses,
        pinned, destination, awaited
    }
    NodeStatus {
        node, incarnation, version, uptime_ms, disk_free_bytes, disk_reserve_bytes, replicas, peers,
        condition, alarm_count, alarms, descriptors_open, descriptors_max, slow_sync_ms,
        connections_refused, files_free, files_max, descriptors_short, feature_level,
        feature_level_max, dropped, health, spent
    }
    ReplicaStatus {
        group, topic, partition, role, term, leader_node, voters, learners, last_index,
        commit_index, durable_index, start_offset, high_watermark, end_offset, followers, failure,
        last_term, voters_before, leaderless_ms, last_leader_node, last_stable_offset,
        oldest_transaction, log_bytes, load_failure, stalled_ms
    }
    FollowerStatus { node, matched_index, alive, bytes_behind, bytes_per_second }
    OpenTransaction { producer_id, first_offset, age_ms }
    PeerStatus { node, address, connected, alive, last_error, condition }
    Condition { stuck_shards, disk_full, clock_off, disk_slow }
    AlarmStatus { group, topic, partition, text }
    Dropped { to_unknown_groups, to_closed_groups, to_busy_peers, damaged }
    NodeHealth { not_live, not_ready, not_safe_to_stop, warnings, link_warnings, bucket_warnings, balancer_warnings }
    BalancerWarning { kind, message, partitions }
    BucketWarning { kind, message, partitions }
    LinkWarning { link, kind, message, partitions }
    Spent { boot, cpu_us, sync_rounds, synced_files, appended_bytes }
    ConsumerGroupInfo { group, state, r#type, protocol_type, coordinator_node }
    ConsumerGroupMember {
        member_id, instance_id, client_id, client_host, member_epoch, subscribed_topics, assignment,
        target, subscribed_regex
    }
    TopicPartitions { topic, partitions }
    GroupDescription { group, assignor, group_epoch, members, partitions }
    GroupPartition { partition, committed, metadata, start, end, member_id }
    TopicPartition { topic, partition }
    Refusal { code, message }
    AclListing { acls, enforced }
    Acl { pattern, principal, hosts, operation, permission }
    ResourcePattern { resource_type, pattern_type, name }
    Quota { entity, kind, rate }
    QuotaEntity { user, client_id, ip }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fmt::Debug;

    /// Compares with `Debug`, because the compiler cannot list the fields of a non-exhaustive struct.
    fn assert_complete<T: Debug + Default + ToJson>() {
        let value = T::default();
        let document = value.to_json();

        for line in format!("{value:#?}").lines() {
            if let Some((field, _)) = line.trim().split_once(':') {
                let field = field.trim_start_matches("r#");
                assert!(document.get(field).is_some(), "{field} of {value:?}");
            }
        }
    }

    #[test]
    fn every_field_that_a_broker_reports_is_included() {
        assert_complete::<ClusterMetadata>();
        assert_complete::<BrokerInfo>();
        assert_complete::<TopicInfo>();
        assert_complete::<PartitionInfo>();
        assert_complete::<NodeStatus>();
        assert_complete::<ReplicaStatus>();
        assert_complete::<FollowerStatus>();
        assert_complete::<OpenTransaction>();
        assert_complete::<PeerStatus>();
        assert_complete::<Condition>();
        assert_complete::<AlarmStatus>();
        assert_complete::<Dropped>();
        assert_complete::<NodeHealth>();
        assert_complete::<LinkWarning>();
        assert_complete::<BalancerWarning>();
        assert_complete::<BucketWarning>();
        assert_complete::<Spent>();
        assert_complete::<ConsumerGroupInfo>();
        assert_complete::<ConsumerGroupMember>();
        assert_complete::<TopicPartitions>();
    }
}
