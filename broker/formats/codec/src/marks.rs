//! Type information about decoded JSON text, which filters need and the text does not show.

use crate::time::{Scale, TimeType};
use prost_reflect::MessageDescriptor;

/// The marks of one text, by ascending byte position.
#[derive(Debug)]
pub(crate) struct Marks {
    values: Vec<(u32, Mark)>,
    /// The types of the objects that are Protobuf messages.
    messages: Vec<(u32, MessageDescriptor)>,
    /// The type URL of the first `Any` whose payload could not be decoded.
    pub(crate) undecoded_type: Option<String>,
}

/// The meaning of the JSON value that starts at a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    /// A number that stands for a date or time.
    Count(TimeType),
    /// An object whose only member is a union's value, under the name of its branch.
    Branch,
    /// The content of a string that is a Protobuf timestamp or duration.
    TimeText(Scale),
    /// An object that is an `Any` whose payload could not be decoded.
    UndecodedAny,
}

impl Marks {
    pub(crate) const fn new() -> Self {
        Self {
            values: Vec::new(),
            messages: Vec::new(),
            undecoded_type: None,
        }
    }

    /// Marks a position after all marked ones.
    pub(crate) fn push(&mut self, position: usize, mark: Mark) -> anyhow::Result<()> {
        self.values.push((position.try_into()?, mark));
        Ok(())
    }

    /// Marks the start of a message after all marked ones.
    pub(crate) fn push_message(
        &mut self,
        position: usize,
        kind: MessageDescriptor,
    ) -> anyhow::Result<()> {
        self.messages.push((position.try_into()?, kind));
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

    pub(crate) fn message(&self, position: usize) -> Option<&MessageDescriptor> {
        find(&self.messages, position)
    }
}

fn find<T>(marks: &[(u32, T)], position: usize) -> Option<&T> {
    let index = marks.binary_search_by_key(&position, |(start, _)| *start as usize);
    Some(&marks[index.ok()?].1)
}
