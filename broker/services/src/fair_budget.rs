//! A budget that all clients share, and of which one principal can hold only a part.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A semaphore with a total number of permits, and a lower limit on the permits that one principal may hold.
///
/// A principal waits for its own share before it waits for the total, so a backlog of its requests does not delay other
/// principals.
pub struct FairBudget {
    total: Arc<Semaphore>,
    capacity: usize,
    share: usize,
    shares: Mutex<HashMap<Arc<str>, Weak<Semaphore>>>,
}

/// Permits of a [`FairBudget`], returned on drop.
pub(crate) struct Reservation {
    _permits: [Option<OwnedSemaphorePermit>; 2],
}

impl FairBudget {
    pub(crate) fn new(capacity: usize, share: usize) -> Self {
        Self {
            total: Arc::new(Semaphore::new(capacity)),
            capacity,
            share,
            shares: Mutex::default(),
        }
    }

    /// Waits for `permits`, which must not exceed the limit for one principal. Without a principal only the total limit
    /// applies.
    pub(crate) async fn reserve(
        &self,
        principal: Option<&Arc<str>>,
        permits: usize,
    ) -> Reservation {
        let permits = u32::try_from(permits).unwrap_or(u32::MAX);
        // The semaphores are never closed, so acquiring cannot fail.
        let own = match principal {
            Some(principal) => self
                .share_of(principal)
                .acquire_many_owned(permits)
                .await
                .ok(),
            None => None,
        };

        Reservation {
            _permits: [
                own,
                Arc::clone(&self.total)
                    .acquire_many_owned(permits)
                    .await
                    .ok(),
            ],
        }
    }

    /// Takes `permits` if that needs no wait.
    pub(crate) fn try_reserve(
        &self,
        principal: Option<&Arc<str>>,
        permits: usize,
    ) -> Option<Reservation> {
        let permits = u32::try_from(permits).ok()?;
        let own =
            principal.map(|principal| self.share_of(principal).try_acquire_many_owned(permits));
        let own = own.transpose().ok()?;
        let total = Arc::clone(&self.total)
            .try_acquire_many_owned(permits)
            .ok()?;

        Some(Reservation {
            _permits: [own, Some(total)],
        })
    }

    pub const fn capacity(&self) -> usize {
        self.capacity
    }

    pub fn used(&self) -> usize {
        self.capacity - self.total.available_permits()
    }

    fn share_of(&self, principal: &Arc<str>) -> Arc<Semaphore> {
        let mut shares = self.shares.lock();
        shares
            .get(principal)
            .and_then(Weak::upgrade)
            .unwrap_or_else(|| {
                let share = Arc::new(Semaphore::new(self.share));
                shares.retain(|_, other| other.strong_count() > 0);
                shares.insert(Arc::clone(principal), Arc::downgrade(&share));
                share
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test]
    async fn one_principal_cannot_take_the_whole_budget() {
        let budget = FairBudget::new(5, 2);
        let reserve = async |principal: &str| {
            tokio::time::timeout(Duration::ZERO, budget.reserve(Some(&principal.into()), 2))
                .await
                .ok()
        };
        let first = reserve("a").await.unwrap();
        assert!(reserve("a").await.is_none(), "its share is used up");

        let _second = reserve("b").await.unwrap();
        assert!(reserve("c").await.is_none(), "the total is used up");
        drop(first);
        assert_eq!(budget.used(), 2);
        assert!(reserve("a").await.is_some());
    }
}
