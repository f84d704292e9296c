//! Holds back events while another thread preallocates disk space for their entries.
//!
//! Allocating space waits for the file system's journal, which can take seconds during large deletions. If the write
//! did the allocation, one group would stall its whole shard. An event is therefore admitted only when its entries fit
//! into preallocated space. To the shard, the delay looks like a slow link. Later events from the same group's leader
//! or producers wait behind it, in order.

use std::collections::VecDeque;

use raftline_collections::GroupMap;
use raftline_proto::ids::GroupId;
use raftline_proto::time::Monotonic;
use raftline_raft::types::Message;
use raftline_shard::types::{Event, ProduceRequest};
use raftline_storage::{Disk, SpaceDemand, SpaceStatus};

use super::open_logs::OpenLogs;
use super::{Environment, Executor};
use crate::limits;
use crate::payload::Payload;

/// The events that wait for disk space to be preallocated, and the space claimed in this iteration of the event loop.
#[derive(Default)]
pub(crate) struct SpaceWait {
    queues: GroupMap<Queue>,
    /// The total size of the entries that wait for disk space to be preallocated, over all Raft groups.
    bytes: u64,
    /// For each group, the preallocated space that the events admitted in this iteration of the event loop will use.
    claims: Vec<(GroupId, SpaceDemand)>,
}

/// The events of one Raft group that wait for disk space to be preallocated for their entries. Never empty.
struct Queue {
    events: VecDeque<WaitingEvent>,
    room: Preallocation,
}

struct WaitingEvent {
    event: Event<Payload>,
    demand: SpaceDemand,
    since: Monotonic,
}

/// The state of the job that preallocates disk space for a Raft group's waiting entries.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Preallocation {
    /// No preallocation is running. The next iteration of the event loop checks again.
    NotStarted,
    UnderWay,
    /// The disk space preallocation failed. The waiting entries are written anyway, so that the write fails and reports
    /// the cause.
    Failed,
}

impl SpaceWait {
    /// Returns the number of Raft groups whose entries wait for disk space to be preallocated.
    pub(crate) fn groups(&self) -> usize {
        self.queues.len()
    }

    /// Returns when the entries that wait for preallocated disk space must be examined again, even if no new event
    /// arrives.
    pub(crate) fn deadline(&self) -> Option<Monotonic> {
        let due = |queue: &Queue| match queue.room {
            Preallocation::UnderWay if self.is_full() => Monotonic::ZERO,
            Preallocation::UnderWay => queue
                .events
                .front()
                .map_or(Monotonic::ZERO, WaitingEvent::until),
            Preallocation::NotStarted | Preallocation::Failed => Monotonic::ZERO,
        };
        self.queues.values().map(due).min()
    }

    /// Returns true if the entries that wait for preallocated disk space have reached their size limit. They need a
    /// limit of their own, because they no longer count against the limit of the shard's event queue.
    fn is_full(&self) -> bool {
        self.bytes >= limits::SPACE_WAIT_BYTES_MAX
    }

    /// Records the result of a preallocation that events may be waiting for.
    pub(crate) fn allocation_done(&mut self, group: GroupId, is_made: bool) {
        if let Some(queue) = self.queues.get_mut(&group) {
            queue.room = if is_made {
                Preallocation::NotStarted
            } else {
                Preallocation::Failed
            };
        }
    }

    /// Passes one Raft group's waiting events on to the shard in order, for as long as their entries fit into the log's
    /// preallocated disk space.
    fn admit_some<D: Disk>(
        &mut self,
        now: Monotonic,
        group: GroupId,
        logs: &mut OpenLogs<D>,
        outside: &mut impl Environment<D>,
        admitted: &mut Vec<Event<Payload>>,
    ) {
        let Some(mut queue) = self.queues.remove(&group) else {
            return;
        };

        let goes_on = queue.room == Preallocation::Failed || self.is_full();
        while let Some(held) = queue.events.pop_front() {
            let let_in = match queue.room {
                _ if goes_on || now >= held.until() => Ok(()),
                Preallocation::UnderWay => Err(Preallocation::UnderWay),
                Preallocation::NotStarted | Preallocation::Failed => {
                    self.let_in(group, held.demand, logs, outside)
                }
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

    /// Decides whether entries may be written now. They may if they fit into preallocated disk space, or if no space
    /// can be preallocated at the moment. Otherwise starts a preallocation and returns its state.
    fn let_in<D: Disk>(
        &mut self,
        group: GroupId,
        demand: SpaceDemand,
        logs: &mut OpenLogs<D>,
        outside: &mut impl Environment<D>,
    ) -> Result<(), Preallocation> {
        if let Some(queue) = self.queues.get(&group) {
            return Err(queue.room);
        }
        if demand.is_empty() {
            return Ok(());
        }

        let Some(open) = logs.touch(group).filter(|open| !open.full) else {
            return Ok(());
        };

        // Preallocate only for a group's first event of the turn. A preallocation borrows the next segment file, which
        // admitted events may need.
        if let Some((claimant, before)) = self.claims.get_mut(open.claim)
            && *claimant == group
        {
            let coming = before.and(demand);
            if !open.log.has_space(coming) {
                return Err(Preallocation::NotStarted);
            }
            *before = coming;
            return Ok(());
        }

        match open.log.request_space(demand) {
            SpaceStatus::Available | SpaceStatus::Unknown => {}
            SpaceStatus::Allocating => return Err(Preallocation::UnderWay),
            SpaceStatus::NeedsAllocation(allocation) => {
                open.allocations += 1;
                outside.allocate(group, allocation);
                return Err(Preallocation::UnderWay);
            }
        }

        open.claim = self.claims.len();
        self.claims.push((group, demand));
        Ok(())
    }
}

impl WaitingEvent {
    /// Returns the time at which the event proceeds even if no space has been preallocated.
    fn until(&self) -> Monotonic {
        self.since + limits::SPACE_WAIT_MAX
    }
}

impl<D: Disk> Executor<D> {
    /// Leaves in `events` those that the shard may process now: first the waiting events that now have disk space, then
    /// the new events that need not wait. `appends` must return whether the shard would currently append a producer's
    /// batch.
    pub fn admit(
        &mut self,
        now: Monotonic,
        events: &mut Vec<Event<Payload>>,
        appends: impl Fn(&ProduceRequest) -> bool,
        outside: &mut impl Environment<D>,
    ) {
        let wait = &mut self.space_wait;
        wait.claims.clear();

        let mut resumed = Vec::new();
        let groups: Vec<GroupId> = wait.queues.keys().copied().collect();
        for group in groups {
            wait.admit_some(now, group, &mut self.logs, outside, &mut resumed);
        }

        let mut demands = Vec::new();
        let must_wait = |event: &mut Event<Payload>| {
            let Some((group, demand)) = space_needed(event, &appends) else {
                return false;
            };
            let Err(room) = wait.let_in(group, demand, &mut self.logs, outside) else {
                return false;
            };

            // The queue must exist now, so that the group's later events wait too.
            wait.queues.get_or_insert_with(group, || Queue {
                events: VecDeque::new(),
                room,
            });
            demands.push((group, demand));
            true
        };
        let held: Vec<_> = events.extract_if(.., must_wait).collect();

        for (event, (group, demand)) in held.into_iter().zip(demands) {
            let queue = wait.queues.get_mut(&group).expect("created above");
            queue.events.push_back(WaitingEvent {
                event,
                demand,
                since: now,
            });
            wait.bytes += demand.bytes();
        }
        if !resumed.is_empty() {
            events.splice(..0, resumed);
        }

        self.pending_fetches.note_completed(events);
        self.logs.lazy_writes.begin_turn(events);
    }
}

/// Returns the Raft group that an event may append to, and the disk space that its entries need. The space is zero for
/// an event that appends nothing but must stay in order behind waiting appends.
fn space_needed(
    event: &Event<Payload>,
    appends: impl Fn(&ProduceRequest) -> bool,
) -> Option<(GroupId, SpaceDemand)> {
    match event {
        Event::Produce { produce, .. } => {
            let batch = SpaceDemand::batch(produce.batch.batch_bytes, produce.batch.max_timestamp);
            Some((
                produce.group,
                if appends(produce) {
                    batch
                } else {
                    SpaceDemand::default()
                },
            ))
        }
        Event::Copy(copy) => Some((
            copy.group,
            copy.batches()
                .map(|batch| SpaceDemand::batch(batch.batch_bytes, batch.max_timestamp))
                .fold(SpaceDemand::default(), SpaceDemand::and),
        )),
        Event::Peer {
            group,
            message,
            entries,
            ..
        } if is_from_leader(message) => Some((
            *group,
            entries
                .iter()
                .map(SpaceDemand::entry)
                .fold(SpaceDemand::default(), SpaceDemand::and),
        )),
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
