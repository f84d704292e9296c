//! Memory for large requests, from when they begin to arrive until they are served. It is taken before any right is known.

use crate::limits::KAFKA_FRAME_TIMEOUT;
use crate::security::AclMode;
use parking_lot::Mutex;
use raftline_kafka::limits::FRAME_BYTES_MAX;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// In KiB, for all connections together.
pub(super) struct FrameBudget {
    all: Arc<Semaphore>,
    /// Where clients are not trusted, a principal gets no more than the largest request takes.
    by_principal: Option<Mutex<HashMap<Arc<str>, Weak<Semaphore>>>>,
}

pub(super) struct FrameShare {
    _permits: [Option<OwnedSemaphorePermit>; 2],
    /// When all of the request has to be there, however steadily it trickles. `None` where clients are trusted.
    due: Option<Instant>,
}

impl FrameBudget {
    pub(super) fn new(all: Arc<Semaphore>, acls: AclMode) -> Self {
        Self { all, by_principal: (acls == AclMode::Enforce).then(Mutex::default) }
    }

    /// Waits until there is room.
    pub(super) async fn take(&self, principal: &Arc<str>, bytes: usize) -> FrameShare {
        let kibibytes = u32::try_from(bytes.div_ceil(1024)).unwrap_or(u32::MAX);
        let own = match self.of(principal) {
            Some(own) => own.acquire_many_owned(kibibytes).await.ok(),
            None => None,
        };
        let shared = Arc::clone(&self.all).acquire_many_owned(kibibytes).await.ok();
        // At a MiB a second.
        FrameShare {
            _permits: [own, shared],
            due: self
                .by_principal
                .is_some()
                .then(|| Instant::now() + KAFKA_FRAME_TIMEOUT + Duration::from_millis(kibibytes.into())),
        }
    }

    fn of(&self, principal: &Arc<str>) -> Option<Arc<Semaphore>> {
        let mut known = self.by_principal.as_ref()?.lock();
        Some(known.get(principal).and_then(Weak::upgrade).unwrap_or_else(|| {
            let own = Arc::new(Semaphore::new(FRAME_BYTES_MAX.div_ceil(1024) as usize));
            known.retain(|_, other| other.strong_count() > 0);
            known.insert(Arc::clone(principal), Arc::downgrade(&own));
            own
        }))
    }
}

impl FrameShare {
    /// How long the next bytes may take.
    pub(super) fn patience(&self) -> Duration {
        self.due
            .map_or(Duration::MAX, |due| due.saturating_duration_since(Instant::now()))
            .min(KAFKA_FRAME_TIMEOUT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_principal_cannot_take_all() {
        let budget =
            FrameBudget::new(crate::services::broker::Budgets::default().kafka_frames, AclMode::Enforce);
        let take = async |principal: &str| {
            tokio::time::timeout(Duration::ZERO, budget.take(&principal.into(), FRAME_BYTES_MAX as usize))
                .await
                .ok()
        };
        let first = take("a").await.unwrap();
        assert!(take("a").await.is_none() && take("b").await.is_some());
        drop(first);
        assert!(take("a").await.is_some());
    }
}
