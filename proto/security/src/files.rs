//! Keys, certificates and passwords in files. No error quotes what a file holds.

use crate::Secret;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// A file cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {reason}", path.display())]
pub struct FileError {
    pub path: PathBuf,
    /// With what to do about it.
    pub reason: String,
}

impl FileError {
    pub fn new(path: &Path, reason: impl ToString) -> Self {
        Self { path: path.to_owned(), reason: reason.to_string() }
    }
}

/// All of a file that anybody may read.
///
/// # Errors
/// It cannot be read, or has more than 4 MiB.
pub fn read(path: &Path) -> Result<Vec<u8>, FileError> {
    read_opened(path, &open(path)?)
}

/// A password or a token: the file without the line break at its end.
///
/// # Errors
/// It cannot be read, is empty or no text, or others can read it.
pub fn read_secret(path: &Path) -> Result<Secret, FileError> {
    let text = String::from_utf8(read_private(path)?).map_err(|_| FileError::new(path, "it is not UTF-8"))?;
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(FileError::new(path, "it is empty")),
        secret => Ok(Secret::new(secret)),
    }
}

/// At least one, in PEM.
///
/// # Errors
/// It cannot be read, or has none.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(path)?).collect();
    let none = || {
        FileError::new(path, "expected certificates in PEM, each beginning with -----BEGIN CERTIFICATE-----")
    };
    found.ok().filter(|found| !found.is_empty()).ok_or_else(none)
}

/// The authorities that are to be trusted.
///
/// # Errors
/// As [`read_certificates`], or one of them is malformed.
pub fn read_authorities(path: &Path) -> Result<RootCertStore, FileError> {
    let mut roots = RootCertStore::empty();
    for certificate in read_certificates(path)? {
        roots.add(certificate).map_err(|error| FileError::new(path, error))?;
    }
    Ok(roots)
}

/// A chain of certificates, the own one first, with its private key.
///
/// # Errors
/// Either cannot be read, they do not belong together, or others can read the key.
pub fn read_key_pair(certificate: &Path, key: &Path) -> Result<CertifiedKey, FileError> {
    let chain = read_certificates(certificate)?;
    let private = PrivateKeyDer::from_pem_slice(&read_private(key)?)
        .map_err(|_| FileError::new(key, "expected a private key in PEM, without a passphrase"))?;
    CertifiedKey::from_der(chain, private, &crate::tls::provider()).map_err(|error| {
        FileError::new(key, format!("it is no usable key of {}: {error}", certificate.display()))
    })
}

fn read_private(path: &Path) -> Result<Vec<u8>, FileError> {
    let file = open(path)?;
    let found = file.metadata().map_err(|error| FileError::new(path, error))?;
    // Root may lend a key to a service through a group, as Kubernetes and Debian's ssl-cert do.
    let is_lent = found.uid() == 0 && !rustix::process::geteuid().is_root();
    let forbidden = if is_lent { 0o026 } else { 0o066 };
    if found.is_file() && found.mode() & forbidden != 0 {
        let mode = found.mode() & 0o777;
        let reason = format!(
            "others can read or change this secret (mode {mode:o}): run chmod 600 {}",
            path.display()
        );
        return Err(FileError::new(path, reason));
    }
    read_opened(path, &file)
}

fn open(path: &Path) -> Result<File, FileError> {
    File::open(path).map_err(|error| FileError::new(path, error))
}

fn read_opened(path: &Path, file: &File) -> Result<Vec<u8>, FileError> {
    const BYTES_MAX: u64 = 4 << 20;
    let mut bytes = Vec::new();
    let size =
        file.take(BYTES_MAX + 1).read_to_end(&mut bytes).map_err(|error| FileError::new(path, error))?;
    if size as u64 > BYTES_MAX {
        return Err(FileError::new(path, "it has more than 4 MiB: is it the right file?"));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_secret_that_others_can_read_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, " pencil \r\n").unwrap();
        assert_eq!(read_secret(file.path()).unwrap().expose(), " pencil ");
        for mode in [0o604, 0o640, 0o620] {
            std::fs::set_permissions(&file, PermissionsExt::from_mode(mode)).unwrap();
            assert!(read_secret(file.path()).unwrap_err().reason.contains("chmod 600"), "{mode:o}");
        }
    }
}
