//! Decides which copy supplies each entry of a salvaged log.
//!
//! The copy with the most recent last entry defines the log, as in a Raft election. Another copy may end with entries that
//! a later leader replaced, so it is used only as far as it demonstrably has the same history.

use super::{LogCopy, Piece};
use raftline_collections::{CollectOrdered, Order};
use raftline_proto::ids::{EntryId, Index, Offset, Term};
use raftline_shard::limits::RECOVERY_TERMS;
use raftline_storage::salvage::Fragment;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Sorts the copies, newest first, and removes the entries that may not belong to the newest one's history.
pub(super) fn keep_newest<D>(copies: &mut [LogCopy<D>]) {
    copies.order_by_key(|copy| Reverse(copy.remains.end.0));
    let Some(newest) = copies.first() else { return };

    let last = newest.remains.end.0;
    let mut history = History {
        last,
        term_ends: [(last.term, last.index)].into_iter().collect_map(),
        term_starts: Vec::new(),
    };

    for copy in copies {
        let up_to = history.shared_through(copy).next();
        let fragments = &mut copy.remains.fragments;
        fragments.retain(|fragment| fragment.indexes.start < up_to);

        for fragment in fragments {
            fragment.indexes.end = fragment.indexes.end.min(up_to);
            history.add(fragment);
        }
    }
}

/// Returns the start of the salvaged log: that of the newest copy that knows one, or else the first intact entry.
pub(super) fn start<D>(copies: &[LogCopy<D>]) -> Option<(EntryId, Offset)> {
    let newest = &copies.first()?.remains;
    if newest.start.is_some() {
        return newest.start;
    }

    let first_of_newest = newest
        .fragments
        .first()
        .map_or(newest.end.0.index.next(), |it| it.indexes.start);
    let usable = || {
        copies
            .iter()
            .map(|copy| &copy.remains)
            .filter(|it| !it.fragments.is_empty())
    };
    let known = usable()
        .filter_map(|it| it.start)
        .find(|(previous, _)| previous.index < first_of_newest);

    known.or_else(|| {
        let first = usable()
            .map(|it| &it.fragments[0])
            .min_by_key(|it| it.indexes.start)?;
        let previous = EntryId::new(first.term, first.indexes.start.previous()?);
        Some((previous, first.offsets.start))
    })
}

/// Covers the indexes from `next` on with as many entries as possible. Prefers the copy that has removed the most
/// tombstones, because the others may still hold the deleted values.
pub(super) fn pieces<D>(copies: &[LogCopy<D>], mut next: Index) -> Vec<Piece> {
    let mut ranked: Vec<&LogCopy<D>> = copies
        .iter()
        .filter(|it| !it.remains.fragments.is_empty())
        .collect();
    ranked.order_by_key(|copy| Reverse(copy.remains.tombstones_before));

    let mut pieces = Vec::new();
    while let Some(piece) = next_piece(&ranked, next) {
        next = piece.fragment.indexes.end;
        pieces.push(piece);
    }
    pieces
}

/// Returns the first intact entries at or after `next`. They end where a higher ranked copy is intact again.
fn next_piece<D>(ranked: &[&LogCopy<D>], next: Index) -> Option<Piece> {
    let tombstones_before = ranked.first()?.remains.tombstones_before;
    let mut best: Option<Piece> = None;

    for copy in ranked {
        let fragments = &copy.remains.fragments;
        let Some(fragment) = fragments.get(fragments.partition_point(|it| it.indexes.end <= next))
        else {
            continue;
        };

        let limit = best
            .as_ref()
            .map_or(fragment.indexes.end, |it| it.fragment.indexes.start);
        let indexes = fragment.indexes.start.max(next)..fragment.indexes.end.min(limit);
        if !indexes.is_empty() {
            best = Some(Piece {
                node: copy.node,
                fragment: Fragment {
                    indexes,
                    ..fragment.clone()
                },
                is_outdated: copy.remains.tombstones_before.max(fragment.offsets.start)
                    < tombstones_before,
            });
        }
    }

    best
}

/// The known entries of the newest copy's log.
struct History {
    last: EntryId,
    /// The highest known index of each term.
    term_ends: BTreeMap<Term, Index>,
    /// The index and offset at which leaders began their terms.
    term_starts: Vec<(Index, Offset)>,
}

impl History {
    fn add(&mut self, fragment: &Fragment) {
        let end = self.term_ends.entry(fragment.term).or_default();
        *end = fragment.last().index.max(*end);

        if fragment.begins_term {
            self.term_starts
                .push((fragment.indexes.start, fragment.offsets.start));
        }
    }

    /// Returns the last index through which `copy` has this history.
    fn shared_through<D>(&self, copy: &LogCopy<D>) -> Index {
        let (last, end_offset) = copy.remains.end;

        // Two logs with entries of one term are prefixes of that leader's log, through those entries.
        let ends = copy
            .remains
            .fragments
            .iter()
            .map(Fragment::last)
            .chain([last]);
        let shared = ends.filter_map(|end| Some(end.index.min(*self.term_ends.get(&end.term)?)));
        let mut through = shared.max().unwrap_or_default();

        // The rules below do not hold across an unsafe recovery, which discards committed entries.
        if self.last.term.0 - last.term.0 < RECOVERY_TERMS / 2 {
            through = through.max(copy.state.map_or(Index::ZERO, |state| state.commit_hint));

            // A leader that stopped for its backup ends exactly where its successor began.
            if self.term_starts.contains(&(last.index.next(), end_offset)) {
                through = last.index;
            }
        }

        through.min(self.last.index)
    }
}
