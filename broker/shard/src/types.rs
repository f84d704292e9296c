//! A shard's inputs and outputs.
//!
//! `P` is the payload: the bytes of a record batch or of a run of entries. It has no trait bounds, so the shard can
//! only pass it through.

mod balancer;
mod capacity;
mod client;
mod condition;
mod controller;
mod copies;
mod effect;
mod entries;
mod event;
mod links;
mod metadata_errors;
mod replica_rpc;
mod storage;
mod tiers;
mod transactions;

pub use balancer::{BalancerCommand, PartitionMove};
pub use capacity::{FreeCapacity, Headroom};
pub use client::{
    DeleteError, DeleteUpTo, Durability, EmptyFetch, FetchError, FetchRequest, FindBy,
    FollowerDescription, LogRead, OffsetQuery, OffsetsVersion, ProduceError, ProduceRequest,
    Produced, ReplicaDescription, Reply, RequestId, ServedBy, SnapshotWrite,
};
pub use condition::{ChangeProgress, Condition};
pub use controller::{
    ConfigFault, ControllerCommand, ControllerError, ControllerReply, DisplayName, LimitUnit,
    Pinning, RebuildStep, Removal, ReplicaFate, SchemaChange, SplitPhase,
};
pub use copies::{CopyPosition, CopyRequest, CopyStep};
pub use effect::{CopyCheck, CopyCheckKind, Effect};
pub use entries::ReceivedEntries;
pub use event::{Event, FailureCause};
pub use links::{Adoption, LinkAction, LinkCommand, LinkedTopic, Resumption};
pub use metadata_errors::{ApplyError, InvalidTopicName};
pub use replica_rpc::{
    Assurance, RepairOrder, RepairOutcome, SegmentChunk, ShipOrder, SideMessage,
};
pub use storage::{
    CompactionFacts, CompactionRule, DiskSpace, ExpiredPrefix, LivenessChange, LogConfig,
    OpenedGroup, RemovalReason, ShardAlarm, Trim,
};
pub use tiers::{Hold, LocalExtent, TierAction, TierRequest, TierStatus, Tiers};
pub use transactions::{OpenTransaction, Precondition, ProducerDescription};
