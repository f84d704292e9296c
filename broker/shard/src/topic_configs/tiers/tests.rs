use super::*;
use crate::topic_configs::Settings;
use crate::topic_configs::links::copied_configs;
use alloc::vec::Vec;
use raftline_proto::ids::TopicId;

/// Parses `name=value` words. The word `tiered` enables remote storage.
fn configs(line: &str) -> Configs {
    line.replace("tiered", "remote.storage.enable=TRUE")
        .split_whitespace()
        .map(|pair| pair.split_once('=').unwrap())
        .map(|(name, value)| (name.into(), value.into()))
        .collect()
}

fn topic(line: &str) -> TopicImage {
    TopicImage::new(
        TopicId(Default::default()),
        "orders".into(),
        Vec::new(),
        configs(line),
    )
}

#[test]
fn state_is_uploaded_even_without_all_topics() {
    use UploadMode::{Discard, Off, On, Paused};

    for (name, line, expected) in [
        ("t", "", [Off, On]),
        ("t", "tiered", [On, On]),
        ("t", "tiered raftline.backup=false", [On, On]),
        ("t", "raftline.backup=true", [On, On]),
        ("t", "raftline.table=etcd", [On, On]),
        ("t", "raftline.machine=m", [On, On]),
        ("t", "raftline.table=etcd raftline.backup=false", [Off, Off]),
        ("t", "tiered remote.log.copy.disable=true", [Paused, Paused]),
        ("t", "remote.log.delete.on.disable=true", [Discard, On]),
        ("__consumer_offsets", "", [On, On]),
        ("__transaction_state", "", [Off, Off]),
    ] {
        let modes = [false, true].map(|all| topic_uploads(name, &configs(line), all).mode);
        assert_eq!(modes, expected, "{name} {line}");
    }
}

#[test]
fn copy_lags_apply_only_to_tiered_topics() {
    for (line, ms, bytes) in [
        ("remote.copy.lag.ms=9 raftline.backup=true", None, None),
        ("tiered", None, None),
        (
            "tiered segment.bytes=4096 segment.ms=7",
            Some(7),
            Some(4096),
        ),
        ("tiered remote.copy.lag.ms=9", Some(9), Some(u64::MAX)),
        (
            "tiered remote.copy.lag.ms=-1 local.retention.ms=5 retention.bytes=6",
            Some(5),
            Some(6),
        ),
    ] {
        let uploads = topic_uploads("t", &configs(line), false);
        assert_eq!(uploads.lag, ms.map(Duration::from_millis), "{line}");
        assert_eq!(uploads.lag_bytes, bytes, "{line}");
    }
}

#[test]
fn contradictions_are_rejected() {
    for (line, is_valid) in [
        ("tiered local.retention.ms=5 local.retention.bytes=5", true),
        ("tiered cleanup.policy=compact", true),
        ("retention.ms=5 remote.copy.lag.ms=6", true),
        ("tiered retention.ms=5 remote.copy.lag.ms=6", false),
        ("tiered local.retention.ms=-1", false),
        ("tiered retention.bytes=5 local.retention.bytes=6", false),
        (
            "tiered local.retention.ms=5 remote.log.copy.disable=true",
            false,
        ),
        (
            "tiered local.retention.ms=5 cleanup.policy=compact,delete",
            false,
        ),
        ("tiered local.retention.ms=5 raftline.machine=m", false),
        ("tiered raftline.backup=false", true),
    ] {
        assert_eq!(check_topic(&topic(line)).is_ok(), is_valid, "{line}");
    }
}

#[test]
fn remote_records_are_neither_compacted_nor_deleted_by_accident() {
    let tiered = topic("tiered");
    let inheriting = topic("tiered").with_defaults(&configs("log.cleanup.policy=compact"));
    for after in [
        topic(""),
        topic("tiered cleanup.policy=compact"),
        inheriting,
    ] {
        assert!(
            check_altered(&tiered, &after).is_err(),
            "{:?}",
            after.configs
        );
    }

    let disabled = topic("remote.log.delete.on.disable=true");
    assert_eq!(check_altered(&tiered, &disabled), Ok(()));
    assert!(Settings::of_topic(&disabled).discards_remote);
}

#[test]
fn a_default_local_retention_spares_topics_that_stay_on_disk() {
    for (line, expected) in [
        ("tiered", Some(5)),
        ("", None),
        ("tiered cleanup.policy=compact", None),
    ] {
        let topic = topic(line).with_defaults(&configs("log.local.retention.ms=5"));
        assert_eq!(check_topic(&topic), Ok(()));
        assert_eq!(
            Settings::of_topic(&topic).local_retention_ms,
            expected,
            "{line}"
        );
    }
}

#[test]
fn links_copy_no_config_of_the_tiers() {
    let own =
        configs("tiered local.retention.ms=5 raftline.backup=true remote.log.copy.disable=true");
    assert_eq!(copied_configs(&own).unwrap().configs, Configs::new());
}
