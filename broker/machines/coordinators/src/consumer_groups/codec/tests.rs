use super::*;
use crate::consumer_groups::record::{
    Assignment, ClassicMemberValue, ClassicSupport, ClassicValue, ConsumerMemberValue,
    ConsumerValue, CurrentValue, MemberState, OffsetValue, PartitionEpochs,
};
use crate::consumer_groups::testing::Random;
use crate::consumer_groups::types::GroupProtocol;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use raftline_machines::machine::LoadError;
use raftline_proto::time::Timestamp;

fn text(rng: &mut Random) -> String {
    let letters = ["", "a", "orders", "ü", "日本", "x-y_z.9"];
    format!(
        "{}{}",
        letters[rng.index(letters.len())],
        letters[rng.index(letters.len())]
    )
}

fn optional(rng: &mut Random) -> Option<String> {
    (rng.below(2) == 0).then(|| text(rng))
}

fn int32(rng: &mut Random) -> i32 {
    [0, 1, -1, i32::MIN, i32::MAX, 77][rng.index(6)]
}

fn int64(rng: &mut Random) -> i64 {
    [0, 1, -1, i64::MIN, i64::MAX, 77][rng.index(6)]
}

fn byte_string(rng: &mut Random) -> Vec<u8> {
    (0..rng.below(20))
        .map(|_| u8::try_from(rng.below(256)).expect("a byte"))
        .collect()
}

fn assignment(rng: &mut Random) -> Assignment {
    (0..rng.below(3))
        .map(|_| (text(rng), (0..rng.below(4)).map(|_| int32(rng)).collect()))
        .collect()
}

/// Gives a random subset of the partitions an assignment epoch below 99.
fn epochs(rng: &mut Random, own: [&Assignment; 2]) -> PartitionEpochs {
    let mut epochs = PartitionEpochs::new();
    for (topic, partitions) in own.into_iter().flatten() {
        for partition in partitions {
            let epoch = i32::try_from(rng.below(198)).expect("small");
            if epoch >= 99 {
                continue;
            }
            epochs
                .entry(topic.clone())
                .or_default()
                .insert(*partition, epoch);
        }
    }

    epochs
}

fn span(rng: &mut Random) -> u32 {
    [0, 1, 77, i32::MAX.cast_unsigned()][rng.index(4)]
}

fn member(rng: &mut Random) -> ClassicMemberValue {
    ClassicMemberValue {
        member_id: text(rng),
        instance_id: optional(rng),
        client_id: text(rng),
        client_host: text(rng),
        session_timeout_ms: span(rng),
        rebalance_timeout_ms: span(rng),
        subscription: byte_string(rng),
        assignment: byte_string(rng),
    }
}

fn protocol(rng: &mut Random) -> GroupProtocol {
    GroupProtocol {
        name: text(rng),
        metadata: byte_string(rng),
    }
}

pub(super) fn record(rng: &mut Random) -> GroupRecord {
    let group = text(rng);
    let live = rng.below(4) > 0;
    match rng.below(7) {
        0 => {
            let value = live.then(|| OffsetValue {
                offset: int64(rng),
                leader_epoch: int32(rng),
                metadata: text(rng),
                commit_timestamp: Timestamp(int64(rng)),
                stamp: None,
                unsubscribed_since: None,
                expires_at: None,
            });

            GroupRecord::Offset {
                group,
                topic: text(rng),
                partition: int32(rng),
                value,
            }
        }
        1 => {
            let value = live.then(|| ClassicValue {
                generation: int32(rng),
                protocol_type: text(rng),
                protocol: optional(rng),
                leader: optional(rng),
                state_timestamp: Timestamp(int64(rng)),
                members: (0..rng.below(4)).map(|_| member(rng)).collect(),
            });
            GroupRecord::Classic { group, value }
        }
        2 => {
            let value = live.then(|| ConsumerValue {
                epoch: int32(rng),
                topics_digest: int64(rng).cast_unsigned(),
                epoch_timestamp: Timestamp(int64(rng)),
            });
            GroupRecord::Consumer { group, value }
        }
        3 => {
            let speaks_classic = rng.below(3) == 0;
            let value = live.then(|| ConsumerMemberValue {
                instance_id: optional(rng),
                rack_id: optional(rng),
                client_id: text(rng),
                client_host: text(rng),
                rebalance_timeout_ms: span(rng),
                subscribed_topics: (0..rng.below(4)).map(|_| text(rng)).collect(),
                subscribed_regex: optional(rng).filter(|_| !speaks_classic),
                server_assignor: optional(rng),
                classic: speaks_classic.then(|| ClassicSupport {
                    session_timeout_ms: span(rng),
                    protocols: (0..rng.below(4)).map(|_| protocol(rng)).collect(),
                }),
            });

            GroupRecord::ConsumerMember {
                group,
                member_id: text(rng),
                value,
            }
        }
        4 => GroupRecord::ConsumerTargetEpoch {
            group,
            value: live.then(|| int32(rng)),
        },
        5 => {
            let value = live.then(|| assignment(rng));
            GroupRecord::ConsumerTarget {
                group,
                member_id: text(rng),
                value,
            }
        }
        _ => {
            let states = [
                MemberState::Stable,
                MemberState::UnrevokedPartitions,
                MemberState::UnreleasedPartitions,
            ];
            let value = live.then(|| {
                let assigned = assignment(rng);
                let revoking = assignment(rng);
                CurrentValue {
                    member_epoch: 99,
                    previous_epoch: int32(rng),
                    state: states[rng.index(3)],
                    earlier_epochs: epochs(rng, [&assigned, &revoking]),
                    assigned,
                    revoking,
                }
            });

            GroupRecord::ConsumerCurrent {
                group,
                member_id: text(rng),
                value,
            }
        }
    }
}

fn id_of(topic: &str) -> Option<u128> {
    (topic != "a").then(|| topic.bytes().map(u128::from).sum::<u128>() << 64 | 5)
}

#[test]
fn records_round_trip() {
    for seed in 0..3_000 {
        let record = record(&mut Random::new(seed));
        let (key, value) = record.encode(&id_of);
        assert_eq!(
            GroupRecord::decode(&key, value.as_deref()),
            Ok(record),
            "seed {seed}"
        );
    }
}

#[test]
fn tombstone_has_the_same_key_as_its_record() {
    for seed in 0..500 {
        let record = record(&mut Random::new(seed));
        let (key, _) = record.encode(&id_of);
        let tombstone = GroupRecord::decode(&key, None).expect("a tombstone");
        assert_eq!(tombstone.encode(&id_of), (key, None), "seed {seed}");
    }
}

/// If two offsets, groups or members shared a key, compaction would replace one's record with the other's.
#[test]
fn distinct_entities_have_distinct_keys() {
    let mut keys = BTreeSet::new();
    let mut things = BTreeSet::new();
    for seed in 0..3_000 {
        let record = record(&mut Random::new(seed));
        let (key, _) = record.encode(&id_of);
        let tombstone = GroupRecord::decode(&key, None).expect("a tombstone");
        keys.insert(key);
        things.insert(format!("{tombstone:?}"));
    }
    assert_eq!(keys.len(), things.len());
}

#[test]
fn corrupt_records_never_panic() {
    for seed in 0..3_000 {
        let rng = &mut Random::new(seed);
        let (mut key, value) = record(rng).encode(&id_of);
        let mut value = value.unwrap_or_default();
        for bytes in [&mut key, &mut value] {
            for _ in 0..rng.below(3) {
                if !bytes.is_empty() {
                    let at = rng.index(bytes.len());
                    bytes[at] = u8::try_from(rng.below(256)).expect("a byte");
                }
            }
            bytes.truncate(bytes.len() - rng.index(bytes.len().min(2) + 1));
        }

        let _ = GroupRecord::decode(&key, Some(&value));
    }
}

#[test]
fn truncated_records_are_rejected() {
    for seed in 0..300 {
        let (key, value) = record(&mut Random::new(seed)).encode(&id_of);
        let Some(value) = value else { continue };

        for cut in 0..value.len() {
            assert!(
                GroupRecord::decode(&key, Some(&value[..cut])).is_err(),
                "seed {seed}, cut {cut}"
            );
        }

        for cut in 0..key.len() {
            assert!(
                GroupRecord::decode(&key[..cut], Some(&value)).is_err(),
                "seed {seed}, key cut {cut}"
            );
        }
    }
}

/// An element count that exceeds the remaining bytes must not cause an allocation.
#[test]
fn huge_counts_are_rejected() {
    let key = [&[0, 2, 0, 1][..], b"g"].concat();
    let head = [&[0, 3, 0, 0, 0, 0, 0, 1, 255, 255, 255, 255][..], &[0; 8]].concat();
    for count in [[127, 255, 255, 255], [255, 255, 255, 255], [0, 0, 15, 0]] {
        let value = [&head[..], &count].concat();
        assert!(
            GroupRecord::decode(&key, Some(&value)).is_err(),
            "{count:?}"
        );
    }

    let key = [&[0, 7, 0, 1][..], b"g", &[0, 1], b"m"].concat();
    for count in [&[255, 255, 255, 255, 15][..], &[0], &[128, 8]] {
        let value = [&[0, 0], count].concat();
        assert!(
            GroupRecord::decode(&key, Some(&value)).is_err(),
            "{count:?}"
        );
    }
}

/// Existing logs and external readers depend on these bytes. Only add to this test; never change it.
#[test]
fn offset_and_classic_byte_layout_is_stable() {
    let committed = OffsetValue {
        offset: 5,
        leader_epoch: -1,
        metadata: "m".into(),
        commit_timestamp: Timestamp(9),
        stamp: None,
        unsubscribed_since: None,
        expires_at: None,
    };
    let offset = GroupRecord::Offset {
        group: "g".into(),
        topic: "t".into(),
        partition: 2,
        value: Some(committed),
    };
    let (key, value) = offset.encode(&id_of);

    assert_eq!(key, [0, 1, 0, 1, b'g', 0, 1, b't', 0, 0, 0, 2]);
    let expected = [
        &[0, 3][..],
        &[0, 0, 0, 0, 0, 0, 0, 5],
        &[255, 255, 255, 255],
        &[0, 1, b'm'],
        &[0, 0, 0, 0, 0, 0, 0, 9],
    ];
    assert_eq!(value, Some(expected.concat()));

    let value = ClassicValue {
        generation: 7,
        protocol_type: "c".into(),
        protocol: Some("r".into()),
        leader: None,
        state_timestamp: Timestamp(9),
        members: vec![ClassicMemberValue {
            member_id: "i".into(),
            instance_id: None,
            client_id: "d".into(),
            client_host: "h".into(),
            session_timeout_ms: 3,
            rebalance_timeout_ms: 4,
            subscription: vec![1],
            assignment: vec![],
        }],
    };

    let (key, value) = GroupRecord::Classic {
        group: "g".into(),
        value: Some(value),
    }
    .encode(&id_of);
    assert_eq!(key, [0, 2, 0, 1, b'g']);

    let expected = [
        &[0, 3, 0, 1, b'c', 0, 0, 0, 7, 0, 1, b'r', 255, 255][..],
        &[0, 0, 0, 0, 0, 0, 0, 9],
        &[0, 0, 0, 1, 0, 1, b'i', 255, 255, 0, 1, b'd', 0, 1, b'h'],
        &[0, 0, 0, 4, 0, 0, 0, 3],
        &[0, 0, 0, 1, 1, 0, 0, 0, 0],
    ];
    assert_eq!(value, Some(expected.concat()));
}

/// Existing logs and external tools depend on the byte layout of the KIP-848 records.
#[test]
fn kip_848_byte_layout_is_stable() {
    let encoded = |record: GroupRecord| {
        let (key, value) = record.encode(&|_| Some(0x11 << 120 | 5));
        assert_eq!(GroupRecord::decode(&key, value.as_deref()), Ok(record));
        (key, value.expect("a value"))
    };
    let of = || (String::from("g"), String::from("m"));
    let value = ConsumerValue {
        epoch: 5,
        topics_digest: 6,
        epoch_timestamp: Timestamp(9),
    };

    let (key, value) = encoded(GroupRecord::Consumer {
        group: "g".into(),
        value: Some(value),
    });
    assert_eq!(key, [0, 3, 0, 1, b'g']);

    // Two tagged fields: the digest, and the timestamp with tag 10000, which is 16 + 78 * 128.
    let expected = [
        &[0, 0, 0, 0, 0, 5, 2][..],
        &[0, 8, 0, 0, 0, 0, 0, 0, 0, 6],
        &[0x90, 0x4e, 8, 0, 0, 0, 0, 0, 0, 0, 9],
    ];
    assert_eq!(value, expected.concat());

    let (key, value) = encoded(GroupRecord::ConsumerTargetEpoch {
        group: "g".into(),
        value: Some(5),
    });
    assert_eq!(
        (key, value),
        (vec![0, 6, 0, 1, b'g'], vec![0, 0, 0, 0, 0, 5, 0])
    );

    let protocols = vec![GroupProtocol {
        name: "r".into(),
        metadata: vec![8, 9],
    }];
    let value = ConsumerMemberValue {
        client_id: "d".into(),
        rebalance_timeout_ms: 7,
        subscribed_topics: ["t".into()].into(),
        subscribed_regex: Some("a.".into()),
        classic: Some(ClassicSupport {
            session_timeout_ms: 6,
            protocols,
        }),
        ..ConsumerMemberValue::default()
    };

    let (group, member_id) = of();
    let (key, value) = encoded(GroupRecord::ConsumerMember {
        group,
        member_id,
        value: Some(value),
    });
    assert_eq!(key, [0, 5, 0, 1, b'g', 0, 1, b'm']);

    let expected = [
        &[
            0, 0, 0, 0, 2, b'd', 1, 2, 2, b't', 3, b'a', b'.', 0, 0, 0, 7, 0,
        ][..],
        &[1, 0, 13, 1, 0, 0, 0, 6, 2, 2, b'r', 3, 8, 9, 0, 0],
    ];
    assert_eq!(value, expected.concat());

    let topic = [&[0x11][..], &[0; 14], &[5], &[2, 0, 0, 0, 3]].concat();
    let name = [0x90, 0x4e, 2, 2, b't'];
    let assigned: Assignment = [("t".into(), [3].into())].into();
    let (group, member_id) = of();
    let (key, value) = encoded(GroupRecord::ConsumerTarget {
        group,
        member_id,
        value: Some(assigned.clone()),
    });
    assert_eq!(key, [0, 7, 0, 1, b'g', 0, 1, b'm']);
    assert_eq!(value, [&[0, 0, 2][..], &topic, &[1], &name, &[0]].concat());

    let value = CurrentValue {
        member_epoch: 5,
        previous_epoch: 4,
        state: MemberState::UnreleasedPartitions,
        assigned,
        revoking: Assignment::new(),
        earlier_epochs: [("t".into(), [(3, 2)].into())].into(),
    };

    let (group, member_id) = of();
    let (key, value) = encoded(GroupRecord::ConsumerCurrent {
        group,
        member_id,
        value: Some(value),
    });
    assert_eq!(key, [0, 8, 0, 1, b'g', 0, 1, b'm']);

    let since = [0, 5, 2, 0, 0, 0, 2];
    let expected = [
        &[0, 0, 0, 0, 0, 5, 0, 0, 0, 4, 2, 2][..],
        &topic,
        &[2],
        &since,
        &name,
        &[1, 0],
    ];
    assert_eq!(value, expected.concat());
}

#[test]
fn unknown_tags_are_skipped_and_unknown_versions_rejected() {
    let key = [0, 6, 0, 1, b'g'];
    let newer = [0, 0, 0, 0, 0, 5, 1, 0, 8, 0, 0, 0, 0, 0, 0, 0, 9];
    let known = GroupRecord::ConsumerTargetEpoch {
        group: "g".into(),
        value: Some(5),
    };
    assert_eq!(GroupRecord::decode(&key, Some(&newer)), Ok(known));
    assert_eq!(
        GroupRecord::decode(&key, Some(&[0, 1])),
        Err(RecordError::Version { found: 1 })
    );

    let kind = RecordError::Kind { found: 16 };
    assert_eq!(GroupRecord::decode(&[0, 16, 0, 1, b'g'], None), Err(kind));
    assert_eq!(
        LoadError::from(kind),
        LoadError::newer_format("unknown kind 16")
    );
}

/// Kafka's own coordinator writes records that have a topic id but no topic name.
#[test]
fn topic_without_a_name_is_rejected() {
    let key = [0, 7, 0, 1, b'g', 0, 1, b'm'];
    let value = [
        &[0, 0, 2][..],
        &[0; 15],
        &[5, 2, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0],
    ]
    .concat();
    assert_eq!(
        GroupRecord::decode(&key, Some(&value)),
        Err(RecordError::NoTopicName { id: 5 })
    );
}
