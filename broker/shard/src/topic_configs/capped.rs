//! Values that a topic accepts and reports, although a lower one takes effect. Topic files that were written for a
//! production Kafka cluster often have them, and must also work on a single development broker.

use super::table::{MAX_MESSAGE_BYTES, MIN_INSYNC_REPLICAS};
use crate::upgrade_hint::upgrade_hint;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use raftline_proto::limits::BATCH_BYTES_MAX;

/// The feature level from which `max.message.bytes` may exceed [`BATCH_BYTES_MAX`]. Older brokers would take such a
/// value for invalid, and apply the default of 1 MiB.
pub const CAPPED_MESSAGE_BYTES_LEVEL: u32 = 17;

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

/// Returns the value that a cluster at this feature level can store for a broker's option.
#[must_use]
pub fn storable(name: &str, value: String, feature_level: u32) -> String {
    match check_level(name, &value, feature_level) {
        Ok(()) => value,
        Err(_) => BATCH_BYTES_MAX.to_string(),
    }
}

/// Checks that all brokers can read a topic config's value. The error is the reason for users.
pub(crate) fn check_level(name: &str, value: &str, feature_level: u32) -> Result<(), String> {
    let bytes = value.trim().parse::<u32>().unwrap_or(0);
    if name != MAX_MESSAGE_BYTES.name
        || bytes <= BATCH_BYTES_MAX
        || feature_level >= CAPPED_MESSAGE_BYTES_LEVEL
    {
        return Ok(());
    }

    let hint = upgrade_hint(CAPPED_MESSAGE_BYTES_LEVEL, feature_level);
    Err(format!("for a value above {BATCH_BYTES_MAX}, {hint}"))
}
