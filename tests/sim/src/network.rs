//! The simulated network. Each ordered pair of nodes has a connection with two streams, one for control messages and
//! one for log entries. A stream preserves order unless a fault applies. This module decides whether and when a message
//! arrives, and `World` delivers it.

use std::collections::BTreeMap;
use std::time::Duration;

use raftline_proto::ids::NodeId;
use raftline_proto::time::Monotonic;

use super::random::{Odds, Random};

/// The stream of a peer connection on which a message travels: control messages or bulk data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamClass {
    /// Votes, heartbeats and replies.
    Control,
    /// Appends with entries.
    Bulk,
}

/// The network's latencies and fault probabilities.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The minimum latency of a message.
    pub delay_min: Duration,
    /// The maximum latency of a message, except during a latency spike.
    pub delay_max: Duration,
    /// The chance of a latency spike, in which a message takes up to [`Rules::spike_max`]. A spike also delays the
    /// later messages in the same stream.
    pub spike: Odds,
    /// The maximum latency of a spike.
    pub spike_max: Duration,
    /// The chance that a message is lost while the connection stays up.
    pub loss: Odds,
    /// The chance that a message is delivered twice.
    pub duplicate: Odds,
    /// The chance that a message may overtake earlier ones.
    pub reorder: Odds,
    /// The chance that a message is delivered although its connection has closed.
    pub stale: Odds,
    /// The bytes that a stream buffers before it reports that it is busy.
    pub stream_bytes_max: u64,
}

impl Rules {
    /// Returns these network settings with all faults turned off, for the final phase of a run.
    #[must_use]
    pub fn quiet(self) -> Self {
        Self {
            spike: Odds::NEVER,
            loss: Odds::NEVER,
            duplicate: Odds::NEVER,
            reorder: Odds::NEVER,
            stale: Odds::NEVER,
            ..self
        }
    }
}

/// The connections between all pairs of nodes.
#[derive(Debug)]
pub struct Network {
    rules: Rules,
    links: BTreeMap<(NodeId, NodeId), Link>,
    rng: Random,
}

/// The connection from one node to another.
#[derive(Clone, Copy, Debug, Default)]
struct Link {
    connected: bool,
    /// A counter of reconnections, which identifies messages from an old connection.
    generation: u64,
    /// The number of network partitions that currently block this direction.
    cuts: u32,
    /// The arrival time of the last message in each stream.
    last_arrival: [Monotonic; 2],
    /// The bytes in flight in each stream.
    in_flight: [u64; 2],
}

/// The addressing and size of a message in transit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transit {
    pub from: NodeId,
    pub to: NodeId,
    pub class: StreamClass,
    pub bytes: u64,
    /// The reconnection count of the connection when the message was sent.
    pub generation: u64,
}

/// The outcome of sending a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// The message was rejected, because there is no connection or the stream's buffer is full.
    Busy,
    /// The message was accepted, but is never delivered.
    Lost,
    /// The message was accepted and is scheduled for delivery.
    Arrives {
        /// The arrival times. A second one means that the message is duplicated.
        at: Vec<Monotonic>,
        /// The description of the message to pass to `Network::arrive` at each arrival time.
        flight: Transit,
        /// Whether the message may overtake earlier ones.
        overtakes: bool,
    },
}

/// The outcome of a message that reaches its destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arrival {
    /// The message is delivered normally.
    Good,
    /// The message is delivered although its connection has closed.
    Stale,
    /// The message is dropped, because its connection closed or the network is partitioned.
    Dropped,
}

impl Network {
    /// Creates a disconnected link for every ordered pair of `nodes`.
    #[must_use]
    pub fn new(nodes: &[NodeId], rules: Rules, rng: Random) -> Self {
        let pairs = nodes
            .iter()
            .flat_map(|from| nodes.iter().map(move |to| (*from, *to)));
        let links = pairs
            .filter(|(from, to)| from != to)
            .map(|pair| (pair, Link::default()))
            .collect();
        Self { rules, links, rng }
    }

    pub fn set_rules(&mut self, rules: Rules) {
        self.rules = rules;
    }

    #[must_use]
    pub fn rules(&self) -> Rules {
        self.rules
    }

    /// Decides the outcome of a message of size `bytes` that is sent at `now`.
    pub fn send(
        &mut self,
        now: Monotonic,
        from: NodeId,
        to: NodeId,
        class: StreamClass,
        bytes: u64,
    ) -> Delivery {
        let rules = self.rules;
        let Some(link) = self
            .links
            .get_mut(&(from, to))
            .filter(|link| link.connected)
        else {
            return Delivery::Busy;
        };

        let lane = class as usize;
        if link.in_flight[lane] > 0 && link.in_flight[lane] + bytes > rules.stream_bytes_max {
            return Delivery::Busy;
        }
        if link.cuts > 0 || self.rng.hit(rules.loss) {
            return Delivery::Lost;
        }

        let spike = self.rng.hit(rules.spike);
        let longest = if spike {
            rules.spike_max
        } else {
            rules.delay_max
        };
        let mut arrival = now + self.rng.span(rules.delay_min, longest);
        let overtakes = self.rng.hit(rules.reorder);

        if !overtakes {
            arrival = arrival.max(Monotonic(link.last_arrival[lane].0 + 1));
            link.last_arrival[lane] = arrival;
        }

        let mut at = vec![arrival];
        if self.rng.hit(rules.duplicate) {
            at.push(arrival + self.rng.span(Duration::ZERO, rules.delay_max * 20));
        }
        link.in_flight[lane] += bytes * at.len() as u64;

        Delivery::Arrives {
            at,
            flight: Transit {
                from,
                to,
                class,
                bytes,
                generation: link.generation,
            },
            overtakes,
        }
    }

    /// Handles the arrival of a message: frees its bytes in the stream's buffer, and decides whether it is delivered. A
    /// duplicated message arrives twice.
    pub fn arrive(&mut self, flight: Transit) -> Arrival {
        let Some(link) = self.links.get_mut(&(flight.from, flight.to)) else {
            return Arrival::Dropped;
        };

        if link.generation == flight.generation {
            let under_way = &mut link.in_flight[flight.class as usize];
            *under_way = under_way.saturating_sub(flight.bytes);
        }

        if link.cuts > 0 {
            return Arrival::Dropped;
        }
        if link.connected && link.generation == flight.generation {
            return Arrival::Good;
        }

        if self.rng.hit(self.rules.stale) {
            Arrival::Stale
        } else {
            Arrival::Dropped
        }
    }

    /// Returns the reconnection count of the connection from `from` to `to`, or `None` if the connection is down.
    #[must_use]
    pub fn connection(&self, from: NodeId, to: NodeId) -> Option<u64> {
        self.links
            .get(&(from, to))
            .filter(|link| link.connected)
            .map(|link| link.generation)
    }

    /// Tries to connect, which requires both directions to work. Returns whether a new connection was established.
    pub fn dial(&mut self, from: NodeId, to: NodeId) -> bool {
        let cut = |pair| self.links.get(&pair).is_none_or(|link| link.cuts > 0);
        if cut((from, to)) || cut((to, from)) {
            return false;
        }

        match self.links.get_mut(&(from, to)) {
            Some(link) if !link.connected => {
                *link = Link {
                    connected: true,
                    generation: link.generation + 1,
                    cuts: 0,
                    ..Link::default()
                };
                true
            }
            Some(_) | None => false,
        }
    }

    /// Closes a connection, which drops its messages in flight. Returns whether it was open.
    pub fn hang_up(&mut self, from: NodeId, to: NodeId) -> bool {
        match self.links.get_mut(&(from, to)) {
            Some(link) if link.connected => {
                link.connected = false;
                true
            }
            Some(_) | None => false,
        }
    }

    /// Returns whether a network partition blocks traffic from `from` to `to`.
    #[must_use]
    pub fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.links
            .get(&(from, to))
            .is_some_and(|link| link.cuts > 0)
    }

    /// Blocks traffic from the first to the second node of each pair. If a pair is blocked several times, it must be
    /// healed as many times.
    pub fn cut(&mut self, directions: &[(NodeId, NodeId)]) {
        for pair in directions {
            if let Some(link) = self.links.get_mut(pair) {
                link.cuts += 1;
            }
        }
    }

    /// Unblocks the node pairs that one call of [`Network::cut`] blocked.
    pub fn heal(&mut self, directions: &[(NodeId, NodeId)]) {
        for pair in directions {
            if let Some(link) = self.links.get_mut(pair) {
                link.cuts = link.cuts.saturating_sub(1);
            }
        }
    }

    /// Removes every network partition.
    pub fn heal_all(&mut self) {
        for link in self.links.values_mut() {
            link.cuts = 0;
        }
    }

    /// Returns every ordered pair of nodes.
    #[must_use]
    pub fn pairs(&self) -> Vec<(NodeId, NodeId)> {
        self.links.keys().copied().collect()
    }

    /// Returns the largest number of bytes in flight on any stream.
    #[must_use]
    pub fn max_bytes_in_flight(&self) -> u64 {
        self.links
            .values()
            .flat_map(|link| link.in_flight)
            .max()
            .unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);

    fn rules() -> Rules {
        Rules {
            delay_min: Duration::from_micros(100),
            delay_max: Duration::from_micros(900),
            spike: Odds::NEVER,
            spike_max: Duration::from_millis(50),
            loss: Odds::NEVER,
            duplicate: Odds::NEVER,
            reorder: Odds::NEVER,
            stale: Odds::NEVER,
            stream_bytes_max: 1000,
        }
    }

    fn network(rules: Rules) -> Network {
        let mut network = Network::new(&[A, B], rules, Random::from_seed(3));
        assert!(network.dial(A, B));
        network
    }

    fn arrivals(fate: Delivery) -> (Vec<Monotonic>, Transit) {
        match fate {
            Delivery::Arrives { at, flight, .. } => (at, flight),
            other => panic!("not under way: {other:?}"),
        }
    }

    #[test]
    fn a_stream_preserves_order_and_enforces_its_bound() {
        let mut network = network(rules());
        let mut last = Monotonic::ZERO;
        for _ in 0..10 {
            let (at, _) = arrivals(network.send(Monotonic::ZERO, A, B, StreamClass::Bulk, 100));
            assert!(at[0] > last);
            last = at[0];
        }

        assert_eq!(
            network.send(Monotonic::ZERO, A, B, StreamClass::Bulk, 100),
            Delivery::Busy
        );
        assert!(matches!(
            network.send(Monotonic::ZERO, A, B, StreamClass::Control, 100),
            Delivery::Arrives { .. }
        ));
        assert_eq!(network.max_bytes_in_flight(), 1000);
    }

    #[test]
    fn messages_in_flight_are_dropped_with_their_connection() {
        let mut network = network(rules());
        let (_, flight) = arrivals(network.send(Monotonic::ZERO, A, B, StreamClass::Control, 1));
        assert!(network.hang_up(A, B));
        assert_eq!(
            network.send(Monotonic::ZERO, A, B, StreamClass::Control, 1),
            Delivery::Busy
        );
        assert!(network.dial(A, B));
        assert_eq!(network.arrive(flight), Arrival::Dropped);

        network.set_rules(Rules {
            stale: Odds::percent(100),
            ..rules()
        });
        assert_eq!(network.arrive(flight), Arrival::Stale);
    }

    #[test]
    fn a_one_way_cut_allows_reverse_traffic_but_blocks_reconnecting() {
        let mut network = network(rules());
        network.cut(&[(B, A)]);
        assert!(matches!(
            network.send(Monotonic::ZERO, A, B, StreamClass::Control, 1),
            Delivery::Arrives { .. }
        ));
        assert!(network.hang_up(A, B));
        assert!(!network.dial(A, B));
        network.heal(&[(B, A)]);
        assert!(network.dial(A, B));
    }

    #[test]
    fn loss_and_duplication_follow_the_rules() {
        let mut lossy = network(Rules {
            loss: Odds::percent(100),
            ..rules()
        });
        assert_eq!(
            lossy.send(Monotonic::ZERO, A, B, StreamClass::Control, 1),
            Delivery::Lost
        );

        let mut twice = network(Rules {
            duplicate: Odds::percent(100),
            ..rules()
        });
        assert_eq!(
            arrivals(twice.send(Monotonic::ZERO, A, B, StreamClass::Control, 1))
                .0
                .len(),
            2
        );
    }
}
