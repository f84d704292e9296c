//! The state of a Kafka listener that request handlers use.

use super::fetch::ConsumerCache;
use super::fetch_sessions::Sessions;
use super::share_sessions::ShareSessions;
use raftline_common::log_limit::{KeyedLogLimit, LogLimit};
use raftline_config::security::ListenerSecurity;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::protocol::StrBytes;
use raftline_listener::protocol_mismatch::ListenerHints;
use raftline_services::broker::Broker;
use raftline_services::groups::GroupCoordinators;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// The state shared by all connections of one listener. Apart from `name`, `security` and `registered`, it is also
/// shared between listeners.
pub(crate) struct ListenerState {
    /// The listener's name. Its clients are given each broker's address for the listener of the same name.
    pub(crate) name: Arc<str>,
    pub(crate) security: ListenerSecurity,
    /// The addresses that the broker's listeners are bound to, in Kafka's format: `NAME://HOST:PORT,…`.
    pub(crate) bound: Arc<str>,
    /// True once this broker has seen its own listener in the cluster's metadata.
    pub(crate) registered: AtomicBool,
    pub(crate) broker: Arc<Broker>,
    pub(crate) groups: Arc<GroupCoordinators>,
    /// The cache of fetch sessions.
    pub(crate) sessions: Arc<Sessions>,
    /// The partitions and waits of each connection's last Fetch request.
    pub(crate) consumers: Arc<ConsumerCache>,
    pub(crate) share_sessions: Arc<ShareSessions>,
    /// The number of connections accepted so far, which provides connection ids.
    pub(crate) connections: Arc<AtomicU64>,
    /// Rate limit for log lines that clients can trigger.
    pub(crate) log_limit: Arc<LogLimit>,
    /// Limits the warnings about rejected transactional clients to one per client in each interval, because such clients retry
    /// endlessly.
    pub(crate) transactional: Arc<KeyedLogLimit>,
    /// The addresses of all listeners, used to explain the mistake to a client that connects with the wrong protocol.
    pub(crate) hints: Arc<ListenerHints>,
    /// The single permit to compile a client's regular expression.
    pub(crate) pattern_compiler: Arc<Semaphore>,
    pub(crate) stop: CancellationToken,
}

impl ListenerState {
    /// Chooses the error code for a topic or partition that this broker does not know. Just after a start, the broker's
    /// metadata may be incomplete, so this returns `retriable`. It returns `unknown` once the broker has applied all
    /// metadata that was committed before its start.
    pub(crate) fn missing(&self, unknown: ErrorCode, retriable: ErrorCode) -> ErrorCode {
        if self
            .broker
            .view
            .may_lack_topics(self.broker.identity.node())
        {
            retriable
        } else {
            unknown
        }
    }

    /// Chooses the error code for a partition that this broker does not know: `NOT_LEADER_OR_FOLLOWER` while its
    /// metadata may be incomplete, and `unknown` afterwards. See [`ListenerState::missing`].
    pub(crate) fn missing_partition(&self, unknown: ErrorCode) -> ErrorCode {
        self.missing(unknown, ErrorCode::NotLeaderOrFollower)
    }
}

/// Converts a string for use in a response.
pub(crate) fn text(text: impl Into<String>) -> StrBytes {
    StrBytes::from_string(text.into())
}
