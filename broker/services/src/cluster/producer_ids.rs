//! Each broker's stock of ids for idempotent producers. With this stock, clients get an id immediately even while the
//! controller is unreachable. That matters when a partition's majority is cut off from the rest of the cluster but can
//! still accept records.

use parking_lot::Mutex;
use raftline_engine::threads::controller::Refused;
use raftline_shard::types::ControllerError;
use std::ops::Range;
use std::time::Duration;

/// Two blocks of producer ids: ids are handed out from one while the next is fetched. Unused ids are lost when the
/// process ends.
#[derive(Debug, Default)]
pub(super) struct ProducerIds {
    blocks: Mutex<Blocks>,
    /// A lock that is held while a block of producer ids is being requested from the controller.
    asking: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Blocks {
    current: Range<u64>,
    next: Range<u64>,
}

impl ProducerIds {
    fn take(&self) -> Option<u64> {
        let mut blocks = self.blocks.lock();
        if blocks.current.is_empty() {
            blocks.current = std::mem::take(&mut blocks.next);
        }
        blocks.current.next()
    }

    pub(super) fn is_low(&self) -> bool {
        self.blocks.lock().next.is_empty()
    }

    fn put(&self, block: Range<u64>) {
        let mut blocks = self.blocks.lock();
        if blocks.current.is_empty() {
            blocks.current = block;
        } else {
            blocks.next = block;
        }
    }

    /// Returns the next id. If none is left, requests a block with `ask`, one caller at a time.
    pub(super) async fn next_id<F>(
        &self,
        patience: Duration,
        ask: impl Fn() -> F,
    ) -> Result<u64, Refused>
    where
        F: Future<Output = Result<Range<u64>, Refused>>,
    {
        loop {
            if let Some(id) = self.take() {
                return Ok(id);
            }

            // Without a controller, each caller ahead in the queue takes the full timeout, so bound the wait for the
            // lock.
            let turn = tokio::time::timeout(patience, self.asking.lock());
            let _asking = turn
                .await
                .map_err(|_| ControllerError::NotLeader { leader: None })?;
            if self.is_low() {
                self.put(ask().await?);
            }
        }
    }

    /// Requests the next block of producer ids from the controller in advance, unless this broker already has one or is
    /// requesting one.
    pub(super) async fn stock(
        &self,
        ask: impl Future<Output = Result<Range<u64>, Refused>>,
    ) -> Result<(), Refused> {
        if let Ok(_asking) = self.asking.try_lock()
            && self.is_low()
        {
            self.put(ask.await?);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    #[test]
    fn ids_are_unique_and_a_missing_spare_block_is_reported() {
        let ids = ProducerIds::default();
        assert_eq!((ids.take(), ids.is_low()), (None, true));
        ids.put(0..3);
        assert!(ids.is_low(), "there is no spare block");
        ids.put(10..12);
        assert!(!ids.is_low());
        let taken: Vec<u64> = std::iter::from_fn(|| ids.take()).collect();
        assert_eq!(taken, [0, 1, 2, 10, 11]);
        assert!(ids.is_low());
    }

    /// Without a controller, each request for a block of producer ids takes the full timeout. Callers that are queued
    /// behind it must time out too, instead of each sending another request.
    #[tokio::test]
    async fn without_a_controller_only_a_few_callers_request_a_block() {
        const PATIENCE: Duration = Duration::from_millis(50);

        let ids = Arc::new(ProducerIds::default());
        let asked = Arc::new(AtomicU32::new(0));
        let mut clients = tokio::task::JoinSet::new();
        for _ in 0..100 {
            let ids = Arc::clone(&ids);
            let asked = Arc::clone(&asked);
            clients.spawn(async move {
                let in_vain = || async {
                    asked.fetch_add(1, Ordering::Relaxed);
                    tokio::time::sleep(PATIENCE).await;
                    Err(ControllerError::NotLeader { leader: None }.into())
                };
                ids.next_id(PATIENCE, in_vain).await
            });
        }

        while let Some(given) = clients.join_next().await {
            assert!(given.expect("no panic").is_err());
        }

        assert!(
            (1..20).contains(&asked.load(Ordering::Relaxed)),
            "{asked:?} of 100 asked"
        );
    }
}
