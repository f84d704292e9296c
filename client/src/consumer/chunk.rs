//! Verifies and decompresses the batches of a subscription response, and decodes them into records one batch at a time.

use crate::record::{ConsumedRecord, Header};
use bytes::Bytes;
use raftline_proto::batch::{self, BatchView};
use raftline_proto::ids::{Offset, PartitionIndex};
use std::sync::Arc;

/// Returns the batches of a response that end after offset `next`.
///
/// # Errors
/// A batch is corrupt or overlaps the previous one. The whole response is then discarded.
pub(crate) fn open(bytes: &Bytes, next: Offset) -> Result<Vec<BatchView>, String> {
    let mut rest = bytes.clone();
    let mut views = Vec::new();
    let mut expected = next;
    while let Some(found) = batch::next(&rest) {
        let found = found.map_err(|error| format!("{error:#}"))?;
        rest = rest.slice(found.len()..);
        let view = BatchView::open(&found).map_err(|error| format!("{error:#}"))?;
        let header = view.header();
        if header.next_offset() <= expected {
            continue;
        }

        // Compaction can leave gaps between batches, but no offset may repeat.
        if header.base_offset < expected && !views.is_empty() {
            return Err(format!(
                "two batches overlap at offset {}",
                header.base_offset
            ));
        }

        expected = header.next_offset();
        views.push(view);
    }

    Ok(views)
}

/// Decodes the records of a batch from offset `next` on.
///
/// # Errors
/// A record is malformed.
pub(crate) fn records(
    view: &BatchView,
    next: Offset,
    topic: &Arc<str>,
    partition: PartitionIndex,
) -> Result<Vec<ConsumedRecord>, String> {
    let mut records = Vec::with_capacity(view.header().record_count as usize);
    for record in view.records() {
        let record = record.map_err(|error| format!("{error:#}"))?;
        if record.offset < next {
            continue;
        }

        let headers = record.headers.map(|header| Header {
            name: String::from_utf8_lossy(header.name).into_owned(),
            value: header.value.map(|value| view.share(value)),
        });

        records.push(ConsumedRecord {
            topic: topic.clone(),
            partition,
            offset: record.offset,
            timestamp: record.timestamp,
            key: record.key.map(|key| view.share(key)),
            value: record.value.map(|value| view.share(value)),
            headers: headers.collect(),
        });
    }

    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::batch::compact::{Left, emptied, rewritten};
    use raftline_proto::batch::{Builder, Codec, stamped};
    use raftline_proto::ids::Term;
    use raftline_proto::time::Timestamp;

    /// Builds a batch of `count` records at offset `base`, as a broker stores it.
    fn stored(base: u64, count: u8) -> Vec<u8> {
        let mut builder = Builder::new(Codec::None);
        for number in 0..count {
            builder
                .push(Timestamp(0), None, Some(&[number]), &[])
                .expect("fits");
        }
        stamped(&builder.build(), Offset(base), Term(1)).concat()
    }

    fn offsets(bytes: &Bytes, next: u64) -> Result<Vec<u64>, String> {
        let mut offsets = Vec::new();
        for view in open(bytes, Offset(next))? {
            let records = records(&view, Offset(next), &Arc::from("t"), PartitionIndex(0))?;
            offsets.extend(records.iter().map(|record| record.offset.get()));
        }
        Ok(offsets)
    }

    #[test]
    fn skips_records_below_the_requested_offset() {
        let bytes = Bytes::from([stored(10, 5), stored(15, 3)].concat());
        assert_eq!(
            offsets(&bytes, 12).expect("readable"),
            [12, 13, 14, 15, 16, 17]
        );
        assert_eq!(offsets(&bytes, 16).expect("readable"), [16, 17]);
    }

    #[test]
    fn allows_offset_gaps_but_rejects_overlaps() {
        let bytes = Bytes::from([stored(10, 5), stored(16, 3)].concat());
        assert_eq!(
            offsets(&bytes, 9).expect("readable"),
            [10, 11, 12, 13, 14, 16, 17, 18]
        );
        let bytes = Bytes::from([stored(10, 5), stored(14, 3)].concat());
        let error = offsets(&bytes, 10).expect_err("14 comes twice");
        assert!(error.contains("14"), "{error}");
    }

    #[test]
    fn reads_compacted_batches() {
        let whole = Bytes::from(stored(10, 5));
        let view = BatchView::open(&whole).expect("a batch");
        let some = match rewritten(&view, |record| record.offset.get() == 13) {
            Ok(Left::Some(batch)) => batch,
            other => panic!("{other:?}"),
        };
        let bytes = Bytes::from(
            [
                &some[..],
                &emptied(
                    BatchView::open(&stored(15, 3).into())
                        .expect("a batch")
                        .header(),
                ),
                &stored(20, 1),
            ]
            .concat(),
        );

        assert_eq!(offsets(&bytes, 10).expect("readable"), [13, 20]);
        let end = open(&bytes.slice(..some.len()), Offset(14)).expect("readable");
        assert_eq!(
            end.last().map(|last| last.header().next_offset()),
            Some(Offset(15)),
            "reading resumes after the batch"
        );
    }

    #[test]
    fn detects_a_flipped_bit() {
        let mut bytes = stored(0, 5);
        let last = bytes.len() - 1;
        bytes[last] ^= 1;
        assert!(offsets(&Bytes::from(bytes), 0).is_err());
    }
}
