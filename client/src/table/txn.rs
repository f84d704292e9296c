//! A table's transactions: comparisons, followed atomically by one of two lists of operations.

use super::keys::{signed, unsigned};
use super::transport::{Resend, kv_stub};
use super::{KeyRange, KeyValue, LeaseId, Revision, Table, TableError, put_request};
use bytes::Bytes;
use raftline_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use raftline_proto::etcdserverpb::request_op::Request;
use raftline_proto::etcdserverpb::response_op::Response;
use raftline_proto::etcdserverpb::{
    self as wire, RangeRequest, RequestOp, TxnRequest, TxnResponse,
};

/// A transaction in one table, which [`Table::commit`] executes. It may have 128 operations, and may write each key once.
///
/// ```no_run
/// # async fn example(table: raftline_client::Table) -> Result<(), raftline_client::TableError> {
/// use raftline_client::{Compare, KeyRange, Operation, Txn};
///
/// let signup = Txn::new()
///     .when(Compare::absent("names/ann"))
///     .then(Operation::put("names/ann", "7"))
///     .then(Operation::put("users/7", "ann"))
///     .otherwise(Operation::get(KeyRange::key("names/ann")));
/// if !table.commit(signup).await?.succeeded {
///     println!("the name is taken");
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default)]
#[must_use = "a transaction does nothing until it is passed to `Table::commit`"]
pub struct Txn(TxnRequest);

impl Txn {
    /// Starts a transaction without conditions or operations.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a condition. The transaction succeeds if all its conditions hold.
    pub fn when(mut self, condition: Compare) -> Self {
        self.0.compare.push(condition.0);
        self
    }

    /// Adds an operation to run if all conditions hold.
    pub fn then(mut self, operation: Operation) -> Self {
        self.0.success.push(RequestOp {
            request: Some(operation.0),
        });
        self
    }

    /// Adds an operation to run if a condition does not hold.
    pub fn otherwise(mut self, operation: Operation) -> Self {
        self.0.failure.push(RequestOp {
            request: Some(operation.0),
        });
        self
    }
}

/// A condition on one key. A missing key has version and revisions 0, and fails every comparison of its value.
#[derive(Clone, Debug)]
pub struct Compare(wire::Compare);

/// How a key's current state must relate to the operand of a [`Compare`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    Equal,
    NotEqual,
    /// The key's state is below the operand.
    Less,
    /// The key's state is above the operand.
    Greater,
}

impl Compare {
    /// Holds if the table has the key.
    #[must_use]
    pub fn exists(key: impl AsRef<[u8]>) -> Self {
        Self::version(key, Relation::Greater, 0)
    }

    /// Holds if the table does not have the key.
    #[must_use]
    pub fn absent(key: impl AsRef<[u8]>) -> Self {
        Self::version(key, Relation::Equal, 0)
    }

    /// Compares the key's value, byte by byte.
    #[must_use]
    pub fn value(key: impl AsRef<[u8]>, relation: Relation, value: impl Into<Bytes>) -> Self {
        Self::new(
            key.as_ref(),
            relation,
            CompareTarget::Value,
            TargetUnion::Value(value.into()),
        )
    }

    /// Compares the number of writes since the key was created.
    #[must_use]
    pub fn version(key: impl AsRef<[u8]>, relation: Relation, version: u64) -> Self {
        Self::new(
            key.as_ref(),
            relation,
            CompareTarget::Version,
            TargetUnion::Version(signed(version)),
        )
    }

    /// Compares the revision that created the key.
    #[must_use]
    pub fn create_revision(key: impl AsRef<[u8]>, relation: Relation, revision: Revision) -> Self {
        Self::new(
            key.as_ref(),
            relation,
            CompareTarget::Create,
            TargetUnion::CreateRevision(revision.to_wire()),
        )
    }

    /// Compares the revision that last wrote the key.
    #[must_use]
    pub fn mod_revision(key: impl AsRef<[u8]>, relation: Relation, revision: Revision) -> Self {
        Self::new(
            key.as_ref(),
            relation,
            CompareTarget::Mod,
            TargetUnion::ModRevision(revision.to_wire()),
        )
    }

    /// Holds if the key is attached to this lease.
    #[must_use]
    pub fn lease(key: impl AsRef<[u8]>, lease: LeaseId) -> Self {
        Self::new(
            key.as_ref(),
            Relation::Equal,
            CompareTarget::Lease,
            TargetUnion::Lease(lease.0),
        )
    }

    fn new(key: &[u8], relation: Relation, target: CompareTarget, operand: TargetUnion) -> Self {
        let result = match relation {
            Relation::Equal => CompareResult::Equal,
            Relation::NotEqual => CompareResult::NotEqual,
            Relation::Less => CompareResult::Less,
            Relation::Greater => CompareResult::Greater,
        };

        Self(wire::Compare {
            result: result.into(),
            target: target.into(),
            key: Bytes::copy_from_slice(key),
            range_end: Bytes::new(),
            target_union: Some(operand),
        })
    }
}

/// One step of a transaction. It sees the writes of the steps before it.
#[derive(Clone, Debug)]
pub struct Operation(Request);

impl Operation {
    /// Reads all keys in a range. The transaction's response is limited to 2 GiB.
    #[must_use]
    pub fn get(range: KeyRange) -> Self {
        Self::read(range.into_read())
    }

    /// Creates or replaces a key.
    #[must_use]
    pub fn put(key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Self {
        Self(Request::RequestPut(put_request(
            key.as_ref(),
            value.into(),
            None,
        )))
    }

    /// Writes a key that the table deletes when the lease ends.
    #[must_use]
    pub fn put_with_lease(key: impl AsRef<[u8]>, value: impl Into<Bytes>, lease: LeaseId) -> Self {
        Self(Request::RequestPut(put_request(
            key.as_ref(),
            value.into(),
            Some(lease),
        )))
    }

    /// Deletes all keys in a range.
    #[must_use]
    pub fn delete(range: KeyRange) -> Self {
        Self(Request::RequestDeleteRange(range.into_delete()))
    }

    /// Runs another transaction as a part of this one. Its conditions see the state before the outermost transaction.
    #[must_use]
    pub fn nested(txn: Txn) -> Self {
        Self(Request::RequestTxn(txn.0))
    }

    pub(super) fn read(request: RangeRequest) -> Self {
        Self(Request::RequestRange(request))
    }
}

/// The result of an executed transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[must_use = "the transaction's conditions may have been false: check `succeeded`"]
pub struct TxnOutcome {
    /// True if all conditions held, so that the operations of [`Txn::then`] ran.
    pub succeeded: bool,
    /// The table's revision after the transaction. All its writes have this revision.
    pub revision: Revision,
    /// One result for each operation that ran, in order.
    pub results: Vec<OperationResult>,
}

/// The keys or the count that a transaction returns for each [`Operation`] of the branch that ran.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OperationResult {
    /// The keys that were read.
    Get(Vec<KeyValue>),
    Put,
    /// The number of keys that were deleted.
    Delete(u64),
    Nested(TxnOutcome),
}

impl TxnOutcome {
    fn from_wire(reply: TxnResponse, revision: Revision) -> Self {
        let results = reply
            .responses
            .into_iter()
            .filter_map(|result| result.response)
            .map(|result| match result {
                Response::ResponseRange(read) => {
                    OperationResult::Get(read.kvs.into_iter().map(KeyValue::from_wire).collect())
                }
                Response::ResponsePut(_) => OperationResult::Put,
                Response::ResponseDeleteRange(delete) => {
                    OperationResult::Delete(unsigned(delete.deleted))
                }
                Response::ResponseTxn(nested) => {
                    OperationResult::Nested(Self::from_wire(nested, revision))
                }
            });

        Self {
            succeeded: reply.succeeded,
            revision,
            results: results.collect(),
        }
    }

    /// Returns the key that the last operation read, if it was a read and found one.
    pub(super) fn into_entry(mut self) -> Option<KeyValue> {
        let OperationResult::Get(mut entries) = self.results.pop()? else {
            return None;
        };
        entries.pop()
    }
}

/// The result of [`Table::compare_and_swap`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "check for `Swap::Conflict`, which means that the key had changed and the new value was not \
    written"]
pub enum Swap {
    /// The new value was written at this revision.
    Written(Revision),
    /// Nothing was written, because the key had this other version, or did not exist.
    Conflict(Option<KeyValue>),
}

impl Table {
    /// Executes a transaction atomically. A condition that does not hold is not an error: see [`TxnOutcome::succeeded`].
    ///
    /// # Errors
    /// As [`Table::put_with_lease`], and [`TableError::Refused`] for too many operations or two writes to one key.
    pub async fn commit(&self, txn: Txn) -> Result<TxnOutcome, TableError> {
        let resend = if is_read_only(&txn.0) {
            Resend::Always
        } else {
            Resend::IfNotExecuted
        };
        self.execute("commit a transaction", resend, txn).await
    }

    /// Writes `value` only if the key's current value is `expected`. With `None`, the key must not exist.
    ///
    /// # Errors
    /// As [`Table::put`].
    pub async fn compare_and_swap(
        &self,
        key: impl AsRef<[u8]>,
        expected: Option<&[u8]>,
        value: impl Into<Bytes>,
    ) -> Result<Swap, TableError> {
        let key = key.as_ref();
        let condition = match expected {
            Some(expected) => {
                Compare::value(key, Relation::Equal, Bytes::copy_from_slice(expected))
            }
            None => Compare::absent(key),
        };
        let txn = Txn::new()
            .when(condition)
            .then(Operation::put(key, value))
            .otherwise(Operation::get(KeyRange::key(key)));

        let outcome = self
            .execute("compare and swap a key", Resend::IfNotExecuted, txn)
            .await?;
        Ok(if outcome.succeeded {
            Swap::Written(outcome.revision)
        } else {
            Swap::Conflict(outcome.into_entry())
        })
    }

    pub(super) async fn execute(
        &self,
        action: &'static str,
        resend: Resend,
        txn: Txn,
    ) -> Result<TxnOutcome, TableError> {
        let call = |session, request| async move { kv_stub(session).txn(request).await };
        let reply = self.request(action, resend, txn.0, call).await?;
        let revision = Revision::of(reply.header.as_ref());
        Ok(TxnOutcome::from_wire(reply, revision))
    }
}

fn is_read_only(txn: &TxnRequest) -> bool {
    txn.success
        .iter()
        .chain(&txn.failure)
        .all(|operation| match &operation.request {
            Some(Request::RequestRange(_)) | None => true,
            Some(Request::RequestTxn(nested)) => is_read_only(nested),
            Some(Request::RequestPut(_) | Request::RequestDeleteRange(_)) => false,
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nested_write_prevents_resending() {
        let read = Txn::new().then(Operation::get(KeyRange::all()));
        assert!(is_read_only(&read.0));
        let write = Txn::new().otherwise(Operation::delete(KeyRange::all()));
        assert!(!is_read_only(&read.otherwise(Operation::nested(write)).0));
    }
}
