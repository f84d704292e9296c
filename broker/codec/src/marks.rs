//! Type information about decoded JSON text, which filters need and the text does not show.

use crate::time::TimeType;

/// The marks of one text, by ascending byte position.
#[derive(Debug)]
pub(crate) struct Marks {
    values: Vec<(u32, Mark)>,
}

/// The meaning of the JSON value that starts at a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    /// A number that stands for a date or time.
    Count(TimeType),
    /// An object whose only member is a union's value, under the name of its branch.
    Branch,
}

impl Marks {
    pub(crate) const fn new() -> Self {
        Self { values: Vec::new() }
    }

    /// Marks a position after all marked ones.
    pub(crate) fn push(&mut self, position: usize, mark: Mark) -> anyhow::Result<()> {
        self.values.push((position.try_into()?, mark));
        Ok(())
    }

    /// Marks a branch's name of `length` bytes that was inserted at `position`, and moves the marks behind it.
    pub(crate) fn insert_branch(&mut self, position: usize, length: usize) -> anyhow::Result<()> {
        let position = u32::try_from(position)?;
        let length = u32::try_from(length)?;

        let index = self.values.partition_point(|(start, _)| *start < position);
        for (start, _) in &mut self.values[index..] {
            *start += length;
        }
        self.values.insert(index, (position, Mark::Branch));
        Ok(())
    }

    pub(crate) fn value(&self, position: usize) -> Option<Mark> {
        find(&self.values, position).copied()
    }
}

fn find<T>(marks: &[(u32, T)], position: usize) -> Option<&T> {
    let index = marks.binary_search_by_key(&position, |(start, _)| *start as usize);
    Some(&marks[index.ok()?].1)
}
