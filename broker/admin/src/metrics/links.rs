//! Reads the progress of the linked partitions that this broker leads.

use super::collector::SampleSet;
use super::{Metrics, SampleValue};
use crate::links::report::Severity;
use crate::links::status::CopyState;
use crate::links::warnings::lag_seconds;
use std::collections::HashMap;

/// The sums over one link's partitions.
#[derive(Default)]
struct Totals {
    partitions: HashMap<&'static str, u64>,
    lag_records: u64,
    lag_seconds: u64,
}

impl Metrics {
    pub(super) fn gather_links(&self, found: &mut SampleSet) {
        let summary = self.links.summary(None);
        let copied = self.links.progress.copied_bytes();
        let now = self.broker.clock.now().wall;

        let mut links: HashMap<&str, Totals> = HashMap::new();
        for status in &summary.partitions {
            let totals = links.entry(&status.link).or_default();
            *totals.partitions.entry(label(&status.state)).or_default() += 1;

            if !matches!(status.state, CopyState::Closed { .. }) {
                let lag = status
                    .source_end
                    .map_or(0, |end| end.saturating_sub(status.copied_end));
                totals.lag_records = totals.lag_records.saturating_add(lag);
                totals.lag_seconds = totals.lag_seconds.max(lag_seconds(status, now));
            }
        }

        // The metadata decides which links have series, so that those of a deleted link disappear.
        let image = self.broker.view.image();
        for link in image.links.iter() {
            let name = link.name.as_str();
            let totals = links.remove(name).unwrap_or_default();
            for state in STATES {
                let count = totals.partitions.get(state).copied().unwrap_or(0);
                found.put(
                    "raftline_link_partitions",
                    &[name, state],
                    SampleValue::Whole(count),
                );
            }

            let problems = summary
                .reports
                .get(name)
                .into_iter()
                .flat_map(|report| &report.problems);
            let errors = problems
                .filter(|problem| problem.severity == Severity::Error)
                .count();

            // The source chooses its offsets, and a gauge above `i64::MAX` would fail the whole scrape.
            let lag_records = totals.lag_records.min(i64::MAX.unsigned_abs() - 1);

            found.by("raftline_link_lag_records", name, lag_records);
            found.by("raftline_link_lag_seconds", name, totals.lag_seconds);
            found.by(
                "raftline_link_copied_bytes",
                name,
                copied.get(name).copied().unwrap_or(0),
            );
            found.by("raftline_link_problems", name, errors as u64);
        }
    }
}

const fn label(state: &CopyState) -> &'static str {
    match state {
        CopyState::Copying => "copying",
        CopyState::Paused => "paused",
        CopyState::Retrying { .. } => "retrying",
        CopyState::Stopped(_) => "stopped",
        CopyState::Closed { .. } => "closed",
    }
}

const STATES: [&str; 5] = ["copying", "paused", "retrying", "stopped", "closed"];
