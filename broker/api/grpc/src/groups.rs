//! Consumer group requests. Any broker serves them, and forwards them to the group's coordinator if needed.
//!
//! In reading order: `requests` (requests about one group), `listing` (the groups of all brokers), `group_errors` (errors).

mod listing;
mod requests;

pub(crate) use listing::list;
pub(crate) use requests::{
    commit_offsets, commit_with, consumer_group_heartbeat, delete_consumer_group, delete_offsets,
    describe_consumer_group, fetch_offsets, hold_heartbeat,
};
