//! Reserves memory for a large request, from the arrival of its first bytes until it is served. The memory is reserved
//! before the request's permissions can be checked.

use super::Admission;
use crate::fair_budget::{FairBudget, Reservation};
use crate::limits::KAFKA_FRAME_TIMEOUT;
use raftline_config::security::AclMode;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The memory reserved for one request, returned on drop.
pub struct ReceiveMemory {
    _reservation: Reservation,
    /// The time by which the whole request must have arrived, even if bytes keep arriving slowly. `None` if ACLs are
    /// not enforced, because clients are then trusted.
    deadline: Option<Instant>,
}

impl Admission {
    /// Waits until `bytes` can be reserved from `budget`.
    ///
    /// If ACLs are enforced, each principal is limited to its share of the budget, and must send at least 1 MiB per
    /// second after a grace period. Without ACLs neither limit applies: clients are trusted, and usually all have the
    /// same principal.
    pub async fn reserve_memory(
        &self,
        budget: &FairBudget,
        principal: &Arc<str>,
        bytes: usize,
    ) -> ReceiveMemory {
        let is_trusted = self.security.config.acls != AclMode::Enforce;
        let reservation = budget
            .reserve((!is_trusted).then_some(principal), bytes)
            .await;
        ReceiveMemory::new(reservation, (!is_trusted).then_some(bytes))
    }

    /// Does the same as [`Admission::reserve_memory`] if that needs no wait.
    pub fn try_reserve_memory(
        &self,
        budget: &FairBudget,
        principal: &Arc<str>,
        bytes: usize,
    ) -> Option<ReceiveMemory> {
        let is_trusted = self.security.config.acls != AclMode::Enforce;
        let reservation = budget.try_reserve((!is_trusted).then_some(principal), bytes)?;
        Some(ReceiveMemory::new(
            reservation,
            (!is_trusted).then_some(bytes),
        ))
    }
}

impl ReceiveMemory {
    /// `timed_bytes` is the size of a request that must arrive at the minimum rate.
    fn new(reservation: Reservation, timed_bytes: Option<usize>) -> Self {
        let allowed =
            |bytes: usize| KAFKA_FRAME_TIMEOUT + Duration::from_millis(bytes.div_ceil(1024) as u64);
        Self {
            _reservation: reservation,
            deadline: timed_bytes.map(|bytes| Instant::now() + allowed(bytes)),
        }
    }

    /// Returns how long to wait for the next bytes of the request.
    pub fn read_timeout(&self) -> Duration {
        self.deadline
            .map_or(Duration::MAX, |deadline| {
                deadline.saturating_duration_since(Instant::now())
            })
            .min(KAFKA_FRAME_TIMEOUT)
    }
}
