//! Requests and responses of the classic protocol, in which one member, the group leader, computes the assignment.

use alloc::string::String;
use alloc::vec::Vec;

/// An assignment strategy that a member supports, with the member's opaque metadata for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupProtocol {
    /// The strategy's name, such as `range`.
    pub name: String,
    /// The member's subscription in this protocol.
    pub metadata: Vec<u8>,
}

/// Whether a new dynamic member must obtain its member id before it joins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberIdRule {
    /// JoinGroup v4 and later (KIP-394): the member receives an id with `MEMBER_ID_REQUIRED` and joins again.
    Required,
    /// Earlier versions: the member joins immediately.
    NotRequired,
}

/// A request to become a member of the group's next generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinGroup {
    pub group: String,
    /// The sender's member id. Empty for a new member.
    pub member_id: String,
    /// The `group.instance.id` of a static member (KIP-345).
    pub instance_id: Option<String>,
    /// The client id from the request header.
    pub client_id: String,
    /// The address that the member connects from.
    pub client_host: String,
    /// The time without a heartbeat after which the member is removed.
    pub session_timeout_ms: i32,
    /// The time that a rebalance waits for the member to rejoin. For v0, this is the session timeout.
    pub rebalance_timeout_ms: i32,
    /// The kind of client, such as `consumer` or `connect`. It must be the same for all members.
    pub protocol_type: String,
    /// The supported protocols, in order of preference.
    pub protocols: Vec<GroupProtocol>,
    /// Whether a new member must first obtain a member id, which depends on the JoinGroup version.
    pub member_id_rule: MemberIdRule,
    /// True from JoinGroup v9. In those versions, a static group leader that restarts can be told not to compute a new
    /// assignment (KIP-814).
    pub can_skip_assignment: bool,
    /// A unique random number from the API layer, used to build a new member's id.
    pub fresh_id: u128,
}

/// The response to JoinGroup, which describes the new generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    pub generation: i32,
    /// The group's protocol type.
    pub protocol_type: String,
    /// The selected protocol, which all members support.
    pub protocol: String,
    pub leader: String,
    /// The id of the member that receives this response.
    pub member_id: String,
    /// Whether the leader must keep the existing assignment.
    pub skip_assignment: bool,
    /// All members if the receiver is the leader, and otherwise empty.
    pub members: Vec<JoinedMember>,
}

/// An entry in the member list that the group leader receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinedMember {
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The member's metadata for the selected protocol.
    pub metadata: Vec<u8>,
}

/// A member's request for its assignment. The leader's request carries all assignments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncGroup {
    pub group: String,
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The generation that the member joined.
    pub generation: i32,
    /// The sender's protocol type, which must match the group's. Sent from v5.
    pub protocol_type: Option<String>,
    /// The sender's protocol, which must match the one selected for the group. Sent from v5.
    pub protocol: Option<String>,
    /// The assignments by member id. Empty unless the sender is the leader.
    pub assignments: Vec<(String, Vec<u8>)>,
}

/// The response to SyncGroup, with the member's committed assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synced {
    /// The group's protocol type.
    pub protocol_type: String,
    /// The protocol selected for this generation.
    pub protocol: String,
    /// The opaque assignment that the leader computed.
    pub assignment: Vec<u8>,
}

/// A request that keeps a classic member's session alive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    pub group: String,
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    pub generation: i32,
}

/// A request to remove members from a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaveGroup {
    pub group: String,
    /// The members to remove. Versions 0 to 2 name exactly one.
    pub members: Vec<LeavingMember>,
}

/// A member to remove, identified by member id, instance id, or both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeavingMember {
    /// The id of the member to remove. Empty if only its instance id is known.
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
}

/// The result of LeaveGroup for one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeftMember {
    /// The member id from the request.
    pub member_id: String,
    /// The instance id from the request.
    pub instance_id: Option<String>,
    /// The reason why the member was not removed.
    pub error: Option<super::GroupError>,
}

/// The current state of a classic group, as DescribeGroups reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicDescription {
    /// The group's state: `Empty`, `PreparingRebalance`, `CompletingRebalance` or `Stable`.
    pub state: String,
    /// The members' protocol type. Empty if the group never had members.
    pub protocol_type: String,
    /// The selected protocol. Empty unless the group is stable.
    pub protocol: String,
    /// The members, sorted by member id.
    pub members: Vec<ClassicMemberDescription>,
}

/// One member's entry in a DescribeGroups response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicMemberDescription {
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The client id from the request header.
    pub client_id: String,
    /// The address that the member connects from.
    pub client_host: String,
    /// The member's metadata for the selected protocol. Empty unless the group is stable.
    pub metadata: Vec<u8>,
    /// The member's opaque assignment. Empty unless the group is stable.
    pub assignment: Vec<u8>,
}
