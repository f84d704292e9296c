//! The file permissions of a data directory.

use super::{IdentityError, io_error};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

/// Creates the directory with access for its owner only, because it will hold records and users' credentials.
pub(crate) fn create(directory: &Path) -> std::io::Result<()> {
    directory.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
}

/// Removes all permissions on a data directory from users other than its owner and its group.
pub fn restrict_permissions(directory: &Path) -> Result<(), IdentityError> {
    let failed = |error| io_error("remove other users' access to", directory, error);
    let mode = std::fs::metadata(directory)
        .map_err(failed)?
        .permissions()
        .mode();

    if mode & 0o007 != 0 {
        std::fs::set_permissions(directory, PermissionsExt::from_mode(mode & !0o007))
            .map_err(failed)?;
        tracing::warn!(directory = %directory.display(), "every user of this machine had access to the \
            data directory, so the broker removed other users' access (`chmod o=`). No action is needed");
    }

    Ok(())
}
