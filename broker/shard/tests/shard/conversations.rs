//! Scenario tests on a small cluster of real shards and real Raft, with an in-memory executor and network.

mod log;
mod network_faults;
mod node;
mod witnesses;
mod world;

mod broker_removal;
mod campaign;
mod commit_notices;
mod compaction;
mod controller;
mod delete_records;
mod failures;
mod fetch;
mod linearizable_reads;
mod machines;
mod new_brokers;
mod preferred_leaders;
mod produce;
mod producer_limits;
mod producer_snapshots;
mod queue_limits;
mod reassignment;
mod rebuilds;
mod scale;
mod stale_leaders;
mod stuck_shards;
mod topic_changes;
mod transactions;
mod unsafe_recovery;
