//! The safety properties from Figure 3 of the Raft paper, and the history that they need across crashes and trims.

use crate::catalog::NodeState;
use crate::model::Group;
use crate::support::disk::{Log, Stored};
use raftline_proto::ids::{Index, NodeId, Term};
use raftline_raft::types::Role;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// All leaders and commits so far on this path. Invisible to the replicas.
#[derive(Clone, Default, PartialEq, Hash)]
pub struct History {
    /// Every leader and its term. Sorted, without duplicates.
    pub leaders: Vec<(Term, NodeId)>,
    /// For each index from 1, the first entry that any replica considered committed.
    pub committed: Vec<Committed>,
}

/// An entry that a state machine may have applied.
#[derive(Clone, PartialEq)]
pub struct Committed {
    pub stored: Stored,
    /// The earliest term in which a replica considered the entry committed.
    pub term: Term,
}

impl Hash for Committed {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let Stored { entry, value } = &self.stored;
        let voters = entry
            .membership
            .as_ref()
            .map(|membership| (&membership.voters, &membership.outgoing));
        (entry.id, value, voters, self.term).hash(hasher);
    }
}

impl History {
    /// Adds the replica's leadership and commits. Most steps add nothing, so states keep sharing one history.
    pub fn record(history: &mut Arc<Self>, node: &NodeState) {
        if node.role == Role::Leader
            && let Err(place) = history.leaders.binary_search(&(node.term, node.id))
        {
            Arc::make_mut(history)
                .leaders
                .insert(place, (node.term, node.id));
        }

        for (place, index) in (1..=node.commit.get()).map(Index).enumerate() {
            match (history.committed.get(place), node.log.get(index)) {
                (Some(known), _) if known.term <= node.term => {}
                (Some(_), _) => Arc::make_mut(history).committed[place].term = node.term,
                (None, Some(stored)) => {
                    let committed = Committed {
                        stored: stored.clone(),
                        term: node.term,
                    };
                    Arc::make_mut(history).committed.push(committed);
                }
                // A snapshot covers an entry that was never committed. `state_machine_safety` reports this.
                (None, None) => break,
            }
        }
    }
}

/// Checks that no term has ever had two leaders.
pub fn election_safety(group: &Group) -> bool {
    group
        .history
        .leaders
        .windows(2)
        .all(|pair| pair[0].0 != pair[1].0)
}

/// Checks that two logs with the same term at an index are equal through that index, ignoring trimmed entries.
pub fn log_matching(group: &Group) -> bool {
    let [first, second, third] = group.nodes.each_ref().map(|node| &node.log);
    [(first, second), (first, third), (second, third)]
        .into_iter()
        .all(|(ours, theirs)| {
            let mut shared = ours
                .entries
                .iter()
                .rev()
                .skip_while(|stored| !theirs.holds(stored.entry.id));
            shared.all(|stored| covers(theirs, stored))
        })
}

/// Checks that a leader holds every entry that was committed in its term or an earlier one.
pub fn leader_completeness(group: &Group) -> bool {
    group
        .nodes
        .iter()
        .filter(|node| node.role == Role::Leader)
        .all(|leader| {
            let mut owed = group
                .history
                .committed
                .iter()
                .filter(|committed| committed.term <= leader.term);
            owed.all(|committed| covers(&leader.log, &committed.stored))
        })
}

/// Checks that no two replicas ever commit different entries at one index, and that a snapshot ends at a committed
/// entry and carries the membership in force there.
pub fn state_machine_safety(group: &Group) -> bool {
    let through = |last: Index| {
        let entries = group
            .history
            .committed
            .iter()
            .map(|committed| &committed.stored);
        entries.filter(move |stored| stored.entry.id.index <= last)
    };

    group.nodes.iter().all(|node| {
        let start = node.log.start.previous.index;
        let membership = through(start)
            .rev()
            .find_map(|stored| stored.entry.membership.as_ref());
        start <= node.commit
            && node.commit.get() <= group.history.committed.len() as u64
            && through(node.commit).all(|stored| covers(&node.log, stored))
            && node.log.membership.as_ref() == membership
    })
}

/// Returns whether the log holds this entry with the same payload, or a snapshot that covers it.
fn covers(log: &Log, stored: &Stored) -> bool {
    let id = stored.entry.id;
    let start = log.start.previous;
    id.index < start.index || id == start || log.get(id.index) == Some(stored)
}
