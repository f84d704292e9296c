//! Changes that are applied together.

use crate::error::{Error, check_key, check_value};
use crate::limits::{BATCH_BYTES_MAX, PAIR_OVERHEAD_BYTES};
use crate::messages::Change;
use bytes::Bytes;

/// Puts and deletes that [`RangeStore::write`](crate::RangeStore::write) applies atomically, in their order.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    pub(crate) changes: Vec<Change>,
}

impl Batch {
    /// Returns an empty batch.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a write of a key.
    #[must_use]
    pub fn put(mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        self.changes.push(Change {
            key: Bytes::copy_from_slice(key.as_ref()),
            value: Some(Bytes::copy_from_slice(value.as_ref())),
        });
        self
    }

    /// Adds a deletion of a key.
    #[must_use]
    pub fn delete(mut self, key: impl AsRef<[u8]>) -> Self {
        self.changes.push(Change {
            key: Bytes::copy_from_slice(key.as_ref()),
            value: None,
        });
        self
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        let mut bytes = 0;
        for change in &self.changes {
            check_key(&change.key)?;
            check_value(change.value.as_deref().unwrap_or_default())?;
            bytes += change.bytes() + PAIR_OVERHEAD_BYTES;
        }

        if bytes > BATCH_BYTES_MAX {
            return Err(Error::BatchTooLarge(bytes));
        }

        Ok(())
    }
}
