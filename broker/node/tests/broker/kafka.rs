//! The Kafka API over real sockets: the behaviour that clients rely on, harmless handling of bad input, and complete
//! decoding of every response in every version.

mod acls;
mod admin_tools;
mod client;
mod cluster_metadata;
mod compressed;
mod connections;
mod delete_records;
mod documented_apis;
mod every_group_version;
mod every_version;
mod extended_versions;
mod fenced_brokers;
mod fetch;
mod fetch_sessions;
mod fetch_waits;
mod gate;
mod handshake;
mod internal_topic;
mod leader_hints;
mod legacy_versions;
mod listeners;
mod produce;
mod reassignments;
mod regex_subscriptions;
mod replica_assignment;
mod request_fields;
mod resource_limits;
mod samples;
mod secure;
mod shares;
mod topic_configs;
mod topic_defaults;
mod topic_ids;
mod topic_names;
mod transactions;
