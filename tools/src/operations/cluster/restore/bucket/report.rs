//! Describes a restore from a bucket, as text and as JSON.

use super::choice::Choice;
use super::damage::{Damage, LostRange};
use super::plan::{PartitionPlan, Plans};
use crate::operations::cluster::restore::regions::MissingSlots;
use crate::operations::cluster::restore::{
    FEW_BROKERS_NOTE, RANGES_SHOWN_MAX, numbers, retention_lines,
};
use crate::support::output;
use crate::support::time::format_time;
use raftline_collections::Order;
use raftline_executor::restore::{Restore, RestoredPartition};
use raftline_shard::controller::internal_topics::TRANSACTIONS;
use raftline_shard::topic_configs::Cleanup;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The outcome of a restore or a dry run.
pub(super) struct Report<'a> {
    pub choice: &'a Choice,
    pub excluded: &'a [String],
    pub damage: &'a Damage,
    /// The former `retention.ms` of the topics that keep their records now.
    pub lifted: &'a BTreeMap<String, i64>,
    pub restore: &'a Restore,
    pub plans: &'a Plans,
    /// `None` in a dry run, which reads no records.
    pub repairs: Option<Repairs>,
}

/// The changes that the downloaded records needed.
pub(super) struct Repairs {
    /// The open transactions, counted once in each of their partitions.
    pub aborted: usize,
    pub missing: Vec<MissingSlots>,
}

impl Report<'_> {
    pub(super) fn lines(&self) -> Vec<String> {
        let backup = &self.choice.backup;
        let mut lines: Vec<String> = self
            .restore
            .partitions
            .iter()
            .map(|partition| self.line(partition))
            .collect();
        lines.push(format!(
            "Backup {} of cluster {} was taken at {}. The download has about {}",
            backup.id,
            backup.cluster,
            format_time(backup.time.0),
            output::bytes(self.total(PartitionPlan::download_bytes))
        ));

        for cause in &backup.inconsistencies {
            lines.push(format!(
                "THE BACKUP IS NOT CONSISTENT: {}",
                output::printable(cause)
            ));
        }

        if let Some(later) = self.choice.skipped {
            lines.push(format!(
                "Backup {} of {} is newer, but not consistent. To use it, add --allow-inconsistent",
                later.id,
                format_time(later.time.0)
            ));
        }

        for (later, key) in &self.choice.unreadable {
            lines.push(format!(
                "LOST: the changes in backup {} of {}, because {key} is missing or corrupt",
                later.id,
                format_time(later.time.0)
            ));
        }

        for partition in &self.restore.partitions {
            lines.extend(self.loss_lines(partition));
        }
        lines.extend(retention_lines(self.lifted));

        for topic in self.excluded {
            lines.push(format!("{topic} is EMPTY, because of --exclude"));
        }
        for (topic, reason, has_records) in self.left_out() {
            let outcome = if has_records {
                "INCOMPLETE"
            } else {
                "EMPTY, because the backup left it out"
            };
            lines.push(format!(
                "{topic} is {outcome}: {}",
                output::printable(reason)
            ));
        }

        if let Some(repairs) = &self.repairs {
            lines.extend(repairs.missing.iter().map(MissingSlots::bucket_line));
        }

        if self.needs_bucket() {
            lines.push(format!(
                "About {} of tiered records stay in the bucket, so the new brokers MUST USE THE SAME BUCKET URL. They \
                 copy those records to their own folder; keep the old cluster's folder until `raftline cluster \
                 health` no longer warns. To use another bucket, restore with --download-all",
                output::bytes(self.total(PartitionPlan::remote_bytes))
            ));
        }

        if self.restore.nodes.len() < 3 {
            lines.push(FEW_BROKERS_NOTE.to_owned());
        }

        lines.push("Restart all clients. Transactions that were open at the time of the backup are aborted".to_owned());
        lines
    }

    pub(super) fn document(&self) -> Value {
        let backup = &self.choice.backup;
        let repairs = self.repairs.as_ref();
        let partitions: Value = self
            .restore
            .partitions
            .iter()
            .map(|partition| self.partition_document(partition))
            .collect();
        let left_out: Value = self
            .left_out()
            .into_iter()
            .map(|(topic, reason, _)| json!({ "topic": topic, "reason": reason }))
            .collect();
        let missing: Option<Value> =
            repairs.map(|repairs| repairs.missing.iter().map(MissingSlots::document).collect());

        json!({
            "backup": {
                "id": backup.id.to_string(),
                "cluster_id": backup.cluster.to_string(),
                "time_ms": backup.time.0,
                "consistent": backup.is_consistent() && self.damage.is_empty(),
                "inconsistencies": backup.inconsistencies,
            },
            "skipped_backup": self.choice.skipped.map(|later| later.id.to_string()),
            "cluster_name": self.restore.cluster_name,
            "partitions": partitions,
            "left_out": left_out,
            "excluded": self.excluded,
            "unreadable_backups": self.choice.unreadable.iter().map(|(later, _)| later.id.to_string()).collect::<Value>(),
            "lifted_retention": self.lifted,
            "download_bytes": self.total(PartitionPlan::download_bytes),
            "remote_bytes": self.total(PartitionPlan::remote_bytes),
            "needs_bucket": self.needs_bucket(),
            "paused_links": self.restore.paused_links().collect::<Vec<_>>(),
            "abort_markers": repairs.map(|repairs| repairs.aborted),
            "missing_slots": missing,
            "done": repairs.is_some(),
        })
    }

    fn line(&self, partition: &RestoredPartition) -> String {
        let cut = &self.plans[&partition.record.group].cut;
        let mut line = format!(
            "{}: offsets {} up to {} on {}",
            partition.name,
            cut.offsets.start,
            cut.offsets.end,
            output::brokers(&numbers(&partition.record.replicas))
        );

        if let Some(manifest) = &cut.remote {
            line += &format!(
                ". Offsets below {} stay in the bucket",
                manifest.local_start
            );
        }
        line
    }

    fn partition_document(&self, partition: &RestoredPartition) -> Value {
        let PartitionPlan { cut, folder, .. } = &self.plans[&partition.record.group];
        let lost = |LostRange { offsets, loss }: &LostRange| json!({ "from": offsets.start.0, "up_to": offsets.end.0, "key": folder.key_of(loss.chunk.object) });

        json!({
            "partition": partition.name,
            "replication": partition.record.replicas.len(),
            "replicas": numbers(&partition.record.replicas),
            "start_offset": cut.offsets.start.0,
            "local_start_offset": cut.local_offsets().start.0,
            "end_offset": cut.offsets.end.0,
            "lost": self.damage.of(partition.record.group).iter().map(lost).collect::<Value>(),
        })
    }

    fn loss_lines(&self, partition: &RestoredPartition) -> Vec<String> {
        let plan = &self.plans[&partition.record.group];
        let ranges = self.damage.of(partition.record.group);
        let mut lines = Vec::new();

        for LostRange { offsets, loss } in ranges.iter().take(RANGES_SHOWN_MAX) {
            lines.push(format!(
                "LOST: offsets {} up to {} of {}, because {} is {}",
                offsets.start,
                offsets.end,
                partition.name,
                plan.folder.key_of(loss.chunk.object),
                if loss.is_corrupt {
                    "corrupt"
                } else {
                    "missing"
                }
            ));
        }

        if ranges.len() > RANGES_SHOWN_MAX {
            lines.push(format!(
                "LOST: further offsets of {} (see `-o json`)",
                partition.name
            ));
        }
        if !ranges.is_empty() && Cleanup::of(&plan.topic.configs).compacts() {
            lines.push(format!(
                "DELETED KEYS MAY REAPPEAR in {}, and others may have old values",
                partition.name
            ));
        }

        lines
    }

    /// Returns the topics whose records are lost, by name. Each has the reason, and whether some records are restored.
    fn left_out(&self) -> Vec<(&str, &str, bool)> {
        let topics = self
            .choice
            .backup
            .topics
            .values()
            .filter(|topic| topic.name != TRANSACTIONS.name);
        let mut left_out: Vec<_> = topics
            .filter_map(|topic| {
                Some((
                    topic.name.as_str(),
                    topic.left_out.as_deref()?,
                    topic.is_restorable(),
                ))
            })
            .collect();

        left_out.order();
        left_out
    }

    fn needs_bucket(&self) -> bool {
        self.plans.values().any(|plan| plan.cut.remote.is_some())
    }

    fn total(&self, bytes: fn(&PartitionPlan) -> u64) -> u64 {
        self.plans.values().map(bytes).sum()
    }
}
