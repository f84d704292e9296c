//! Finds the records that caused a batch to be rejected, so that a client can tell its callers which ones to change.

use super::scan::{RecordVisitor, ScanBudget};
use super::{BatchValidator, part_of};
use bytes::Bytes;
use raftline_proto::batch::{BatchError, Record, RecordError};
use raftline_schemas::framing;

/// The most invalid records that a response lists. The limit keeps the response smaller than most requests.
const INVALID_RECORDS_MAX: usize = 1000;

impl BatchValidator {
    /// Returns the indexes of the batch's records that have the problem `found`. Returns only the first such record if
    /// the others cannot be identified.
    pub async fn invalid_records(
        &self,
        budget: &mut ScanBudget<'_>,
        batch: &Bytes,
        found: BatchError,
    ) -> Vec<u32> {
        let BatchError::Record { at, reason } = found else {
            return Vec::new();
        };

        if !matches!(
            reason,
            RecordError::NoKey | RecordError::NoSchemaId { .. } | RecordError::SchemaRefused { .. }
        ) {
            return vec![at];
        }

        let search = InvalidRecords {
            first: at,
            reason,
            message: None,
            indexes: Vec::new(),
        };

        // A malformed record ends the search, and the records found before it still count.
        self.scan(budget, batch, search)
            .await
            .map_or_else(|_| vec![at], |(search, _)| search.indexes)
    }
}

#[derive(Clone)]
struct InvalidRecords {
    first: u32,
    reason: RecordError,
    /// For a Protobuf schema, the indexes that identify the first invalid record's message type within the schema.
    message: Option<Vec<usize>>,
    indexes: Vec<u32>,
}

impl InvalidRecords {
    fn is_invalid(&mut self, at: u32, record: &Record<'_>) -> bool {
        match self.reason {
            RecordError::NoKey => record.key.is_none(),
            RecordError::NoSchemaId { part } => {
                part_of(record, part).is_some_and(|data| framing::split(data).is_none())
            }
            RecordError::SchemaRefused {
                part,
                id,
                of_message,
            } => {
                let Some((found, rest)) = part_of(record, part).and_then(framing::split) else {
                    return false;
                };

                let message = framing::message(rest)
                    .filter(|_| of_message)
                    .map(|(message, _)| message);
                if at == self.first {
                    self.message.clone_from(&message);
                }

                found == id && message == self.message
            }
            _ => at == self.first,
        }
    }
}

impl RecordVisitor for InvalidRecords {
    fn visit(&mut self, at: u32, record: &Record<'_>) -> Result<(), RecordError> {
        if at >= self.first && self.is_invalid(at, record) {
            self.indexes.push(at);
        }
        if self.indexes.len() < INVALID_RECORDS_MAX {
            Ok(())
        } else {
            Err(self.reason)
        }
    }
}
