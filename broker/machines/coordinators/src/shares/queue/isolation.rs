//! Separates a bad record from the records that were delivered with it.
//!
//! A worker that crashes or hangs loses all of its records, and the queue cannot see which one was the cause. They all
//! become *suspects*, and are delivered in ever smaller company. The queue gives up on a lost record only if no other
//! record can have caused the loss.

use super::{Holder, Queue};
use crate::shares::limits::SUSPECTS_AT_ONCE;
use crate::shares::unfinished::Slot;

/// The other records that a worker may hold along with a record, strictest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Company {
    /// No record from any partition or broker.
    Alone,
    /// Up to [`SUSPECTS_AT_ONCE`] records in all from this broker.
    Few,
    #[default]
    Any,
}

/// The records that a worker holds in all queues of this broker, and the rules for giving it more.
#[derive(Clone, Copy, Debug, Default)]
pub struct Workload {
    pub records: usize,
    /// The strictest limit among the held records.
    pub company: Company,
    /// Whether the worker may hold or receive records from other brokers.
    pub has_other_sources: bool,
    /// Whether the worker acknowledges whole polls, so that any release may be due to another record.
    pub works_in_batches: bool,
    /// Whether a suspect is delivered even to a worker that is too busy for it.
    pub is_limit_waived: bool,
    /// The limit of a suspect for which the worker was too busy. It then gets no other records, so that it drains.
    pub awaited: Option<Company>,
}

impl Company {
    const fn records_max(self) -> usize {
        match self {
            Self::Alone => 1,
            Self::Few => SUSPECTS_AT_ONCE,
            Self::Any => usize::MAX,
        }
    }
}

impl Workload {
    /// Returns whether a suspect keeps the worker from receiving more records.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.awaited.is_some() || self.records >= self.company.records_max()
    }

    /// Returns the limit under which the worker may receive a record now, or `None` if the record must wait.
    pub(super) fn admit(&mut self, company: Company) -> Option<Company> {
        let is_busy_elsewhere = company == Company::Alone && self.has_other_sources;
        if self.records < company.records_max() && !is_busy_elsewhere {
            Some(company)
        } else if self.is_limit_waived {
            Some(Company::Any)
        } else {
            self.awaited = Some(company);
            None
        }
    }
}

impl Queue {
    /// Adds a session's records in this queue to `workload`, and returns whether there are any.
    pub fn add_workload(&self, holder: Holder, workload: &mut Workload) -> bool {
        let Some(holding) = self.records.holdings.get(&holder) else {
            return false;
        };
        workload.records += holding.records;
        workload.company = workload.company.min(holding.company);
        true
    }

    /// Notes that a session's worker may have received records from another queue.
    pub fn note_company(&mut self, holder: Holder) {
        if let Some(holding) = self.records.holdings.get_mut(&holder) {
            holding.is_alone = false;
        }
    }

    /// Returns the limit for a record's next delivery. One loss sets none, because its usual cause is a restart.
    pub(super) fn company_of(&self, slot: Slot, workload: &Workload) -> Company {
        let is_last = slot.deliveries.saturating_add(1) >= self.settings.deliveries_max;
        let is_suspect = slot.suspicion > 0 || (workload.works_in_batches && slot.deliveries > 0);
        match slot.suspicion {
            _ if is_last && is_suspect => Company::Alone,
            0 | 1 => Company::Any,
            2 => Company::Few,
            _ => Company::Alone,
        }
    }
}
