//! Bounds the bytes that wait for each replica. A request stays queued even if its sender gives up, so its reservation
//! belongs to its bytes.

use crate::limits::{APPLICATION_QUEUED_BYTES, APPLICATION_SMALL_BYTES};
use bytes::Bytes;
use parking_lot::Mutex;
use raftline_applications::messages::{Command, Request};
use raftline_proto::ids::GroupId;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

#[derive(Default)]
pub(super) struct QueueMemory(Mutex<HashMap<GroupId, Arc<Semaphore>>>);

struct ReservedBytes {
    bytes: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl QueueMemory {
    /// Returns the request with its reservation, or `None` if too much is waiting for the replica.
    pub fn reserve(&self, group: GroupId, mut request: Request) -> Option<Request> {
        if let Request::Command(Command { bytes, .. }) | Request::Query(_, bytes) = &mut request
            && bytes.len() > APPLICATION_SMALL_BYTES
        {
            let size = u32::try_from(bytes.len()).ok()?;
            let permit = self.budget(group).try_acquire_many_owned(size).ok()?;
            *bytes = Bytes::from_owner(ReservedBytes {
                bytes: std::mem::take(bytes),
                _permit: permit,
            });
        }

        Some(request)
    }

    pub fn forget_unused(&self) {
        self.0
            .lock()
            .retain(|_, budget| Arc::strong_count(budget) > 1);
    }

    fn budget(&self, group: GroupId) -> Arc<Semaphore> {
        let mut budgets = self.0.lock();
        Arc::clone(
            budgets
                .entry(group)
                .or_insert_with(|| Arc::new(Semaphore::new(APPLICATION_QUEUED_BYTES))),
        )
    }
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_applications::messages::ReadMode;

    #[test]
    fn a_full_queue_refuses_only_its_own_groups_requests() {
        let memory = QueueMemory::default();
        let request = Request::Query(ReadMode::Local, vec![0; 1 << 20].into());
        let reserve = |group| memory.reserve(GroupId(group), request.clone());

        let mut queued: Vec<Request> = (0..100).filter_map(|_| reserve(1)).collect();
        memory.forget_unused();
        assert_eq!(queued.len(), APPLICATION_QUEUED_BYTES >> 20);
        assert!(reserve(1).is_none() && reserve(2).is_some());

        queued.pop();
        assert!(reserve(1).is_some());
    }
}
