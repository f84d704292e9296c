//! Fuzzes a client's record batch: validates it, then decompresses and reads every record. The input's length and
//! checksum are corrected first, so that the fuzzer gets past those checks.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use raftline_proto::batch::compact::{Left, emptied, rewritten};
use raftline_proto::batch::{self, BatchHeader, BatchView, Builder, Codec, Header};

fuzz_target!(|bytes: &[u8]| {
    let _ = batch::validate(bytes);
    let mut bytes = bytes.to_vec();
    if bytes.len() >= batch::HEADER_BYTES {
        let length = i32::try_from(bytes.len() - 12).expect("fuzz inputs are small");
        bytes[8..12].copy_from_slice(&length.to_be_bytes());
        let crc = crc32c::crc32c(&bytes[batch::CRC_FROM..]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    }
    let bytes = Bytes::from(bytes);
    let valid = batch::validate(&bytes);
    let is_accepted = valid.is_ok()
        && batch::scan(&bytes, 64 << 20, &mut |_, _| Ok(()))
            .result
            .is_ok();
    let Ok(view) = BatchView::open(&bytes) else {
        return assert!(!is_accepted);
    };
    let records: Result<Vec<_>, _> = view.records().collect();
    let Ok(records) = records else {
        assert!(
            !is_accepted,
            "the broker accepts a batch that readers cannot parse"
        );
        return;
    };
    assert_eq!(records.len(), view.header().record_count as usize);
    shrink(&view);
    if records.is_empty() {
        // Only compaction produces empty batches.
        return;
    }
    rebuild(view.header(), &view);
});

/// Checks that a compacted batch is still readable.
fn shrink(view: &BatchView) {
    let keep = |record: &batch::Record<'_>| record.offset.0 % 2 == 0;
    let kept = view
        .records()
        .filter(|record| record.as_ref().is_ok_and(keep))
        .count();

    match rewritten(view, keep).expect("read before") {
        Left::Everything => {}
        Left::Nothing => assert_eq!(kept, 0),
        Left::Some(batch) => {
            let left = BatchView::open(&batch).expect("a batch that was rewritten is valid");
            assert!(left.records().all(|record| record.is_ok()));
            assert_eq!(
                (
                    left.header().record_count as usize,
                    left.header().next_offset()
                ),
                (kept, view.header().next_offset())
            );
        }
    }

    let empty = BatchView::open(&emptied(view.header())).expect("a batch without records is valid");
    assert_eq!(empty.header().next_offset(), view.header().next_offset());
}

/// Checks that the records survive being rebuilt into a new batch.
fn rebuild(header: &BatchHeader, view: &BatchView) {
    let mut builder = Builder::new(Codec::None);
    for record in view.records() {
        let record = record.expect("read before");
        let headers: Vec<Header<'_>> = record.headers.collect();
        assert_eq!(headers.len(), record.headers.len());

        if builder
            .push(record.timestamp, record.key, record.value, &headers)
            .is_err()
        {
            // The builder rejects timestamp differences that overflow 64 bits, and batches that are too large.
            return;
        }
    }

    let rebuilt = builder.build();
    assert_eq!(
        batch::validate(&rebuilt)
            .expect("a built batch is valid")
            .record_count,
        header.record_count
    );

    let again = BatchView::open(&rebuilt).expect("a built batch is valid");
    for (one, other) in view.records().zip(again.records()) {
        let one = one.expect("read before");
        let other = other.expect("a built batch is valid");
        assert_eq!(
            (one.key, one.value, one.timestamp),
            (other.key, other.value, other.timestamp)
        );
        assert!(one.headers.eq(other.headers));
    }
}
