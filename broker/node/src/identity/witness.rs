//! How much the directory has put on record, noted beside the shards' own files: a part that was set back to an earlier
//! moment, file by file in place, holds less than that.
//!
//! The note names the very file that it is in, as the identity does, and is replaced by another file each time, about once a
//! second while there is news. So a copy of the whole directory is known, too, even if it is written over the files that
//! were there: it brings a note that speaks of another file.
//!
//! It is synced at a start alone. A process that dies leaves it; a power cut may bring an older one back, which is true, too:
//! what it counts was on stable storage before.

use super::file::Birth;
use super::{Identity, IdentityError, checked_line, io_error};
use crate::limits;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

/// What the last process left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Note {
    /// It is not there.
    Missing,
    /// It is corrupt, or the power failed before it was on the disk.
    Unreadable,
    /// It was copied from somewhere.
    Copied(u64),
    Own(u64),
}

/// Reads the note of the last process. `is_certain`: whether this version has left one there.
pub(super) fn read(directory: &Path, is_certain: bool) -> Result<Note, IdentityError> {
    let path = directory.join(NAME);
    let read = File::open(&path).and_then(|file| Ok((Birth::of(&file)?, io::read_to_string(file)?)));
    let (birth, text) = match read {
        Ok(read) => read,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Note::Missing),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => return Ok(Note::Unreadable),
        Err(error) => return Err(io_error("read", &path, error)),
    };
    let mut words = checked_line::decode(&text).unwrap_or_default().split_whitespace();
    let Some(recorded) = words.next().and_then(|number| number.parse().ok()) else {
        return Ok(Note::Unreadable);
    };
    let is_own = match words.next() {
        Some(inode) => {
            let born = words.next().unwrap_or_default().to_owned();
            birth.is(&Birth { inode: inode.to_owned(), born })
        }
        // As a version before this one wrote it.
        None => !is_certain,
    };
    Ok(if is_own { Note::Own(recorded) } else { Note::Copied(recorded) })
}

/// Replaces the note.
pub(super) fn write(directory: &Path, recorded: u64, is_synced: bool) -> io::Result<()> {
    let aside = directory.join(format!("{NAME}.new"));
    let mut file = File::create(&aside)?;
    let Birth { inode, born } = Birth::of(&file)?;
    file.write_all(checked_line::encode(&format!("{recorded} {inode} {born}")).as_bytes())?;
    if is_synced {
        file.sync_all()?;
    }
    std::fs::rename(aside, directory.join(NAME))
}

/// Keeps the note true for as long as the process runs.
pub(crate) async fn keep(identity: Arc<Identity>) {
    let mut looks = tokio::time::interval(limits::RECORDED_NOTE_INTERVAL);
    let mut noted = None;
    loop {
        looks.tick().await;
        let recorded = identity.recorded().sum();
        if noted == Some(recorded) {
            continue;
        }
        let own = Arc::clone(&identity);
        let written = tokio::task::spawn_blocking(move || own.witness()).await;
        match written {
            Ok(Ok(())) => noted = Some(recorded),
            Ok(Err(error)) => tracing::debug!(%error, "how much is on record could not be noted"),
            Err(_) => return,
        }
    }
}

/// Returns once the identity file has gone. Somebody has emptied the directory or put it elsewhere, and what is written from now on is lost
/// with the process.
pub(crate) async fn until_gone(identity: &Identity) -> IdentityError {
    let mut looks = tokio::time::interval(limits::LISTING_INTERVAL);
    loop {
        looks.tick().await;
        let file = identity.directory.join(super::file::NAME);
        if let Ok(Ok(false)) = tokio::task::spawn_blocking(move || file.try_exists()).await {
            return IdentityError::Gone { directory: identity.directory.clone() };
        }
    }
}

impl Identity {
    /// Notes how much is on record now.
    ///
    /// # Errors
    /// As the file system says.
    pub(crate) fn witness(&self) -> io::Result<()> {
        // Whoever has the directory next writes it then.
        let lock = self.lock.lock();
        if lock.is_none() {
            return Ok(());
        }
        write(&self.directory, self.recorded.sum(), false)
    }
}

/// The file's name in the data directory.
pub(super) const NAME: &str = "recorded";
