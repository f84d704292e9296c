//! The marker file of a directory that started a second cluster in the place of a lost one.
//!
//! The marker keeps a supervisor's restart from serving clients again until the members of the first cluster dial in. The operator can
//! delete it, because a dialling broker's word is not enough to reject data permanently.

use super::{Identity, IdentityError, io_error};
use std::io::Write;
use std::path::Path;

/// Refuses a directory that has the marker.
pub(crate) fn check(directory: &Path) -> Result<(), IdentityError> {
    let file = directory.join(NAME);
    match std::fs::read(&file) {
        Ok(reason) => {
            Err(IdentityError::SecondCluster { file, reason: String::from_utf8_lossy(&reason).into_owned() })
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(io_error("read", &file, error)),
    }
}

impl Identity {
    /// Writes the marker, and returns the error that this process and later ones stop with. Blocks on the disk.
    pub fn mark_as_second_cluster(&self, reason: String) -> IdentityError {
        let file = self.directory.join(NAME);
        let written = std::fs::File::create(&file)
            .and_then(|mut marker| marker.write_all(reason.as_bytes()).and_then(|()| marker.sync_all()));
        if let Err(error) = written {
            tracing::warn!(file = %file.display(), %error, "failed to mark the data directory as a second cluster");
        }
        IdentityError::SecondCluster { file, reason }
    }
}

const NAME: &str = "second-cluster";
