//! The requests and replies that concern the part of a partition that is in the bucket.

use super::{EmptyFetch, RequestId};
use alloc::sync::Arc;
use core::time::Duration;
use raftline_proto::ids::{GroupId, Offset, Term};
use raftline_proto::link_state::LinkState;
use raftline_proto::manifest::{Manifest, Splice};
use raftline_proto::time::Monotonic;

/// A request to a partition's leader, which replies with a [`TierStatus`] once the request's effect is committed.
#[derive(Clone, Debug)]
pub struct TierRequest {
    pub request: RequestId,
    pub group: GroupId,
    /// The request fails unless this replica leads in this term.
    pub in_term: Term,
    pub action: TierAction,
    pub deadline: Monotonic,
}

/// The effect of a [`TierRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TierAction {
    Query,
    /// Changes the rows. It fails as busy if the manifest has changed, or if it would drop the only copy of a record.
    Splice(Splice),
    /// Drops all rows, and deletes the records that only the bucket has.
    Clear,
    /// Starts or renews a hold for this time, or ends it if the time is zero. A nearly full disk overrides holds.
    Hold(Hold, Duration),
    /// Lets local retention delete the records below this offset, whose objects were just found in the bucket.
    ConfirmUploads(Offset),
}

/// A reason for the leader to keep records that are not uploaded yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    /// A backup has taken its cut. Compaction waits, and so do requests to delete such records.
    Cut,
    /// The whole compacted log is being uploaded. Compaction waits.
    Base,
}

/// The committed state of both tiers of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tiers {
    pub offsets: EmptyFetch,
    /// The first offset that this replica serves from its disk. It is at least the log start offset.
    pub local_start: Offset,
    pub manifest: Arc<Manifest>,
}

/// The facts from which a leader decides what to upload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TierStatus {
    pub tiers: Tiers,
    pub term: Term,
    /// The bytes of all batches that this replica has committed since it started.
    pub committed_bytes: u64,
    /// The offset below which the log is, or is being, compacted.
    pub compacted_up_to: Offset,
    /// The offset below which compaction removes tombstones and markers.
    pub tombstones_before: Offset,
    /// Whether this replica has yet to finish the last compaction.
    pub is_compacting: bool,
    /// Whether a compaction waits for records that are not uploaded yet.
    pub is_upload_awaited: bool,
    /// Whether [`Hold::Cut`] is in force.
    pub has_cut: bool,
    /// The offset below which local retention waits for [`TierAction::ConfirmUploads`].
    pub unconfirmed_below: Option<Offset>,
    pub link: Option<LinkState>,
}

/// The size of a replica's segments, and the part of them that is beyond local retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalExtent {
    /// The first offset on disk.
    pub from: Offset,
    pub bytes: u64,
    pub expired_below: Option<Offset>,
}
