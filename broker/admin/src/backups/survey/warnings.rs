//! Words the differences between the brokers for `cluster health`.

use super::Verdict;
use super::comparison::{Answers, Comparison};
use raftline_collections::CollectOrdered;
use raftline_proto::backups::{BackupSettings, BackupState, BucketId};
use raftline_proto::ids::NodeId;
use raftline_services::inquiry::survey::SearchOutcome;
use raftline_services::tiering::guard::MARKER_ADVICE;
use raftline_services::tiering::warnings::BucketWarning;
use raftline_shard::limits::BACKUP_ALL_TOPICS_LEVEL;
use std::collections::{BTreeMap, BTreeSet};

type OptionText = fn(&BackupSettings) -> String;

/// Returns the reason why the brokers do not agree on a bucket. Whether a first bucket may be adopted is decided later.
pub(super) fn obstacle(
    answers: &Answers,
    comparison: &Comparison,
    bucket: Option<BucketId>,
) -> Option<Verdict> {
    let is_split = !comparison.apart.is_empty();
    if is_split && bucket.is_some() {
        return Some(Verdict::Refused(split_cause(answers, comparison)));
    }

    if comparison.has_majority {
        None
    } else if is_split {
        Some(Verdict::Undecided(split_cause(answers, comparison)))
    } else {
        let cause = "too few brokers have confirmed that they share the bucket. Check that they are up and can reach it";
        Some(Verdict::Undecided(cause.to_owned()))
    }
}

pub(super) fn split_cause(answers: &Answers, comparison: &Comparison) -> String {
    format!(
        "the brokers use different buckets: {} for {}, but {} for {}. Give all brokers the same --bucket, and check \
         that they share it",
        urls(answers, &comparison.sharing),
        named(&comparison.sharing),
        urls(answers, &comparison.apart),
        named(&comparison.apart)
    )
}

pub(super) fn of_buckets(
    answers: &Answers,
    comparison: &Comparison,
    obstacle: Option<&str>,
) -> Vec<BucketWarning> {
    let mut warnings = Vec::new();
    let mut warn = |kind, message| {
        warnings.push(BucketWarning {
            kind,
            message,
            partitions: 0,
        });
    };

    if !comparison.without_bucket.is_empty() {
        let message = format!(
            "the cluster has a bucket, but {} started without --bucket. Such a broker uploads nothing, takes no \
             backups and cannot read tiered records. Restart it with the cluster's bucket options. To give up the \
             bucket, start all brokers with --bucket none",
            named(&comparison.without_bucket)
        );
        warn("missing", message);
    }

    // A broker whose bucket rejects it reports that error itself.
    let is_unmarked = |node: &&NodeId| answers.sighting(**node).is_some();
    let unmarked: BTreeSet<NodeId> = comparison
        .foreign
        .iter()
        .filter(is_unmarked)
        .copied()
        .collect_set();
    if !unmarked.is_empty() {
        let message = format!(
            "the bucket {} of {} lacks the cluster's marker, so it is another bucket or was emptied. Nothing is \
             uploaded to it. {MARKER_ADVICE}",
            urls(answers, &unmarked),
            named(&unmarked)
        );
        warn("missing", message);
    }

    let is_explained = comparison.sharing.is_empty() && !warnings.is_empty();
    if !is_explained && let Some(cause) = obstacle {
        warnings.push(BucketWarning {
            kind: "unverified",
            message: format!("local retention and the clean-up delete nothing, because {cause}"),
            partitions: 0,
        });
    }

    warnings
}

/// Returns the first reason why a broker cannot look into its bucket.
pub(super) fn first_failure(answers: &Answers) -> Option<String> {
    answers
        .buckets()
        .find_map(|(node, bucket)| match &bucket.outcome {
            Some(SearchOutcome::Seen(_)) => None,
            Some(SearchOutcome::Misconfigured(cause) | SearchOutcome::Unavailable(cause)) => {
                Some(format!("broker {node} failed: {cause}"))
            }
            None => Some(format!("the bucket of broker {node} does not respond")),
        })
}

pub(super) fn of_options(
    answers: &Answers,
    state: &BackupState,
    feature_level: u32,
) -> Vec<String> {
    let mut options: BTreeMap<&str, BTreeMap<&str, Vec<NodeId>>> = BTreeMap::new();
    for (node, report) in &answers.reports {
        for (name, value) in &report.options {
            options
                .entry(name)
                .or_default()
                .entry(value)
                .or_default()
                .push(*node);
        }
    }

    let mut warnings = Vec::new();
    for (name, values) in options {
        if values.len() > 1 {
            warnings.push(format!(
                "--{name} differs between the brokers: {}. A request's outcome then depends on its broker, so give all \
                 the same value",
                by_value(name, &values)
            ));
        }
    }

    warnings.extend(of_backup_options(answers, state, feature_level));
    warnings
}

/// Names the brokers whose options for backups are not the ones in force.
fn of_backup_options(answers: &Answers, state: &BackupState, feature_level: u32) -> Vec<String> {
    let stored = state.stored;
    let options: [(&str, bool, OptionText); 3] = [
        (
            "backup-all-topics",
            stored.all_topics.is_some(),
            |settings| settings.all_topics.to_string(),
        ),
        (
            "backup-interval-ms",
            stored.interval.is_some(),
            |settings| settings.interval.as_millis().to_string(),
        ),
        (
            "backup-retention-ms",
            stored.retention.is_some(),
            |settings| settings.retention.as_millis().to_string(),
        ),
    ];

    let defaults = BackupSettings {
        all_topics: feature_level >= BACKUP_ALL_TOPICS_LEVEL,
        ..BackupSettings::default()
    };

    let mut warnings = Vec::new();
    for (name, is_stored, value_of) in options {
        let in_force = value_of(&state.settings());
        let default = value_of(&defaults);

        let mut differing = Vec::new();
        for (node, bucket) in answers.buckets() {
            let own = value_of(&bucket.backup_options.0);
            if own != in_force && !(is_stored && own == default) {
                differing.push(node);
            }
        }
        if differing.is_empty() {
            continue;
        }

        let brokers = named(&differing);
        warnings.push(if is_stored {
            format!(
                "--{name} of {brokers} is ignored, because the cluster has the stored value {in_force}. Remove the \
                 option, or run `raftline backup configure`"
            )
        } else {
            format!(
                "--{name} differs on {brokers}, so {in_force} applies, which keeps the most data. Give all brokers the \
                 same value, or store one with `raftline backup configure`"
            )
        });
    }

    warnings
}

fn by_value(name: &str, values: &BTreeMap<&str, Vec<NodeId>>) -> String {
    let mut parts = Vec::new();

    for (value, nodes) in values {
        // Users who may read the cluster's health need not learn who its super users are.
        let shown = match *value {
            "" => "not set",
            _ if matches!(name, "super-users" | "tls-principal-rules") => "one value",
            value => value,
        };
        parts.push(format!("{shown} on {}", named(nodes)));
    }

    parts.join("; ")
}

fn urls(answers: &Answers, nodes: &BTreeSet<NodeId>) -> String {
    let buckets = answers.buckets().filter(|(node, _)| nodes.contains(node));
    let urls: BTreeSet<&str> = buckets.map(|(_, bucket)| bucket.url.as_str()).collect_set();

    Vec::from_iter(urls).join(" and ")
}

pub(super) fn named<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    let ids: Vec<String> = nodes.into_iter().map(ToString::to_string).collect();
    let noun = if ids.len() == 1 { "broker" } else { "brokers" };

    format!("{noun} {}", ids.join(", "))
}

#[cfg(test)]
mod tests {
    use super::super::comparison::tests::answers;
    use super::*;

    #[test]
    fn a_differing_option_is_named_with_its_brokers() {
        let mut answers = answers(&[None, None, None]);
        for (report, mode) in answers
            .reports
            .values_mut()
            .zip(["enforce", "off", "enforce"])
        {
            report.options.insert("acls".to_owned(), mode.to_owned());
            report.options.insert("audit".to_owned(), "on".to_owned());
        }

        let warnings = of_options(&answers, &BackupState::default(), BACKUP_ALL_TOPICS_LEVEL);
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(
            warnings[0].contains("enforce on brokers 1, 3; off on broker 2"),
            "{warnings:?}"
        );
    }

    #[test]
    fn a_stored_setting_names_only_the_options_that_were_given() {
        let mut answers = answers(&[Some(&[1]), Some(&[2])]);
        let first = answers.reports.values_mut().next().unwrap();
        first.bucket.as_mut().unwrap().backup_options.0.all_topics = false;

        let mut state = BackupState::default();
        state.stored.all_topics = Some(false);
        assert_eq!(
            of_options(&answers, &state, BACKUP_ALL_TOPICS_LEVEL),
            [""; 0]
        );

        state.stored.all_topics = Some(true);
        let warnings = of_options(&answers, &state, BACKUP_ALL_TOPICS_LEVEL);
        assert!(
            warnings[0].starts_with("--backup-all-topics of broker 1 is ignored"),
            "{warnings:?}"
        );
    }
}
