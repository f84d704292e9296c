//! Runs scripts against a host without data.

mod behaviour;
mod host;
mod libraries;
mod limits;
mod runaways;
