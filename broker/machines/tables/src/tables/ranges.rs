//! Key ranges, and the evaluation of a range request with etcd's rules for limits, filters and sorting.

use super::TableError;
use super::entry::Entry;
use super::limits::RESPONSE_BYTES_MAX;
use super::pieces::{EntryRole, Piece};
use super::store::TableStore;
use super::work::{WorkMeter, sort_units};
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::ops::{Bound, RangeBounds};
use raftline_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use raftline_proto::etcdserverpb::{RangeRequest, RangeResponse};
use raftline_proto::mvccpb::KeyValue;

/// A range of keys in etcd's notation: an empty `end` selects one key, and a zero byte all keys from `key` on.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyRange<'a> {
    pub key: &'a [u8],
    pub end: &'a [u8],
}

impl<'a> KeyRange<'a> {
    pub fn bounds(self) -> (Bound<&'a [u8]>, Bound<&'a [u8]>) {
        let end = match self.end {
            [] => Bound::Included(self.key),
            [0] => Bound::Unbounded,
            end => Bound::Excluded(end.max(self.key)),
        };
        (Bound::Included(self.key), end)
    }

    pub fn contains(self, key: &[u8]) -> bool {
        RangeBounds::<[u8]>::contains(&self.bounds(), key)
    }
}

/// The size of a response so far. Entries beyond the reserved memory are only measured.
#[derive(Debug)]
pub(super) struct ResponseSize {
    bytes: u64,
    bytes_max: u64,
    reserved_bytes: Option<u64>,
    /// For a paged response, the entries of each operation so far.
    pub lists: Option<Vec<Vec<Piece>>>,
}

impl ResponseSize {
    pub const fn new(reserved_bytes: Option<u64>) -> Self {
        Self {
            bytes: 0,
            bytes_max: RESPONSE_BYTES_MAX,
            reserved_bytes,
            lists: None,
        }
    }

    /// Starts a response whose entries are only listed.
    pub const fn paged(bytes_max: u64) -> Self {
        Self {
            bytes: 0,
            bytes_max,
            reserved_bytes: None,
            lists: Some(Vec::new()),
        }
    }

    /// Starts the response of a range, put or delete.
    pub fn begin_operation(&mut self) {
        if let Some(lists) = &mut self.lists {
            lists.push(Vec::new());
        }
    }

    /// Returns the size if it exceeds the reserved memory. The response is then incomplete.
    pub fn needed_bytes(&self) -> Option<u64> {
        (self.bytes > self.reserved_bytes?).then_some(self.bytes)
    }

    /// Counts an entry, and converts it if it fits and the response is not paged.
    pub fn take(&mut self, entry: &Entry, role: EntryRole) -> Result<Option<KeyValue>, TableError> {
        self.bytes += role.cost(entry);
        if self.bytes > self.bytes_max {
            return Err(TableError::ResponseTooLarge);
        }

        if let Some(list) = self.lists.as_mut().and_then(|lists| lists.last_mut()) {
            list.push(Piece::Entry(entry.clone(), role));
            return Ok(None);
        }
        Ok(self.needed_bytes().is_none().then(|| role.message(entry)))
    }
}

/// Answers a range request at `revision`. The response has no header.
pub(super) fn read(
    store: &TableStore,
    request: &RangeRequest,
    revision: i64,
    size: &mut ResponseSize,
) -> Result<RangeResponse, TableError> {
    let mut entries = store.entries(
        KeyRange {
            key: &request.key,
            end: &request.range_end,
        },
        revision,
    );

    let limit = usize::try_from(request.limit)
        .ok()
        .filter(|limit| *limit > 0)
        .unwrap_or(usize::MAX);
    let target = request.sort_target();
    let order = request.sort_order();
    let has_filters = filters(request) != [0; 4];

    // Like etcd, a request without a sort order sorts only the first keys, even if it names another sort target.
    let is_in_key_order = target == SortTarget::Key || (order == SortOrder::None && !has_filters);
    let wanted = match (request.count_only, is_in_key_order) {
        (true, _) => 0,
        (false, true) => limit.saturating_add(1),
        (false, false) => usize::MAX,
    };

    let is_reversed = target == SortTarget::Key && order == SortOrder::Descend;
    let mut found = Vec::new();
    let mut count = 0;
    while found.len() < wanted
        && let Some(entry) = if is_reversed {
            entries.next_back()
        } else {
            entries.next()
        }
    {
        count += 1;
        if !has_filters || passes(request, entry) {
            found.push(entry);
        }
    }

    // Counting the remaining keys does not read them.
    let remaining = entries.count();
    store.work.add(count + remaining / 8);
    count += remaining;

    let more = found.len() > limit;
    if target != SortTarget::Key {
        found = first_sorted(found, request, limit, &store.work);
    }

    let role = if request.keys_only {
        // etcd answers from its key index, which has no leases, unless it must sort by value.
        EntryRole::KeyOnly {
            has_lease: target == SortTarget::Value,
        }
    } else {
        EntryRole::Read
    };

    size.begin_operation();
    let kvs = found
        .into_iter()
        .take(limit)
        .map(|entry| size.take(entry, role))
        .filter_map(Result::transpose)
        .collect::<Result<_, _>>()?;

    Ok(RangeResponse {
        header: None,
        kvs,
        more,
        count: i64::try_from(count).unwrap_or(i64::MAX),
    })
}

/// Returns the first `limit` entries in the request's order, without sorting the others. Equal entries keep their order.
fn first_sorted<'a>(
    entries: Vec<&'a Entry>,
    request: &RangeRequest,
    limit: usize,
    work: &WorkMeter,
) -> Vec<&'a Entry> {
    let target = request.sort_target();
    let order = request.sort_order();
    let by_target = |(left_rank, left): &(usize, &Entry), (right_rank, right): &(usize, &Entry)| {
        if target == SortTarget::Value {
            work.add_bytes(left.value().len().min(right.value().len()) / 8);
        }

        let ordering = match order {
            SortOrder::Descend => compare(target, right, left),
            SortOrder::None | SortOrder::Ascend => compare(target, left, right),
        };
        ordering.then(left_rank.cmp(right_rank))
    };

    let mut ranked: Vec<_> = entries.into_iter().enumerate().collect();
    if ranked.len() > limit {
        work.add(ranked.len() * 2);
        ranked.select_nth_unstable_by(limit, by_target);
        ranked.truncate(limit);
    }

    work.add(ranked.len() * sort_units(ranked.len()));
    ranked.sort_unstable_by(by_target);
    ranked.into_iter().map(|(_, entry)| entry).collect()
}

const fn filters(request: &RangeRequest) -> [i64; 4] {
    [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ]
}

fn passes(request: &RangeRequest, entry: &Entry) -> bool {
    let within =
        |revision, min, max| (min == 0 || revision >= min) && (max == 0 || revision <= max);
    let [mod_min, mod_max, created_min, created_max] = filters(request);
    let stamps = entry.stamps();
    within(stamps.revision, mod_min, mod_max) && within(stamps.created, created_min, created_max)
}

fn compare(target: SortTarget, left: &Entry, right: &Entry) -> Ordering {
    match target {
        SortTarget::Key => left.key().cmp(right.key()),
        SortTarget::Version => left.version().cmp(&right.version()),
        SortTarget::Create => left.created().cmp(&right.created()),
        SortTarget::Mod => left.revision().cmp(&right.revision()),
        SortTarget::Value => left.value().cmp(right.value()),
    }
}
