//! The input and output types of the controller's planners, and the checks that several planners share.

use crate::config::TopicDefaults;
use crate::image::{MetadataImage, TopicImage};
use crate::types::{Condition, CoordinatorError, CoordinatorReply};
use alloc::borrow::ToOwned;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::ids::{Membership, NodeId, Term};
use raftline_proto::metadata::MetadataRecord;

/// What a plan may look at.
#[derive(Clone, Copy, Debug)]
pub struct Situation<'a> {
    /// The cluster with all that is proposed.
    pub image: &'a MetadataImage,
    /// The nodes that answer, this one among them.
    pub alive: &'a BTreeSet<NodeId>,
    /// How nodes are, as far as is known.
    pub conditions: &'a BTreeMap<NodeId, Condition>,
    /// What a topic gets where its creator does not say.
    pub defaults: TopicDefaults,
    pub quorum: Quorum<'a>,
}

/// The coordinator group's own members, as whoever leads it knows them.
#[derive(Clone, Copy, Debug, Default)]
pub struct Quorum<'a> {
    /// The term in which it leads.
    pub term: Term,
    /// Who voted when the cluster began.
    pub founders: &'a [NodeId],
    /// Who is a member, if that is committed and nothing changes.
    pub settled: Option<&'a Membership>,
}

/// Records to propose as one entry, perhaps none, and what to answer once they are committed.
pub type Plan = Result<(Vec<MetadataRecord>, CoordinatorReply), CoordinatorError>;

pub(super) fn find_topic<'a>(
    image: &'a MetadataImage,
    name: &str,
) -> Result<&'a Arc<TopicImage>, CoordinatorError> {
    image.topics.named(name).ok_or_else(|| CoordinatorError::UnknownTopic { name: name.to_owned() })
}

pub(super) fn at_most(what: &'static str, asked: usize, max: usize) -> Result<(), CoordinatorError> {
    if asked > max {
        return Err(CoordinatorError::LimitExceeded { what, asked: asked as u64, max: max as u64 });
    }
    Ok(())
}
