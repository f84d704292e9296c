//! Builders and assertions for the histories in the checkers' unit tests.

use std::sync::LazyLock;

use raftline_coordinators::consumer_groups::record::GroupRecord;
use raftline_proto::entry::{EntryHeader, EntryKind, ProducerBatch};
use raftline_proto::ids::{EntryId, GroupId, Index, Membership, NodeId, Offset, ProducerId, Term};
use raftline_proto::transactions::{BatchRole, Marker, Outcome, Serial};

use super::{Check, Fact, Ledger};
use crate::facts::{Digest, Life};

pub(super) const GROUP: GroupId = GroupId(7);

/// The three voters that all test histories use.
pub(super) static THREE_VOTERS: LazyLock<[Membership; 1]> =
    LazyLock::new(|| [Membership::of_voters([1, 2, 3].map(NodeId).to_vec())]);

pub(super) fn life(node: u32) -> Life {
    Life {
        node: NodeId(node),
        start: 0,
    }
}

pub(super) fn id(term: u64, index: u64) -> EntryId {
    EntryId::new(Term(term), Index(index))
}

/// Builds a no-op entry, which uses no offset.
pub(super) fn no_op(term: u64, index: u64, offset: u64) -> Digest {
    digest(term, index, offset, EntryKind::NoOp, 0)
}

/// Builds a data entry with `records` records.
pub(super) fn data(term: u64, index: u64, offset: u64, records: u32) -> Digest {
    digest(term, index, offset, EntryKind::Data, records)
}

/// Builds a data entry from an idempotent producer.
pub(super) fn stamped(
    term: u64,
    index: u64,
    offset: u64,
    records: u32,
    base_sequence: u32,
) -> Digest {
    let producer = ProducerBatch {
        id: ProducerId(1),
        epoch: 0,
        base_sequence,
    };
    Digest {
        producer: Some(producer),
        ..data(term, index, offset, records)
    }
}

/// Builds a transactional batch of one record, for a log in which every entry has one offset.
pub(super) fn transactional(index: u64, base_sequence: u32) -> Digest {
    Digest {
        role: BatchRole::Transactional,
        ..stamped(1, index, index - 1, 1, base_sequence)
    }
}

/// Builds a marker, for a log in which every entry has one offset.
pub(super) fn marker(index: u64, outcome: Outcome, serial: u32) -> Digest {
    let role = BatchRole::Marker(Marker {
        outcome,
        serial: Serial(serial),
        coordinator_epoch: 1,
    });
    Digest {
        role,
        ..stamped(1, index, index - 1, 1, serial)
    }
}

/// Builds the observation of a leading group coordinator's committed state.
pub(super) fn groups(records: &[GroupRecord]) -> Fact<'_> {
    Fact::Groups {
        life: life(1),
        of: GROUP,
        term: Term(1),
        records,
    }
}

fn digest(term: u64, index: u64, offset: u64, kind: EntryKind, record_count: u32) -> Digest {
    let header = EntryHeader {
        group: GROUP,
        id: id(term, index),
        kind,
        base_offset: Offset(offset),
        record_count,
        payload_bytes: 0,
    };

    let content = if record_count == 0 {
        0
    } else {
        term * 1_000_000 + index
    };
    let bytes = term * 1_000_000 + index;

    Digest {
        header,
        bytes,
        content,
        producer: None,
        role: BatchRole::Plain,
        records: record_count,
        newest: None,
        rule: None,
        told: None,
    }
}

/// Builds the observation that `entries` were committed for the first time, in a Raft group of three voters.
pub(super) fn first_committed(term: u64, entries: &[Digest]) -> Fact<'_> {
    let term = Term(term);
    let is_commit_index = true;
    Fact::FirstCommitted {
        group: GROUP,
        term,
        is_commit_index,
        entries,
        memberships: &*THREE_VOTERS,
        holders: &[],
    }
}

pub(super) fn committed(node: u32, term: u64, entries: &[Digest]) -> Fact<'_> {
    Fact::Committed {
        life: life(node),
        group: GROUP,
        term: Term(term),
        entries,
    }
}

pub(super) fn appended(node: u32, previous: EntryId, entry: &Digest) -> Fact<'_> {
    Fact::Appended {
        life: life(node),
        group: GROUP,
        previous,
        entry,
    }
}

pub(super) fn elected(node: u32, term: u64, log: &[Digest]) -> Fact<'_> {
    Fact::Elected {
        life: life(node),
        group: GROUP,
        term: Term(term),
        log,
        log_start: EntryId::ZERO,
        memberships: &*THREE_VOTERS,
    }
}

/// Asserts that the checker accepts every observation in `history` but the last, and rejects the last with a message
/// that contains `words`.
#[track_caller]
pub(super) fn must_fail(mut check: impl Check, history: &[Fact<'_>], words: &str) {
    let mut ledger = Ledger::default();
    let (last, before) = history.split_last().expect("a history has facts");
    for fact in before {
        check
            .observe(fact, &ledger)
            .unwrap_or_else(|text| panic!("tripped early at {fact:?}: {text}"));
        ledger.observe(fact);
    }

    let text = check
        .observe(last, &ledger)
        .expect_err("the bad history passed");
    assert!(text.contains(words), "tripped with other words: {text}");
}

/// Asserts that the checker accepts the whole history.
#[track_caller]
pub(super) fn must_pass(mut check: impl Check, history: &[Fact<'_>]) {
    let mut ledger = Ledger::default();
    for fact in history {
        check
            .observe(fact, &ledger)
            .unwrap_or_else(|text| panic!("a good history tripped at {fact:?}: {text}"));
        ledger.observe(fact);
    }
}
