//! Confines a link's files to `--link-secrets-dir`. An administrator could otherwise send any file to any host.

use raftline_security::digest::sha256;
use raftline_security::files;
use std::path::{Path, PathBuf};

pub(super) struct SecretsDirectory {
    /// The directory, with symbolic links resolved.
    root: PathBuf,
    /// The directory of the properties file, where relative paths start.
    base: PathBuf,
    /// A digest of all files that were read.
    pub(super) fingerprint: [u8; 32],
}

impl SecretsDirectory {
    /// Returns the directory, and the contents of the properties file `name`.
    pub(super) fn open(root: &Path, name: &str) -> Result<(Self, Vec<u8>), String> {
        let root = root
            .canonicalize()
            .map_err(|error| format!("cannot open --link-secrets-dir: {error}"))?;
        let mut directory = Self {
            base: root.clone(),
            root,
            fingerprint: [0; 32],
        };
        let bytes = directory.read(name)?;

        directory.base.push(name);
        directory.base.pop();
        Ok((directory, bytes))
    }

    /// Reads a regular file. Symbolic links, as in a Kubernetes Secret, are followed if they end inside the directory.
    pub(super) fn read(&mut self, name: &str) -> Result<Vec<u8>, String> {
        // One message for all causes, so that it does not reveal which files exist elsewhere.
        let path = self.base.join(name).canonicalize().ok();
        let path = path.filter(|path| path.starts_with(&self.root) && path.is_file()).ok_or_else(|| {
            format!("there is no such file inside --link-secrets-dir ({}). Put it there on every broker", self.root.display())
        })?;

        let bytes = files::read(&path).map_err(|error| error.reason)?;
        self.fingerprint = sha256([&self.fingerprint[..], &bytes]);
        Ok(bytes)
    }
}
