//! Tests a leader that is given a target membership with an outdated assignment epoch.

use crate::rules::harness::{A, NODE, TestReplica, membership};
use raftline_proto::ids::Membership;
use raftline_raft::Pursuit;
use raftline_raft::types::Output;

#[test]
fn group_never_returns_to_an_older_assignment_epoch() {
    let mut tested = TestReplica::fresh();
    tested.win();
    tested.synced();
    tested.matched(A, tested.raft.term().get(), tested.raft.last().index.get());

    let pursue = |tested: &mut TestReplica, assignment_epoch, voters: Membership| {
        let mut outputs = Vec::new();
        let target = Membership {
            assignment_epoch,
            ..voters
        };
        let pursuit = tested.raft.pursue(tested.now, &target, &mut outputs);
        (pursuit, outputs)
    };

    // A new epoch gets an entry even if the voters are unchanged, so that later leaders know it.
    let (pursuit, outputs) = pursue(&mut tested, 2, membership(3));
    assert_eq!(pursuit, Pursuit::UnderWay);
    assert!(
        outputs
            .iter()
            .any(|output| matches!(output, Output::Append(_))),
        "{outputs:?}"
    );

    let last = tested.raft.last().index.get();
    tested.synced();
    tested.matched(A, tested.raft.term().get(), last);
    assert_eq!(
        pursue(&mut tested, 2, membership(3)),
        (Pursuit::Settled, Vec::new())
    );

    let earlier = Membership::of_voters(vec![NODE, A]);
    assert_eq!(
        pursue(&mut tested, 1, earlier),
        (Pursuit::UnderWay, Vec::new())
    );
}
