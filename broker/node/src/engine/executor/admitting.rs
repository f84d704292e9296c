//! Events whose entries have no room yet wait here, while it is made on another thread.
//!
//! Taking room waits for the file system's journal: for seconds, while much is deleted. Were it taken by the write, all
//! groups of the shard would stand still for one. So an event is only let in once its entries can be written into room
//! that is there; to the shard it came late, as over a slow link. What comes from the same group's leader or producers
//! behind it waits, too, in order.

use std::collections::{BTreeMap, VecDeque};

use raftline_proto::ids::GroupId;
use raftline_proto::time::Monotonic;
use raftline_raft::types::Message;
use raftline_shard::types::{Event, ProduceRequest};
use raftline_storage::{Demand, Disk, Room};

use super::open_logs::OpenLogs;
use super::{Executor, Outside};
use crate::engine::payload::Payload;
use crate::limits;

/// Events that wait for room, and what was let in.
#[derive(Default)]
pub(super) struct HeldBack {
    queues: BTreeMap<GroupId, Queue>,
    /// Bytes of the entries in all of them.
    bytes: u64,
    /// What this turn appends: room is there for it.
    let_in: BTreeMap<GroupId, Demand>,
}

/// Events of one group. Never empty.
struct Queue {
    events: VecDeque<WaitingEvent>,
    room: Making,
}

struct WaitingEvent {
    event: Event<Payload>,
    demand: Demand,
    since: Monotonic,
}

/// Whether room is being made.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Making {
    /// It is not: look again in the next turn.
    Not,
    UnderWay,
    /// It could not be made. The write finds out why.
    Failed,
}

impl HeldBack {
    /// How many groups have events here.
    pub(super) fn groups(&self) -> usize {
        self.queues.len()
    }

    /// When some of them go on although nothing happens.
    pub(super) fn deadline(&self) -> Option<Monotonic> {
        let due = |queue: &Queue| match queue.room {
            Making::UnderWay if self.is_full() => Monotonic::ZERO,
            Making::UnderWay => queue.events.front().map_or(Monotonic::ZERO, WaitingEvent::until),
            Making::Not | Making::Failed => Monotonic::ZERO,
        };
        self.queues.values().map(due).min()
    }

    /// What waits has left the inbox, and holds nobody back there.
    fn is_full(&self) -> bool {
        self.bytes >= limits::ROOM_WAIT_BYTES_MAX
    }

    /// An allocation came back that entries may wait for.
    pub(super) fn made(&mut self, group: GroupId, is_made: bool) {
        if let Some(queue) = self.queues.get_mut(&group) {
            queue.room = if is_made { Making::Not } else { Making::Failed };
        }
    }

    /// Lets in what has waited for room in one group's log, in order, until there is none.
    fn admit_some<D: Disk>(
        &mut self,
        now: Monotonic,
        group: GroupId,
        logs: &mut OpenLogs<D>,
        outside: &mut impl Outside<D>,
        admitted: &mut Vec<Event<Payload>>,
    ) {
        let Some(mut queue) = self.queues.remove(&group) else { return };
        let goes_on = queue.room == Making::Failed || self.is_full();
        while let Some(held) = queue.events.pop_front() {
            let let_in = match queue.room {
                _ if goes_on || now >= held.until() => Ok(()),
                Making::UnderWay => Err(Making::UnderWay),
                Making::Not | Making::Failed => self.let_in(group, held.demand, logs, outside),
            };
            if let Err(room) = let_in {
                queue.events.push_front(held);
                queue.room = room;
                self.queues.insert(group, queue);
                return;
            }
            self.bytes -= held.demand.bytes();
            admitted.push(held.event);
        }
    }

    /// Lets entries in that can be written into room that is there, or that nobody can make for them now. For others it is
    /// made.
    fn let_in<D: Disk>(
        &mut self,
        group: GroupId,
        demand: Demand,
        logs: &mut OpenLogs<D>,
        outside: &mut impl Outside<D>,
    ) -> Result<(), Making> {
        if let Some(queue) = self.queues.get(&group) {
            return Err(queue.room);
        }
        if demand.is_empty() {
            return Ok(());
        }
        logs.touch(group);
        let Some(open) = logs.groups.get_mut(&group).filter(|open| !open.full) else { return Ok(()) };
        // Room is made for what is alone: making it takes the next file away for a while, which others may need.
        if let Some(before) = self.let_in.get_mut(&group) {
            let coming = before.and(demand);
            if !open.log.has_room(coming) {
                return Err(Making::Not);
            }
            *before = coming;
            return Ok(());
        }
        match open.log.room_for(demand) {
            Room::Here | Room::Unknown => {}
            Room::BeingMade => return Err(Making::UnderWay),
            Room::ToBeMade(allocation) => {
                open.allocations += 1;
                outside.allocate(group, allocation);
                return Err(Making::UnderWay);
            }
        }
        self.let_in.insert(group, demand);
        Ok(())
    }
}

impl WaitingEvent {
    /// When it goes on in any case.
    fn until(&self) -> Monotonic {
        self.since + limits::ROOM_WAIT_MAX
    }
}

impl<D: Disk> Executor<D> {
    /// The events that a turn may begin with: those that waited for room and have it now, then the new ones, without those
    /// that have to wait. `appends` says of a producer's batch whether the shard would append it as things are.
    pub fn admit(
        &mut self,
        now: Monotonic,
        events: impl IntoIterator<Item = Event<Payload>>,
        appends: impl Fn(&ProduceRequest) -> bool,
        outside: &mut impl Outside<D>,
    ) -> Vec<Event<Payload>> {
        self.held_back.let_in.clear();
        let mut admitted = Vec::new();
        let groups: Vec<GroupId> = self.held_back.queues.keys().copied().collect();
        for group in groups {
            self.held_back.admit_some(now, group, &mut self.logs, outside, &mut admitted);
        }
        for event in events {
            let Some((group, demand)) = room_wanted(&event, &appends) else {
                admitted.push(event);
                continue;
            };
            match self.held_back.let_in(group, demand, &mut self.logs, outside) {
                Ok(()) => admitted.push(event),
                Err(room) => {
                    let new = || Queue { events: VecDeque::new(), room };
                    let queue = self.held_back.queues.entry(group).or_insert_with(new);
                    queue.events.push_back(WaitingEvent { event, demand, since: now });
                    self.held_back.bytes += demand.bytes();
                }
            }
        }
        self.late_reads.note_completed(&admitted);
        admitted
    }
}

/// The log that an event may append to, and how much; an event that must not overtake such a one appends nothing.
fn room_wanted(
    event: &Event<Payload>,
    appends: impl Fn(&ProduceRequest) -> bool,
) -> Option<(GroupId, Demand)> {
    match event {
        Event::Produce { produce, .. } => {
            let batch = Demand::batch(produce.batch.batch_bytes, produce.batch.max_timestamp);
            Some((produce.group, if appends(produce) { batch } else { Demand::default() }))
        }
        Event::Peer { group, message, entries, .. } if is_from_leader(message) => {
            Some((*group, entries.iter().map(Demand::entry).fold(Demand::default(), Demand::and)))
        }
        _ => None,
    }
}

const fn is_from_leader(message: &Message) -> bool {
    match message {
        Message::Append { .. }
        | Message::TimeoutNow { .. }
        | Message::SteppedDown { .. }
        | Message::Vouched { .. }
        | Message::Reset { .. } => true,
        Message::PreVote { .. }
        | Message::PreVoteReply { .. }
        | Message::Vote { .. }
        | Message::VoteReply { .. }
        | Message::AppendReply { .. } => false,
    }
}
