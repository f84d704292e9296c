//! The settings that the engine receives at construction.

use crate::limits;
use core::time::Duration;
use raftline_proto::ids::{Membership, NodeId};

/// The settings of one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    pub node: NodeId,
    /// The membership that applies while the log has no membership entry. Must be the same on every replica.
    pub bootstrap: Membership,
    /// The seed for random election timeouts. Must differ between the replicas of a group.
    pub seed: u64,
    /// A number that determines which voter campaigns first when the leader's node is down. It must be the same on
    /// every replica of a Raft group. Giving groups different numbers spreads their new leaders over the nodes.
    pub rotation: u64,
    /// The minimum election timeout. A leader is considered alive for this long after the last contact.
    pub election_timeout_min: Duration,
    /// The maximum election timeout, exclusive.
    pub election_timeout_max: Duration,
    /// How long a leader waits for progress before it probes a follower again.
    pub resend: Duration,
    /// The limit on unacknowledged bytes sent to one follower.
    pub in_flight_bytes_max: u64,
    /// The limit on unacknowledged messages with entries sent to one follower.
    pub in_flight_messages_max: usize,
    /// The limit on uncommitted bytes, above which proposals are rejected as busy. A single proposal may exceed it.
    pub uncommitted_bytes_max: u64,
    /// The limit on proposed entries that are not committed yet.
    pub uncommitted_entries_max: usize,
    /// Whether a replica runs a pre-vote before it increments its term.
    pub pre_vote: PreVote,
    /// Whether this replica campaigns immediately in a group that never had a leader.
    pub first_campaign: FirstCampaign,
}

/// Whether a replica runs a pre-vote before it increments its term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PreVote {
    /// The default. An isolated replica never increments its term.
    On,
    /// Increments the term immediately, as in basic Raft.
    Off,
}

/// When a replica of a new group (no term, no entry) starts its first election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstCampaign {
    /// After the usual random election timeout.
    AfterTimeout,
    /// The replica campaigns immediately, and retries quickly until a peer responds. Meant for the preferred leader.
    AtOnce,
}

impl Config {
    /// Returns the default settings.
    #[must_use]
    pub const fn new(node: NodeId, bootstrap: Membership, seed: u64) -> Self {
        Self {
            node,
            bootstrap,
            seed,
            rotation: 0,
            election_timeout_min: limits::ELECTION_TIMEOUT_MIN,
            election_timeout_max: limits::ELECTION_TIMEOUT_MAX,
            resend: limits::RESEND,
            in_flight_bytes_max: limits::IN_FLIGHT_BYTES_MAX,
            in_flight_messages_max: limits::IN_FLIGHT_MESSAGES_MAX,
            uncommitted_bytes_max: limits::UNCOMMITTED_BYTES_MAX,
            uncommitted_entries_max: limits::UNCOMMITTED_ENTRIES_MAX,
            pre_vote: PreVote::On,
            first_campaign: FirstCampaign::AfterTimeout,
        }
    }

    /// Panics if the settings are inconsistent.
    pub(crate) fn check(&self) {
        assert!(
            self.election_timeout_min < self.election_timeout_max,
            "the minimum election timeout must be below the maximum"
        );
        assert!(
            self.resend < self.election_timeout_min,
            "the resend interval must be below the minimum election timeout"
        );
        assert!(
            !self.resend.is_zero(),
            "the resend interval must not be zero"
        );
        assert!(
            self.in_flight_bytes_max > 0,
            "the byte window must not be zero"
        );
        assert!(
            self.in_flight_messages_max > 0,
            "the message window must not be zero"
        );
        assert!(
            self.uncommitted_entries_max > 0,
            "the limit on uncommitted entries must not be zero"
        );
    }
}
