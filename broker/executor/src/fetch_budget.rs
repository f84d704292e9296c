//! The byte limit of a fetch response with many partitions. Partitions get the bytes in request order (KIP-74),
//! although shards read in any order. A partition is not read once earlier partitions have filled the response.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The byte budget that the reads of one request share.
#[derive(Debug)]
pub struct FetchBudget {
    bytes_max: u64,
    found: Mutex<FoundBytes>,
}

#[derive(Debug, Default)]
struct FoundBytes {
    /// The number of bytes read for each partition, keyed by the partition's position in the fetch request. Invariant:
    /// all partitions but the last add up to less than the response's size limit.
    by_place: BTreeMap<usize, u64>,
    sum: u64,
}

impl FetchBudget {
    pub fn new(bytes_max: u64) -> Arc<Self> {
        // The first batch is always returned, however large it is.
        Arc::new(Self {
            bytes_max: bytes_max.max(1),
            found: Mutex::default(),
        })
    }

    pub fn share(self: &Arc<Self>, place: usize) -> FetchShare {
        FetchShare {
            budget: Arc::clone(self),
            place,
        }
    }
}

/// One partition's share of a response's byte budget.
#[derive(Clone, Debug)]
pub struct FetchShare {
    budget: Arc<FetchBudget>,
    place: usize,
}

impl FetchShare {
    pub(crate) fn has_room(&self) -> bool {
        let found = self.budget.found.lock();
        found.sum < self.budget.bytes_max || found.by_place.keys().next_back() > Some(&self.place)
    }

    pub(crate) fn spend(&self, bytes: u64) {
        let FoundBytes { by_place, sum } = &mut *self.budget.found.lock();
        *by_place.entry(self.place).or_default() += bytes;
        *sum += bytes;
        while let Some(last) = by_place
            .last_entry()
            .filter(|last| *sum - last.get() >= self.budget.bytes_max)
        {
            *sum -= last.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_partitions_never_use_the_budget_of_earlier_ones() {
        for bytes_max in 0..20 {
            let budget = FetchBudget::new(bytes_max);
            let mut found = [0; 6];
            for (place, bytes) in [(2, 0), (4, 5), (5, 3), (1, 2), (3, 4), (1, 1), (0, 3)] {
                budget.share(place).spend(bytes);
                found[place] += bytes;
                for asked in 0..found.len() {
                    let fits = found[..=asked].iter().sum::<u64>() < bytes_max.max(1);
                    assert_eq!(
                        budget.share(asked).has_room(),
                        fits,
                        "{asked} of {found:?}, {bytes_max}"
                    );
                }
            }
        }
    }
}
