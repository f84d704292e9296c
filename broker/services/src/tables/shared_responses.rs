//! Stores identical large responses once, however many clients have yet to read them.
//!
//! Many clients of a table read the same value, or watch the same keys. Comparing the encoded bytes finds every such
//! case, also in answers from other brokers, and can never give a client another response than its own.

use crate::admission::response_memory::ResponseMemory;
use crate::limits::SHARED_RESPONSE_BYTES_MIN;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A pool of unread responses. Nothing waits for it: a response that does not fit keeps its own reservation.
pub struct SharedResponses {
    /// The free memory, with one permit per KiB.
    pub kibibytes: Arc<Semaphore>,
    hasher: RandomState,
    /// The latest response with each fingerprint.
    responses: Mutex<HashMap<u64, Weak<StoredResponse>>>,
}

struct StoredResponse {
    encoded: Bytes,
    _memory: OwnedSemaphorePermit,
    _share: Option<OwnedSemaphorePermit>,
}

/// One client's reference to a response.
struct ResponseHandle(Arc<StoredResponse>);

impl SharedResponses {
    pub(crate) fn new(kibibytes: usize) -> Arc<Self> {
        Arc::new(Self {
            kibibytes: Arc::new(Semaphore::new(kibibytes)),
            hasher: RandomState::new(),
            responses: Mutex::default(),
        })
    }

    /// Returns the same bytes, which count against this pool or against `memory` until their last slice is dropped.
    pub fn hold(&self, encoded: Bytes, memory: ResponseMemory) -> Bytes {
        self.hold_within(None, encoded, memory)
    }

    /// Does the same as [`SharedResponses::hold`], but uses the pool only if `share` has a permit for each KiB too.
    pub fn hold_within(
        &self,
        share: Option<&Arc<Semaphore>>,
        encoded: Bytes,
        memory: ResponseMemory,
    ) -> Bytes {
        match self.find_or_store(share, &encoded) {
            Some(stored) => Bytes::from_owner(ResponseHandle(stored)),
            None => memory.attach(encoded),
        }
    }

    fn find_or_store(
        &self,
        share: Option<&Arc<Semaphore>>,
        encoded: &Bytes,
    ) -> Option<Arc<StoredResponse>> {
        if encoded.len() < SHARED_RESPONSE_BYTES_MIN {
            return None;
        }

        let samples = [
            &encoded[..SAMPLE_BYTES],
            &encoded[encoded.len() - SAMPLE_BYTES..],
        ];
        let fingerprint = self.hasher.hash_one((encoded.len(), samples));
        let similar = self
            .responses
            .lock()
            .get(&fingerprint)
            .and_then(Weak::upgrade);
        if let Some(identical) = similar.filter(|stored| stored.encoded == *encoded) {
            return Some(identical);
        }

        let kibibytes = u32::try_from(encoded.len().div_ceil(1024)).ok()?;
        let share = match share {
            Some(share) => Some(Arc::clone(share).try_acquire_many_owned(kibibytes).ok()?),
            None => None,
        };
        let stored = Arc::new(StoredResponse {
            _share: share,
            _memory: Arc::clone(&self.kibibytes)
                .try_acquire_many_owned(kibibytes)
                .ok()?,
            encoded: encoded.clone(),
        });

        let mut responses = self.responses.lock();
        if responses.len() == responses.capacity() {
            responses.retain(|_, response| response.strong_count() > 0);
        }
        responses.insert(fingerprint, Arc::downgrade(&stored));
        Some(stored)
    }
}

impl AsRef<[u8]> for ResponseHandle {
    fn as_ref(&self) -> &[u8] {
        &self.0.encoded
    }
}

/// The bytes at each end of a response that its fingerprint covers.
const SAMPLE_BYTES: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_user_cannot_fill_the_pool() {
        let pool = SharedResponses::new(4096);
        let [first, second] = [(); 2].map(|()| Arc::new(Semaphore::new(1024)));
        let response = |byte: u8| Bytes::from(vec![byte; 1 << 20]);

        let held = pool.find_or_store(Some(&first), &response(1));
        assert!(held.is_some());
        assert!(pool.find_or_store(Some(&first), &response(2)).is_none());
        assert!(pool.find_or_store(Some(&second), &response(2)).is_some());

        drop(held);
        assert!(pool.find_or_store(Some(&first), &response(2)).is_some());
    }
}
