//! The versions from which the requests for committed offsets name their topics by id.

use crate::api::Api;

/// The first version of OffsetCommit and OffsetFetch that has topic ids in place of names.
pub const OFFSET_IDS_FROM: i16 = 10;

/// The first version of TxnOffsetCommit that has topic ids in place of names (KIP-1319).
pub const TXN_OFFSET_IDS_FROM: i16 = 6;

/// Returns whether a request for committed offsets names its topics by id.
#[must_use]
pub const fn has_offset_topic_ids(api: Api, version: i16) -> bool {
    matches!(
        (api, version),
        (Api::OffsetCommit | Api::OffsetFetch, OFFSET_IDS_FROM..)
            | (Api::TxnOffsetCommit, TXN_OFFSET_IDS_FROM..)
    )
}
