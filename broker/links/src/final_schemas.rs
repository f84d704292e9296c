//! Makes sure that a promotion has the schemas of all copied records.
//!
//! A small registry is copied within the request. For a large or slow one, the promotion waits for a copy that the
//! controller began after the source's last record. That copy reads only the new versions, and has no time limit.

use crate::context::Mode;
use crate::limits::FINAL_SCHEMAS_TIMEOUT;
use crate::problems::{Problem, Problems, error};
use crate::schemas::{self, SchemaCache};
use crate::settings::Job;
use crate::statuses::Statuses;
use raftline_proto::ids::{GroupId, Offset};
use std::collections::{BTreeMap, HashMap};
use tokio::time::timeout;

/// The partitions of one link whose promotion waits for the controller's copy. Each has its end on the source, and the
/// start time of the last copy that may have begun before that end was reached.
#[derive(Default)]
pub(crate) struct SchemaWait(HashMap<GroupId, (Option<Offset>, i64)>);

type Ends = BTreeMap<GroupId, Option<Offset>>;

/// Copies the schemas, or fails until the controller has. `statuses` must be gathered after `ends` were read.
pub(crate) async fn copy(
    job: Job<'_>,
    ends: &Ends,
    statuses: &Statuses,
    mode: Mode,
    problems: &mut Problems,
) -> Result<(), Problem> {
    let name = &job.link.name;
    let waits = &job.context.schema_waits;
    let report = statuses.reports.get(name);
    let copied_at_ms = report.and_then(|report| report.schemas_copied_at_ms);

    let outdated_ms = waits
        .lock()
        .get(name)
        .and_then(|wait| wait.outdated_ms(ends));
    if outdated_ms.is_some() && copied_at_ms > outdated_ms {
        return Ok(());
    }

    // Once the promotion waits, further attempts would only take the controller's share of the registry's rate limit.
    if outdated_ms.is_none() {
        let cache = SchemaCache::default();
        let copying = schemas::copy(job, &cache, mode, problems);
        if let Ok(outcome) = timeout(FINAL_SCHEMAS_TIMEOUT, copying).await {
            return outcome.map(drop);
        }
    }
    if mode == Mode::DryRun && copied_at_ms.is_some() {
        return Ok(());
    }

    if let Some(begun_at_ms) = report.and_then(|report| report.schemas_begun_at_ms) {
        waits
            .lock()
            .entry(name.clone())
            .or_default()
            .note(ends, begun_at_ms);
    }

    Err(error(
        "schemas_pending",
        "",
        "the link has not copied the whole registry since the source's last record",
        "Wait for the link, and resolve any schema error that `raftline link describe` shows",
    ))
}

impl SchemaWait {
    fn note(&mut self, ends: &Ends, begun_at_ms: i64) {
        for (group, end) in ends {
            if self.0.get(group).is_none_or(|(noted, _)| noted != end) {
                self.0.insert(*group, (*end, begun_at_ms));
            }
        }
    }

    /// Returns the time after which a copy must have begun, unless one of the ends is new.
    fn outdated_ms(&self, ends: &Ends) -> Option<i64> {
        ends.iter().try_fold(0, |latest_ms: i64, (group, end)| {
            let (noted, begun_at_ms) = self.0.get(group)?;
            (noted == end).then_some(latest_ms.max(*begun_at_ms))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_record_needs_a_later_copy() {
        let ends = |end| {
            Ends::from([
                (GroupId(1), Some(Offset(5))),
                (GroupId(2), Some(Offset(end))),
            ])
        };
        let mut wait = SchemaWait::default();

        wait.note(&ends(7), 100);
        wait.note(&ends(7), 200);
        assert_eq!(wait.outdated_ms(&ends(7)), Some(100));
        assert_eq!(wait.outdated_ms(&ends(8)), None);

        wait.note(&ends(8), 300);
        assert_eq!(wait.outdated_ms(&ends(8)), Some(300));
    }
}
