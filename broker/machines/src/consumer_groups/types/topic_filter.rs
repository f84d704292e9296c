//! The permissions of a member that subscribes by regular expression.

use alloc::sync::Arc;
use core::fmt;
use core::net::IpAddr;

/// A snapshot of the topics that a client may describe. It is never written to the log, because every heartbeat carries
/// a current one.
#[derive(Clone)]
pub struct TopicFilter {
    /// The client's identity, so that another broker can build the filter for a forwarded heartbeat.
    pub principal: Arc<str>,
    pub address: Option<IpAddr>,
    /// Filters that exist at the same time and have the same version allow the same topics.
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
        write!(formatter, "TopicFilter({}, version {})", self.principal, self.version)
    }
}
