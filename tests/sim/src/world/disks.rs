//! Injects disk faults, and computes the state that a power cut would leave on each disk.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use raftline_proto::entry::{EntryHeader, HEADER_BYTES};
use raftline_proto::ids::{EntryId, GroupId, Incarnation, Index, NodeId, Position};
use raftline_storage::segment::{
    HEAD_BYTES_MAX, SegmentHeader, SegmentStart, file_name, sequence_of,
};
use raftline_storage::{Disk, DiskFile, GroupState, Overlay, SimDisk, StateFile};

use super::log_view::hash;
use super::{Step, World};
use crate::facts::{Digest, OnDisk};
use crate::marks::Mark;
use crate::node::Node;
use crate::random::Random;
use crate::trace::Place;

/// Creates a machine with an empty disk and a random data directory id.
pub(super) fn new_node(id: NodeId, rng: &mut Random) -> Node {
    Node::new(id, SimDisk::new(), Incarnation(rng.any()))
}

/// A cache of the state that each node's disk would hold after a power cut. It parses the files itself, so that the
/// result depends only on the file layout and not on the log code under test.
#[derive(Default)]
pub struct DurableLogs {
    nodes: BTreeMap<NodeId, DurableNode>,
    /// The number of times that a log was seen to start a new segment.
    rolls: u64,
}

#[derive(Default)]
struct DurableNode {
    /// The number of times that the disk has crashed or been replaced.
    crashes: u64,
    /// A copy of the disk's durable state. It is refreshed only after a crash or an fsync.
    image: Option<(Version, Overlay<SimDisk>)>,
    /// The parsed logs, each with the disk version from which it was read.
    logs: BTreeMap<GroupId, (Version, DurableLog)>,
    states: BTreeMap<u64, (Version, States)>,
}

/// The contents of one shard's Raft state file: the stored state of each Raft group, including its term and vote.
type States = BTreeMap<GroupId, GroupState>;

/// The version of a disk's durable state: its counts of crashes and of fsyncs, which are the only events that change
/// that state.
type Version = (u64, u64);

/// One replica's log as it exists on stable storage.
#[derive(Default)]
pub struct DurableLog {
    segments: BTreeMap<u64, Segment>,
    start: EntryId,
    entries: Vec<(EntryId, u64)>,
}

#[derive(Clone)]
struct Segment {
    header: SegmentHeader,
    entries: Vec<(EntryId, u64)>,
    /// The file offset at which the last entry starts.
    last_at: u64,
    /// The file offset at which the last entry ends.
    end: u64,
}

/// The location of a log's last durable entry.
pub struct Tail {
    pub id: EntryId,
    pub file: PathBuf,
    /// The file offset of the entry's last byte.
    pub last_byte: u64,
    /// The position of the entry's first byte, counted over the whole log and not within its file.
    pub begins: Position,
}

impl DurableLogs {
    /// Invalidates the cache for a node whose disk has crashed or been replaced.
    pub fn forget(&mut self, node: NodeId) {
        let known = self.nodes.entry(node).or_default();
        known.crashes += 1;
        known.image = None;
        known.logs.clear();
        known.states.clear();
    }

    /// Invalidates the cache for a log whose files were removed.
    pub fn forget_log(&mut self, node: NodeId, group: GroupId) {
        self.nodes.entry(node).or_default().logs.remove(&group);
    }

    /// Returns the number of times that a log was seen to start a new segment.
    #[must_use]
    pub fn rolls(&self) -> u64 {
        self.rolls
    }

    /// Returns the durable part of a node's log for `group`.
    pub fn log(&mut self, node: &Node, group: GroupId) -> &DurableLog {
        let known = self.nodes.entry(node.id).or_default();
        let version = known.version(node);
        let image = known.image(node, version);
        let (seen, log) = known
            .logs
            .entry(group)
            .or_insert_with(|| (NEVER, DurableLog::default()));

        if *seen != version {
            *seen = version;
            self.rolls += log.refresh(&image, &group_dir(group));
        }
        log
    }

    /// Returns a replica's term, vote and last entry, as a power cut would leave them now.
    ///
    /// # Errors
    /// Returns a description if the shard's Raft state file would be unreadable after that power cut.
    pub fn on_disk(&mut self, node: &Node, group: GroupId, shards: u32) -> Result<OnDisk, String> {
        let last = self.log(node, group).last();
        let known = self.nodes.entry(node.id).or_default();
        let version = known.version(node);
        let image = known.image(node, version);
        let (seen, states) = known
            .states
            .entry(group.0 % u64::from(shards))
            .or_insert_with(|| (NEVER, States::new()));

        if *seen != version {
            *seen = version;
            *states = read_states(&image, group, shards)?;
        }

        let hard_state = states.get(&group).copied().unwrap_or_default().hard_state;
        Ok(OnDisk { hard_state, last })
    }
}

impl DurableNode {
    fn version(&self, node: &Node) -> Version {
        let counters = node.disk.counters();
        (self.crashes, counters.file_syncs + counters.dir_syncs)
    }

    fn image(&mut self, node: &Node, version: Version) -> Overlay<SimDisk> {
        match &self.image {
            Some((seen, image)) if *seen == version => image.clone(),
            Some(_) | None => {
                let image = with_journals(&node.disk.durable());
                self.image = Some((version, image.clone()));
                image
            }
        }
    }
}

/// A disk version that never occurs. A cache entry starts with it, so that the first lookup reads the disk.
const NEVER: Version = (u64::MAX, u64::MAX);

/// Returns a view of the disk `image` in which the write-ahead journals are applied to the segments.
pub(super) fn with_journals(image: &SimDisk) -> Overlay<SimDisk> {
    Overlay::of(image.clone(), &Node::data_dir(), None).expect("an image can be read")
}

/// Returns whether a write-ahead journal holds data that is missing from its segment.
fn needs_journal(disk: &SimDisk) -> bool {
    let overlay = with_journals(disk);
    let logs = Node::data_dir().join("groups");
    let within = |dir: PathBuf| {
        disk.list(&dir)
            .unwrap_or_default()
            .into_iter()
            .map(move |name| dir.join(name))
    };

    within(logs).flat_map(within).any(|path| {
        let Ok(file) = disk.open(&path) else {
            return false;
        };
        overlay.records_of(&path).iter().any(|redo| {
            !file
                .read(redo.at, redo.end())
                .is_ok_and(|bytes| bytes == redo.bytes)
        })
    })
}

fn group_dir(group: GroupId) -> PathBuf {
    Node::data_dir().join("groups").join(group.to_string())
}

/// Reads the Raft state file of the shard that owns `group`, as a process would find it after a power cut.
fn read_states(image: &impl Disk, group: GroupId, shards: u32) -> Result<States, String> {
    let shard = u32::try_from(group.0 % u64::from(shards)).expect("few shards");
    let dir = Node::data_dir().join(format!("shard-{shard}"));
    StateFile::inspect(image, &dir, shard)
        .map_err(|error| format!("a power cut now would leave {error}"))
}

impl DurableLog {
    /// Parses the log of the Raft group `group` from a copy of a disk.
    #[must_use]
    pub fn of(image: &SimDisk, group: GroupId) -> Self {
        let mut log = Self::default();
        log.refresh(&with_journals(image), &group_dir(group));
        log
    }

    /// Returns whether the log holds exactly this entry's bytes. Also returns true if the entry lies before the log's
    /// start.
    #[must_use]
    pub fn holds(&self, entry: &Digest) -> bool {
        let index = entry.id().index;
        if index <= self.start.index {
            return true;
        }
        let place = usize::try_from(index.since(self.start.index) - 1).ok();
        place
            .and_then(|place| self.entries.get(place))
            .is_some_and(|held| *held == (entry.id(), entry.bytes))
    }

    /// Returns whether the log holds an entry with this id. Also returns true if the entry lies before the log's start.
    #[must_use]
    pub fn has(&self, entry: EntryId) -> bool {
        let is_it = |(held, _): &(EntryId, u64)| *held == entry;
        entry.index <= self.start.index || self.entries.iter().any(is_it)
    }

    /// Returns the location of the last entry. Returns `None` if the log is empty, or if the entry's segment was
    /// compacted.
    #[must_use]
    pub fn tail(&self, group: GroupId) -> Option<Tail> {
        let id = self.last();
        let is_last =
            |segment: &&Segment| segment.entries.last().is_some_and(|(last, _)| *last == id);
        let segment = self.segments.values().rev().find(is_last)?;
        let SegmentHeader {
            base_position,
            compacted,
            sequence,
            ..
        } = segment.header;
        let file = group_dir(group).join(file_name(sequence));
        let begins = base_position + segment.last_at;

        compacted.is_none().then_some(Tail {
            id,
            file,
            last_byte: segment.end - 1,
            begins,
        })
    }

    /// Returns the file and byte range of each entry that ends at or before the log position `floor`.
    #[must_use]
    pub fn entry_ranges_below(
        &self,
        disk: &SimDisk,
        group: GroupId,
        floor: Position,
    ) -> BTreeMap<EntryId, (PathBuf, Range<u64>)> {
        let mut places = BTreeMap::new();
        for segment in self.segments.values() {
            let file = group_dir(group).join(segment.header.file_name());
            let Ok(bytes) = disk.read(&file) else {
                continue;
            };

            let header_at =
                |at: u64| EntryHeader::decode(bytes.get(usize::try_from(at).ok()?..)?).ok();
            let Some(mut at) = (0..segment.end).find(|at| header_at(*at).is_some()) else {
                continue;
            };

            while let Some(header) = header_at(at) {
                let end = at + header.entry_bytes();
                if segment.header.position(end) <= floor && self.has(header.id) {
                    places.insert(header.id, (file.clone(), at..end));
                }
                at = end;
            }
        }

        places
    }

    /// Returns the id of the last entry, or the log's start if it is empty.
    #[must_use]
    pub fn last(&self) -> EntryId {
        self.entries.last().map_or(self.start, |(id, _)| *id)
    }

    /// Reads the data that has become durable since the last call, and rebuilds the list of entries. Returns the number
    /// of new segments started meanwhile.
    fn refresh(&mut self, disk: &impl Disk, dir: &Path) -> u64 {
        let before = self.segments.len();
        let names = disk.list(dir).unwrap_or_default();
        let sequences: Vec<u64> = names.iter().filter_map(|name| sequence_of(name)).collect();
        self.segments
            .retain(|sequence, _| sequences.contains(sequence));

        for (sequence, name) in sequences
            .into_iter()
            .zip(names.iter().filter(|name| sequence_of(name).is_some()))
        {
            self.read_segment(disk, &dir.join(name), sequence);
        }

        self.chain();
        if before == 0 {
            0
        } else {
            self.segments.len().saturating_sub(before) as u64
        }
    }

    fn read_segment(&mut self, disk: &impl Disk, path: &Path, sequence: u64) {
        let Ok(file) = disk.open(path) else { return };
        let Ok(length) = file.len() else { return };

        let mut head = vec![0; usize::try_from(length.min(HEAD_BYTES_MAX)).expect("small")];
        let read = file.read_at(&mut head, 0);
        let Some(header) = read.ok().and_then(|()| SegmentHeader::decode(&head).ok()) else {
            return;
        };

        let fresh = Segment {
            header,
            entries: Vec::new(),
            last_at: 0,
            end: header.entries_at(),
        };
        let segment = self
            .segments
            .entry(sequence)
            .or_insert_with(|| fresh.clone());

        if segment.header.compacted != header.compacted {
            // A compacted segment has replaced the file.
            *segment = fresh;
        }
        segment.header = header;

        while let Some((id, bytes, size)) = read_entry(&*file, length, segment) {
            segment.fill_through(id.index.previous().unwrap_or_default());
            segment.entries.push((id, bytes));
            segment.last_at = segment.end;
            segment.end += size;
        }

        if let Some(range) = header.compacted
            && segment.end == range.end
        {
            segment.fill_through(range.up_to.previous().unwrap_or_default());
        }
    }

    /// Joins the segments into one log. Each segment names the entry that it follows, and any later entries from
    /// earlier segments are discarded.
    fn chain(&mut self) {
        self.start = EntryId::ZERO;
        self.entries.clear();
        let mut begun = false;
        let mut replaced = None;

        for (sequence, segment) in &self.segments {
            if replaced.is_some_and(|through| *sequence <= through) {
                continue;
            }

            let previous = segment.header.previous;
            if segment.header.start == SegmentStart::Begins || !begun {
                self.start = previous;
                self.entries.clear();
                begun = true;
            } else if previous == self.start {
                self.entries.clear();
            } else if let Some(place) = self.entries.iter().position(|(id, _)| *id == previous) {
                self.entries.truncate(place + 1);
            } else {
                continue;
            }

            self.entries.extend_from_slice(&segment.entries);
            replaced = segment.header.compacted.map(|range| range.last_sequence);
        }
    }
}

impl Segment {
    /// Fills in the entry ids up to `index` that compaction removed. Compaction replaces a run of entries of one term
    /// with a single placeholder entry, so the missing ids have the term of the last entry read.
    fn fill_through(&mut self, index: Index) {
        while let Some((last, bytes)) = self.entries.last().copied()
            && last.index < index
        {
            self.entries
                .push((EntryId::new(last.term, last.index.next()), bytes));
        }
    }
}

/// Returns the id, hash and size of the segment's next entry, if it is complete and valid.
fn read_entry<F: DiskFile>(
    file: &F,
    length: u64,
    segment: &Segment,
) -> Option<(EntryId, u64, u64)> {
    let at = segment.end;
    if at + HEADER_BYTES as u64 > length {
        return None;
    }

    let mut head = [0; HEADER_BYTES];
    file.read_at(&mut head, at).ok()?;
    let header = EntryHeader::decode(&head).ok()?;
    let before = segment
        .entries
        .last()
        .map_or(segment.header.previous, |(id, _)| *id);

    // In a compacted segment, one stored entry may represent many indexes.
    let follows = match segment.header.compacted {
        None => header.id.index == before.index.next(),
        Some(range) => header.id.index > before.index && at < range.end,
    };
    if !follows || header.id.term < before.term || at + header.entry_bytes() > length {
        return None;
    }

    let mut entry = vec![0; usize::try_from(header.entry_bytes()).ok()?];
    file.read_at(&mut entry, at).ok()?;
    EntryHeader::verify(&entry).ok()?;
    Some((header.id, hash(&entry), header.entry_bytes()))
}

impl World {
    /// Simulates a killed process: its writes stay in the page cache, and its file handles become invalid.
    pub(super) fn kill_disk_handles(&mut self, id: NodeId) {
        self.with_node(id, |node| node.disk = node.disk.kill());
        if self
            .nodes
            .get(&id)
            .is_some_and(|node| needs_journal(&node.disk))
        {
            self.mark(Mark::KilledWithTails);
        }
    }

    /// Simulates a power cut: unsynced sectors and directory entries survive at random.
    pub(super) fn lose_power(&mut self, id: NodeId) {
        let seed = self.rng.any();
        let mut lost = false;
        self.forget_corruption(id);
        self.with_node(id, |node| {
            let crashed = node.disk.crash(seed);
            lost = crashed.used_bytes() != node.disk.used_bytes()
                || node.disk.durable().used_bytes() != crashed.used_bytes();
            node.disk = crashed;
        });

        if lost {
            self.mark(Mark::PowerLossWithUnsynced);
        }

        if self
            .nodes
            .get(&id)
            .is_some_and(|node| needs_journal(&node.disk))
        {
            self.mark(Mark::OnlyInJournal);
        }
    }

    /// Leaves a disk with little or no free space for a while.
    pub(super) fn fill_disk(&mut self, id: NodeId) {
        let room = self.rng.between(0, 6000);
        self.with_node(id, |node| {
            node.disk.set_capacity(Some(node.disk.used_bytes() + room));
            node.is_full = true;
        });
        self.mark(Mark::DiskWasFull);
        let end = self.heap.now() + self.fault_duration() * 2;
        self.heap.push(end, Step::FreeDisk(id));
    }

    pub(super) fn end_disk_full(&mut self, id: NodeId) {
        self.trace(Place::on(id), "roomy", 0, || {
            "the disk has room again".to_owned()
        });
        self.free_disk(id);
    }

    pub(super) fn free_disk(&mut self, id: NodeId) {
        self.with_node(id, |node| {
            node.disk.set_capacity(None);
            node.is_full = false;
        });
    }

    /// Limits a process to at most three more open files for a while. The process must keep using the files that it has
    /// open, must keep all replicas online, and must retry whatever fails.
    pub(super) fn limit_descriptors(&mut self, id: NodeId) {
        let more = self.rng.index_through(3);
        let Some(node) = self
            .nodes
            .get_mut(&id)
            .filter(|node| node.process.is_some())
        else {
            return;
        };

        node.descriptors_max = Some(node.disk.descriptors() + more);
        let shortages = node.disk.counters().shortages;
        let end = self.heap.now() + self.fault_duration() * 2;
        self.heap.push(end, Step::Descriptors(id, shortages));
    }

    pub(super) fn lift_descriptor_limit(&mut self, id: NodeId, shortages: u64) {
        self.trace(Place::on(id), "descriptors", 0, || {
            "it may open what it likes again".to_owned()
        });
        self.with_node(id, |node| node.descriptors_max = None);

        if self
            .nodes
            .get(&id)
            .is_some_and(|node| node.disk.counters().shortages > shortages)
        {
            self.mark(Mark::DescriptorsShort);
        }
    }

    /// Runs `act` under the node's descriptor limit. Files that the checkers opened do not count against the process.
    pub(super) fn with_descriptor_limit<T>(
        &mut self,
        id: NodeId,
        act: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let bound = self
            .nodes
            .get(&id)
            .and_then(|node| Some((node.disk.clone(), node.descriptors_max?)));
        let Some((disk, most)) = bound else {
            return act(self);
        };

        disk.set_descriptors_max(Some(most.max(disk.descriptors())));
        let done = act(self);
        disk.set_descriptors_max(None);
        done
    }

    pub(super) fn fail_next_sync(&mut self, id: NodeId) {
        self.with_node(id, |node| {
            node.disk.fail_next_sync();
            node.sync_fails = true;
        });
    }
}
