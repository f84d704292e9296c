//! The message browser's search. One request scans offset ranges forwards for a bounded time, and reports how far it
//! got. The browser chooses the ranges, so it can read backwards, merge partitions by time, and stop at any point.

mod rows;

use super::codecs::in_turn;
use super::records::{excerpts, only_committed, pace};
use super::{ViewQuery, ViewResult, Viewer, not_found};
use crate::json::HttpError;
use crate::limits::{
    BROWSED_PARTITIONS_MAX, PAGE_BYTES_MAX, ROWS_MAX, SEARCH_SLICE_TIME, SEARCH_TURN_TIME,
};
use axum::http::StatusCode;
use bytes::Bytes;
use raftline_collections::{CollectOrdered, Order};
use raftline_proto::access::Operation;
use raftline_proto::batch::{BatchError, BatchHeader, BatchView};
use raftline_proto::ids::NodeId;
use raftline_services::inquiry::{BrowseFrom, Inquiry, json_text};
use rows::{MessageRow, RecordOutcome, Selection, Selector};
use serde::Serialize;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

#[derive(Default, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct MessageSlice {
    rows: Vec<MessageRow>,
    scans: Vec<ScanProgress>,
}

#[derive(Default, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct ScanProgress {
    partition: usize,
    /// The first offset that has not been scanned.
    next: u64,
    is_at_end: bool,
    /// The timestamps of the first and the last scanned record, whether or not they matched.
    times: Option<(i64, i64)>,
    /// The reason why the partition cannot be read further.
    error: Option<String>,
    /// The reason why a record was not fully searched, so that matches may be missing.
    warning: Option<String>,
    /// The number of records that did not match and were not fully searched.
    undecoded: u64,
}

struct RangeScan {
    group: u64,
    leader: Option<NodeId>,
    up_to: u64,
    bytes_left: usize,
    progress: ScanProgress,
    rows: Vec<MessageRow>,
}

pub(super) async fn search(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let mut waiting = plan(viewer, query)?;
    let only_committed = only_committed(query)?;
    let asked = query.clone();
    let selection = Arc::new(in_turn(viewer, move |_| Selection::new(&asked)).await??);

    let clock = &viewer.broker.clock;
    let began = clock.monotonic();
    let mut slice = MessageSlice::default();
    let mut bytes = 0;

    while let Some(mut scan) = waiting.pop_front() {
        let from = scan.progress.next;
        let wanted = if selection.is_search() {
            u64::MAX
        } else {
            ROWS_MAX as u64
        };
        let inquiry = Inquiry::Excerpts {
            places: vec![(scan.group, BrowseFrom::Offset(from))],
            records_max: wanted.min(scan.up_to.saturating_sub(from)),
            only_committed,
        };

        match excerpts(viewer, scan.leader, inquiry).await {
            Ok((mut answers, batches)) => match answers.swap_remove(0) {
                Ok(excerpt) => {
                    let known = scan.rows.len();
                    scan = scan
                        .run(viewer, &selection, excerpt.offsets, batches)
                        .await?;
                    scan.find_outcomes(viewer, known).await;
                    bytes += scan.rows[known..]
                        .iter()
                        .map(MessageRow::bytes)
                        .sum::<usize>();
                }
                Err(why) => scan.progress.error = Some(why),
            },
            Err(why) => {
                // The leader's other partitions fail too, so that it causes only one timeout.
                for mut other in std::mem::take(&mut waiting) {
                    if other.leader == scan.leader {
                        other.progress.error = Some(why.clone());
                        slice.add(other);
                    } else {
                        waiting.push_back(other);
                    }
                }

                scan.progress.error = Some(why);
            }
        }

        if scan.is_full()
            || scan.progress.is_at_end
            || scan.progress.error.is_some()
            || scan.progress.next == from
        {
            slice.add(scan);
        } else {
            waiting.push_back(scan);
        }

        if bytes >= PAGE_BYTES_MAX || clock.monotonic().since(began) >= SEARCH_SLICE_TIME {
            break;
        }
    }

    for scan in waiting {
        slice.add(scan);
    }

    slice.scans.order_by_key(|scan| scan.partition);
    in_turn(viewer, move |_| json_text(&slice)).await
}

fn plan(viewer: &Viewer, query: &ViewQuery) -> Result<VecDeque<RangeScan>, HttpError> {
    let topic = viewer.topic(Operation::Read, &query.name)?;
    let ranges = parse_ranges(query)?;

    if query.topic_id()?.is_some_and(|id| id != topic.id) {
        return Err(HttpError::new(
            StatusCode::CONFLICT,
            409,
            "reading stopped, because the topic was deleted and recreated. Reload the page to read the new \
             topic",
        ));
    }

    let liveness = viewer.broker.liveness.snapshot();
    let mut scans = VecDeque::new();
    for (&partition, range) in &ranges {
        let record = topic
            .partitions
            .get(partition)
            .ok_or_else(|| not_found("the topic has no such partition"))?;

        scans.push_back(RangeScan {
            group: record.group.0,
            leader: viewer
                .broker
                .liveness
                .leader_and_in_sync(&liveness, record)
                .0,
            up_to: range.end,
            bytes_left: PAGE_BYTES_MAX / ranges.len(),
            progress: ScanProgress {
                partition,
                next: range.start,
                ..ScanProgress::default()
            },
            rows: Vec::new(),
        });
    }

    Ok(scans)
}

fn parse_ranges(query: &ViewQuery) -> Result<BTreeMap<usize, Range<u64>>, HttpError> {
    let ranges = query.ranges.split(',').map(|range| {
        let numbers: Vec<u64> = range
            .split(':')
            .map(|number| number.parse().ok())
            .collect::<Option<_>>()?;
        let [partition, from, up_to] = numbers[..] else {
            return None;
        };
        Some((usize::try_from(partition).ok()?, from..up_to))
    });

    let ranges = ranges
        .collect::<Option<Vec<_>>>()
        .map(|all| all.into_iter().collect_map())
        .filter(|all| all.len() <= BROWSED_PARTITIONS_MAX);
    ranges.ok_or_else(|| {
        HttpError::malformed(format!(
            "the parameter `ranges` must list 1 to {BROWSED_PARTITIONS_MAX} offset ranges, separated by \
             commas. Write each as PARTITION:FIRST_OFFSET:END_OFFSET (end excluded), for example 0:100:200"
        ))
    })
}

impl MessageSlice {
    fn add(&mut self, scan: RangeScan) {
        self.rows.extend(scan.rows);
        self.scans.push(scan.progress);
    }
}

impl RangeScan {
    const fn is_full(&self) -> bool {
        self.rows.len() >= ROWS_MAX || self.bytes_left == 0
    }

    async fn run(
        mut self,
        viewer: &Viewer,
        selection: &Arc<Selection>,
        offsets: Range<u64>,
        batches: Vec<Bytes>,
    ) -> Result<Self, HttpError> {
        pace(viewer, &batches).await;
        let selection = Arc::clone(selection);

        in_turn(viewer, move |viewer| {
            self.progress.next = self.progress.next.max(offsets.start);
            if let Err(error) = self.take(viewer, &selection, &batches) {
                self.progress.error = Some(format!("at offset {}: {error:#}", self.progress.next));
            }

            self.progress.is_at_end =
                batches.is_empty() || self.progress.next >= offsets.end.min(self.up_to);
            self
        })
        .await
    }

    /// Scans batches until the turn is over. It always gets past one record, however long that takes.
    fn take(
        &mut self,
        viewer: &Viewer,
        selection: &Selection,
        batches: &[Bytes],
    ) -> Result<(), BatchError> {
        let clock = &viewer.broker.clock;
        let began = clock.monotonic();
        let mut selector = Selector::new(viewer, selection);

        for batch in batches {
            let view = BatchView::open(batch)?;
            let attributes = view.header().attributes;

            for record in view.records().filter(|_| !attributes.is_control()) {
                let record = record?;
                if record.offset.0 >= self.up_to {
                    self.progress.next = self.progress.next.max(self.up_to);
                    return Ok(());
                } else if record.offset.0 < self.progress.next {
                    continue;
                }

                match selector.select(self.progress.partition, &record) {
                    Ok(Some(mut row)) => {
                        row.transaction = attributes
                            .is_transactional()
                            .then_some(RecordOutcome::Unknown);
                        self.bytes_left = self.bytes_left.saturating_sub(row.bytes());
                        self.rows.push(row);
                    }
                    Ok(None) => {}
                    Err(why) => {
                        self.progress.warning = Some(why);
                        self.progress.undecoded += 1;
                    }
                }

                let time = record.timestamp.0;
                self.progress.times.get_or_insert((time, time)).1 = time;
                self.progress.next = record.offset.0.saturating_add(1);
                if self.is_full() || clock.monotonic().since(began) >= SEARCH_TURN_TIME {
                    return Ok(());
                }
            }

            self.progress.next = self.progress.next.max(view.header().next_offset().0);
        }

        Ok(())
    }

    /// Finds out how the transactions of the rows from index `first` ended. It reads their offsets again as a
    /// `read_committed` consumer. After a failure they stay unknown.
    async fn find_outcomes(&mut self, viewer: &Viewer, first: usize) {
        let is_unknown = |row: &MessageRow| row.transaction == Some(RecordOutcome::Unknown);
        for index in first..self.rows.len() {
            if !is_unknown(&self.rows[index]) {
                continue;
            }

            let from = self.rows[index].stored.offset;
            let inquiry = Inquiry::Excerpts {
                places: vec![(self.group, BrowseFrom::Offset(from))],
                records_max: self.progress.next.saturating_sub(from),
                only_committed: true,
            };
            let Ok((answers, batches)) = excerpts(viewer, self.leader, inquiry).await else {
                return;
            };
            let Some(Ok(excerpt)) = answers.first() else {
                return;
            };

            let headers: Vec<_> = batches
                .iter()
                .filter_map(|batch| BatchHeader::decode(batch).ok())
                .collect();
            for row in &mut self.rows[index..] {
                if is_unknown(row) {
                    row.transaction = Some(outcome(row.stored.offset, &excerpt.offsets, &headers));
                }
            }
        }
    }
}

/// Returns the outcome of a record from a `read_committed` read, in which an aborted batch has no records.
fn outcome(offset: u64, stable: &Range<u64>, headers: &[BatchHeader]) -> RecordOutcome {
    if offset >= stable.end {
        return RecordOutcome::Open;
    }

    let batch = headers
        .iter()
        .find(|it| (it.base_offset.0..it.next_offset().0).contains(&offset));
    match batch {
        Some(header) if header.record_count == 0 => RecordOutcome::Aborted,
        Some(_) => RecordOutcome::Committed,
        None => RecordOutcome::Unknown,
    }
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<MessageSlice>();
}
