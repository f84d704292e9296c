//! Checks that run before a start changes the data directory, or before a new cluster accepts records.

use super::ServeError;
use crate::limits;
use raftline_config::Config;
use raftline_engine::EngineError;
use raftline_executor::shard_dirs::ShardDirsError;
use raftline_identity as identity;
use raftline_identity::{CopyPolicy, Identity, IdentityError};
use raftline_storage::{RealDisk, copy_on_write_filesystem};
use std::io;
use std::path::Path;

/// Opens the disk of the data directory. Warns if its file system cannot reserve space for later writes.
pub(super) fn open_disk(config: &Config) -> io::Result<RealDisk> {
    if let Some(filesystem) = copy_on_write_filesystem(&config.data_dir) {
        tracing::warn!(
            event_type = "copy_on_write_filesystem",
            filesystem,
            "this broker exits if its disk fills up completely, because {filesystem} is a copy-on-write \
             file system and cannot reserve space for later writes. Use ext4, or raise --disk-reserve \
             and keep other programs from filling the disk"
        );
    }

    let disk = RealDisk::new(&config.data_dir)?;
    Ok(if config.direct_io {
        disk
    } else {
        disk.without_direct_io()
    })
}

/// Decides from `--adopt-copy` and `--adopt-copy-token` whether this start accepts a copied directory.
pub(super) fn copy_policy(config: &Config) -> CopyPolicy {
    if config.copies == CopyPolicy::Adopted {
        tracing::warn!(
            event_type = "copy_check_disabled",
            "--adopt-copy disables the check for a copied data directory, so starting on an outdated copy \
             could lose acknowledged records. Remove the flag. To move the directory safely, see \"Moving \
             a data directory\" in docs/recovery.md"
        );
        return CopyPolicy::Adopted;
    }

    match &config.copy_token {
        Some(token) if *token == identity::copy_token(&config.data_dir) => CopyPolicy::Adopted,
        Some(_) => {
            tracing::info!(
                "--adopt-copy-token has no effect, and you can remove it. A token allows one specific copy \
                 of a data directory, and this token was already used or is for another copy"
            );
            CopyPolicy::Refused
        }
        None => CopyPolicy::Refused,
    }
}

/// Adds the value for `--adopt-copy-token` to an error that was caused by a copied data directory.
pub(super) fn with_copy_token(error: ServeError, data_dir: &Path) -> ServeError {
    match error {
        ServeError::Identity(IdentityError::Copied { .. } | IdentityError::Overwritten { .. })
        | ServeError::Resharding(ShardDirsError::Copied { .. })
        | ServeError::Engine(EngineError::ShardDirs(ShardDirsError::Copied { .. })) => {
            ServeError::Copy {
                reason: error.to_string(),
                token: identity::copy_token(data_dir),
            }
        }
        other => other,
    }
}

/// Delays the first start of a single-broker cluster. If this broker really belongs to an existing cluster, that
/// cluster's brokers connect during the delay and reveal the mistake. No topic can be created before the delay ends, so
/// the accidental second cluster stops before it acknowledges a record.
pub(super) async fn wait_for_former_members(config: &Config, identity: &Identity) {
    if identity.formatted() && !config.dev && config.join.is_empty() && config.peers.len() <= 1 {
        tokio::time::sleep(limits::PEER_BACKOFF_MAX.mul_f32(1.25)).await;
    }
}
