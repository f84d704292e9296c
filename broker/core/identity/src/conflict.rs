//! The marker file for a data directory that created a new cluster by mistake, because the broker was started empty
//! after its original directory was lost.
//!
//! Without the marker, a restarted broker would serve clients from the wrong cluster until a member of the original
//! cluster connects. The operator can delete the marker, because a claim by a connecting broker is not enough to reject
//! data permanently.

use super::{Identity, IdentityError, io_error};
use std::io::Write;
use std::path::Path;

/// Rejects a data directory that is marked as having created a second cluster by mistake.
pub(crate) fn check(directory: &Path) -> Result<(), IdentityError> {
    let file = directory.join(NAME);
    match std::fs::read(&file) {
        Ok(reason) => Err(IdentityError::SecondCluster {
            file,
            reason: String::from_utf8_lossy(&reason).into_owned(),
        }),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(io_error("read", &file, error)),
    }
}

impl Identity {
    /// Marks the data directory as having created a second cluster by mistake, and returns the error with which this
    /// process and later ones stop. Blocks on the disk.
    pub fn mark_as_second_cluster(&self, reason: String) -> IdentityError {
        let file = self.directory.join(NAME);
        let written = std::fs::File::create(&file).and_then(|mut marker| {
            marker
                .write_all(reason.as_bytes())
                .and_then(|()| marker.sync_all())
        });

        if let Err(error) = written {
            tracing::warn!(file = %file.display(), %error, "do not restart the broker on this data \
                directory: the broker created a new cluster in it by mistake, so clients would write to \
                the wrong cluster. The file that prevents such a restart could not be written. The next \
                error says how to recover");
        }

        IdentityError::SecondCluster { file, reason }
    }
}

const NAME: &str = "second-cluster";
