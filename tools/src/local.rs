//! Commands that start brokers, measure them or write files on this machine.

pub mod bench;
pub mod broker;
pub mod context;
pub mod demo;
pub mod dev;
pub mod generate;
