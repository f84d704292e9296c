//! The stateright model of the group and its network.
//!
//! The network is the set of all messages ever sent. Each message may arrive at any later step, any number of times, or
//! never. Loss, duplication, reordering and partitions therefore need no steps, and only the depth bounds them.
//!
//! An extra message in such a network never disables a step. This allows two optimisations that hide no replica state:
//! `Search::add_answers` and `Search::within_boundary`.

use crate::catalog::{Catalog, NodeState};
use crate::network::Network;
use crate::node::{NODES, Node, Step, place};
use crate::safety::{self, History};
use crate::scenarios::{Budget, Scenario, Situation};
use crate::script;
use foldhash::HashMap;
use raftline_proto::ids::NodeId;
use raftline_raft::types::Role;
use stateright::{Model, Property};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

/// One state of the model: three replicas, their messages, and the history that the properties need.
#[derive(Clone)]
pub struct Group {
    pub nodes: [Arc<NodeState>; 3],
    pub network: Network,
    pub history: Arc<History>,
    /// How many more events of each kind, such as crashes, the scenario allows on this path.
    pub budget: Budget,
    /// The text of an alarm or of a failed assertion.
    pub failure: Option<Arc<str>>,
    /// The number of steps since the scenario's setup script ended. Ignored when states are compared.
    depth: u8,
    /// The noteworthy events that the last step caused. They are ignored when states are compared. The search may
    /// therefore miss such an event, but never reports one that did not happen.
    situations: u8,
}

impl Group {
    pub fn node(&self, id: NodeId) -> &Arc<NodeState> {
        &self.nodes[place(id)]
    }

    fn without_network(&self) -> impl Hash + PartialEq {
        let nodes = self.nodes.each_ref().map(|node| node.fingerprint);
        (nodes, &self.history, self.budget, &self.failure)
    }

    fn shows(&self, situation: Situation) -> bool {
        self.situations & situation.bit() != 0
    }
}

impl PartialEq for Group {
    fn eq(&self, other: &Self) -> bool {
        self.without_network() == other.without_network() && self.network == other.network
    }
}

impl Hash for Group {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.without_network(), self.network).hash(hasher);
    }
}

/// The model of one scenario.
pub struct Search {
    pub scenario: Scenario,
    catalog: Mutex<Catalog>,
    /// The sets of in-flight messages seen so far, keyed by a hash of the rest of the group's state.
    networks: Mutex<HashMap<u64, Vec<Network>>>,
    is_broken: AtomicBool,
}

impl Search {
    pub fn new(scenario: Scenario) -> Self {
        Self {
            scenario,
            catalog: Mutex::default(),
            networks: Mutex::default(),
            is_broken: AtomicBool::new(false),
        }
    }

    pub fn catalog(&self) -> MutexGuard<'_, Catalog> {
        self.catalog
            .lock()
            .expect("panics of the engine are caught")
    }

    /// Returns the group after `step`, or `None` if the step changes nothing or exceeds the scenario's last term.
    pub fn after(&self, group: &Group, id: NodeId, step: Step) -> Option<Group> {
        let mut catalog = self.catalog();
        let transition = catalog.transition(group.node(id), step, &self.scenario);
        let is_idle = Arc::ptr_eq(&transition.after, group.node(id))
            && group.network.includes(&transition.sent);
        if transition.failure.is_none()
            && (is_idle || transition.after.term > self.scenario.term_max)
        {
            return None;
        }

        let mut next = group.clone();
        next.nodes[place(id)] = Arc::clone(&transition.after);
        next.network.add(&transition.sent);
        History::record(&mut next.history, &transition.after);
        next.failure = next.failure.or_else(|| transition.failure.clone());
        next.situations = transition.situations;
        Some(next)
    }

    /// Returns the number of distinct states that the search has seen, counting states that differ only in their
    /// in-flight messages once.
    pub fn distinct_count(&self) -> usize {
        self.networks.lock().expect("no holder panics").len()
    }

    /// Checks a property, and reports only its first violation, which has the shortest trace. Without this, stateright
    /// would continue for a while and report the last violation instead.
    fn verdict(&self, group: &Group, holds: fn(&Group) -> bool) -> bool {
        holds(group) || self.is_broken.swap(true, Ordering::Relaxed)
    }

    /// Adds every reply that a replica would send without changing state, such as a rejection. Otherwise each subset of
    /// these replies would be a separate state. The replies to `answered` are already in the network.
    fn add_answers(&self, group: &mut Group, mut answered: Network) {
        let mut catalog = self.catalog();
        while answered != group.network {
            let open = group.network.without(&answered);
            answered = group.network;
            for number in open.numbers() {
                let node = group.node(catalog.wires[number].to);
                let transition = catalog.transition(node, Step::Receive(number), &self.scenario);
                if Arc::ptr_eq(&transition.after, node) {
                    group.network.add(&transition.sent);
                }
            }
        }
    }
}

impl Model for Search {
    type State = Group;
    type Action = (NodeId, Step);

    fn init_states(&self) -> Vec<Group> {
        let new = Group {
            nodes: NODES.map(|id| {
                self.catalog()
                    .state(&Node::new(id, &self.scenario), Vec::new())
            }),
            network: Network::default(),
            history: Arc::default(),
            budget: self.scenario.budget,
            failure: None,
            depth: 0,
            situations: 0,
        };

        // Situations caused by the script do not count as reached.
        let mut group = Group {
            situations: 0,
            ..script::play(self, new)
        };
        self.add_answers(&mut group, Network::default());
        vec![group]
    }

    fn actions(&self, group: &Group, actions: &mut Vec<Self::Action>) {
        if group.depth == self.scenario.depth || group.failure.is_some() {
            return;
        }
        let catalog = self.catalog();
        for number in group.network.numbers() {
            actions.push((catalog.wires[number].to, Step::Receive(number)));
        }
        for node in &group.nodes {
            actions.extend(own_steps(node, group.budget).map(|step| (node.id, step)));
        }
    }

    fn next_state(&self, group: &Group, (id, step): Self::Action) -> Option<Group> {
        let mut next = self.after(group, id, step)?;
        let answered = group
            .network
            .without(&self.catalog().addressed_to[place(id)]);
        self.add_answers(&mut next, answered);
        next.depth += 1;

        match step {
            Step::Crash => next.budget.crashes -= 1,
            Step::Propose(_) => next.budget.proposals -= 1,
            Step::ChangeVoters => next.budget.changes -= 1,
            Step::Trim(_) => next.budget.trims -= 1,
            Step::Timeout if group.node(id).role == Role::Leader => next.budget.resends -= 1,
            Step::Timeout | Step::Receive(_) | Step::SuspectLeader | Step::Sync(_) | Step::Save => {
            }
        }

        Some(next)
    }

    /// Returns false, which prunes the state, if an earlier state is identical except for having more messages in
    /// flight. That earlier state was reached in no more steps and allows every step that this one allows, so nothing
    /// is missed.
    fn within_boundary(&self, group: &Group) -> bool {
        let mut hasher = DefaultHasher::new();
        group.without_network().hash(&mut hasher);
        let mut networks = self.networks.lock().expect("no holder panics");
        let known = networks.entry(hasher.finish()).or_default();

        // At the depth bound the network is irrelevant: no step follows, and no property reads it.
        let is_last = group.depth == self.scenario.depth;
        if known
            .iter()
            .rev()
            .any(|network| is_last || network.includes(&group.network))
        {
            return false;
        }

        known.retain(|network| !group.network.includes(network));
        known.reserve_exact(1);
        known.push(group.network);
        true
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let always = Property::<Self>::always;
        let mut properties = vec![
            always("election safety", |search, group| {
                search.verdict(group, safety::election_safety)
            }),
            always("log matching", |search, group| {
                search.verdict(group, safety::log_matching)
            }),
            always("leader completeness", |search, group| {
                search.verdict(group, safety::leader_completeness)
            }),
            always("state-machine safety", |search, group| {
                search.verdict(group, safety::state_machine_safety)
            }),
            always("no alarm, no failed assertion", |search, group| {
                search.verdict(group, |group| group.failure.is_none())
            }),
        ];

        properties.extend(self.scenario.reaches.iter().copied().map(reached));
        properties
    }
}

/// Returns the enabled steps of a replica, other than receiving a message.
fn own_steps(node: &NodeState, budget: Budget) -> impl Iterator<Item = Step> {
    let leads = node.role == Role::Leader;
    let single = [
        (node.has_timer && (!leads || budget.resends > 0)).then_some(Step::Timeout),
        (!leads && node.leader.is_some()).then_some(Step::SuspectLeader),
        (node.unsaved_count > 0).then_some(Step::Save),
        (budget.crashes > 0).then_some(Step::Crash),
        // The remaining budget gives each proposal a distinct value.
        (leads && budget.proposals > 0).then_some(Step::Propose(budget.proposals)),
        (leads && budget.changes > 0).then_some(Step::ChangeVoters),
    ];

    let indexes = node.log.entries.iter().map(|stored| stored.entry.id.index);
    let trims = indexes
        .take_while(move |index| budget.trims > 0 && *index <= node.commit)
        .map(Step::Trim);

    single
        .into_iter()
        .flatten()
        .chain((1..=node.unsynced_count).map(Step::Sync))
        .chain(trims)
}

fn reached(situation: Situation) -> Property<Search> {
    use Situation::{Commit, Joint, LossInCrash, NextLeader, Reset, Settled, Truncation};

    let sometimes = Property::<Search>::sometimes;
    match situation {
        NextLeader => sometimes("a leader in a later term", |_, group| {
            group.shows(NextLeader) && group.history.leaders.len() > 1
        }),
        Commit => sometimes("a commit", |_, group| group.shows(Commit)),
        Truncation => sometimes("a truncation", |_, group| group.shows(Truncation)),
        Joint => sometimes("a committed joint membership", |_, group| {
            group.shows(Joint)
        }),
        Settled => sometimes("a committed settled membership", |_, group| {
            group.shows(Settled)
        }),
        Reset => sometimes("a reset by a snapshot", |_, group| group.shows(Reset)),
        LossInCrash => sometimes("a crash with unsynced state", |_, group| {
            group.shows(LossInCrash)
        }),
    }
}
