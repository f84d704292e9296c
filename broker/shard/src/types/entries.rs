//! The decoded entries of a peer's message.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::{Deref, Range};
use raftline_proto::entry::EntryInfo;

/// The entries of one append. All appends of a network frame share one list, so a message allocates nothing.
#[derive(Clone, Debug, Default)]
pub struct ReceivedEntries {
    list: Option<Arc<Vec<EntryInfo>>>,
    range: Range<u32>,
}

impl ReceivedEntries {
    /// Refers to a range of a list that is still being decoded. It is empty until [`Self::attach`] is called.
    #[must_use]
    pub fn at(range: Range<usize>) -> Self {
        let narrow = |position| u32::try_from(position).expect("a frame's size is limited");
        Self {
            list: None,
            range: narrow(range.start)..narrow(range.end),
        }
    }

    /// Supplies the list that [`Self::at`] referred to.
    pub fn attach(&mut self, list: &Arc<Vec<EntryInfo>>) {
        self.list = Some(Arc::clone(list));
    }
}

impl From<Vec<EntryInfo>> for ReceivedEntries {
    fn from(entries: Vec<EntryInfo>) -> Self {
        let mut all = Self::at(0..entries.len());
        all.list = Some(Arc::new(entries));
        all
    }
}

impl Deref for ReceivedEntries {
    type Target = [EntryInfo];

    #[inline]
    fn deref(&self) -> &[EntryInfo] {
        match &self.list {
            Some(list) => &list[self.range.start as usize..self.range.end as usize],
            None => &[],
        }
    }
}
