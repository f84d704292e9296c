//! Finds columns and fields by name.

use std::collections::HashMap;

/// The positions of a list of names.
#[derive(Default)]
pub(super) struct NameIndex {
    exact: HashMap<String, usize>,
    /// `None` where several names have the same folded form.
    folded: HashMap<String, Option<usize>>,
}

impl NameIndex {
    pub(super) fn new<'a>(names: impl IntoIterator<Item = &'a String>) -> Self {
        let mut index = Self::default();
        for (position, name) in names.into_iter().enumerate() {
            index.exact.entry(name.clone()).or_insert(position);
            index
                .folded
                .entry(fold(name))
                .and_modify(|known| *known = None)
                .or_insert(Some(position));
        }

        index
    }

    /// Finds a name exactly, or else the only one that differs just in case, spaces, hyphens and underscores.
    pub(super) fn find(&self, name: &str) -> Option<usize> {
        match self.exact.get(name) {
            Some(position) => Some(*position),
            None => *self.folded.get(&fold(name))?,
        }
    }
}

fn fold(name: &str) -> String {
    name.to_lowercase().replace([' ', '-', '_'], "")
}
