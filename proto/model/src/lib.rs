//! The values that programs and brokers both name: [`ids`], [`time`] and [`access`].
//!
//! They are part of the client's public API. So this crate has no dependency and knows no message or file: `raftline-proto` says how
//! they travel and are stored, and can change that without breaking a program.

#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod access;
pub mod ids;
pub mod time;

/// A config value, a host name, a cluster name.
pub const TEXT_BYTES_MAX: usize = 1024;
