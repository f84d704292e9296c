//! The health of a cluster, as the CLI prints it. The rules are in [`findings`].

use crate::support::snapshot::ClusterSnapshot;
use raftline_admin::findings::{self, Finding, Findings, messages};

/// The problems and warnings found in a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// The findings that make the cluster unhealthy.
    pub problems: Vec<Finding>,
    /// The findings that leave the cluster healthy.
    pub warnings: Vec<Finding>,
}

/// The health of a cluster or of a broker, ready to be printed.
pub(crate) struct HealthReport {
    pub(crate) is_healthy: bool,
    pub(crate) text: String,
    pub(crate) document: serde_json::Value,
}

impl Health {
    /// Evaluates a snapshot of the cluster.
    #[must_use]
    pub fn of(sight: &ClusterSnapshot) -> Self {
        let Findings { problems, warnings } = findings::of_cluster(&sight.state());
        Self { problems, warnings }
    }

    pub(crate) fn report(self) -> HealthReport {
        let Self { problems, warnings } = self;
        let is_healthy = problems.is_empty();
        let verdict = if is_healthy {
            "healthy"
        } else {
            "not healthy:"
        };

        let mut text = format!("{verdict}\n");
        text.extend(problems.iter().map(|it| format!("  {it}\n")));
        text.extend(warnings.iter().map(|it| format!("warning: {it}\n")));

        let document = serde_json::json!({
            "healthy": is_healthy,
            "problems": messages(&problems),
            "problem_details": problems,
            "warnings": messages(&warnings),
            "warning_details": warnings,
        });
        HealthReport {
            is_healthy,
            text,
            document,
        }
    }
}

#[cfg(test)]
mod tests;
