//! Tests reads and proposals on a leader during membership changes.

use crate::rules::harness::{A, TestReplica, membership};
use raftline_proto::ids::{EntryId, Index, Membership, NodeId, Term};
use raftline_raft::Pursuit;
use raftline_raft::types::{AppendResult, Input, Message, Output, ProposeError, Round};

const NEW_NODE: NodeId = NodeId(4);

/// Returns the term 1 leader of three voters, with its first entry committed.
fn leader() -> TestReplica {
    let mut tested = TestReplica::fresh();
    tested.win();
    commit_all(&mut tested);
    tested
}

fn commit_all(tested: &mut TestReplica) {
    let last = tested.raft.last().index;
    tested.synced();
    tested.matched(A, 1, last.get());
    assert_eq!(tested.raft.commit(), last);
}

fn change(tested: &mut TestReplica, target: Membership) -> Result<EntryId, ProposeError> {
    tested
        .raft
        .propose(tested.now, 100, Some(target), &mut Vec::new())
}

/// Makes the leader send a request to confirm its leadership, which needs replies from followers. Returns the request's
/// number.
fn ask(tested: &mut TestReplica) -> Round {
    let mut outputs = Vec::new();
    let round = tested.raft.confirm(&mut outputs).unwrap();
    outputs.extend(tested.step(Input::Tick));
    assert!(
        !outputs.contains(&Output::Confirmed { through: round }),
        "{outputs:?}"
    );
    round
}

/// Delivers a reply from a follower that holds only the first entry, and returns whether it completes the leadership
/// confirmation `round`.
fn confirms(tested: &mut TestReplica, from: NodeId, round: Round) -> bool {
    let held = Index(1);
    let result = AppendResult::Matched {
        durable: held,
        received: held,
        commit: held,
        joining: false,
    };
    let outputs = tested.receive(
        from,
        Message::AppendReply {
            term: Term(1),
            result,
            round,
        },
    );

    outputs.contains(&Output::Confirmed { through: round })
}

#[test]
fn a_read_needs_both_majorities_while_voters_change() {
    for (first, second) in [(A, NEW_NODE), (NEW_NODE, A)] {
        let mut tested = leader();
        change(
            &mut tested,
            Membership::of_voters(vec![NodeId(1), NEW_NODE, NodeId(5)]),
        )
        .unwrap();

        let round = ask(&mut tested);
        assert!(
            !confirms(&mut tested, first, round),
            "node {first} makes only one majority"
        );
        assert!(confirms(&mut tested, second, round));
    }
}

#[test]
fn reads_are_confirmed_while_three_voters_become_one() {
    let mut tested = leader();
    let before = ask(&mut tested);
    change(&mut tested, membership(1)).unwrap();
    assert!(confirms(&mut tested, A, before));

    // The reply that commits the joint entry predates this round, and afterwards no follower is left to reply.
    let during = ask(&mut tested);
    let mut outputs = tested.synced();
    outputs.extend(tested.matched(A, 1, 2));
    outputs.extend(tested.synced());
    assert_eq!(tested.raft.settled_membership(), Some(&membership(1)));
    assert!(
        outputs.contains(&Output::Confirmed { through: during }),
        "the read still waits: {outputs:?}"
    );
}

#[test]
fn voters_do_not_change_while_another_change_is_uncommitted() {
    let mut tested = leader();
    change(
        &mut tested,
        Membership {
            learners: vec![NEW_NODE],
            ..membership(3)
        },
    )
    .unwrap();
    assert_eq!(
        change(&mut tested, membership(4)),
        Err(ProposeError::ChangeUnderWay)
    );

    commit_all(&mut tested);
    change(&mut tested, membership(4)).unwrap();
}

#[test]
fn previous_voters_are_reported_until_the_second_entry_commits() {
    let mut tested = leader();
    assert_eq!(tested.raft.voters_before(), []);
    change(&mut tested, membership(2)).unwrap();
    assert_eq!(tested.raft.voters_before(), membership(3).voters);
    commit_all(&mut tested);
    assert_eq!(*tested.raft.membership(), membership(2));
    assert_eq!(tested.raft.voters_before(), membership(3).voters);
    commit_all(&mut tested);
    assert_eq!(tested.raft.voters_before(), []);
}

#[test]
fn stopped_node_stays_a_learner_until_it_catches_up() {
    let pursue = |tested: &mut TestReplica| {
        tested
            .raft
            .pursue(tested.now, &membership(4), &mut Vec::new())
    };
    let mut tested = leader();
    tested.step(Input::PeerDown { node: NEW_NODE });

    for _ in 0..3 {
        assert_eq!(pursue(&mut tested), Pursuit::UnderWay);
        commit_all(&mut tested);
        assert_eq!(
            *tested.raft.membership(),
            Membership {
                learners: vec![NEW_NODE],
                ..membership(3)
            }
        );
    }

    tested.step(Input::PeerUp { node: NEW_NODE });
    tested.matched(NEW_NODE, 1, 2);
    assert_eq!(pursue(&mut tested), Pursuit::UnderWay);
    assert!(tested.raft.membership().is_voter(NEW_NODE));
}
