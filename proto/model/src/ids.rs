//! Newtypes for ids and log coordinates, with only the arithmetic that is meaningful for each.
//!
//! An *index* identifies an entry, an *offset* a record, and a *position* a byte. They never mix: `Index + u64` is an
//! `Index`, and `Index + Offset` does not compile.

use core::fmt;

/// Declares a `u64` coordinate that can be advanced by a count and compared with its own kind.
macro_rules! coordinate {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl $name {
            /// The first value.
            pub const ZERO: Self = Self(0);

            /// Returns the value as a plain integer.
            #[must_use]
            pub const fn get(self) -> u64 {
                self.0
            }

            /// Returns the value plus one.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0 + 1)
            }

            /// Returns the value minus one, or `None` at zero.
            #[must_use]
            pub const fn previous(self) -> Option<Self> {
                match self.0.checked_sub(1) {
                    Some(value) => Some(Self(value)),
                    None => None,
                }
            }

            /// Returns the distance from `earlier`, or zero if `earlier` is larger.
            #[must_use]
            pub const fn since(self, earlier: Self) -> u64 {
                self.0.saturating_sub(earlier.0)
            }

            /// Returns the sum, or `None` on overflow. Use it for untrusted input.
            #[must_use]
            pub const fn checked_add(self, count: u64) -> Option<Self> {
                match self.0.checked_add(count) {
                    Some(value) => Some(Self(value)),
                    None => None,
                }
            }
        }

        impl core::ops::Add<u64> for $name {
            type Output = Self;
            fn add(self, count: u64) -> Self {
                Self(self.0 + count)
            }
        }

        impl core::ops::AddAssign<u64> for $name {
            fn add_assign(&mut self, count: u64) {
                self.0 += count;
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, formatter)
            }
        }
    };
}

coordinate! {
    /// A Raft leadership period, which Kafka calls the leader epoch. It is zero before the first election.
    Term
}
coordinate! {
    /// The number of an *entry* in a group's log, from 1. Zero means "before the first entry".
    Index
}
coordinate! {
    /// The number of a *record* in a partition, from 0, as clients see it.
    Offset
}
coordinate! {
    /// A byte position in a log. Positions are never reused, even after a truncation.
    Position
}

impl Term {
    /// Returns the term as Kafka's 32-bit leader epoch. `TERM_MAX` ensures that it fits.
    #[must_use]
    pub fn leader_epoch(self) -> i32 {
        i32::try_from(self.0).unwrap_or(i32::MAX)
    }
}

/// Declares an opaque id, which can be compared and printed but has no arithmetic.
macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $inner:ty, $format:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $inner);

        impl $name {
            /// Returns the id as a plain integer.
            #[must_use]
            pub const fn get(self) -> $inner {
                self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(formatter, $format, self.0)
            }
        }
    };
}

name! {
    /// A broker's configured id, from 1. It stays the same when the disk is replaced, unlike the data directory's
    /// random id, the [`Incarnation`].
    NodeId, u32, "{}"
}
name! {
    /// The id of a data directory, generated when it is formatted. It distinguishes a new disk from the one it replaced.
    Incarnation, u64, "{:016x}"
}
name! {
    /// A cluster's unique id, fixed when its first metadata entry is committed.
    ClusterId, u128, "{:032x}"
}
name! {
    /// The id of a Raft group. Group 0 is the metadata group, which assigns the other ids and never reuses one.
    GroupId, u64, "{}"
}
name! {
    /// A topic's unique id. A recreated topic gets a new id.
    TopicId, u128, "{:032x}"
}
name! {
    /// A partition's number within its topic, from 0.
    PartitionIndex, u32, "{}"
}
name! {
    /// The id of one run of a broker process. Peers use it to detect restarts.
    BootId, u64, "{:016x}"
}
name! {
    /// The id of an idempotent producer (KIP-98), unique within the cluster and counted from 0.
    ProducerId, u64, "{}"
}

name! {
    /// A schema's id, from 1. It is unique within the schema's context (a namespace of the schema registry), and
    /// prefixes the records serialized with that schema.
    SchemaId, u32, "{}"
}

impl GroupId {
    /// The group that holds the cluster's metadata.
    pub const METADATA: Self = Self(0);
}

/// The unique id of an entry within its Raft group (the Log Matching property).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryId {
    /// The term of the leader that created the entry. It is compared first, as Raft's "up-to-date" check requires.
    pub term: Term,
    /// The entry's index in the log.
    pub index: Index,
}

impl EntryId {
    /// The id before the first entry of every log.
    pub const ZERO: Self = Self {
        term: Term::ZERO,
        index: Index::ZERO,
    };

    /// Creates the id of the entry at `index` that was created in `term`.
    #[must_use]
    pub const fn new(term: Term, index: Index) -> Self {
        Self { term, index }
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}", self.term, self.index)
    }
}

/// Raft's persistent state, which must be durable before the replica sends a message that depends on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The latest term this replica has seen.
    pub term: Term,
    /// The candidate that this replica voted for in that term.
    pub voted_for: Option<NodeId>,
    /// True if this replica was removed from the Raft group, lost its data and votes, and was added again. It must not
    /// vote or campaign until it has the entries committed in earlier terms, including the entry that removed it.
    /// Otherwise peers could count it as the old replica, which held data that this one lacks.
    pub joining: bool,
}

/// A range of log entries, identified by its last entry. Every replica that holds that entry has the same entries in
/// the range (Raft §5.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryRange {
    /// The entry that precedes the first entry of the range.
    pub previous: EntryId,
    pub last: EntryId,
}

/// The id by which replicas refer to a segment file that is no longer written and whose entries are all committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SealedSegment {
    /// The index of the segment's first entry.
    pub first: Index,
    /// The size of the segment's header and entries.
    pub bytes: u64,
    /// A hash of the segment's header and size. Compaction changes it.
    pub tag: u64,
}

/// The replicas of a Raft group, and their roles.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// The replicas that vote and count towards a commit. Sorted, without duplicates, and at most `VOTERS_MAX`.
    pub voters: alloc::vec::Vec<NodeId>,
    /// The replicas that do not vote. Sorted and disjoint from `voters`. A learner that is also in `outgoing` votes until
    /// the membership change completes.
    pub learners: alloc::vec::Vec<NodeId>,
    /// The previous voters during joint consensus, otherwise empty. Every decision also needs a majority of them. Sorted,
    /// with the same limit as `voters`.
    pub outgoing: alloc::vec::Vec<NodeId>,
    /// The version number of the desired replica set that this membership was created for. The controller increments it
    /// with every reassignment, so it never decreases.
    pub assignment_epoch: u64,
    /// The witnesses: nodes that, while they are members, store no records and never lead. Sorted, and at most
    /// `VOTERS_MAX`.
    pub witnesses: alloc::vec::Vec<NodeId>,
}

impl Membership {
    /// Creates a membership with only voters, which it sorts and deduplicates.
    #[must_use]
    pub fn of_voters(mut voters: alloc::vec::Vec<NodeId>) -> Self {
        voters.sort_unstable();
        voters.dedup();
        Self {
            voters,
            ..Self::default()
        }
    }

    /// Returns whether `node` is a current or outgoing voter.
    #[must_use]
    #[inline]
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.outgoing.contains(&node)
    }

    /// Returns the voters that store records, ignoring `outgoing`.
    pub fn data_voters(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.voters
            .iter()
            .copied()
            .filter(|node| !self.witnesses.contains(node))
    }

    /// Returns whether the group is in joint consensus, which means that its voters are changing.
    #[must_use]
    pub const fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Returns whether `node` is a voter or a learner.
    #[must_use]
    pub fn contains(&self, node: NodeId) -> bool {
        self.is_voter(node) || self.learners.binary_search(&node).is_ok()
    }

    /// Returns whether a majority of the voters satisfies `holds`. Joint consensus also requires a majority of `outgoing`.
    pub fn is_majority(&self, mut holds: impl FnMut(NodeId) -> bool) -> bool {
        let mut of = |voters: &[NodeId]| {
            voters.iter().filter(|voter| holds(**voter)).count() > voters.len() / 2
        };
        of(&self.voters) && (self.outgoing.is_empty() || of(&self.outgoing))
    }

    /// Returns each current or outgoing voter once.
    pub fn electors(&self) -> impl Iterator<Item = NodeId> + '_ {
        let before = self
            .outgoing
            .iter()
            .filter(|node| self.voters.binary_search(node).is_err());
        self.voters.iter().chain(before).copied()
    }

    /// Returns each replica once, voters first.
    pub fn all(&self) -> impl Iterator<Item = NodeId> + '_ {
        let learners = self
            .learners
            .iter()
            .filter(|node| self.outgoing.binary_search(node).is_err());
        self.electors().chain(learners.copied())
    }
}
