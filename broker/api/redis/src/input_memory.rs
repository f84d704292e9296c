//! Reserves memory for a connection's incomplete command and open transaction, whose final size is unknown.
//!
//! The reservation grows in steps, but never waits for a step: connections that each hold a part could wait for each
//! other forever. Without a free step, the connection waits once for the largest possible size, from another budget.

use crate::limits::{TRANSACTION_BYTES_MAX, UNRESERVED_BYTES_MAX};
use raftline_services::admission::receive_memory::ReceiveMemory;
use raftline_services::broker::Broker;
use std::sync::Arc;
use std::time::Duration;

/// The memory of one connection's input, returned on drop.
#[derive(Default)]
pub(crate) struct InputMemory {
    /// Reservations of [`UNRESERVED_BYTES_MAX`] each.
    steps: Vec<ReceiveMemory>,
    largest: Option<ReceiveMemory>,
}

impl InputMemory {
    /// Waits until the connection may hold `bytes`.
    pub async fn grow_to(&mut self, broker: &Broker, principal: &Arc<str>, bytes: usize) {
        let admission = &broker.admission;
        let budgets = &broker.budgets;
        while self.largest.is_none() && bytes > (self.steps.len() + 1) * UNRESERVED_BYTES_MAX {
            match admission.try_reserve_memory(
                &budgets.redis_buffers,
                principal,
                UNRESERVED_BYTES_MAX,
            ) {
                Some(step) => self.steps.push(step),
                None => {
                    let reserving = admission.reserve_memory(
                        &budgets.redis_commands,
                        principal,
                        TRANSACTION_BYTES_MAX,
                    );
                    self.largest = Some(Box::pin(reserving).await);
                    self.steps.clear();
                }
            }
        }
    }

    /// Returns how long to wait for more input. A client that holds reserved memory must keep sending.
    pub fn read_timeout(&self) -> Duration {
        self.largest
            .as_ref()
            .or(self.steps.last())
            .map_or(Duration::MAX, ReceiveMemory::read_timeout)
    }
}
