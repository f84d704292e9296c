//! The client of tables: linearizable key-value stores, which brokers serve through etcd's v3 API.
//!
//! This file has the operations on single keys. `transport` sends and retries requests, and `route` chooses the broker.
//! Locks and elections are built in the client from `txn`, `watch` and `lease`, so they outlive any one broker.

mod counter;
mod election;
mod error;
mod keys;
mod lease;
mod lock;
mod redis;
mod route;
mod scan;
mod transfer;
mod transport;
mod txn;
mod watch;

pub use counter::Sequence;
pub use election::{Election, LeaderWatch, Leadership};
pub use error::TableError;
pub use keys::{KeyRange, KeyValue, LeaseId, Revision};
pub use lease::Lease;
pub use lock::Lock;
pub use redis::{RedisTable, RedisTableStatus, RegionSize, RegionStatus};
pub use scan::{Direction, Scan, ScanOptions};
pub use transfer::TableExport;
pub use txn::{Compare, Operation, OperationResult, Relation, Swap, Txn, TxnOutcome};
pub use watch::{Watch, WatchEvent};

use crate::cluster::Cluster;
use bytes::Bytes;
use keys::unsigned;
use raftline_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use raftline_proto::etcdserverpb::{
    CompactionRequest, PutRequest, RangeRequest, RangeResponse, StatusRequest,
};
use raftline_proto::ids::{NodeId, Term};
use route::Route;
use std::sync::Arc;
use transport::{Resend, kv_stub};

/// A handle to a key-value table. Cheap to clone.
///
/// Every operation is linearizable, unless it asks for [`Consistency::Serializable`]. A request is retried until
/// [`crate::ClientConfig::request_timeout`] expires, but a write that may have taken effect is never sent again: it
/// fails with [`TableError::OutcomeUnknown`]. Any method can fail with that error or with the other general errors of
/// [`TableError`], so the methods list only their own.
///
/// ```no_run
/// # async fn example(client: raftline_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use raftline_client::{KeyRange, NewTable};
///
/// client.admin().create_table(&NewTable::new("settings")).await?;
/// let table = client.table("settings");
/// let mut changes = table.watch(KeyRange::prefix("limits/")).await?;
/// let revision = table.put("limits/upload", "10MiB").await?;
/// assert_eq!(table.get("limits/upload").await?.map(|entry| entry.value), Some("10MiB".into()));
/// assert_eq!(changes.next().await?.revision(), revision);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Table {
    cluster: Arc<Cluster>,
    name: Arc<str>,
    route: Arc<Route>,
}

/// How current the result of a read must be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    /// The read sees every write that completed before it began. It needs a majority of the table's replicas.
    #[default]
    Linearizable,
    /// One replica answers without asking the others. The result may be stale, even older than an earlier read.
    Serializable,
}

/// A table's size and leader, as one broker reports them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TableStatus {
    pub revision: Revision,
    /// The broker that leads the table, if one is known.
    pub leader: Option<NodeId>,
    pub term: Term,
    /// The bytes that count against the quota.
    pub size_bytes: u64,
    pub quota_bytes: u64,
}

impl Table {
    pub(crate) fn new(cluster: Arc<Cluster>, name: String) -> Self {
        Self {
            cluster,
            name: name.into(),
            route: Arc::default(),
        }
    }

    /// Returns the table's name, which is also the name of the topic that holds its changes.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns a key's current version, or `None` if the key does not exist.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<KeyValue>, TableError> {
        self.get_with(key, Consistency::Linearizable).await
    }

    /// Reads a key as [`Table::get`] does, with a choice of consistency.
    pub async fn get_with(
        &self,
        key: impl AsRef<[u8]>,
        consistency: Consistency,
    ) -> Result<Option<KeyValue>, TableError> {
        let serializable = consistency == Consistency::Serializable;
        let mut reply = self
            .read(RangeRequest {
                serializable,
                ..KeyRange::key(key).into_read()
            })
            .await?;
        Ok(reply.kvs.pop().map(KeyValue::from_wire))
    }

    /// Returns the number of keys in a range.
    pub async fn count(&self, range: KeyRange) -> Result<u64, TableError> {
        Ok(unsigned(
            self.read(RangeRequest {
                count_only: true,
                ..range.into_read()
            })
            .await?
            .count,
        ))
    }

    /// Returns the revision of the latest write.
    pub async fn revision(&self) -> Result<Revision, TableError> {
        let request = RangeRequest {
            count_only: true,
            ..KeyRange::key([0]).into_read()
        };
        Ok(Revision::of(self.read(request).await?.header.as_ref()))
    }

    /// Creates or replaces a key, detaches it from any lease, and returns the revision of the write.
    ///
    /// # Errors
    /// [`TableError::QuotaExceeded`], or [`TableError::Refused`] if the key is empty or the request exceeds 1.5 MiB.
    pub async fn put(
        &self,
        key: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
    ) -> Result<Revision, TableError> {
        self.write(put_request(key.as_ref(), value.into(), None))
            .await
    }

    /// Writes a key that the table deletes when the lease ends.
    ///
    /// # Errors
    /// As [`Table::put`], and [`TableError::LeaseEnded`].
    pub async fn put_with_lease(
        &self,
        key: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
        lease: LeaseId,
    ) -> Result<Revision, TableError> {
        self.write(put_request(key.as_ref(), value.into(), Some(lease)))
            .await
    }

    /// Deletes a key, and returns true if it existed.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool, TableError> {
        Ok(self.delete_range(KeyRange::key(key)).await? > 0)
    }

    /// Deletes all keys in a range atomically, and returns their number.
    pub async fn delete_range(&self, range: KeyRange) -> Result<u64, TableError> {
        let call = |session, request| async move { kv_stub(session).delete_range(request).await };
        Ok(unsigned(
            self.request(
                "delete keys",
                Resend::IfNotExecuted,
                range.into_delete(),
                call,
            )
            .await?
            .deleted,
        ))
    }

    /// Discards the history before a revision. Scans and watches can no longer start before it.
    ///
    /// # Errors
    /// [`TableError::Compacted`] if that history is already gone, or [`TableError::Refused`] for a future revision.
    pub async fn compact(&self, up_to: Revision) -> Result<(), TableError> {
        let message = CompactionRequest {
            revision: up_to.to_wire(),
            physical: false,
        };
        let call = |session, request| async move { kv_stub(session).compact(request).await };
        self.request("discard history", Resend::IfNotExecuted, message, call)
            .await
            .map(drop)
    }

    /// Returns the table's size, quota, revision and leader.
    pub async fn status(&self) -> Result<TableStatus, TableError> {
        let call =
            |session, request| async move { MaintenanceClient::new(session).status(request).await };
        let reply = self
            .request("get the status", Resend::Always, StatusRequest {}, call)
            .await?;

        Ok(TableStatus {
            revision: Revision::of(reply.header.as_ref()),
            leader: u32::try_from(reply.leader)
                .ok()
                .filter(|node| *node != 0)
                .map(NodeId),
            term: Term(reply.raft_term),
            size_bytes: unsigned(reply.db_size),
            quota_bytes: unsigned(reply.db_size_quota),
        })
    }

    async fn read(&self, message: RangeRequest) -> Result<RangeResponse, TableError> {
        let call = |session, request| async move { kv_stub(session).range(request).await };
        self.request("read keys", Resend::Always, message, call)
            .await
    }

    async fn write(&self, message: PutRequest) -> Result<Revision, TableError> {
        let call = |session, request| async move { kv_stub(session).put(request).await };
        // A second put could overwrite a value that another client wrote after the first.
        Ok(Revision::of(
            self.request("write a key", Resend::IfNotExecuted, message, call)
                .await?
                .header
                .as_ref(),
        ))
    }
}

fn put_request(key: &[u8], value: Bytes, lease: Option<LeaseId>) -> PutRequest {
    let lease = lease.map_or(0, |lease| lease.0);
    PutRequest {
        key: Bytes::copy_from_slice(key),
        value,
        lease,
        ..PutRequest::default()
    }
}
