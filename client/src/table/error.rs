//! The error of all table operations.

use super::Revision;
use crate::clock::format_duration;
use crate::error::{Refusal, cause_only};
use std::time::Duration;

/// An error from a table, or from a lease, lock or election in it. A failed write has changed nothing, unless the error
/// is [`TableError::OutcomeUnknown`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TableError {
    /// No topic has this name.
    #[error(
        "table `{table}` does not exist. Create an etcd table with `raftline table create {table}`, or a Redis \
         table with `raftline table create {table} --redis`"
    )]
    NotFound { table: String },
    /// The name belongs to an ordinary topic, or to a table for another API.
    #[error(
        "`{table}` exists, but is not a table that supports this request. `raftline table list` shows the \
         tables and their kinds, etcd or Redis"
    )]
    NotATable { table: String },
    /// The table has discarded the history that a scan or watch needs.
    #[error(
        "table `{table}` no longer has the requested revision{}: read the current keys again, and continue from \
         their revision",
        oldest.map(|oldest| format!(" (its history starts at revision {oldest})")).unwrap_or_default()
    )]
    Compacted {
        table: String,
        /// The oldest revision that can still be watched, if the broker reported it.
        oldest: Option<Revision>,
    },
    /// The write would grow the table beyond its quota. Deletes still work.
    #[error("table `{table}` has no space for the write: {reason}")]
    QuotaExceeded {
        table: String,
        /// The broker's explanation.
        reason: String,
    },
    /// The lease has expired or was revoked.
    #[error("the lease in table `{table}` has expired or was revoked: create a new lease")]
    LeaseEnded { table: String },
    /// A holder or waiter lost its place in a lock or election, because its lease ended or its key was deleted.
    #[error(
        "this client was removed from the lock or election `{name}` in table `{table}`, usually because its \
         lease expired. Try again. If this repeats, use a longer lease TTL, and check that nobody deletes \
         the keys under `{name}/`"
    )]
    LockLost {
        table: String,
        /// The name of the lock or election.
        name: String,
    },
    /// A counter's value is not a decimal integer, or the result would be out of range.
    #[error("cannot increment `{key}` in table `{table}`: {reason}")]
    InvalidCounter {
        table: String,
        /// The counter's key, with bytes other than printable ASCII escaped.
        key: String,
        reason: String,
    },
    /// The broker rejected the request, for example because it is invalid or a permission is missing.
    #[error("table `{table}` rejected the request: {refusal}")]
    Refused {
        table: String,
        /// The broker's error.
        refusal: Refusal,
    },
    /// The request did not succeed before the timeout. It is safe to repeat.
    #[error(
        "the request to {action} in table `{table}` timed out after {}. `raftline cluster health` \
         shows whether the table is available. Last attempt: {}",
        format_duration(*waited),
        cause_only(last_failure)
    )]
    TimedOut {
        table: String,
        /// A description of the request.
        action: &'static str,
        /// The time spent retrying.
        waited: Duration,
        /// Why the last attempt failed.
        last_failure: String,
    },
    /// A write got no answer. It may have taken effect, or may still do so.
    #[error(
        "the request to {action} in table `{table}` may or may not have taken effect. Before you retry, \
         read back the data that it should have changed. Cause: {}",
        cause_only(last_failure)
    )]
    OutcomeUnknown {
        table: String,
        /// A description of the request.
        action: &'static str,
        /// Why the attempt failed.
        last_failure: String,
    },
}

/// The last failure of an increment that kept losing the race for its key.
pub(super) const CONTENDED: &str = "another client changed the key first. Try again, or let fewer clients update this counter at once";
