//! A file in the data directory that lets a restarted broker detect a jump of the wall clock. Without it, a clock that
//! was set forward while the broker was down would be trusted, and retention would delete records too early.
//!
//! The file stores the offset between the wall clock and the time since boot, which is monotonic. That offset is
//! meaningless after a reboot, when only the other brokers' clocks can reveal a jump. A clock that was already found
//! wrong stays distrusted across a reboot, because the restarted broker may have too few peers to detect the error
//! again.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::limits;
use crate::view::NodeView;
use raftline_common::clock::Clock;
use raftline_identity::checked_line;
use raftline_shard::ClockDoubt;

/// The clock file, and the state that was last read from or written to it.
#[derive(Debug)]
pub struct ClockFile {
    file: PathBuf,
    boot_id: String,
    noted: ClockVerdict,
}

/// The result of the latest check of whether this broker's wall clock is correct.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct ClockVerdict {
    /// The correct time minus the time since boot, in milliseconds. `None` if unknown, as after a reboot.
    right: Option<i64>,
    is_doubted: bool,
}

impl ClockVerdict {
    /// Parses the file's one line: the boot id, the clock offset or `?`, and a marker word if the clock is distrusted.
    fn decode(text: &str, machine_start: &str) -> Option<Self> {
        let mut words = checked_line::decode(text)?.split_whitespace();
        let start = words.next()?;
        let right = words.next()?;
        let right = if right == "?" {
            None
        } else {
            Some(right.parse().ok()?)
        };
        let right = right.filter(|_| start == machine_start && !start.is_empty());

        Some(Self {
            right,
            is_doubted: words.next() == Some(DOUBTED),
        })
    }

    fn encode(&self, machine_start: &str) -> String {
        let right = self
            .right
            .map_or_else(|| "?".to_owned(), |right| right.to_string());
        let doubted = if self.is_doubted { DOUBTED } else { "" };
        checked_line::encode(&format!("{machine_start} {right} {doubted}"))
    }

    fn is_worth_noting_after(&self, before: &Self) -> bool {
        let moved = match (self.right, before.right) {
            (Some(now), Some(before)) => now.abs_diff(before) >= WORTH_NOTING_MS,
            (now, before) => now != before,
        };
        moved || self.is_doubted != before.is_doubted
    }
}

impl ClockFile {
    /// Reads the clock file in `data_dir`. A missing or unreadable file counts as empty.
    pub fn read(data_dir: &Path) -> Self {
        let machine_start = raftline_platform::boot_id().unwrap_or_default();
        let file = data_dir.join(NAME);
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        let noted = ClockVerdict::decode(&text, &machine_start).unwrap_or_default();

        Self {
            file,
            boot_id: machine_start,
            noted,
        }
    }

    /// Returns the reason to distrust the wall clock, if there is one: the clock has jumped, or it was found wrong
    /// earlier and nothing shows that it was corrected. `ahead` is the wall clock minus the time since boot.
    pub fn doubt(&self, ahead: i64) -> Option<ClockDoubt> {
        let ClockVerdict { right, is_doubted } = self.noted;
        match right.map(|right| ahead.saturating_sub(right)) {
            Some(off) => (off.saturating_abs() > limits::CLOCK_JUMP_MS)
                .then_some(ClockDoubt { ahead: Some(off) }),
            None => is_doubted.then_some(ClockDoubt { ahead: None }),
        }
    }

    /// Keeps the file up to date for as long as the process runs.
    pub async fn keep(mut self, view: Arc<NodeView>) {
        let mut looks = tokio::time::interval(limits::CLOCK_FILE_INTERVAL);
        let mut was_doubted = false;
        loop {
            looks.tick().await;
            let ahead = Clock::boot_wall_time();
            match view.clock_doubt() {
                Some(doubt) => {
                    was_doubted = true;
                    let right = doubt.ahead.map(|off| ahead.saturating_sub(off));
                    self = self
                        .write(ClockVerdict {
                            right,
                            is_doubted: true,
                        })
                        .await;
                }
                None if std::mem::take(&mut was_doubted) || self.doubt(ahead).is_none() => {
                    self = self
                        .write(ClockVerdict {
                            right: Some(ahead),
                            is_doubted: false,
                        })
                        .await;
                }
                // The clock has just jumped, and the view is about to report a doubt.
                None => {}
            }
        }
    }

    /// Saves the wall clock's offset from the time since boot, without an fsync. A power cut is followed by a reboot,
    /// which makes the saved offset useless anyway.
    async fn write(mut self, now: ClockVerdict) -> Self {
        if !now.is_worth_noting_after(&self.noted) {
            return self;
        }

        self.noted = now;
        let file = self.file.clone();
        let text = now.encode(&self.boot_id);
        let written = tokio::task::spawn_blocking(move || replace(&file, &text)).await;
        if let Ok(Err(error)) = written {
            tracing::debug!(file = %self.file.display(), %error, "failed to save the clock's state. After \
                a restart, the broker may not notice that its clock jumped, and retention could delete \
                records too early. Check the disk if this repeats");
        }

        self
    }
}

fn replace(file: &Path, text: &str) -> io::Result<()> {
    let aside = file.with_extension("new");
    std::fs::write(&aside, text)?;
    std::fs::rename(aside, file)
}

const NAME: &str = "clock";

const DOUBTED: &str = "doubted";

/// The smallest change of the wall clock's offset from the time since boot for which the broker saves that offset
/// again. Smaller changes are ignored, because time synchronisation adjusts the clock slightly all the time.
const WORTH_NOTING_MS: u64 = 1000;

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 24 * 3_600_000;

    fn off(note: &ClockFile, ahead: i64) -> Option<Option<i64>> {
        note.doubt(ahead).map(|doubt| doubt.ahead)
    }

    #[tokio::test]
    async fn clock_jump_between_processes_is_detected_unless_the_machine_rebooted() {
        let directory = tempfile::tempdir().unwrap();
        let first = ClockFile::read(directory.path());
        assert_eq!(off(&first, 8 * DAY), None, "nothing is known yet");

        drop(
            first
                .write(ClockVerdict {
                    right: Some(5000),
                    is_doubted: false,
                })
                .await,
        );

        let next = ClockFile::read(directory.path());
        assert!(off(&next, 5000 + 59_000).is_none() && off(&next, -54_000).is_none());
        assert_eq!(off(&next, 5000 + 8 * DAY), Some(Some(8 * DAY)));
        assert_eq!(off(&next, 5000 - 8 * DAY), Some(Some(-8 * DAY)));

        let file = directory.path().join(NAME);
        let text = std::fs::read_to_string(&file).unwrap();
        for other in [
            "",
            "5000",
            "another-start 5000\n",
            &text.replace("5000", "x"),
            &text.replace(" 5000", " 7000"),
        ] {
            std::fs::write(&file, other).unwrap();
            assert_eq!(
                off(&ClockFile::read(directory.path()), 8 * DAY),
                None,
                "{other:?}"
            );
        }
    }

    /// Brokers find a wrong wall clock by comparing clocks, which takes three running brokers. The first two brokers to
    /// restart must therefore remember that their clock was wrong.
    #[tokio::test]
    async fn wrong_clock_stays_doubted_until_it_is_corrected() {
        let directory = tempfile::tempdir().unwrap();
        let doubted = |right| ClockVerdict {
            right,
            is_doubted: true,
        };
        drop(
            ClockFile::read(directory.path())
                .write(doubted(Some(5000)))
                .await,
        );

        let next = ClockFile::read(directory.path());
        assert_eq!(off(&next, 5000 + DAY), Some(Some(DAY)));
        assert_eq!(off(&next, 5100), None, "the clock was corrected");

        drop(next.write(doubted(None)).await);
        assert_eq!(
            off(&ClockFile::read(directory.path()), 5000),
            Some(None),
            "the correct time is unknown"
        );

        std::fs::write(directory.path().join(NAME), "another-start 5000 doubted\n").unwrap();
        assert_eq!(
            off(&ClockFile::read(directory.path()), 5000),
            Some(None),
            "the machine rebooted"
        );
    }
}
