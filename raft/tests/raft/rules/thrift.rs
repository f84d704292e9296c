//! Tests which appends a thrifty leader sends at once.

use crate::rules::harness::{A, B, TestReplica, config};
use raftline_proto::ids::NodeId;
use raftline_raft::types::{Input, Message, Output, Recovered, Urgency};

/// Returns a thrifty leader whose followers have acknowledged its first entry.
fn leader(voters: u32) -> TestReplica {
    let mut tested = TestReplica::new(config(voters), Recovered::default());
    tested.time_out();
    tested.saved();

    let term = tested.raft.term();
    for node in 2..=voters {
        let granted = true;
        tested.receive(NodeId(node), Message::VoteReply { term, granted });
    }

    tested.synced();
    for node in 2..=voters {
        acknowledge(&mut tested, NodeId(node));
    }

    tested.raft.set_thrifty(true);
    tested
}

fn acknowledge(tested: &mut TestReplica, follower: NodeId) {
    let term = tested.raft.term().get();
    let last = tested.raft.last().index.get();
    tested.matched(follower, term, last);
}

/// Proposes an entry. Returns the followers that get it at once, and those whose append may wait.
fn propose(tested: &mut TestReplica) -> (Vec<NodeId>, Vec<NodeId>) {
    tested
        .raft
        .propose(tested.now, 100, None, &mut Vec::new())
        .unwrap();

    let mut urgent = Vec::new();
    let mut spare = Vec::new();
    for output in tested.step(Input::Tick) {
        if let Output::Replicate { to, urgency, .. } = output {
            match urgency {
                Urgency::Now => urgent.push(to),
                Urgency::Unhurried => spare.push(to),
            }
        }
    }

    tested.synced();
    (urgent, spare)
}

#[test]
fn a_majority_gets_each_entry_at_once() {
    for (voters, followers_needed) in [(2, 1), (3, 1), (4, 2), (5, 2)] {
        let (urgent, spare) = propose(&mut leader(voters));
        assert_eq!(urgent.len(), followers_needed, "{voters} voters");
        assert_eq!(urgent.len() + spare.len(), voters as usize - 1);
    }
}

#[test]
fn equal_followers_take_turns() {
    let mut tested = leader(3);
    let (first_urgent, first_spare) = propose(&mut tested);
    acknowledge(&mut tested, A);
    acknowledge(&mut tested, B);

    assert_eq!(propose(&mut tested), (first_spare, first_urgent));
}

#[test]
fn a_follower_that_stalls_loses_its_place() {
    let mut tested = leader(3);
    let (stalled, working) = propose(&mut tested);

    for _ in 0..4 {
        acknowledge(&mut tested, working[0]);
        assert_eq!(propose(&mut tested), (working.clone(), stalled.clone()));
    }
}

#[test]
fn the_only_follower_that_is_up_gets_every_entry_at_once() {
    let mut tested = leader(3);
    tested.step(Input::PeerDown { node: B });

    for _ in 0..2 {
        assert_eq!(propose(&mut tested), (vec![A], Vec::new()));
    }
}
