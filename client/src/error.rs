//! The client's errors, with one enum per kind of operation. A message states the request, the cause and the next step.
//! Each variant also carries those values, so that programs need not parse the message.

use crate::attempt::AttemptKind;
use crate::clock::format_duration;
use raftline_proto::ids::{Offset, PartitionIndex};
use raftline_proto::released_texts::{OUTCOME_UNKNOWN, grpc_address};
use std::fmt;
use std::time::Duration;

pub use crate::wire::ErrorCode;

/// An error returned by a broker.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[error("{message}")]
#[non_exhaustive]
pub struct Refusal {
    /// The machine-readable error code.
    pub code: ErrorCode,
    /// The human-readable explanation.
    pub message: String,
}

#[cfg(feature = "serde")]
impl serde::Serialize for ErrorCode {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// A failed attempt to reach one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attempt {
    /// The broker's address, as `host:port`.
    pub address: String,
    /// The machine-readable cause.
    pub kind: AttemptKind,
    /// What went wrong.
    pub reason: String,
}

/// The failed attempts to reach a broker, one for each broker that was tried.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attempts(pub Vec<Attempt>);

impl Attempts {
    /// Returns true if any attempt failed with this cause.
    #[must_use]
    pub fn has(&self, kind: AttemptKind) -> bool {
        self.0.iter().any(|attempt| attempt.kind == kind)
    }

    pub(crate) fn all(&self, matches: impl Fn(AttemptKind) -> bool) -> bool {
        self.0.iter().all(|attempt| matches(attempt.kind))
    }
}

impl fmt::Display for Attempts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, attempt) in self.0.iter().enumerate() {
            let separator = if position == 0 { "" } else { "; " };
            write!(
                formatter,
                "{separator}{}: {}",
                attempt.address, attempt.reason
            )?;
        }
        Ok(())
    }
}

/// An error from connecting to a cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The list of bootstrap brokers was empty.
    #[error("no broker address was given: name at least one as HOST:GRPC_PORT")]
    NoBrokers,
    /// An address is malformed.
    #[error(
        "`{address}` is not a valid broker address ({reason}): write HOST:GRPC_PORT, for example 127.0.0.1:9192"
    )]
    InvalidAddress {
        /// The address as given.
        address: String,
        /// Why it is invalid.
        reason: String,
    },
    /// None of the brokers answered.
    #[error("cannot connect to any broker. Tried {tried}{}", address_advice(tried))]
    Unreachable {
        /// The brokers that were tried.
        tried: Attempts,
    },
    /// The brokers rejected this client's certificate or credentials, or the client rejected their certificates.
    #[error("{tried}")]
    NotAuthenticated { tried: Attempts },
    /// The brokers are running, but the addresses are not their gRPC listeners.
    #[error("{}", wrong_ports(tried))]
    WrongPort {
        /// The brokers that were tried. Each reason names the correct port.
        tried: Attempts,
    },
}

/// An error from [`crate::Producer::send`]. The record was not sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SendError {
    /// The producer was closed.
    #[error("the producer is closed: create a new producer to send more records")]
    Closed,
    /// No broker knows the topic.
    #[error("topic `{topic}` does not exist: create it first (`raftline topic create {topic}`)")]
    UnknownTopic {
        /// The requested topic.
        topic: String,
    },
    /// The topic cannot be used.
    #[error("{}{refusal}", topic_prefix(topic, refusal))]
    Refused {
        /// The requested topic.
        topic: String,
        /// The broker's error.
        refusal: Refusal,
    },
    /// The record asks for a partition that the topic does not have.
    #[error("topic `{topic}` has no partition {asked}: it has {partitions}, numbered from 0")]
    NoSuchPartition {
        topic: String,
        /// The requested partition.
        asked: PartitionIndex,
        /// The topic's partition count.
        partitions: u32,
    },
    /// The record exceeds the maximum batch size.
    #[error(
        "a record of {bytes} bytes exceeds the {bytes_max} bytes that topic `{topic}` allows in a batch: raise \
         max.message.bytes of the topic (at most 16 MiB) or send a smaller record"
    )]
    RecordTooLarge {
        topic: String,
        /// The record's size as encoded.
        bytes: usize,
        bytes_max: usize,
    },
    /// The record has more headers than allowed.
    #[error(
        "the record has {found} headers, which exceeds the limit of {}: send fewer headers",
        raftline_proto::limits::RECORD_HEADERS_MAX
    )]
    TooManyHeaders {
        /// The record's header count.
        found: usize,
    },
    /// No broker returned metadata for the topic.
    #[error(
        "cannot fetch metadata for topic `{topic}`, because no broker answered for {}. Tried {tried}",
        format_duration(*waited)
    )]
    Unreachable {
        /// The requested topic.
        topic: String,
        /// The time spent retrying.
        waited: Duration,
        /// The most recent failed attempts to reach the brokers.
        tried: Attempts,
    },
}

/// Whether an unacknowledged record may have been stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The record is not in the log, and never will be.
    NotStored,
    /// The record may be in the log already, or may still be appended later.
    Unknown,
}

impl fmt::Display for Outcome {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::NotStored => "the record was not stored",
            Self::Unknown => "whether the record was stored is unknown",
        })
    }
}

/// Why a record's delivery failed, as its [`crate::Ticket`] reports.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DeliveryError {
    /// The broker rejected the record with an error that is not retriable.
    #[error("the record was not stored in topic `{topic}` partition {partition}. Cause: {refusal}")]
    Refused {
        topic: String,
        partition: PartitionIndex,
        /// The broker's error.
        refusal: Refusal,
    },
    /// The delivery timeout expired.
    #[error(
        "no acknowledgement from topic `{topic}` partition {partition} within {}; {outcome}{}. Last \
         attempt: {}",
        format_duration(*waited),
        if *outcome == Outcome::Unknown { ", so resending could duplicate it" } else { "" },
        cause_only(last_failure)
    )]
    TimedOut {
        topic: String,
        partition: PartitionIndex,
        /// The delivery timeout.
        waited: Duration,
        /// Whether the record may have been stored.
        outcome: Outcome,
        /// Why the last attempt failed.
        last_failure: String,
    },
    /// An attempt got no response, and a retry could duplicate the record.
    #[error(
        "the record was sent to topic `{topic}` partition {partition}, but whether the record was stored is \
         unknown. Sending it again could store it twice. Cause: {}",
        cause_only(last_failure)
    )]
    OutcomeUnknown {
        topic: String,
        partition: PartitionIndex,
        /// Why the last attempt failed.
        last_failure: String,
    },
    /// The producer's runtime shut down before the delivery completed.
    #[error(
        "the producer stopped before the record was acknowledged; {outcome}. Close the producer before the Tokio \
         runtime shuts down"
    )]
    Stopped {
        /// Whether the record may have been stored.
        outcome: Outcome,
    },
}

impl DeliveryError {
    /// Returns whether the record may have been stored.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Refused { .. } => Outcome::NotStored,
            Self::TimedOut { outcome, .. } | Self::Stopped { outcome } => *outcome,
            Self::OutcomeUnknown { .. } => Outcome::Unknown,
        }
    }
}

/// An error that stops a consumer from reading a partition. Leader changes and broken connections are retried indefinitely
/// and are not reported.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConsumeError {
    /// The requested offset is out of range.
    #[error(
        "topic `{topic}` partition {partition} has no offset {asked}: it has offsets {start} up to \
         {high_watermark} (exclusive); start within that range"
    )]
    OffsetOutOfRange {
        topic: String,
        partition: PartitionIndex,
        /// The requested offset.
        asked: Offset,
        /// The log start offset.
        start: Offset,
        /// The offset after the last committed record.
        high_watermark: Offset,
    },
    /// No broker knows the partition.
    #[error(
        "topic `{topic}` partition {partition} does not exist (retried for {}). Check the topic's name and \
         partition count with `raftline topic list`",
        format_duration(*waited)
    )]
    UnknownPartition {
        topic: String,
        partition: PartitionIndex,
        /// The time spent retrying.
        waited: Duration,
    },
    /// The topic was deleted and recreated, so the consumer's position is no longer valid. A group consumer handles
    /// this automatically, by restarting the partition.
    #[error(
        "topic `{topic}` was deleted and recreated while this consumer was reading partition {partition}: seek to \
         the start of the partition"
    )]
    TopicReplaced {
        topic: String,
        partition: PartitionIndex,
    },
    /// A restore or an unsafe recovery has lost records that the consumer had read, and their offsets are used again. A
    /// group consumer handles this automatically, by continuing at `end`.
    #[error(
        "topic `{topic}` partition {partition} lost its records from offset {end} on in a restore or a recovery, and \
         new records reuse those offsets: continue at offset {end}"
    )]
    SetBack {
        topic: String,
        partition: PartitionIndex,
        /// The end of the kept log, which is the offset of the first new record.
        end: Offset,
    },
    /// A received batch is corrupt.
    #[error(
        "reading of topic `{topic}` partition {partition} stopped at offset {offset}, because the broker \
         sent a batch that is corrupt. Check the broker's log output, then read again or seek to a later \
         offset. Cause: {reason}"
    )]
    Corrupt {
        topic: String,
        partition: PartitionIndex,
        /// The consumer's position.
        offset: Offset,
        /// The kind of corruption.
        reason: String,
    },
    /// The broker rejected the read.
    #[error("topic `{topic}` partition {partition} cannot be read: {refusal}")]
    Refused {
        topic: String,
        partition: PartitionIndex,
        /// The broker's error.
        refusal: Refusal,
    },
    /// The partition is not assigned to this consumer.
    #[error(
        "topic `{topic}` partition {partition} is not assigned to this consumer: assign it first"
    )]
    NotAssigned {
        topic: String,
        partition: PartitionIndex,
    },
}

/// An error from a group consumer. If the group coordinator moves or is briefly unreachable, the consumer retries and
/// reports no error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GroupConsumeError {
    /// An assigned partition cannot be read. The next call continues with the others.
    #[error(transparent)]
    Consume(#[from] ConsumeError),
    /// The coordinator rejected the consumer.
    #[error("{}", not_joined(group, refusal))]
    Refused {
        group: String,
        /// The broker's error.
        refusal: Refusal,
    },
    /// The consumer could not join within [`crate::GroupConsumerConfig::join_timeout`]. The next call keeps waiting.
    #[error(
        "this consumer could not join group `{group}` within {}. Last attempt: {last_failure}",
        format_duration(*waited)
    )]
    NotJoined {
        group: String,
        /// The time spent retrying.
        waited: Duration,
        /// Why the last attempt failed.
        last_failure: String,
    },
    /// The offsets to resume from could not be fetched. The next call retries.
    #[error(
        "the consumer of group `{group}` cannot resume reading yet. Call `next` to retry. Cause: {error}"
    )]
    Offsets {
        group: String,
        /// The error from the lookup.
        error: AdminError,
    },
    /// The consumer's runtime was shut down.
    #[error(
        "the consumer of group `{group}` stopped because its Tokio runtime shut down: close the consumer before \
         shutting down the runtime"
    )]
    Stopped { group: String },
}

/// An error from committing offsets. The partition's next owner reads the uncommitted records again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CommitError {
    /// The consumer was removed from its group, so it no longer owns its partitions. Other members may own them now.
    #[error(
        "group `{group}` removed this consumer (session or rebalance timeout), so nothing was committed. The \
         records read since the last commit will be read again. Call `next` to rejoin the group"
    )]
    NotAMember { group: String },
    /// The group coordinator rejected the commit, or did not answer in time.
    #[error(transparent)]
    Failed(#[from] AdminError),
    /// The consumer's runtime was shut down.
    #[error(
        "the consumer of group `{group}` stopped because its Tokio runtime shut down: close the consumer before \
         shutting down the runtime"
    )]
    Stopped { group: String },
}

/// An error from an administrative request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// The cluster rejected the request.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The request did not complete before the timeout.
    #[error(
        "the request to {question} timed out after {}{}. Last attempt: {}",
        format_duration(*waited),
        if *may_be_done { MAY_BE_DONE } else { "" },
        cause_only(last_failure)
    )]
    TimedOut {
        /// A description of the request.
        question: String,
        /// The time spent retrying.
        waited: Duration,
        /// Why the last attempt failed.
        last_failure: String,
        /// True if the request changes state and may have taken effect.
        may_be_done: bool,
    },
    /// The broker did not respond.
    #[error(
        "broker {node} does not answer: check that it is running and reachable. Cause: {reason}"
    )]
    NodeSilent {
        /// The broker's node id.
        node: u32,
        /// The cause of the failure.
        reason: String,
    },
    /// The cluster has no such node.
    #[error(
        "the cluster has no broker {asked}: its brokers are {}",
        known.iter().map(u32::to_string).collect::<Vec<_>>().join(",")
    )]
    UnknownNode {
        asked: u32,
        /// The ids of the cluster's brokers.
        known: Vec<u32>,
    },
}

const MAY_BE_DONE: &str = ", and may or may not have taken effect. Before you retry, check the current state \
    and `raftline cluster health`";

impl CommitError {
    /// Describes the error as [`AdminError::brief`] does.
    pub(crate) fn brief(&self) -> String {
        match self {
            Self::Failed(error) => error.brief(),
            other => other.to_string(),
        }
    }
}

impl AdminError {
    /// Describes the error without a timeout's outcome and advice, for a message that states its own.
    pub(crate) fn brief(&self) -> String {
        let mut error = self.clone();
        if let Self::TimedOut { may_be_done, .. } = &mut error {
            *may_be_done = false;
        }
        error.to_string()
    }

    /// Returns the error code if a broker rejected the request.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused(refusal) => Some(refusal.code),
            Self::TimedOut { .. } | Self::NodeSilent { .. } | Self::UnknownNode { .. } => None,
        }
    }
}

/// Removes the last sentence of a broker's error if it only says that the outcome is unknown. The client's own
/// messages state that already, with advice that suits the call.
pub(crate) fn cause_only(failure: &str) -> &str {
    failure
        .split_once(&format!(". {OUTCOME_UNKNOWN}"))
        .map_or(failure, |(cause, _)| cause)
}

/// Names the topic, unless the broker's error already does.
fn topic_prefix(topic: &str, refusal: &Refusal) -> String {
    let quoted = format!("`{topic}`");
    if refusal.message.contains(&quoted) {
        String::new()
    } else {
        format!("cannot send to topic {quoted}: ")
    }
}

/// Explains a rejected join, and names the group only once.
fn not_joined(group: &str, refusal: &Refusal) -> String {
    let named = format!("group `{group}`");
    match refusal.message.strip_prefix(&format!("{named}: ")) {
        None if refusal.message.contains(&named) => format!("cannot join the group: {refusal}"),
        cause => format!("cannot join {named}: {}", cause.unwrap_or(&refusal.message)),
    }
}

/// Suggests checking the addresses, unless a broker did answer. That attempt's reason has its own advice.
fn address_advice(tried: &Attempts) -> &'static str {
    if tried.has(AttemptKind::LoginInterrupted) || tried.has(AttemptKind::PlaintextListener) {
        ""
    } else if tried.all(|kind| kind == AttemptKind::UnresolvedHost) {
        ". Check the host names"
    } else {
        ". Check that the brokers are running, and that these are their gRPC addresses"
    }
}

/// Explains each connection to a Kafka or HTTP port, with the gRPC address that the broker suggested.
fn wrong_ports(tried: &Attempts) -> String {
    let each = tried.0.iter().map(|attempt| {
        let address = &attempt.address;
        let grpc = match grpc_address(&attempt.reason) {
            Some(grpc) => format!("the gRPC port {grpc}"),
            None => "the broker's gRPC port".to_owned(),
        };
        let kind = if attempt.kind == AttemptKind::HttpPort {
            "an HTTP"
        } else {
            "a Kafka"
        };
        format!("{address} is {kind} port, but this client uses gRPC. Connect to {grpc}")
    });

    each.collect::<Vec<_>>().join(". ")
}
