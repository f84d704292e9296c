//! Strategies for the commands of links and tiered storage.

use proptest::collection::vec;
use proptest::prelude::*;
use raftline_proto::ids::{ClusterId, Offset, ProducerId, Term};
use raftline_proto::link_state::{CopyEnd, CopyStage, LinkState};
use raftline_proto::manifest::{
    Chunk, Frontier, Manifest, ManifestChange, ObjectId, ObjectKind, Revision, Row, RowTimes,
    Splice,
};
use raftline_proto::time::Timestamp;

pub fn link_state() -> impl Strategy<Value = LinkState> {
    (
        any::<[u64; 4]>(),
        any::<[u32; 2]>(),
        any::<Option<u16>>(),
        0..4_usize,
    )
        .prop_map(|(wide, narrow, epoch, nth)| {
            let end = CopyEnd {
                offset: Offset(wide[0]),
                aborted_transactions: narrow[0],
            };

            LinkState {
                generation: narrow[1],
                first_offset: Offset(wide[1]),
                skipped_up_to: Offset(wide[2]),
                synced_at: Timestamp(wide[3].cast_signed()),
                source_epoch: epoch.map(u32::from),
                stage: [
                    CopyStage::Copying,
                    CopyStage::Diverged,
                    CopyStage::Closing(end),
                    CopyStage::Closed(end),
                ][nth],
            }
        })
}

pub fn manifest_change() -> impl Strategy<Value = ManifestChange> {
    (any::<[u64; 7]>(), vec(row(), 0..4), 0..3).prop_map(|(wide, mut rows, nth)| {
        for (row, from) in rows.iter_mut().zip(7..) {
            row.from = Offset(from);
            row.up_to = Offset(from + 1);
        }

        let revision = Revision {
            term: Term(wide[0]),
            number: wide[1],
        };
        let frontier = Frontier {
            open: vec![(ProducerId(wide[2]), Offset(wide[3]))],
            compacted_up_to: Offset(wide[4]),
        };
        let start_offset = Offset(wide[5]);
        let local_start = Offset(wide[6]);

        match nth {
            0 => ManifestChange::Snapshot(
                Manifest {
                    revision,
                    start_offset,
                    local_start,
                    rows,
                    frontier,
                }
                .into(),
            ),
            1 => ManifestChange::Splice(Splice {
                revision,
                replaced: 2..5,
                rows,
                frontier,
            }),
            _ => ManifestChange::LocalStart(local_start),
        }
    })
}

fn row() -> impl Strategy<Value = Row> {
    any::<(u128, [u64; 8], [u32; 3], bool, bool)>().prop_map(
        |(cluster, wide, [position, bytes, checksum], is_page, has_aborts)| {
            let object = ObjectId {
                cluster: ClusterId(cluster),
                revision: Revision {
                    term: Term(wide[0]),
                    number: wide[1],
                },
                nonce: wide[2],
                kind: if is_page {
                    ObjectKind::Page
                } else {
                    ObjectKind::Batches
                },
            };

            Row {
                index: Chunk {
                    object,
                    position,
                    bytes,
                    checksum,
                },
                from: Offset::ZERO,
                up_to: Offset::ZERO,
                stable: Offset(wide[3]),
                last_term: Term(wide[4]),
                max_timestamp: Timestamp(wide[5].cast_signed()),
                uploaded_at: Timestamp(wide[6].cast_signed()),
                batch_bytes: wide[7],
                has_aborts,
                times: (bytes % 3 > 0).then_some(RowTimes {
                    age_origin: Timestamp((wide[5] ^ wide[6]).cast_signed()),
                    has_wrong_header: bytes % 3 == 2,
                }),
            }
        },
    )
}
