//! Formats a backup's description.

use crate::support::grouping::grouped;
use crate::support::output::{count, counted, printable, table};
use crate::support::time::format_time;
use raftline_proto::backup_api::{BackupDescription, BackupTopic};
use serde_json::{Value, json};

pub(super) fn headline(backup: &BackupDescription) -> String {
    format!(
        "Backup {} of {} is {}. It has the metadata and the records of {}.\n",
        backup.id,
        format_time(backup.time_ms),
        if backup.consistent {
            "consistent"
        } else {
            "not consistent"
        },
        counted(included(backup).count(), "topic")
    )
}

pub(super) fn full_text(backup: &BackupDescription) -> String {
    format!(
        "{}It belongs to cluster {}, and delayed transaction commits by at most {} ms.\n{}{}",
        headline(backup),
        backup.cluster_id,
        backup.commit_delay_us.div_ceil(1000),
        contents(backup),
        caveats(backup)
    )
}

/// Names every inconsistency, and every topic whose records are left out.
pub(super) fn caveats(backup: &BackupDescription) -> String {
    let mut text = String::new();
    if !backup.consistent {
        text += &format!("\nBackup {} is not consistent, because:\n", backup.id);
        for reason in &backup.inconsistencies {
            text += &format!("  {}\n", printable(reason));
        }
    }

    let reasons = left_out(backup).map(|topic| (topic.left_out.as_str(), topic.name.as_str()));
    let by_reason: Vec<(&str, Vec<&str>)> = grouped(reasons.collect());

    if !by_reason.is_empty() {
        text += &format!("\nBackup {} leaves out the records of:\n", backup.id);
    }
    for (reason, names) in by_reason {
        text += &format!("  {}\n    {}\n", names.join(", "), printable(reason));
    }

    text
}

pub(super) fn document(backup: &BackupDescription) -> Value {
    let omissions =
        left_out(backup).map(|topic| json!({ "name": topic.name, "reason": topic.left_out }));

    let mut document = json!(backup);
    document["topics"] = included(backup).map(|topic| json!(topic)).collect();
    document["left_out"] = omissions.collect();
    document
}

/// Lists the included topics, and their partitions if the description has them.
fn contents(backup: &BackupDescription) -> String {
    let mut topics = Vec::new();
    let mut partitions = Vec::new();
    for topic in included(backup) {
        topics.push(vec![
            topic.name.clone(),
            topic.partition_count.to_string(),
            count(topic.offset_count),
        ]);

        for partition in &topic.partitions {
            partitions.push(vec![
                topic.name.clone(),
                partition.partition.to_string(),
                partition.start_offset.to_string(),
                partition.end_offset.to_string(),
            ]);
        }
    }

    let mut text = String::new();
    if !topics.is_empty() {
        text.push('\n');
        text += &table(&["TOPIC", ">PARTITIONS", ">OFFSETS"], &topics);
    }
    if !partitions.is_empty() {
        text.push('\n');
        text += &table(&["TOPIC", ">PARTITION", ">LOG START", ">END"], &partitions);
    }

    text
}

pub(super) fn included(backup: &BackupDescription) -> impl Iterator<Item = &BackupTopic> {
    backup
        .topics
        .iter()
        .filter(|topic| topic.left_out.is_empty() || topic.offset_count > 0)
}

fn left_out(backup: &BackupDescription) -> impl Iterator<Item = &BackupTopic> {
    backup
        .topics
        .iter()
        .filter(|topic| !topic.left_out.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caveats_name_every_inconsistency_and_omitted_topic() {
        let topics = [("a", "not uploaded"), ("b", ""), ("c", "not uploaded")];
        let topics = topics.map(|(name, reason)| BackupTopic {
            name: name.into(),
            left_out: reason.into(),
            ..<_>::default()
        });
        let backup = BackupDescription {
            id: "1-2".into(),
            inconsistencies: vec!["b/0 has no leader".into()],
            topics: topics.into(),
            ..<_>::default()
        };

        assert_eq!(
            caveats(&backup),
            "\nBackup 1-2 is not consistent, because:\n  b/0 has no leader\n\
             \nBackup 1-2 leaves out the records of:\n  a, c\n    not uploaded\n"
        );
    }
}
