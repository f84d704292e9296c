//! Tests of events that wait for preallocated disk space.

use super::world::batch_of;
use super::*;
use raftline_shard::types::Precondition;
use raftline_shard::types::{Durability, ProduceRequest};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Returns a produce event with `records` records of 100 bytes.
pub(super) fn produce(records: u32) -> Event<Payload> {
    let batch = batch_of(records);
    let produce = ProduceRequest {
        request: RequestId(u64::from(records)),
        group: GROUP,
        in_term: None,
        batch: batch::validate(&batch).unwrap(),
        durability: Durability::Quorum,
        deadline: Monotonic::ZERO,
        precondition: Precondition::None,
    };

    Event::Produce {
        produce,
        payload: Payload::Batch(batch),
    }
}

pub(super) fn from_leader(message: Message) -> Event<Payload> {
    Event::Peer {
        from: PEER,
        group: GROUP,
        message,
        entries: Vec::new().into(),
        payload: None,
    }
}

impl Machine {
    /// Returns the events that the executor admits.
    pub(super) fn admit(
        &mut self,
        now: Monotonic,
        events: impl Into<Vec<Event<Payload>>>,
        appends: fn(&ProduceRequest) -> bool,
    ) -> Vec<Event<Payload>> {
        let mut events = events.into();
        self.executor
            .admit(now, &mut events, appends, &mut self.world);
        events
    }

    /// Runs a turn that appends every admitted batch, and returns their record counts.
    fn produce(&mut self, events: Vec<Event<Payload>>) -> Vec<u32> {
        let admitted = self.admit(self.now.monotonic, events, |_| true);
        let records = |event: &Event<Payload>| match event {
            Event::Produce { produce, .. } => Some(produce.batch.record_count),
            _ => None,
        };
        let batches: Vec<u32> = admitted.iter().filter_map(records).collect();
        self.append(1, &batches);
        self.turn();
        batches
    }

    pub(super) fn allocate_all(&mut self) {
        for (group, allocation) in std::mem::take(&mut self.world.allocations) {
            let result = allocation.run();
            self.executor
                .allocated(group, allocation, result, &mut self.world);
        }
    }
}

/// Writing entries must never allocate disk space on the shard's thread, because allocation can block on the file
/// system's journal.
#[test]
fn writes_never_allocate_space_under_any_load() {
    for seed in 0..30 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut machine = Machine::new();
        let segment_bytes = [20_000, 100_000, 1 << 20][random.random_range(0..3)];

        // The records of a batch are a millisecond apart.
        let segment_ms = if random.random() { i64::MAX } else { 300 };
        machine.effects.push(Effect::Open {
            group: GROUP,
            config: LogConfig {
                segment_bytes,
                segment_ms,
                checks_headers: true,
            },
        });

        machine.turn();
        machine.turn();
        let mut sent = Vec::new();
        let mut appended = Vec::new();

        for turn in 0..40 {
            let count = random.random_range(0..6);
            let records: Vec<u32> = (0..count).map(|_| random.random_range(1..500)).collect();
            let rooms = machine.disk.counters().allocations;
            appended.extend(machine.produce(records.iter().copied().map(produce).collect()));
            assert_eq!(
                machine.disk.counters().allocations,
                rooms,
                "seed {seed}, turn {turn}: a write took room for {records:?} in {segment_bytes}, {segment_ms}"
            );

            sent.extend(records);
            if random.random() {
                machine.allocate_all();
            }
            if random.random() && !machine.world.rounds.is_empty() {
                machine.finish_sync();
            }
        }

        while appended.len() < sent.len() {
            machine.allocate_all();
            appended.extend(machine.produce(Vec::new()));
        }
        assert_eq!(appended, sent, "seed {seed}: in order, and nothing is left");
        assert_eq!(
            machine.after_kill().open(GROUP).0.len(),
            sent.len(),
            "seed {seed}"
        );
    }
}

#[test]
fn appends_wait_for_space_in_order_and_votes_bypass_them() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    let steps_down = || from_leader(Message::SteppedDown { term: Term(1) });
    let votes = from_leader(Message::VoteReply {
        term: Term(2),
        granted: true,
    });
    let events = vec![produce(5000), steps_down(), votes];
    let admitted = machine.admit(Monotonic::ZERO, events, |_| true);
    assert!(
        matches!(
            admitted[..],
            [Event::Peer {
                message: Message::VoteReply { .. },
                ..
            }]
        ),
        "{admitted:?}"
    );

    let admitted = machine.admit(Monotonic::ZERO, [produce(1)], |_| true);
    assert!(
        admitted.is_empty(),
        "a small batch overtook a large one: {admitted:?}"
    );

    machine.allocate_all();
    let admitted = machine.admit(Monotonic::ZERO, [steps_down()], |_| true);

    let is_peers = |event: &Event<Payload>| matches!(event, Event::Peer { .. });
    assert_eq!(
        admitted.iter().map(is_peers).collect::<Vec<_>>(),
        [false, true, false, true]
    );
}

/// Preallocating would waste space if the batch is then rejected, because the disk is full or this broker is not the
/// leader.
#[test]
fn no_space_is_preallocated_for_a_batch_that_will_be_rejected() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    let admitted = machine.admit(Monotonic::ZERO, [produce(5000)], |_| false);
    assert_eq!((admitted.len(), machine.world.allocations.len()), (1, 0));
}

#[test]
fn unused_file_preallocated_for_a_large_batch_is_not_a_torn_tail() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1]);
    machine.turn();
    machine.finish_sync();
    machine.allocate_all();

    // The batch belongs in the next segment, which is never written.
    machine.effects.push(Effect::Configure {
        group: GROUP,
        config: LogConfig {
            segment_bytes: 4096,
            segment_ms: i64::MAX,
            checks_headers: true,
        },
    });

    machine.turn();
    assert_eq!(machine.produce(vec![produce(60_000)]), [0; 0]);
    machine.allocate_all();
    assert!(!machine.after_kill().open(GROUP).1.torn);
}

/// If no disk space can be preallocated, the entries are written anyway. The write then reports the cause, so the
/// producer gets a response.
#[test]
fn entries_are_admitted_when_preallocation_fails_or_times_out() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.disk.set_capacity(Some(100_000));
    assert_eq!(machine.produce(vec![produce(5000)]), [0; 0]);

    machine.allocate_all();
    let admitted = machine.admit(Monotonic::ZERO, [], |_| true);
    assert_eq!(admitted.len(), 1);

    // The wait also ends if the file system hangs. Other checks detect the hang.
    machine.disk.set_capacity(None);
    assert_eq!(machine.produce(vec![produce(4000)]), [0; 0]);

    machine.wait_for_deadline();
    assert_eq!(machine.produce(vec![]), [4000]);
}
