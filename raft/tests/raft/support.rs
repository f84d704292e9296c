//! A replica with a simulated disk and an invariant checker, shared by the script, rule and model tests.

// The paths are explicit because the model checker includes this file by path.
#[path = "support/checker.rs"]
pub mod checker;
#[path = "support/disk.rs"]
pub mod disk;
#[path = "support/replica.rs"]
pub mod replica;

use raftline_proto::ids::{EntryId, Index, Term};

/// Returns the entry id `term.index`.
pub fn id(term: u64, index: u64) -> EntryId {
    EntryId::new(Term(term), Index(index))
}
