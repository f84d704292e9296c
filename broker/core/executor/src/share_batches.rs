//! Reads record batches for a share group's queue, and builds its dead letters. The queue itself is pure, and cannot
//! decompress records.

use crate::limits::{SHARE_SCAN_BYTES_MAX, SHARE_SCAN_RECORDS_MAX};
use bytes::Bytes;
use raftline_coordinators::shares::queue::{Batch, DeadLetter, QueueRead, ReadTarget, RecordInfo};
use raftline_proto::batch::compact::{Left, rewritten};
use raftline_proto::batch::{self, BatchHeader, BatchView, Builder, Codec, Header, Record};
use raftline_proto::ids::TopicId;
use raftline_proto::shares::Cause;
use raftline_proto::time::Timestamp;
use raftline_shard::controller::group_configs::ShareSettings;
use std::collections::VecDeque;

/// Lists the records of fetched batches that `read` is for. Markers and aborted batches must already be hidden. Omits
/// the last batches if the first ones hold too many records.
#[must_use]
pub fn scan(fetched: Vec<Bytes>, read: &QueueRead, settings: &ShareSettings) -> Vec<Batch> {
    let mut batches = Vec::new();
    let mut records_total = 0;
    let mut decoded_bytes = 0;
    for bytes in fetched {
        let Ok(header) = BatchHeader::decode(&bytes) else {
            break;
        };

        let from = header.base_offset.0;
        let up_to = header.next_offset().0;
        let mut records = VecDeque::new();
        let mut part = None;
        let wanted = match &read.target {
            ReadTarget::Ahead => None,
            ReadTarget::Records(all) => Some(
                &all[all.partition_point(|it| *it < from)..all.partition_point(|it| *it < up_to)],
            ),
        };

        let is_wanted = |offset| {
            offset >= read.from && wanted.is_none_or(|wanted| wanted.binary_search(&offset).is_ok())
        };
        if header.record_count > 0 && wanted.is_none_or(|wanted| !wanted.is_empty()) {
            let has_gaps = header.record_count < header.offset_count;
            let is_trimmed = wanted.is_some() && !batch::is_compressed(&bytes);
            let needs_records = has_gaps
                || is_trimmed
                || settings.due_header.is_some()
                || settings.age_max.is_some();
            let view = needs_records
                .then(|| BatchView::open(&bytes).ok())
                .flatten();
            decoded_bytes += view.as_ref().map_or(0, BatchView::decompressed_bytes);

            // A batch that cannot be decoded is delivered as it is, so that consumers can reject it.
            records = view
                .as_ref()
                .and_then(|view| decoded(view, is_wanted, settings))
                .unwrap_or_else(|| {
                    let info = |offset| RecordInfo {
                        offset,
                        timestamp: header.max_timestamp,
                        due: None,
                    };
                    (from..up_to)
                        .filter(|offset| is_wanted(*offset))
                        .map(info)
                        .collect()
                });

            // Redelivering one record should not resend its whole batch.
            if let Some(view) = view.filter(|_| is_trimmed)
                && let Ok(Left::Some(trimmed)) =
                    rewritten(&view, |record| is_wanted(record.offset.0))
            {
                part = Some(trimmed);
            }
        }

        records_total += records.len();

        // A cached batch must not pin a memory map, or a buffer that counts against the memory for fetches.
        let copy = || {
            if records.is_empty() {
                Bytes::new()
            } else {
                Bytes::copy_from_slice(&bytes)
            }
        };
        let bytes = part.unwrap_or_else(copy);

        batches.push(Batch {
            from,
            up_to,
            bytes,
            records,
        });

        if records_total >= SHARE_SCAN_RECORDS_MAX || decoded_bytes >= SHARE_SCAN_BYTES_MAX {
            break;
        }
    }

    batches
}

fn decoded(
    view: &BatchView,
    is_wanted: impl Fn(u64) -> bool,
    settings: &ShareSettings,
) -> Option<VecDeque<RecordInfo>> {
    let mut records = VecDeque::new();
    for record in view.records() {
        let record = record.ok()?;
        if is_wanted(record.offset.0) {
            let due = settings
                .due_header
                .as_ref()
                .and_then(|name| due_time(&record, name));
            records.push_back(RecordInfo {
                offset: record.offset.0,
                timestamp: record.timestamp,
                due,
            });
        }
    }

    Some(records)
}

/// Returns the time in the record's last header with this name. A value that is not a number is ignored.
#[must_use]
pub fn due_time(record: &Record<'_>, name: &str) -> Option<Timestamp> {
    let value = record
        .headers
        .filter(|header| header.name == name.as_bytes())
        .last()?
        .value?;

    std::str::from_utf8(value)
        .ok()?
        .trim()
        .parse()
        .ok()
        .map(Timestamp)
}

/// The group and partition that dead letters come from.
#[derive(Clone, Copy, Debug)]
pub struct Origin<'a> {
    pub group: &'a str,
    pub topic: &'a str,
    pub partition: i32,
    pub topic_id: TopicId,
    pub dead_letter_topic_id: TopicId,
    /// Whether the letters get the keys, values and headers of their records.
    pub copies_records: bool,
}

/// Builds one batch from the first of `letters`, and returns it with their number, which is at least 1.
///
/// `source` holds the batches that a read from the first letter's offset has returned. It is empty if that read has
/// failed. The batch ends where `source` does, or at `bytes_max`. A record that is no longer in the log,
/// or that alone exceeds `bytes_max`, gets a letter without a copy.
///
/// # Panics
/// If `letters` is empty.
#[must_use]
pub fn dead_letters(
    origin: Origin<'_>,
    letters: &[DeadLetter],
    source: &[Bytes],
    (now, bytes_max): (Timestamp, usize),
) -> (Bytes, usize) {
    let mut builder = Builder::new(Codec::None);
    let mut count = 0;
    let mut add = |letter: &DeadLetter, record: Option<&Record<'_>>| {
        let values = [
            origin.topic.to_owned(),
            origin.partition.to_string(),
            letter.offset.to_string(),
            origin.group.to_owned(),
            letter.deliveries.to_string(),
            message(letter.cause).to_owned(),
            origin.topic_id.to_string(),
            origin.dead_letter_topic_id.to_string(),
        ];
        let timestamp = record.map(|record| record.timestamp.get().to_string());
        let own = DEAD_LETTER_HEADERS
            .iter()
            .zip(values.iter().chain(&timestamp));
        let own: Vec<_> = own
            .map(|(name, value)| Header {
                name: name.as_bytes(),
                value: Some(value.as_bytes()),
            })
            .collect();

        let record = record.filter(|_| origin.copies_records);
        let copied = record.into_iter().flat_map(|record| record.headers);
        let copied = copied.filter(|header| own.iter().all(|own| own.name != header.name));
        let headers: Vec<_> = copied.chain(own.iter().copied()).collect();
        let (key, value) = record.map_or((None, None), |record| (record.key, record.value));
        let fits =
            builder.batch_bytes() + Builder::record_bytes_max(key, value, &headers) <= bytes_max;
        let is_added = (fits && builder.push(now, key, value, &headers).is_ok())
            || (builder.is_empty() && builder.push(now, None, None, &own).is_ok());
        count += usize::from(is_added);
        is_added
    };

    let mut rest = letters;
    'batches: for bytes in source {
        let up_to = BatchHeader::decode(bytes).map_or(0, |header| header.next_offset().0);
        let within;
        (within, rest) = rest.split_at(rest.partition_point(|letter| letter.offset < up_to));

        let view = within.first().and_then(|_| BatchView::open(bytes).ok());
        let mut records = view
            .iter()
            .flat_map(BatchView::records)
            .map_while(Result::ok)
            .peekable();

        for letter in within {
            while records
                .next_if(|record| record.offset.0 < letter.offset)
                .is_some()
            {}

            if !add(
                letter,
                records
                    .peek()
                    .filter(|record| record.offset.0 == letter.offset),
            ) {
                break 'batches;
            }
        }
    }

    if rest.len() == letters.len() {
        let _all_fit = letters.iter().all(|letter| add(letter, None));
    }
    (builder.build(), count)
}

const fn message(cause: Cause) -> &'static str {
    match cause {
        Cause::Rejected => "A consumer rejected the record.",
        Cause::DeliveryLimit => {
            "The record reached the group's limit of delivery attempts, \
            share.delivery.count.limit."
        }
        Cause::AgeLimit => {
            "The record's timestamp is older than the group's age limit, \
            raftline.record.age.max.ms."
        }
    }
}

/// The headers of a dead letter: the six of KIP-1191, then those that let a redrive notice a reused offset. They share
/// one prefix, because a redrive of any release takes every other header for part of a copy.
const DEAD_LETTER_HEADERS: [&str; 9] = [
    "__dlq.errors.topic",
    "__dlq.errors.partition",
    "__dlq.errors.offset",
    "__dlq.errors.group",
    "__dlq.errors.delivery.count",
    "__dlq.errors.message",
    "__dlq.errors.raftline.topic.id",
    "__dlq.errors.raftline.dlq.id",
    "__dlq.errors.raftline.timestamp",
];
