//! Reads from the bucket, with retries.

use crate::support::failure::{Code, failure};
use bytes::Bytes;
use raftline_proto::manifest::Chunk;
use raftline_tiering::bucket::{Bucket, BucketError};
use raftline_tiering::folder::{ChunkSource, Folder};
use std::sync::Arc;
use std::time::Duration;

/// A bucket whose failed reads are repeated.
pub(super) struct Source(pub Arc<dyn Bucket>);

impl ChunkSource for Source {
    async fn chunk(&self, folder: Folder, chunk: Chunk) -> Result<Bytes, BucketError> {
        let mut attempts = Attempts::default();
        loop {
            match self.0.chunk(folder, chunk).await {
                Ok(bytes) => return Ok(bytes),
                Err(error) => attempts.pause_after(error).await?,
            }
        }
    }
}

/// The number of times that one read has failed.
#[derive(Default)]
struct Attempts(u32);

impl Attempts {
    /// Waits before the next attempt, or returns the error if it is final.
    async fn pause_after(&mut self, error: BucketError) -> Result<(), BucketError> {
        let retries_max = match error {
            BucketError::Unavailable(_) => OUTAGE_RETRIES_MAX,
            BucketError::Corrupt { .. } => CORRUPTION_RETRIES_MAX,
            BucketError::Missing { .. }
            | BucketError::NewerFormat { .. }
            | BucketError::Misconfigured(_) => 0,
        };
        if self.0 >= retries_max {
            return Err(error);
        }

        tokio::time::sleep(FIRST_PAUSE * 2_u32.pow(self.0)).await;
        self.0 += 1;
        Ok(())
    }
}

/// Repeats a read while its failure may pass.
pub(super) async fn retried<T, F: Future<Output = Result<T, BucketError>>>(
    read: impl Fn() -> F,
) -> Result<T, BucketError> {
    let mut attempts = Attempts::default();
    loop {
        match read().await {
            Ok(value) => return Ok(value),
            Err(error) => attempts.pause_after(error).await?,
        }
    }
}

/// Words an error for an operator who may have no running cluster.
pub(super) fn bucket_failure(error: BucketError) -> anyhow::Error {
    match error {
        BucketError::Missing { key } => failure!(
            Code::CorruptData,
            "the object {key} is missing. {OTHER_BACKUP}"
        ),
        BucketError::Corrupt { key } => failure!(
            Code::CorruptData,
            "the object {key} is corrupt. {OTHER_BACKUP}"
        ),
        BucketError::NewerFormat { .. } => failure!(Code::InvalidInput, "{error}"),
        BucketError::Misconfigured(cause) => failure!(Code::InvalidArgument, "{cause}"),
        BucketError::Unavailable(cause) => failure!(Code::Unreachable, "{cause}"),
    }
}

/// The next step if a backup is damaged.
pub(super) const OTHER_BACKUP: &str = "Choose another backup with --at or --backup, or put the object back from the store's own versions";

/// The pause before the first retry. Each later pause is twice as long.
const FIRST_PAUSE: Duration = Duration::from_millis(100);

/// The retries during an outage, whose pauses add up to 25 s.
const OUTAGE_RETRIES_MAX: u32 = 8;

/// The retries after a checksum mismatch, which the transfer may have caused.
const CORRUPTION_RETRIES_MAX: u32 = 2;
