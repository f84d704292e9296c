//! The file behind [`super::StateFile`]: fixed-size slots that are appended in order and occasionally rewritten.

use super::record::{self, Header, SLOT_BYTES, SlotError, SlotRecord, StateChange, VERSION};
use super::rewrite::{Outcome, Rewrite};
use super::{GroupState, StateError, StateRecovery, floors};
use crate::allocate::whole_pages;
use crate::disk::{Disk, DiskFile};
use raftline_collections::CollectOrdered;
use raftline_proto::ids::{GroupId, Index};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// The writer of the state file, which tracks the next slot and the fsynced records.
pub(super) struct SlotFile<D: Disk> {
    disk: D,
    dir: PathBuf,
    shard: u32,
    /// The number of broker processes that have written a state file in this directory. Every record carries it.
    generation: u64,
    file: Option<Arc<D::File>>,
    /// The number of 64-byte slots in use in the file, including the header.
    slots: u64,
    /// The number of 64-byte slots from the file's start up to the last one that a failed write may have touched. The
    /// next write must overwrite all of those leftovers.
    dirty_slots: u64,
    allocated: u64,
    next_sequence: u64,
    /// The last record known to be fsynced.
    synced_through: u64,
    /// The last record that a later record in the file of Raft terms and votes marks as fsynced. Up to this record,
    /// recovery can tell corruption from an incomplete write.
    marked_through: u64,
    /// The number of Raft state records ever appended in this shard's directory. Records that are copied when the file
    /// is compacted do not count.
    recorded: u64,
    /// How many of the Raft state records ever appended in this shard's directory are known to be fsynced.
    recorded_synced: u64,
    /// The number of records above which the file may be rewritten to drop outdated ones. The default is
    /// [`REWRITE_SLOTS_MIN`].
    pub(super) slots_min: u64,
    /// The running job that replaces the file with a copy without outdated records. Nothing may be appended meanwhile,
    /// because records added to the old file would be lost.
    rewrite: Option<Arc<Rewrite<D>>>,
}

/// The state file's record counters after a write, to be confirmed once that write is fsynced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Written {
    /// The last record's sequence.
    through: u64,
    /// The number of records ever appended in this directory, including this write.
    recorded: u64,
}

/// The file of Raft terms and votes is rewritten to drop outdated records once it has more records than this, and more
/// than four per Raft group.
const REWRITE_SLOTS_MIN: u64 = 1024;
const REWRITE_RATIO: u64 = 4;
/// The number of bytes by which the file of Raft terms and votes grows at a time. A rewritten file starts with this
/// much spare space.
const STEP_BYTES: u64 = 64 << 10;

pub(super) fn path(dir: &Path) -> PathBuf {
    dir.join("state")
}

impl<D: Disk> SlotFile<D> {
    /// Creates the writer for a state file that was read as `content`. The file must be rewritten before any append.
    pub(super) fn after(content: &Content, disk: D, dir: PathBuf, shard: u32) -> Self {
        Self {
            disk,
            dir,
            shard,
            generation: content.generation + 1,
            file: None,
            slots: 0,
            dirty_slots: 0,
            allocated: 0,
            next_sequence: 1,
            synced_through: 0,
            marked_through: 0,
            recorded: content.recorded,
            recorded_synced: 0,
            slots_min: REWRITE_SLOTS_MIN,
            rewrite: None,
        }
    }

    pub(super) fn last_sequence(&self) -> u64 {
        self.next_sequence - 1
    }

    /// Returns the number of Raft state records that were ever appended and fsynced in this shard's directory.
    pub(super) fn records_synced(&self) -> u64 {
        self.recorded_synced
    }

    /// Returns the record counters as of the latest write, to be confirmed once that write is fsynced.
    pub(super) fn written(&self) -> Written {
        Written {
            through: self.last_sequence(),
            recorded: self.recorded,
        }
    }

    /// Returns how often the file of Raft terms and votes has been opened (its generation), and its last record known
    /// to be fsynced.
    pub(super) fn known_synced(&self) -> floors::Synced {
        (self.generation, self.synced_through)
    }

    pub(super) fn is_synced(&self, sequence: u64) -> bool {
        sequence <= self.synced_through
    }

    pub(super) fn is_marked_synced(&self, sequence: u64) -> bool {
        sequence <= self.marked_through
    }

    pub(super) fn wants_rewrite(&self, groups: usize) -> bool {
        self.slots > self.slots_max(groups)
    }

    /// Returns the number of records above which the file is rewritten to drop outdated ones, given its number of Raft
    /// groups.
    fn slots_max(&self, groups: usize) -> u64 {
        self.slots_min.max(REWRITE_RATIO * groups as u64)
    }

    /// Appends records and returns the file to fsync. After an error, they count as not written.
    pub(super) fn append(&mut self, bodies: &[StateChange]) -> io::Result<Arc<D::File>> {
        let Some(file) = &self.file else {
            return Err(io::Error::other(
                "internal error: the file is not open. Please report it with `raftline debug bundle`",
            ));
        };

        let at = self.slots * SLOT_BYTES as u64;
        // A failed write may have left complete records with valid sequences. Pad with marks to overwrite them all, or
        // a crash could restore an older vote after a newer one.
        let mut bodies = bodies.to_vec();
        let dirty_count =
            usize::try_from(self.dirty_slots.saturating_sub(self.slots)).unwrap_or(usize::MAX);
        bodies.resize(bodies.len().max(dirty_count), StateChange::Mark);

        let slots = encode(
            &bodies,
            self.generation,
            self.next_sequence,
            self.synced_through,
        );

        let needed = at + slots.len() as u64;
        if needed > self.allocated {
            let up_to = whole_pages(needed.max(self.allocated + STEP_BYTES));
            file.allocate(self.allocated, up_to)?;
            self.allocated = up_to;
        }

        let slots_after = self.slots + bodies.len() as u64;
        self.dirty_slots = slots_after;
        file.write_at(&[IoSlice::new(&slots)], at)?;
        self.slots = slots_after;
        self.next_sequence += bodies.len() as u64;
        self.recorded += bodies.len() as u64;
        self.marked_through = self.synced_through;
        Ok(Arc::clone(file))
    }

    /// Starts a rewrite with only these records, which must describe the whole state.
    pub(super) fn begin_rewrite(&mut self, bodies: Vec<StateChange>) -> Arc<Rewrite<D>> {
        let header = Header {
            shard: self.shard,
            first: self.next_sequence,
            synced_through: self.last_sequence() + bodies.len() as u64,
            generation: self.generation,
            recorded: self.recorded,
        };
        let rewrite = Arc::new(Rewrite {
            disk: self.disk.clone(),
            dir: self.dir.clone(),
            header,
            // Allocate enough to last until the next rewrite, because later growth would block the thread that writes
            // votes.
            capacity_bytes: self.slots_max(bodies.len()) * SLOT_BYTES as u64 + STEP_BYTES,
            bodies,
            old: self.file.clone(),
            outcome: OnceLock::new(),
        });

        self.rewrite = Some(Arc::clone(&rewrite));
        rewrite
    }

    /// Switches to the new file if a rewrite has replaced the old one, and returns the old file.
    pub(super) fn end_rewrite(&mut self) -> Option<Arc<D::File>> {
        let rewrite = self.rewrite.take()?;
        match rewrite.outcome.get() {
            Some(Outcome::New { file, allocated }) => {
                self.slots = 1 + rewrite.bodies.len() as u64;
                self.dirty_slots = 0;
                self.allocated = *allocated;
                // The header marks these records as fsynced, and the rename is now durable.
                self.marked_through = rewrite.header.synced_through;
                self.next_sequence = self.marked_through + 1;
                self.synced(self.written());
                self.file.replace(Arc::clone(file))
            }
            Some(Outcome::Old) => None,
            None => {
                // If the ticket was dropped without running, forget the rewrite.
                self.rewrite = Some(rewrite).filter(|rewrite| Arc::strong_count(rewrite) > 1);
                None
            }
        }
    }

    /// Returns whether a rewrite is in progress, during which nothing may be appended.
    pub(super) fn is_being_rewritten(&self) -> bool {
        self.rewrite.is_some()
    }

    /// Records that an fsync has completed, and has made the records up to the given counters durable.
    pub(super) fn synced(&mut self, written: Written) {
        self.recorded_synced = self.recorded_synced.max(written.recorded);
        self.synced_through = self.synced_through.max(written.through);
    }
}

pub(super) fn encode(
    bodies: &[StateChange],
    generation: u64,
    first: u64,
    synced_through: u64,
) -> Vec<u8> {
    let records = (first..).zip(bodies).map(|(sequence, body)| SlotRecord {
        generation: record::low_half(generation),
        sequence,
        synced_through,
        body: *body,
    });
    records.flat_map(|record| record.encode()).collect()
}

/// The decoded contents of a state file.
#[derive(Default)]
pub(super) struct Content {
    pub(super) groups: BTreeMap<GroupId, GroupState>,
    /// The deleted Raft groups that still appear in the floors file, which records how far each log was fsynced.
    pub(super) stale: BTreeSet<GroupId>,
    /// The index of the last metadata entry whose replica deletions the shard has applied. See
    /// [`StateChange::DeletionsThrough`].
    pub(super) deletions_through: Index,
    pub(super) recovery: StateRecovery,
    /// How often the file of Raft terms and votes has been opened, or 0 if there is no file.
    pub(super) generation: u64,
    /// The number of Raft state records ever appended in this shard's directory.
    pub(super) recorded: u64,
}

/// Reads and verifies a whole state file. Where the separate floors file has a later fsynced position for a log, the
/// result uses that position.
pub(super) fn read<D: Disk>(disk: &D, dir: &Path, shard: u32) -> Result<Content, StateError> {
    let file = path(dir);
    let floors_read = floors::read(disk, dir).map_err(|source| StateError::Io {
        file: file.clone(),
        source,
    })?;

    let bytes = match read_all(disk, &file) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let recovery = StateRecovery {
                created: true,
                ..StateRecovery::default()
            };
            return Ok(Content {
                recovery,
                ..Content::default()
            });
        }
        Err(source) => return Err(StateError::Io { file, source }),
    };
    let (slots, _) = bytes.as_chunks::<SLOT_BYTES>();
    let header = slots.first().map_or(Err(SlotError::Empty), Header::decode);
    let header = match header {
        Ok(header) => header,
        Err(SlotError::Version { found }) => {
            return Err(StateError::NewerVersion {
                file,
                found,
                known: VERSION,
            });
        }
        Err(reason) => {
            return Err(StateError::Damaged {
                file,
                at: 0,
                reason,
            });
        }
    };

    if header.shard != shard {
        return Err(StateError::WrongShard {
            file,
            expected: shard,
            found: header.shard,
        });
    }

    let bytes = bytes.len() as u64;
    // The file grows by whole pages, so any other length means that it was shortened.
    if bytes != whole_pages(bytes) {
        return Err(StateError::Shortened { file, bytes });
    }

    let state_synced = floors_read
        .state_synced
        .filter(|(generation, _)| *generation == header.generation);
    let synced_through = state_synced
        .map_or(0, |(_, synced_through)| synced_through)
        .max(header.synced_through);
    let Records {
        mut groups,
        removed,
        deletions_through,
        recovery,
    } = read_records(&slots[1..], &header, synced_through).map_err(|(slot, reason)| {
        StateError::Damaged {
            file,
            at: (slot + 1) * SLOT_BYTES as u64,
            reason,
        }
    })?;

    let stale = floors_read
        .floors
        .keys()
        .copied()
        .filter(|group| removed.contains(group))
        .collect_set();

    let live_floors = floors_read
        .floors
        .into_iter()
        .filter(|(group, _)| !removed.contains(group));
    for (group, floor) in live_floors {
        let state = groups.entry(group).or_default();
        state.floor = state.floor.max(floor);
    }

    // The header's count already covers the records that the file was rewritten with.
    let appended = (header.first + recovery.records).saturating_sub(header.synced_through + 1);
    let recorded = header.recorded + appended;
    Ok(Content {
        groups,
        stale,
        deletions_through,
        recovery,
        generation: header.generation,
        recorded,
    })
}

/// The state that results from a file's records.
#[derive(Default)]
struct Records {
    groups: BTreeMap<GroupId, GroupState>,
    removed: BTreeSet<GroupId>,
    deletions_through: Index,
    recovery: StateRecovery,
}

/// Reads the state file's records up to the first invalid one, which is normally an incomplete write. Fails with that
/// record's slot number if it is corrupt instead. A record is corrupt if it was once complete, or if a later record or
/// `marked_through` shows that it was fsynced.
fn read_records(
    slots: &[[u8; SLOT_BYTES]],
    header: &Header,
    mut vouched_through: u64,
) -> Result<Records, (u64, SlotError)> {
    let Records {
        mut groups,
        mut removed,
        mut deletions_through,
        mut recovery,
    } = Records::default();

    let mut first_bad = None;
    // Most of the file is trailing zeros, which are equivalent to its end.
    let unused = slots
        .rchunks_exact(64)
        .take_while(|page| *page == [[0; SLOT_BYTES]; 64])
        .count()
        * 64;
    let slots = &slots[..slots.len() - unused];

    for (slot, bytes) in (0..).zip(slots) {
        let generation = record::low_half(header.generation);
        let sequence = header.first + slot;
        match SlotRecord::decode(bytes, generation, sequence) {
            Ok(record) => {
                vouched_through = vouched_through.max(record.synced_through);
                if first_bad.is_some() {
                    recovery.records_cut += 1;
                    continue;
                }

                recovery.records += 1;
                match record.body {
                    StateChange::State(group, state) => {
                        groups.insert(group, state);
                        removed.remove(&group);
                    }
                    StateChange::Removed(group) => {
                        groups.remove(&group);
                        removed.insert(group);
                    }
                    StateChange::Mark => {}
                    StateChange::DeletionsThrough(through) => {
                        deletions_through = super::deletions_after(deletions_through, through)
                    }
                }
            }
            // The record may have been fsynced and acted on, even if a power cut lost all later evidence of that.
            Err(reason @ SlotError::Crc { .. })
                if first_bad.is_none() && record::is_corrupted(bytes, generation, sequence) =>
            {
                return Err((slot, reason));
            }
            Err(reason) => {
                recovery.records_cut += u64::from(reason != SlotError::Empty);
                first_bad = first_bad.or(Some((slot, reason)));
            }
        }
    }

    let (slot, reason) = first_bad.unwrap_or((slots.len() as u64, SlotError::Empty));
    if header.first + slot <= vouched_through {
        return Err((slot, reason));
    }

    Ok(Records {
        groups,
        removed,
        deletions_through,
        recovery,
    })
}

fn read_all<D: Disk>(disk: &D, path: &Path) -> io::Result<Vec<u8>> {
    let file = disk.open(path)?;
    let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
    file.read_at(&mut bytes, 0)?;
    Ok(bytes)
}
