//! The pure decisions of cluster links.

pub mod offsets;
