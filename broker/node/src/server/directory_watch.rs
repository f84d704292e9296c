//! Tasks that notice when the data directory disappears, and keep its rollback marker current. The marker lets the next
//! start detect a directory that was restored from an older copy.

use crate::limits;
use raftline_admin::blocking::spawn_blocking;
use raftline_identity::{FILE_NAME, Identity, IdentityError};
use std::sync::Arc;

/// Rewrites the rollback marker whenever Raft terms or votes have been stored, until the process ends. The marker is a
/// file that lets the next start detect a data directory that was restored from an older copy.
pub(super) async fn keep_updated(identity: Arc<Identity>) {
    let mut looks = tokio::time::interval(limits::ROLLBACK_MARKER_INTERVAL);
    let mut noted = None;
    loop {
        looks.tick().await;
        let recorded = identity.recorded().sum();
        if noted == Some(recorded) {
            continue;
        }

        let own = Arc::clone(&identity);
        let written = spawn_blocking(move || own.write_rollback_marker()).await;
        match written {
            Ok(Ok(())) => noted = Some(recorded),
            Ok(Err(error)) => {
                tracing::debug!(%error, "failed to update the file `recorded` in the data directory: \
                    retrying. The broker uses that file at startup to detect a restore from an old backup. \
                    Check the disk if this repeats")
            }
            Err(_) => return,
        }
    }
}

/// Returns when the identity file has disappeared, which means that the data directory was emptied or moved. Further
/// writes would be lost when the process exits.
pub(super) async fn wait_for_identity_loss(identity: &Identity) -> IdentityError {
    let mut looks = tokio::time::interval(limits::LISTING_INTERVAL);
    loop {
        looks.tick().await;
        let file = identity.directory().join(FILE_NAME);
        if let Ok(Ok(false)) = spawn_blocking(move || file.try_exists()).await {
            return IdentityError::Gone {
                directory: identity.directory().to_owned(),
            };
        }
    }
}
