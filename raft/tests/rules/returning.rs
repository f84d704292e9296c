//! A replica that left its group and is wanted again: it has forgotten whom it voted for.

use crate::support::id;
use crate::tested::{A, B, Tested, committed, config, entry, sent};
use raftline_proto::ids::{EntryId, HardState, Index, Term};
use raftline_raft::types::{AppendResult, Message, Output, Recovered, Role, Round};

/// The group had settled in term 4 when it was told to leave.
fn returned() -> Tested {
    Tested::new(config(3), Recovered { left: Some(Term(4)), ..Recovered::default() })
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

/// What the leader was told last of whether this one may vote.
fn told_joining(outputs: &[Output]) -> Option<bool> {
    sent(outputs).into_iter().rev().find_map(|(_, message)| match message {
        Message::AppendReply { result: AppendResult::Matched { joining, .. }, .. } => Some(joining),
        _ => None,
    })
}

#[test]
fn who_returns_elects_nobody_before_a_leader_has_committed_in_its_term() {
    let mut tested = returned();
    assert_eq!(tested.raft.hard_state(), HardState { term: Term(5), joining: true, ..HardState::default() });
    for term in 6..10 {
        let mut outputs = tested.hear(A, Message::PreVote { term: Term(term), last: id(5, 9) });
        outputs.extend(tested.vote(A, term, id(5, 9)));
        outputs.extend(tested.saved());
        assert!(!is_granted(&outputs), "{outputs:?}");
    }
    for _ in 0..3 {
        tested.time_out();
        assert_eq!(tested.raft.role(), Role::Follower);
    }

    // The leader's own term is the ninth: what it sent of the eighth says nothing of votes since.
    let mut outputs = tested.append(B, 9, EntryId::ZERO, &[entry(8, 1), entry(9, 2)], 1);
    outputs.extend(tested.saved());
    outputs.extend(tested.synced());
    assert_eq!(told_joining(&outputs), Some(true));
    let outputs = tested.append(B, 9, id(9, 2), &[], 2);
    let joined = HardState { term: Term(9), ..HardState::default() };
    assert!(outputs.contains(&Output::SaveHardState(joined)), "{outputs:?}");
    assert_eq!(told_joining(&outputs), Some(true), "that it has joined is not durable yet");
    tested.saved();
    let outputs = tested.append(B, 9, id(9, 2), &[], 2);
    assert_eq!(told_joining(&outputs), Some(false));

    let mut outputs = tested.hear(B, Message::SteppedDown { term: Term(9) });
    outputs.extend(tested.vote(A, 10, id(9, 2)));
    outputs.extend(tested.saved());
    assert!(is_granted(&outputs), "{outputs:?}");
}

/// One crash on, it is as before: that it has yet to join is kept.
#[test]
fn who_returns_and_restarts_still_elects_nobody() {
    let mut tested = returned();
    tested.vote(A, 7, id(5, 9));
    tested.saved();
    let hard_state = tested.raft.hard_state();
    assert!(hard_state.joining);
    let recovered = Recovered { hard_state, left: Some(Term(4)), ..Recovered::default() };
    let mut tested = Tested::new(config(3), recovered);
    assert_eq!(tested.raft.hard_state(), hard_state);
    let mut outputs = tested.vote(B, 8, id(5, 9));
    outputs.extend(tested.saved());
    assert!(!is_granted(&outputs), "{outputs:?}");
}

/// Its leader may be of the term in which it acknowledged what it has lost since.
#[test]
fn who_returns_elects_nobody_before_it_holds_what_was_committed_when_it_came() {
    let mut tested = returned();
    // The commit index stays ahead of it, as under load.
    for (previous, commit, joining) in [(EntryId::ZERO, 2, true), (id(5, 1), 3, false)] {
        tested.append(B, 5, previous, &[entry(5, previous.index.0 + 1)], commit);
        tested.saved();
        tested.synced();
        assert_eq!(tested.raft.hard_state().joining, joining);
    }
}

/// It may have voted in a later term.
#[test]
fn who_has_yet_to_join_neither_commits_nor_confirms() {
    let mut tested = Tested::fresh();
    tested.win();
    tested.synced();
    let (term, last) = (tested.raft.term(), tested.raft.last().index);
    let round: Round = tested.raft.confirm(&mut Vec::new()).unwrap();
    for joining in [true, false] {
        let result = AppendResult::Matched { durable: last, received: last, commit: Index::ZERO, joining };
        let outputs = tested.hear(A, Message::AppendReply { term, result, round });
        assert_eq!(committed(&outputs).is_none(), joining);
        assert_eq!(!outputs.contains(&Output::Confirmed { through: round }), joining);
    }
}
