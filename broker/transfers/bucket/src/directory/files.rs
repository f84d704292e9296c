//! Stores each object as a file. All calls block.

use crate::MissingRoot;
use crate::buffer::DownloadBuffer;
use crate::limits::{LISTING_ENTRIES_MAX, RENAME_ATTEMPTS, TEMPORARY_FILE_AGE};
use bytes::Bytes;
use parking_lot::Mutex;
use raftline_collections::Order;
use raftline_proto::time::Timestamp;
use raftline_tiering::bucket::{BucketError, ListedObject, Listing};
use std::fs::{self, DirBuilder, File};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Instant;

/// The files below a bucket's root. Other users get no access to them, because backups contain password hashes.
pub(super) struct Files {
    root: PathBuf,
    missing: MissingRoot,
    swept_at: Mutex<Option<Instant>>,
}

impl Files {
    pub(super) fn new(root: PathBuf, missing: MissingRoot) -> Self {
        Self {
            root,
            missing,
            swept_at: Mutex::new(None),
        }
    }

    pub(super) fn put(&self, key: &str, parts: &[Bytes]) -> Result<(), BucketError> {
        let path = self.path(key)?;
        let temporary = self
            .root
            .join(STAGING)
            .join(format!("{:032x}", rand::random::<u128>()));
        self.delete_abandoned_files();

        let stored = self
            .stage(&temporary, parts)
            .and_then(|()| self.publish(&temporary, &path));
        stored.map_err(|error| {
            let _ = fs::remove_file(&temporary);
            self.delete_empty_folders(&path);
            self.failure("write to", &error)
        })
    }

    pub(super) fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, BucketError> {
        read_range(&self.path(key)?, range).map_err(|error| {
            let key = key.to_owned();
            match error.kind() {
                _ if self.is_absent(&error) => BucketError::Missing { key },
                ErrorKind::UnexpectedEof => BucketError::Corrupt { key },
                _ => self.failure("read from", &error),
            }
        })
    }

    pub(super) fn list(&self, folder: &str) -> Result<Listing, BucketError> {
        match read_folder(&self.path(folder)?) {
            Err(error) if self.is_absent(&error) => Ok(Listing::default()),
            listed => listed.map_err(|error| self.failure("list", &error)),
        }
    }

    pub(super) fn delete(&self, key: &str) -> Result<(), BucketError> {
        let path = self.path(key)?;
        if let Err(error) = fs::remove_file(&path)
            && !self.is_absent(&error)
        {
            return Err(self.failure("delete from", &error));
        }

        self.delete_empty_folders(&path);
        Ok(())
    }

    fn path(&self, key: &str) -> Result<PathBuf, BucketError> {
        if key.starts_with('/') || key.split('/').any(|name| name.starts_with('.')) {
            return Err(BucketError::Misconfigured(format!(
                "{key:?} is not a valid key of an object"
            )));
        }

        Ok(self.root.join(key))
    }

    /// Returns the folders between a file and the root, innermost first.
    fn folders_of<'a>(&self, file: &'a Path) -> Vec<&'a Path> {
        file.ancestors()
            .skip(1)
            .take_while(|folder| folder.starts_with(&self.root) && *folder != self.root)
            .collect()
    }

    fn stage(&self, temporary: &Path, parts: &[Bytes]) -> io::Result<()> {
        if self.missing == MissingRoot::Create && !self.root.is_dir() {
            create_folder(&self.root)?;
            File::open(self.root.join(".."))?.sync_all()?;
        }
        create_folder(&self.root.join(STAGING))?;

        let file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o660)
            .open(temporary)?;
        let mut writer = BufWriter::with_capacity(64 << 10, &file);
        for part in parts {
            writer.write_all(part)?;
        }

        writer.flush()?;
        file.sync_all()
    }

    fn publish(&self, temporary: &Path, path: &Path) -> io::Result<()> {
        let folders = self.folders_of(path);
        let rename = || {
            // `create_dir_all` would also create the root of a share that is not mounted.
            for folder in folders.iter().rev() {
                create_folder(folder)?;
            }
            fs::rename(temporary, path)
        };

        let mut attempts = 1;
        while let Err(error) = rename() {
            if error.kind() != ErrorKind::NotFound || attempts == RENAME_ATTEMPTS {
                return Err(error);
            }
            attempts += 1;
        }

        // This includes existing folders, because the upload that created one may not have fsynced it yet.
        for folder in &folders {
            File::open(folder)?.sync_all()?;
        }
        File::open(&self.root)?.sync_all()
    }

    fn delete_empty_folders(&self, file: &Path) {
        for folder in self.folders_of(file) {
            if fs::remove_dir(folder).is_err_and(|error| error.kind() != ErrorKind::NotFound) {
                break;
            }
        }
    }

    /// Deletes the temporary files of killed brokers. With a wrong clock, this at worst fails a running upload.
    #[expect(clippy::disallowed_methods, reason = "a bucket has no broker's clock")]
    fn delete_abandoned_files(&self) {
        let mut swept_at = self.swept_at.lock();
        if swept_at.is_some_and(|time| time.elapsed() < TEMPORARY_FILE_AGE) {
            return;
        }
        *swept_at = Some(Instant::now());
        drop(swept_at);

        for entry in fs::read_dir(self.root.join(STAGING))
            .into_iter()
            .flatten()
            .flatten()
        {
            let modified = entry.metadata().and_then(|metadata| metadata.modified());
            if modified.is_ok_and(|time| time.elapsed().unwrap_or_default() > TEMPORARY_FILE_AGE) {
                let _ = fs::remove_file(entry.path());
            }
        }
    }

    /// Returns whether an error means that one key is missing, rather than the whole bucket.
    fn is_absent(&self, error: &io::Error) -> bool {
        error.kind() == ErrorKind::NotFound
            && (self.missing == MissingRoot::Create || self.root.is_dir())
    }

    fn failure(&self, action: &str, error: &io::Error) -> BucketError {
        let outcome = format!("cannot {action} the bucket {}", self.root.display());

        match error.kind() {
            ErrorKind::NotFound | ErrorKind::NotADirectory if !self.root.is_dir() => {
                BucketError::Misconfigured(format!(
                    "{outcome}: the directory does not exist. Check the path and its mount, or create it for a new bucket"
                ))
            }
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
                BucketError::Misconfigured(format!(
                    "{outcome}: {error}. Give this user access to it; under systemd, also add it to ReadWritePaths"
                ))
            }
            _ => BucketError::Unavailable(format!("{outcome}: {error}")),
        }
    }
}

fn create_folder(path: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o770).create(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        created => created,
    }
}

fn read_range(path: &Path, range: Range<u64>) -> io::Result<Bytes> {
    let file = File::open(path)?;
    if range.end > file.metadata()?.len() {
        return Err(ErrorKind::UnexpectedEof.into());
    }

    let length =
        usize::try_from(range.end.saturating_sub(range.start)).map_err(io::Error::other)?;
    let mut buffer = DownloadBuffer::zeroed(length);
    file.read_exact_at(buffer.as_mut_slice(), range.start)?;

    Ok(buffer.freeze())
}

fn read_folder(path: &Path) -> io::Result<Listing> {
    let mut listing = Listing::default();

    for (count, entry) in fs::read_dir(path)?.enumerate() {
        if count == LISTING_ENTRIES_MAX {
            return Err(io::Error::other(format!(
                "a folder has more than {count} entries"
            )));
        }

        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let metadata = match fs::metadata(entry.path()) {
            _ if name.starts_with('.') => continue,
            // A concurrent deletion must not make the whole folder look absent.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            found => found?,
        };

        if metadata.is_dir() {
            listing.folders.push(name);
        } else {
            let modified_ms = metadata
                .mtime()
                .saturating_mul(1000)
                .saturating_add(metadata.mtime_nsec() / 1_000_000);
            listing.objects.push(ListedObject {
                name,
                bytes: metadata.len(),
                modified_at: Timestamp(modified_ms),
            });
        }
    }

    listing.folders.order();
    listing
        .objects
        .order_by(|left, right| left.name.cmp(&right.name));
    Ok(listing)
}

/// The folder in the root in which objects are written before they get their key.
pub(super) const STAGING: &str = ".uploads";
