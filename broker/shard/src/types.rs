//! A shard's inputs and outputs.
//!
//! `P` is the payload: the bytes of a record batch or of a run of entries. It has no trait bounds, so the shard can
//! only pass it through.

mod client;
mod condition;
mod coordinator;
mod effect;
mod event;
mod side;
mod storage;

pub use client::{
    DeleteError, DeleteUpTo, Durability, EmptyFetch, FetchError, FetchRequest, FindBy, FollowerDescription,
    LogRead, OffsetQuery, ProduceError, ProduceRequest, Produced, ReplicaDescription, Reply, RequestId,
    ServedBy, SnapshotWrite,
};
pub use condition::Condition;
pub use coordinator::{
    ConfigFault, CoordinatorCommand, CoordinatorError, CoordinatorReply, Pinning, RebuildStep, Removal,
    ReplicaFate, SchemaChange, Shown,
};
pub use effect::{CopyCheck, Effect};
pub use event::{Event, FailureCause};
pub use side::{Assurance, RepairOrder, RepairOutcome, SegmentChunk, ShipOrder, SideMessage};
pub use storage::{
    CompactionFacts, CompactionRule, DiskSpace, LivenessChange, LogConfig, OpenedGroup, Outlived, ShardAlarm,
    Trim,
};
