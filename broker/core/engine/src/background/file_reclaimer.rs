//! The thread that frees the disk space of deleted log files (the trash). It works in small steps with pauses, because
//! freeing gigabytes at once stalls every fsync on the disk.
//!
//! A large file is truncated step by step, but only if nothing else uses it. Slices of its memory map may be on their
//! way to a socket, and a backup may have it open or hard-linked.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use raftline_platform::lease_file;
use raftline_proto::time::Monotonic;
use raftline_storage::{Disk, RealDisk};

use crate::limits;
use crate::panic_guard::AbortOnPanic;
use crate::view::NodeView;
use raftline_common::clock::Clock;
use raftline_executor::trash::{Trash, origin_of};

/// The dependencies of the thread that frees the disk space of deleted files.
pub(crate) struct FileReclaimer {
    pub(crate) disk: RealDisk,
    pub(crate) data_dir: PathBuf,
    pub(crate) reserve_bytes: u64,
    pub(crate) clock: Clock,
    pub(crate) view: Arc<NodeView>,
}

impl FileReclaimer {
    /// Starts the thread, which exits within one step after all senders are dropped. Files that it has not freed by
    /// then are found again when the broker next starts.
    pub(crate) fn spawn(self) -> io::Result<(mpsc::Sender<Trash<RealDisk>>, JoinHandle<()>)> {
        let (sender, receiver) = mpsc::channel();
        let thread = Builder::new()
            .name("free".into())
            .stack_size(limits::SMALL_STACK_BYTES)
            .spawn(move || {
                let _guard = AbortOnPanic;
                self.run(&receiver);
            })?;
        Ok((sender, thread))
    }

    fn run(&self, receiver: &mpsc::Receiver<Trash<RealDisk>>) {
        let mut queue = TrashQueue::default();
        let mut next_step = Monotonic::ZERO;
        let appended = || self.view.counts.appended_bytes.get();
        loop {
            let trash_bytes = if queue.is_empty() { 0 } else { queue.bytes };
            self.view.counts.trash_bytes.store(trash_bytes, Relaxed);

            let received = if queue.is_empty() {
                let received = receiver.recv();
                queue = TrashQueue {
                    appended: appended(),
                    ..TrashQueue::default()
                };
                received.map_err(RecvTimeoutError::from)
            } else {
                receiver.recv_timeout(next_step.since(self.clock.monotonic()))
            };

            let now = self.clock.monotonic();
            match received {
                Ok(Trash::Named(path)) => {
                    queue.bytes += file_bytes(&path);
                    queue.paths.push_back(TrashPath::new(path, now));
                }
                // The file holds a descriptor, so close it at once.
                Ok(Trash::Nameless(file)) => drop(file),
                Err(RecvTimeoutError::Disconnected) => return,
                Err(RecvTimeoutError::Timeout) => {
                    let room = self
                        .disk
                        .free_bytes(&self.data_dir)
                        .unwrap_or(0)
                        .saturating_sub(self.reserve_bytes);

                    if let Err(error) = queue.step(&self.disk, now) {
                        // The kernel reports the error only once, so the log's next fsync of that directory would
                        // wrongly succeed.
                        tracing::error!(%error, "an fsync failed: the broker stops at once, because recent \
                            changes may not be on the disk. Check the disk");
                        std::process::abort();
                    }

                    let ended = self.clock.monotonic();
                    next_step = ended + queue.pause(ended, ended.since(now), appended(), room);
                }
            }
        }
    }
}

#[derive(Default)]
struct TrashQueue {
    /// The deleted files and directories whose disk space is still to be freed. The first one is being freed now.
    paths: VecDeque<TrashPath>,
    /// The deleted files that were still open elsewhere, and the directories that contain such a file. Each has the
    /// time of its next attempt, and the earliest is first.
    in_use: VecDeque<(Monotonic, TrashPath)>,
    /// The total bytes that the broker had appended to its logs when this thread last freed part of a deleted file.
    appended: u64,
    /// The bytes of deleted files that this thread must still free before it pauses again, so that disk space is freed
    /// as fast as producers use it.
    owed_bytes: u64,
    /// The size of the queued files.
    bytes: u64,
}

struct TrashPath {
    path: PathBuf,
    since: Monotonic,
    /// Whether this path is ready for its disk space to be freed. A directory is ready once its files are queued. A
    /// file is ready once the rename that marked it as deleted is fsynced.
    is_prepared: bool,
}

impl TrashPath {
    const fn new(path: PathBuf, since: Monotonic) -> Self {
        Self {
            path,
            since,
            is_prepared: false,
        }
    }
}

/// The result of an attempt to truncate a file.
enum ShrinkOutcome {
    Done,
    InUse,
    /// The file cannot be truncated gradually, and must be removed in one step.
    Refused,
}

impl TrashQueue {
    fn is_empty(&self) -> bool {
        self.paths.is_empty() && self.in_use.is_empty()
    }

    /// Performs one step of freeing deleted files: lists one directory, or truncates or removes one file. Fails only if
    /// an fsync fails.
    fn step(&mut self, disk: &RealDisk, now: Monotonic) -> io::Result<()> {
        let due = self.in_use.partition_point(|(at, _)| *at <= now);
        self.paths
            .extend(self.in_use.drain(..due).map(|(_, trash)| trash));

        let Some(mut trash) = self.paths.pop_front() else {
            return Ok(());
        };
        let Ok(facts) = fs::symlink_metadata(&trash.path) else {
            return Ok(());
        };
        if facts.is_dir() && !trash.is_prepared {
            self.queue_files(disk, trash);
            return Ok(());
        }

        let shrinking =
            if facts.is_file() && facts.nlink() == 1 && facts.len() > limits::FREE_STEP_BYTES {
                shrink(&mut trash, facts.len() - limits::FREE_STEP_BYTES)?
            } else if facts.is_dir()
                && disk
                    .list(&trash.path)
                    .map_or(true, |names| !names.is_empty())
            {
                ShrinkOutcome::InUse
            } else {
                ShrinkOutcome::Refused
            };

        match shrinking {
            ShrinkOutcome::Done => {
                self.bytes = self.bytes.saturating_sub(limits::FREE_STEP_BYTES);
                self.owed_bytes = self.owed_bytes.saturating_sub(limits::FREE_STEP_BYTES);
                self.paths.push_front(trash);
            }
            // If the file were unlinked now, the thread that closes it would free it: a checkpoint, or a socket's
            // thread.
            ShrinkOutcome::InUse if now < trash.since + limits::FREE_IN_USE_WAIT_MAX => {
                self.in_use.push_back((now + limits::FREE_PAUSE_MAX, trash));
            }
            ShrinkOutcome::InUse | ShrinkOutcome::Refused => {
                self.bytes = self.bytes.saturating_sub(facts.len());
                self.owed_bytes = self.owed_bytes.saturating_sub(facts.len());
                Trash::Named(trash.path).free(disk);
            }
        }

        Ok(())
    }

    /// Puts a directory's files at the front of the queue, followed by the directory.
    fn queue_files(&mut self, disk: &RealDisk, TrashPath { path, since, .. }: TrashPath) {
        self.paths.push_front(TrashPath {
            path: path.clone(),
            since,
            is_prepared: true,
        });
        for name in disk.list(&path).unwrap_or_default() {
            self.paths
                .push_front(TrashPath::new(path.join(name), since));
        }
    }

    /// Returns how long to pause after a step of freeing deleted files that lasted `took`. `appended` is the total
    /// bytes that the broker has appended to its logs. `room` is the free disk space above the amount that must stay
    /// free.
    fn pause(&mut self, now: Monotonic, took: Duration, appended: u64, room: u64) -> Duration {
        // Free twice the appended bytes, so that the queue shrinks even if retention deletes as fast as producers
        // write.
        self.owed_bytes += 2 * (appended - std::mem::replace(&mut self.appended, appended));

        let Some(next) = self.paths.front() else {
            self.owed_bytes = 0;
            return self
                .in_use
                .front()
                .map_or(Duration::ZERO, |(at, _)| at.since(now));
        };

        let is_behind =
            self.owed_bytes > limits::FREE_STEP_BYTES || now >= next.since + limits::FREE_WAIT_MAX;
        if is_behind || room < limits::FREE_HEADROOM_BYTES_MIN {
            return Duration::ZERO;
        }

        (took * limits::FREE_PAUSE_FACTOR).min(limits::FREE_PAUSE_MAX)
    }
}

/// Returns the size of a file, or of a directory's files. A file with another hard link frees no space.
fn file_bytes(path: &Path) -> u64 {
    match fs::symlink_metadata(path) {
        Ok(facts) if facts.is_dir() => {
            let entries = fs::read_dir(path).into_iter().flatten().flatten();
            entries.map(|entry| file_bytes(&entry.path())).sum()
        }
        Ok(facts) if facts.nlink() == 1 => facts.len(),
        Ok(_) | Err(_) => 0,
    }
}

/// Truncates a deleted file to `len` bytes, to free part of its disk space. Fails only if an fsync fails.
fn shrink(trash: &mut TrashPath, len: u64) -> io::Result<ShrinkOutcome> {
    // Make the rename durable first, or a power cut could put the truncated file back into its log.
    if !trash.is_prepared
        && let Some(origin) = origin_of(&trash.path)
    {
        let Ok(directory) = File::open(origin) else {
            return Ok(ShrinkOutcome::Refused);
        };
        directory.sync_all()?;
    }

    trash.is_prepared = true;
    Ok(match shrink_if_unused(&trash.path, len) {
        Ok(()) => ShrinkOutcome::Done,
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => ShrinkOutcome::InUse,
        Err(_) => ShrinkOutcome::Refused,
    })
}

fn shrink_if_unused(path: &Path, len: u64) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    lease_file(&file)?;
    file.set_len(len)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_storage::DiskFile;

    const STEP: u64 = limits::FREE_STEP_BYTES;

    /// Creates the file `name`, which is four bytes longer than two truncation steps. Returns it with a deletion queue
    /// that holds the first component of its path.
    fn trash(name: &str) -> (tempfile::TempDir, RealDisk, TrashQueue, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let disk = RealDisk::new(dir.path()).unwrap();
        let file = dir.path().join(name);
        disk.create_dir_all(file.parent().unwrap()).unwrap();
        disk.create_dir_all(&dir.path().join("7")).unwrap();
        disk.create(&file)
            .unwrap()
            .write_at(&[io::IoSlice::new(b"last")], 2 * STEP)
            .unwrap();

        let first = TrashPath::new(
            dir.path().join(name.split('/').next().unwrap()),
            Monotonic::ZERO,
        );

        (
            dir,
            disk,
            TrashQueue {
                paths: [first].into(),
                ..TrashQueue::default()
            },
            file,
        )
    }

    /// Frees everything, and returns the file's successive lengths.
    fn lengths(disk: &RealDisk, mut queue: TrashQueue, file: &Path) -> Vec<u64> {
        let mut now = Monotonic::ZERO;
        let mut lengths = Vec::new();
        while !queue.is_empty() {
            lengths.extend(fs::metadata(file).map(|facts| facts.len()));
            queue.step(disk, now).unwrap();
            now = now + queue.pause(now, Duration::ZERO, 0, u64::MAX);
        }
        assert!(!file.exists());
        lengths.dedup();
        lengths
    }

    #[test]
    fn files_and_directories_are_freed_in_steps() {
        for name in ["7.1.deleted", "7.1.deleted/1.segment"] {
            let (dir, disk, queue, file) = trash(name);
            assert_eq!(lengths(&disk, queue, &file), [2 * STEP + 4, STEP + 4, 4]);
            assert_eq!(disk.list(dir.path()).unwrap(), ["7"]);
        }
    }

    #[test]
    fn mapped_or_linked_file_is_not_truncated() {
        let (_dir, disk, queue, file) = trash("7.1.deleted/1.segment");
        let slice = disk
            .open(&file)
            .unwrap()
            .read_in_memory(2 * STEP, 2 * STEP + 4)
            .unwrap()
            .unwrap();
        assert_eq!(lengths(&disk, queue, &file), [2 * STEP + 4]);
        assert_eq!(slice, "last");

        let (dir, disk, queue, file) = trash("7.1.deleted");
        fs::hard_link(&file, dir.path().join("backup")).unwrap();
        assert_eq!(lengths(&disk, queue, &file), [2 * STEP + 4]);
    }

    #[test]
    fn freeing_does_not_pause_while_space_is_low_or_writers_are_ahead() {
        let (_dir, disk, mut queue, _) = trash("7.1.deleted");
        let now = Monotonic::ZERO;
        let took = Duration::from_millis(1);
        assert_eq!(queue.pause(now, took, 0, 0), Duration::ZERO);
        assert_eq!(
            queue.pause(now + limits::FREE_WAIT_MAX, took, 0, u64::MAX),
            Duration::ZERO
        );
        assert_eq!(queue.pause(now, took, STEP, u64::MAX), Duration::ZERO);

        queue.step(&disk, now).unwrap();
        assert_eq!(
            queue.pause(now, took, STEP, u64::MAX),
            took * limits::FREE_PAUSE_FACTOR
        );
    }
}
