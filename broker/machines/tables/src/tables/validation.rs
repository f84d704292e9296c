//! Classifies requests, and rejects those that are invalid regardless of the table's contents.

use super::limits::{TTL_MAX, TXN_OPERATIONS_MAX, TXN_TOTAL_MAX};
use super::{Operation, TableError, is_importable};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use raftline_machines::machine::Freshness;
use raftline_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use raftline_proto::etcdserverpb::request_op::Request;
use raftline_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};

/// Returns which replicas may answer a request, and how current their state must be.
#[must_use]
pub fn freshness(request: &Operation) -> Freshness {
    let at_replica = |may_be_stale| match may_be_stale {
        true => Freshness::ReplicaLocal,
        false => Freshness::ReplicaLinearizable,
    };

    match request {
        Operation::Range(range) => at_replica(range.serializable),
        Operation::Txn(txn) if is_read_only(txn) => {
            let accepts_stale = |operation: &RequestOp| matches!(&operation.request, Some(Request::RequestRange(range)) if range.serializable);
            at_replica(operations(txn).next().is_some() && operations(txn).all(accepts_stale))
        }
        Operation::Poll(_) | Operation::Page(_) => at_replica(true),
        Operation::Usage(usage) => at_replica(!usage.linearizable),
        Operation::Txn(_)
        | Operation::Put(_)
        | Operation::DeleteRange(_)
        | Operation::Compact(_)
        | Operation::Grant(_)
        | Operation::Revoke(_)
        | Operation::KeepAlive(_)
        | Operation::TimeToLive(_)
        | Operation::Snapshot(_)
        | Operation::Import(_)
        | Operation::Leases(_) => Freshness::Local,
    }
}

/// Returns whether neither branch of a transaction can write.
#[must_use]
pub fn is_read_only(txn: &TxnRequest) -> bool {
    operations(txn).all(|operation| match &operation.request {
        Some(Request::RequestRange(_)) => true,
        Some(Request::RequestTxn(nested)) => is_read_only(nested),
        Some(Request::RequestPut(_) | Request::RequestDeleteRange(_)) | None => false,
    })
}

/// Returns whether a transaction's result can show a key's value or existence, beyond the number of deleted keys.
#[must_use]
pub fn reads_keys(txn: &TxnRequest) -> bool {
    !txn.compare.is_empty()
        || operations(txn).any(|operation| match &operation.request {
            Some(Request::RequestPut(put)) => put.prev_kv,
            Some(Request::RequestDeleteRange(delete)) => delete.prev_kv,
            Some(Request::RequestTxn(nested)) => reads_keys(nested),
            Some(Request::RequestRange(_)) | None => true,
        })
}

/// Returns whether a request can change the table or one of its leases.
#[must_use]
pub fn is_write(request: &Operation) -> bool {
    freshness(request) == Freshness::Local
        && !matches!(
            request,
            Operation::TimeToLive(_) | Operation::Leases(_) | Operation::Snapshot(_)
        )
}

/// Returns whether a request may be sent again after an unknown outcome.
#[must_use]
pub fn is_repeatable(request: &Operation) -> bool {
    !is_write(request) || matches!(request, Operation::KeepAlive(_))
}

pub(super) fn check(request: &Operation) -> Result<(), TableError> {
    match request {
        Operation::Range(range) => check_range(range),
        Operation::Put(put) => check_put(put),
        Operation::DeleteRange(delete) => check_key(&delete.key),
        Operation::Txn(txn) => {
            check_txn(txn, TXN_OPERATIONS_MAX, &mut 0)?;
            written(&txn.success).and(written(&txn.failure)).map(drop)
        }
        Operation::Grant(grant) if grant.ttl > TTL_MAX => Err(TableError::TtlTooLarge),
        Operation::Import(chunk) if !is_importable(chunk) => Err(TableError::InvalidImport),
        Operation::Compact(_)
        | Operation::Grant(_)
        | Operation::Revoke(_)
        | Operation::KeepAlive(_)
        | Operation::TimeToLive(_)
        | Operation::Leases(_)
        | Operation::Poll(_)
        | Operation::Page(_)
        | Operation::Snapshot(_)
        | Operation::Import(_)
        | Operation::Usage(_) => Ok(()),
    }
}

fn operations(txn: &TxnRequest) -> impl Iterator<Item = &RequestOp> {
    txn.success.iter().chain(&txn.failure)
}

const fn check_key(key: &[u8]) -> Result<(), TableError> {
    if key.is_empty() {
        Err(TableError::EmptyKey)
    } else {
        Ok(())
    }
}

fn check_range(range: &RangeRequest) -> Result<(), TableError> {
    check_key(&range.key)?;
    let is_known = SortOrder::try_from(range.sort_order).is_ok()
        && SortTarget::try_from(range.sort_target).is_ok();
    is_known.then_some(()).ok_or(TableError::InvalidSort)
}

fn check_put(put: &PutRequest) -> Result<(), TableError> {
    check_key(&put.key)?;
    if put.ignore_value && !put.value.is_empty() {
        return Err(TableError::ValueProvided);
    }
    if put.ignore_lease && put.lease != 0 {
        Err(TableError::LeaseProvided)
    } else {
        Ok(())
    }
}

/// Checks a transaction that may have `allowed` operations per branch. `total` counts all operations so far.
fn check_txn(txn: &TxnRequest, allowed: usize, total: &mut usize) -> Result<(), TableError> {
    let longest = txn
        .compare
        .len()
        .max(txn.success.len())
        .max(txn.failure.len());

    *total += txn.compare.len() + txn.success.len() + txn.failure.len();
    if longest > allowed || *total > TXN_TOTAL_MAX {
        return Err(TableError::TooManyOperations);
    }

    txn.compare
        .iter()
        .try_for_each(|compare| check_key(&compare.key))?;
    operations(txn).try_for_each(|operation| match &operation.request {
        Some(Request::RequestRange(range)) => check_range(range),
        Some(Request::RequestPut(put)) => check_put(put),
        Some(Request::RequestDeleteRange(delete)) => check_key(&delete.key),
        Some(Request::RequestTxn(nested)) => check_txn(nested, allowed - longest, total),
        None => Err(TableError::KeyNotFound),
    })
}

/// The keys that a branch of a transaction may write.
#[derive(Default)]
struct WriteSet<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Vec<&'a DeleteRangeRequest>,
}

impl<'a> WriteSet<'a> {
    fn put(&mut self, key: &'a [u8]) -> Result<(), TableError> {
        // As in etcd, a deletion that has no upper bound is not checked.
        let is_deleted = self.deletes.iter().any(|delete| match &*delete.range_end {
            [] => key == &*delete.key,
            end => (&*delete.key..end).contains(&key),
        });
        if is_deleted || !self.puts.insert(key) {
            Err(TableError::DuplicateKey)
        } else {
            Ok(())
        }
    }
}

/// Collects the writes of a branch. Fails if it puts a key twice, or puts a key that it also deletes.
fn written(branch: &[RequestOp]) -> Result<WriteSet<'_>, TableError> {
    let mut set = WriteSet::default();
    let mut puts = Vec::new();
    let mut nested = Vec::new();
    for request in branch
        .iter()
        .filter_map(|operation| operation.request.as_ref())
    {
        match request {
            Request::RequestRange(_) => {}
            Request::RequestPut(put) => puts.push(&*put.key),
            Request::RequestDeleteRange(delete) => set.deletes.push(delete),
            Request::RequestTxn(txn) => nested.push(txn),
        }
    }

    for txn in nested {
        // Only one of the two branches runs, so both may put the same key.
        let success = written(&txn.success)?;
        let failure = written(&txn.failure)?;
        success
            .puts
            .union(&failure.puts)
            .try_for_each(|key| set.put(key))?;
        set.deletes
            .extend(success.deletes.into_iter().chain(failure.deletes));
    }

    puts.into_iter().try_for_each(|key| set.put(key))?;
    Ok(set)
}
