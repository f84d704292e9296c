//! The check that keeps a start from converting old data without `--upgrade-data`. A package upgrade would otherwise
//! convert one broker among old peers, which it cannot talk to.
//!
//! The conversion has two steps. Locking the directory raises the level in its identity file, and the next controller
//! raises the level in the metadata.

use super::ServeError;
use raftline_config::Config;
use raftline_executor::restore::stored_metadata;
use raftline_identity::old_formats::OldIdentity;
use raftline_shard::limits::FEATURE_LEVEL_MIN;
use raftline_storage::RealDisk;

/// Checks that the data directory is current, or that it may be converted. Changes nothing.
pub(super) fn check(config: &Config) -> Result<(), ServeError> {
    let directory = &config.data_dir;
    let Some(identity) = OldIdentity::read(directory) else {
        return Ok(());
    };

    // The identity file follows the metadata, so it lags after a crash during a first start or a `finalize`.
    let disk = RealDisk::new(directory).ok();
    let level = match disk.and_then(|disk| stored_metadata(&disk, directory)) {
        Some(metadata) => metadata.feature_level.max(identity.feature_level),
        None if identity.has_cluster => identity.feature_level,
        None => return Ok(()),
    };
    if level >= FEATURE_LEVEL_MIN {
        return Ok(());
    }

    if !config.upgrades_data {
        return Err(ServeError::OldData {
            directory: directory.clone(),
            level,
        });
    }

    // The conversion stores `--peer` as the permanent list of the initial brokers.
    for node in identity.unlisted_founders {
        if !config.peers.contains_key(&node) {
            return Err(ServeError::UnnamedOldPeer { node });
        }
    }

    Ok(())
}
