//! Versions that extend a message of the `kafka-protocol` crate, and that the crate lacks. Their codecs are written by
//! hand, but use the crate's types, so that one handler serves all versions.

pub(crate) mod requests;
pub(crate) mod responses;

pub use requests::TxnCommitRequest;
pub use responses::{ExtendedResponse, encode};

use crate::api::Api;
use crate::legacy::first_current_version;

/// The first version of OffsetCommit and OffsetFetch that has topic ids in place of names.
pub const OFFSET_IDS_FROM: i16 = 10;

/// The first version of TxnOffsetCommit that has topic ids in place of names (KIP-1319).
pub const TXN_OFFSET_IDS_FROM: i16 = 6;

/// Returns the crate's version that is nearest to `version`: its last for a version of this module, its first for a
/// legacy version, and otherwise `version` itself.
#[must_use]
pub fn base_version(api: Api, version: i16) -> i16 {
    let version = version.max(first_current_version(api));
    let base = BASES.iter().find(|(extended, _)| *extended == api);
    base.map_or(version, |(_, base)| version.min(*base))
}

/// Returns whether a request for committed offsets names its topics by id.
#[must_use]
pub const fn has_offset_topic_ids(api: Api, version: i16) -> bool {
    matches!(
        (api, version),
        (Api::OffsetCommit | Api::OffsetFetch, OFFSET_IDS_FROM..)
            | (Api::TxnOffsetCommit, TXN_OFFSET_IDS_FROM..)
    )
}

/// The crate's last request version of each extended API.
const BASES: [(Api, i16); 7] = [
    (Api::ListOffsets, 10),
    (Api::OffsetCommit, 9),
    (Api::OffsetFetch, 9),
    (Api::WriteTxnMarkers, 1),
    (Api::TxnOffsetCommit, 5),
    (Api::DescribeLogDirs, 4),
    (Api::DeleteGroups, 2),
];
