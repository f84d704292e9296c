//! The floors file, which holds each log's latest durable floor: the position up to which it is known to be fsynced.
//! The file is written after each fsync of a log, but is itself fsynced only at startup and when a floor must be
//! erased.
//!
//! The state file records a floor only about once a second. Corruption of data acknowledged since then would look like
//! an incomplete write and be truncated. Each confirmed fsync therefore writes its floors here, into the page cache,
//! before any acknowledgement. They survive a process crash. After a power cut, the state file's floor or an older one
//! from here may apply. Every surviving floor is correct, because it was written after its fsync.
//!
//! The file consists of fixed-size slots. Slot 0 protects the state file in the same way: it holds that file's
//! generation and its last fsynced record. Slot 0 also holds the floors file's identity, which differs in a copy. The
//! floors file is durable from startup, so a missing one was lost.

use crate::disk::{Disk, DiskFile};
use crate::segment::{crc32, u32_at, u64_at};
use raftline_collections::GroupMap;
use raftline_proto::ids::{GroupId, Position};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// How far a state file is fsynced: the file's generation (its open count), and the sequence number of its last fsynced
/// record.
pub(super) type Synced = (u64, u64);

/// The contents of a floors file, which records how far each log was fsynced.
#[derive(Default)]
pub(super) struct FloorsRead {
    pub(super) floors: BTreeMap<GroupId, Position>,
    pub(super) state_synced: Option<Synced>,
}

/// The condition of a shard's floors file, which records how far each log was fsynced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FloorsFile {
    /// The file is intact, and is the original that the last process wrote.
    Own,
    /// The file does not exist.
    Missing,
    /// The file's first record, which identifies it, is corrupt.
    Damaged,
    /// The file is a copy of the original.
    Copied,
}

/// Determines the file's condition without changing it.
pub(super) fn inspect<D: Disk>(disk: &D, dir: &Path) -> io::Result<FloorsFile> {
    let file = match disk.open(&path(dir)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(FloorsFile::Missing),
        file => file?,
    };
    let bytes = file.read(0, file.len()?.min(SLOT_BYTES as u64))?;
    let (slots, _) = bytes.as_chunks::<SLOT_BYTES>();

    Ok(match slots.first().and_then(FloorSlot::decode) {
        Some(FloorSlot::StateSynced(_, birth)) if birth == 0 || birth == file.birth()? => {
            FloorsFile::Own
        }
        Some(FloorSlot::StateSynced(..)) => FloorsFile::Copied,
        Some(FloorSlot::Floor(..)) | None => FloorsFile::Damaged,
    })
}

/// The writer of the file that records how far each log was fsynced. Each group has one fixed-size slot, which is
/// updated in place.
pub(super) struct Floors<D: Disk> {
    disk: D,
    dir: PathBuf,
    /// The open file that records how far each log was fsynced, or `None` if the disk was too full to create it at
    /// startup.
    file: Option<Arc<D::File>>,
    birth: u64,
    /// The file's fixed-size records: one for the state file, followed by one per group. Zeros mark a removed group.
    slots: Vec<[u8; SLOT_BYTES]>,
    places: GroupMap<usize>,
    /// The positions in `slots` that removed groups have freed, for new groups to reuse.
    free: Vec<usize>,
    /// One bit for each of `slots`, set if the slot changed since it was written.
    changed: Vec<u64>,
    /// Set when the fsynced positions of deleted logs must be erased from this file durably, for example because a
    /// deleted replica is being created again. The next write then replaces the file.
    is_outdated: bool,
    /// The deleted Raft groups whose old fsynced positions could reappear in this file after a power cut, because
    /// erasing them is not fsynced yet. Until it is, the state file keeps the records of their deletion, which override
    /// those positions.
    pub(super) stale: BTreeSet<GroupId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FloorSlot {
    StateSynced(Synced, u64),
    Floor(GroupId, Position),
}

/// The maximum number of deleted Raft groups whose fsynced log positions may still be listed on disk in the `floors`
/// file. Above it, the file is rewritten.
const STALE_MAX: usize = 4096;
const SLOTS_PER_WORD: usize = u64::BITS as usize;
const SLOT_BYTES: usize = 32;
const MAGIC: u16 = 0x4c46;
const KIND_STATE_SYNCED: u8 = 1;
const KIND_FLOOR: u8 = 2;

fn path(dir: &Path) -> PathBuf {
    dir.join("floors")
}

/// Reads the file that records how far each log was fsynced, ignoring corrupt records.
pub(super) fn read<D: Disk>(disk: &D, dir: &Path) -> io::Result<FloorsRead> {
    let mut content = FloorsRead::default();
    let file = match disk.open(&path(dir)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(content),
        file => file?,
    };
    let bytes = file.read(0, file.len()?)?;
    let (slots, _) = bytes.as_chunks::<SLOT_BYTES>();

    for slot in slots.iter().filter_map(FloorSlot::decode) {
        match slot {
            FloorSlot::StateSynced(synced, _) => content.state_synced = Some(synced),
            FloorSlot::Floor(group, floor) => {
                let highest = content.floors.entry(group).or_default();
                *highest = floor.max(*highest);
            }
        }
    }

    Ok(content)
}

impl<D: Disk> Floors<D> {
    /// Creates the file that records how far each log was fsynced, with the given positions. Replaces any existing
    /// file.
    pub(super) fn begin(
        disk: D,
        dir: &Path,
        state_synced: Synced,
        initial_floors: impl Iterator<Item = (GroupId, Position)>,
        stale: BTreeSet<GroupId>,
    ) -> io::Result<Self> {
        let mut floors = Self {
            disk,
            dir: dir.to_path_buf(),
            file: None,
            birth: 0,
            slots: vec![FloorSlot::StateSynced(state_synced, 0).encode()],
            places: GroupMap::default(),
            free: Vec::new(),
            changed: Vec::new(),
            is_outdated: false,
            stale,
        };

        for (group, floor) in initial_floors {
            floors.note(group, floor);
        }

        floors.file = match floors.rewrite(state_synced) {
            Ok(file) => Some(file),
            // Fall back to the state file's floors. Keep the old file, because the next startup would report it as
            // missing.
            Err(error) if error.kind() == io::ErrorKind::StorageFull && floors.has_file()? => None,
            Err(error) => return Err(error),
        };
        floors.changed.clear();
        Ok(floors)
    }

    fn has_file(&self) -> io::Result<bool> {
        inspect(&self.disk, &self.dir).map(|status| status != FloorsFile::Missing)
    }

    fn rewrite(&mut self, state_synced: Synced) -> io::Result<Arc<D::File>> {
        let temporary = self.dir.join("floors.new");
        match self.disk.remove(&temporary) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }

        let file = self.disk.create(&temporary)?;
        let birth = file.birth()?;
        let first = FloorSlot::StateSynced(state_synced, birth);
        file.write_at(
            &[
                IoSlice::new(&first.encode()),
                IoSlice::new(self.bytes(1, self.slots.len())),
            ],
            0,
        )?;

        file.sync_data()?;
        self.disk.rename(&temporary, &path(&self.dir))?;
        self.disk.sync_dir(&self.dir)?;

        self.birth = birth;
        self.slots[0] = first.encode();
        self.stale.clear();
        Ok(file)
    }

    /// Durably erases the fsynced positions of deleted logs from the existing file. Needs neither free disk space nor
    /// another file descriptor.
    fn erase(&self, file: &D::File) -> io::Result<()> {
        // All slots are written: on disk, one that was reused may still name the removed group.
        let slots = usize::try_from(file.len()?).map_err(io::Error::other)? / SLOT_BYTES;
        file.write_at(
            &[IoSlice::new(self.bytes(0, slots.min(self.slots.len())))],
            0,
        )?;
        file.sync_data()
    }

    /// Sets the position up to which a group's log is fsynced, for the next write of this file.
    pub(super) fn note(&mut self, group: GroupId, floor: Position) {
        let place = *self.places.get_or_insert_with(group, || {
            self.free.pop().unwrap_or_else(|| {
                self.slots.push([0; SLOT_BYTES]);
                self.slots.len() - 1
            })
        });
        self.put(place, Some(FloorSlot::Floor(group, floor)));
    }

    /// Frees the record that holds the fsynced log position of a removed Raft group, for another group to reuse.
    pub(super) fn forget(&mut self, group: GroupId) {
        if let Some(place) = self.places.remove(&group) {
            self.put(place, None);
            self.free.push(place);
            self.stale.insert(group);
            self.is_outdated |= self.stale.len() > STALE_MAX;
        }
    }

    /// Makes the next write durably erase the fsynced positions of deleted logs. Otherwise a replica that is about to
    /// be created again would be expected to reach its old log's position.
    pub(super) fn outdate(&mut self) {
        self.is_outdated = true;
    }

    /// Sets how far the shard's file of Raft terms and votes is fsynced, to be recorded by the next write of the
    /// `floors` file.
    pub(super) fn note_state_synced(&mut self, state_synced: Synced) {
        self.put(0, Some(FloorSlot::StateSynced(state_synced, self.birth)));
    }

    fn put(&mut self, place: usize, slot: Option<FloorSlot>) {
        let encoded = slot.map_or([0; SLOT_BYTES], FloorSlot::encode);
        if self.slots[place] == encoded {
            return;
        }
        self.slots[place] = encoded;

        let word = place / SLOTS_PER_WORD;
        if self.changed.len() <= word {
            self.changed.resize(word + 1, 0);
        }
        self.changed[word] |= 1 << (place % SLOTS_PER_WORD);
    }

    /// Writes the fsynced log positions that have changed, with one call for records that are close together in the
    /// file. If a replica is being recreated, durably erases the position of its old log.
    pub(super) fn write(&mut self, state_synced: Synced) -> io::Result<()> {
        if self.is_outdated {
            match (self.rewrite(state_synced), &self.file) {
                (Ok(file), _) => {
                    self.file = Some(file);
                    self.changed.clear();
                }
                // Erase in place: the new replica's vote is written regardless, and supersedes the state file's removal
                // record.
                (Err(_), Some(file)) => self.erase(file)?,
                (Err(error), None) => return Err(error),
            }
            self.is_outdated = false;
        }

        self.note_state_synced(state_synced);
        let Some(file) = &self.file else {
            return Ok(());
        };

        // One write covers adjacent words with changes, because a system call costs more than the unchanged slots.
        let mut start = 0;
        for words in self.changed.split(|word| *word == 0) {
            let end = start + words.len() * SLOTS_PER_WORD;
            if let Some((first, last)) = words.first().zip(words.last()) {
                let from = start + first.trailing_zeros() as usize;
                let up_to = end - last.leading_zeros() as usize;
                file.write_at(
                    &[IoSlice::new(self.bytes(from, up_to))],
                    (from * SLOT_BYTES) as u64,
                )?;
            }
            start = end + SLOTS_PER_WORD;
        }

        self.changed.clear();
        Ok(())
    }

    fn bytes(&self, from: usize, up_to: usize) -> &[u8] {
        self.slots[from..up_to].as_flattened()
    }
}

impl FloorSlot {
    fn encode(self) -> [u8; SLOT_BYTES] {
        let (kind, first, second, third) = match self {
            Self::StateSynced((generation, synced_through), birth) => {
                (KIND_STATE_SYNCED, generation, synced_through, birth)
            }
            Self::Floor(group, floor) => (KIND_FLOOR, group.0, floor.0, 0),
        };

        let mut slot = [0; SLOT_BYTES];
        slot[4..6].copy_from_slice(&MAGIC.to_le_bytes());
        slot[6] = kind;
        slot[8..16].copy_from_slice(&first.to_le_bytes());
        slot[16..24].copy_from_slice(&second.to_le_bytes());
        slot[24..32].copy_from_slice(&third.to_le_bytes());

        let crc = crc32(&slot[4..]);
        slot[..4].copy_from_slice(&crc.to_le_bytes());
        slot
    }

    fn decode(slot: &[u8; SLOT_BYTES]) -> Option<Self> {
        let magic = u16::from_le_bytes([slot[4], slot[5]]);
        if magic != MAGIC || u32_at(slot, 0) != crc32(&slot[4..]) {
            return None;
        }

        let first = u64_at(slot, 8);
        let second = u64_at(slot, 16);
        match slot[6] {
            KIND_STATE_SYNCED => Some(Self::StateSynced((first, second), u64_at(slot, 24))),
            KIND_FLOOR => Some(Self::Floor(GroupId(first), Position(second))),
            _ => None,
        }
    }
}
