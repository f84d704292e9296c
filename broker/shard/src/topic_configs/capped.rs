//! Values that a topic accepts and reports, although a lower one takes effect. Topic files that were written for a
//! production Kafka cluster often have them, and must also work on a single development broker.

use super::table::{MAX_MESSAGE_BYTES, MIN_INSYNC_REPLICAS};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use raftline_proto::limits::BATCH_BYTES_MAX;

/// Returns a sentence for each of `configs` that is capped in a topic with this many replicas.
#[must_use]
pub fn warnings(configs: &BTreeMap<String, String>, replicas: usize) -> Vec<String> {
    let mut warnings = Vec::new();

    if let Some(bytes) = MAX_MESSAGE_BYTES.parsed::<u32>(configs)
        && bytes > BATCH_BYTES_MAX
    {
        warnings.push(format!(
            "max.message.bytes is {bytes}, but Raftline rejects any batch above {BATCH_BYTES_MAX} bytes"
        ));
    }

    if let Some(wanted) = MIN_INSYNC_REPLICAS.parsed::<usize>(configs)
        && wanted > replicas
    {
        warnings.push(format!(
            "min.insync.replicas is {wanted}, but the replication factor is {replicas}. As in Kafka, acks=all \
             succeeds with fewer copies than this config asks for"
        ));
    }

    warnings
}

/// Returns a sentence if a new topic's replication factor gives less than it seems to.
#[must_use]
pub const fn replication_warning(replicas: u32) -> Option<&'static str> {
    if replicas == 2 {
        Some(
            "with 2 replicas, writes stop when either broker is down, because a majority needs both. Use 3",
        )
    } else {
        None
    }
}
