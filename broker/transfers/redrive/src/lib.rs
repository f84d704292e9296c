//! Sends the records of dead letters back to their topics, for `raftline dlq redrive` and the console.
//!
//! [`letter`] parses a dead letter, [`progress`] remembers the redriven letters, `destinations` guards against forged
//! ones, and [`Redrive`] copies the records. All requests go through the caller's [`Cluster`].

mod destinations;
mod identity;
pub mod letter;
pub mod progress;
mod records;
mod redrive;

pub use records::{ConsumedRecord, Header, Record, TopicPartition};
pub use redrive::{Obstacle, Redrive, RedriveError, RedriveOptions, Totals};

use raftline_proto::access::{Acl, Operation};
use raftline_proto::ids::Offset;
use std::net::IpAddr;
use std::ops::Range;

/// The requests of a redrive. Each one must run with the permissions of the user who redrives.
#[allow(
    async_fn_in_trait,
    reason = "callers name the implementation, so they see whether its futures are `Send`"
)]
pub trait Cluster {
    /// The failure of a request.
    type Error;
    /// The state of a read.
    type Reader;

    /// Returns the offsets that a partition holds, or `None` if it does not exist.
    async fn offsets(
        &self,
        partition: &TopicPartition,
    ) -> Result<Option<Range<Offset>>, Self::Error>;

    /// Returns a topic's id in hex, or `None` if the topic does not exist.
    async fn topic_id(&self, topic: &str) -> Result<Option<String>, Self::Error>;

    /// Prepares a read, which includes the records of open and aborted transactions.
    fn reader(&self, partition: &TopicPartition, offsets: Range<Offset>) -> Self::Reader;

    /// Returns the next record, or `None` at the end of the reader's range.
    async fn next(&self, reader: &mut Self::Reader) -> Result<Option<ConsumedRecord>, Self::Error>;

    /// Lists the ACLs.
    async fn acls(&self) -> Result<AclListing, Self::Error>;

    /// Returns whether the ACLs allow another client an operation on a topic.
    async fn allows(
        &self,
        client: (&str, Option<IpAddr>),
        operation: Operation,
        topic: &str,
    ) -> Result<bool, Self::Error>;

    /// Returns a share group's dead-letter topic, if the user may see its configs.
    async fn dead_letter_topic(&self, group: &str) -> Result<Option<String>, Self::Error>;

    /// Returns whether the user can see that a share group reads a topic, or `None` if the group does not exist.
    async fn reads(&self, group: &str, topic: &str) -> Result<Option<bool>, Self::Error>;

    /// Appends records in one transaction of the [`transactional_id`]. Each record names its partition.
    async fn commit(&mut self, records: Vec<Record>) -> Result<(), Self::Error>;

    /// Returns whether to mark a letter that cannot be redriven as handled, instead of stopping.
    fn skips(&self, partition: &TopicPartition, offset: Offset, obstacle: &Obstacle) -> bool;
}

/// The ACLs, as far as the user may know them.
pub enum AclListing {
    NotEnforced,
    Enforced(Vec<Acl>),
    Denied,
}

/// Returns the id that all redrives of a topic share. A redrive must initialise it before reading the progress, which
/// fences an earlier redrive.
#[must_use]
pub fn transactional_id(topic: &str) -> String {
    format!("raftline-redrive-{topic}")
}
