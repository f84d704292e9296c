//! The trace of a run's events. A hash of the trace is always kept, so that two runs can be compared to verify
//! determinism. The text is kept only on request.

use std::collections::VecDeque;
use std::fmt::Write as _;

use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::Monotonic;

/// A running hash of all events, and optionally their most recent lines.
#[derive(Debug)]
pub struct Trace {
    hash: u64,
    events: u64,
    lines: Lines,
}

/// The part of the trace that is kept as text.
#[derive(Debug)]
enum Lines {
    Off,
    Last {
        lines: VecDeque<String>,
        bound: usize,
    },
}

/// The node and Raft group that a traced event concerns.
#[derive(Clone, Copy, Debug, Default)]
pub struct Place {
    /// The node, or `None` for an event of a client or of the whole simulation.
    pub node: Option<NodeId>,
    pub group: Option<GroupId>,
}

impl Place {
    /// The value for a traced event that concerns no particular node or Raft group.
    pub const WORLD: Self = Self {
        node: None,
        group: None,
    };

    /// Returns the value for a traced event that concerns a whole node.
    #[must_use]
    pub const fn on(node: NodeId) -> Self {
        Self {
            node: Some(node),
            group: None,
        }
    }

    /// Returns the value for a traced event that concerns one replica.
    #[must_use]
    pub const fn at(node: NodeId, group: GroupId) -> Self {
        Self {
            node: Some(node),
            group: Some(group),
        }
    }
}

impl Trace {
    /// Creates a trace that keeps only a hash and no text, which is enough when many seeds are run.
    #[must_use]
    pub fn hash_only() -> Self {
        Self {
            hash: 0xcbf2_9ce4_8422_2325,
            events: 0,
            lines: Lines::Off,
        }
    }

    /// Creates a trace that also keeps its last `bound` lines.
    #[must_use]
    pub fn with_lines(bound: usize) -> Self {
        Self {
            lines: Lines::Last {
                lines: VecDeque::new(),
                bound,
            },
            ..Self::hash_only()
        }
    }

    /// Records an event. `what` and `digest` enter the trace's hash. `detail` builds the event's text, and is called
    /// only if the trace keeps text.
    pub fn event(
        &mut self,
        at: Monotonic,
        place: Place,
        what: &'static str,
        digest: u64,
        detail: impl FnOnce() -> String,
    ) {
        self.events += 1;
        let node = place.node.map_or(0, |node| u64::from(node.0) + 1);
        let group = place.group.map_or(0, |group| group.0 + 1);
        let name = what.bytes().fold(0_u64, |hash, byte| {
            hash.wrapping_mul(31).wrapping_add(u64::from(byte))
        });
        for part in [at.0, node, group, name, digest] {
            self.hash = mix(self.hash ^ part);
        }

        if let Lines::Last { lines, bound } = &mut self.lines {
            if lines.len() >= (*bound).max(1) {
                lines.pop_front();
            }
            lines.push_back(line(at, place, what, &detail()));
        }
    }

    /// Returns the hash of all events, which depends on their order.
    #[must_use]
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the number of events recorded.
    #[must_use]
    pub fn events(&self) -> u64 {
        self.events
    }

    /// Returns the kept lines, oldest first.
    pub fn lines(&self) -> impl Iterator<Item = &str> {
        let kept = match &self.lines {
            Lines::Off => None,
            Lines::Last { lines, .. } => Some(lines.iter().map(String::as_str)),
        };
        kept.into_iter().flatten()
    }
}

/// Scrambles 64 bits with the finaliser of splitmix64, so that any change to an event changes the hash.
#[must_use]
pub fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

/// Formats an event in fixed columns: seconds, node, group, name and detail.
fn line(at: Monotonic, place: Place, what: &str, detail: &str) -> String {
    let mut line = String::with_capacity(64 + detail.len());
    let node = place
        .node
        .map_or_else(|| "-".to_owned(), |node| format!("n{node}"));
    let group = place
        .group
        .map_or_else(|| "-".to_owned(), |group| format!("g{group}"));
    let seconds = at.0 / 1_000_000;
    let micros = at.0 % 1_000_000;

    write!(
        line,
        "{seconds:>4}.{micros:06} {node:<4} {group:<4} {what:<14} {detail}"
    )
    .expect("writing to a string cannot fail");
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    fn story(lines: usize, digests: &[u64]) -> Trace {
        let mut trace = Trace::with_lines(lines);
        for &digest in digests {
            trace.event(
                Monotonic(1_500_000),
                Place::at(NodeId(1), GroupId(2)),
                "send",
                digest,
                || format!("digest {digest}"),
            );
        }

        trace
    }

    #[test]
    fn the_hash_depends_on_events_and_their_order_but_not_on_kept_lines() {
        assert_eq!(
            story(9, &[1, 2]).hash(),
            story(0, &[1, 2]).hash(),
            "keeping lines changes nothing"
        );
        assert_ne!(story(9, &[1, 2]).hash(), story(9, &[2, 1]).hash());
        assert_ne!(story(9, &[1, 2]).hash(), story(9, &[1, 2, 3]).hash());
    }

    #[test]
    fn lines_have_fixed_columns_and_only_the_last_are_kept() {
        let trace = story(2, &[1, 2, 3]);
        let lines: Vec<&str> = trace.lines().collect();
        assert_eq!(
            lines,
            [
                "   1.500000 n1   g2   send           digest 2",
                "   1.500000 n1   g2   send           digest 3"
            ]
        );
    }
}
