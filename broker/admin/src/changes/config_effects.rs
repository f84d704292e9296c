//! Decides which changes of a topic's configs can delete records or end its backups, and which deserve a warning.

use super::{Mode, Planner};
use crate::findings::wording::{bytes, count, counted};
use crate::offsets;
use raftline_config::units::format_millis;
use raftline_proto::access::{Operation, Resource};
use raftline_proto::limits::FUTURE_MS_MAX;
use raftline_proto::management::Plan;
use raftline_proto::transactions::Isolation;
use raftline_services::inquiry::BrowseFrom;
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::tiers::{is_tiered, may_leave_disk, topic_uploads};
use raftline_shard::topic_configs::{Settings, capped};
use std::collections::BTreeMap;

pub(super) type Configs = BTreeMap<String, String>;

/// A limit that has become stricter.
#[derive(Debug)]
struct Rule {
    /// The words that follow "The topic will keep".
    text: String,
    /// The age up to which the rule deletes no record. `None` if it may delete any.
    safe_age_ms: Option<i64>,
}

impl Planner<'_> {
    /// Adds what a topic loses with the configs `after`.
    pub(super) async fn add_config_losses(
        &self,
        plan: &mut Plan,
        topic: &TopicImage,
        after: &Configs,
    ) {
        let name = &topic.name;
        let rules = stricter_rules(&topic.configs, after);
        plan.deletes_records = !rules.is_empty();

        if let Ok(settings) = self.call.admin.backups.settings()
            && let Some(loss) = lost_backups(topic, after, settings.all_topics)
        {
            plan.losses.push(format!("Topic {name} will keep {loss}."));
        }

        // The user has seen the counts already.
        if self.mode == Mode::Execution && self.is_confirmed {
            return;
        }

        plan.records = Some(0);
        let now = self.call.broker.clock.now().wall.0;

        for Rule { text, safe_age_ms } in rules {
            let kept_from = match safe_age_ms {
                Some(age) => BrowseFrom::Time(now.saturating_sub(age).max(0)),
                None => BrowseFrom::Last(0),
            };
            let records = self.count_records(topic, kept_from).await;
            plan.records = plan.records.zip(records).map(|(most, more)| most.max(more));

            let amount = match records {
                Some(0) => continue,
                Some(records) => format!("up to {}", count(records)),
                None => "an unknown number".to_owned(),
            };
            plan.losses.push(format!("Topic {name} will keep {text}, which can permanently delete {amount} of its records."));
        }
    }

    /// Counts a topic's offsets before a position. Returns `None` if a leader does not answer in time, or the client may
    /// not describe the topic.
    pub(super) async fn count_records(
        &self,
        topic: &TopicImage,
        kept_from: BrowseFrom,
    ) -> Option<u64> {
        let broker = self.call.broker;
        if !broker.admission.may(
            self.call.context,
            Operation::Describe,
            Resource::topic(&topic.name),
        ) {
            return None;
        }

        // A record that is over a century ahead ages from its arrival, so it protects none of the later ones.
        let horizon = match kept_from {
            BrowseFrom::Time(_) => BrowseFrom::Time(broker.clock.now().wall.0 + FUTURE_MS_MAX),
            other => other,
        };

        let mut places = Vec::new();
        for record in &topic.partitions {
            places.extend(
                [BrowseFrom::Offset(0), kept_from, horizon].map(|position| (record, position)),
            );
        }

        let found = offsets::resolve(
            broker,
            &places,
            Isolation::ReadUncommitted,
            self.counting_time(),
        )
        .await;
        let mut records = 0;

        for [all, kept, far_future] in found.as_chunks::<3>().0 {
            let kept = kept.as_ref()?;
            let first_kept = if kept.start == far_future.as_ref()?.start {
                kept.end
            } else {
                kept.start
            };
            records += first_kept.saturating_sub(all.as_ref()?.start);
        }

        Some(records)
    }
}

/// Returns the rules by which the new configs remove a record that the old ones keep, or remove it sooner.
fn stricter_rules(before: &Configs, after: &Configs) -> Vec<Rule> {
    let old = Settings::of(before);

    // A new setting does not compile until it is judged here.
    let Settings {
        retention_ms,
        retention_bytes,
        discards_remote,
        segment_bytes,
        segment_ms,
        cleanup,
        dirty_ratio_millionths,
        compaction_lag_ms_min,
        compaction_lag_ms_max,
        delete_retention_ms,
        // These two remove a record from the disks only once the bucket has it.
        local_retention_ms: _,
        local_retention_bytes: _,
        message_bytes_max: _,
        is_machine_log: _,
        is_table: _,
        validates_compressed: _,
        is_read_only: _,
        link: _,
    } = Settings::of(after);

    let mut rules = Vec::new();
    let mut add = |text: String, safe_age_ms| rules.push(Rule { text, safe_age_ms });

    // Old records in the active segment are kept until it rolls.
    let rolls_sooner = segment_bytes < old.segment_bytes || segment_ms < old.segment_ms;
    let timing = |is_stricter| {
        if is_stricter {
            ""
        } else {
            " in smaller segments"
        }
    };

    if let Some(millis) = retention_ms {
        let is_stricter = is_lower(old.retention_ms, retention_ms);
        if is_stricter || rolls_sooner {
            add(
                format!(
                    "records for {}{}",
                    duration_text(millis.unsigned_abs()),
                    timing(is_stricter)
                ),
                Some(millis),
            );
        }
    }

    if let Some(limit) = retention_bytes {
        let is_stricter = is_lower(old.retention_bytes, retention_bytes);
        if is_stricter || rolls_sooner {
            add(
                format!(
                    "{} per partition{}",
                    counted(limit, "byte"),
                    timing(is_stricter)
                ),
                None,
            );
        }
    }

    let compacts_sooner = rolls_sooner
        || compaction_lag_ms_min < old.compaction_lag_ms_min
        || is_lower(old.compaction_lag_ms_max, compaction_lag_ms_max)
        || dirty_ratio_millionths < old.dirty_ratio_millionths;

    if cleanup.compacts() && !old.cleanup.compacts() {
        add("only the last record of each key".to_owned(), None);
    } else if cleanup.compacts() && compacts_sooner {
        add(
            "the earlier records of each key for less time".to_owned(),
            None,
        );
    } else if cleanup.compacts() && delete_retention_ms < old.delete_retention_ms {
        add(
            format!(
                "tombstones for {}",
                duration_text(delete_retention_ms.unsigned_abs())
            ),
            None,
        );
    }

    if discards_remote && may_leave_disk(before) {
        add("only the records on its disks".to_owned(), None);
    }

    rules
}

/// Compares two limits, of which `None` means no limit.
fn is_lower<T: Ord>(before: Option<T>, after: Option<T>) -> bool {
    after.is_some_and(|after| before.is_none_or(|before| after < before))
}

/// Describes the records that later backups lack because of the change, if there are any.
fn lost_backups(topic: &TopicImage, after: &Configs, all_topics: bool) -> Option<&'static str> {
    let before = topic_uploads(&topic.name, &topic.configs, all_topics);
    let after = topic_uploads(&topic.name, after, all_topics);

    if before.is_backed_up() && !after.is_backed_up() {
        Some("its records out of all new backups")
    } else if before.exclusion.is_none() && after.exclusion.is_some() {
        Some("its new records out of the backups")
    } else {
        None
    }
}

/// Returns the warnings about the configs in `set`, for a topic that then has the configs `after`.
pub(super) fn warnings(set: &Configs, after: &Configs, replicas: usize) -> Vec<String> {
    let mut warnings = capped::warnings(set, replicas);

    for name in ["local.retention.ms", "local.retention.bytes"] {
        // The negative values mean no limit.
        if set.get(name).is_some_and(|value| !value.starts_with('-')) && !is_tiered(after) {
            warnings.push(format!(
                "{name} has no effect, because the topic is not tiered. Set remote.storage.enable=true, or use {}",
                name.trim_start_matches("local.")
            ));
        }
    }

    warnings
}

/// Warns of an age limit without a unit that is so short that the user may mean days.
pub(super) fn unit_warnings(typed: &Configs) -> Vec<String> {
    let mut warnings = Vec::new();

    for name in ["retention.ms", "raftline.record.age.max.ms"] {
        if let Some(Ok(millis @ 1..1000)) = typed.get(name).map(|value| value.trim().parse::<u64>())
        {
            warnings.push(format!(
                "{name} is {}. For days, write {millis}d",
                duration_text(millis)
            ));
        }
    }

    warnings
}

/// Formats a config's value for a summary.
pub(super) fn value_text(name: &str, value: &str) -> String {
    match (name.rsplit('.').next(), value.parse::<u64>()) {
        (_, Ok(number)) if number == i64::MAX.unsigned_abs() => value.to_owned(),
        (Some("ms"), Ok(millis)) => duration_text(millis),
        (Some("bytes"), Ok(size)) => bytes(size),
        _ if value.is_empty() => "nothing".to_owned(),
        _ => value.to_owned(),
    }
}

/// Formats a duration. A short one spells out "milliseconds", in case the user meant another unit.
pub(super) fn duration_text(millis: u64) -> String {
    if millis < 1000 {
        counted(millis, "millisecond")
    } else {
        format_millis(millis)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(before: &str, change: &str) -> Vec<String> {
        let parse = |text: &str| -> Configs {
            let pairs = text
                .split_whitespace()
                .filter_map(|pair| pair.split_once('='));
            pairs
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect()
        };

        let rules = stricter_rules(&parse(before), &parse(&format!("{before} {change}")));
        rules.into_iter().map(|rule| rule.text).collect()
    }

    #[test]
    fn a_shorter_retention_has_a_suitable_unit() {
        for (millis, expected) in [
            ("1", "records for 1 millisecond"),
            ("30", "records for 30 milliseconds"),
            ("3600000", "records for 1h"),
        ] {
            assert_eq!(
                rules("retention.ms=-1", &format!("retention.ms={millis}")),
                [expected]
            );
        }
    }

    #[test]
    fn only_a_stricter_limit_that_is_in_force_deletes_records() {
        let tiered = "remote.storage.enable=true";
        let disabling = "remote.storage.enable=false remote.log.delete.on.disable=true";

        for (before, change, deletes) in [
            ("", "retention.ms=-1", false),
            ("retention.ms=1000", "retention.ms=2000", false),
            ("", "retention.bytes=1000", true),
            ("cleanup.policy=compact", "retention.ms=1000", false),
            ("cleanup.policy=compact", "cleanup.policy=delete", true),
            (
                "cleanup.policy=compact retention.ms=-1",
                "cleanup.policy=delete",
                false,
            ),
            (
                "cleanup.policy=compact,delete",
                "cleanup.policy=compact",
                false,
            ),
            ("", "cleanup.policy=compact,delete", true),
            ("cleanup.policy=compact", "delete.retention.ms=1", true),
            ("cleanup.policy=compact", "max.compaction.lag.ms=1000", true),
            (
                "cleanup.policy=compact",
                "min.cleanable.dirty.ratio=0.1",
                true,
            ),
            (
                "cleanup.policy=compact",
                "min.compaction.lag.ms=1000",
                false,
            ),
            (
                "cleanup.policy=compact min.compaction.lag.ms=9",
                "min.compaction.lag.ms=8",
                true,
            ),
            ("cleanup.policy=compact", "segment.ms=1000", true),
            ("", "delete.retention.ms=1", false),
            ("", "min.cleanable.dirty.ratio=0.1", false),
            ("", "segment.ms=1000", true),
            ("retention.ms=-1", "segment.ms=1000", false),
            (tiered, disabling, true),
            ("", disabling, false),
            (tiered, "local.retention.ms=1000", false),
        ] {
            assert_eq!(
                !rules(before, change).is_empty(),
                deletes,
                "{before} + {change}"
            );
        }
    }

    #[test]
    fn a_local_limit_needs_a_tiered_topic() {
        let set = Configs::from([("local.retention.ms".to_owned(), "1000".to_owned())]);
        let mut tiered = set.clone();
        tiered.insert("remote.storage.enable".to_owned(), "true".to_owned());

        assert_eq!(warnings(&set, &set, 3).len(), 1);
        assert_eq!(warnings(&set, &tiered, 3), Vec::<String>::new());
    }
}
