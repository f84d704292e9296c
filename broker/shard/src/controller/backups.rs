//! Plans changes to the state of backups, and keeps partitions that need the bucket off brokers that lack it.

use super::situation::Plan;
use crate::image::MetadataImage;
use crate::topic_configs::tiers::needs_bucket;
use crate::types::{ControllerError, ControllerReply};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use raftline_proto::backups::BackupState;
use raftline_proto::metadata::{MetadataRecord, PartitionRecord};

/// Plans the replacement of the state.
pub(super) fn update(
    image: &MetadataImage,
    expected: &BackupState,
    state: &Arc<BackupState>,
) -> Plan {
    if image.backups == *state {
        return Ok((Vec::new(), ControllerReply::Done));
    }
    if *image.backups != *expected {
        return Err(ControllerError::Busy);
    }

    let record = MetadataRecord::Backups(Arc::clone(state));
    Ok((vec![record], ControllerReply::Done))
}

/// Checks the new replicas of a topic that asks for the bucket. Topics that are uploaded by default may still use a
/// broker without it, which then only follows. Otherwise one such broker of three would stop consumer groups.
pub(super) fn check_bucket(
    image: &MetadataImage,
    configs: &BTreeMap<String, String>,
    added: &[PartitionRecord],
) -> Result<(), ControllerError> {
    let mut replicas = added.iter().flat_map(|partition| &partition.replicas);
    let Some(node) = replicas.find(|node| image.lacks_bucket(**node)) else {
        return Ok(());
    };
    if !configs
        .iter()
        .any(|(name, value)| needs_bucket(name, value))
    {
        return Ok(());
    }

    let why = format!(
        "the topic needs the cluster's bucket, which broker {node} cannot use. Run `raftline cluster health` for the \
         cause, or use other brokers"
    );
    Err(ControllerError::InvalidAssignment { why })
}
