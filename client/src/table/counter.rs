//! Counters, which are keys with a decimal value, and the id sequences that are built on them.

use super::transport::Resend;
use super::{Compare, KeyRange, Operation, Relation, Revision, Table, TableError, Txn};
use crate::clock;
use crate::cluster::{Backoff, time_left};
use bytes::Bytes;
use std::ops::RangeInclusive;

/// A source of ids that are unique among all users of its key. Ids start at 1.
///
/// It reserves a block of ids with one write, and hands them out from memory. One sequence returns increasing ids, but
/// the ids of several sequences interleave. The unused ids of a dropped sequence are never returned.
#[derive(Debug)]
pub struct Sequence {
    table: Table,
    key: Bytes,
    block_size: u32,
    reserved: Option<RangeInclusive<u64>>,
}

impl Sequence {
    /// Returns the next id.
    ///
    /// # Errors
    /// As [`Table::increment`]. It is safe to call this again after any error; at worst, a block of ids is skipped.
    pub async fn next(&mut self) -> Result<u64, TableError> {
        loop {
            if let Some(id) = self.reserved.as_mut().and_then(Iterator::next) {
                return Ok(id);
            }

            let size = i64::from(self.block_size);
            let last = self.table.increment(&self.key, size).await?;
            if last < size {
                return Err(self.table.invalid_counter(
                    &self.key,
                    "the key's value is negative, so it cannot be used to generate ids. Use another key, \
                     or set this one to the highest id in use",
                ));
            }

            self.reserved = Some((last - size + 1).unsigned_abs()..=last.unsigned_abs());
        }
    }
}

impl Table {
    /// Atomically adds `delta` to a key's value, which is a decimal integer as text, and returns the sum. A missing key
    /// counts as 0. The key keeps its lease.
    ///
    /// # Errors
    /// [`TableError::InvalidCounter`] if the value or the sum is not a 64-bit integer. [`TableError::TimedOut`] if other
    /// clients keep changing the key. After [`TableError::OutcomeUnknown`], repeating the call may count twice.
    pub async fn increment(&self, key: impl AsRef<[u8]>, delta: i64) -> Result<i64, TableError> {
        let key = key.as_ref();
        let action = "increment a counter";
        let waited = self.cluster.config.request_timeout;
        let deadline = clock::monotonic() + waited;

        let mut backoff = Backoff::new(&self.cluster.config);
        loop {
            let (number, revision, lease) = match self.get(key).await? {
                Some(entry) => {
                    let number = std::str::from_utf8(&entry.value)
                        .ok()
                        .and_then(|text| text.parse::<i64>().ok());
                    let invalid = || {
                        self.invalid_counter(key, "the key's value is not a decimal 64-bit integer")
                    };
                    (number.ok_or_else(invalid)?, entry.mod_revision, entry.lease)
                }
                None => (0, Revision(0), None),
            };

            let overflow = || self.invalid_counter(key, "the sum does not fit in a 64-bit integer");
            let sum = number.checked_add(delta).ok_or_else(overflow)?;
            let put = match lease {
                Some(lease) => Operation::put_with_lease(key, sum.to_string(), lease),
                None => Operation::put(key, sum.to_string()),
            };
            let txn = Txn::new()
                .when(Compare::mod_revision(key, Relation::Equal, revision))
                .then(put);
            if self
                .execute(action, Resend::IfNotExecuted, txn)
                .await?
                .succeeded
            {
                return Ok(sum);
            }

            let Some(left) = time_left(deadline) else {
                let last_failure = super::error::CONTENDED.to_owned();
                return Err(TableError::TimedOut {
                    table: self.name.to_string(),
                    action,
                    waited,
                    last_failure,
                });
            };
            tokio::time::sleep(backoff.next_delay().min(left)).await;
        }
    }

    /// Returns a source of unique ids that reserves `block_size` ids at a time (at least one) by incrementing `key`.
    #[must_use]
    pub fn sequence(&self, key: impl AsRef<[u8]>, block_size: u32) -> Sequence {
        Sequence {
            table: self.clone(),
            key: KeyRange::key(key).key,
            block_size: block_size.max(1),
            reserved: None,
        }
    }

    fn invalid_counter(&self, key: &[u8], reason: &str) -> TableError {
        let key = key.escape_ascii().to_string();
        TableError::InvalidCounter {
            table: self.name.to_string(),
            key,
            reason: reason.to_owned(),
        }
    }
}
