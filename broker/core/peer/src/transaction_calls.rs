//! Encodes the requests to transaction coordinators, the markers that they send, and the answers to both.

use bytes::Bytes;
use prost::Message;
use raftline_coordinators::transactions::record::{Participant, Transaction, TransactionState};
use raftline_coordinators::transactions::types::{
    Operation, TransactionAnswer, TransactionError, TransactionListing, TransactionRequest,
    TransactionResponse,
};
use raftline_machines::machine::{CallRequest, MarkerWrite};
use raftline_proto::ids::{GroupId, ProducerId};
use raftline_proto::metadata::HistoryStamp;
use raftline_proto::peer as pb;
use raftline_proto::peer::transaction_call::{self as call, Operation as Wire};
use raftline_proto::peer::transaction_reply::{self as reply, Outcome as Replied};
use raftline_proto::time::Timestamp;
use raftline_proto::transactions::{EPOCH_MAX, Marker, Outcome, Producer, Serial};

/// A decoded request from another broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionCall {
    Coordinator(TransactionRequest),
    Participant(CallRequest),
}

/// Whether a partition has committed a transaction marker, or the reason why it has not.
pub type MarkerAnswer = Result<(), TransactionError>;

impl TransactionCall {
    /// Encodes the call. A request for counts or about a pause is never forwarded, and cannot be decoded.
    #[must_use]
    pub fn encode(self) -> Bytes {
        let mut message = pb::TransactionCall::default();
        let (sender, operation) = match self {
            Self::Coordinator(TransactionRequest::One {
                id,
                operation,
                spare,
            }) => {
                message.transactional_id = id;
                message.spare_producer_id = spare.map(|id| id.0);
                if let Operation::Abort { started } = operation {
                    message.aborted_start = started.map(Timestamp::get);
                }
                encode_operation(operation)
            }
            Self::Coordinator(TransactionRequest::List(states)) => (
                None,
                Wire::List(call::States {
                    states: states.iter().map(|it| it.name().into()).collect(),
                }),
            ),
            Self::Coordinator(TransactionRequest::ListOpen(stamp)) => {
                (None, Wire::ListOpen(stamp.0))
            }
            Self::Coordinator(
                TransactionRequest::Count
                | TransactionRequest::PauseCommits(_)
                | TransactionRequest::ResumeCommits(_),
            ) => return Bytes::new(),
            Self::Participant(
                request @ (CallRequest::Marker(write) | CallRequest::OffsetsMarker(write)),
            ) => {
                let marker = call::Marker {
                    end: Some(encode_end(write.marker.outcome, write.raises_epoch)),
                    serial: write.marker.serial.0,
                    coordinator_epoch: write.marker.coordinator_epoch,
                    is_for_offsets: matches!(request, CallRequest::OffsetsMarker(_)),
                };
                (Some(write.producer), Wire::Marker(marker))
            }
        };

        message.producer = sender.map(encode_producer);
        message.operation = Some(operation);
        message.encode_to_vec().into()
    }

    /// Decodes a call. Returns `None` if it is malformed.
    #[must_use]
    pub fn decode(bytes: Bytes) -> Option<Self> {
        let message = pb::TransactionCall::decode(bytes).ok()?;
        let sender = message.producer.and_then(decode_producer);
        let operation = match message.operation? {
            Wire::Init(timeout_ms) => Operation::Init {
                timeout_ms,
                resumes: sender,
            },
            Wire::Add(all) => Operation::Add {
                producer: sender?,
                participants: decode_participants(all),
            },
            Wire::Verify(all) => Operation::Verify {
                producer: sender?,
                participants: decode_participants(all),
            },
            Wire::End(end) => Operation::End {
                producer: sender?,
                outcome: outcome(end),
                raises_epoch: end.raises_epoch,
            },
            Wire::Abort(_) => Operation::Abort {
                started: message.aborted_start.map(Timestamp),
            },
            Wire::Describe(_) => Operation::Describe,
            Wire::List(list) => {
                let states = list.states.iter().map(|name| TransactionState::named(name));
                return Some(Self::Coordinator(TransactionRequest::List(
                    states.collect::<Option<_>>()?,
                )));
            }
            Wire::ListOpen(stamp) => {
                let request = TransactionRequest::ListOpen(HistoryStamp(stamp));
                return Some(Self::Coordinator(request));
            }
            Wire::Marker(call::Marker {
                end,
                serial,
                coordinator_epoch,
                is_for_offsets,
            }) => {
                let marker = Marker {
                    outcome: outcome(end?),
                    serial: Serial(serial),
                    coordinator_epoch,
                };
                let write = MarkerWrite {
                    producer: sender?,
                    marker,
                    raises_epoch: end?.raises_epoch,
                };

                let request = if is_for_offsets {
                    CallRequest::OffsetsMarker
                } else {
                    CallRequest::Marker
                };
                return Some(Self::Participant(request(write)));
            }
        };

        let id = message.transactional_id;
        let spare = message.spare_producer_id.map(ProducerId);
        Some(Self::Coordinator(TransactionRequest::One {
            id,
            operation,
            spare,
        }))
    }
}

/// Returns the `TransactionReply` for another broker. Counts and pauses are never forwarded, and become an error.
#[must_use]
pub fn encode_answer(answer: TransactionAnswer) -> Bytes {
    let listing = |it: TransactionListing| reply::Listing {
        transactional_id: it.id,
        producer: Some(encode_producer(it.producer)),
        state: it.state.name().into(),
        started_ms: it.started.map(Timestamp::get),
    };
    let outcome = match answer {
        Err(error) => Replied::Error(error.code().into()),
        Ok(TransactionResponse::Owner(owner)) => Replied::Owner(encode_producer(owner)),
        Ok(TransactionResponse::Joined { serial, missing }) => Replied::Joined(reply::Joined {
            serial: serial.0,
            missing: missing.iter().map(|it| it.0).collect(),
        }),
        Ok(TransactionResponse::Described(transaction)) => {
            Replied::Described(transaction.encode().into())
        }
        Ok(TransactionResponse::Listed(all)) => Replied::Listed(reply::Listings {
            listings: all.into_iter().map(listing).collect(),
        }),
        Ok(TransactionResponse::NeedsProducerId) => Replied::NeedsProducerId(pb::Done {}),
        Ok(TransactionResponse::Counted { .. } | TransactionResponse::Paused) => {
            Replied::Error(TransactionError::Unavailable.code().into())
        }
    };

    pb::TransactionReply {
        outcome: Some(outcome),
    }
    .encode_to_vec()
    .into()
}

/// Decodes a coordinator's answer. A malformed one leaves the outcome unknown.
pub fn decode_answer(bytes: Bytes) -> TransactionAnswer {
    let listing = |it: reply::Listing| {
        let producer = decode_producer(it.producer?)?;
        let state = TransactionState::named(&it.state)?;
        Some(TransactionListing {
            id: it.transactional_id,
            producer,
            state,
            started: it.started_ms.map(Timestamp),
        })
    };

    let decode = || {
        Some(Ok(
            match pb::TransactionReply::decode(bytes).ok()?.outcome? {
                Replied::Error(code) => {
                    return TransactionError::of_code(code.try_into().ok()?).map(Err);
                }
                Replied::Owner(owner) => TransactionResponse::Owner(decode_producer(owner)?),
                Replied::Joined(reply::Joined { serial, missing }) => TransactionResponse::Joined {
                    serial: Serial(serial),
                    missing: missing.into_iter().map(GroupId).collect(),
                },
                Replied::Described(bytes) => {
                    TransactionResponse::Described(Transaction::decode(&bytes).ok()?)
                }
                Replied::Listed(all) => TransactionResponse::Listed(
                    all.listings
                        .into_iter()
                        .map(listing)
                        .collect::<Option<_>>()?,
                ),
                Replied::NeedsProducerId(_) => TransactionResponse::NeedsProducerId,
            },
        ))
    };

    decode().unwrap_or(Err(TransactionError::Unavailable))
}

/// Returns the `TransactionReply` for a marker's sender, which is empty on success.
#[must_use]
pub fn encode_marker_answer(answer: MarkerAnswer) -> Bytes {
    answer.map_or_else(|error| encode_answer(Err(error)), |()| Bytes::new())
}

/// Returns `Ok` for an empty `TransactionReply`, and otherwise its error.
pub fn decode_marker_answer(bytes: Bytes) -> MarkerAnswer {
    if bytes.is_empty() {
        Ok(())
    } else {
        decode_answer(bytes).and(Err(TransactionError::Unavailable))
    }
}

fn encode_operation(operation: Operation) -> (Option<Producer>, Wire) {
    let all = |participants: Vec<Participant>| {
        let one = |it: Participant| call::Participant {
            topic: it.topic,
            partition: it.partition,
            group: it.group.0,
        };
        call::Participants {
            participants: participants.into_iter().map(one).collect(),
        }
    };

    match operation {
        Operation::Init {
            timeout_ms,
            resumes,
        } => (resumes, Wire::Init(timeout_ms)),
        Operation::Add {
            producer,
            participants,
        } => (Some(producer), Wire::Add(all(participants))),
        Operation::Verify {
            producer,
            participants,
        } => (Some(producer), Wire::Verify(all(participants))),
        Operation::End {
            producer,
            outcome,
            raises_epoch,
        } => (Some(producer), Wire::End(encode_end(outcome, raises_epoch))),
        Operation::Abort { .. } => (None, Wire::Abort(pb::Done {})),
        Operation::Describe => (None, Wire::Describe(pb::Done {})),
    }
}

fn decode_participants(all: call::Participants) -> Vec<Participant> {
    let one = |it: call::Participant| Participant {
        topic: it.topic,
        partition: it.partition,
        group: GroupId(it.group),
    };
    all.participants.into_iter().map(one).collect()
}

fn encode_end(outcome: Outcome, raises_epoch: bool) -> call::End {
    call::End {
        commits: outcome == Outcome::Commit,
        raises_epoch,
    }
}

const fn outcome(end: call::End) -> Outcome {
    if end.commits {
        Outcome::Commit
    } else {
        Outcome::Abort
    }
}

fn encode_producer(producer: Producer) -> call::Producer {
    call::Producer {
        id: producer.id.0,
        epoch: producer.epoch.into(),
    }
}

fn decode_producer(producer: call::Producer) -> Option<Producer> {
    let epoch = u16::try_from(producer.epoch)
        .ok()
        .filter(|epoch| *epoch <= EPOCH_MAX)?;
    Some(Producer {
        id: ProducerId(producer.id),
        epoch,
    })
}
