use super::*;
use crate::consumer_groups::codec::tests::record;
use crate::consumer_groups::record::{
    ClassicSupport, ConsumerMemberValue, ConsumerValue, CurrentValue, OffsetValue, PartitionEpochs,
};
use crate::consumer_groups::store::Store;
use crate::consumer_groups::testing::Random;
use crate::consumer_groups::types::GroupProtocol;
use alloc::collections::BTreeMap;
use raftline_proto::time::Timestamp;

/// Encodes a record in the legacy format. A KIP-848 group gets target epoch 9.
fn encode(record: &GroupRecord) -> KeyValue {
    (key(record), write::value(record, 9))
}

/// Generates a random record that the legacy format can represent.
fn earlier_record(rng: &mut Random) -> GroupRecord {
    loop {
        let record = record(rng);
        if !matches!(
            record,
            GroupRecord::ConsumerTargetEpoch { .. } | GroupRecord::ConsumerMember { .. }
        ) {
            return record;
        }

        if let GroupRecord::ConsumerMember { value, .. } = &record
            && value
                .as_ref()
                .is_none_or(|value| value.classic.is_none() || value.subscribed_regex.is_none())
        {
            return record;
        }
    }
}

/// Returns the records that decoding the legacy encoding of `record` must yield.
fn meant(record: GroupRecord) -> Vec<GroupRecord> {
    if let GroupRecord::Consumer { group, value } = record {
        let target_epoch = GroupRecord::ConsumerTargetEpoch {
            group: group.clone(),
            value: value.is_some().then_some(9),
        };
        return vec![GroupRecord::Consumer { group, value }, target_epoch];
    }
    vec![record]
}

#[test]
fn legacy_records_round_trip() {
    for seed in 0..3_000 {
        let record = earlier_record(&mut Random::new(seed));
        let (key, value) = encode(&record);
        assert!(is_old(&key), "seed {seed}");
        assert_eq!(
            decode(&key, value.as_deref()),
            Ok(meant(record)),
            "seed {seed}"
        );
    }
}

#[test]
fn kafka_keys_are_not_mistaken_for_legacy_keys() {
    for seed in 0..500 {
        let (key, _) = record(&mut Random::new(seed)).encode(&|_| None);
        assert!(!is_old(&key), "seed {seed}");
    }

    let group = "g".into();
    let topic = "t".into();
    let producer = raftline_proto::ids::ProducerId(1);
    let key = crate::consumer_groups::record::PendingKey {
        group,
        topic,
        partition: 0,
        producer,
    };
    assert!(!is_old(
        &GroupRecord::PendingOffset { key, value: None }
            .encode(&|_| None)
            .0
    ));
}

#[test]
fn corrupt_legacy_records_never_panic() {
    for seed in 0..3_000 {
        let rng = &mut Random::new(seed);
        let (mut key, value) = encode(&earlier_record(rng));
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

        let _ = decode(&key, Some(&value));
    }
}

#[test]
fn truncated_legacy_records_are_rejected() {
    for seed in 0..300 {
        let (key, value) = encode(&earlier_record(&mut Random::new(seed)));
        let Some(value) = value else { continue };

        for cut in 0..value.len() {
            assert!(
                decode(&key, Some(&value[..cut])).is_err(),
                "seed {seed}, cut {cut}"
            );
        }

        for cut in 0..key.len() {
            assert!(
                decode(&key[..cut], Some(&value)).is_err(),
                "seed {seed}, key cut {cut}"
            );
        }
    }
}

/// Compacts a log: keeps the last record of each key, and drops tombstones.
fn compacted(log: &[KeyValue]) -> Vec<KeyValue> {
    let last: BTreeMap<&Vec<u8>, usize> = log
        .iter()
        .enumerate()
        .map(|(at, (key, _))| (key, at))
        .collect();
    let kept = log
        .iter()
        .enumerate()
        .filter(|(at, (key, value))| last[key] == *at && value.is_some());
    kept.map(|(_, record)| record.clone()).collect()
}

fn replay(log: &[KeyValue]) -> Store {
    let mut store = Store::default();
    for (key, value) in log {
        let value = value.as_deref();
        let records = if is_old(key) {
            decode(key, value).expect("a record")
        } else {
            vec![GroupRecord::decode(key, value).expect("a record")]
        };
        for record in records {
            store.apply(&record);
        }
    }

    store
}

/// The state must be the same with and without compaction, and deleted records must not reappear.
#[test]
fn rewritten_records_keep_the_state_and_stay_deleted() {
    for seed in 0..300 {
        let rng = &mut Random::new(seed);
        let mut log: Vec<KeyValue> = (0..20).map(|_| encode(&earlier_record(rng))).collect();
        let before = replay(&log);
        let mut earlier = BTreeSet::new();

        for (key, value) in &log {
            if value.is_some() {
                earlier.insert(key.clone());
            } else {
                earlier.remove(key);
            }
        }

        let batches = rewrite_batches(before.records(), &earlier, &|_| None);
        // A leader may crash between two batches.
        for cut in 0..=batches.len() {
            let some: Vec<KeyValue> = log
                .iter()
                .chain(batches[..cut].iter().flatten())
                .cloned()
                .collect();
            assert!(replay(&some) == before, "seed {seed}, {cut} batches");
            assert!(
                replay(&compacted(&some)) == before,
                "seed {seed}, {cut} batches, compacted"
            );
        }

        log.extend(batches.into_iter().flatten());
        assert!(
            compacted(&log).iter().all(|(key, _)| !is_old(key)),
            "seed {seed}"
        );

        let tombstones: Vec<KeyValue> = before
            .records()
            .map(|record| (record.encode(&|_| None).0, None))
            .collect();
        log.extend(tombstones);
        assert!(
            replay(&compacted(&log)) == Store::default(),
            "seed {seed}: a deleted record reappeared"
        );
    }
}

#[test]
fn records_in_kafka_format_are_not_rewritten() {
    let record = GroupRecord::ConsumerTargetEpoch {
        group: "g".into(),
        value: Some(1),
    };
    assert!(rewrite_batches([record].into_iter(), &BTreeSet::new(), &|_| None).is_empty());
}

/// Each batch must be below the log's batch size limit, and must keep a group's record together with its target epoch
/// record.
#[test]
fn large_rewrite_is_split_into_batches() {
    let value = |epoch| ConsumerValue {
        epoch,
        topics_digest: 1,
        epoch_timestamp: Timestamp(1),
    };
    let group = |number: u32| alloc::format!("{number:0>1000}");

    let mut store = Store::default();
    for number in 0..2_000 {
        let key = group(number);
        let bytes = value(i32::try_from(number).expect("small"));
        store.apply(&GroupRecord::Consumer {
            group: key.clone(),
            value: Some(bytes),
        });

        store.apply(&GroupRecord::ConsumerTargetEpoch {
            group: key,
            value: Some(9),
        });
    }

    let earlier: BTreeSet<Vec<u8>> = store.records().map(|record| key(&record)).collect();
    let batches = rewrite_batches(store.records(), &earlier, &|_| None);
    assert!(batches.len() > 10, "{}", batches.len());

    for batch in &batches {
        let bytes: usize = batch
            .iter()
            .map(|(key, value)| key.len() + value.as_ref().map_or(0, Vec::len))
            .sum();
        assert!(bytes < 2 * APPEND_BYTES, "{bytes}");
        assert_eq!(
            batch.len() % 3,
            0,
            "the old key, the group, the epoch of its targets"
        );
    }
}

/// Existing logs depend on these bytes. Only add to this test; never change it.
#[test]
fn legacy_byte_layout_is_stable() {
    let value = OffsetValue {
        offset: 5,
        leader_epoch: -1,
        metadata: "m".into(),
        commit_timestamp: Timestamp(9),
        stamp: None,
        unsubscribed_since: None,
        expires_at: None,
    };
    let record = GroupRecord::Offset {
        group: "g".into(),
        topic: "t".into(),
        partition: 2,
        value: Some(value),
    };
    let (key, value) = encode(&record);

    assert_eq!(key, [1, 1, 0, b'g', 1, 0, b't', 2, 0, 0, 0]);
    let expected = [
        1, 5, 0, 0, 0, 0, 0, 0, 0, 255, 255, 255, 255, 1, 0, b'm', 9, 0, 0, 0, 0, 0, 0, 0,
    ];
    assert_eq!(value.as_deref(), Some(expected.as_slice()));
    assert_eq!(decode(&[9], None), Err(RecordError::Kind { found: 9 }));
    assert_eq!(
        decode(&[3, 1, 0, b'g'], Some(&[2])),
        Err(RecordError::Version { found: 2 })
    );
    assert_eq!(
        decode(&key, Some(&[2])),
        Err(RecordError::Version { found: 2 })
    );
}

/// Only members with a regular expression use value version 2; the others must keep version 1.
#[test]
fn member_with_a_regex_uses_version_2() {
    let member = |subscribed_regex: Option<&str>| {
        let value = ConsumerMemberValue {
            rebalance_timeout_ms: 7,
            subscribed_topics: ["t".into()].into(),
            subscribed_regex: subscribed_regex.map(String::from),
            ..ConsumerMemberValue::default()
        };

        GroupRecord::ConsumerMember {
            group: "g".into(),
            member_id: "m".into(),
            value: Some(value),
        }
    };

    let rest = [0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 1, 0, 0, 0, 1, 0, b't', 0];
    let (key, value) = encode(&member(None));
    let first: Vec<u8> = [1].into_iter().chain(rest).collect();
    assert_eq!(value, Some(first));

    let (same_key, value) = encode(&member(Some("a.")));
    let second: Vec<u8> = [2]
        .into_iter()
        .chain(rest)
        .chain([2, 0, b'a', b'.'])
        .collect();
    assert_eq!((&same_key, value.as_ref()), (&key, Some(&second)));
    assert_eq!(decode(&key, Some(&second)), Ok(vec![member(Some("a."))]));

    let next: Vec<u8> = [4].into_iter().chain(rest).collect();
    assert_eq!(
        decode(&key, Some(&next)),
        Err(RecordError::Version { found: 4 })
    );
}

#[test]
fn classic_member_uses_version_3() {
    let protocols = vec![GroupProtocol {
        name: "r".into(),
        metadata: vec![8, 9],
    }];
    let value = ConsumerMemberValue {
        rebalance_timeout_ms: 7,
        classic: Some(ClassicSupport {
            session_timeout_ms: 6,
            protocols,
        }),
        ..ConsumerMemberValue::default()
    };

    let record = GroupRecord::ConsumerMember {
        group: "g".into(),
        member_id: "m".into(),
        value: Some(value),
    };
    let (key, value) = encode(&record);
    let first = [3, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 0];
    let said = [6, 0, 0, 0, 1, 0, 0, 0, 1, 0, b'r', 2, 0, 0, 0, 8, 9];
    assert_eq!(value, Some([&first[..], &said].concat()));
    assert_eq!(decode(&key, value.as_deref()), Ok(vec![record]));
}

/// Only assignments with partitions from earlier epochs use value version 2; the others must keep version 1.
#[test]
fn assignment_with_earlier_epochs_uses_version_2() {
    let current = |earlier_epochs: PartitionEpochs| {
        let value = CurrentValue {
            member_epoch: 5,
            previous_epoch: 4,
            assigned: [("t".into(), [3].into())].into(),
            earlier_epochs,
            ..CurrentValue::default()
        };

        GroupRecord::ConsumerCurrent {
            group: "g".into(),
            member_id: "m".into(),
            value: Some(value),
        }
    };

    let epochs: PartitionEpochs = [("t".into(), [(3, 2)].into())].into();
    let rest = [
        5, 0, 0, 0, 4, 0, 0, 0, 0, 1, 0, 0, 0, 1, 0, b't', 1, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0,
    ];
    let (key, value) = encode(&current(PartitionEpochs::new()));
    let first: Vec<u8> = [1].into_iter().chain(rest).collect();
    assert_eq!(value, Some(first));

    let (same_key, value) = encode(&current(epochs.clone()));
    let earlier = [1, 0, 0, 0, 1, 0, b't', 1, 0, 0, 0, 3, 0, 0, 0, 2, 0, 0, 0];
    let second: Vec<u8> = [2].into_iter().chain(rest).chain(earlier).collect();
    assert_eq!((&same_key, value.as_ref()), (&key, Some(&second)));
    assert_eq!(decode(&key, Some(&second)), Ok(vec![current(epochs)]));

    let third: Vec<u8> = [3].into_iter().chain(rest).collect();
    assert_eq!(
        decode(&key, Some(&third)),
        Err(RecordError::Version { found: 3 })
    );
}
