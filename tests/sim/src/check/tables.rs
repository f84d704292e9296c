//! Checks a table's answers against its committed log, from which this checker builds its own copy of every revision.
//!
//! - A linearizable answer reflects every revision that was committed before the request arrived.
//! - A read or a watch shows exactly what the log holds for its revisions.
//! - An acknowledged write is in the log, a rejected one never is, and none is there twice.
//! - A lease does not end before its time to live has passed since its last acknowledged renewal.
//! - At the end of a run, every replica equals a replay of the log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftline_machines::machine::EncodedRecord;
use raftline_proto::etcdserverpb::compare::TargetUnion;
use raftline_proto::etcdserverpb::{PutRequest, ResponseHeader, TxnRequest, request_op};
use raftline_proto::mvccpb::KeyValue;
use raftline_proto::time::Monotonic;
use raftline_shard::types::RequestId;
use raftline_tables::tables::{Operation, Outcome, TableAnswer, TableError};

use super::{Check, Ledger};
use crate::facts::{Fact, TableFact};

/// A change in the log: its revision, its key, and its value, which is empty for a delete.
type Write = (i64, Vec<u8>, Vec<u8>);

#[derive(Debug, Default)]
pub(super) struct TableSafety {
    /// The batches that leaders have appended, by their hash, with the time of the append.
    appended: BTreeMap<u64, (Monotonic, Vec<EncodedRecord>)>,
    writes: Vec<Write>,
    /// The latest committed revision.
    revision: i64,
    /// The latest committed record of each key, without tombstones.
    compacted: BTreeMap<Vec<u8>, EncodedRecord>,
    /// The revision and key of each tombstone that a bulk deletion has yet to log.
    unswept: BTreeSet<(i64, Vec<u8>)>,
    /// Each pending request, with its time of arrival and the revision that was committed then.
    pending: BTreeMap<RequestId, (Operation, Monotonic, i64)>,
    /// The values that are in the log, or whose writes were reported to have had no effect. Every value is unique.
    decided: BTreeSet<Vec<u8>>,
    /// For each lease's key, the time before which it must not end, and the time at which its end was appended.
    leases: BTreeMap<Vec<u8>, (Monotonic, Option<Monotonic>)>,
}

impl Check for TableSafety {
    fn name(&self) -> &'static str {
        "tables are linearizable"
    }

    fn observe(&mut self, fact: &Fact<'_>, _: &Ledger) -> Result<(), String> {
        match fact {
            Fact::FirstCommitted { entries, .. } => entries
                .iter()
                .try_for_each(|entry| self.commit(entry.content)),
            Fact::Table(TableFact::Appended {
                at,
                content,
                records,
            }) => {
                self.appended.insert(*content, (*at, records.to_vec()));
                Ok(())
            }
            Fact::Table(TableFact::Asked {
                at,
                request,
                operation,
            }) => {
                self.pending
                    .insert(*request, ((*operation).clone(), *at, self.revision));
                Ok(())
            }
            Fact::Table(TableFact::Answered {
                life,
                request,
                answer,
            }) => {
                let Some((operation, at, floor)) = self.pending.remove(request) else {
                    return Ok(());
                };
                let checked = self.check_answer(&operation, (at, floor), answer);
                checked
                    .map_err(|why| format!("{why}: {life} answered {operation:?} with {answer:?}"))
            }
            Fact::Table(TableFact::Final { life, records }) => {
                let found: BTreeMap<_, _> = records
                    .iter()
                    .map(|record| (record.key.clone(), record.clone()))
                    .collect();
                let is_equal = found == self.compacted;
                is_equal.then_some(()).ok_or_else(|| {
                    format!("{life} holds {found:?}, and the log {:?}", self.compacted)
                })
            }
            _ => Ok(()),
        }
    }
}

impl TableSafety {
    fn commit(&mut self, content: u64) -> Result<(), String> {
        let Some((at, records)) = self.appended.get(&content).cloned() else {
            return Ok(());
        };

        for record in records {
            let revision = header(&record, "revision").and_then(number).unwrap_or(0);

            match (record.key.strip_prefix(b"__raftline/"), &record.value) {
                (Some(b"summary"), _) if revision < self.revision => {
                    return Err(format!(
                        "the revision fell from {} to {revision}",
                        self.revision
                    ));
                }
                (Some(b"summary"), _) => self.revision = revision,
                (Some(name), _) if name.starts_with(b"deletion/") => {
                    self.delete_in_bulk(&record)?
                }
                (None, None) if self.unswept.remove(&(revision, record.key.clone())) => {}
                (None, _) if self.unswept.iter().any(|(deleted, _)| *deleted < revision) => {
                    return Err(format!(
                        "{record:?} precedes the tombstones {:?}",
                        self.unswept
                    ));
                }
                (Some(_), None) => {
                    self.update_lease(record.key.clone(), |(_, ended)| *ended = Some(at))?
                }
                (Some(_), Some(_)) => {}
                (None, Some(value)) if !self.decided.insert(value.clone()) => {
                    return Err(format!(
                        "{record:?} was applied twice, or after it had been rejected"
                    ));
                }
                (None, value) => self.writes.push((
                    revision,
                    record.key.clone(),
                    value.clone().unwrap_or_default(),
                )),
            }

            match record.value {
                Some(_) => self.compacted.insert(record.key.clone(), record),
                None => self.compacted.remove(&record.key),
            };
        }

        Ok(())
    }

    /// Applies the record of a bulk deletion, or checks that its tombstone follows those of all its keys.
    fn delete_in_bulk(&mut self, record: &EncodedRecord) -> Result<(), String> {
        if record.value.is_none() {
            return require(self.unswept.is_empty(), "a bulk deletion lacks tombstones");
        }

        let revision = record
            .key
            .split(|byte| *byte == b'/')
            .nth(2)
            .and_then(number)
            .ok_or("a bulk deletion has no revision")?;
        let start = header(record, "key").unwrap_or_default();
        let end = header(record, "range_end").unwrap_or_default();

        for (key, stored) in &self.compacted {
            let is_deleted = match header(record, "lease") {
                Some(lease) => header(stored, "lease") == Some(lease),
                None => key == start || (start..end).contains(&key.as_slice()),
            };
            if is_deleted {
                self.writes.push((revision, key.clone(), Vec::new()));
                self.unswept.insert((revision, key.clone()));
            }
        }

        Ok(())
    }

    /// Checks an answer to a request that arrived at the time `at`, when the revision `floor` was committed.
    fn check_answer(
        &mut self,
        operation: &Operation,
        (at, floor): (Monotonic, i64),
        answer: &TableAnswer,
    ) -> Result<(), String> {
        let outcome = match answer {
            Ok(outcome) => outcome,
            Err(TableError::OutcomeUnknown) => return Ok(()),
            Err(_) => {
                let is_new =
                    put_of(operation).is_none_or(|put| self.decided.insert(put.value.to_vec()));
                return require(
                    is_new,
                    "a write that is in the log was reported to have had no effect",
                );
            }
        };

        match (operation, outcome) {
            (Operation::Range(range), Outcome::Range(found)) => {
                let latest =
                    self.revision_of(found.header, if range.serializable { 0 } else { floor })?;
                let state = self.state_at(if range.revision > 0 {
                    range.revision
                } else {
                    latest
                });

                require(
                    found.kvs.iter().map(write_of).eq(state),
                    "a read differs from the log",
                )
            }
            (Operation::Put(put), Outcome::Put(done)) => self.check_put(put, done.header, floor),
            (Operation::Txn(txn), Outcome::Txn(done)) => {
                let put = put_of(operation).ok_or("the transaction has no put")?;
                if done.succeeded {
                    self.check_put(put, done.header, floor)?;
                }
                let compared_at = self.revision_of(done.header, floor)? - i64::from(done.succeeded);
                require(
                    self.holds(txn, compared_at) == done.succeeded,
                    "a comparison differs from the log",
                )
            }
            (Operation::DeleteRange(delete), Outcome::DeleteRange(done)) => {
                let revision = self.revision_of(done.header, floor)?;
                let has_key =
                    |revision| self.state_at(revision).any(|(_, key, _)| key == delete.key);
                let is_right = !has_key(revision) && (done.deleted == 0 || has_key(revision - 1));
                require(is_right, "a delete differs from the log")
            }
            (Operation::Poll(poll), Outcome::Poll(found)) => {
                let wanted = self
                    .writes
                    .iter()
                    .filter(|(revision, ..)| (poll.from..=found.through).contains(revision));
                let events = found
                    .events
                    .iter()
                    .filter_map(|event| event.kv.as_ref().map(write_of));

                require(
                    found.through <= self.revision.max(1) && events.eq(wanted.cloned()),
                    "a watch differs from the log",
                )
            }
            (_, Outcome::Grant(lease)) => self.promise(lease.id, at, lease.ttl),
            (_, Outcome::KeepAlive(lease)) if lease.ttl > 0 => {
                self.promise(lease.id, at, lease.ttl)
            }
            _ => Ok(()),
        }
    }

    fn check_put(
        &self,
        put: &PutRequest,
        header: Option<ResponseHeader>,
        floor: i64,
    ) -> Result<(), String> {
        let write = (
            header.map_or(0, |header| header.revision),
            put.key.to_vec(),
            put.value.to_vec(),
        );
        require(
            write.0 > floor && self.writes.contains(&write),
            "a lost write: it is not in the committed log",
        )
    }

    /// Returns an answer's revision, which must be committed and at least `floor`.
    fn revision_of(&self, header: Option<ResponseHeader>, floor: i64) -> Result<i64, String> {
        let revision = header.map_or(0, |header| header.revision);
        require(
            revision >= floor,
            "a stale read: a later revision was committed before the request arrived",
        )?;
        require(
            revision <= self.revision.max(1),
            "an answer shows a revision that is not committed",
        )?;
        Ok(revision)
    }

    /// Returns the last write of each key that existed at a revision, in the order of the keys.
    fn state_at(&self, revision: i64) -> impl Iterator<Item = Write> {
        let earlier = self.writes.iter().filter(move |write| write.0 <= revision);
        let last: BTreeMap<&[u8], &Write> = earlier.map(|write| (&*write.1, write)).collect();
        last.into_values()
            .filter(|(.., value)| !value.is_empty())
            .cloned()
    }

    fn holds(&self, txn: &TxnRequest, revision: i64) -> bool {
        txn.compare.iter().all(|compare| {
            let found = self
                .state_at(revision)
                .find(|(_, key, _)| *key == compare.key);
            compare.target_union
                == Some(TargetUnion::ModRevision(
                    found.map_or(0, |(revision, ..)| revision),
                ))
        })
    }

    /// Records that a client was promised `ttl` seconds from the time `at`. A node's clock may run a fifth too fast.
    fn promise(&mut self, lease: i64, at: Monotonic, ttl: i64) -> Result<(), String> {
        let until = at + Duration::from_secs(ttl.unsigned_abs()) * 5 / 6;
        let key = format!("__raftline/lease/{lease:016x}").into_bytes();
        self.update_lease(key, |(promised, _)| *promised = until.max(*promised))
    }

    fn update_lease(
        &mut self,
        key: Vec<u8>,
        update: impl FnOnce(&mut (Monotonic, Option<Monotonic>)),
    ) -> Result<(), String> {
        let lease = self.leases.entry(key).or_default();
        update(lease);
        match *lease {
            (promised, Some(ended)) if ended < promised => Err(format!(
                "a lease that was promised until {promised:?} ended at {ended:?}"
            )),
            _ => Ok(()),
        }
    }
}

fn header<'a>(record: &'a EncodedRecord, wanted: &str) -> Option<&'a [u8]> {
    let (_, value) = record.headers.iter().find(|(name, _)| *name == wanted)?;
    Some(value)
}

fn number(text: &[u8]) -> Option<i64> {
    str::from_utf8(text).ok()?.parse().ok()
}

fn require(holds: bool, violation: &str) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| violation.to_owned())
}

fn write_of(kv: &KeyValue) -> Write {
    (kv.mod_revision, kv.key.to_vec(), kv.value.to_vec())
}

fn put_of(operation: &Operation) -> Option<&PutRequest> {
    match operation {
        Operation::Put(put) => Some(put),
        Operation::Txn(txn) => match &txn.success.first()?.request {
            Some(request_op::Request::RequestPut(put)) => Some(put),
            _ => None,
        },
        _ => None,
    }
}
