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

    pub(crate) fn value(&self, position: usize) -> Option<Mark> {
        find(&self.values, position).copied()
    }
}

fn find<T>(marks: &[(u32, T)], position: usize) -> Option<&T> {
    let index = marks.binary_search_by_key(&position, |(start, _)| *start as usize);
    Some(&marks[index.ok()?].1)
}
