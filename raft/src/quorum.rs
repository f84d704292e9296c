//! Computes the highest value, such as an index or a round, that a majority has reached.

use raftline_proto::ids::{Membership, NodeId};
use raftline_proto::limits::VOTERS_MAX;

/// Returns the highest value that a majority of the voters has reached, given each voter's value from `reached`. A
/// joint membership needs both majorities. Learners do not count. Returns `T::default()` if there are no voters.
pub(crate) fn majority_reached<T: Copy + Default + Ord>(
    membership: &Membership,
    mut reached: impl FnMut(NodeId) -> T,
) -> T {
    let incoming = median(&membership.voters, &mut reached);
    if membership.is_joint() {
        incoming.min(median(&membership.outgoing, &mut reached))
    } else {
        incoming
    }
}

/// Returns the highest value that a majority of `voters` has reached.
fn median<T: Copy + Default + Ord>(voters: &[NodeId], reached: &mut impl FnMut(NodeId) -> T) -> T {
    // Most groups have three voters, whose median needs no sort.
    if let [first, second, third] = *voters {
        let (first, second, third) = (reached(first), reached(second), reached(third));
        return first.min(second).max(first.max(second).min(third));
    }

    let count = voters.len();
    if count == 0 {
        return T::default();
    }

    assert!(
        count <= VOTERS_MAX,
        "the number of voters was validated on input"
    );

    let mut values = [T::default(); VOTERS_MAX];
    for (slot, voter) in values.iter_mut().zip(voters) {
        *slot = reached(*voter);
    }

    let values = &mut values[..count];
    values.sort_unstable();

    // In ascending order, a majority of the values is at or after this position.
    values[(count - 1) / 2]
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;
    use raftline_proto::ids::Index;

    fn check(reached: &[u64], expected: u64) {
        let voters: Vec<NodeId> = (1..).zip(reached).map(|(node, _)| NodeId(node)).collect();
        check_joint(&Membership::of_voters(voters), reached, expected);
    }

    fn check_joint(membership: &Membership, reached: &[u64], expected: u64) {
        let index = |node: NodeId| Index(reached[node.get() as usize - 1]);
        assert_eq!(
            majority_reached(membership, index),
            Index(expected),
            "{reached:?}"
        );

        for bar in 0..12 {
            let holds = membership.is_majority(|node| index(node) >= Index(bar));
            // Cross-check by counting: a majority has reached an index exactly if enough voters are at or above it.
            assert_eq!(
                holds,
                Index(bar) <= majority_reached(membership, index) && !reached.is_empty()
            );
        }
    }

    #[test]
    fn majority_is_correct_for_groups_of_up_to_five() {
        check(&[], 0);
        check(&[7], 7);
        check(&[7, 3], 3);
        for order in [
            [3, 5, 7],
            [3, 7, 5],
            [5, 3, 7],
            [5, 7, 3],
            [7, 3, 5],
            [7, 5, 3],
        ] {
            check(&order, 5);
        }
        check(&[9, 9, 1, 1], 1);
        check(&[9, 9, 9, 1], 9);
        check(&[1, 2, 3, 4, 5], 3);
        check(&[5, 5, 5, 0, 0], 5);
        check(&[5, 5, 0, 0, 0], 0);
    }

    #[test]
    fn joint_membership_needs_both_majorities() {
        let nodes = |nodes: &[u32]| nodes.iter().copied().map(NodeId).collect::<Vec<_>>();
        let joint = |voters: &[u32], outgoing: &[u32]| Membership {
            outgoing: nodes(outgoing),
            ..Membership::of_voters(nodes(voters))
        };

        // Nodes 1 to 3 are to be replaced by 4 to 6.
        let replaced = joint(&[4, 5, 6], &[1, 2, 3]);
        check_joint(&replaced, &[9, 9, 9, 2, 2, 0], 2);
        check_joint(&replaced, &[9, 0, 0, 7, 7, 7], 0);
        check_joint(&joint(&[1, 2, 3, 4, 5], &[1, 2, 3]), &[5, 5, 0, 0, 0], 0);
        check_joint(&joint(&[1, 2, 3, 4, 5], &[1, 2, 3]), &[5, 5, 0, 4, 0], 4);
        check_joint(&joint(&[1], &[1, 2, 3]), &[8, 3, 1], 3);
    }
}
