//! The safety properties of the Raft paper's figure 3, and what they must remember across crashes and trims.

use crate::catalog::NodeState;
use crate::model::Group;
use crate::support::disk::{Log, Stored};
use raftline_proto::ids::{Index, NodeId, Term};
use raftline_raft::types::Role;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// What has been true at any time. No replica sees it.
#[derive(Clone, Default, PartialEq, Hash)]
pub struct History {
    /// Sorted, without repeats.
    pub leaders: Vec<(Term, NodeId)>,
    /// For each index from 1 on, the first entry that any replica took for committed.
    pub committed: Vec<Committed>,
}

/// An entry that a state machine may have applied.
#[derive(Clone, PartialEq)]
pub struct Committed {
    pub stored: Stored,
    /// The earliest term in which a replica took it for committed.
    pub term: Term,
}

impl Hash for Committed {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let Stored { entry, value } = &self.stored;
        let voters = entry.membership.as_ref().map(|membership| (&membership.voters, &membership.outgoing));
        (entry.id, value, voters, self.term).hash(hasher);
    }
}

impl History {
    /// Most steps add nothing, and then the states go on sharing one history.
    pub fn record(history: &mut Arc<Self>, node: &NodeState) {
        if node.role == Role::Leader
            && let Err(place) = history.leaders.binary_search(&(node.term, node.id))
        {
            Arc::make_mut(history).leaders.insert(place, (node.term, node.id));
        }
        for (place, index) in (1..=node.commit.get()).map(Index).enumerate() {
            match (history.committed.get(place), node.log.get(index)) {
                (Some(known), _) if known.term <= node.term => {}
                (Some(_), _) => Arc::make_mut(history).committed[place].term = node.term,
                (None, Some(stored)) => {
                    let committed = Committed { stored: stored.clone(), term: node.term };
                    Arc::make_mut(history).committed.push(committed);
                }
                // A snapshot covers what nobody committed. State-machine safety reports that.
                (None, None) => break,
            }
        }
    }
}

/// No term has ever had two leaders.
pub fn election_safety(group: &Group) -> bool {
    group.history.leaders.windows(2).all(|pair| pair[0].0 != pair[1].0)
}

/// Two logs that hold the same term at an index are equal through that index, as far as neither is trimmed.
pub fn log_matching(group: &Group) -> bool {
    let [first, second, third] = group.nodes.each_ref().map(|node| &node.log);
    [(first, second), (first, third), (second, third)].into_iter().all(|(ours, theirs)| {
        let mut shared = ours.entries.iter().rev().skip_while(|stored| !theirs.holds(stored.entry.id));
        shared.all(|stored| covers(theirs, stored))
    })
}

/// A leader holds every entry that was committed in its term or an earlier one.
pub fn leader_completeness(group: &Group) -> bool {
    group.nodes.iter().filter(|node| node.role == Role::Leader).all(|leader| {
        let mut owed = group.history.committed.iter().filter(|committed| committed.term <= leader.term);
        owed.all(|committed| covers(&leader.log, &committed.stored))
    })
}

/// No two replicas ever take different entries for committed at one index. A snapshot ends with a committed entry, and has
/// the membership that was in force there.
pub fn state_machine_safety(group: &Group) -> bool {
    let through = |last: Index| {
        let entries = group.history.committed.iter().map(|committed| &committed.stored);
        entries.filter(move |stored| stored.entry.id.index <= last)
    };
    group.nodes.iter().all(|node| {
        let start = node.log.start.previous.index;
        let membership = through(start).rev().find_map(|stored| stored.entry.membership.as_ref());
        start <= node.commit
            && node.commit.get() <= group.history.committed.len() as u64
            && through(node.commit).all(|stored| covers(&node.log, stored))
            && node.log.membership.as_ref() == membership
    })
}

/// Whether the log holds this entry, payload included, or has a snapshot in its place.
fn covers(log: &Log, stored: &Stored) -> bool {
    let (id, start) = (stored.entry.id, log.start.previous);
    id.index < start.index || id == start || log.get(id.index) == Some(stored)
}
