//! The value types shared by clients and brokers: [`ids`], [`time`], [`access`] and [`redis`].
//!
//! They are part of the client's public API. This crate therefore has no dependencies and defines no encodings;
//! `raftline-proto` defines the wire and disk formats, which can change without breaking applications.

#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod access;
pub mod ids;
pub mod redis;
pub mod time;

/// The maximum size of a text such as a config value, a host name or a cluster name.
pub const TEXT_BYTES_MAX: usize = 1024;
