//! Runs a fixed script from empty disks to a search's initial state. The script uses the same steps as the search, and
//! all its messages stay in the network.

use crate::model::{Group, Search};
use crate::node::Step;
use raftline_proto::ids::NodeId;

/// One instruction of a script. Instructions do not count against the depth or the budget.
#[derive(Clone, Copy, Debug)]
pub enum Line {
    Take(NodeId, Step),
    /// Delivers the first replica's undelivered messages to the second replica.
    Deliver(NodeId, NodeId),
    /// These replicas fsync and exchange messages until the state stops changing.
    Converse(&'static [NodeId]),
}

/// Returns the group after running the scenario's script.
pub fn play(search: &Search, group: Group) -> Group {
    let mut player = Player {
        search,
        group,
        delivered: Vec::new(),
    };

    for line in search.scenario.script {
        match *line {
            Line::Take(id, step) => player.take(id, step),
            Line::Deliver(from, to) => player.deliver(&[from], &[to]),
            Line::Converse(ids) => player.converse(ids),
        }
    }

    player.group
}

struct Player<'a> {
    search: &'a Search,
    group: Group,
    delivered: Vec<usize>,
}

impl Player<'_> {
    fn take(&mut self, id: NodeId, step: Step) {
        if let Some(next) = self.search.after(&self.group, id, step) {
            self.group = next;
        }
    }

    fn deliver(&mut self, from: &[NodeId], to: &[NodeId]) {
        for number in self.group.network.numbers() {
            let wire = self.search.catalog().wires[number].clone();
            if from.contains(&wire.from)
                && to.contains(&wire.to)
                && !self.delivered.contains(&number)
            {
                self.delivered.push(number);
                self.take(wire.to, Step::Receive(number));
            }
        }
    }

    fn converse(&mut self, ids: &[NodeId]) {
        loop {
            let before = self.group.clone();
            for id in ids {
                self.take(*id, Step::Save);
                self.take(*id, Step::Sync(usize::MAX));
            }
            self.deliver(ids, ids);
            if self.group == before {
                return;
            }
        }
    }
}
