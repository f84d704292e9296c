//! The controller's question about each broker's options and bucket (docs/internals/tiering.md). The variant and field
//! names are part of the protocol between brokers.

use raftline_proto::backups::BackupSettings;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The controller's question, with its conclusions from the previous answers. Maps and sets hold node ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    pub term: u64,
    pub search: Search,
    pub backup_options: BTreeMap<u32, BackupOptions>,
    /// The probes of the brokers that are known to share the cluster's bucket.
    pub confirmed: BTreeSet<String>,
    pub origin: Option<Origin>,
}

/// The objects that a broker looks for in its bucket. It lists the bucket again whenever this changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Search {
    pub serial: u64,
    /// True in every question. 0.4.0 needs the field, and leaves its bucket alone if it is false.
    pub is_allowed: bool,
    /// The id of the cluster's bucket.
    pub marker: Option<u128>,
    pub probes: BTreeMap<u32, String>,
    /// Whether a bucket is being adopted. Brokers then write their probes even without the marker, or as a copy.
    pub is_adopting: bool,
}

/// Whether the cluster may be a copy of one that is still running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    Original,
    Copy,
}

/// A broker's answer to a [`Question`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The options that must be equal on all brokers.
    pub options: BTreeMap<String, String>,
    /// `None` if the broker has joined the cluster, and no controller has sent it a conclusion yet.
    pub origin: Option<Origin>,
    /// Whether the broker has no bucket on purpose.
    pub declines_bucket: bool,
    pub bucket: Option<BucketReport>,
}

/// The part of a [`Report`] that only a broker with a bucket has.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BucketReport {
    pub url: String,
    pub backup_options: BackupOptions,
    /// Whether the bucket is inside the data directory, as that of `--dev` is.
    pub is_private: bool,
    /// `None` until the search has ended.
    pub outcome: Option<SearchOutcome>,
}

/// The end of a [`Search`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum SearchOutcome {
    Seen(Sighting),
    Misconfigured(String),
    Unavailable(String),
}

/// The objects that a broker has found.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Sighting {
    /// The broker's own probe, if it may write one.
    pub probe: Option<String>,
    /// The brokers whose probes it has found.
    pub seen: BTreeSet<u32>,
    pub markers: BTreeSet<u128>,
    /// Whether the cluster has backups or objects of partitions there.
    pub has_data: bool,
}

/// The serialised form of a broker's [`BackupSettings`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupOptions(#[serde(with = "BackupFields")] pub BackupSettings);

#[derive(Serialize, Deserialize)]
#[serde(remote = "BackupSettings")]
struct BackupFields {
    all_topics: bool,
    interval: Duration,
    retention: Duration,
}
