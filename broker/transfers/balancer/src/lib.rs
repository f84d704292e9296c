//! Decides which replicas and leaders move, and when (docs/internals/balancer.md).
//!
//! The [`planner`] turns a [`layout`] into a [`plan`]. The [`Balancer`] runs on the controller's broker: it plans from
//! the brokers' load reports, and starts the moves a few at a time. Neither performs I/O or reads a clock.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod action;
mod balancer;
pub mod layout;
pub mod limits;
pub mod meter;
mod observation;
pub mod plan;
pub mod planner;
pub mod report;
pub mod status;

pub use action::Action;
pub use balancer::Balancer;
pub use observation::Observation;
