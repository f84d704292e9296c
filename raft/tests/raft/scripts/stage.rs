//! Interprets script commands. Messages, disk writes and the clock advance only on command.
//!
//! | command | effect |
//! | --- | --- |
//! | `group 3 [learners 1] [prevote off] [eager 1] [window BYTES] [uncommitted N] [budget BYTES] [ack memory]` | starts replicas 1, 2, … with all nodes up |
//! | `stranger 4` | starts a replica that considers itself a voter, but is not a member |
//! | `wait MS` | advances the clock without ticking any replica |
//! | `tick N` | advances the clock to N's deadline, if that is later, and ticks N |
//! | `deliver A>B [FIRST]`, `deliver A>B last` | delivers all of the link's queued messages, the first FIRST, or the last |
//! | `repeat A>B` | delivers the first message and keeps it queued |
//! | `drop A>B`, `lose N` | drops the queued messages of a link, or all to and from N |
//! | `save N`, `sync N` | makes N's hard state, or its log, durable |
//! | `settle` | delivers, saves and syncs until nothing is pending |
//! | `settle quietly [without N]` | the same, printing only alarms; messages to and from N stay queued |
//! | `propose N [BYTES]`, `propose N times COUNT` | proposes entries on N |
//! | `learners N A B`, `voters N A B` | N proposes these learners, or these voters and no learners |
//! | `joining N` | starts a replica that knows no membership; all nodes see each other |
//! | `crash N [keeping WRITES SAVES]` | loses N's unsynced state, except the given counts; peers are not notified |
//! | `start N` | restarts N from its disk; N sees its peers, but they are not notified |
//! | `up A B`, `down A B`, `reset A B` | notifies A of the state of B's node |
//! | `transfer N [B]`, `trim N INDEX` | transfers leadership; trims the log |
//! | `full N`, `room N`, `busy N` | fills N's disk; frees it; makes N's next append find a full transport queue |
//! | `status [N]`, `peers N`, `logs`, `queued` | prints state |

#[path = "faults.rs"]
pub mod faults;

use crate::scripts::text;
use crate::support::checker::Checker;
use crate::support::disk::Disk;
use crate::support::replica::{Done, Event, Replica, Wire};
use raftline_proto::ids::{EntryId, Index, Membership, NodeId};
use raftline_proto::time::Monotonic;
use raftline_raft::Config;
use raftline_raft::config::{FirstCampaign, PreVote};
use raftline_raft::types::{AckWanted, ReplicateOutcome};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

#[derive(Default)]
pub struct Stage {
    now: Monotonic,
    replicas: BTreeMap<NodeId, Actor>,
    links: BTreeMap<(NodeId, NodeId), VecDeque<Wire>>,
    value: u64,
    memory_acks: bool,
    checker: Checker,
    /// The node whose disk completes no writes.
    slow: Option<NodeId>,
}

type Setting = Box<dyn Fn(&mut Config)>;

struct Actor {
    replica: Replica,
    running: bool,
}

fn number(word: &str) -> u64 {
    word.parse()
        .unwrap_or_else(|_| panic!("not a number: {word}"))
}

fn name(word: &str) -> NodeId {
    NodeId(
        word.parse()
            .unwrap_or_else(|_| panic!("not a node: {word}")),
    )
}

fn link(word: &str) -> (NodeId, NodeId) {
    let (from, to) = word
        .split_once('>')
        .unwrap_or_else(|| panic!("not a link: {word}"));
    (name(from), name(to))
}

impl Stage {
    pub fn command(&mut self, command: &str) -> Vec<String> {
        let words: Vec<&str> = command.split_whitespace().collect();
        match words.as_slice() {
            ["group", options @ ..] => self.group(options),
            ["stranger", node] => self.stranger(name(node)),
            ["joining", node] => self.join(name(node)),
            ["wait", ms] => {
                self.now = self.now + Duration::from_millis(number(ms));
                Vec::new()
            }
            ["tick", node] => self.tick(name(node)),
            ["deliver", pair] => self.deliver_first(link(pair), usize::MAX),
            ["deliver", pair, "last"] => self.deliver_last(link(pair)),
            ["deliver", pair, count] => {
                self.deliver_first(link(pair), usize::try_from(number(count)).unwrap())
            }
            ["repeat", pair] => self.repeat(link(pair)),
            ["drop", pair] => {
                self.links.remove(&link(pair));
                Vec::new()
            }
            ["lose", node] => {
                self.links
                    .retain(|(from, to), _| *from != name(node) && *to != name(node));
                Vec::new()
            }
            ["save", node] => self.save(name(node)),
            ["sync", node] => self.sync(name(node)),
            ["settle"] => self.settle(None),
            ["settle", "quietly"] => self.settle_quietly(None),
            ["settle", "quietly", "without", node] => self.settle_quietly(Some(name(node))),
            ["propose", node] => self.propose(name(node), 100, None),
            ["propose", node, "times", count] => (0..number(count))
                .flat_map(|_| self.propose(name(node), 100, None))
                .collect(),
            ["propose", node, bytes] => self.propose(name(node), number(bytes), None),
            ["learners", node, learners @ ..] => {
                let voters = self
                    .actor(name(node))
                    .replica
                    .raft
                    .membership()
                    .voters
                    .clone();

                let learners = learners.iter().map(|word| name(word)).collect();
                let target = Membership {
                    learners,
                    ..Membership::of_voters(voters)
                };
                self.propose(name(node), 100, Some(target))
            }
            ["voters", node, voters @ ..] => {
                let voters = voters.iter().map(|word| name(word)).collect();
                self.propose(name(node), 100, Some(Membership::of_voters(voters)))
            }
            ["crash", node] => self.crash(name(node), 0, 0),
            ["crash", node, "keeping", writes, saves] => {
                let count = |word: &str| usize::try_from(number(word)).unwrap();
                self.crash(name(node), count(writes), count(saves))
            }
            ["start", node] => self.start(name(node)),
            ["up", node, peer] => self.handle(name(node), &Event::PeerUp(name(peer))),
            ["down", node, peer] => self.handle(name(node), &Event::PeerDown(name(peer))),
            ["reset", node, peer] => self.handle(name(node), &Event::PeerReset(name(peer))),
            ["transfer", node] => self.handle(name(node), &Event::Transfer(None)),
            ["transfer", node, to] => self.handle(name(node), &Event::Transfer(Some(name(to)))),
            ["trim", node, through] => {
                let commit = self.actor(name(node)).replica.raft.commit();
                self.handle(name(node), &Event::Trim(commit.min(Index(number(through)))))
            }
            ["full", node] => self.set_full(name(node), true),
            ["room", node] => self.set_full(name(node), false),
            ["busy", node] => {
                self.actor(name(node))
                    .replica
                    .outcomes
                    .push_back(ReplicateOutcome::Busy);
                Vec::new()
            }
            ["status"] => self
                .replicas
                .keys()
                .map(|node| self.status(*node))
                .collect(),
            ["status", node] => vec![self.status(name(node))],
            ["peers", node] => self.peers(name(node)),
            ["logs"] => self.logs(),
            ["queued"] => self.links.values().flatten().map(text::wire).collect(),
            _ => panic!("unknown command: {command}"),
        }
    }

    fn actor(&mut self, node: NodeId) -> &mut Actor {
        self.replicas
            .get_mut(&node)
            .unwrap_or_else(|| panic!("no replica {node}"))
    }

    fn group(&mut self, options: &[&str]) -> Vec<String> {
        let mut voters = 0;
        let mut learners = 0;
        let mut settings: Vec<Setting> = Vec::new();
        let mut rest = options;

        loop {
            rest = match rest {
                [] => break,
                ["learners", count, rest @ ..] => {
                    learners = u32::try_from(number(count)).unwrap();
                    rest
                }
                ["prevote", "off", rest @ ..] => {
                    settings.push(Box::new(|config| config.pre_vote = PreVote::Off));
                    rest
                }
                ["eager", node, rest @ ..] => {
                    let node = name(node);
                    settings.push(Box::new(move |config| {
                        if config.node == node {
                            config.first_campaign = FirstCampaign::AtOnce;
                        }
                    }));
                    rest
                }
                ["window", bytes, rest @ ..] => {
                    let bytes = number(bytes);
                    settings.push(Box::new(move |config| config.in_flight_bytes_max = bytes));
                    rest
                }
                ["uncommitted", count, rest @ ..] => {
                    let count = usize::try_from(number(count)).unwrap();
                    settings.push(Box::new(move |config| {
                        config.uncommitted_entries_max = count
                    }));
                    rest
                }
                ["budget", bytes, rest @ ..] => {
                    let bytes = number(bytes);
                    settings.push(Box::new(move |config| config.uncommitted_bytes_max = bytes));
                    rest
                }
                ["ack", "memory", rest @ ..] => {
                    self.memory_acks = true;
                    rest
                }
                [count, rest @ ..] => {
                    voters = u32::try_from(number(count)).unwrap();
                    rest
                }
            };
        }

        let membership = Membership {
            voters: (1..=voters).map(NodeId).collect(),
            learners: (voters + 1..=voters + learners).map(NodeId).collect(),
            outgoing: Vec::new(),
            ..Membership::default()
        };

        for node in membership.all() {
            let mut config = Config::new(node, membership.clone(), u64::from(node.get()));
            for setting in settings.iter() {
                setting(&mut config);
            }

            let replica = Replica::new(config, Disk::default(), self.now);
            self.replicas.insert(
                node,
                Actor {
                    replica,
                    running: false,
                },
            );

            self.start(node);
        }

        Vec::new()
    }

    fn stranger(&mut self, node: NodeId) -> Vec<String> {
        let known: Vec<NodeId> = self.replicas.keys().copied().chain([node]).collect();
        let config = Config::new(node, Membership::of_voters(known), u64::from(node.get()));
        let replica = Replica::new(config, Disk::default(), self.now);
        self.replicas.insert(
            node,
            Actor {
                replica,
                running: false,
            },
        );

        self.start(node)
    }

    fn join(&mut self, node: NodeId) -> Vec<String> {
        let config = Config::new(node, Membership::default(), u64::from(node.get()));
        let replica = Replica::new(config, Disk::default(), self.now);
        self.replicas.insert(
            node,
            Actor {
                replica,
                running: false,
            },
        );
        self.start(node)
    }

    /// Starts a replica that sees all other nodes as up. After a restart, its peers need an `up` or `reset` command.
    fn start(&mut self, node: NodeId) -> Vec<String> {
        let peers: Vec<NodeId> = self
            .replicas
            .keys()
            .copied()
            .filter(|peer| *peer != node)
            .collect();

        let now = self.now;
        let memory_acks = self.memory_acks;
        let first = self.actor(node).replica.raft.term().get() == 0;
        let actor = self.actor(node);
        actor.running = true;
        actor.replica.restart(now);

        if memory_acks {
            actor.replica.raft.set_ack_wanted(AckWanted::Memory);
        }

        let mut lines = Vec::new();
        for peer in peers {
            lines.extend(self.handle(node, &Event::PeerUp(peer)));
            if first {
                lines.extend(self.handle(peer, &Event::PeerUp(node)));
            }
        }

        lines
    }

    fn crash(&mut self, node: NodeId, writes: usize, saves: usize) -> Vec<String> {
        let actor = self.actor(node);
        actor.running = false;
        actor.replica.disk.crash(writes, saves);
        Vec::new()
    }

    fn set_full(&mut self, node: NodeId, full: bool) -> Vec<String> {
        self.actor(node).replica.disk.full = full;
        Vec::new()
    }

    fn tick(&mut self, node: NodeId) -> Vec<String> {
        let Some(deadline) = self.actor(node).replica.raft.deadline() else {
            return vec![format!("{node} has no timer")];
        };
        self.now = self.now.max(deadline);
        self.handle(node, &Event::Tick)
    }

    fn handle(&mut self, node: NodeId, event: &Event) -> Vec<String> {
        let now = self.now;
        let actor = self.actor(node);
        if !actor.running {
            return Vec::new();
        }

        let done = actor.replica.handle(now, event);
        self.tell(
            node,
            done,
            if let Event::Wire(wire) = event {
                wire.entries.len()
            } else {
                0
            },
        )
    }

    /// Checks a batch, queues its messages and returns its output lines. `taken` is the number of entries in the input.
    fn tell(&mut self, node: NodeId, done: Done, taken: usize) -> Vec<String> {
        let all: Vec<&Replica> = self.replicas.values().map(|actor| &actor.replica).collect();
        self.checker
            .after(&self.replicas[&node].replica, &done, taken, &all);

        let mut lines: Vec<String> = done
            .outputs
            .iter()
            .filter_map(|output| text::output(node, output))
            .collect();

        for wire in done.wires {
            lines.push(text::wire(&wire));
            self.links
                .entry((wire.from, wire.to))
                .or_default()
                .push_back(wire);
        }

        lines
    }

    fn propose(&mut self, node: NodeId, bytes: u64, membership: Option<Membership>) -> Vec<String> {
        self.value += 1;
        let now = self.now;
        let value = self.value;
        let (result, done) = self
            .actor(node)
            .replica
            .propose(now, value, bytes, membership);
        let mut lines = match result {
            Ok(_) => Vec::new(),
            Err(error) => vec![format!("{node} refuses: {error:?}")],
        };

        lines.extend(self.tell(node, done, 0));
        lines
    }

    fn deliver_first(&mut self, pair: (NodeId, NodeId), count: usize) -> Vec<String> {
        let queue = self.links.entry(pair).or_default();
        let wires: Vec<Wire> = queue.drain(..count.min(queue.len())).collect();
        if wires.is_empty() {
            return vec!["nothing is queued".to_string()];
        }
        wires
            .into_iter()
            .flat_map(|wire| self.handle(pair.1, &Event::Wire(wire)))
            .collect()
    }

    fn deliver_last(&mut self, pair: (NodeId, NodeId)) -> Vec<String> {
        match self.links.entry(pair).or_default().pop_back() {
            Some(wire) => self.handle(pair.1, &Event::Wire(wire)),
            None => vec!["nothing is queued".to_string()],
        }
    }

    fn repeat(&mut self, pair: (NodeId, NodeId)) -> Vec<String> {
        match self.links.entry(pair).or_default().front().cloned() {
            Some(wire) => self.handle(pair.1, &Event::Wire(wire)),
            None => vec!["nothing is queued".to_string()],
        }
    }

    fn has_disk(&self, node: NodeId) -> bool {
        self.replicas[&node].running && self.slow != Some(node)
    }

    fn save(&mut self, node: NodeId) -> Vec<String> {
        let mut lines = Vec::new();
        while self.has_disk(node) && !self.actor(node).replica.disk.saving.is_empty() {
            lines.extend(self.handle(node, &Event::Saved));
        }
        lines
    }

    fn sync(&mut self, node: NodeId) -> Vec<String> {
        if !self.has_disk(node) {
            return Vec::new();
        }
        let count = self.actor(node).replica.disk.unsynced();
        self.handle(node, &Event::Synced(count))
    }

    /// Repeatedly delivers, saves and syncs until nothing is pending. Labels each save and sync in the output.
    fn settle(&mut self, without: Option<NodeId>) -> Vec<String> {
        let mut lines = Vec::new();
        for _round in 0..200 {
            let mut quiet = true;
            let queued: Vec<_> = self
                .links
                .iter_mut()
                .filter(|(pair, _)| Some(pair.0) != without && Some(pair.1) != without)
                .flat_map(|(_, queue)| queue.drain(..))
                .collect();

            for wire in queued {
                quiet = false;
                lines.extend(self.handle(wire.to, &Event::Wire(wire)));
            }

            for node in self.replicas.keys().copied().collect::<Vec<_>>() {
                if self.has_disk(node) && !self.actor(node).replica.disk.saving.is_empty() {
                    quiet = false;
                    lines.push(format!("{node}: hard state saved"));
                    lines.extend(self.save(node));
                }

                if self.has_disk(node) && self.actor(node).replica.disk.unsynced() > 0 {
                    quiet = false;
                    lines.push(format!("{node}: log synced"));
                    lines.extend(self.sync(node));
                }
            }

            if quiet {
                return lines;
            }
        }

        panic!("the group does not settle");
    }

    fn settle_quietly(&mut self, without: Option<NodeId>) -> Vec<String> {
        let lines = self.settle(without);
        lines
            .into_iter()
            .filter(|line| line.contains("ALARM"))
            .collect()
    }

    fn status(&self, node: NodeId) -> String {
        let Actor { replica, running } = &self.replicas[&node];
        let raft = &replica.raft;
        if !running {
            return format!("{node} is down, log {}", replica.disk.live.last());
        }

        let timer = raft.deadline().map_or("no timer".to_string(), |deadline| {
            format!("timer in {} ms", deadline.since(self.now).as_millis())
        });
        format!(
            "{node} {} term {} leader {} last {} durable {} commit {}, {timer}{}",
            text::role(raft.role()),
            raft.term(),
            text::node(raft.leader()),
            raft.last(),
            raft.durable(),
            raft.commit(),
            if raft.idle() { ", idle" } else { "" }
        )
    }

    fn peers(&self, node: NodeId) -> Vec<String> {
        let view = |peer: raftline_raft::PeerView| {
            format!(
                "{} {} matched {} received {} next {} commit {} in flight {} bytes, {}",
                peer.node,
                if peer.alive { "up" } else { "down" },
                peer.matched,
                peer.received,
                peer.next,
                peer.commit,
                peer.in_flight_bytes,
                if peer.streaming {
                    "streaming"
                } else {
                    "probing"
                }
            )
        };

        self.replicas[&node]
            .replica
            .raft
            .peers()
            .map(view)
            .collect()
    }

    fn logs(&self) -> Vec<String> {
        let log = |(node, actor): (&NodeId, &Actor)| {
            let log = &actor.replica.disk.live;
            let ids: Vec<EntryId> = log.entries.iter().map(|stored| stored.entry.id).collect();
            let values: Vec<u64> = log.entries.iter().map(|stored| stored.value).collect();
            format!(
                "{node} after {}: {} values {values:?}",
                log.start.previous,
                text::ids(&ids)
            )
        };

        self.replicas.iter().map(log).collect()
    }
}
