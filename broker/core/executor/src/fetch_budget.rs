//! The byte limit of a fetch response with many partitions. Partitions get the bytes in request order (KIP-74),
//! although shards read in any order. A partition is not read once earlier partitions have filled the response.
//!
//! A consumer's fetches can outlive its request. The budget is closed between requests, so they read no records then.

use parking_lot::Mutex;
use raftline_shard::types::RequestId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The byte budget that the reads of one consumer's current request share. It starts closed.
#[derive(Debug, Default)]
pub struct FetchBudget(Mutex<Option<OpenBudget>>);

#[derive(Debug, Default)]
struct OpenBudget {
    bytes_max: u64,
    /// The tag and the id of each fetch that was allowed to read.
    admitted: Vec<(usize, RequestId)>,
    /// The number of bytes read for each partition, keyed by the partition's position in the fetch request. Invariant:
    /// all partitions but the last add up to less than the response's size limit.
    by_place: BTreeMap<usize, u64>,
    sum: u64,
}

impl FetchBudget {
    /// Starts a response of at most `bytes_max`.
    pub fn open(&self, bytes_max: u64) {
        *self.0.lock() = Some(OpenBudget {
            // The first batch is always returned, however large it is.
            bytes_max: bytes_max.max(1),
            ..OpenBudget::default()
        });
    }

    /// Allows no further reads. Returns the tag and the id of each fetch whose reply may hold records.
    pub fn close(&self) -> Vec<(usize, RequestId)> {
        self.0.lock().take().unwrap_or_default().admitted
    }

    /// Returns the share of the partition at `place` in the response. [`Self::close`] reports `tag`.
    pub fn share(self: &Arc<Self>, place: usize, tag: usize) -> FetchShare {
        FetchShare {
            budget: Arc::clone(self),
            place,
            tag,
        }
    }
}

/// One partition's share of a response's byte budget.
#[derive(Clone, Debug)]
pub struct FetchShare {
    budget: Arc<FetchBudget>,
    place: usize,
    tag: usize,
}

impl FetchShare {
    /// Returns whether the fetch may read records, and remembers the fetch if so.
    pub(crate) fn admit(&self, request: RequestId) -> bool {
        let Some(open) = &mut *self.budget.0.lock() else {
            return false;
        };

        let has_room =
            open.sum < open.bytes_max || open.by_place.keys().next_back() > Some(&self.place);
        if has_room {
            open.admitted.push((self.tag, request));
        }

        has_room
    }

    pub(crate) fn spend(&self, bytes: u64) {
        let Some(OpenBudget {
            bytes_max,
            by_place,
            sum,
            ..
        }) = &mut *self.budget.0.lock()
        else {
            return;
        };

        *by_place.entry(self.place).or_default() += bytes;
        *sum += bytes;
        while let Some(last) = by_place
            .last_entry()
            .filter(|last| *sum - last.get() >= *bytes_max)
        {
            *sum -= last.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_are_admitted_only_during_a_request() {
        let budget = Arc::new(FetchBudget::default());
        let share = budget.share(0, 7);
        for request in [RequestId(1), RequestId(2)] {
            assert!(!share.admit(request));

            budget.open(10);
            assert!(share.admit(request));
            share.spend(10);
            assert!(!share.admit(RequestId(3)));
            assert_eq!(budget.close(), [(7, request)]);
        }
    }

    #[test]
    fn later_partitions_never_use_the_budget_of_earlier_ones() {
        for bytes_max in 0..20 {
            let budget = Arc::new(FetchBudget::default());
            budget.open(bytes_max);

            let mut found = [0; 6];
            for (place, bytes) in [(2, 0), (4, 5), (5, 3), (1, 2), (3, 4), (1, 1), (0, 3)] {
                budget.share(place, 0).spend(bytes);
                found[place] += bytes;
                for asked in 0..found.len() {
                    let fits = found[..=asked].iter().sum::<u64>() < bytes_max.max(1);
                    assert_eq!(
                        budget.share(asked, 0).admit(RequestId(1)),
                        fits,
                        "{asked} of {found:?}, {bytes_max}"
                    );
                }
            }
        }
    }
}
