//! Prints the path to a violated property in readable form. An entry is written as `term.index`.

use crate::catalog::NodeState;
use crate::model::{Group, Search};
use crate::node::Step;
use crate::support::disk::Stored;
use raftline_proto::ids::NodeId;
use stateright::Path;

/// Prints the first state, each step with the resulting state of its replica, and the last state.
pub fn print(search: &Search, path: Path<Group, (NodeId, Step)>) {
    let path = path.into_vec();
    print_group("at the start", &path[0].0);
    for (number, pair) in (1..).zip(path.windows(2)) {
        let (id, step) = pair[0].1.expect("only the last state has no step");
        println!("  {number:2}. node {id}: {}", step_text(search, step));
        println!("        now {}", node_text(pair[1].0.node(id)));
    }
    print_group("at the end", &path[path.len() - 1].0);
}

fn print_group(title: &str, group: &Group) {
    println!("  {title}:");
    for node in &group.nodes {
        println!("      node {}: {}", node.id, node_text(node));
    }

    let leaders = group
        .history
        .leaders
        .iter()
        .map(|(term, id)| format!("node {id} in term {term}"));
    println!("      leaders so far: {}", list(leaders));

    let committed = group
        .history
        .committed
        .iter()
        .map(|committed| entry_text(&committed.stored));
    println!("      committed so far: {}", list(committed));

    if let Some(failure) = &group.failure {
        println!("      failure: {failure}");
    }
}

fn step_text(search: &Search, step: Step) -> String {
    let Step::Receive(number) = step else {
        return format!("{step:?}");
    };
    let wire = &search.catalog().wires[number];
    format!(
        "from node {}, {:?} {}",
        wire.from,
        wire.message,
        list(wire.entries.iter().map(entry_text))
    )
}

fn node_text(node: &NodeState) -> String {
    let NodeState {
        role,
        term,
        commit,
        log,
        ..
    } = node;
    let start = log.start.previous;
    let entries = list(log.entries.iter().map(entry_text));
    let unsynced = node.unsynced_count + node.unsaved_count;

    format!(
        "{role:?} in term {term}, commit {commit}, {unsynced} unsynced, log after {start}: {entries}"
    )
}

fn entry_text(Stored { entry, value }: &Stored) -> String {
    let ids = |nodes: &[NodeId]| list(nodes.iter().map(NodeId::to_string));
    match &entry.membership {
        Some(joint) if joint.is_joint() => {
            format!(
                "{} voters {} to {}",
                entry.id,
                ids(&joint.outgoing),
                ids(&joint.voters)
            )
        }
        Some(membership) => format!("{} voters {}", entry.id, ids(&membership.voters)),
        None => format!("{} value {value}", entry.id),
    }
}

fn list(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(", "))
}
