//! The floors as they are this moment: written after each sync, and synced only where one has to be forgotten.
//!
//! The journal notes a floor about once a second. What was acknowledged since would look like a torn tail if it went bad,
//! and be cut. So each sync that is confirmed leaves its floors here, before anything is acknowledged for it: one write
//! into the page cache. A process that dies leaves that whole. A machine that dies may lose it: then the journal's floor
//! counts, or an older one from here. Whatever survives is true: a floor is written only after the sync that it tells of.
//!
//! The same goes for the journal: slot 0 says through which record it is synced, and of which file that is. The file itself is
//! durable from the start on, so that one that is not there was lost, and slot 0 has its birth: a copy has another.

use crate::disk::{Disk, DiskFile};
use crate::segment::{crc32, u32_at, u64_at};
use raftline_proto::ids::{GroupId, Position};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A state file's generation and its last record that is known synced.
pub(super) type Synced = (u64, u64);

/// What the file said.
#[derive(Default)]
pub(super) struct FloorsRead {
    pub(super) floors: BTreeMap<GroupId, Position>,
    pub(super) journal: Option<Synced>,
}

/// What is there of a shard's floors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FloorsFile {
    /// The file that the last process left.
    Own,
    /// None.
    Missing,
    /// One that does not begin as it was written.
    Damaged,
    /// A copy of one.
    Copied,
}

/// Looks at the file, and changes nothing.
pub(super) fn look<D: Disk>(disk: &D, dir: &Path) -> io::Result<FloorsFile> {
    let file = match disk.open(&path(dir)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(FloorsFile::Missing),
        file => file?,
    };
    let bytes = file.read(0, file.len()?.min(SLOT_BYTES as u64))?;
    let (slots, _) = bytes.as_chunks::<SLOT_BYTES>();
    Ok(match slots.first().and_then(FloorSlot::decode) {
        Some(FloorSlot::Journal(_, birth)) if birth == 0 || birth == file.birth()? => FloorsFile::Own,
        Some(FloorSlot::Journal(..)) => FloorsFile::Copied,
        Some(FloorSlot::Floor(..)) | None => FloorsFile::Damaged,
    })
}

/// A slot for each group, written in place.
pub(super) struct Floors<D: Disk> {
    disk: D,
    dir: PathBuf,
    /// `None` where the disk had no room for it at the start.
    file: Option<Arc<D::File>>,
    birth: u64,
    /// FloorSlot 0, and one for each group; `None` for those that are gone.
    slots: Vec<Option<FloorSlot>>,
    places: BTreeMap<GroupId, usize>,
    /// The slots of removed groups, for new groups to reuse.
    free: Vec<usize>,
    /// The slots that changed since they were written.
    changed: BTreeSet<usize>,
    /// A group begins anew here. What was written of its floor before is to be gone, though the machine dies: the next file is another one.
    is_outdated: bool,
    /// Groups that are gone, and whose floors a power cut may bring back. The journal goes on saying that they are gone.
    pub(super) stale: BTreeSet<GroupId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FloorSlot {
    Journal(Synced, u64),
    Floor(GroupId, Position),
}

/// With more stale groups than this the file is made anew.
const STALE_MAX: usize = 4096;
/// To encode more slots than these, which have not changed, takes longer than another call.
const SLOTS_WORTH_A_WRITE: usize = 64;
const SLOT_BYTES: usize = 32;
const MAGIC: u16 = 0x4c46;
const KIND_JOURNAL: u8 = 1;
const KIND_FLOOR: u8 = 2;

fn path(dir: &Path) -> PathBuf {
    dir.join("floors")
}

/// Reads the file; a slot that is not as it was written says nothing.
pub(super) fn read<D: Disk>(disk: &D, dir: &Path) -> io::Result<FloorsRead> {
    let mut found = FloorsRead::default();
    let file = match disk.open(&path(dir)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(found),
        file => file?,
    };
    let bytes = file.read(0, file.len()?)?;
    let (slots, _) = bytes.as_chunks::<SLOT_BYTES>();
    for slot in slots.iter().filter_map(FloorSlot::decode) {
        match slot {
            FloorSlot::Journal(synced, _) => found.journal = Some(synced),
            FloorSlot::Floor(group, floor) => {
                let known = found.floors.entry(group).or_default();
                *known = floor.max(*known);
            }
        }
    }
    Ok(found)
}

impl<D: Disk> Floors<D> {
    /// Begins a file with these floors, in place of the one that is there.
    pub(super) fn begin(
        disk: D,
        dir: &Path,
        journal: Synced,
        floors: impl Iterator<Item = (GroupId, Position)>,
        stale: BTreeSet<GroupId>,
    ) -> io::Result<Self> {
        let mut begun = Self {
            disk,
            dir: dir.to_path_buf(),
            file: None,
            birth: 0,
            slots: vec![Some(FloorSlot::Journal(journal, 0))],
            places: BTreeMap::new(),
            free: Vec::new(),
            changed: BTreeSet::new(),
            is_outdated: false,
            stale,
        };
        for (group, floor) in floors {
            begun.note(group, floor);
        }
        begun.file = match begun.rewrite(journal) {
            Ok(file) => Some(file),
            // The journal's floors have to do. What the last process left stays: without any the next start would miss it.
            Err(error) if error.kind() == io::ErrorKind::StorageFull && begun.has_file()? => None,
            Err(error) => return Err(error),
        };
        begun.changed.clear();
        Ok(begun)
    }

    fn has_file(&self) -> io::Result<bool> {
        look(&self.disk, &self.dir).map(|found| found != FloorsFile::Missing)
    }

    fn rewrite(&mut self, journal: Synced) -> io::Result<Arc<D::File>> {
        let aside = self.dir.join("floors.new");
        match self.disk.remove(&aside) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let file = self.disk.create(&aside)?;
        let birth = file.birth()?;
        let first = FloorSlot::Journal(journal, birth);
        file.write_at(&[IoSlice::new(&first.encode()), IoSlice::new(&self.encode(1, self.slots.len()))], 0)?;
        file.sync_data()?;
        self.disk.rename(&aside, &path(&self.dir))?;
        self.disk.sync_dir(&self.dir)?;
        (self.birth, self.slots[0]) = (birth, Some(first));
        self.stale.clear();
        Ok(file)
    }

    /// Has the file that is there forget the groups that are gone, durably. That takes neither room nor a descriptor.
    fn erase(&self, file: &D::File) -> io::Result<()> {
        // All slots are written: on disk, one that was reused may still name the removed group.
        let slots = usize::try_from(file.len()?).map_err(io::Error::other)? / SLOT_BYTES;
        file.write_at(&[IoSlice::new(&self.encode(0, slots.min(self.slots.len())))], 0)?;
        file.sync_data()
    }

    /// Takes note of a group's floor.
    pub(super) fn note(&mut self, group: GroupId, floor: Position) {
        let place = *self.places.entry(group).or_insert_with(|| {
            self.free.pop().unwrap_or_else(|| {
                self.slots.push(None);
                self.slots.len() - 1
            })
        });
        self.put(place, Some(FloorSlot::Floor(group, floor)));
    }

    /// Forgets a group.
    pub(super) fn forget(&mut self, group: GroupId) {
        if let Some(place) = self.places.remove(&group) {
            self.put(place, None);
            self.free.push(place);
            self.stale.insert(group);
            self.is_outdated |= self.stale.len() > STALE_MAX;
        }
    }

    /// A group is about to begin anew whose files were deleted.
    pub(super) fn outdate(&mut self) {
        self.is_outdated = true;
    }

    /// Takes note of how far the journal is synced.
    pub(super) fn note_journal(&mut self, journal: Synced) {
        self.put(0, Some(FloorSlot::Journal(journal, self.birth)));
    }

    fn put(&mut self, place: usize, slot: Option<FloorSlot>) {
        if self.slots[place] != slot {
            self.slots[place] = slot;
            self.changed.insert(place);
        }
    }

    /// Writes what has changed, in one call for slots that are near each other. If a group begins anew, its old floor is durably gone.
    pub(super) fn write(&mut self, journal: Synced) -> io::Result<()> {
        if self.is_outdated {
            match (self.rewrite(journal), &self.file) {
                (Ok(file), _) => (self.file, self.changed) = (Some(file), BTreeSet::new()),
                // The new replica's vote is written all the same, and ends the journal's word that the group is gone.
                (Err(_), Some(file)) => self.erase(file)?,
                (Err(error), None) => return Err(error),
            }
            self.is_outdated = false;
        }
        self.note_journal(journal);
        let Some(file) = &self.file else { return Ok(()) };
        let mut changed = self.changed.iter().copied().peekable();
        while let Some(first) = changed.next() {
            let mut last = first;
            while let Some(next) = changed.next_if(|next| next - last <= SLOTS_WORTH_A_WRITE) {
                last = next;
            }
            file.write_at(&[IoSlice::new(&self.encode(first, last + 1))], (first * SLOT_BYTES) as u64)?;
        }
        self.changed.clear();
        Ok(())
    }

    fn encode(&self, from: usize, up_to: usize) -> Vec<u8> {
        let encoded = |slot: &Option<FloorSlot>| slot.map_or([0; SLOT_BYTES], FloorSlot::encode);
        self.slots[from..up_to].iter().flat_map(encoded).collect()
    }
}

impl FloorSlot {
    fn encode(self) -> [u8; SLOT_BYTES] {
        let (kind, first, second, third) = match self {
            Self::Journal((generation, synced_through), birth) => {
                (KIND_JOURNAL, generation, synced_through, birth)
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
        let (first, second) = (u64_at(slot, 8), u64_at(slot, 16));
        match slot[6] {
            KIND_JOURNAL => Some(Self::Journal((first, second), u64_at(slot, 24))),
            KIND_FLOOR => Some(Self::Floor(GroupId(first), Position(second))),
            _ => None,
        }
    }
}
