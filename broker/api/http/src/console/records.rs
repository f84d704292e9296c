//! Lists a topic's stored records in base64, by cursor. `messages` decodes and searches records for the pages.

use super::codecs::in_turn;
use super::{ViewQuery, ViewResult, Viewer, list_view, not_found};
use crate::json::HttpError;
use crate::limits::{
    BROWSED_PARTITIONS_MAX, BROWSING_PAUSE, HEADERS_MAX, PAGE_BYTES_MAX, ROWS_MAX,
    SCANNED_IN_PLACE_BYTES_MAX, VALUE_BYTES_MAX,
};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use raftline_admin::inspection::excerpts::Excerpt;
use raftline_collections::{CollectOrdered, Order};
use raftline_proto::access::{Operation, QuotaKind};
use raftline_proto::batch::{BatchError, BatchHeader, BatchView, Codec, Record};
use raftline_proto::ids::NodeId;
use raftline_services::inquiry::{BrowseFrom, Inquiry, InquiryError};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

/// The state of the record browser's scan of one partition, while one response is built.
struct PartitionScan {
    partition: usize,
    group: u64,
    from: BrowseFrom,
    /// A text that a record's key must contain.
    filter: String,
    only_committed: bool,
    records_max: usize,
    bytes_left: usize,
    /// The first offset that has not been scanned.
    next: u64,
    /// True if the scan reached the current end of the partition.
    is_at_end: bool,
    /// The matching records, each a serialised [`RecordRow`].
    found: Vec<Box<RawValue>>,
}

/// Each partition's finished scan, or a message that explains why it was not read.
type ScanOutcomes = Vec<(usize, Result<PartitionScan, String>)>;

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct RecordRow {
    partition: usize,
    pub(super) offset: u64,
    time: i64,
    key: Option<String>,
    value: Option<String>,
    /// Size of the whole value in bytes. `value` may be truncated.
    size: Option<usize>,
    headers: Vec<[Option<String>; 2]>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct RecordCursor {
    cursor: String,
    is_at_end: bool,
    remarks: Vec<String>,
}

pub(super) async fn records(viewer: &Viewer, query: &mut ViewQuery) -> ViewResult {
    let topic = viewer.topic(Operation::Read, &query.name)?;
    let mut chosen: Vec<_> = topic
        .partitions
        .iter()
        .enumerate()
        .filter(|(index, _)| query.partition.is_none_or(|it| it == *index))
        .collect();

    let only_committed = only_committed(query)?;
    let mut rows = Vec::new();
    let mut remarks = Vec::new();
    let mut is_at_end = true;

    if chosen.len() > BROWSED_PARTITIONS_MAX {
        chosen.truncate(BROWSED_PARTITIONS_MAX);
        remarks.push(format!(
            "Only the first {BROWSED_PARTITIONS_MAX} partitions are shown together. To read another partition, \
             enter its number."
        ));
    }

    let records_max = ROWS_MAX
        .checked_div(chosen.len())
        .ok_or_else(|| not_found("the topic has no such partition"))?;
    let beginning = beginning(query, records_max)?;
    let mut cursor = read_cursor(&query.cursor)?;
    let bytes_left = PAGE_BYTES_MAX / chosen.len();

    if !cursor.is_empty()
        && chosen
            .iter()
            .all(|(_, record)| !cursor.contains_key(&record.group.0))
    {
        remarks.push("The topic was deleted and recreated. Reading from its start.".to_owned());
        cursor = chosen
            .iter()
            .map(|(_, record)| (record.group.0, BrowseFrom::Offset(0)))
            .collect_map();
    }

    if !query.filter.is_empty() && matches!(beginning, BrowseFrom::Last(1..)) {
        remarks.push(format!(
            "Only the last {records_max} offsets of each partition were searched. To search all records, \
             set From to Oldest (from=start in the HTTP API)."
        ));
    }

    let liveness = viewer.broker.liveness.snapshot();
    let mut by_leader = BTreeMap::<_, VecDeque<_>>::new();
    for (partition, record) in chosen {
        let from = cursor.get(&record.group.0).copied().unwrap_or(beginning);
        if matches!(from, BrowseFrom::Last(0)) {
            // If the partition cannot be read now, its end will have moved by the time it can be. So remember the time
            // instead.
            cursor.insert(
                record.group.0,
                BrowseFrom::Time(viewer.broker.clock.now().wall.0),
            );
        }

        by_leader
            .entry(
                viewer
                    .broker
                    .liveness
                    .leader_and_in_sync(&liveness, record)
                    .0,
            )
            .or_default()
            .push_back(PartitionScan {
                partition,
                group: record.group.0,
                from,
                filter: query.filter.clone(),
                only_committed,
                records_max,
                bytes_left,
                next: if let Some(BrowseFrom::Offset(next)) = cursor.get(&record.group.0) {
                    *next
                } else {
                    0
                },
                is_at_end: true,
                found: Vec::new(),
            });
    }

    for (partition, outcome) in scan_all(viewer, by_leader).await {
        match outcome {
            Ok(scan) => {
                cursor.insert(scan.group, BrowseFrom::Offset(scan.next));
                rows.extend(scan.found);
                is_at_end &= scan.is_at_end;
            }
            Err(why) => remarks.push(format!("Partition {partition} was not read: {why}.")),
        }
    }

    query.cursor = write_cursor(&cursor);
    Ok(list_view(
        rows,
        RecordCursor {
            cursor: query.cursor.clone(),
            is_at_end,
            remarks,
        },
    ))
}

pub(super) fn only_committed(query: &ViewQuery) -> Result<bool, HttpError> {
    match &*query.transactions {
        "" | "all" => Ok(false),
        "committed" => Ok(true),
        _ => Err(HttpError::malformed(
            "the parameter `transactions` must be all or committed",
        )),
    }
}

fn beginning(query: &ViewQuery, records_max: usize) -> Result<BrowseFrom, HttpError> {
    Ok(match (&*query.from, query.number) {
        ("" | "latest", _) => BrowseFrom::Last(records_max as u64),
        ("start", _) => BrowseFrom::Offset(0),
        ("end", _) => BrowseFrom::Last(0),
        ("offset", Some(offset)) => BrowseFrom::Offset(offset),
        ("time", Some(time)) => BrowseFrom::Time(time.try_into().unwrap_or(i64::MAX)),
        _ => {
            return Err(HttpError::malformed(
                "the position is invalid. Use from=latest (the newest records), from=start, from=end (only \
                 future records), from=offset&number=OFFSET or from=time&number=UNIX_MILLISECONDS",
            ));
        }
    })
}

/// Parses a cursor, which holds the position at which to continue reading each partition. Partitions are identified by
/// Raft group id. A recreated topic has new ids, so an old cursor does not apply to it.
fn read_cursor(text: &str) -> Result<BTreeMap<u64, BrowseFrom>, HttpError> {
    let places = text.split_terminator(',').map(|place| {
        let (group, next) = place.split_once(':')?;
        let from = match next.strip_prefix('t') {
            Some(time) => BrowseFrom::Time(time.parse().ok()?),
            None => BrowseFrom::Offset(next.parse().ok()?),
        };
        Some((group.parse().ok()?, from))
    });
    places
        .collect::<Option<Vec<(u64, BrowseFrom)>>>()
        .map(|all| all.into_iter().collect_map())
        .ok_or_else(|| HttpError::malformed("`cursor` must be a value from an earlier response"))
}

fn write_cursor(cursor: &BTreeMap<u64, BrowseFrom>) -> String {
    let places = cursor.iter().filter_map(|(group, from)| match from {
        BrowseFrom::Offset(next) => Some(format!("{group}:{next}")),
        BrowseFrom::Time(time) => Some(format!("{group}:t{time}")),
        BrowseFrom::Last(_) => None,
    });
    places.collect::<Vec<_>>().join(",")
}

/// Runs the scans of all partitions, one leader at a time. After a leader fails to respond, its remaining scans fail at
/// once, so each leader causes at most one timeout.
async fn scan_all(
    viewer: &Viewer,
    by_leader: BTreeMap<Option<NodeId>, VecDeque<PartitionScan>>,
) -> ScanOutcomes {
    let mut outcomes = ScanOutcomes::new();
    for (leader, mut scans) in by_leader {
        while !scans.is_empty() {
            match scan_first(viewer, leader, &mut scans).await {
                Ok(some) => outcomes.extend(some),
                Err(why) => outcomes.extend(
                    scans
                        .drain(..)
                        .map(|scan| (scan.partition, Err(why.clone()))),
                ),
            }
        }
    }

    outcomes.order_by_key(|(partition, _)| *partition);
    outcomes
}

/// Asks a partition leader for the records of `scans` in one request. Removes and completes the scans that the response
/// covers, of which there is at least one.
async fn scan_first(
    viewer: &Viewer,
    leader: Option<NodeId>,
    scans: &mut VecDeque<PartitionScan>,
) -> Result<ScanOutcomes, String> {
    let inquiry = Inquiry::Excerpts {
        places: scans.iter().map(|scan| (scan.group, scan.from)).collect(),
        records_max: scans
            .iter()
            .map(PartitionScan::records_needed)
            .max()
            .unwrap_or(0),
        only_committed: scans[0].only_committed,
    };

    let (mut excerpts, batches) = excerpts(viewer, leader, inquiry).await?;
    excerpts.truncate(scans.len());

    let mut batches = batches.into_iter();
    let mut outcomes = ScanOutcomes::new();
    for (scan, excerpt) in scans.drain(..excerpts.len()).zip(excerpts) {
        let partition = scan.partition;
        let outcome = match excerpt {
            Ok(it) => {
                scan.run(
                    viewer,
                    it.offsets,
                    batches.by_ref().take(it.batches).collect(),
                )
                .await
            }
            Err(why) => Err(why),
        };

        outcomes.push((partition, outcome));
    }

    Ok(outcomes)
}

/// Sends an `Inquiry::Excerpts` to a leader. The answer covers at least one partition.
pub(super) async fn excerpts(
    viewer: &Viewer,
    leader: Option<NodeId>,
    inquiry: Inquiry,
) -> Result<(Vec<Result<Excerpt, String>>, Vec<Bytes>), String> {
    let leader = leader.ok_or(
        "the partition has no leader. Try again shortly. If this persists, run `raftline cluster health`",
    )?;
    let (excerpts, batches): (Vec<Result<Excerpt, String>>, _) = viewer
        .broker
        .forwarder
        .inquire(leader, inquiry)
        .await
        .map_err(|error| explain(&error, leader))?;

    if excerpts.is_empty() {
        return Err(
            "internal error. Reload the page. If this repeats, please report it with `raftline debug \
             bundle`"
                .to_owned(),
        );
    }

    Ok((excerpts, batches))
}

/// Explains why a partition's leader did not answer, and what the user can do.
pub(super) fn explain(error: &InquiryError, leader: NodeId) -> String {
    match error {
        InquiryError::Unsupported => format!(
            "the partition's leader, broker {leader}, runs another version of Raftline, which is \
             incompatible with this request. Try again when all brokers run the same version"
        ),
        InquiryError::Down(_) => {
            format!("{error}. Try again when it is back or another broker has taken over")
        }
        InquiryError::Unreachable(_) => format!("{error}. Check the network between the brokers"),
        InquiryError::TimedOut | InquiryError::Failed { .. } => error.to_string(),
    }
}

/// Pauses after a read, and charges it to the viewer's fetch quota.
pub(super) async fn pace(viewer: &Viewer, batches: &[Bytes]) {
    let admission = &viewer.broker.admission;
    let bytes = batches.iter().map(Bytes::len).sum();

    tokio::time::sleep(BROWSING_PAUSE).await;
    admission
        .throttle(admission.charge(&viewer.context, QuotaKind::Fetch, bytes))
        .await;
}

impl RecordRow {
    /// Builds a row. `other_bytes_max` limits the key, and each header's name and value.
    pub(super) fn new(
        partition: usize,
        record: &Record<'_>,
        value_bytes_max: usize,
        other_bytes_max: usize,
        headers_max: usize,
    ) -> Self {
        let other = |bytes| encoded(bytes, other_bytes_max);

        Self {
            partition,
            offset: record.offset.0,
            time: record.timestamp.0,
            key: other(record.key),
            value: encoded(record.value, value_bytes_max),
            size: record.value.map(<[u8]>::len),
            headers: record
                .headers
                .take(headers_max)
                .map(|header| [other(Some(header.name)), other(header.value)])
                .collect(),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.headers
            .iter()
            .flatten()
            .chain([&self.key, &self.value])
            .flatten()
            .map(String::len)
            .sum()
    }
}

impl PartitionScan {
    /// Returns the number of records to read, which for a search is more than the number to return.
    const fn records_needed(&self) -> u64 {
        if self.filter.is_empty() {
            self.records_max as u64
        } else {
            u64::MAX
        }
    }

    async fn run(
        mut self,
        viewer: &Viewer,
        offsets: Range<u64>,
        batches: Vec<Bytes>,
    ) -> Result<Self, String> {
        self.next = self.next.max(offsets.start);
        if batches.is_empty() {
            return Ok(self);
        }

        pace(viewer, &batches).await;

        let bytes: usize = batches.iter().map(Bytes::len).sum();
        let is_light =
            bytes <= SCANNED_IN_PLACE_BYTES_MAX && batches.iter().all(|it| is_uncompressed(it));
        let scan = move || {
            self.take(&batches)
                .map_err(|error| format!("at offset {}: {error:#}", self.next))?;
            self.is_at_end = self.next >= offsets.end;
            Ok(self)
        };
        if is_light {
            return scan();
        }

        in_turn(viewer, move |_| scan())
            .await
            .map_err(|error| error.message)?
    }

    fn take(&mut self, batches: &[Bytes]) -> Result<(), BatchError> {
        let filter = memchr::memmem::Finder::new(&self.filter);
        let mut unpacked = 0;

        for batch in batches {
            let view = BatchView::open(batch)?;
            for record in view.records() {
                let record = record?;
                if self.found.len() >= self.records_max || self.bytes_left == 0 {
                    return Ok(());
                }

                if record.offset.0 < self.next {
                    continue;
                }

                if filter.find(record.key.unwrap_or_default()).is_some() {
                    let row = RecordRow::new(
                        self.partition,
                        &record,
                        VALUE_BYTES_MAX,
                        VALUE_BYTES_MAX / 64,
                        HEADERS_MAX,
                    );

                    self.bytes_left = self.bytes_left.saturating_sub(row.bytes());
                    self.found.push(to_raw_value(&row).expect("it has no map"));
                }

                self.next = self.next.max(record.offset.0.saturating_add(1));
            }

            self.next = self.next.max(view.header().next_offset().0);
            unpacked += view.decompressed_bytes();
            if unpacked > PAGE_BYTES_MAX {
                break;
            }
        }

        Ok(())
    }
}

fn is_uncompressed(batch: &[u8]) -> bool {
    BatchHeader::decode(batch)
        .is_ok_and(|header| matches!(header.attributes.codec(), Ok(Codec::None)))
}

fn encoded(bytes: Option<&[u8]>, bytes_max: usize) -> Option<String> {
    bytes.map(|bytes| STANDARD.encode(&bytes[..bytes.len().min(bytes_max)]))
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<RecordRow>();
    types.add::<RecordCursor>();
}
