//! Tests the metadata records of cluster links.

use raftline_proto::access::{AccessRecord, Acl};
use raftline_proto::ids::{ClusterId, Offset, TopicId};
use raftline_proto::links::{
    CopyPhase, Cutover, LinkChange, LinkPhase, LinkRecord, TopicLink, TopicRestore,
};
use raftline_proto::metadata::MetadataRecord;
use raftline_proto::payload::{decode_metadata, encode_metadata};
use raftline_proto::time::Timestamp;

fn samples() -> [MetadataRecord; 5] {
    let link = LinkRecord {
        name: "a".into(),
        source: vec!["s".into()],
        source_cluster: "c".into(),
        credentials: Some("f".into()),
        topics: vec!["t".into()],
        groups: vec!["g".into()],
        bytes_per_second: Some(9),
        copies_acls: true,
        phase: LinkPhase::Ended,
        ..LinkRecord::default()
    };
    let restore = TopicRestore {
        cluster: ClusterId(4),
        backup: "2-1".into(),
        source: TopicId(9),
        with_groups: true,
        offsets: vec![Offset(1)..Offset(3), Offset(7)..Offset(7)],
    };
    let topic = TopicLink {
        link: "a".into(),
        source_id: Some(TopicId(8)),
        generation: 2,
        phase: CopyPhase::Ended(Cutover::Failover),
        resumptions: 3,
        accepted_gaps: vec![(0, Offset(5)), (1, Offset(6))],
        end_offsets: vec![Offset(1 << 40), Offset(7)],
        restore: Some(restore.into()),
        adopted_synced_at: None,
    };
    let adopted = TopicLink {
        adopted_synced_at: Some(Timestamp(1 << 40)),
        ..topic.clone()
    };
    let acl = Acl::from_parts([2, 3, 3, 3], ["orders", "User:ann", "*"]).unwrap();

    [
        LinkChange::Set(link.into()),
        LinkChange::Deleted { name: "a".into() },
        LinkChange::Topic {
            id: TopicId(1),
            link: topic.into(),
        },
        LinkChange::Topic {
            id: TopicId(2),
            link: adopted.into(),
        },
        LinkChange::Access {
            link: "a".into(),
            change: AccessRecord::AclCreated(acl).into(),
        },
    ]
    .map(MetadataRecord::Link)
}

#[test]
fn link_records_round_trip_and_truncated_ones_are_rejected() {
    for record in samples() {
        let records = [record];
        let bytes = encode_metadata(&records).unwrap();
        assert_eq!(decode_metadata(&bytes).unwrap(), records);

        for length in 0..bytes.len() {
            assert!(decode_metadata(&bytes[..length]).is_err(), "{length}");
        }
    }
}

#[test]
fn a_link_record_has_only_one_encoding() {
    let original = encode_metadata(&samples()[..4]).unwrap();
    for bit in 0..original.len() * 8 {
        let mut bytes = original.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);

        if let Ok(records) = decode_metadata(&bytes) {
            assert_eq!(encode_metadata(&records).unwrap(), bytes, "bit {bit}");
        }
    }
}

#[test]
fn the_layout_of_a_link_is_stable() {
    let fields: [&[u8]; 5] = [
        b"\x01\0\x01\0\0\0\x1e\x01\0\0\0",
        b"\x01\0a\x01\0\0\0\x01\0s\x01\0c\x01\x01\0f\0",
        b"\x01\0\0\0\x01\0t\0\0\0\0\x01\0\0\0\x01\0g",
        b"\x01\x09\0\0\0\0\0\0\0",
        b"\0\x01\0\x02",
    ];
    assert_eq!(encode_metadata(&samples()[..1]).unwrap(), fields.concat());
}
