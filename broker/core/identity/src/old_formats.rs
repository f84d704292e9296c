//! Identity files from before [`FEATURE_LEVEL_MIN`].
//!
//! Each older format only lacks fields, so one decoder reads all. Format 1 lacks `starts`, the scalar fields after it,
//! and `peer-starts`. Format 2 lacks the record count in `peer-starts`, format 3 `witnessed`, and format 4
//! `feature-level` and `members`. Format 5 lacks `joined`, `gone` and `addresses`.

use crate::file;
use raftline_proto::ids::NodeId;
use raftline_shard::limits::FEATURE_LEVEL_MIN;
use std::collections::BTreeSet;
use std::path::Path;

/// An identity file whose feature level is too low. The level in the metadata log may be higher.
pub struct OldIdentity {
    pub feature_level: u32,
    /// Whether the broker had joined its cluster.
    pub has_cluster: bool,
    /// The peers that the broker has met, if the file is too old to list the cluster's initial brokers.
    pub unlisted_founders: BTreeSet<NodeId>,
}

impl OldIdentity {
    /// Reads the file without locking or changing the directory. Returns `None` if it is current, missing or unreadable.
    #[must_use]
    pub fn read(directory: &Path) -> Option<Self> {
        let facts = file::read(directory).ok()??.facts;
        if facts.feature_level >= FEATURE_LEVEL_MIN {
            return None;
        }

        let mut unlisted_founders = BTreeSet::new();
        if facts.members.is_empty() {
            unlisted_founders.extend(facts.peers.into_keys());
        }

        Some(Self {
            feature_level: facts.feature_level,
            has_cluster: facts.cluster_id.is_some(),
            unlisted_founders,
        })
    }
}
