//! A limit on the memory of one kind of transfer.

use bytes::Bytes;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Memory that is granted in whole KiB, in the order of the requests. An oversized request gets the whole budget.
pub(super) struct MemoryBudget {
    kibibytes: Arc<Semaphore>,
    kibibytes_max: u32,
}

/// Bytes that count against a budget until the last clone is dropped.
#[derive(Clone)]
pub(super) struct ReservedBytes(Arc<(Bytes, OwnedSemaphorePermit)>);

impl MemoryBudget {
    pub(super) fn new(bytes_max: u64) -> Self {
        let kibibytes_max = u32::try_from(bytes_max >> 10).unwrap_or(u32::MAX);
        Self {
            kibibytes: Arc::new(Semaphore::new(kibibytes_max as usize)),
            kibibytes_max,
        }
    }

    pub(super) async fn reserve(&self, bytes: u64) -> OwnedSemaphorePermit {
        let permit = Arc::clone(&self.kibibytes).acquire_many_owned(self.permits(bytes));
        permit.await.expect("the semaphore is never closed")
    }

    pub(super) fn try_reserve(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.kibibytes)
            .try_acquire_many_owned(self.permits(bytes))
            .ok()
    }

    pub(super) fn bytes_max(&self) -> u64 {
        u64::from(self.kibibytes_max) << 10
    }

    pub(super) fn used_bytes(&self) -> u64 {
        self.bytes_max() - ((self.kibibytes.available_permits() as u64) << 10)
    }

    fn permits(&self, bytes: u64) -> u32 {
        u32::try_from(bytes.div_ceil(1024))
            .unwrap_or(u32::MAX)
            .min(self.kibibytes_max)
    }
}

impl ReservedBytes {
    pub(super) fn new(bytes: Bytes, reservation: OwnedSemaphorePermit) -> Self {
        Self(Arc::new((bytes, reservation)))
    }

    /// Returns the bytes. Every slice of them keeps the whole reservation.
    pub(super) fn share(&self) -> Bytes {
        Bytes::from_owner(self.clone())
    }

    pub(super) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.0.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn a_slice_keeps_the_whole_reservation() {
        let budget = MemoryBudget::new(4096);
        let reservation = budget.try_reserve(3000).unwrap();
        let slice = ReservedBytes::new(vec![0; 3000].into(), reservation)
            .share()
            .slice(..1);
        assert_eq!(budget.used_bytes(), 3072);
        assert!(budget.try_reserve(1025).is_none());

        drop(slice);
        assert_eq!(budget.used_bytes(), 0);
    }

    #[test]
    fn an_oversized_request_runs_alone_and_is_not_overtaken() {
        let budget = MemoryBudget::new(4096);
        let small = budget.try_reserve(1).unwrap();
        let mut oversized = Box::pin(budget.reserve(u64::MAX));
        assert!(oversized.as_mut().now_or_never().is_none());
        assert!(budget.try_reserve(1).is_none());

        drop(small);
        assert_eq!(oversized.now_or_never().unwrap().num_permits(), 4);
    }
}
