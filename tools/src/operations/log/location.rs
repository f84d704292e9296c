//! Finds the logs in a broker's data directory, or in the directory that holds one Raft group's segment files.

use super::disk::ReadOnlyDisk;
use crate::support::failure::{Code, fail};
use anyhow::Context as _;
use raftline_collections::Order;
use raftline_executor::shard_dirs::{self, check_promised, current_dir, is_staged};
use raftline_identity::{CopyPolicy, Identity};
use raftline_proto::ids::{GroupId, Position};
use raftline_storage::segment::{HEAD_BYTES_MAX, SegmentHeader, sequence_of};
use raftline_storage::{Disk, DiskFile, Log, OpenError, Overlay, StateFile, log_dir};
use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};

/// A read-only view of a broker's files with its write-ahead journals applied. It shows the logs as the broker would
/// recover them at its next start.
pub type OfflineDisk = Overlay<ReadOnlyDisk>;

/// The location of one Raft group's log, and how far it is known to be fsynced.
#[derive(Clone, Debug)]
pub struct LogLocation {
    pub group: GroupId,
    /// The directory that holds the segments.
    pub dir: PathBuf,
    /// The byte position up to which the log is known to be fsynced. It is `None` if the file that records this is
    /// missing. In that case, a log that lost its last entries looks like one that was always shorter.
    pub floor: Option<Position>,
    /// The view of the files from which the log is read. It includes the write-ahead journals, which may hold the only
    /// copy of the last entries.
    disk: OfflineDisk,
}

impl LogLocation {
    /// Opens the log for reading.
    ///
    /// # Errors
    /// The log is corrupt in a part that is known to be fsynced, or cannot be read.
    pub fn open(&self) -> Result<Log<OfflineDisk>, OpenError> {
        Log::inspect(
            self.disk.clone(),
            &self.dir,
            self.group,
            self.floor.unwrap_or_default(),
        )
    }
}

/// Returns the logs in `path`, sorted by Raft group. With `wanted`, returns only the log of that Raft group.
///
/// # Errors
/// No matching log exists.
pub fn find(path: &Path, wanted: Option<GroupId>) -> anyhow::Result<Vec<LogLocation>> {
    let groups = path.join("groups");
    let mut places = if groups.is_dir() {
        of_broker(path, &groups)?
    } else {
        vec![of_group(path)?]
    };

    if let Some(wanted) = wanted {
        let all: Vec<String> = places.iter().map(|place| place.group.to_string()).collect();
        places.retain(|place| place.group == wanted);
        if places.is_empty() {
            fail!(
                Code::NotFound,
                "{} holds no Raft group {wanted}. It holds these groups: {}",
                path.display(),
                all.join(", ")
            );
        }
    }

    places.order_by_key(|place| place.group);
    Ok(places)
}

fn of_broker(path: &Path, groups: &Path) -> anyhow::Result<Vec<LogLocation>> {
    let mut vouched = DurableFloors::read(path)?;
    let disk = journals(path)?;
    let mut places = Vec::new();
    for name in ReadOnlyDisk
        .list(groups)
        .with_context(|| format!("cannot list {}", groups.display()))?
    {
        // Other names belong to groups that are being deleted.
        if let Ok(group) = name.parse().map(GroupId) {
            let floor = vouched.take(group);
            places.push(LogLocation {
                group,
                dir: groups.join(name),
                floor,
                disk: disk.clone(),
            });
        }
    }

    // A floor without a directory means that all durable data was lost. Deleted groups leave no floor behind.
    let mut gone: Vec<_> = vouched
        .floors
        .into_iter()
        .filter(|(_, floor)| *floor > Position::ZERO)
        .collect();
    gone.order_by_key(|(group, _)| *group);
    places.extend(gone.into_iter().map(|(group, floor)| {
        let dir = groups.join(group.to_string());
        LogLocation {
            group,
            dir,
            floor: Some(floor),
            disk: disk.clone(),
        }
    }));

    Ok(places)
}

fn journals(data_dir: &Path) -> anyhow::Result<OfflineDisk> {
    Overlay::of(ReadOnlyDisk, data_dir, Identity::incarnation_of(data_dir)).with_context(|| {
        format!(
            "the journal files in {}, which hold the broker's latest writes, cannot be read",
            data_dir.display()
        )
    })
}

/// The byte position up to which each log of a broker is known to be fsynced. The positions are read from the state
/// file of each shard.
struct DurableFloors {
    floors: HashMap<GroupId, Position>,
    /// True if the state file of every shard exists. If one is missing, a log without a known fsynced position may have
    /// had one in that file.
    complete: bool,
}

impl DurableFloors {
    /// Reads the logs' fsynced positions from the state file of each shard in the data directory `path`.
    fn read(path: &Path) -> anyhow::Result<Self> {
        let names = ReadOnlyDisk
            .list(path)
            .with_context(|| format!("cannot list {}", path.display()))?;
        let number = |name: &String| {
            name.strip_prefix("shard-")
                .and_then(|number| number.parse().ok())
        };
        let shards: Vec<u32> = names.iter().filter_map(number).collect();
        let promised = shard_dirs::count(&Identity::shards_of(path).unwrap_or_default());
        let is_changing = (0..promised)
            .any(|shard| is_staged(&ReadOnlyDisk, path, shard, promised).unwrap_or(false));
        let count = if is_changing {
            promised
        } else {
            shards.iter().max().map_or(0, |last| last + 1)
        };

        let mut vouched = Self {
            floors: HashMap::new(),
            complete: count > 0,
        };

        for shard in 0..count {
            let dir = current_dir(&ReadOnlyDisk, path, shard, promised);
            let unreadable = || {
                format!(
                    "the state file (Raft terms and votes) in {} cannot be read",
                    dir.display()
                )
            };
            let there =
                StateFile::generation_of(&ReadOnlyDisk, &dir, shard).with_context(unreadable)?;
            vouched.complete &= there.is_some();

            let states = StateFile::inspect(&ReadOnlyDisk, &dir, shard).with_context(unreadable)?;
            vouched.floors.extend(
                states
                    .into_iter()
                    .map(|(group, state)| (group, state.floor)),
            );
        }

        Ok(vouched)
    }

    /// Removes and returns the position up to which a Raft group's log is fsynced. If no state file lists the Raft
    /// group, the position is zero, or unknown (`None`) if a state file is missing.
    fn take(&mut self, group: GroupId) -> Option<Position> {
        self.floors
            .remove(&group)
            .or_else(|| self.complete.then_some(Position::ZERO))
    }
}

/// Checks the data directory that contains `path` for damage outside the logs, in its state files and journals. Such
/// damage may stop the broker from starting, or make a truncated log look complete. Returns the directory and a
/// description of the damage, or `None` if there is no damage or no data directory.
///
/// # Errors
/// The directory's identity file or a journal cannot be read.
pub fn data_dir_damage(path: &Path) -> anyhow::Result<Option<(PathBuf, String)>> {
    let data_dir = match enclosing_data_dir(path) {
        _ if path.join("groups").is_dir() => path.to_owned(),
        Some((data_dir, _)) => data_dir,
        None => return Ok(None),
    };
    let promised = Identity::shards_of(&data_dir)?;
    let checked = check_promised(&ReadOnlyDisk, &data_dir, &promised, CopyPolicy::Adopted);

    let of_journal = |file: &PathBuf| {
        format!(
            "the file {} is corrupt. It is the broker's write-ahead log, so partition logs may be missing \
             their last entries",
            file.display()
        )
    };
    let damaged = journals(&data_dir)?.damaged().first().map(of_journal);

    Ok(checked
        .err()
        .map(|error| error.to_string())
        .or(damaged)
        .map(|damage| (data_dir, damage)))
}

/// Locates the log in the directory of one Raft group. If that directory is inside a data directory, its name gives the
/// Raft group's id, and the shard's state file gives the log's fsynced length. With that length, even the loss of all
/// segments is detected.
fn of_group(path: &Path) -> anyhow::Result<LogLocation> {
    let names = ReadOnlyDisk
        .list(path)
        .with_context(|| format!("cannot list {}", path.display()))?;
    let segments: Vec<String> = names
        .into_iter()
        .filter(|name| sequence_of(name).is_some())
        .collect();

    if let Some((data_dir, group)) = enclosing_data_dir(path) {
        let mut vouched = DurableFloors::read(&data_dir)?;
        // With neither segments nor a floor, there is nothing to check.
        if let Some(floor) = vouched
            .take(group)
            .filter(|floor| !segments.is_empty() || *floor > Position::ZERO)
        {
            return Ok(LogLocation {
                group,
                dir: log_dir(&data_dir, group),
                floor: Some(floor),
                disk: journals(&data_dir)?,
            });
        }
    }

    if segments.is_empty() {
        fail!(
            Code::NotFound,
            "{} holds no logs: specify a broker's data directory, or one Raft group's directory under `groups`",
            path.display()
        );
    }

    for name in &segments {
        if let Ok(Ok(header)) = head(&path.join(name)).map(|head| SegmentHeader::decode(&head)) {
            return Ok(LogLocation {
                group: header.group,
                dir: path.to_owned(),
                floor: None,
                disk: Overlay::bare(ReadOnlyDisk),
            });
        }
    }

    fail!(
        Code::CorruptData,
        "{} has segment files, but no segment file has a readable header. Check the file permissions. If \
         those are correct, the files are corrupt, so use another replica's copy",
        path.display()
    )
}

/// Returns the enclosing data directory and the Raft group's id, if the path has the form `DATA_DIR/groups/ID`.
fn enclosing_data_dir(path: &Path) -> Option<(PathBuf, GroupId)> {
    let path = path.canonicalize().ok()?;
    let group = path.file_name()?.to_str()?.parse().map(GroupId).ok()?;
    let groups = path.parent()?;
    (groups.file_name()? == "groups").then_some((groups.parent()?.to_owned(), group))
}

/// Reads the start of a file, where a segment's header is.
fn head(path: &Path) -> io::Result<Vec<u8>> {
    let file = ReadOnlyDisk.open(path)?;
    let length = file.len()?.min(HEAD_BYTES_MAX);
    let mut head = vec![0; usize::try_from(length).map_err(io::Error::other)?];
    file.read_at(&mut head, 0)?;
    Ok(head)
}
