//! The transaction coordinator's requests, responses and errors, independent of any wire format.

use super::record::{Participant, Transaction, TransactionState};
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::sync::atomic::AtomicU64;
use raftline_proto::ids::{GroupId, ProducerId};
use raftline_proto::metadata::HistoryStamp;
use raftline_proto::time::Timestamp;
use raftline_proto::transactions::{Outcome, Producer, Serial};

/// A request to one transaction coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionRequest {
    /// An operation on one transactional id.
    One {
        id: String,
        operation: Operation,
        /// An unused producer id. The caller sends one only after [`TransactionResponse::NeedsProducerId`].
        spare: Option<ProducerId>,
    },
    /// ListTransactions, for the ids in these states. No states means all.
    List(Vec<TransactionState>),
    /// A linearizable list of the open transactions, each with the producer epoch of its batches. It is answered once
    /// the coordinator has handled all setbacks through this stamp.
    ListOpen(HistoryStamp),
    /// A query for the numbers of ids and open transactions.
    Count,
    /// Delays commit decisions for this attempt of a backup. It is answered once every decided commit has all its
    /// markers. It must not be repeated, because a new pause would hide the commits since the first one.
    PauseCommits(u64),
    /// Ends the pause. It fails unless this leader has led, and decided no commit, since that pause began.
    ResumeCommits(u64),
}

/// An operation on a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// InitProducerId: fences earlier instances, and aborts their open transaction.
    Init {
        timeout_ms: i32,
        /// The identity of an instance that wants to continue after an error (KIP-360).
        resumes: Option<Producer>,
    },
    /// Adds partitions to the producer's transaction, and begins one if none is open.
    Add {
        producer: Producer,
        participants: Vec<Participant>,
    },
    /// Checks that the producer has added these partitions to its ongoing transaction (KIP-890).
    Verify {
        producer: Producer,
        participants: Vec<Participant>,
    },
    /// EndTxn.
    End {
        producer: Producer,
        outcome: Outcome,
        /// Whether the client uses transaction version 2, in which each transaction has its own epoch.
        raises_epoch: bool,
    },
    /// An operator's abort of the ongoing transaction. It has the same effect as a timeout.
    Abort {
        /// The start of the transaction that the operator saw. A later transaction is then not aborted.
        started: Option<Timestamp>,
    },
    /// DescribeTransactions.
    Describe,
}

/// The result of a request that succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionResponse {
    /// The identity for the producer's next transaction, after `Init`, `End` or `Abort`.
    Owner(Producer),
    /// The result of `Add` or `Verify`.
    Joined {
        serial: Serial,
        /// The requested partitions that are not part of the transaction.
        missing: Vec<GroupId>,
    },
    Described(Transaction),
    Listed(Vec<TransactionListing>),
    Counted {
        ids: usize,
        open: usize,
    },
    /// The request had no effect, and must be sent again with a spare producer id.
    NeedsProducerId,
    /// No transaction is partly committed, or was during the pause.
    Paused,
}

/// One transactional id in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionListing {
    pub id: String,
    pub producer: Producer,
    pub state: TransactionState,
    /// When the current or last transaction began, if there was one.
    pub started: Option<Timestamp>,
}

/// A response, or the reason why the request failed.
pub type TransactionAnswer = Result<TransactionResponse, TransactionError>;

/// The transactions that a broker's coordinators have decided since it started.
#[derive(Debug, Default)]
pub struct TransactionCounts {
    pub committed: AtomicU64,
    /// The transactions that their producer aborted.
    pub aborted: AtomicU64,
    /// The transactions that a timeout, an operator or a new instance aborted.
    pub forced: AtomicU64,
}

/// Generates [`TransactionError`] from one row per error: its Kafka code and its message.
macro_rules! errors {
    ($($name:ident = $code:literal, $message:literal;)+) => {
        /// The reason why a request failed. The numbers are Kafka's error codes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(i16)]
        pub enum TransactionError {
            $(#[doc = $message] $name = $code,)+
        }

        impl TransactionError {
            /// Returns the error with this Kafka code.
            #[must_use]
            pub const fn of_code(code: i16) -> Option<Self> {
                match code {
                    $($code => Some(Self::$name),)+
                    _ => None,
                }
            }

            /// Returns the explanation for a user.
            #[must_use]
            pub const fn message(self) -> &'static str {
                match self {
                    $(Self::$name => $message,)+
                }
            }
        }
    };
}

errors! {
    Loading = 14, "the transaction coordinator is loading or overloaded; try again";
    Unavailable = 15, "the transaction coordinator is unavailable, so the request may or may not take effect; \
        try again";
    NotCoordinator = 16, "this broker does not coordinate the transactional id; find the coordinator and try again";
    InvalidId = 42, "the transactional id is empty or longer than 1024 bytes";
    OverLimit = 44, "a limit was reached. If the producer was starting, its coordinator already has 100,000 \
        open transactions, so end some. Otherwise the transaction exceeds 10,000 partitions, so use smaller \
        transactions";
    InvalidState = 48, "the transaction has not begun or has already ended, so nothing was changed. Run \
        `raftline transaction describe` to see whether it was committed or aborted";
    WrongProducerId = 49, "the broker does not know this producer, probably because its transactional id \
        expired while it was idle; create a new producer";
    InvalidTimeout = 50, "the transaction timeout must be positive, and at most the broker's \
        --transaction-timeout-max-ms";
    Concurrent = 51, "the previous transaction is still being completed; try again";
    Fenced = 90, "the producer is fenced, and must be closed. Either another producer uses its \
        transactional id, or its transaction timed out, or was aborted by an operator or a recovery. Creating a new \
        producer fences any other that uses this id";
    UnknownId = 105, "the transactional id does not exist";
}

impl TransactionError {
    /// Returns the number that identifies the error in the Kafka protocol.
    #[must_use]
    pub const fn code(self) -> i16 {
        self as i16
    }

    /// Returns whether the same request may succeed later. Every request can safely be repeated.
    #[must_use]
    pub const fn is_retriable(self) -> bool {
        matches!(
            self,
            Self::Loading | Self::Unavailable | Self::NotCoordinator | Self::Concurrent
        )
    }
}

impl fmt::Display for TransactionError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.message())
    }
}

impl core::error::Error for TransactionError {}
