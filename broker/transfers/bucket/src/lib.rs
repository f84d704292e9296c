//! Implements [`Bucket`] for a directory and, with the feature `cloud`, for S3, Azure Blob Storage and Google Cloud
//! Storage. Requests run on threads of their own, so that TLS and a hanging store never delay a client.
#![forbid(unsafe_code)]

mod buffer;
#[cfg(feature = "cloud")]
mod cloud;
mod directory;
mod limits;
mod pacing;
mod workers;

use pacing::PacedBucket;
use raftline_tiering::bucket::Bucket;
use std::sync::Arc;

pub use raftline_config::{BucketLocation, CloudLocation, CredentialSource, MissingRoot, Provider};

/// The reason why a bucket's local configuration is unusable, with the next step.
#[derive(Debug, thiserror::Error)]
#[error("cannot use the bucket {url}: {reason}")]
pub struct OpenError {
    url: String,
    reason: String,
}

/// Prepares a bucket for requests, without contacting it. Needs no Tokio runtime.
///
/// # Errors
/// Fails if the keys or the CA certificates are missing or malformed.
pub fn open(location: &BucketLocation) -> Result<Arc<dyn Bucket>, OpenError> {
    let unusable = |reason| OpenError {
        url: location.to_string(),
        reason,
    };

    match location {
        BucketLocation::Directory { root, missing } => {
            Ok(Arc::new(PacedBucket::new(directory::DirectoryBucket::new(root, *missing))))
        }
        #[cfg(feature = "cloud")]
        BucketLocation::Cloud(location) => {
            let bucket = cloud::CloudBucket::open(location).map_err(unusable)?;
            Ok(Arc::new(PacedBucket::new(bucket)))
        }
        #[cfg(not(feature = "cloud"))]
        BucketLocation::Cloud(_) => Err(unusable(
            "this program supports only directories. Build it with the Cargo feature `cloud-buckets`".to_owned(),
        )),
    }
}
