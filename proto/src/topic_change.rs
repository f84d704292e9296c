//! A topic's deletion or config change, which the metadata tracks until the brokers have applied it.

use crate::ids::{Index, NodeId};
use alloc::string::String;
use alloc::vec::Vec;

/// The latest deletion or config change of one topic, or the latest change of the cluster-wide defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicChange {
    /// The topic's name, or [`ALL_TOPICS`].
    pub topic: String,
    /// The metadata entry that holds the change.
    pub index: Index,
    pub stage: ChangeStage,
    /// For a deletion, each set of brokers in which one of the partitions could find a majority. Otherwise empty.
    pub deleted_quorums: Vec<Vec<NodeId>>,
}

/// How far a [`TopicChange`] has spread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeStage {
    /// Some partition can still act without the change.
    Pending,
    /// A majority of each partition has applied the change, and elects no replica that lacks it.
    InForce,
    /// The change needs no more tracking.
    Complete,
}

impl TopicChange {
    #[must_use]
    pub const fn is_deletion(&self) -> bool {
        !self.deleted_quorums.is_empty()
    }
}

/// The name under which a change of the cluster-wide defaults is tracked. No topic has this name.
pub const ALL_TOPICS: &str = "";
