//! Tests each of Raft's rules for followers, candidates and leaders, including the commit rule for older terms.
//!
//! Each test drives a replica directly and spells out the messages of its peers.

mod assignment_epochs;
mod harness;
mod membership_changes;
mod random_voters;
mod read_index;
mod receivers;
mod rejoin;
mod roles;
mod thrift;
