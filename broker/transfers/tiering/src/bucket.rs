//! The interface to an object store.

use bytes::Bytes;
use raftline_proto::time::Timestamp;
use std::ops::Range;
use std::pin::Pin;

/// An object store. Keys are relative to the configured prefix. Every request ends within a timeout, but one that has
/// failed may still take effect later. Returned bytes may be wrong, so callers verify them.
pub trait Bucket: Send + Sync {
    /// Durably creates an object from consecutive parts.
    fn put<'a>(&'a self, key: &'a str, parts: Vec<Bytes>) -> BucketFuture<'a, ()>;

    /// Reads a range that lies within an object. Never holds more bytes than the range has.
    fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> BucketFuture<'a, Bytes>;

    /// Lists the direct children of a folder, whose key has no trailing slash. The empty key is the prefix itself.
    fn list<'a>(&'a self, folder: &'a str) -> BucketFuture<'a, Listing>;

    /// Deletes an object. A missing object is no error.
    fn delete<'a>(&'a self, key: &'a str) -> BucketFuture<'a, ()>;
}

/// The outcome of a request to a [`Bucket`].
pub type BucketFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, BucketError>> + Send + 'a>>;

/// The children of a folder, by the last part of their keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    pub folders: Vec<String>,
    pub objects: Vec<ListedObject>,
}

/// An object in a [`Listing`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedObject {
    pub name: String,
    pub bytes: u64,
    pub modified_at: Timestamp,
}

/// The reason why the bucket did not store or return an object.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BucketError {
    #[error("the object {key} is missing from the bucket: run `raftline bucket verify`")]
    Missing { key: String },
    #[error("the object {key} is corrupt: run `raftline bucket verify`")]
    Corrupt { key: String },
    #[error("the object {key} has a newer format: upgrade Raftline")]
    NewerFormat { key: String },
    /// The credentials, the permissions or the bucket's name are wrong. The text has the cause and the next step.
    #[error("{0}")]
    Misconfigured(String),
    /// A failure that may pass. The text has the cause.
    #[error("{0}")]
    Unavailable(String),
}

impl BucketError {
    /// Returns whether the object is corrupt, if it is either corrupt or missing.
    ///
    /// # Errors
    /// Returns any other error, which says nothing about the object's contents.
    pub fn is_corruption(self) -> Result<bool, Self> {
        match self {
            Self::Missing { .. } => Ok(false),
            Self::Corrupt { .. } => Ok(true),
            Self::NewerFormat { .. } | Self::Misconfigured(_) | Self::Unavailable(_) => Err(self),
        }
    }
}
