//! A replica with a simulated disk and an invariant checker, shared by the script, rule and model tests.
#![allow(dead_code, reason = "each test binary uses a part")]

pub mod checker;
pub mod disk;
pub mod replica;

use raftline_proto::ids::{EntryId, Index, Term};

/// Returns the entry id `term.index`.
pub fn id(term: u64, index: u64) -> EntryId {
    EntryId::new(Term(term), Index(index))
}
