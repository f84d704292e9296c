//! Storage's error types, one for each kind of operation.

use raftline_proto::entry::EntryError;
use raftline_proto::ids::{EntryId, GroupId, Index, Offset, Position, Term};
use std::io;
use std::path::{Path, PathBuf};

/// The operator advice that is appended to messages about a corrupt log.
pub const CORRUPTION_ADVICE: &str = "Check the disk for faults. This broker repairs its replica from the \
    other replicas, and needs no restart. If there are none, restore an intact copy of the log, and \
    restart the broker. See \"Corrupt replicas\" in docs/recovery.md";

/// The reason why a log could not be opened. Nothing on disk was changed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A file system operation failed.
    #[error("{}: {source}", file.display())]
    Io {
        /// The file or directory.
        file: PathBuf,
        source: io::Error,
    },
    /// Bytes that were known to be durable are corrupt or missing. They are not truncated, because they may have been
    /// acknowledged.
    #[error("{}, in data that was already fsynced: {reason}. {CORRUPTION_ADVICE}", damaged_place(file, *at, reason))]
    Corrupt {
        /// The corrupt segment file, or the log's directory if a segment is missing.
        file: PathBuf,
        /// The offset within the file.
        at: u64,
        /// The location of the corruption, as a byte position in the whole log.
        position: Position,
        /// The byte position up to which the log was known to be fsynced.
        floor: Position,
        reason: Damage,
    },
    /// Written by a newer Raftline.
    #[error("{}: {what} version {found} is newer than version {known}, the newest that this program supports: run a newer \
     Raftline", file.display())]
    NewerVersion {
        file: PathBuf,
        /// The versioned structure: "segment format" or "entry".
        what: &'static str,
        found: u16,
        /// The newest version that this build supports.
        known: u16,
    },
    /// The directory belongs to another group: it was moved or copied.
    #[error("{} belongs to another partition, so log directories were mixed up: the directory of Raft group \
        {expected} holds the log of Raft group {found}. Stop the broker, and put the right directory back. If \
        that directory is lost, move the wrong one away, and the broker rebuilds the replica", file.display())]
    WrongGroup {
        file: PathBuf,
        /// The group whose log was being opened.
        expected: GroupId,
        /// The group in the segment's header.
        found: GroupId,
    },
}

/// The way in which a log's bytes are invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// The bytes are not a valid entry.
    #[error("{0}")]
    Entry(EntryError),
    /// A valid entry in a newer layout.
    #[error("an entry has the unknown format version {found}")]
    NewerEntry { found: u8 },
    /// A valid entry of another group.
    #[error("an entry belongs to another partition's log")]
    Group {
        /// The group that owns the log.
        expected: GroupId,
        /// The group in the entry's header.
        found: GroupId,
    },
    /// A valid entry with an unexpected index.
    #[error("entries are missing or out of order: expected entry {expected}, found entry {found}")]
    Index { expected: Index, found: Index },
    /// A valid entry whose base offset is not the next offset after the previous entry.
    #[error(
        "record offsets are not consecutive: expected an entry that starts at offset {expected}, found one that \
         starts at {found}"
    )]
    Offset { expected: Offset, found: Offset },
    /// A valid entry whose term is lower than the previous entry's. It is left over from earlier contents of the log.
    #[error("an entry of Raft term {found} follows one of the later term {previous}")]
    Term {
        /// The term of the previous entry.
        previous: Term,
        found: Term,
    },
    /// The segment header is invalid.
    #[error("{0}")]
    Header(#[from] HeaderError),
    /// The segment continues after an entry that the log lacks, so an earlier segment is missing or corrupt.
    #[error(
        "an earlier segment is missing or corrupt, so the log lacks entry {} of term {}",
        previous.index, previous.term
    )]
    Detached {
        /// The entry after which the segment continues.
        previous: EntryId,
    },
    /// The log ends before the position known to have been fsynced, although none of its bytes is invalid. Data was
    /// zeroed or a segment is missing.
    #[error("the log ends too early, because one of its files was deleted or partly zeroed")]
    Missing,
}

impl From<EntryError> for Damage {
    fn from(error: EntryError) -> Self {
        Self::Entry(error)
    }
}

/// The reason why a segment header is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// The file is too short, or its header was never written.
    #[error("the segment header was never written")]
    Absent,
    /// The file is not a segment.
    #[error("the file is not a log segment: its magic number is {found:#010x}")]
    Magic {
        /// The value in the magic field.
        found: u32,
    },
    /// The header's checksum does not match.
    #[error("segment header checksum mismatch: {stored:08x} stored, {computed:08x} computed")]
    Crc {
        /// The checksum stored in the header.
        stored: u32,
        /// The checksum of the header's bytes.
        computed: u32,
    },
    /// Written by a newer Raftline.
    #[error("the segment header has the unknown format version {found}")]
    Version { found: u16 },
    /// A field of the segment header is out of range.
    #[error("segment header field {0} is out of range")]
    Range(&'static str),
    /// The segment header was written for another segment file.
    #[error(
        "the file was renamed or overwritten: found the header of segment {found} in the file of segment {expected}"
    )]
    Sequence {
        /// The segment number in the file's name.
        expected: u64,
        /// The segment number in the header.
        found: u64,
    },
}

/// A failed append, usually because the disk is full. The log remains usable and ends at `last`.
///
/// After a partial write, complete rejected entries may remain in the file. They become void once another entry is
/// written. A restart before that recovers them, as it may recover any unacknowledged entry.
#[derive(Debug, thiserror::Error)]
#[error("failed to append to the log: {source}")]
pub struct AppendError {
    /// The last entry that the log really holds.
    pub last: EntryId,
    pub source: io::Error,
}

/// The reason why a compaction failed. The log is intact, and the job's files are removed.
#[derive(Debug, thiserror::Error)]
pub enum CompactionError {
    /// Only durable entries can be compacted.
    #[error("the records to compact are not fsynced yet. No action is needed")]
    NotDurable {
        /// The entry through which the log was to be compacted.
        through: Index,
        /// The last durable entry.
        durable: EntryId,
    },
    /// Another job for this log is running, or its result has been neither installed nor dropped.
    #[error("a compaction of this log is already running. No action is needed")]
    Running,
    /// The job's cancel flag was set.
    #[error("the compaction was cancelled")]
    Cancelled,
    /// The log was trimmed or reset while the job ran.
    #[error("{}: this segment was deleted or replaced during the compaction, for example by retention. No \
        action is needed", file.display())]
    Changed {
        /// The segment file that was removed or replaced.
        file: PathBuf,
    },
    /// The output of one segment does not fit on the disk. The other segments may have shrunk.
    #[error(
        "the disk has no space to rewrite a segment, which needs {needed_bytes} bytes beyond --disk-reserve"
    )]
    NoSpace { needed_bytes: u64 },
    /// A file system operation failed, for example on a full disk.
    #[error("{}: {source}", file.display())]
    Io { file: PathBuf, source: io::Error },
    /// An input segment is corrupt.
    #[error("{} is damaged at byte {at}: {reason}. {CORRUPTION_ADVICE}", file.display())]
    Corrupt {
        file: PathBuf,
        /// The offset within the file.
        at: u64,
        /// The location of the corruption, as a byte position in the whole log.
        position: Position,
        reason: Damage,
    },
}

/// The reason why the result of a compaction or repair was not installed.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    /// A file system operation failed. Some of the first new segments may already be installed, and the log is intact.
    /// Retry later.
    #[error("{}: {source}", file.display())]
    Io { file: PathBuf, source: io::Error },
    /// An fsync failed. Stop the process.
    #[error("{}: {source}", file.display())]
    SyncFailed {
        /// The file or directory.
        file: PathBuf,
        source: io::Error,
    },
}

/// The reason why a read failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The requested data is before the start of the log.
    #[error("the requested data was deleted: the log now starts at offset {offset}")]
    Trimmed {
        /// The entry before the log's first entry.
        previous: EntryId,
        /// The offset of the log's first record.
        offset: Offset,
    },
    /// The file could not be opened, usually for lack of descriptors. Its contents may be intact.
    #[error("{}: {}", file.display(), without_path(file, source))]
    Io { file: PathBuf, source: io::Error },
    /// Written bytes cannot be read: the file is missing or was shortened, or a sector is bad.
    #[error("cannot read {} at byte {at}: {}", file.display(), without_path(file, source))]
    Unreadable {
        file: PathBuf,
        /// The offset within the file.
        at: u64,
        /// The location of the unreadable bytes, as a byte position in the whole log.
        position: Position,
        source: io::Error,
    },
    /// The bytes failed verification and are not served.
    #[error("{} is damaged at byte {at}: {reason}", file.display())]
    Corrupt {
        file: PathBuf,
        /// The offset within the file.
        at: u64,
        /// The location of the corruption, as a byte position in the whole log.
        position: Position,
        reason: Damage,
    },
}

impl ReadError {
    /// Returns whether the log has lost data, so that a retry would fail too.
    #[must_use]
    pub const fn is_damage(&self) -> bool {
        match self {
            Self::Trimmed { .. } | Self::Io { .. } => false,
            Self::Unreadable { .. } | Self::Corrupt { .. } => true,
        }
    }
}

/// Says where a log is damaged. After a gap, the named file itself is intact.
fn damaged_place(file: &Path, at: u64, reason: &Damage) -> String {
    match reason {
        Damage::Detached { .. } => format!("the log has a gap before {}", file.display()),
        _ => format!("{} is damaged at byte {at}", file.display()),
    }
}

/// Returns the error's message without its leading file name.
fn without_path(file: &Path, error: &io::Error) -> String {
    let message = error.to_string();
    let prefix = format!("{}: ", file.display());
    message
        .strip_prefix(&prefix)
        .map(str::to_owned)
        .unwrap_or(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_error_names_the_file_once() {
        let file = PathBuf::from("/d/1.segment");
        let position = Position(64);
        for said in ["/d/1.segment: too short", "too short"] {
            let file = file.clone();
            let source = io::Error::other(said);
            let shown = ReadError::Unreadable {
                file,
                at: 64,
                position,
                source,
            }
            .to_string();
            assert_eq!(shown, "cannot read /d/1.segment at byte 64: too short");
        }
    }
}
