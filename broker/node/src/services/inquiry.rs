//! The JSON queries that one broker sends another about its state, its replicas and its records.

use crate::limits::console::INQUIRY_WAIT;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Its names are part of the protocol between brokers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Inquiry {
    Broker,
    /// By group. The answer has an item for each, null where there is no replica.
    Replicas(Vec<u64>),
    /// Of groups that the broker leads, each up to so many records. The answer has an item for the first few: an
    /// `Excerpt`, or why there is none.
    Excerpts {
        places: Vec<(u64, BrowseFrom)>,
        records_max: u64,
    },
    /// Answered with a `ScrubState`.
    Scrub {
        group: u64,
        assignment: u64,
    },
    /// By group. Answered with a `CopyState`.
    Copy(u64),
    /// For the controller. Answered with its reason to refuse this recovery, or null.
    Recovery {
        topic: String,
        partition: u32,
        survivor: u32,
    },
}

/// An offset that is not there stands for the nearest that is.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum BrowseFrom {
    Offset(u64),
    /// So many offsets before the end.
    Last(u64),
    /// In milliseconds since 1970.
    Time(i64),
}

/// The error for a broker that does not know an inquiry, or whose answer is not understood.
pub(crate) const OTHER_VERSION: &str = "it is of another version";

/// As JSON text. Long lists are to come as types of their own: a tree of `Value`s allocates for each field, and `json!` copies it for each
/// level, all on a thread that clients wait for.
pub(crate) fn json_text(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("it has no map whose keys are not strings")
}

impl Inquiry {
    pub(super) const fn timeout(&self) -> Duration {
        match self {
            // These wait for the disk, or for further brokers.
            Self::Excerpts { .. } | Self::Recovery { .. } => crate::limits::FORWARD_TIMEOUT,
            Self::Broker | Self::Replicas(_) | Self::Scrub { .. } | Self::Copy(_) => INQUIRY_WAIT,
        }
    }
}

/// Waits for an answer in JSON and parses it. An error is a message for operators.
pub(super) async fn decoded<T: DeserializeOwned>(
    timeout: Duration,
    asked: impl Future<Output = Result<(String, Vec<Bytes>), String>>,
) -> Result<(T, Vec<Bytes>), String> {
    let (answer, batches) =
        tokio::time::timeout(timeout, Box::pin(asked)).await.map_err(|_| "no answer came in time")??;
    Ok((serde_json::from_str(&answer).map_err(|_| OTHER_VERSION)?, batches))
}
