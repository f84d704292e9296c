//! Requests and responses of the KIP-848 consumer protocol, in which the coordinator computes the assignment.

use super::TopicFilter;
use crate::consumer_groups::record::Assignment;
use alloc::string::String;
use alloc::vec::Vec;

/// The request with which a KIP-848 member joins, stays alive, reports its partitions, or leaves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerHeartbeat {
    pub group: String,
    /// The member's id, which the client generates from v1. Empty for a new v0 member.
    pub member_id: String,
    /// The last epoch received, or 0 to join, -1 to leave, and -2 for a static member to leave temporarily.
    pub member_epoch: i32,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The member's rack. It is stored and reported, but does not affect the assignment.
    pub rack_id: Option<String>,
    /// The time within which the member must revoke partitions, or -1 if unchanged.
    pub rebalance_timeout_ms: i32,
    /// The topics subscribed to by name, or `None` if unchanged.
    pub subscribed_topics: Option<Vec<String>>,
    /// A regular expression that matches further topics by their whole name. `None` if unchanged; an empty string
    /// removes it.
    pub subscribed_regex: Option<String>,
    /// The topics that the regular expression may match. `None` allows all topics.
    pub topic_filter: Option<TopicFilter>,
    /// The requested server-side assignor, `uniform` or `range`, or `None` if unchanged.
    pub server_assignor: Option<String>,
    /// The partitions that the member owns, or `None` if unchanged.
    pub owned: Option<Assignment>,
    /// The client id from the request header.
    pub client_id: String,
    /// The address that the member connects from.
    pub client_host: String,
    /// A unique random number from the API layer, used as the id of a new v0 member.
    pub fresh_id: u128,
}

/// The response to ConsumerGroupHeartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerHeartbeatAnswer {
    pub member_id: String,
    /// The epoch that the member must send from now on.
    pub member_epoch: i32,
    /// The time until the member should send its next heartbeat.
    pub heartbeat_interval_ms: i32,
    /// The time without a heartbeat after which the member is removed.
    pub session_timeout_ms: i32,
    /// The partitions that the member should own, or `None` if unchanged.
    pub assignment: Option<Assignment>,
}

/// The current state of a KIP-848 group, as ConsumerGroupDescribe reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerDescription {
    /// The group's state: `Empty`, `Assigning`, `Reconciling` or `Stable`.
    pub state: String,
    /// A counter that increases with every change of members or subscriptions.
    pub group_epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub assignment_epoch: i32,
    pub assignor: String,
    /// The members, sorted by member id.
    pub members: Vec<ConsumerMemberDescription>,
}

/// One member's entry in a ConsumerGroupDescribe response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerMemberDescription {
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    pub rack_id: Option<String>,
    pub member_epoch: i32,
    /// The client id from the request header.
    pub client_id: String,
    /// The address that the member connects from.
    pub client_host: String,
    /// The topics subscribed to by name.
    pub subscribed_topics: Vec<String>,
    /// The subscribed regular expression, which matches whole topic names.
    pub subscribed_regex: Option<String>,
    /// The partitions that the member may own now.
    pub assignment: Assignment,
    /// The partitions that the member will own after reconciliation.
    pub target: Assignment,
    /// Whether the member uses the classic protocol.
    pub is_classic: bool,
}
