//! Reserves memory for the lists of a request before they are decoded.
//!
//! A list element can take one byte on the wire, but hundreds once it is decoded and has its result. The budgets for
//! received bytes therefore do not bound that memory.

use super::Admission;
use super::receive_memory::ReceiveMemory;
use crate::budgets::Budgets;
use crate::limits::{
    LIST_ELEMENT_BYTES, LIST_NAME_COPIES, LISTS_BYTES_MAX, ORDINARY_LISTS_BYTES_MAX,
    UNCOUNTED_LISTS_BYTES_MAX,
};
use crate::request::{RequestContext, Work};

/// The size of all lists of one request, including nested ones.
#[derive(Clone, Copy, Debug, Default)]
pub struct ListSize {
    pub elements: usize,
    /// The bytes of names that apply to nested elements, counted once per element, such as a topic's name for each of
    /// its partitions.
    pub repeated_name_bytes: usize,
}

/// The error of a request whose lists would need too much memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the request was rejected, because its lists would need more than {} MiB of memory. Split it into smaller requests",
    LISTS_BYTES_MAX >> 20
)]
pub struct ListsTooLong;

impl ListSize {
    /// Returns whether the request must call [`Admission::reserve_lists`].
    pub const fn is_counted(self) -> bool {
        self.bytes() > UNCOUNTED_LISTS_BYTES_MAX
    }

    /// Returns whether the lists are longer than those of any ordinary producer or consumer.
    pub const fn is_long(self) -> bool {
        self.bytes() > ORDINARY_LISTS_BYTES_MAX
    }

    pub const fn is_too_long(self) -> bool {
        self.bytes() > LISTS_BYTES_MAX
    }

    /// Estimates the memory that handling the request needs.
    pub const fn bytes(self) -> usize {
        let names = self.repeated_name_bytes.saturating_mul(LIST_NAME_COPIES);
        names.saturating_add(self.elements.saturating_mul(LIST_ELEMENT_BYTES))
    }

    /// Estimates the size of a response with one result per element.
    pub const fn response_bytes(self) -> usize {
        self.bytes() / 4
    }
}

impl Budgets {
    /// Returns whether a fetch that holds memory for its lists may wait long for records. Such fetches always leave
    /// space for the largest request.
    pub fn lets_fetch_wait(&self) -> bool {
        self.fetch_lists.used() + LISTS_BYTES_MAX <= self.fetch_lists.capacity()
    }
}

impl Admission {
    /// Waits for the memory to decode and handle a request's lists. Drop the result before waiting for the client.
    ///
    /// # Errors
    /// Fails at once if the lists exceed the limit for one request.
    pub async fn reserve_lists(
        &self,
        budgets: &Budgets,
        request: &RequestContext,
        size: ListSize,
    ) -> Result<ReceiveMemory, ListsTooLong> {
        if size.is_too_long() {
            return Err(ListsTooLong);
        }

        let budget = match size.is_long() {
            _ if request.work == Work::Fetch => &budgets.fetch_lists,
            true => &budgets.long_lists,
            false => &budgets.lists,
        };
        Ok(self
            .reserve_memory(budget, &request.principal, size.bytes())
            .await)
    }
}
