//! Metadata logs from before [`FEATURE_LEVEL_MIN`]. They must replay to the same image as in the release that wrote
//! them, so the levels here are rules for replay. They gate no feature.

use crate::image::MetadataImage;
use crate::limits::FEATURE_LEVEL_MIN;
use raftline_proto::metadata::MetadataRecord;

/// A rule for replay: from this level, a leaving replica stays if the replica that was to replace it is lost.
pub const ADDING_REPLICAS_LEVEL: u32 = 8;

/// A rule for replay: from this level, a recovery of the metadata starts a new era of Raft group ids. Below it, those
/// ids can repeat, so they are no history stamps.
pub const SETBACKS_LEVEL: u32 = 16;

/// Returns the record that raises an old cluster to [`FEATURE_LEVEL_MIN`]. A controller appends it before any other.
pub(crate) fn floor_record(image: &MetadataImage) -> Option<MetadataRecord> {
    if image.cluster.is_none() || image.feature_level >= FEATURE_LEVEL_MIN {
        return None;
    }

    Some(MetadataRecord::FeatureLevel {
        level: FEATURE_LEVEL_MIN,
    })
}
