//! Warns when a change of configs lets retention or compaction delete a topic's existing records, or ends its backups.

use crate::support::clock::wall_ms;
use crate::support::global_options::GlobalOptions;
use crate::support::last_backup;
use crate::support::output::{count, counted};
use crate::support::partitions::offset_ranges;
use crate::support::units::format_millis;
use raftline_client::descriptions::TopicDescription;
use raftline_client::{Admin, BackupCallError, PartitionIndex, StartAt, Timestamp, TopicPartition};
use raftline_collections::CollectOrdered;
use raftline_proto::backup_api::DescribeBackupSettingsRequest;
use raftline_proto::limits::FUTURE_MS_MAX;
use raftline_shard::topic_configs::Settings;
use raftline_shard::topic_configs::tiers::{may_leave_disk, topic_uploads};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;

/// Returns the warnings for a change that is about to be made, and spends at most `patience` on them. A missing
/// permission or leader must not prevent the change.
pub(super) async fn warnings(
    admin: &Admin,
    name: &str,
    (set, reset): (&BTreeMap<String, String>, &[String]),
    patience: Duration,
) -> Vec<String> {
    let Ok(Ok(described)) = timeout(patience / 2, admin.describe_topic(name)).await else {
        return Vec::new();
    };

    let effects = effects(admin, name, described, (set, reset), patience / 6).await;
    effects
        .iter()
        .map(|effect| format!("warning: {name} now keeps {effect}"))
        .collect()
}

/// Describes the records that a change can delete, for the question before it. Returns `None` if there are none.
pub(crate) async fn loss(
    common: &GlobalOptions,
    admin: &Admin,
    name: &str,
    set: &BTreeMap<String, String>,
    reset: &[String],
) -> anyhow::Result<Option<String>> {
    let described = admin.describe_topic(name).await?;
    let effects = effects(admin, name, described, (set, reset), common.timeout() / 2).await;
    if effects.is_empty() {
        return Ok(None);
    }

    let mut text = String::new();
    for effect in effects {
        text += &format!("Topic {name} will keep {effect}.\n");
    }

    text += &last_backup::remark_on(common, admin, name).await;
    Ok(Some(text))
}

/// Describes each stricter limit that can delete records. Spends at most `patience` on counting them, for each limit.
async fn effects(
    admin: &Admin,
    name: &str,
    described: TopicDescription,
    (set, reset): (&BTreeMap<String, String>, &[String]),
    patience: Duration,
) -> Vec<String> {
    let lost_backups = lost_backups(admin, name, &described, (set, reset), patience).await;
    let indexes = described
        .topic
        .into_iter()
        .flat_map(|topic| topic.partitions);
    let partitions: Vec<_> = indexes
        .map(|it| TopicPartition::new(name, PartitionIndex(it.partition)))
        .collect();

    let mut configs: BTreeMap<_, _> = described
        .configs
        .iter()
        .map(|it| (it.name.clone(), it.value.clone()))
        .collect_map();
    let before = Settings::of(&configs);
    let was_tiered = may_leave_disk(&configs);

    for config in described.configs {
        if reset.contains(&config.name) {
            configs.insert(config.name, config.default_value);
        }
    }
    configs.extend(set.clone());

    let after = Settings::of(&configs);
    let discards_remote = was_tiered && after.discards_remote;
    let mut rules = stricter_rules(before, after);
    if discards_remote {
        rules.push(("only the records on its disks".to_owned(), StartAt::End));
    }

    let mut effects = Vec::from_iter(lost_backups.map(str::to_owned));
    for (rule, kept_from) in rules {
        let records = match timeout(patience, records_before(admin, &partitions, kept_from)).await {
            Ok(Ok(0)) => continue,
            Ok(Ok(records)) => format!("up to {}", count(records)),
            Ok(Err(_)) | Err(_) => "an unknown number".to_owned(),
        };
        effects.push(format!(
            "{rule}, which can permanently delete {records} of its records"
        ));
    }

    effects
}

/// Describes the records that later backups lack because of the change, if there are any.
async fn lost_backups(
    admin: &Admin,
    name: &str,
    described: &TopicDescription,
    (set, reset): (&BTreeMap<String, String>, &[String]),
    patience: Duration,
) -> Option<&'static str> {
    let chosen = described.configs.iter().filter(|config| !config.is_default);
    let before: BTreeMap<_, _> = chosen
        .map(|it| (it.name.clone(), it.value.clone()))
        .collect_map();
    let mut after = before.clone();
    after.retain(|config, _| !reset.contains(config));
    after.extend(set.clone());

    let effect = |all_topics| {
        let [before, after] =
            [&before, &after].map(|configs| topic_uploads(name, configs, all_topics));
        if before.is_backed_up() && !after.is_backed_up() {
            Some("its records out of all new backups")
        } else if before.exclusion.is_none() && after.exclusion.is_some() {
            Some("its new records out of the backups")
        } else {
            None
        }
    };
    let possible = effect(true).or(effect(false))?;

    let calls = admin.backup_calls();
    let request = DescribeBackupSettingsRequest {};
    match timeout(patience, calls.describe_backup_settings(&request)).await {
        Ok(Ok(settings)) => effect(settings.all_topics),
        Ok(Err(BackupCallError::Disabled(_))) => None,
        Ok(Err(_)) | Err(_) => Some(possible),
    }
}

/// Describes each limit that has become stricter, with the position from which it deletes nothing.
fn stricter_rules(before: Settings, after: Settings) -> Vec<(String, StartAt)> {
    let mut rules = Vec::new();
    if let Some(millis) = after.retention_ms
        && before.retention_ms.is_none_or(|old| millis < old)
    {
        let oldest = Timestamp(wall_ms().saturating_sub(millis).max(0));
        // A user may mean `retention.ms=30` as 30 days, so the warning spells out "milliseconds".
        let time = match u64::try_from(millis) {
            Ok(millis @ 1000..) => format_millis(millis),
            _ => counted(millis, "millisecond"),
        };
        rules.push((format!("records for {time}"), StartAt::Timestamp(oldest)));
    }

    if let Some(bytes) = after.retention_bytes
        && before.retention_bytes.is_none_or(|old| bytes < old)
    {
        rules.push((
            format!("{} per partition", counted(bytes, "byte")),
            StartAt::End,
        ));
    }

    if after.cleanup.compacts() && !before.cleanup.compacts() {
        rules.push(("only the last record of each key".to_owned(), StartAt::End));
    }

    rules
}

async fn records_before(
    admin: &Admin,
    partitions: &[TopicPartition],
    position: StartAt,
) -> anyhow::Result<u64> {
    let ranges = offset_ranges(admin, partitions).await?;
    let mut kept = admin.list_offsets(partitions, position).await?;

    // A record that is over a century ahead ages from its arrival, so it protects none of the later ones.
    if let StartAt::Timestamp(_) = position {
        let horizon = StartAt::Timestamp(Timestamp(wall_ms() + FUTURE_MS_MAX));
        let far_future = admin.list_offsets(partitions, horizon).await?;

        for ((kept, far_future), (_, end)) in kept.iter_mut().zip(far_future).zip(&ranges) {
            if *kept == far_future {
                *kept = *end;
            }
        }
    }

    Ok(ranges
        .into_iter()
        .zip(kept)
        .map(|((start, end), kept)| kept.min(end).get().saturating_sub(start.get()))
        .sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_retention(millis: &str) -> Settings {
        let configs = BTreeMap::from([("retention.ms".to_owned(), millis.to_owned())]);
        Settings::of(&configs)
    }

    #[test]
    fn a_shorter_retention_has_a_suitable_unit() {
        for (millis, expected) in [
            ("1", "records for 1 millisecond"),
            ("30", "records for 30 milliseconds"),
            ("3600000", "records for 1h"),
        ] {
            let rules = stricter_rules(with_retention("-1"), with_retention(millis));
            let texts: Vec<_> = rules.iter().map(|(text, _)| text.as_str()).collect();

            assert_eq!(texts, [expected]);
        }
    }
}
