//! What handlers know of the listener that a request came by.

use super::sessions::Sessions;
use crate::doors::wrong_door::Signposts;
use crate::log_limit::{LogLimit, OnceEach};
use crate::security::ListenerSecurity;
use crate::services::broker::Broker;
use crate::services::groups::GroupCoordinators;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::protocol::StrBytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use tokio_util::sync::CancellationToken;

/// What all Kafka connections of one listener share; all but the first two fields are the broker's.
pub(crate) struct ListenerState {
    /// The listener's name: clients are told of the brokers' addresses of the same name.
    pub(super) name: Arc<str>,
    pub(super) security: ListenerSecurity,
    /// Where the broker's listeners are bound, as Kafka writes it: `NAME://HOST:PORT,…`.
    pub(super) bound: Arc<str>,
    /// Whether the cluster knows this broker's listener since it was started, and it the cluster.
    pub(super) registered: AtomicBool,
    pub(super) broker: Arc<Broker>,
    pub(super) groups: Arc<GroupCoordinators>,
    /// What consumers fetch again and again.
    pub(super) sessions: Arc<Sessions>,
    /// How many connections there were.
    pub(super) connections: Arc<AtomicU64>,
    /// For lines that clients cause.
    pub(super) closes: Arc<LogLimit>,
    /// For those about clients that want transactions: they try again and again.
    pub(super) transactional: Arc<OnceEach>,
    /// For those that came to the wrong door.
    pub(super) signposts: Arc<Signposts>,
    pub(super) stop: CancellationToken,
}

impl ListenerState {
    /// Returns the error for a topic or partition that this broker does not know: `unknown` once it has read all metadata that was
    /// committed before its start, and `retriable` until then.
    pub(super) fn missing(&self, unknown: ErrorCode, retriable: ErrorCode) -> ErrorCode {
        if self.broker.view.may_lack_topics(self.broker.identity.node()) { retriable } else { unknown }
    }

    /// [`ListenerState::missing`] for a request to a partition's leader.
    pub(super) fn missing_partition(&self, unknown: ErrorCode) -> ErrorCode {
        self.missing(unknown, ErrorCode::NotLeaderOrFollower)
    }
}

/// A text of ours, for an answer.
pub(super) fn text(text: impl Into<String>) -> StrBytes {
    StrBytes::from_string(text.into())
}
