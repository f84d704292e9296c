//! The Kafka API over real sockets: the behaviour that clients rely on, harmless handling of bad input, and complete
//! decoding of every response in every version.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod acls;
mod admin_tools;
mod client;
#[path = "../common/mod.rs"]
mod common;
mod compressed;
mod connections;
mod deleting;
mod denied;
mod every_group_version;
mod every_version;
mod fenced;
mod fetching;
mod handshake;
mod internal;
mod knowing;
mod leaders;
mod listeners;
mod moving;
mod naming;
mod page;
mod placing;
mod producing;
mod resource_limits;
mod samples;
mod secure;
mod sessions;
mod subscribing;
mod topic_configs;
mod topic_ids;
