//! Tests of transactional batches, markers and the last stable offset.

use crate::conversations::node::Answer;
use crate::conversations::world::{End, N1, N2, N3, World};
use raftline_proto::ids::{GroupId, NodeId, Offset, PartitionIndex, ProducerId};
use raftline_proto::transactions::{BatchRole, Isolation, Marker, Outcome, Producer, Serial};
use raftline_shard::limits::{
    ABORTED_PER_READ, OPEN_TRANSACTIONS_MAX, PRODUCER_MEMORY_MIN, PRODUCERS_KEPT,
};
use raftline_shard::types::{
    ControllerCommand, DeleteUpTo, Durability, Event, FetchRequest, Precondition, ProduceError,
    Produced, Reply, RequestId, ServedBy,
};
use std::time::Duration;

const WAIT: Duration = Duration::from_secs(5);

/// A one-partition topic whose batches hold one record each.
struct Partition {
    world: World,
    group: GroupId,
}

/// A producer's id, epoch and sequence.
type Stamp = (u64, u16, u32);

impl Partition {
    fn new() -> Self {
        let mut world = World::registered();
        let command = world.topic("t", Some(1), &[]);
        world.command(command).expect("created");
        let group = world.group("t", 0);
        Self { world, group }
    }

    fn leader(&mut self) -> NodeId {
        self.world.leader(self.group)
    }

    /// Begins the verification of a batch of a producer's first transaction.
    fn check(&mut self, stamp: Stamp) -> Precondition {
        self.check_in(stamp, Serial(1))
    }

    /// Begins the verification of a batch of the transaction with this serial.
    fn check_in(&mut self, (id, epoch, _): Stamp, serial: Serial) -> Precondition {
        let leader = self.leader();
        let group = self.group;
        let producer = Producer {
            id: ProducerId(id),
            epoch,
        };
        let request = self.world.ask(leader, |request| Event::CheckTransaction {
            request,
            group,
            producer,
        });

        let Reply::TransactionChecked(Ok(since)) = self.world.shard_answer(request) else {
            panic!("no leader")
        };

        since.map_or(Precondition::None, |since| Precondition::Verified {
            since,
            serial,
            starts_at_zero: false,
        })
    }

    fn send(
        &mut self,
        node: NodeId,
        stamp: Stamp,
        role: BatchRole,
        precondition: Precondition,
    ) -> RequestId {
        let make = self
            .world
            .produce_event(self.group, "r", Some(stamp), Durability::None, WAIT);
        self.world.ask(node, |request| {
            let Event::Produce {
                mut produce,
                payload,
            } = make(request)
            else {
                unreachable!()
            };

            produce.batch.role = role;
            produce.precondition = precondition;
            Event::Produce { produce, payload }
        })
    }

    fn append(
        &mut self,
        stamp: Stamp,
        role: BatchRole,
        precondition: Precondition,
    ) -> Result<Produced, ProduceError> {
        let leader = self.leader();
        let request = self.send(leader, stamp, role, precondition);
        self.world.produced(request)
    }

    fn write(&mut self, stamp: Stamp) -> Result<u64, ProduceError> {
        let precondition = self.check(stamp);
        self.append(stamp, BatchRole::Transactional, precondition)
            .map(|produced| produced.base_offset.0)
    }

    /// Sends a marker whose serial is the stamp's sequence. Returns whether it was a duplicate.
    fn end(&mut self, stamp: Stamp, outcome: Outcome) -> bool {
        self.append(stamp, marker(stamp.2, outcome), Precondition::None)
            .expect("acknowledged")
            .duplicate
    }

    fn stable_on(&mut self, node: NodeId) -> u64 {
        self.world
            .describe(node, self.group)
            .expect("running")
            .last_stable_offset()
            .0
    }

    fn stable(&mut self) -> u64 {
        let leader = self.leader();
        self.stable_on(leader)
    }

    fn fetch(&mut self, node: NodeId, from: u64, bytes_min: u64) -> RequestId {
        let group = self.group;
        let deadline = self.world.deadline(WAIT);
        self.world.ask(node, |request| {
            let from = Offset(from);
            let served_by = ServedBy::AnyReplica;
            let isolation = Isolation::ReadCommitted;
            let bytes_max = 1 << 20;
            let known_term = None;

            Event::Fetch(FetchRequest {
                request,
                group,
                from,
                bytes_min,
                bytes_max,
                deadline,
                served_by,
                isolation,
                known_term,
                known_offsets: None,
            })
        })
    }

    /// Returns the offsets of a fetch's batches, and the first and last offset of its aborted transactions.
    fn fetched(&mut self, request: RequestId) -> (Vec<u64>, Vec<(u64, u64)>) {
        let Answer::Records { texts, aborted, .. } = self.world.answer(request) else {
            return Default::default();
        };
        (
            texts.iter().map(|(offset, _)| offset.0).collect(),
            aborted.iter().map(|it| (it.first.0, it.marker.0)).collect(),
        )
    }

    fn read(&mut self, node: NodeId, from: u64) -> (Vec<u64>, Vec<(u64, u64)>) {
        let request = self.fetch(node, from, 0);
        self.fetched(request)
    }

    fn restart_all(&mut self) {
        for node in [N1, N2, N3] {
            self.world.end(node, End::PowerCut);
        }
        for node in [N1, N2, N3] {
            self.world.start(node);
        }
        self.leader();
        self.world.run_for(Duration::from_secs(1));
    }
}

const fn marker(serial: u32, outcome: Outcome) -> BatchRole {
    BatchRole::Marker(Marker {
        outcome,
        serial: Serial(serial),
        coordinator_epoch: 1,
    })
}

/// Opens producer 7's second transaction as version 2 does: the first one's marker arrives during the verification.
fn verified_during_the_previous_marker(outcome: Outcome) -> (Partition, Precondition) {
    let mut partition = Partition::new();
    partition.write((7, 0, 0)).unwrap();

    let verified = partition.check_in((7, 1, 0), Serial(2));
    partition
        .append((7, 1, 1), marker(1, outcome), Precondition::RaisesEpoch)
        .unwrap();

    (partition, verified)
}

#[test]
fn the_previous_transactions_marker_leaves_a_verification_valid() {
    for outcome in [Outcome::Commit, Outcome::Abort] {
        let (mut partition, verified) = verified_during_the_previous_marker(outcome);

        let appended = partition.append((7, 1, 0), BatchRole::Transactional, verified);
        assert_eq!(appended.map(|batch| batch.base_offset), Ok(Offset(2)));
        assert_eq!(partition.stable(), 2);

        partition.end((7, 2, 2), Outcome::Commit);
        assert_eq!(partition.stable(), 4);
    }
}

#[test]
fn the_previous_transactions_marker_hides_no_later_end() {
    let assert_unverified = |mut partition: Partition, stamp, verified| {
        let appended = partition.append(stamp, BatchRole::Transactional, verified);
        assert_eq!(appended, Err(ProduceError::Unverified));
    };

    // The transaction's own marker.
    let (mut partition, verified) = verified_during_the_previous_marker(Outcome::Commit);
    partition.end((7, 1, 2), Outcome::Abort);
    assert_unverified(partition, (7, 1, 0), verified);

    // The marker of an operator or a recovery, which has no serial.
    let (mut partition, verified) = verified_during_the_previous_marker(Outcome::Commit);
    partition.write((7, 1, 0)).unwrap();
    partition.end((7, 1, Serial::NONE.0), Outcome::Abort);
    assert_unverified(partition, (7, 1, 1), verified);

    // The transaction's own marker is forgotten, so a late duplicate of the previous one is appended.
    let (mut partition, verified) = verified_during_the_previous_marker(Outcome::Commit);
    partition.end((7, 2, 2), Outcome::Abort);
    let last = 100 + PRODUCERS_KEPT as u64;
    for id in 100..=last {
        if id == last {
            partition.world.run_for(PRODUCER_MEMORY_MIN * 2);
        }

        let group = partition.group;
        partition
            .world
            .produce_with(group, "r", (id, 0, 0))
            .unwrap();
    }
    assert!(!partition.end((7, 1, 1), Outcome::Commit));
    assert_unverified(partition, (7, 1, 0), verified);

    // Another leader.
    let (mut partition, verified) = verified_during_the_previous_marker(Outcome::Commit);
    partition.restart_all();
    assert_unverified(partition, (7, 1, 0), verified);
}

#[test]
fn a_batch_is_rejected_if_its_marker_came_after_the_verification_began() {
    let mut it = Partition::new();
    assert_eq!(
        it.append((7, 0, 0), BatchRole::Transactional, Precondition::None),
        Err(ProduceError::Unverified)
    );

    let verified = it.check((7, 0, 0));
    it.end((7, 0, 1), Outcome::Abort);
    assert_eq!(
        it.append((7, 0, 0), BatchRole::Transactional, verified),
        Err(ProduceError::Unverified)
    );

    // Another producer's marker does not matter, but another leader does.
    let verified = it.check((7, 0, 0));
    it.end((8, 0, 1), Outcome::Abort);
    assert!(
        it.append((7, 0, 0), BatchRole::Transactional, verified)
            .is_ok()
    );

    let verified = it.check((9, 0, 0));
    it.restart_all();
    assert_eq!(
        it.append((9, 0, 0), BatchRole::Transactional, verified),
        Err(ProduceError::Unverified)
    );
    assert_eq!(
        it.append((7, 0, 1), BatchRole::Plain, Precondition::None),
        Err(ProduceError::TransactionState)
    );
}

#[test]
fn a_late_duplicate_of_a_marker_does_not_end_the_next_transaction() {
    let mut it = Partition::new();
    // In version 1 the epoch stays the same, so only the serial identifies the duplicate.
    it.write((7, 0, 0)).expect("written");
    assert!(!it.end((7, 0, 1), Outcome::Abort) && it.end((7, 0, 1), Outcome::Abort));
    assert_eq!(it.write((7, 0, 1)), Ok(2));

    it.restart_all();
    assert!(it.end((7, 0, 1), Outcome::Abort));
    assert_eq!(it.stable(), 2);

    // In version 2 the marker has the epoch of the next transaction's batches.
    assert!(!it.end((7, 1, 2), Outcome::Commit));
    assert_eq!(it.write((7, 1, 0)), Ok(4));

    let repeated = it.append(
        (7, 1, 3),
        marker(3, Outcome::Commit),
        Precondition::RaisesEpoch,
    );
    assert!(repeated.expect("acknowledged").duplicate && it.end((7, 0, 1), Outcome::Abort));
    assert_eq!(it.stable(), 4);
    assert_eq!(
        it.write((7, 0, 2)),
        Err(ProduceError::ProducerFenced {
            current: 1,
            found: 0
        })
    );
}

#[test]
fn a_marker_that_is_truncated_never_moves_the_last_stable_offset() {
    let mut it = Partition::new();
    it.write((7, 0, 0)).expect("written");
    let old = it.leader();
    it.world.isolate(old);

    let reader = it.fetch(old, 0, 1);
    let ending = it.send(
        old,
        (7, 0, 1),
        marker(1, Outcome::Commit),
        Precondition::None,
    );
    assert!(
        it.world.produced(ending).is_err(),
        "a marker waits for a quorum, whatever the durability"
    );
    assert_eq!(
        (it.stable_on(old), it.fetched(reader)),
        (0, Default::default())
    );

    it.world.run_for(WAIT);
    it.world.heal();
    it.world.run_for(WAIT);
    assert_eq!([N1, N2, N3].map(|node| it.stable_on(node)), [0; 3]);
    assert!(!it.end((7, 0, 1), Outcome::Abort));

    it.world.run_for(WAIT);
    assert_eq!(it.read(old, 0), (vec![0, 1], vec![(0, 1)]));
}

#[test]
fn a_marker_wakes_a_fetch_that_waits_for_more_bytes_than_the_marker_has() {
    let mut it = Partition::new();
    for sequence in 0..10 {
        assert!(it.write((7, 0, sequence)).is_ok());
    }
    let leader = it.leader();
    let waiting = it.fetch(leader, 0, 500);
    let deadline = it.world.deadline(WAIT);
    it.end((7, 0, 1), Outcome::Commit);
    assert_eq!(it.fetched(waiting).0.len(), 11);
    assert!(it.world.deadline(Duration::ZERO) < deadline);
}

#[test]
fn every_replica_has_the_same_transactions_after_a_deletion_and_a_restart() {
    let mut it = Partition::new();
    for stamp in [(7, 0, 0), (8, 0, 0), (9, 0, 0), (8, 0, 1)] {
        it.write(stamp).expect("written");
    }
    it.end((8, 0, 1), Outcome::Abort);
    it.end((7, 0, 1), Outcome::Commit);

    let leader = it.leader();
    let group = it.group;
    let deadline = it.world.deadline(WAIT);
    assert_eq!(it.read(leader, 0), (vec![0, 1], vec![(1, 4)]));

    let up_to = DeleteUpTo::Offset(Offset(3));
    let request = it.world.ask(leader, |request| Event::DeleteRecords {
        request,
        group,
        up_to,
        deadline,
    });
    assert_eq!(
        it.world.shard_answer(request),
        Reply::RecordsDeleted(Ok(Offset(3)))
    );

    it.restart_all();
    assert_eq!(
        [N1, N2, N3].map(|node| it.stable_on(node)),
        [3; 3],
        "never below the start"
    );

    it.end((9, 0, 1), Outcome::Abort);
    it.world.run_for(Duration::from_secs(1));
    for node in [N1, N2, N3] {
        let (offsets, aborted) = it.read(node, 3);
        assert_eq!(
            (offsets, aborted.iter().map(|it| it.1).collect()),
            (vec![3, 4, 5, 6], vec![4, 6])
        );
        assert!(aborted[0].0 <= 3);
    }

    it.world.assert_no_alarms();
}

#[test]
fn a_read_that_stops_at_many_aborts_still_lists_a_longer_transaction() {
    let mut it = Partition::new();
    let leader = it.leader();
    let count = u32::try_from(ABORTED_PER_READ).expect("small") + 5;
    it.write((1, 0, 0)).expect("written");

    for nth in 0..count {
        it.write((2, 0, nth)).expect("written");
        it.end((2, 0, nth + 1), Outcome::Abort);
    }
    it.end((1, 0, 1), Outcome::Abort);

    let (offsets, aborted) = it.read(leader, 0);
    assert_eq!(
        (offsets.len(), aborted.len()),
        (2 * ABORTED_PER_READ + 1, ABORTED_PER_READ + 1)
    );
    assert_eq!(aborted.last(), Some(&(0, u64::from(2 * count + 1))));
}

#[test]
fn open_transactions_are_never_evicted_and_their_number_is_limited() {
    let mut it = Partition::new();
    let leader = it.leader();
    let open_max = OPEN_TRANSACTIONS_MAX as u64;
    let verified = it.check((0, 0, 0));
    let sent: Vec<_> = (0..=open_max)
        .map(|id| it.send(leader, (id, 0, 0), BatchRole::Transactional, verified))
        .collect();
    let errors: Vec<_> = sent
        .into_iter()
        .filter_map(|request| it.world.produced(request).err())
        .collect();
    assert_eq!(errors, [ProduceError::Busy]);

    it.world.run_for(PRODUCER_MEMORY_MIN * 2);
    for id in open_max..=PRODUCERS_KEPT as u64 + 10 {
        it.world
            .produce_with(it.group, "r", (id, 0, 0))
            .expect("acknowledged");
    }
    it.restart_all();
    assert_eq!((it.stable(), it.check((0, 0, 1))), (0, Precondition::None));

    it.end((0, 0, 1), Outcome::Commit);
    assert_eq!(it.stable(), 1);
    assert!(it.write((9_000, 0, 0)).is_ok());
}

#[test]
fn an_operator_can_abort_only_an_open_transaction_in_its_epoch() {
    let mut it = Partition::new();
    let abort = |it: &mut Partition, epoch| {
        it.append((7, epoch, 0), marker(0, Outcome::Abort), Precondition::None)
            .err()
    };
    assert_eq!(abort(&mut it, 0), Some(ProduceError::TransactionState));

    it.end((7, 3, 5), Outcome::Commit);
    it.write((7, 3, 0)).expect("written");
    assert_eq!(
        abort(&mut it, 2),
        Some(ProduceError::ProducerFenced {
            current: 3,
            found: 2
        })
    );
    assert_eq!((abort(&mut it, 3), it.stable()), (None, 3));
    assert!(
        it.end((7, 3, 5), Outcome::Commit),
        "the earlier serial is still known"
    );
}

#[test]
fn no_later_transaction_joins_one_that_a_recovery_left_open() {
    let mut partition = Partition::new();
    partition.write((1, 0, 0)).unwrap();
    partition.write((2, 0, 0)).unwrap();

    let survivor = partition.leader();
    let term = partition
        .world
        .describe(survivor, partition.group)
        .unwrap()
        .term;
    let recovery = ControllerCommand::RecoverPartition {
        name: "t".into(),
        index: PartitionIndex(0),
        survivor,
        term,
        assignment_epoch: 0,
    };
    partition.world.command(recovery).unwrap();
    partition.world.run_for(Duration::from_secs(10));

    assert_eq!(partition.write((1, 0, 1)), Err(ProduceError::Busy));
    assert_eq!(partition.write((1, 1, 0)), Err(ProduceError::Busy));
    let later_commit = partition.append(
        (1, 2, 2),
        marker(2, Outcome::Commit),
        Precondition::RaisesEpoch,
    );
    assert_eq!(later_commit, Err(ProduceError::Busy));

    // The transaction's own commit still applies.
    partition
        .append(
            (2, 1, 1),
            marker(1, Outcome::Commit),
            Precondition::RaisesEpoch,
        )
        .unwrap();

    let abort = marker(Serial::NONE.0, Outcome::Abort);
    partition
        .append((1, 0, 0), abort, Precondition::OpenAt(Offset(0)))
        .unwrap();
    assert_eq!(partition.write((1, 0, 1)), Ok(4));

    let repeated = partition.append((1, 0, 0), abort, Precondition::OpenAt(Offset(0)));
    assert_eq!(repeated, Err(ProduceError::TransactionState));
    assert_eq!(partition.stable(), 4);
}
