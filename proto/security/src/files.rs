//! Reads keys, certificates, passwords and configuration from files. Errors never quote a file's contents.

use crate::Secret;
use crate::trust::version_1_public_key;
use raftline_text as text;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The reason why a file cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {reason}", path.display())]
pub struct FileError {
    pub path: PathBuf,
    /// The cause, including the remedy if there is one.
    pub reason: String,
}

impl FileError {
    pub fn new(path: &Path, reason: impl ToString) -> Self {
        Self {
            path: path.to_owned(),
            reason: reason.to_string(),
        }
    }
}

/// Reads a whole file without checking its permissions.
///
/// # Errors
/// Fails if the file cannot be read, or is larger than 4 MiB.
pub fn read(path: &Path) -> Result<Vec<u8>, FileError> {
    read_opened(path, &open(path)?)
}

/// Reads a text file with [`text::decode`].
///
/// # Errors
/// Fails like [`read`], or if the encoding is not supported.
pub fn read_text(path: &Path) -> Result<String, FileError> {
    text::decode(&read(path)?).map_err(|error| FileError::new(path, error))
}

/// The reason why a path cannot be expanded. The text completes "expected ...".
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExpansionError {
    #[error("a full path: ~ cannot be expanded, because HOME is not set")]
    NoHome,
    #[error("a full path: only a leading ~/ is expanded, not ~USER or $VARIABLE")]
    Unsupported,
}

/// Expands a leading `~` in a path that no shell has seen. A path that exists as written is returned unchanged, because
/// it may already hold data.
///
/// # Errors
/// Fails if the path starts with another user's `~NAME` or with `$VARIABLE`, or `home` is unknown. The error describes
/// the expected form.
pub fn expand_home(path: &str, home: Option<&Path>) -> Result<PathBuf, ExpansionError> {
    if !path.starts_with(['~', '$']) || Path::new(path).exists() {
        return Ok(path.into());
    }

    match (
        Path::new(path).strip_prefix("~"),
        home.filter(|home| home.is_absolute()),
    ) {
        (Ok(rest), Some(home)) => Ok(home.join(rest)),
        (Ok(_), None) => Err(ExpansionError::NoHome),
        (Err(_), _) => Err(ExpansionError::Unsupported),
    }
}

/// Reads a password or a token, without the final line break.
///
/// # Errors
/// Fails if the file is unreadable, empty, not text, or accessible to other users.
pub fn read_secret(path: &Path) -> Result<Secret, FileError> {
    let text = text::decode(&read_private(path)?).map_err(|error| FileError::new(path, error))?;
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(FileError::new(path, "the file is empty")),
        secret => Ok(Secret::new(secret)),
    }
}

/// Reads the certificates of a PEM file.
///
/// # Errors
/// Fails if the file cannot be read, or has no certificate.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let found = pem_sections(path, &read(path)?)?;
    if found.is_empty() {
        let reason =
            "expected certificates in PEM, each beginning with -----BEGIN CERTIFICATE-----";
        return Err(FileError::new(path, reason));
    }
    Ok(found)
}

/// Reads a certificate chain, with the leaf certificate first, and its private key.
///
/// # Errors
/// Fails if either cannot be read, they do not match, or the key is accessible to other users.
pub fn read_key_pair(certificate: &Path, key: &Path) -> Result<CertifiedKey, FileError> {
    let chain = read_certificates(certificate)?;
    let private: PrivateKeyDer<'_> = pem_sections(key, &read_private(key)?)?
        .into_iter()
        .next()
        .ok_or_else(|| {
            FileError::new(key, "expected a private key in PEM, without a passphrase")
        })?;

    let unusable = |error| {
        let cause = match error {
            rustls::Error::InconsistentKeys(rustls::InconsistentKeys::KeyMismatch) => {
                "the key does not belong to that certificate".to_owned()
            }
            other => other.to_string(),
        };

        FileError::new(
            key,
            format!(
                "the file is not a usable key for {}: {cause}",
                certificate.display()
            ),
        )
    };

    key_pair(chain, private).map_err(unusable)
}

/// Joins a certificate chain, with the leaf certificate first, and its private key.
///
/// # Errors
/// Fails if either is unusable, or they do not match.
pub fn key_pair(
    chain: Vec<CertificateDer<'static>>,
    private: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, rustls::Error> {
    let provider = crate::tls::provider();
    let Some(public) = chain.first().and_then(|leaf| version_1_public_key(leaf)) else {
        return CertifiedKey::from_der(chain, private, &provider);
    };

    // rustls cannot parse a version 1 certificate, but it can send one, and Kafka's clients accept it.
    let private = provider.key_provider.load_private_key(private)?;
    if private.public_key().is_some_and(|own| *own != *public) {
        return Err(rustls::InconsistentKeys::KeyMismatch.into());
    }

    Ok(CertifiedKey::new(chain, private))
}

/// Returns the sections of one type. A section may be indented, or start on the line where the previous one ends, as after `cat`.
fn pem_sections<T: PemObject>(path: &Path, bytes: &[u8]) -> Result<Vec<T>, FileError> {
    const BEGIN: &str = "-----BEGIN ";

    if matches!(bytes, [0x30, 0x81..=0x84, ..]) {
        let reason = "expected PEM, but this is DER or PKCS #12: convert it with `openssl x509 -inform der`, \
                      `openssl pkey -inform der` or `openssl pkcs12 -nodes`";
        return Err(FileError::new(path, reason));
    }

    let text = text::decode(bytes)
        .map_err(|error| FileError::new(path, format!("expected PEM, but {error}")))?;

    let starts: Vec<usize> = text.match_indices(BEGIN).map(|(start, _)| start).collect();
    let mut found = Vec::new();
    for (&start, &end) in starts
        .iter()
        .zip(starts.iter().skip(1).chain([&text.len()]))
    {
        let line_start = text[..start].rfind('\n').map_or(0, |newline| newline + 1);
        let before = text[line_start..start].trim_matches([' ', '\t', '\u{feff}']);

        // A marker after other text, such as `#`, is commented out or quoted.
        if !before.is_empty() && !before.starts_with("-----END ") {
            continue;
        }

        let lines: Vec<&str> = text[start..end]
            .lines()
            .map(|line| line.trim_matches([' ', '\t', '\r', '\u{feff}']))
            .collect();

        match T::from_pem_slice(lines.join("\n").as_bytes()) {
            Ok(section) => found.push(section),
            Err(pem::Error::NoItemsFound) => {}
            Err(error) => {
                let cause = match error {
                    _ if text[start..end].contains("ENCRYPTED") => {
                        "is encrypted: save it without a passphrase"
                    }
                    pem::Error::MissingSectionEnd { .. } => "has no matching -----END line",
                    pem::Error::IllegalSectionStart { .. } => {
                        "needs a line break after its -----BEGIN marker"
                    }
                    _ => "is not valid base64",
                };

                let line = text::line_at(text.as_bytes(), start);
                return Err(FileError::new(
                    path,
                    format!("the PEM section at line {line} {cause}"),
                ));
            }
        }
    }

    Ok(found)
}

fn read_private(path: &Path) -> Result<Vec<u8>, FileError> {
    let file = open(path)?;
    let found = file
        .metadata()
        .map_err(|error| FileError::new(path, error))?;

    // Root may share a key with a service through a group, as Kubernetes and Debian's ssl-cert do.
    let is_lent = found.uid() == 0 && !rustix::process::geteuid().is_root();
    let forbidden = if is_lent { 0o026 } else { 0o066 };
    if found.is_file() && found.mode() & forbidden != 0 {
        let is_read_only = rustix::fs::fstatvfs(&file)
            .is_ok_and(|mount| mount.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY));
        if !(is_read_only && is_in_kubernetes_volume(path)) {
            let mode = found.mode() & 0o777;
            let mounted = ". The file is mounted read-only, so change the mode at its source";
            let reason = format!(
                "other users can read or change this secret file (mode {mode:o}): run chmod 600 {}{}",
                path.display(),
                if is_read_only { mounted } else { "" }
            );
            return Err(FileError::new(path, reason));
        }
    }

    read_opened(path, &file)
}

/// Recognises the layout of a mounted Kubernetes Secret: every file is a link into the directory that `..data` points to.
/// Such files have mode 644 by default, but only the pod's own containers can reach them.
fn is_in_kubernetes_volume(path: &Path) -> bool {
    let Ok(real) = path.canonicalize() else {
        return false;
    };
    // Any version counts, because the kubelet may point `..data` to a new one at this moment.
    real.ancestors().any(|version| {
        version
            .file_name()
            .is_some_and(|name| name.as_encoded_bytes().starts_with(b".."))
            && version.with_file_name("..data").is_symlink()
    })
}

fn open(path: &Path) -> Result<File, FileError> {
    File::open(path).map_err(|error| FileError::new(path, error))
}

fn read_opened(path: &Path, file: &File) -> Result<Vec<u8>, FileError> {
    const BYTES_MAX: u64 = 4 << 20;

    let mut bytes = Vec::new();
    let size = file
        .take(BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| FileError::new(path, error))?;
    if size as u64 > BYTES_MAX {
        return Err(FileError::new(
            path,
            "the file is larger than 4 MiB: is it the right file?",
        ));
    }

    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_secret_that_others_can_read_is_rejected() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, " pencil \r\n").unwrap();
        assert_eq!(read_secret(file.path()).unwrap().expose(), " pencil ");

        for mode in [0o604, 0o640, 0o620] {
            std::fs::set_permissions(&file, PermissionsExt::from_mode(mode)).unwrap();
            assert!(
                read_secret(file.path())
                    .unwrap_err()
                    .reason
                    .contains("chmod 600"),
                "{mode:o}"
            );
        }
    }

    #[test]
    fn a_kubernetes_volume_is_recognised_but_must_be_read_only() {
        let volume = tempfile::tempdir().unwrap();
        let path = |name| volume.path().join(name);
        std::fs::create_dir(path("..2026_01_01")).unwrap();
        for file in ["..2026_01_01/key", "plain"] {
            std::fs::write(path(file), "secret").unwrap();
            std::fs::set_permissions(path(file), PermissionsExt::from_mode(0o644)).unwrap();
        }

        std::os::unix::fs::symlink("..2026_01_01", path("..data")).unwrap();
        std::os::unix::fs::symlink("..data/key", path("key")).unwrap();
        assert!(is_in_kubernetes_volume(&path("key")) && !is_in_kubernetes_volume(&path("plain")));
        assert!(
            read_secret(&path("key"))
                .unwrap_err()
                .reason
                .contains("chmod 600")
        );
    }

    fn saved(bytes: impl AsRef<[u8]>) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        file
    }

    #[test]
    fn a_byte_order_mark_is_not_part_of_a_secret() {
        for bytes in [
            &b"\xef\xbb\xbfsecret\r\n"[..],
            b"\xff\xfes\0e\0c\0r\0e\0t\0\r\0\n\0",
        ] {
            assert_eq!(read_secret(saved(bytes).path()).unwrap().expose(), "secret");
        }
    }

    const FIRST: &str = "-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----";
    const SECOND: &str = "-----BEGIN CERTIFICATE-----\nBAUG\n-----END CERTIFICATE-----";

    #[test]
    fn every_certificate_in_a_file_is_read() {
        let both = format!("{FIRST}\n{SECOND}\n");
        for bytes in [
            format!("\u{feff}{both}").into_bytes(),
            format!("{FIRST}{SECOND}").into_bytes(),
            format!("\u{feff}{FIRST}\n\u{feff}{SECOND}").into_bytes(),
            format!("\u{feff}{FIRST}\u{feff}{SECOND}").into_bytes(),
            format!("# {}\n{both}", FIRST.replace('\n', "\n# ")).into_bytes(),
            both.replace('\n', "\r\n").into_bytes(),
            both.replace('\n', " \n    ").into_bytes(),
            format!("friendlyName: Köln\n{both}").into_bytes(),
            format!("\u{feff}{both}")
                .encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect(),
        ] {
            let found = read_certificates(saved(&bytes).path()).unwrap();
            assert_eq!(
                found,
                [vec![1, 2, 3].into(), vec![4, 5, 6].into()],
                "{}",
                bytes.escape_ascii()
            );
        }
    }

    #[test]
    fn a_damaged_certificate_is_reported_with_its_line() {
        for (bytes, expected) in [
            (
                format!("{FIRST}\n{}", &SECOND[..33]).into_bytes(),
                "line 4 has no matching -----END",
            ),
            (
                format!("{}{SECOND}", &FIRST[..33]).into_bytes(),
                "line 1 has no matching -----END",
            ),
            (
                format!("{FIRST}\n{}", SECOND.replace("BAUG", "B?UG")).into_bytes(),
                "line 4 is not valid base64",
            ),
            (b"\x30\x82\x01\x00\xff".to_vec(), "this is DER"),
            (
                [b"friendlyName: K\xf6ln\n", FIRST.as_bytes()].concat(),
                "line 1 is not valid UTF-8",
            ),
        ] {
            let reason = read_certificates(saved(bytes).path()).unwrap_err().reason;
            assert!(reason.contains(expected), "{reason}");
        }
    }

    #[test]
    fn only_the_current_users_home_is_expanded() {
        let home = Some(Path::new("/home/ann"));
        assert_eq!(
            expand_home("~/data", home).unwrap(),
            Path::new("/home/ann/data")
        );
        assert_eq!(expand_home("a/~/b", home).unwrap(), Path::new("a/~/b"));
        for (path, home) in [("~/data", None), ("~bob/data", home), ("$HOME/data", home)] {
            assert!(expand_home(path, home).is_err(), "{path}");
        }
    }
}
