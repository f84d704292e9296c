use super::*;
use raftline_proto::limits::VOTERS_MAX;

fn configs(entries: &[(&str, &str)]) -> BTreeMap<String, String> {
    entries
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect()
}

/// Returns why the config value is rejected, or `None` if the rejection is for an unknown config name.
fn refused(name: &str, value: &str) -> Option<String> {
    fault(&check_config(name, value).expect_err(name)).1
}

fn refused_together(entries: &[(&str, &str)], replicas: usize) -> String {
    for (name, value) in entries {
        check_config(name, value).expect("each config is valid on its own");
    }
    let error =
        check_config_combination(&configs(entries), replicas).expect_err("the configs conflict");
    let (name, why) = fault(&error);
    format!("{name}: {}", why.expect("the config is known"))
}

fn fault(error: &ControllerError) -> (String, Option<String>) {
    let ControllerError::InvalidConfig { name, fault, .. } = error else {
        panic!("{error:?}")
    };
    match fault {
        ConfigFault::Value(why) => (name.clone(), Some(why.clone())),
        ConfigFault::Unknown { .. }
        | ConfigFault::UnknownForGroup { .. }
        | ConfigFault::NotSettable(_) => (name.clone(), None),
    }
}

#[test]
fn described_configs_can_be_written_back() {
    for durability in ["quorum", "memory", "leader", "none"] {
        for replicas in 1..=VOTERS_MAX {
            let set = configs(&[("raftline.durability", durability), ("retention.ms", "-1")]);
            let described: BTreeMap<String, String> = CONFIG_KEYS
                .iter()
                .map(|key| (key.name.to_owned(), effective(key, &set, replicas)))
                .collect();
            for (name, value) in &described {
                assert_eq!(check_config(name, value), Ok(()), "{name}={value}");
            }

            assert_eq!(
                check_config_combination(&described, replicas),
                Ok(()),
                "{replicas} replicas, {durability}"
            );
            assert_eq!(Settings::of(&described), Settings::of(&set));
        }
    }
}

#[test]
fn the_table_is_sorted_and_its_ranges_fit_their_types() {
    assert!(
        CONFIG_KEYS
            .windows(2)
            .all(|pair| pair[0].name < pair[1].name)
    );

    for key in CONFIG_KEYS {
        if let (ConfigKind::Int, ValidValues::Integer { min, max }) = (key.kind, key.values) {
            assert!(
                i32::try_from(min).is_ok() && i32::try_from(max).is_ok(),
                "{}",
                key.name
            );
        }
    }
}

#[test]
fn invalid_values_are_rejected_with_the_reason() {
    let cases = [
        (
            "segment.bytes",
            "12",
            "out of range; it must be from 4096 to 1073741824",
        ),
        (
            "retention.ms",
            "-2",
            "out of range; it must be -1 (no limit) or more",
        ),
        ("segment.ms", "0", "out of range; it must be 1 or more"),
        (
            "max.message.bytes",
            "1e6",
            "not a whole number; it must be from 1 to 2147483647",
        ),
        (
            "max.message.bytes",
            "2147483648",
            "out of range; it must be from 1 to 2147483647",
        ),
        (
            "min.insync.replicas",
            "0",
            "out of range; it must be from 1 to 9",
        ),
        (
            "min.cleanable.dirty.ratio",
            "1.5",
            "out of range; it must be from 0 to 1",
        ),
        (
            "min.cleanable.dirty.ratio",
            "NaN",
            "out of range; it must be from 0 to 1",
        ),
        (
            "min.cleanable.dirty.ratio",
            "",
            "not a number; it must be from 0 to 1",
        ),
        (
            "cleanup.policy",
            "compacted",
            "unknown value; it must be one or more of compact, delete",
        ),
        (
            "cleanup.policy",
            " , ",
            "unknown value; it must be one or more of compact, delete",
        ),
        (
            "message.timestamp.type",
            "createtime",
            "unknown value; it must be one of CreateTime, LogAppendTime",
        ),
        (
            "raftline.durability",
            "all",
            "unknown value; it must be one of quorum, memory, leader, none",
        ),
        (
            "compression.type",
            "lzma",
            "unknown value; it must be one of producer, uncompressed, gzip, snappy, lz4, zstd",
        ),
        (
            "preallocate",
            "yes",
            "unknown value; it must be one of false, true",
        ),
        (
            "unclean.leader.election.enable",
            "true",
            "Raftline does not support unclean leader election; it must be false",
        ),
        (
            "segment.index.bytes",
            "3",
            "out of range; it must be from 4 to 2147483647",
        ),
        (
            "compression.zstd.level",
            "23",
            "out of range; it must be from -131072 to 22",
        ),
        (
            "local.retention.ms",
            "-3",
            "out of range; it must be -2 or more",
        ),
    ];

    for (name, value, why) in cases {
        assert_eq!(refused(name, value).as_deref(), Some(why), "{name}={value}");
    }
    assert_eq!(refused("no.such.thing", "1"), None);
    assert_eq!(refused("", ""), None);
}

#[test]
fn values_are_parsed_as_leniently_as_in_kafka() {
    for (name, value) in [
        ("max.message.bytes", "16777216"),
        ("retention.ms", " 1000 "),
        ("segment.ms", "+1000"),
        ("unclean.leader.election.enable", "FALSE"),
        ("min.cleanable.dirty.ratio", "1"),
        ("cleanup.policy", " delete"),
        ("message.timestamp.type", "LogAppendTime"),
        ("flush.messages", "9223372036854775807"),
        // Kafka's defaults for the configs that have no effect, and values that Kafka Connect sets.
        ("file.delete.delay.ms", "60000"),
        ("index.interval.bytes", "4096"),
        ("preallocate", "FALSE"),
        ("segment.index.bytes", "10485760"),
        ("segment.jitter.ms", "0"),
        ("message.timestamp.after.max.ms", "3600000"),
        ("compression.type", "lz4"),
        ("compression.gzip.level", "-1"),
        ("compression.lz4.level", "9"),
        ("compression.zstd.level", "3"),
        ("remote.log.copy.disable", "false"),
        ("remote.log.delete.on.disable", "false"),
    ] {
        assert_eq!(check_config(name, value), Ok(()), "{name}={value}");
    }

    let set = configs(&[
        ("retention.ms", " 1000 "),
        ("message.timestamp.type", " LogAppendTime "),
    ]);
    assert_eq!(Settings::of(&set).retention_ms, Some(1000));
    assert_eq!(timestamp_type(&set), TimestampType::LogAppendTime);
}

#[test]
fn min_insync_replicas_cannot_exceed_a_majority_unless_that_is_all_replicas() {
    for replicas in 1..=VOTERS_MAX {
        let majority = replicas / 2 + 1;
        for wanted in 1..=VOTERS_MAX {
            let set = configs(&[("min.insync.replicas", &wanted.to_string())]);
            assert_eq!(
                check_config_combination(&set, replicas).is_ok(),
                wanted.min(replicas) <= majority,
                "{wanted} of {replicas}"
            );
        }

        let key = ConfigKey::find("min.insync.replicas").expect("a key");
        assert_eq!(
            effective(key, &BTreeMap::new(), replicas),
            majority.to_string()
        );
        assert_eq!(
            effective(
                key,
                &configs(&[("raftline.durability", "leader")]),
                replicas
            ),
            "1"
        );
    }

    assert_eq!(
        refused_together(&[("min.insync.replicas", "3")], 3),
        "min.insync.replicas: acks=all waits for a majority, which is 2 of the topic's 3 \
         replicas. Use 2 or less"
    );
    assert_eq!(
        refused_together(
            &[
                ("min.insync.replicas", "2"),
                ("raftline.durability", "leader")
            ],
            3
        ),
        "min.insync.replicas: with raftline.durability=leader, acks=all waits for the leader only. To \
         require more replicas, first set raftline.durability=quorum"
    );

    let memory = configs(&[
        ("min.insync.replicas", "2"),
        ("raftline.durability", "memory"),
    ]);
    assert_eq!(check_config_combination(&memory, 3), Ok(()));
}

#[test]
fn a_high_message_limit_is_accepted_and_capped() {
    let name = "max.message.bytes";
    assert_eq!(check_config(name, "52428800"), Ok(()));

    let settings = Settings::of(&configs(&[(name, "52428800")]));
    assert_eq!(settings.message_bytes_max, BATCH_BYTES_MAX);
}

#[test]
fn only_capped_values_get_a_warning() {
    let count = |bytes: &str, replicas: usize| {
        let set = configs(&[("max.message.bytes", bytes), ("min.insync.replicas", "2")]);
        capped::warnings(&set, replicas).len()
    };

    assert_eq!(
        [
            count("16777216", 2),
            count("16777217", 2),
            count("16777217", 1)
        ],
        [0, 1, 2]
    );
    assert!(capped::warnings(&BTreeMap::new(), 1).is_empty());
}

#[test]
fn min_compaction_lag_cannot_exceed_the_max() {
    assert_eq!(
        refused_together(
            &[
                ("min.compaction.lag.ms", "6"),
                ("max.compaction.lag.ms", "5")
            ],
            1
        ),
        "min.compaction.lag.ms: it must not exceed max.compaction.lag.ms"
    );
}

#[test]
fn settings_are_parsed_from_configs_with_defaults() {
    let settings = Settings::of(&BTreeMap::new());
    assert_eq!(settings.retention_ms, Some(604_800_000));
    assert_eq!(settings.retention_bytes, None);
    assert_eq!(
        (settings.segment_bytes, settings.segment_ms),
        (64 << 20, 604_800_000)
    );
    assert_eq!(settings.message_bytes_max, (1 << 20) + 12);

    let set = [
        ("retention.ms", "-1"),
        ("retention.bytes", "0"),
        ("segment.bytes", "nonsense"),
    ];
    let settings = Settings::of(&configs(&set));
    assert_eq!(settings.retention_ms, None);
    assert_eq!(settings.retention_bytes, Some(0));
    assert_eq!(settings.segment_bytes, 64 << 20);

    let durabilities = [
        ("quorum", Durability::Quorum),
        ("memory", Durability::Memory),
        ("leader", Durability::Leader),
        ("none", Durability::None),
        ("of a later version", Durability::Quorum),
    ];

    for (word, expected) in durabilities {
        assert_eq!(
            durability(&configs(&[("raftline.durability", word)])),
            expected
        );
    }

    assert_eq!(durability(&BTreeMap::new()), Durability::Quorum);
    assert_eq!(timestamp_type(&BTreeMap::new()), TimestampType::CreateTime);
}

#[test]
fn list_configs_support_append_and_subtract() {
    let list = ConfigKey::find("cleanup.policy").expect("a key");
    let changed = |value, words, change| changed_list(list, value, words, change).expect("a list");
    assert_eq!(changed("delete", "delete", ListChange::Append), "delete");
    assert_eq!(
        changed("delete", " compact, delete", ListChange::Append),
        "delete,compact"
    );
    assert_eq!(
        changed("delete,compact", "compact", ListChange::Subtract),
        "delete"
    );
    assert_eq!(changed("delete", "delete", ListChange::Subtract), "");

    let number = ConfigKey::find("retention.ms").expect("a key");
    assert_eq!(changed_list(number, "1", "2", ListChange::Append), None);
}

#[test]
fn retention_applies_only_if_the_cleanup_policy_deletes() {
    let settings = |policy| {
        check_config("cleanup.policy", policy).expect(policy);
        let limits = [
            ("retention.ms", "5"),
            ("retention.bytes", "6"),
            ("min.cleanable.dirty.ratio", "0.25"),
        ];
        Settings::of(&configs(
            &[&limits[..], &[("cleanup.policy", policy)]].concat(),
        ))
    };

    for (policy, cleanup) in [
        ("delete", Cleanup::Delete),
        ("compact", Cleanup::Compact),
        (" delete , compact ", Cleanup::CompactAndDelete),
        ("compact,delete,", Cleanup::CompactAndDelete),
    ] {
        let settings = settings(policy);
        assert_eq!(settings.cleanup, cleanup, "{policy}");

        let kept = (settings.retention_ms, settings.retention_bytes);
        let expected = if cleanup == Cleanup::Compact {
            (None, None)
        } else {
            (Some(5), Some(6))
        };
        assert_eq!(kept, expected, "{policy}");
        assert_eq!(settings.dirty_ratio_millionths, 250_000);
    }

    assert_eq!(Settings::of(&BTreeMap::new()).cleanup, Cleanup::Delete);
}

#[test]
fn timestamps_may_be_an_hour_ahead_unless_a_limit_is_set() {
    let now = Timestamp(1_000_000);
    let taken = |entries: &[(&str, &str)]| {
        valid_timestamp_range(&configs(entries), now).map(|(first, last)| (first.get(), last.get()))
    };
    let before = "message.timestamp.before.max.ms";
    let after = "message.timestamp.after.max.ms";
    assert_eq!(taken(&[]), Some((i64::MIN, 4_600_000)));
    assert_eq!(taken(&[(after, "9223372036854775807")]), None);
    assert_eq!(taken(&[(after, "100")]), Some((i64::MIN, 1_000_100)));
    assert_eq!(taken(&[(before, "100")]), Some((999_900, 4_600_000)));
    assert_eq!(
        taken(&[(before, "0"), (after, "0")]),
        Some((1_000_000, 1_000_000))
    );
    assert_eq!(
        taken(&[(before, "0"), ("message.timestamp.type", "LogAppendTime")]),
        None
    );
}
