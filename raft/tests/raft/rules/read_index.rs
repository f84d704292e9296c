//! Tests leadership confirmation without an entry (ReadIndex), and leases.

use crate::rules::harness::{A, B, TestReplica, config, entry, recovered};
use crate::support::id;
use raftline_proto::ids::{EntryId, Index, NodeId, Term};
use raftline_raft::types::{
    AckWanted, AppendResult, Input, Message, Output, ProposeError, Recovered, Role, Round, Urgency,
};
use std::time::Duration;

/// Returns the leader of three voters, with its first entry committed and its followers idle.
fn leader() -> TestReplica {
    let mut tested = TestReplica::fresh();
    tested.win();
    tested.synced();
    for node in [A, B, A, B] {
        answer(&mut tested, node, 0);
    }
    assert!(tested.raft.knows_commit());
    assert_eq!(tested.raft.deadline(), None, "all followers are idle");
    tested
}

fn ask(tested: &mut TestReplica) -> (Round, Vec<Output>) {
    let mut outputs = Vec::new();
    let round = tested.raft.confirm(&mut outputs).unwrap();
    (round, outputs)
}

/// Delivers a follower's acknowledgement of all entries and of `round`.
fn answer(tested: &mut TestReplica, from: NodeId, round: u64) -> Vec<Output> {
    let last = tested.raft.last().index;
    let result = AppendResult::Matched {
        durable: last,
        received: last,
        commit: last,
        joining: false,
    };

    let term = tested.raft.term();
    tested.receive(
        from,
        Message::AppendReply {
            term,
            result,
            round: Round(round),
        },
    )
}

fn confirmed(outputs: &[Output]) -> Option<Round> {
    outputs.iter().find_map(|output| match output {
        Output::Confirmed { through } => Some(*through),
        _ => None,
    })
}

/// Returns the peers that are sent an append which carries the leadership confirmation number `round`.
fn asked(outputs: &[Output], round: Round) -> Vec<NodeId> {
    let order = |output: &Output| match output {
        Output::Replicate {
            to, round: told, ..
        } if *told == round => Some(*to),
        _ => None,
    };
    outputs.iter().filter_map(order).collect()
}

#[test]
fn round_is_confirmed_by_a_majority_of_later_replies() {
    let mut tested = leader();
    let (round, outputs) = ask(&mut tested);
    assert_eq!((round, confirmed(&outputs)), (Round(1), None));

    let outputs = tested.step(Input::Tick);
    assert_eq!(
        asked(&outputs, round),
        [A, B],
        "without an entry, and although both are idle"
    );
    assert_eq!(
        confirmed(&answer(&mut tested, A, 0)),
        None,
        "this reply predates the round"
    );
    assert_eq!(confirmed(&answer(&mut tested, A, 1)), Some(round));
    assert_eq!(
        confirmed(&answer(&mut tested, B, 1)),
        None,
        "already confirmed"
    );
    assert_eq!(tested.raft.deadline(), None);
}

#[test]
fn confirmations_in_one_batch_share_a_round() {
    let mut tested = leader();
    let rounds = [ask(&mut tested).0, ask(&mut tested).0];
    assert_eq!(rounds, [Round(1); 2]);
    tested.step(Input::Tick);
    assert_eq!(
        ask(&mut tested).0,
        Round(2),
        "round 1 was sent, so its replies may predate this request"
    );
    assert_eq!(confirmed(&answer(&mut tested, B, 1)), Some(Round(1)));
}

#[test]
fn unanswered_round_is_resent() {
    let mut tested = leader();
    let (round, _) = ask(&mut tested);
    tested.step(Input::Tick);
    // Both replies to the round are lost. A's reply here is to an earlier append.
    answer(&mut tested, A, 0);
    tested.now = tested.raft.deadline().expect("a reply is outstanding");
    assert_eq!(asked(&tested.step(Input::Tick), round), [A, B]);
}

#[test]
fn round_is_sent_to_a_peer_that_comes_back_up() {
    let mut tested = leader();
    tested.step(Input::PeerDown { node: A });
    let (round, _) = ask(&mut tested);
    assert_eq!(asked(&tested.step(Input::Tick), round), [B]);
    assert_eq!(asked(&tested.step(Input::PeerUp { node: A }), round), [A]);
    assert_eq!(confirmed(&answer(&mut tested, A, 1)), Some(round));
}

#[test]
fn a_single_voter_confirms_itself() {
    let mut tested = TestReplica::new(config(1), Recovered::default());
    tested.time_out();
    tested.saved();

    for asked_before in 0..3 {
        let (round, outputs) = ask(&mut tested);
        assert_eq!(
            confirmed(&outputs),
            Some(round),
            "after {asked_before} others in the same batch"
        );
    }
}

#[test]
fn non_leader_cannot_start_a_round() {
    let mut tested = TestReplica::fresh();
    let refused = Err(ProposeError::NotLeader { leader: None });
    assert_eq!(tested.raft.confirm(&mut Vec::new()), refused);
}

#[test]
fn new_leader_knows_the_commit_index_only_after_committing_in_its_term() {
    let mut tested = TestReplica::new(config(3), recovered(1, None, &[id(1, 1), id(1, 2)]));
    tested.win();
    tested.synced();
    assert_eq!(tested.raft.role(), Role::Leader);
    assert!(!tested.raft.knows_commit());

    tested.matched(A, 2, 2);
    assert!(
        !tested.raft.knows_commit(),
        "entries of earlier terms do not count"
    );

    tested.matched(A, 2, 3);
    assert!(tested.raft.knows_commit());
}

#[test]
fn follower_acknowledges_a_round_once_its_term_is_durable() {
    let mut tested = TestReplica::fresh();
    let append = |round| Message::Append {
        term: Term(1),
        previous: EntryId::ZERO,
        commit: Index(0),
        ack: AckWanted::Durable,
        round: Round(round),
    };

    let told = |outputs: &[Output]| -> Option<Round> {
        outputs.iter().find_map(|output| match output {
            Output::Send {
                message: Message::AppendReply { round, .. },
                ..
            }
            | Output::SendUnhurried {
                message: Message::AppendReply { round, .. },
                ..
            } => Some(*round),
            _ => None,
        })
    };

    assert_eq!(told(&tested.receive(A, append(4))), None);
    assert_eq!(told(&tested.saved()), Some(Round(4)));

    // The acknowledgement of the round does not wait for the entry to become durable.
    let entries = [entry(1, 1)];
    let outputs = tested.step(Input::Message {
        from: A,
        message: append(5),
        entries: &entries,
    });
    assert_eq!(told(&outputs), Some(Round(5)));
    assert_eq!(
        told(&tested.receive(A, append(3))),
        Some(Round(5)),
        "a late append does not lower the round"
    );

    // Round numbers restart with each leader.
    let later = Message::Append {
        term: Term(2),
        previous: id(1, 1),
        commit: Index(0),
        ack: AckWanted::Durable,
        round: Round(1),
    };
    assert_eq!(told(&tested.receive(B, later)), None);
    assert_eq!(told(&tested.saved()), Some(Round(1)));
}

/// Returns a leader that holds a lease. A majority acknowledged its leadership confirmation request `after` it was
/// sent.
fn leased(after: Duration) -> TestReplica {
    let mut tested = leader();
    ask(&mut tested);
    tested.step(Input::Tick);
    assert!(!tested.raft.has_lease(tested.now, 0));
    tested.now = tested.now + after;
    answer(&mut tested, A, 1);
    tested
}

#[test]
fn lease_starts_when_its_round_is_sent_and_allows_for_drift() {
    let timeout = config(3).election_timeout_min;
    let tested = leased(timeout / 2);
    assert!(tested.raft.has_lease(tested.now + timeout / 4, 25));
    assert!(!tested.raft.has_lease(tested.now + timeout / 4, 50));
    assert!(!tested.raft.has_lease(tested.now + timeout / 2, 0));
    let paused = leased(timeout);
    assert!(!paused.raft.has_lease(paused.now, 0));
}

#[test]
fn abandoned_transfer_disables_leases_for_the_term() {
    let mut tested = leased(Duration::ZERO);
    tested.step(Input::Transfer { to: Some(A) });
    assert!(!tested.raft.has_lease(tested.now, 0));

    tested.now = tested.now + config(3).election_timeout_max;
    ask(&mut tested);
    tested.step(Input::Tick);
    assert_eq!(
        (
            confirmed(&answer(&mut tested, A, 2)),
            tested.raft.transferring()
        ),
        (Some(Round(2)), None)
    );
    assert!(
        !tested.raft.has_lease(tested.now, 0),
        "its request to campaign may still arrive"
    );
}

#[test]
fn follower_withholds_its_vote_during_a_lease_even_if_the_leader_is_down() {
    let mut tested = TestReplica::fresh();
    let previous = EntryId::ZERO;
    let commit = Index::ZERO;
    let ack = AckWanted::Durable;
    tested.receive(
        A,
        Message::Append {
            term: Term(1),
            previous,
            commit,
            ack,
            round: Round(1),
        },
    );

    tested.step(Input::PeerDown { node: A });
    tested.vote(B, 2, id(1, 1));
    assert_eq!(tested.raft.hard_state().voted_for, None);

    tested.now = tested.now + config(3).election_timeout_min;
    tested.vote(B, 2, id(1, 1));
    assert_eq!(tested.raft.hard_state().voted_for, Some(B));
}

#[test]
fn commit_notice_is_unhurried_unless_it_carries_a_new_round() {
    let urgencies = |outputs: Vec<Output>| -> Vec<Urgency> {
        let of = |output| match output {
            Output::Replicate { urgency, .. } => Some(urgency),
            _ => None,
        };
        outputs.into_iter().filter_map(of).collect()
    };

    for (is_asked, urgency) in [(false, Urgency::Unhurried), (true, Urgency::Now)] {
        let mut tested = leader();
        let mut outputs = Vec::new();
        tested
            .raft
            .propose(tested.now, 100, None, &mut outputs)
            .unwrap();
        assert_eq!(
            urgencies(tested.step(Input::Tick)),
            [Urgency::Now; 2],
            "entries"
        );

        tested.synced();
        if is_asked {
            ask(&mut tested);
        }

        let term = tested.raft.term().get();
        assert_eq!(urgencies(tested.matched(A, term, 2)), [urgency; 2]);
    }
}

#[test]
fn only_the_reply_to_a_commit_notice_is_unhurried() {
    let urgency = |outputs: Vec<Output>| {
        outputs.iter().find_map(|output| match output {
            Output::Send { .. } => Some(Urgency::Now),
            Output::SendUnhurried { .. } => Some(Urgency::Unhurried),
            _ => None,
        })
    };

    let bare = |commit, round| Message::Append {
        term: Term(1),
        previous: id(1, 3),
        commit: Index(commit),
        ack: AckWanted::Durable,
        round: Round(round),
    };

    let mut tested = TestReplica::new(
        config(3),
        recovered(1, None, &[id(1, 1), id(1, 2), id(1, 3)]),
    );
    assert_eq!(
        urgency(tested.receive(A, bare(1, 0))),
        Some(Urgency::Now),
        "the durable index is new"
    );
    assert_eq!(
        urgency(tested.receive(A, bare(2, 0))),
        Some(Urgency::Unhurried)
    );
    assert_eq!(
        urgency(tested.receive(A, bare(2, 0))),
        Some(Urgency::Now),
        "the leader asks again"
    );
    assert_eq!(
        urgency(tested.receive(A, bare(3, 1))),
        Some(Urgency::Now),
        "a read waits for it"
    );
}
