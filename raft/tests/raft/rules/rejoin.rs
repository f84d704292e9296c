//! Tests a replica that left its group and is added again, without its earlier votes.

use crate::rules::harness::{A, B, TestReplica, committed, config, entry, sent};
use crate::support::id;
use raftline_proto::ids::{EntryId, HardState, Index, Term};
use raftline_raft::types::{AppendResult, Message, Output, Recovered, Role, Round};

/// Returns an empty replica on a node whose earlier replica left the group in term 4.
fn returned() -> TestReplica {
    TestReplica::new(
        config(3),
        Recovered {
            left: Some(Term(4)),
            ..Recovered::default()
        },
    )
}

fn is_granted(outputs: &[Output]) -> bool {
    let granted = |output: &Output| {
        matches!(
            output,
            Output::Send {
                message: Message::VoteReply { granted: true, .. }
                    | Message::PreVoteReply { granted: true, .. },
                ..
            }
        )
    };

    outputs.iter().any(granted)
}

/// Returns the `joining` flag of the last acknowledgement in `outputs`.
fn reported_joining(outputs: &[Output]) -> Option<bool> {
    sent(outputs)
        .into_iter()
        .rev()
        .find_map(|(_, message)| match message {
            Message::AppendReply {
                result: AppendResult::Matched { joining, .. },
                ..
            } => Some(joining),
            _ => None,
        })
}

#[test]
fn rejoining_replica_does_not_vote_until_a_leader_commits_in_its_term() {
    let mut tested = returned();
    assert_eq!(
        tested.raft.hard_state(),
        HardState {
            term: Term(5),
            joining: true,
            ..HardState::default()
        }
    );

    for term in 6..10 {
        let mut outputs = tested.receive(
            A,
            Message::PreVote {
                term: Term(term),
                last: id(5, 9),
            },
        );
        outputs.extend(tested.vote(A, term, id(5, 9)));
        outputs.extend(tested.saved());
        assert!(!is_granted(&outputs), "{outputs:?}");
    }

    for _ in 0..3 {
        tested.time_out();
        assert_eq!(tested.raft.role(), Role::Follower);
    }

    // The leader's term is 9. A committed entry of term 8 proves nothing about later votes.
    let mut outputs = tested.append(B, 9, EntryId::ZERO, &[entry(8, 1), entry(9, 2)], 1);
    outputs.extend(tested.saved());
    outputs.extend(tested.synced());
    assert_eq!(reported_joining(&outputs), Some(true));

    let outputs = tested.append(B, 9, id(9, 2), &[], 2);
    let joined = HardState {
        term: Term(9),
        ..HardState::default()
    };
    assert!(
        outputs.contains(&Output::SaveHardState(joined)),
        "{outputs:?}"
    );
    assert_eq!(
        reported_joining(&outputs),
        Some(true),
        "the cleared flag is not durable yet"
    );

    tested.saved();
    let outputs = tested.append(B, 9, id(9, 2), &[], 2);
    assert_eq!(reported_joining(&outputs), Some(false));

    let mut outputs = tested.receive(B, Message::SteppedDown { term: Term(9) });
    outputs.extend(tested.vote(A, 10, id(9, 2)));
    outputs.extend(tested.saved());
    assert!(is_granted(&outputs), "{outputs:?}");
}

/// The `joining` flag survives a crash.
#[test]
fn rejoining_replica_does_not_vote_after_a_restart() {
    let mut tested = returned();
    tested.vote(A, 7, id(5, 9));
    tested.saved();

    let hard_state = tested.raft.hard_state();
    assert!(hard_state.joining);

    let recovered = Recovered {
        hard_state,
        left: Some(Term(4)),
        ..Recovered::default()
    };
    let mut tested = TestReplica::new(config(3), recovered);
    assert_eq!(tested.raft.hard_state(), hard_state);

    let mut outputs = tested.vote(B, 8, id(5, 9));
    outputs.extend(tested.saved());
    assert!(!is_granted(&outputs), "{outputs:?}");
}

/// The leader may still be counting acknowledgements that the old replica sent in the same term, for entries that the
/// new replica lacks.
#[test]
fn rejoining_replica_does_not_vote_until_it_reaches_the_first_commit_index() {
    let mut tested = returned();
    // The leader's commit index stays ahead of the replica, as it would under load.
    for (previous, commit, joining) in [(EntryId::ZERO, 2, true), (id(5, 1), 3, false)] {
        tested.append(B, 5, previous, &[entry(5, previous.index.0 + 1)], commit);
        tested.saved();
        tested.synced();
        assert_eq!(tested.raft.hard_state().joining, joining);
    }
}

/// A rejoined replica must not count toward a majority, because it may have voted in a later term and forgotten that
/// vote.
#[test]
fn joining_replica_counts_for_neither_commits_nor_confirmations() {
    let mut tested = TestReplica::fresh();
    tested.win();
    tested.synced();

    let term = tested.raft.term();
    let last = tested.raft.last().index;
    let round: Round = tested.raft.confirm(&mut Vec::new()).unwrap();
    for joining in [true, false] {
        let result = AppendResult::Matched {
            durable: last,
            received: last,
            commit: Index::ZERO,
            joining,
        };
        let outputs = tested.receive(
            A,
            Message::AppendReply {
                term,
                result,
                round,
            },
        );

        assert_eq!(committed(&outputs).is_none(), joining);
        assert_eq!(
            !outputs.contains(&Output::Confirmed { through: round }),
            joining
        );
    }
}
