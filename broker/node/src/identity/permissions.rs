//! Which users of the machine can read a data directory.

use super::{IdentityError, io_error};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

/// For its owner alone: it will hold records, and the keys of users.
pub(super) fn create(directory: &Path) -> std::io::Result<()> {
    directory.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)
}

/// Takes all rights to a data directory from who is neither its owner nor of its group.
pub(crate) fn keep_others_out(directory: &Path) -> Result<(), IdentityError> {
    let failed = |error| io_error("keep other users (`chmod o=`) out of", directory, error);
    let mode = std::fs::metadata(directory).map_err(failed)?.permissions().mode();
    if mode & 0o007 != 0 {
        std::fs::set_permissions(directory, PermissionsExt::from_mode(mode & !0o007)).map_err(failed)?;
        tracing::warn!(directory = %directory.display(), "other users of this machine could read the data directory: they no longer can");
    }
    Ok(())
}
