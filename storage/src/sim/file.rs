//! One simulated file: its live bytes, its durable bytes, and its unsynced sectors.

use super::Rng;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// The unit that a disk writes atomically.
const SECTOR_BYTES: u64 = 512;

/// The number of intermediate versions kept for a sector between two fsyncs.
const VERSIONS_MAX: usize = 4;

/// A way in which data becomes corrupt while a process is running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LiveCorruption {
    /// A bit of this byte flips.
    Flip { at: u64, bit: u32 },
    /// The sector that holds this byte reads as zeros.
    Lost { at: u64 },
    /// Reads of the sector that holds the byte `at` return the sector that holds the byte `meant`, as after a write to
    /// the wrong place.
    Misdirected { at: u64, meant: u64 },
    /// The file loses its end.
    Shortened {
        /// The file's new length.
        len: u64,
    },
}

/// A file's content. Cheap to clone: contents are shared until written.
#[derive(Clone, Default)]
pub(super) struct FileBytes {
    live: Arc<Vec<u8>>,
    durable: Arc<Vec<u8>>,
    /// The sectors written since the last fsync, each with its intermediate versions.
    unsynced: BTreeMap<u64, Vec<Vec<u8>>>,
    /// The number of fsyncs that have failed.
    pub(super) failures: u64,
}

impl FileBytes {
    pub(super) fn len(&self) -> u64 {
        self.live.len() as u64
    }

    pub(super) fn live(&self) -> &[u8] {
        &self.live
    }

    /// Returns the live bytes `[from, up_to)`, or `None` past the end.
    pub(super) fn range(&self, from: u64, up_to: u64) -> Option<&[u8]> {
        self.live
            .get(usize::try_from(from).ok()?..usize::try_from(up_to).ok()?)
    }

    pub(super) fn write(&mut self, at: u64, bytes: &[u8]) {
        let up_to = at + bytes.len() as u64;
        self.note_written(at, up_to);
        let live = grown(&mut self.live, up_to);
        live[index(at)..index(up_to)].copy_from_slice(bytes);
    }

    pub(super) fn zero(&mut self, from: u64, up_to: u64) {
        self.note_written(from, up_to);
        let live = grown(&mut self.live, up_to);
        live[index(from)..index(up_to)].fill(0);
    }

    fn note_written(&mut self, from: u64, up_to: u64) {
        if from >= up_to {
            return;
        }

        for sector in from / SECTOR_BYTES..up_to.div_ceil(SECTOR_BYTES) {
            match self.unsynced.get_mut(&sector) {
                None => drop(self.unsynced.insert(sector, Vec::new())),
                Some(versions) if versions.len() < VERSIONS_MAX => {
                    versions.push(sector_of(&self.live, sector))
                }
                Some(_) => {}
            }
        }
    }

    pub(super) fn sync(&mut self) {
        if self.unsynced.is_empty() && self.durable.len() == self.live.len() {
            return;
        }
        let durable = grown(&mut self.durable, self.live.len() as u64);
        for sector in std::mem::take(&mut self.unsynced).into_keys() {
            put_sector(durable, sector, &sector_of(&self.live, sector));
        }
    }

    /// Marks all sectors as clean without writing them, as a failed fsync does.
    pub(super) fn forget_unsynced(&mut self) {
        self.unsynced.clear();
        self.failures += 1;
    }

    pub(super) fn damage(&mut self, at: u64, bytes: &[u8]) -> io::Result<()> {
        let range = index(at)..index(at) + bytes.len();
        Arc::make_mut(&mut self.live)
            .get_mut(range)
            .ok_or(io::ErrorKind::UnexpectedEof)?
            .copy_from_slice(bytes);

        // The durable content may be shorter than the live content.
        let durable = Arc::make_mut(&mut self.durable);
        let from = index(at).min(durable.len());
        let count = bytes.len().min(durable.len() - from);
        durable[from..from + count].copy_from_slice(&bytes[..count]);
        Ok(())
    }

    /// Corrupts the live bytes only, like a fault in the page cache. Unsynced sectors are spared. Returns whether the
    /// corruption was applied.
    pub(super) fn corrupt_live(&mut self, corruption: LiveCorruption) -> bool {
        let is_unsynced = |at: u64| self.unsynced.contains_key(&(at / SECTOR_BYTES));
        match corruption {
            LiveCorruption::Flip { at, bit } if at < self.len() && !is_unsynced(at) => {
                Arc::make_mut(&mut self.live)[index(at)] ^= 1 << (bit % 8);
            }
            LiveCorruption::Lost { at } if at < self.len() && !is_unsynced(at) => {
                let from = index(at / SECTOR_BYTES * SECTOR_BYTES);
                let up_to = (from + index(SECTOR_BYTES)).min(self.live.len());
                Arc::make_mut(&mut self.live)[from..up_to].fill(0);
            }
            LiveCorruption::Misdirected { at, meant } if at < self.len() && !is_unsynced(at) => {
                let stray = sector_of(&self.live, meant / SECTOR_BYTES);
                put_sector(grown(&mut self.live, 0), at / SECTOR_BYTES, &stray);
            }
            LiveCorruption::Shortened { len } if len < self.len() && self.unsynced.is_empty() => {
                Arc::make_mut(&mut self.live).truncate(index(len));
            }
            LiveCorruption::Flip { .. }
            | LiveCorruption::Lost { .. }
            | LiveCorruption::Misdirected { .. }
            | LiveCorruption::Shortened { .. } => {
                return false;
            }
        }

        true
    }

    /// Returns the file after a power cut that only fsynced data survives.
    pub(super) fn durable_only(&self) -> Self {
        Self {
            live: Arc::clone(&self.durable),
            durable: Arc::clone(&self.durable),
            ..Self::default()
        }
    }

    /// Returns the file after a power cut. Each file randomly loses all, none or some of its unsynced sectors.
    pub(super) fn crashed(&self, rng: &mut Rng) -> Self {
        if self.unsynced.is_empty() && self.live.len() == self.durable.len() {
            return self.durable_only();
        }

        let keep_in_eighths = match rng.below(4) {
            0 => 0,
            1 => 8,
            _ => 1 + rng.below(7),
        };

        let mut content = self.durable.to_vec();
        if rng.below(8) < keep_in_eighths {
            content.resize(self.live.len().max(content.len()), 0);
        }

        for (sector, versions) in &self.unsynced {
            if rng.below(8) >= keep_in_eighths {
                continue;
            }
            let nth = index(rng.below(versions.len() as u64 + 1));
            let survivor = versions
                .get(nth)
                .cloned()
                .unwrap_or_else(|| sector_of(&self.live, *sector));
            put_sector(&mut content, *sector, &survivor);
        }

        let content = Arc::new(content);
        Self {
            live: Arc::clone(&content),
            durable: content,
            ..Self::default()
        }
    }
}

fn grown(content: &mut Arc<Vec<u8>>, up_to: u64) -> &mut Vec<u8> {
    let content = Arc::make_mut(content);
    if content.len() < index(up_to) {
        content.resize(index(up_to), 0);
    }
    content
}

/// Returns a sector's content, which is shorter at the end of the file.
fn sector_of(content: &[u8], sector: u64) -> Vec<u8> {
    let from = index(sector * SECTOR_BYTES).min(content.len());
    let up_to = index((sector + 1) * SECTOR_BYTES).min(content.len());
    content[from..up_to].to_vec()
}

/// Copies a sector into place, without extending the file.
fn put_sector(content: &mut [u8], sector: u64, bytes: &[u8]) {
    let from = index(sector * SECTOR_BYTES).min(content.len());
    let count = bytes.len().min(content.len() - from);
    content[from..from + count].copy_from_slice(&bytes[..count]);
}

fn index(value: u64) -> usize {
    usize::try_from(value).expect("simulated files fit into memory")
}
