//! Distributed locks, with the key layout of etcd's clients.
//!
//! Each contender writes the key `NAME/LEASE_ID` under a lease of its own. The key with the lowest create revision
//! holds the lock, and each waiter watches the key before its own. Revoking the lease therefore both releases the lock and
//! leaves the queue, and it also stops a delayed request from writing the key afterwards.

use super::lease::Expiry;
use super::transport::Resend;
use super::{
    Compare, KeyRange, KeyValue, Lease, Operation, Relation, Revision, Table, TableError, Txn,
    WatchEvent,
};
use bytes::Bytes;
use futures_util::FutureExt as _;
use raftline_proto::etcdserverpb::RangeRequest;
use raftline_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use std::time::Duration;

const TAKE_LOCK: &str = "acquire a lock";

/// A held lock. It excludes the locks of the same name that `etcdctl lock` and etcd's clients take.
///
/// No lock can stop a holder that was paused past its lease from acting when it resumes. Protect writes to the same
/// table with [`Lock::fence`], and pass [`Lock::token`] to other systems.
///
/// Dropping the value releases the lock in the background. Prefer [`Lock::release`] if the program is about to exit.
#[derive(Debug)]
#[must_use = "dropping a lock releases it"]
pub struct Lock {
    pub(super) table: Table,
    name: String,
    key: String,
    token: Revision,
    lease: Lease,
}

impl Table {
    /// Waits until this caller holds the lock `name`. Waiters get the lock in the order of their arrival, and cancelling
    /// the call leaves the queue. If the holder dies, the lock is released after `ttl` (see [`Table::lease`]).
    ///
    /// The lock is not reentrant. It uses all keys that start with `name` and a slash, so no other lock or data may
    /// have such a key.
    ///
    /// # Errors
    /// [`TableError::LockLost`] if the caller's lease ends, or its key is deleted, while it waits.
    pub async fn lock(&self, name: &str, ttl: Duration) -> Result<Lock, TableError> {
        self.acquire(TAKE_LOCK, name, Bytes::new(), ttl).await
    }

    /// Takes the lock `name` if it has no holder, and otherwise returns `None`.
    ///
    /// # Errors
    /// As [`Table::lock`].
    pub async fn try_lock(&self, name: &str, ttl: Duration) -> Result<Option<Lock>, TableError> {
        self.lock_until(name, ttl, std::future::ready(())).await
    }

    /// Waits for the lock as [`Table::lock`] does, until `give_up` completes. It then leaves the queue before it returns
    /// `None`. A free lock is taken even if `give_up` is already complete.
    ///
    /// # Errors
    /// As [`Table::lock`].
    pub async fn lock_until(
        &self,
        name: &str,
        ttl: Duration,
        give_up: impl Future<Output = ()>,
    ) -> Result<Option<Lock>, TableError> {
        self.lock_as(name, "", ttl, give_up).await
    }

    /// Waits for the lock as [`Table::lock_until`] does, and stores `holder` as the value of the caller's key.
    /// `raftline lock --list` and the console show that text.
    ///
    /// # Errors
    /// As [`Table::lock`].
    pub async fn lock_as(
        &self,
        name: &str,
        holder: &str,
        ttl: Duration,
        give_up: impl Future<Output = ()>,
    ) -> Result<Option<Lock>, TableError> {
        let value = Bytes::copy_from_slice(holder.as_bytes());
        let contender = self.enqueue(TAKE_LOCK, name, value, ttl).await?;
        if contender.predecessor().await?.is_none() {
            return Ok(Some(contender));
        }

        let turn = tokio::select! {
            biased;
            () = give_up => None,
            result = contender.wait_for_turn() => Some(result),
        };
        match turn {
            Some(result) => result.map(|()| Some(contender)),
            None => contender.release().await.map(|()| None),
        }
    }

    /// Joins the queue of `name` with a key that holds `value`, and waits until that key is the first. `action`
    /// describes the request in errors.
    pub(super) async fn acquire(
        &self,
        action: &'static str,
        name: &str,
        value: Bytes,
        ttl: Duration,
    ) -> Result<Lock, TableError> {
        let contender = self.enqueue(action, name, value, ttl).await?;
        contender.wait_for_turn().await?;
        Ok(contender)
    }

    /// Writes a contender's key. The returned lock is not held yet.
    async fn enqueue(
        &self,
        action: &'static str,
        name: &str,
        value: Bytes,
        ttl: Duration,
    ) -> Result<Lock, TableError> {
        let lease = Box::pin(self.lease(ttl)).await?;
        let key = format!("{name}/{}", lease.id());
        let txn = Txn::new()
            .when(Compare::absent(&key))
            .then(Operation::put_with_lease(&key, value, lease.id()))
            .otherwise(Operation::get(KeyRange::key(&key)));

        // A second attempt finds the key that the first one wrote.
        let outcome = match self.execute(action, Resend::Always, txn).await {
            Err(TableError::LeaseEnded { table }) => {
                return Err(TableError::LockLost {
                    table,
                    name: name.to_owned(),
                });
            }
            result => result?,
        };
        let written = outcome.revision;
        let token = outcome
            .into_entry()
            .map_or(written, |entry| entry.create_revision);

        tokio::spawn(
            self.clone()
                .end_lease_on_delete(key.clone(), token, lease.expiry.clone())
                .boxed(),
        );

        Ok(Lock {
            table: self.clone(),
            name: name.to_owned(),
            key,
            token,
            lease,
        })
    }

    /// Marks a contender's lease as lost once its key is deleted or can no longer be watched.
    async fn end_lease_on_delete(self, key: String, token: Revision, expiry: Expiry) {
        tokio::select! {
            () = expiry.clone().reached() => {}
            _ = self.wait_for_delete(key.as_bytes(), token, token) => expiry.end(),
        }
    }

    /// Waits until the key that was created at revision `created`, and still existed at revision `seen`, is deleted.
    async fn wait_for_delete(
        &self,
        key: &[u8],
        created: Revision,
        mut seen: Revision,
    ) -> Result<(), TableError> {
        loop {
            let mut watch = self.watch_from(KeyRange::key(key), seen.next());
            loop {
                match watch.next().await {
                    Ok(WatchEvent::Put(_)) => {}
                    Ok(WatchEvent::Delete { .. }) => return Ok(()),
                    Err(TableError::Compacted { .. }) => break,
                    Err(error) => return Err(error),
                }
            }

            let check = Txn::new().when(Compare::create_revision(key, Relation::Equal, created));
            match self.commit(check).await {
                Ok(outcome) if outcome.succeeded => seen = outcome.revision,
                Ok(_) => return Ok(()),
                Err(TableError::TimedOut { .. }) => {}
                Err(error) => return Err(error),
            }
        }
    }
}

impl Lock {
    /// Returns the fencing token, which is greater than that of every earlier holder. Another system can reject a former
    /// holder by remembering the highest token that it has seen.
    #[must_use]
    pub fn token(&self) -> Revision {
        self.token
    }

    /// Returns a condition that holds only while this lock is held, for transactions in the lock's table.
    #[must_use]
    pub fn fence(&self) -> Compare {
        Compare::create_revision(&self.key, Relation::Equal, self.token)
    }

    /// Returns the holder's key in the table. Its create revision is the fencing token.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the lock's lease. Keys that are attached to it are deleted when the lock is released or lost.
    #[must_use]
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Completes when the lock can no longer be relied on, because its lease is lost (see [`Lease::lost`]) or its key was
    /// deleted. Stop the protected work then.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<> {
        self.lease.lost()
    }

    /// Gives up the lock, and waits until the next waiter can take it. Succeeds if the lock was already lost.
    ///
    /// # Errors
    /// As [`Lease::revoke`].
    pub async fn release(self) -> Result<(), TableError> {
        self.lease.revoke().await
    }

    pub(super) fn lost_error(&self) -> TableError {
        TableError::LockLost {
            table: self.table.name.to_string(),
            name: self.name.clone(),
        }
    }

    async fn wait_for_turn(&self) -> Result<(), TableError> {
        let wait = Box::pin(async {
            // A predecessor may have been only a waiter that gave up, so look again after each one.
            while let Some((entry, seen)) = self.predecessor().await? {
                self.table
                    .wait_for_delete(&entry.key, entry.create_revision, seen)
                    .await?;
            }
            Ok(())
        });

        tokio::select! {
            biased;
            () = self.lost() => Err(self.lost_error()),
            result = wait => result,
        }
    }

    /// Returns the contender just before this one, and the revision of the read. `None` means that this one holds the lock.
    /// The same transaction checks this contender's own key, because its lease may have ended while it waited.
    async fn predecessor(&self) -> Result<Option<(KeyValue, Revision)>, TableError> {
        let earlier = RangeRequest {
            max_create_revision: self.token.to_wire() - 1,
            keys_only: true,
            ..queue_end(&self.name, SortOrder::Descend)
        };
        let txn = Txn::new().when(self.fence()).then(Operation::read(earlier));
        let outcome = self
            .table
            .execute(
                "read the waiting list of a lock or election",
                Resend::Always,
                txn,
            )
            .await?;

        if !outcome.succeeded || self.lease.is_lost() {
            return Err(self.lost_error());
        }

        let seen = outcome.revision;
        Ok(outcome.into_entry().map(|entry| (entry, seen)))
    }
}

/// Returns the keys of all contenders for a lock or election.
pub(super) fn queue(name: &str) -> KeyRange {
    KeyRange::prefix(format!("{name}/"))
}

/// Returns a read of the oldest contender, or of the newest if the order is descending.
pub(super) fn queue_end(name: &str, order: SortOrder) -> RangeRequest {
    RangeRequest {
        sort_target: SortTarget::Create.into(),
        sort_order: order.into(),
        limit: 1,
        ..queue(name).into_read()
    }
}
