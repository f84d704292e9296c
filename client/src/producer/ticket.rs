//! Tickets: futures that report the delivery result of each record. A batch's tickets share one result, so a record
//! needs no allocation of its own.

use crate::error::{DeliveryError, Outcome};
use crate::hooks::{Hook, ProducerInterceptor};
use crate::meters;
use crate::record::{Delivery, TopicPartition};
use parking_lot::Mutex;
use raftline_proto::ids::{NodeId, Offset, PartitionIndex, Term};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio::sync::Semaphore;

/// A future that resolves when a record is acknowledged or has failed. Dropping it does not cancel the delivery.
#[derive(Debug)]
#[must_use = "await this `Ticket`: it is the only way to learn whether the record was stored"]
pub struct Ticket {
    settlement: Arc<Settlement>,
    /// The record's index in its batch.
    index: u32,
    /// The index of this future's waker in the list of wakers that all records of its batch share.
    waker: Option<usize>,
}

impl Ticket {
    /// Returns the delivery result if it is already known.
    #[must_use]
    pub fn outcome_now(&self) -> Option<Result<Delivery, DeliveryError>> {
        match &*self.settlement.state.lock() {
            TicketState::Pending(_) => None,
            TicketState::Settled(result) => Some(self.of_record(result)),
        }
    }

    /// The partition that the record goes to.
    #[must_use]
    pub fn partition(&self) -> PartitionIndex {
        self.settlement.partition
    }

    fn of_record(
        &self,
        result: &Result<BatchDelivery, DeliveryError>,
    ) -> Result<Delivery, DeliveryError> {
        result.as_ref().map_err(Clone::clone).map(|batch| Delivery {
            partition: self.settlement.partition,
            offset: batch.base_offset + u64::from(self.index),
            term: batch.term,
            durable_on: batch.durable_on.clone(),
            duplicate: batch.duplicate,
        })
    }
}

impl Future for Ticket {
    type Output = Result<Delivery, DeliveryError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let ticket = self.get_mut();
        match &mut *ticket.settlement.state.lock() {
            TicketState::Settled(result) => Poll::Ready(ticket.of_record(result)),
            TicketState::Pending(wakers) => {
                match ticket.waker {
                    Some(slot) => wakers[slot].clone_from(context.waker()),
                    None => {
                        ticket.waker = Some(wakers.len());
                        wakers.push(context.waker().clone());
                    }
                }
                Poll::Pending
            }
        }
    }
}

/// The delivery result that the futures (tickets) of one batch's records share.
#[derive(Debug)]
pub(crate) struct Settlement {
    partition: PartitionIndex,
    state: Mutex<TicketState>,
}

#[derive(Debug)]
enum TicketState {
    Pending(Vec<Waker>),
    Settled(Result<BatchDelivery, DeliveryError>),
}

/// The location and durability of an acknowledged batch.
#[derive(Clone, Debug)]
pub(crate) struct BatchDelivery {
    pub(crate) base_offset: Offset,
    pub(crate) term: Term,
    pub(crate) durable_on: Arc<[NodeId]>,
    pub(crate) duplicate: bool,
}

/// The handle that resolves the delivery futures of a batch's records. Dropping it fails them as stopped, so that none
/// waits forever.
#[derive(Debug)]
pub(crate) struct Settler {
    settlement: Arc<Settlement>,
    budget: Arc<Semaphore>,
    /// The bytes that the batch counts against the producer's limit on in-flight bytes. They are released when it is
    /// acknowledged or fails.
    charged_bytes: usize,
    /// Whether the batch may have been stored. This is reported to its records if the producer stops before the batch
    /// has a result.
    outcome: Outcome,
    settled: bool,
    records: u32,
    observers: Option<Observers>,
}

/// The data needed to report a batch's result to metrics and interceptors.
#[derive(Debug)]
pub(crate) struct Observers {
    pub(crate) topic: Arc<str>,
    /// When the first record was queued.
    pub(crate) since: tokio::time::Instant,
    pub(crate) interceptors: Vec<Hook<dyn ProducerInterceptor>>,
}

impl Settler {
    pub(crate) fn new(partition: PartitionIndex, budget: Arc<Semaphore>) -> Self {
        let settlement = Settlement {
            partition,
            state: Mutex::new(TicketState::Pending(Vec::new())),
        };

        Self {
            settlement: Arc::new(settlement),
            budget,
            charged_bytes: 0,
            outcome: Outcome::NotStored,
            settled: false,
            records: 0,
            observers: None,
        }
    }

    pub(crate) fn observed_by(mut self, observers: Observers) -> Self {
        self.observers = Some(observers);
        self
    }

    /// Creates the delivery future for the record at `index`, which counts `charged_bytes` against the in-flight limit.
    pub(crate) fn ticket(&mut self, index: u32, charged_bytes: usize) -> Ticket {
        self.charged_bytes += charged_bytes;
        self.records += 1;
        Ticket {
            settlement: self.settlement.clone(),
            index,
            waker: None,
        }
    }

    /// Creates a delivery future for the whole batch, which a flush waits for.
    pub(crate) fn watch(&self) -> Ticket {
        Ticket {
            settlement: self.settlement.clone(),
            index: 0,
            waker: None,
        }
    }

    /// Records that the batch was sent, and so may be in the log.
    pub(crate) fn note_sent(&mut self) {
        self.outcome = Outcome::Unknown;
    }

    pub(crate) fn settle(mut self, result: Result<BatchDelivery, DeliveryError>) {
        self.finish(result);
    }

    fn finish(&mut self, result: Result<BatchDelivery, DeliveryError>) {
        if let Some(Observers {
            topic,
            since,
            interceptors,
        }) = self.observers.take()
        {
            meters::produced(&topic, self.records, since.elapsed(), &result);
            let partition = TopicPartition::new(topic, self.settlement.partition);
            for hook in interceptors {
                hook.0.on_acknowledgement(
                    &partition,
                    self.records,
                    self.watch().of_record(&result).as_ref(),
                );
            }
        }

        self.settled = true;
        let before = std::mem::replace(
            &mut *self.settlement.state.lock(),
            TicketState::Settled(result),
        );

        self.budget.add_permits(self.charged_bytes);
        let TicketState::Pending(wakers) = before else {
            unreachable!("a batch is settled once: settle takes self")
        };
        wakers.into_iter().for_each(Waker::wake);
    }
}

impl Drop for Settler {
    fn drop(&mut self) {
        if !self.settled {
            self.finish(Err(DeliveryError::Stopped {
                outcome: self.outcome,
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn tickets_of_one_batch_get_consecutive_offsets() {
        let budget = Arc::new(Semaphore::new(0));
        let mut settler = Settler::new(PartitionIndex(3), budget.clone());
        let first = settler.ticket(0, 10);
        let second = settler.ticket(1, 20);
        assert!(first.outcome_now().is_none());

        let delivery = BatchDelivery {
            base_offset: Offset(100),
            term: Term(2),
            durable_on: Arc::from([NodeId(1)]),
            duplicate: false,
        };

        let waiting = tokio::spawn(second);
        tokio::task::yield_now().await;
        settler.settle(Ok(delivery));
        assert_eq!(first.await.expect("delivered").offset, Offset(100));
        assert_eq!(
            waiting.await.expect("joined").expect("delivered").offset,
            Offset(101)
        );
        assert_eq!(budget.available_permits(), 30);
    }

    #[tokio::test]
    async fn dropping_the_settler_resolves_its_tickets() {
        let mut settler = Settler::new(PartitionIndex(0), Arc::new(Semaphore::new(0)));
        let ticket = settler.ticket(0, 1);
        settler.note_sent();
        drop(settler);
        assert_eq!(
            ticket.await.expect_err("stopped").outcome(),
            Outcome::Unknown
        );
    }
}
