//! The rules by which an operation changes the state of one transactional id.

use super::limits::{PARTICIPANTS_MAX, TransactionsConfig};
use super::record::{Participant, Transaction, TransactionState};
use super::types::{Operation, TransactionError, TransactionResponse};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;
use raftline_machines::history::LogHistory;
use raftline_proto::ids::ProducerId;
use raftline_proto::time::Timestamp;
use raftline_proto::transactions::{EPOCH_MAX, Outcome, Producer, Serial};

/// The result of an operation that does not fail.
#[derive(Debug)]
pub(super) struct Decision {
    /// The id's new state, if it changes.
    pub write: Option<Transaction>,
    /// The response, or `None` if the operation must be decided again after the current transaction is complete.
    pub response: Option<TransactionResponse>,
}

/// The inputs of a decision, apart from the operation and the id's state.
#[derive(Clone, Copy)]
pub(super) struct Inputs<'a> {
    pub config: &'a TransactionsConfig,
    pub history: &'a LogHistory,
    pub now: Timestamp,
    pub spare: Option<ProducerId>,
}

type Decided = Result<Decision, TransactionError>;

const WAIT: Decided = Ok(Decision {
    write: None,
    response: None,
});

const fn answer(response: TransactionResponse) -> Decided {
    Ok(Decision {
        write: None,
        response: Some(response),
    })
}

/// Returns the decision to write `next`, and to answer with its owner.
fn write(next: Transaction) -> Decided {
    Ok(Decision {
        response: Some(TransactionResponse::Owner(next.owner())),
        write: Some(next),
    })
}

/// Decides an operation on an id whose state is `current`.
pub(super) fn decide(
    current: Option<&Transaction>,
    operation: &Operation,
    inputs: Inputs<'_>,
) -> Decided {
    let owned = match current {
        Some(current) if current.is_retired(inputs.history) => Err(TransactionError::Fenced),
        Some(current) => Ok(current),
        None => Err(TransactionError::WrongProducerId),
    };

    let decided = match *operation {
        Operation::Init {
            timeout_ms,
            resumes,
        } => init(current, timeout_ms, resumes, inputs),
        Operation::Add {
            producer,
            ref participants,
        } => add(owned?, producer, participants, inputs),
        Operation::Verify {
            producer,
            ref participants,
        } => verify(owned?, producer, participants),
        Operation::End {
            producer,
            outcome,
            raises_epoch,
        } => end(owned?, producer, (outcome, raises_epoch), inputs),
        Operation::Abort { started } => match current.ok_or(TransactionError::UnknownId)? {
            current
                if current.state == TransactionState::Ongoing
                    && (started.is_none() || started == current.started) =>
            {
                write(force_abort(current, inputs.now))
            }
            _ => Err(TransactionError::InvalidState),
        },
        Operation::Describe => answer(TransactionResponse::Described(
            current.ok_or(TransactionError::UnknownId)?.clone(),
        )),
    };

    match decided {
        // A setback has given the id a new producer id, so the sender is an earlier instance.
        Err(TransactionError::WrongProducerId) if inputs.history.own_setback().is_some() => {
            Err(TransactionError::Fenced)
        }
        decided => decided,
    }
}

fn init(
    current: Option<&Transaction>,
    timeout_ms: i32,
    resumes: Option<Producer>,
    inputs: Inputs<'_>,
) -> Decided {
    let timeout = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
    if timeout.is_zero() || timeout > inputs.config.timeout_max {
        return Err(TransactionError::InvalidTimeout);
    }

    let is_retired = current.is_some_and(|current| current.is_retired(inputs.history));
    if let Some(current) = current {
        let is_retry = resumes.is_some() && resumes == current.previous;
        if !is_retry && resumes.is_some_and(|resumes| resumes != current.owner()) {
            return Err(TransactionError::Fenced);
        }

        match current.state {
            TransactionState::Prepare(_) => return WAIT,
            TransactionState::Ongoing => {
                let aborted = Transaction {
                    previous: resumes,
                    ..force_abort(current, inputs.now)
                };
                return Ok(Decision {
                    write: Some(aborted),
                    response: None,
                });
            }
            TransactionState::Empty | TransactionState::Complete(_) => {}
        }

        if is_retry && !is_retired && current.producer.epoch < EPOCH_MAX {
            return answer(TransactionResponse::Owner(current.producer));
        }
    }

    let raised = current
        .map(|current| raised(current.producer))
        .filter(|raised| raised.epoch < EPOCH_MAX && !is_retired);
    let Some(producer) = raised.or(inputs.spare.map(|id| Producer { id, epoch: 0 })) else {
        return answer(TransactionResponse::NeedsProducerId);
    };

    write(Transaction {
        producer,
        next_id: None,
        previous: resumes,
        timeout,
        state: TransactionState::Empty,
        serial: current.map_or(Serial::NONE, |current| current.serial),
        raises_epoch: false,
        is_forced: false,
        participants: BTreeSet::new(),
        started: None,
        updated: inputs.now,
        stamp: current
            .and_then(|current| current.stamp)
            .max(inputs.history.stamp()),
    })
}

fn add(
    current: &Transaction,
    producer: Producer,
    participants: &[Participant],
    Inputs { now, history, .. }: Inputs<'_>,
) -> Decided {
    check_owner(current, producer)?;
    let joined = |serial| {
        Some(TransactionResponse::Joined {
            serial,
            missing: Vec::new(),
        })
    };
    let mut next = match current.state {
        TransactionState::Prepare(_) => return WAIT,
        TransactionState::Ongoing
            if participants
                .iter()
                .all(|it| current.participants.contains(it)) =>
        {
            return Ok(Decision {
                write: None,
                response: joined(current.serial),
            });
        }
        TransactionState::Ongoing => current.clone(),
        TransactionState::Empty | TransactionState::Complete(_) => Transaction {
            previous: None,
            state: TransactionState::Ongoing,
            serial: current.serial.next(),
            raises_epoch: false,
            is_forced: false,
            started: Some(now),
            stamp: current.stamp.max(history.stamp()),
            ..current.clone()
        },
    };

    next.participants.extend(participants.iter().cloned());
    next.updated = now;
    if next.participants.len() > PARTICIPANTS_MAX {
        return Err(TransactionError::OverLimit);
    }

    Ok(Decision {
        response: joined(next.serial),
        write: Some(next),
    })
}

fn verify(current: &Transaction, producer: Producer, participants: &[Participant]) -> Decided {
    check_owner(current, producer)?;
    let is_ongoing = current.state == TransactionState::Ongoing;
    let missing = participants
        .iter()
        .filter(|it| !(is_ongoing && current.participants.contains(it)));
    answer(TransactionResponse::Joined {
        serial: current.serial,
        missing: missing.map(|it| it.group).collect(),
    })
}

fn end(
    current: &Transaction,
    producer: Producer,
    (outcome, raises_epoch): (Outcome, bool),
    inputs: Inputs<'_>,
) -> Decided {
    let decided = match current.state {
        TransactionState::Prepare(decided) | TransactionState::Complete(decided) => Some(decided),
        TransactionState::Empty | TransactionState::Ongoing => None,
    };
    let repeat = || match decided == Some(outcome) {
        true => answer(TransactionResponse::Owner(current.owner())),
        false => Err(TransactionError::InvalidState),
    };
    if decided.is_some() && current.previous == Some(producer) {
        // After a forced abort, only a client that can take a new epoch from the response may continue.
        let may_continue =
            outcome == Outcome::Abort && raises_epoch && current.producer.epoch < EPOCH_MAX;
        return if current.is_forced && !may_continue {
            Err(TransactionError::Fenced)
        } else {
            repeat()
        };
    }

    check_owner(current, producer)?;
    if current.state != TransactionState::Ongoing {
        // A client of version 2 may abort without knowing whether a batch of its transaction has arrived.
        if !(raises_epoch && outcome == Outcome::Abort) {
            return if current.raises_epoch {
                Err(TransactionError::InvalidState)
            } else {
                repeat()
            };
        }

        if current.state.is_open() {
            return WAIT;
        }
    }

    let mut next = Transaction {
        previous: raises_epoch.then_some(producer),
        state: TransactionState::Prepare(outcome),
        raises_epoch,
        is_forced: false,
        updated: inputs.now,
        ..current.clone()
    };

    if raises_epoch {
        next.producer = raised(producer);
    }

    if next.producer.epoch == EPOCH_MAX {
        let Some(spare) = inputs.spare else {
            return answer(TransactionResponse::NeedsProducerId);
        };
        next.next_id = Some(spare);
    }

    write(next)
}

/// Returns the decision to abort an ongoing transaction without its producer. The higher epoch fences the producer's
/// later batches, which would otherwise begin a transaction with only a part of the records.
pub(super) fn force_abort(current: &Transaction, now: Timestamp) -> Transaction {
    Transaction {
        producer: raised(current.producer),
        previous: Some(current.producer),
        state: TransactionState::Prepare(Outcome::Abort),
        raises_epoch: true,
        is_forced: true,
        updated: now,
        ..current.clone()
    }
}

/// Returns the state after all markers of `prepared` are committed.
pub(super) fn complete(prepared: &Transaction, outcome: Outcome, now: Timestamp) -> Transaction {
    Transaction {
        producer: prepared.owner(),
        next_id: None,
        state: TransactionState::Complete(outcome),
        participants: BTreeSet::new(),
        updated: now,
        ..*prepared
    }
}

fn check_owner(current: &Transaction, producer: Producer) -> Result<(), TransactionError> {
    let known = [
        Some(current.owner()),
        Some(current.producer),
        current.previous,
    ];

    if producer == current.owner() && producer.epoch < EPOCH_MAX {
        Ok(())
    } else if known
        .into_iter()
        .flatten()
        .any(|known| known.id == producer.id)
    {
        Err(TransactionError::Fenced)
    } else {
        Err(TransactionError::WrongProducerId)
    }
}

fn raised(producer: Producer) -> Producer {
    Producer {
        epoch: producer.epoch.saturating_add(1).min(EPOCH_MAX),
        ..producer
    }
}
