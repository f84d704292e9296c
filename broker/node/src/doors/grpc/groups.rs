//! Consumer groups. Any broker answers, whichever coordinates the group.
//!
//! In reading order: `requests` (what is asked, and the answers), `listing` (all groups of all brokers), `refusals`.

mod listing;
mod refusals;
mod requests;

pub(super) use listing::list;
pub(super) use requests::{
    commit_offsets, consumer_group_heartbeat, delete_consumer_group, delete_offsets, describe_consumer_group,
    fetch_offsets, hold_heartbeat,
};
