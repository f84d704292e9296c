//! A sorted set of cells that can also be accessed by rank, which a B-tree from the standard library cannot.

use super::cell::Cell;
use alloc::vec::Vec;
use core::ops::Range;

/// Cells in the order of their position and name, stored in short vectors.
///
/// A lookup is a binary search. An operation with a rank adds up the lengths of the vectors, which takes a few
/// microseconds for a million cells.
#[derive(Debug, Default)]
pub(super) struct SortedCells {
    /// None is empty.
    chunks: Vec<Vec<Cell>>,
    len: usize,
}

impl SortedCells {
    pub const fn new() -> Self {
        Self {
            chunks: Vec::new(),
            len: 0,
        }
    }

    pub const fn len(&self) -> usize {
        self.len
    }

    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the units of work that one operation with a rank can take.
    pub const fn rank_units(&self) -> usize {
        self.chunks.len() / 32
    }

    pub fn first(&self) -> Option<&Cell> {
        self.chunks.first()?.first()
    }

    pub fn last(&self) -> Option<&Cell> {
        self.chunks.last()?.last()
    }

    pub fn get(&self, position: u64, name: &[u8]) -> Option<&Cell> {
        let (chunk, index) = self.find(position, name).ok()?;
        Some(&self.chunks[chunk][index])
    }

    /// Adds a cell, and returns the one that it replaces.
    pub fn insert(&mut self, cell: Cell) -> Option<Cell> {
        let (chunk, index) = match self.find(cell.position, cell.name()) {
            Ok((chunk, index)) => {
                return Some(core::mem::replace(&mut self.chunks[chunk][index], cell));
            }
            Err(place) => place,
        };

        self.len += 1;
        let Some(cells) = self.chunks.get_mut(chunk) else {
            self.chunks = alloc::vec![alloc::vec![cell]];
            return None;
        };

        cells.insert(index, cell);
        if cells.len() == CHUNK_CELLS_MAX {
            let upper = cells.split_off(CHUNK_CELLS_MAX / 2);
            cells.shrink_to_fit();
            self.chunks.insert(chunk + 1, upper);
        }

        None
    }

    pub fn remove(&mut self, position: u64, name: &[u8]) -> Option<Cell> {
        let (chunk, index) = self.find(position, name).ok()?;
        let removed = self.chunks[chunk].remove(index);
        self.len -= 1;

        let left = self.chunks[chunk].len();
        if left == 0 {
            self.chunks.remove(chunk);
        } else if self
            .chunks
            .get(chunk + 1)
            .is_some_and(|next| left + next.len() < CHUNK_CELLS_MAX / 2)
        {
            let next = self.chunks.remove(chunk + 1);
            self.chunks[chunk].extend(next);
        } else if self.chunks[chunk].capacity() > left * 3 {
            // A collection that was once large must not keep memory that nothing counts.
            self.chunks[chunk].shrink_to(left * 2);
        }

        if self.chunks.capacity() > self.chunks.len() * 4 {
            self.chunks.shrink_to_fit();
        }

        Some(removed)
    }

    /// Returns the number of cells for which `is_before` holds. They must precede all others.
    pub fn rank(&self, is_before: impl Fn(&Cell) -> bool) -> usize {
        let (chunk, index) = self.locate(is_before);
        self.chunks[..chunk].iter().map(Vec::len).sum::<usize>() + index
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Cell> {
        self.chunks.iter().flatten()
    }

    /// Returns the cells at or after a position.
    pub fn starting_at(&self, position: u64) -> impl Iterator<Item = &Cell> {
        let (chunk, index) = self.locate(|cell| cell.position < position);
        self.chunks[chunk..].iter().flatten().skip(index)
    }

    /// Returns the cells with these ranks. Ranks past the end are ignored.
    pub fn range(&self, ranks: Range<usize>) -> impl DoubleEndedIterator<Item = &Cell> {
        let (first, from) = self.place_of(ranks.start);
        let (last, up_to) = self.place_of(ranks.end.max(ranks.start));
        (first..self.chunks.len().min(last + 1)).flat_map(move |chunk| {
            let cells = &self.chunks[chunk];
            &cells[if chunk == first { from } else { 0 }..if chunk == last {
                up_to
            } else {
                cells.len()
            }]
        })
    }

    pub fn nth(&self, rank: usize) -> Option<&Cell> {
        let (chunk, index) = self.place_of(rank);
        self.chunks.get(chunk)?.get(index)
    }

    /// Returns the cells with many ranks, all of which must exist.
    pub fn pick(&self, ranks: impl Iterator<Item = usize>) -> Vec<&Cell> {
        let start =
            |sum: &mut usize, cells: &Vec<Cell>| Some(core::mem::replace(sum, *sum + cells.len()));
        let starts: Vec<usize> = self.chunks.iter().scan(0, start).collect();
        let cell = |rank| {
            let chunk = starts.partition_point(|start| *start <= rank) - 1;
            &self.chunks[chunk][rank - starts[chunk]]
        };
        ranks.map(cell).collect()
    }

    /// Returns the chunk and index of a cell, or those at which to insert it.
    fn find(&self, position: u64, name: &[u8]) -> Result<(usize, usize), (usize, usize)> {
        let (chunk, index) = self.locate(|cell| {
            cell.position < position || (cell.position == position && cell.name() < name)
        });
        let found = self.chunks.get(chunk).and_then(|cells| cells.get(index));
        let is_found = found.is_some_and(|cell| cell.position == position && cell.name() == name);
        if is_found {
            Ok((chunk, index))
        } else {
            Err((chunk, index))
        }
    }

    /// Returns the chunk and index of the first cell for which `is_before` fails, or the end of the last chunk.
    fn locate(&self, is_before: impl Fn(&Cell) -> bool) -> (usize, usize) {
        let Some((_, leading)) = self.chunks.split_last() else {
            return (0, 0);
        };
        let chunk = leading.partition_point(|cells| cells.last().is_some_and(&is_before));
        (chunk, self.chunks[chunk].partition_point(is_before))
    }

    /// Returns the chunk and index of a rank. It counts from the nearer end, so both ends of a list are cheap.
    fn place_of(&self, rank: usize) -> (usize, usize) {
        let (mut chunk, mut start) = if rank < self.len / 2 {
            (0, 0)
        } else {
            (self.chunks.len(), self.len)
        };
        let rank = rank.min(self.len);

        while start > rank {
            chunk -= 1;
            start -= self.chunks[chunk].len();
        }

        while let Some(cells) = self
            .chunks
            .get(chunk)
            .filter(|cells| start + cells.len() <= rank)
        {
            chunk += 1;
            start += cells.len();
        }

        (chunk, rank - start)
    }
}

const CHUNK_CELLS_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::super::cell::hash;
    use super::*;
    use alloc::collections::BTreeSet;

    #[test]
    fn it_agrees_with_a_b_tree_while_it_grows_and_shrinks() {
        let mut cells = SortedCells::new();
        let mut model = BTreeSet::new();
        for step in 0..40_000 {
            let [low, high, name, roll, ..] = hash(step, b"seed").to_le_bytes();
            let position = u64::from(u16::from_le_bytes([low, high]) % 1000);
            let name = [name % 3];
            if roll < if step < 15_000 { 200 } else { 5 } {
                let replaced = cells.insert(Cell::new(position, &name, [&[], &[]]));
                assert_eq!(replaced.is_none(), model.insert((position, name)));
            } else {
                assert_eq!(
                    cells.remove(position, &name).is_some(),
                    model.remove(&(position, name))
                );
            }

            if step % 97 == 0 {
                let rank = cells.rank(|cell| cell.position < position);
                assert_eq!(rank, model.range(..(position, [0])).count());

                let expected = || {
                    model
                        .iter()
                        .skip(rank)
                        .take(300)
                        .map(|(position, _)| *position)
                };
                assert!(
                    cells
                        .range(rank..rank + 300)
                        .rev()
                        .map(|cell| cell.position)
                        .eq(expected().rev())
                );
                assert!(
                    cells
                        .starting_at(position)
                        .take(300)
                        .map(|cell| cell.position)
                        .eq(expected())
                );
                assert_eq!(cells.pick(0..cells.len()), cells.iter().collect::<Vec<_>>());
            }
        }
    }
}
