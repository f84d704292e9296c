//! Collections and sorts for the storage, the broker and the tools.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod group_map;
mod ordering;

pub use group_map::GroupMap;
pub use ordering::{CollectOrdered, Order};
