//! The union, intersection and difference of sets. Each takes time in proportion to the total size of its inputs, apart
//! from a logarithmic factor, however many inputs there are.

use crate::redis::cell::Cell;
use crate::redis::store::Collection;
use crate::tables::limits::WORK_UNIT_BYTES;
use crate::tables::work::{WorkExceeded, WorkMeter, sort_units};
use alloc::collections::BinaryHeap;
use alloc::vec::Vec;
use core::cmp::Reverse;
use raftline_collections::Order;

/// A way to combine sets or sorted sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SetOperation {
    Union,
    Intersection,
    /// The members of the first set that no other has.
    Difference,
}

/// The index of an input set, and a member's cell in that set.
pub(super) type Occurrence<'a> = (usize, &'a Cell);

impl SetOperation {
    /// Returns one cell for each member of the result. There must be at least one set.
    pub fn members<'a>(
        self,
        sets: &[&'a Collection],
        work: &WorkMeter,
    ) -> Result<Vec<&'a Cell>, WorkExceeded> {
        let mut members = Vec::new();
        self.visit(sets, work, |occurrences| members.push(occurrences[0].1))?;
        Ok(members)
    }

    /// Calls `visitor` with the occurrences of each member of the result, from the smallest set to the largest. Redis
    /// adds scores in that order, which matters for infinities and for rounding.
    pub fn visit<'a>(
        self,
        sets: &[&'a Collection],
        work: &WorkMeter,
        visitor: impl FnMut(&[Occurrence<'a>]),
    ) -> Result<(), WorkExceeded> {
        match self {
            Self::Union => union(sets, work, visitor),
            Self::Intersection => intersection(sets, usize::MAX, work, visitor).map(drop),
            Self::Difference => difference(sets, work, visitor),
        }
    }
}

/// Visits the first `limit` members of an intersection, and returns their number.
pub(super) fn intersection<'a>(
    sets: &[&'a Collection],
    limit: usize,
    work: &WorkMeter,
    mut visitor: impl FnMut(&[Occurrence<'a>]),
) -> Result<usize, WorkExceeded> {
    let order = by_size(sets);
    let mut occurrences = Vec::new();
    let mut count = 0;

    for member in sets[order[0]].elements.iter() {
        let find = |index: &usize| {
            Some((
                *index,
                sets[*index].elements.get(member.position, member.name())?,
            ))
        };
        occurrences.clear();
        occurrences.push((order[0], member));
        occurrences.extend(order[1..].iter().map_while(find));
        work.spend(occurrences.len() * lookup_units(member))?;

        if occurrences.len() == sets.len() {
            visitor(&occurrences);
            count += 1;
        }
        if count == limit {
            break;
        }
    }

    Ok(count)
}

/// Merges the sets, which all have the same order. A heap holds the next member of each.
fn union<'a>(
    sets: &[&'a Collection],
    work: &WorkMeter,
    mut visitor: impl FnMut(&[Occurrence<'a>]),
) -> Result<(), WorkExceeded> {
    let total: usize = sets.iter().map(|set| set.len()).sum();
    work.spend(total * (1 + sort_units(sets.len())))?;

    let mut inputs = Vec::new();
    let mut heap = BinaryHeap::new();
    for index in by_size(sets) {
        if let Some(first) = sets[index].elements.first() {
            heap.push(Reverse((place(first), inputs.len())));
            inputs.push((index, sets[index].elements.iter().peekable()));
        }
    }

    let mut occurrences = Vec::new();
    while let Some(Reverse((current, input))) = heap.pop() {
        work.spend(current.1.len() / WORK_UNIT_BYTES * sort_units(sets.len()))?;

        let (index, members) = &mut inputs[input];
        occurrences.extend(members.next().map(|member| (*index, member)));
        if let Some(next) = members.peek().copied() {
            heap.push(Reverse((place(next), input)));
        }

        if heap
            .peek()
            .is_none_or(|Reverse((next, _))| *next != current)
        {
            visitor(&occurrences);
            occurrences.clear();
        }
    }

    Ok(())
}

/// Subtracts one set after another. Each subtraction looks up the members of the smaller side in the larger one.
fn difference<'a>(
    sets: &[&'a Collection],
    work: &WorkMeter,
    mut visitor: impl FnMut(&[Occurrence<'a>]),
) -> Result<(), WorkExceeded> {
    work.spend(sets[0].len())?;
    let mut members: Vec<(&Cell, bool)> = sets[0]
        .elements
        .iter()
        .map(|member| (member, true))
        .collect();

    for other in &sets[1..] {
        if other.len() < members.len() {
            for removed in other.elements.iter() {
                work.spend(lookup_units(removed))?;
                if let Ok(at) =
                    members.binary_search_by_key(&place(removed), |(member, _)| place(member))
                {
                    members[at].1 = false;
                }
            }
        } else {
            work.spend(members.iter().map(|(member, _)| lookup_units(member)).sum())?;
            members.retain(|(member, is_kept)| {
                *is_kept && other.elements.get(member.position, member.name()).is_none()
            });
        }
    }

    for (member, is_kept) in members {
        if is_kept {
            visitor(&[(0, member)]);
        }
    }
    Ok(())
}

/// Returns the indexes of the sets, from the smallest set to the largest.
fn by_size(sets: &[&Collection]) -> Vec<usize> {
    let mut indexes: Vec<usize> = (0..sets.len()).collect();
    indexes.order_by_key(|index| sets[*index].len());
    indexes
}

/// Returns the key by which a set's members are sorted.
fn place(member: &Cell) -> (u64, &[u8]) {
    (member.position, member.name())
}

fn lookup_units(member: &Cell) -> usize {
    2 + member.name().len() / WORK_UNIT_BYTES
}
