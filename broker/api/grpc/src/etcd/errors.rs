//! The errors of etcd's API. etcd's clients recognise an error by its exact text, so the status message is etcd's, and
//! a trailer carries the explanation.

use crate::errors::no_topic;
use raftline_proto::ERROR_DETAIL_HEADER;
use raftline_services::cluster::{Reason, TopicError};
use raftline_services::tables::OpenError;
use raftline_shard::topic_configs::tables::TableKind;
use raftline_shard::types::DisplayName;
use raftline_tables::tables::TableError;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

const NO_LEADER: &str = "etcdserver: no leader";
const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";
const TOO_LARGE: &str = "etcdserver: request is too large";

/// Builds a status with one of etcd's texts.
pub(super) fn status(code: Code, text: &str, explanation: &str) -> Status {
    let mut status = Status::new(code, text);
    status.metadata_mut().insert_bin(
        ERROR_DETAIL_HEADER,
        MetadataValue::from_bytes(explanation.as_bytes()),
    );
    status
}

pub(super) fn of_table(error: TableError) -> Status {
    let invalid = |text, explanation| (Code::InvalidArgument, text, explanation);
    let exhausted = |text, explanation| (Code::ResourceExhausted, text, explanation);
    let (code, text, explanation) = match error {
        TableError::OutcomeUnknown => (
            Code::Unavailable,
            "etcdserver: request timed out",
            "the table's leader did not answer. The outcome is unknown: read the keys to see whether the \
             request took effect",
        ),
        TableError::Unavailable => (
            Code::Unavailable,
            NO_LEADER,
            "the request had no effect, because the table has no working leader. If retries fail \
             too, run `raftline cluster health`",
        ),
        TableError::EmptyKey => {
            invalid("etcdserver: key is not provided", "a key must not be empty")
        }
        TableError::KeyNotFound => invalid(
            "etcdserver: key not found",
            "the key does not exist, so the put cannot keep its old value or lease",
        ),
        TableError::ValueProvided => invalid(
            "etcdserver: value is provided",
            "a put with ignore_value keeps the old value, so it must \
                 not contain a value",
        ),
        TableError::LeaseProvided => invalid(
            "etcdserver: lease is provided",
            "a put with ignore_lease keeps the old lease, so it must \
                 not name a lease",
        ),
        TableError::TooManyOperations => invalid(
            "etcdserver: too many operations in txn request",
            "the transaction has too many comparisons or operations, so split it. Its compare, success and \
             failure lists may have 128 entries each, or fewer if it nests transactions or scans \
             large ranges",
        ),
        TableError::DuplicateKey => invalid(
            "etcdserver: duplicate key given in txn request",
            "a transaction may write each key only once",
        ),
        TableError::InvalidSort => invalid(
            "etcdserver: invalid sort option",
            "sort_order must be NONE, ASCEND or DESCEND, and sort_target must be KEY, VERSION, CREATE, MOD \
             or VALUE",
        ),
        TableError::Compacted => (
            Code::OutOfRange,
            "etcdserver: mvcc: required revision has been compacted",
            "the table no longer has the history of the requested revision: read the keys again, and \
             continue from the revision of that response",
        ),
        TableError::FutureRevision => (
            Code::OutOfRange,
            "etcdserver: mvcc: required revision is a future revision",
            "the requested revision is higher than the table's current revision",
        ),
        TableError::QuotaExceeded => exhausted(
            NO_SPACE,
            "the write would exceed the table's quota. Delete keys, or raise the topic config \
             raftline.table.quota.bytes",
        ),
        TableError::DiskFull => exhausted(
            NO_SPACE,
            "the disk of the table's leader is full. Free some disk space",
        ),
        TableError::MemoryFull => exhausted(
            NO_SPACE,
            "the broker that leads the table has used up its memory for tables. Delete keys, or raise \
             --table-memory",
        ),
        TableError::LeaseNotFound => (
            Code::NotFound,
            "etcdserver: requested lease not found",
            "the lease has expired or was never granted: grant a new one",
        ),
        TableError::LeaseExists => (
            Code::FailedPrecondition,
            "etcdserver: lease already exists",
            "a lease with this id exists already",
        ),
        TableError::TtlTooLarge => (
            Code::OutOfRange,
            "etcdserver: too large lease TTL",
            "a lease may last at most 9,000,000,000 seconds",
        ),
        TableError::ChangeTooLarge => invalid(
            TOO_LARGE,
            "too much data would change at once. Delete smaller ranges, or write fewer keys per request. The \
             limit is 10 MiB, including 100 bytes of overhead per key. Deletions have no limit",
        ),
        TableError::InvalidImport => invalid(
            "etcdserver: invalid import",
            "the imported chunk is too large, or has an invalid key, revision or lease",
        ),
        TableError::ResponseMemoryFull => exhausted(
            "etcdserver: too many requests",
            "the request had no effect, because unread responses have used up the memory for its response. \
             Try again, and send fewer large reads at a time",
        ),
        TableError::ResponseTooLarge => {
            let text = "the response would exceed 2 GiB. Set a limit, or read a smaller range";
            exhausted(text, text)
        }
    };

    status(code, text, explanation)
}

pub(crate) fn of_opening(name: &str, kind: TableKind, error: OpenError) -> Status {
    let shown = DisplayName(name);
    let (needed, flag) = if kind.is_redis() {
        ("a Redis", " --redis")
    } else {
        ("an etcd", "")
    };

    match error {
        OpenError::ReadOnly(fence) => {
            let text = format!("the table serves no requests: {fence}");
            status(Code::FailedPrecondition, &text, &text)
        }
        OpenError::NotATable => status(
            Code::FailedPrecondition,
            "etcdserver: not capable",
            &format!(
                "`{shown}` exists, but is not {needed} table. `raftline table list` shows the tables and their \
                 kinds"
            ),
        ),
        OpenError::Topic(TopicError::Unknown) => status(
            Code::NotFound,
            "etcdserver: table not found",
            &format!(
                "there is no table `{shown}`: create it with `raftline table create {shown}{flag}`"
            ),
        ),
        // Only an operator can fix these, and etcd has no text for them.
        OpenError::Topic(TopicError::Refused(refused))
            if !matches!(
                refused.reason,
                Reason::NotLeader | Reason::Busy | Reason::OutcomeUnknown
            ) =>
        {
            let cause = match refused.reason {
                Reason::InvalidReplication => {
                    "too few brokers can take its replicas. Add or uncordon a broker, or restart the brokers \
                     with a lower --default-replication"
                }
                _ => &refused.text,
            };
            let text = format!(
                "the table `{shown}`, which stores the etcd keys, cannot be created: {cause}"
            );

            status(Code::FailedPrecondition, &text, &text)
        }
        OpenError::Topic(why) => status(Code::Unavailable, NO_LEADER, &no_topic(name, why).message),
    }
}

/// Translates a failed login or a denial for etcd's clients, which log in again after some of these errors.
pub(crate) fn of_admission(refusal: &Status, has_token: bool) -> Status {
    let (code, text) = match refusal.code() {
        Code::Unauthenticated if has_token => {
            (Code::Unauthenticated, "etcdserver: invalid auth token")
        }
        Code::Unauthenticated => (Code::InvalidArgument, "etcdserver: user name is empty"),
        Code::PermissionDenied => (Code::PermissionDenied, "etcdserver: permission denied"),
        code => (code, refusal.message()),
    };
    status(code, text, refusal.message())
}

/// Translates the failure to receive a request.
pub(crate) fn of_receiving(refusal: Status) -> Status {
    match refusal.code() {
        Code::OutOfRange => status(Code::InvalidArgument, TOO_LARGE, refusal.message()),
        Code::ResourceExhausted => status(
            Code::ResourceExhausted,
            "etcdserver: too many requests",
            refusal.message(),
        ),
        _ => refusal,
    }
}

pub(super) fn stopping() -> Status {
    status(
        Code::Unavailable,
        "etcdserver: server stopped",
        "the broker is stopping",
    )
}

/// Returns the error for an answer of the wrong type, which only a bug can cause.
pub(super) fn unexpected() -> Status {
    Status::internal(
        "internal error: the broker produced the wrong kind of result for this request. Please report it \
         with `raftline debug bundle`",
    )
}
