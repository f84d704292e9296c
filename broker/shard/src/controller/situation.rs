//! The input and output types of the planners, which turn controller commands into metadata records, and the checks
//! that several of them share.

use crate::config::TopicDefaults;
use crate::image::{MetadataImage, TopicImage};
use crate::types::{Condition, ControllerError, ControllerReply, DisplayName, LimitUnit};
use alloc::borrow::ToOwned;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::ids::{Membership, NodeId, Term};
use raftline_proto::metadata::MetadataRecord;

/// The cluster state that is available when a controller command is turned into metadata records.
#[derive(Clone, Copy, Debug)]
pub struct Situation<'a> {
    /// The metadata image, including all proposed records.
    pub image: &'a MetadataImage,
    /// The brokers that are up, including this one.
    pub alive: &'a BTreeSet<NodeId>,
    /// The last reported health of each broker.
    pub conditions: &'a BTreeMap<NodeId, Condition>,
    pub defaults: TopicDefaults,
    pub quorum: Quorum<'a>,
}

/// The metadata group's Raft membership and term, as the controller knows them.
#[derive(Clone, Copy, Debug, Default)]
pub struct Quorum<'a> {
    /// The controller's current term.
    pub term: Term,
    /// The voters that the cluster was founded with.
    pub founders: &'a [NodeId],
    /// The metadata group's current Raft membership, if it is committed and no membership change is in progress.
    pub settled: Option<&'a Membership>,
}

/// The records to propose as one entry, possibly none, and the reply to send once they commit.
pub type Plan = Result<(Vec<MetadataRecord>, ControllerReply), ControllerError>;

pub(super) fn find_topic<'a>(
    image: &'a MetadataImage,
    name: &str,
) -> Result<&'a Arc<TopicImage>, ControllerError> {
    image
        .topics
        .named(name)
        .ok_or_else(|| ControllerError::UnknownTopic {
            name: name.to_owned(),
        })
}

/// Checks a count against its limit. `advice` is the user's next step.
pub(super) fn at_most(
    what: &str,
    asked: usize,
    max: usize,
    advice: &'static str,
) -> Result<(), ControllerError> {
    check_limit(what, LimitUnit::Items, asked, max, advice)
}

/// Like [`at_most`], for a length in bytes.
pub(super) fn at_most_bytes(
    what: &str,
    asked: usize,
    max: usize,
    advice: &'static str,
) -> Result<(), ControllerError> {
    check_limit(what, LimitUnit::Bytes, asked, max, advice)
}

fn check_limit(
    what: &str,
    unit: LimitUnit,
    asked: usize,
    max: usize,
    advice: &'static str,
) -> Result<(), ControllerError> {
    if asked > max {
        return Err(ControllerError::LimitExceeded {
            what: what.into(),
            unit,
            asked: asked as u64,
            max: max as u64,
            advice,
        });
    }
    Ok(())
}

/// Checks the length of a config's value against `max` bytes.
pub(super) fn check_value_length(
    name: &str,
    value: &str,
    max: usize,
) -> Result<(), ControllerError> {
    let what = alloc::format!("length of the value of {}", DisplayName(name));
    at_most_bytes(&what, value.len(), max, "Use a shorter value")
}
