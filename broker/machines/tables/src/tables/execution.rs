//! Runs one range, put, delete or transaction against the store. All changes of a request share one revision.

use super::deletions::{DeletionId, DeletionScope};
use super::entry::{Entry, Stamps};
use super::limits::{BULK_DELETION_BYTES, CHANGE_BYTES_MAX, MESSAGE_BYTES_MAX, RESPONSE_BYTES_MAX};
use super::pages::PagedAnswers;
use super::pieces::{self, EntryRole};
use super::ranges::{self, KeyRange, ResponseSize};
use super::record::{Summary, TableRecord, Update};
use super::store::TableStore;
use super::{Operation, Outcome, TableAnswer, TableError};
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::cmp::Ordering;
use raftline_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use raftline_proto::etcdserverpb::request_op::Request;
use raftline_proto::etcdserverpb::response_op::Response;
use raftline_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest,
    RangeResponse, ResponseHeader, ResponseOp, TxnRequest, TxnResponse,
};
use raftline_proto::time::Now;

/// A request in progress. If it fails or needs more memory, the caller must undo its changes.
pub(super) struct Execution<'a> {
    store: &'a mut TableStore,
    /// The table's counters before the request.
    before: Summary,
    /// The records of the changes so far.
    pub records: Vec<TableRecord>,
    /// The cost of those records.
    pub bytes: u64,
    /// The size of the logged keys and values that came from the store instead of the request.
    pub unsent_bytes: usize,
    /// The size of the keys that were deleted in bulk.
    pub bulk_key_bytes: u64,
    /// The cost of the records above which keys are deleted in bulk.
    pub bulk_threshold: u64,
    size: ResponseSize,
}

/// Returns a response header with only the revision. The API fills in the other fields.
pub(super) fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader {
        revision,
        ..ResponseHeader::default()
    })
}

impl<'a> Execution<'a> {
    /// Starts a request at the committed summary if it only reads, and otherwise at the latest planned one.
    pub const fn new(
        store: &'a mut TableStore,
        before: Summary,
        reserved_bytes: Option<u64>,
    ) -> Self {
        Self {
            store,
            before,
            records: Vec::new(),
            bytes: 0,
            size: ResponseSize::new(reserved_bytes),
            unsent_bytes: 0,
            bulk_key_bytes: 0,
            bulk_threshold: BULK_DELETION_BYTES,
        }
    }

    /// Runs a request that concerns keys only.
    pub fn run(&mut self, request: &Operation) -> TableAnswer {
        let outcome = self.evaluate(request)?;
        Ok(self
            .size
            .needed_bytes()
            .map_or(outcome, Outcome::NeededBytes))
    }

    /// Runs a request that concerns keys only, and keeps its answer in `pages`.
    pub fn run_paged(
        &mut self,
        request: &Operation,
        now: Now,
        pages: &mut PagedAnswers,
    ) -> TableAnswer {
        // A transaction could otherwise list the whole table a thousand times.
        let mut bytes_max = self.store.bytes() + self.store.history_bytes() + RESPONSE_BYTES_MAX;
        if !matches!(request, Operation::Range(_)) {
            // A write whose response cannot be sent must have no effect.
            bytes_max = bytes_max.min(MESSAGE_BYTES_MAX);
        }

        self.size = ResponseSize::paged(bytes_max);
        let outcome = self.evaluate(request)?;
        let pieces = pieces::assemble(outcome, self.size.lists.take().unwrap_or_default());
        pages
            .open(now, pieces, self.revision(), self.store)
            .map(Outcome::Paged)
    }

    fn evaluate(&mut self, request: &Operation) -> TableAnswer {
        match request {
            Operation::Range(range) => {
                self.check_revision(range.revision.max(0))?;
                self.range(range).map(Outcome::Range)
            }
            Operation::Put(put) => self
                .check_put(put)
                .and_then(|()| self.put(put))
                .map(Outcome::Put),
            Operation::DeleteRange(delete) => self.delete_range(delete).map(Outcome::DeleteRange),
            Operation::Txn(txn) => {
                self.store.work.begin(self.store.bytes());
                let mut choices = Vec::new();
                self.choose(txn, &mut choices)?;
                let response = self.txn(txn, &mut choices.into_iter())?;
                Ok(Outcome::Txn(TxnResponse {
                    header: header(self.revision()),
                    ..response
                }))
            }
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
            | Operation::Usage(_) => unreachable!("the request does not concern keys"),
        }
    }

    /// Returns the table's revision, including this request's changes so far.
    pub fn revision(&self) -> i64 {
        self.before.revision + i64::from(!self.records.is_empty())
    }

    /// Deletes the keys in `scope`, and returns their number.
    pub fn delete(&mut self, scope: DeletionScope) -> Result<usize, TableError> {
        let revision = self.before.revision + 1;
        let cost: u64 = self.store.keys_in(&scope).map(Entry::key_cost).sum();
        let is_bulk = cost > 0 && self.bytes + cost > self.bulk_threshold;

        let tombstones = self.store.tombstones(&scope, revision);
        let count = tombstones.len();
        let key_bytes: usize = tombstones.iter().map(|entry| entry.key().len()).sum();
        self.unsent_bytes += key_bytes;

        if is_bulk {
            let id = DeletionId {
                revision,
                index: self.records.len(),
            };
            self.bulk_key_bytes += key_bytes as u64;
            self.store.delete_in_bulk(id, tombstones);
            self.records
                .push(TableRecord(Update::Deletion(id, Some(Box::new(scope)))));
        } else {
            for tombstone in tombstones {
                self.change(tombstone)?;
            }
        }

        Ok(count)
    }

    fn change(&mut self, entry: Entry) -> Result<(), TableError> {
        self.bytes += entry.cost();
        if self.bytes > CHANGE_BYTES_MAX {
            return Err(TableError::ChangeTooLarge);
        }
        self.records.push(TableRecord(Update::Key(entry.clone())));
        self.store.change(entry);
        Ok(())
    }

    const fn check_revision(&self, revision: i64) -> Result<(), TableError> {
        let is_forgotten = revision > 0 && revision < self.store.history_from() - 1;
        if revision > self.before.revision {
            Err(TableError::FutureRevision)
        } else if revision != 0 && (revision < self.before.compacted || is_forgotten) {
            Err(TableError::Compacted)
        } else {
            Ok(())
        }
    }

    fn range(&mut self, request: &RangeRequest) -> Result<RangeResponse, TableError> {
        let revision = if request.revision > 0 {
            request.revision
        } else {
            self.revision()
        };
        let response = ranges::read(self.store, request, revision, &mut self.size)?;
        Ok(RangeResponse {
            header: header(self.revision()),
            ..response
        })
    }

    fn check_put(&self, put: &PutRequest) -> Result<(), TableError> {
        if put.lease != 0 && !self.store.leases().contains_key(&put.lease) {
            return Err(TableError::LeaseNotFound);
        }
        let needs_key = put.ignore_value || put.ignore_lease;
        if needs_key && self.store.get(&put.key).is_none() {
            Err(TableError::KeyNotFound)
        } else {
            Ok(())
        }
    }

    fn put(&mut self, put: &PutRequest) -> Result<PutResponse, TableError> {
        let old = self.store.get(&put.key);
        let revision = self.before.revision + 1;
        if old.is_none() && (put.ignore_value || put.ignore_lease) {
            return Err(TableError::KeyNotFound);
        }

        let before = old.map_or(
            Stamps {
                created: revision,
                ..Stamps::default()
            },
            Entry::stamps,
        );
        let lease = if put.ignore_lease {
            before.lease
        } else {
            put.lease
        };

        let value = old
            .filter(|_| put.ignore_value)
            .map_or(&*put.value, Entry::value);
        self.unsent_bytes += value.len() - put.value.len();
        let entry = Entry::new(
            &put.key,
            value,
            Stamps {
                revision,
                version: before.version + 1,
                lease,
                ..before
            },
        );

        self.size.begin_operation();
        let prev_kv = old
            .filter(|_| put.prev_kv)
            .map(|old| self.size.take(old, EntryRole::Replaced))
            .transpose()?
            .flatten();
        self.change(entry)?;

        Ok(PutResponse {
            header: header(revision),
            prev_kv,
        })
    }

    fn delete_range(
        &mut self,
        delete: &DeleteRangeRequest,
    ) -> Result<DeleteRangeResponse, TableError> {
        let scope = DeletionScope::Range {
            key: delete.key.to_vec(),
            end: delete.range_end.to_vec(),
        };

        self.size.begin_operation();
        let mut prev_kvs = Vec::new();
        if delete.prev_kv {
            for entry in self.store.keys_in(&scope) {
                prev_kvs.extend(self.size.take(entry, EntryRole::Deleted)?);
            }
        }

        let deleted = i64::try_from(self.delete(scope)?).unwrap_or(i64::MAX);
        Ok(DeleteRangeResponse {
            header: header(self.revision()),
            deleted,
            prev_kvs,
        })
    }

    /// Decides the branch of a transaction and of each nested one, and checks their operations. As in etcd, all of that
    /// sees the state before the transaction.
    fn choose(&self, txn: &TxnRequest, choices: &mut Vec<bool>) -> Result<(), TableError> {
        let mut succeeded = true;
        for compare in &txn.compare {
            self.store.work.spend(1)?;
            succeeded = succeeded && self.holds(compare);
        }

        choices.push(succeeded);
        branch(txn, succeeded).try_for_each(|request| match request {
            Request::RequestRange(range) => self.check_revision(range.revision),
            Request::RequestPut(put) => self.check_put(put),
            Request::RequestDeleteRange(_) => Ok(()),
            Request::RequestTxn(nested) => self.choose(nested, choices),
        })
    }

    fn txn(
        &mut self,
        txn: &TxnRequest,
        choices: &mut alloc::vec::IntoIter<bool>,
    ) -> Result<TxnResponse, TableError> {
        let succeeded = choices
            .next()
            .expect("every transaction on the path has a choice");
        let run = |request: &Request| {
            self.store.work.spend(1)?;
            let response = match request {
                Request::RequestRange(range) => Response::ResponseRange(self.range(range)?),
                Request::RequestPut(put) => Response::ResponsePut(self.put(put)?),
                Request::RequestDeleteRange(delete) => {
                    Response::ResponseDeleteRange(self.delete_range(delete)?)
                }
                Request::RequestTxn(nested) => Response::ResponseTxn(self.txn(nested, choices)?),
            };
            Ok(ResponseOp {
                response: Some(response),
            })
        };

        let responses = branch(txn, succeeded)
            .map(run)
            .collect::<Result<_, TableError>>()?;
        Ok(TxnResponse {
            header: header(0),
            succeeded,
            responses,
        })
    }

    fn holds(&self, compare: &Compare) -> bool {
        let range = KeyRange {
            key: &compare.key,
            end: &compare.range_end,
        };
        let mut entries = self.store.entries(range, self.before.revision).peekable();
        if entries.peek().is_none() {
            return compare.target != CompareTarget::Value as i32
                && satisfies(compare, Stamps::default(), &[]);
        }

        let operand_bytes = if let Some(TargetUnion::Value(wanted)) = &compare.target_union {
            wanted.len()
        } else {
            0
        };
        entries.all(|entry| {
            self.store.work.add(1);
            self.store
                .work
                .add_bytes(operand_bytes.min(entry.value().len()));
            satisfies(compare, entry.stamps(), entry.value())
        })
    }
}

fn branch(txn: &TxnRequest, succeeded: bool) -> impl Iterator<Item = &Request> {
    let operations = if succeeded {
        &txn.success
    } else {
        &txn.failure
    };
    operations
        .iter()
        .filter_map(|operation| operation.request.as_ref())
}

/// Evaluates a comparison for one key. An operand of the wrong type counts as zero or empty, as in etcd.
fn satisfies(compare: &Compare, stamps: Stamps, value: &[u8]) -> bool {
    let ordering = match (
        CompareTarget::try_from(compare.target),
        &compare.target_union,
    ) {
        (Ok(CompareTarget::Value), Some(TargetUnion::Value(wanted))) => value.cmp(wanted),
        (Ok(CompareTarget::Value), _) => value.cmp(&[]),
        (Ok(CompareTarget::Version), Some(TargetUnion::Version(wanted))) => {
            stamps.version.cmp(wanted)
        }
        (Ok(CompareTarget::Version), _) => stamps.version.cmp(&0),
        (Ok(CompareTarget::Create), Some(TargetUnion::CreateRevision(wanted))) => {
            stamps.created.cmp(wanted)
        }
        (Ok(CompareTarget::Create), _) => stamps.created.cmp(&0),
        (Ok(CompareTarget::Mod), Some(TargetUnion::ModRevision(wanted))) => {
            stamps.revision.cmp(wanted)
        }
        (Ok(CompareTarget::Mod), _) => stamps.revision.cmp(&0),
        (Ok(CompareTarget::Lease), Some(TargetUnion::Lease(wanted))) => stamps.lease.cmp(wanted),
        (Ok(CompareTarget::Lease), _) => stamps.lease.cmp(&0),
        (Err(_), _) => Ordering::Equal,
    };

    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => ordering.is_eq(),
        Ok(CompareResult::NotEqual) => ordering.is_ne(),
        Ok(CompareResult::Greater) => ordering.is_gt(),
        Ok(CompareResult::Less) => ordering.is_lt(),
        Err(_) => true,
    }
}
