//! An interval tree of the key ranges that polls wait for. A write finds its polls without visiting the others.

use super::work::WorkMeter;
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::Bytes;
use core::cmp::Ordering;
use raftline_proto::table::WatchPoll;
use raftline_shard::types::RequestId;

/// An AVL tree of ranges, sorted by their first key and request. Each node knows the highest end in its subtree.
#[derive(Debug, Default)]
pub(super) struct RangeIndex(Option<Box<Node>>);

#[derive(Debug)]
struct Node {
    start: Bytes,
    id: RequestId,
    end: RangeEnd,
    end_max: RangeEnd,
    height: u8,
    /// The subtrees at [`LOWER`] and [`HIGHER`].
    children: [RangeIndex; 2],
}

/// The end of a range. A greater end admits more keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RangeEnd {
    Key { key: Bytes, is_included: bool },
    Unbounded,
}

impl RangeIndex {
    pub fn insert(&mut self, id: RequestId, poll: &WatchPoll) {
        let Some(node) = &mut self.0 else {
            let end = RangeEnd::of(poll);
            self.0 = Some(Box::new(Node {
                start: poll.key.clone(),
                id,
                end_max: end.clone(),
                end,
                height: 1,
                children: Default::default(),
            }));
            return;
        };

        let side = if (&poll.key, id) < (&node.start, node.id) {
            LOWER
        } else {
            HIGHER
        };
        node.children[side].insert(id, poll);
        self.rebalance();
    }

    /// Removes a poll's range, if the tree has it.
    pub fn remove(&mut self, id: RequestId, poll: &WatchPoll) {
        let Some(node) = &mut self.0 else { return };
        match (&poll.key, id).cmp(&(&node.start, node.id)) {
            Ordering::Less => node.children[LOWER].remove(id, poll),
            Ordering::Greater => node.children[HIGHER].remove(id, poll),
            Ordering::Equal => match node.children[HIGHER].pop_first() {
                Some(mut successor) => {
                    successor.children = core::mem::take(&mut node.children);
                    *node = successor;
                }
                None => self.0 = node.children[LOWER].0.take(),
            },
        }

        self.rebalance();
    }

    /// Adds the polls whose ranges contain `key` to `found`.
    pub fn find(&self, key: &[u8], work: &WorkMeter, found: &mut Vec<RequestId>) {
        let Some(node) = self.0.as_ref().filter(|node| node.end_max.admits(key)) else {
            return;
        };

        work.add(1);
        node.children[LOWER].find(key, work, found);
        if *node.start <= *key {
            found.extend(node.end.admits(key).then_some(node.id));
            node.children[HIGHER].find(key, work, found);
        }
    }

    fn pop_first(&mut self) -> Option<Box<Node>> {
        if let Some(first) = self.0.as_mut()?.children[LOWER].pop_first() {
            self.rebalance();
            return Some(first);
        }

        let mut first = self.0.take()?;
        self.0 = first.children[HIGHER].0.take();
        Some(first)
    }

    fn height(&self) -> u8 {
        self.0.as_ref().map_or(0, |node| node.height)
    }

    /// Restores the root's balance and summary after one of its subtrees has changed.
    fn rebalance(&mut self) {
        let Some(node) = &mut self.0 else { return };
        let Some(side) = node.taller_side(2) else {
            return node.summarise();
        };

        let child = &mut node.children[side];
        if child.0.as_ref().and_then(|child| child.taller_side(1)) == Some(1 - side) {
            child.rotate(1 - side);
        }
        self.rotate(side);
    }

    /// Makes the root's child on `side` the root.
    fn rotate(&mut self, side: usize) {
        let mut root = self.0.take().expect("an unbalanced tree has a root");
        let mut child = root.children[side]
            .0
            .take()
            .expect("the taller side has a node");

        root.children[side].0 = child.children[1 - side].0.take();
        root.summarise();

        child.children[1 - side].0 = Some(root);
        child.summarise();
        self.0 = Some(child);
    }
}

impl Node {
    /// Returns the side whose subtree is taller by at least `levels`.
    fn taller_side(&self, levels: u8) -> Option<usize> {
        [LOWER, HIGHER]
            .into_iter()
            .find(|side| self.children[*side].height() >= self.children[1 - side].height() + levels)
    }

    fn summarise(&mut self) {
        self.height = 1 + self.children[LOWER]
            .height()
            .max(self.children[HIGHER].height());

        let children = self.children.iter().filter_map(|child| child.0.as_ref());
        let end_max = children
            .map(|child| &child.end_max)
            .fold(&self.end, Ord::max);
        self.end_max = end_max.clone();
    }
}

impl RangeEnd {
    fn of(poll: &WatchPoll) -> Self {
        match *poll.range_end {
            [] => Self::Key {
                key: poll.key.clone(),
                is_included: true,
            },
            [0] => Self::Unbounded,
            _ => Self::Key {
                key: poll.range_end.clone(),
                is_included: false,
            },
        }
    }

    fn admits(&self, candidate: &[u8]) -> bool {
        match self {
            Self::Key {
                key,
                is_included: true,
            } => *candidate <= **key,
            Self::Key {
                key,
                is_included: false,
            } => *candidate < **key,
            Self::Unbounded => true,
        }
    }
}

const LOWER: usize = 0;
const HIGHER: usize = 1;
