//! The permissions of a member that subscribes by regular expression.

use alloc::sync::Arc;
use core::fmt;
use core::net::IpAddr;

/// The topics that a client is permitted to describe, at one point in time. The filter is never written to the log,
/// because every heartbeat carries a current one.
#[derive(Clone)]
pub struct TopicFilter {
    /// The client's principal, after one line for each of its groups. If the heartbeat is forwarded, the receiving
    /// broker uses it to rebuild this filter.
    pub principal: Arc<str>,
    pub address: Option<IpAddr>,
    /// A number for comparing filters cheaply: two filters that exist at the same time and have the same version allow
    /// the same topics.
    pub version: u64,
    pub allows: Arc<dyn Fn(&str) -> bool + Send + Sync>,
}

impl PartialEq for TopicFilter {
    fn eq(&self, other: &Self) -> bool {
        self.version == other.version
    }
}

impl Eq for TopicFilter {}

impl fmt::Debug for TopicFilter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "TopicFilter({}, version {})",
            self.principal, self.version
        )
    }
}
