//! The controller's findings while it copies the metadata of links. Field names are part of the protocol between
//! brokers.

use super::status::PartitionStatus;
use parking_lot::Mutex;
use raftline_collections::CollectOrdered;
use raftline_proto::link_api as api;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// One broker's knowledge of the links.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BrokerLinks {
    /// The linked partitions that the broker leads.
    pub partitions: Vec<PartitionStatus>,
    /// The reports by link name. Only the controller has any.
    pub reports: BTreeMap<String, LinkReport>,
}

/// The outcome of the latest copies of one link's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkReport {
    /// A bounded list, with the errors first.
    pub problems: Vec<Problem>,
    /// When the source's topics were last read, in milliseconds since 1970.
    pub metadata_copied_at_ms: Option<i64>,
    /// When the last copied group offsets were read from the source.
    pub offsets_copied_at_ms: Option<i64>,
    /// The number of groups in that copy.
    pub groups: u32,
    /// When the latest copy of the schemas began. It may still be running.
    pub schemas_begun_at_ms: Option<i64>,
    /// When the last finished copy of the schemas began, if it had no error.
    pub schemas_copied_at_ms: Option<i64>,
}

/// A finding, with its remedy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Problem {
    pub severity: Severity,
    /// A stable name for scripts, such as `topic_exists`.
    pub code: String,
    /// The topic, group or other resource. Empty for the whole link.
    pub resource: String,
    pub message: String,
    pub next_step: String,
}

/// The importance of a [`Problem`], from the highest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Severity {
    /// Something is not copied although it should be.
    Error,
    /// Something may need action before the clients move.
    Warning,
    Note,
}

/// The reports that this broker publishes while it is the controller.
#[derive(Debug, Default)]
pub struct LinkReports(Mutex<BTreeMap<String, LinkReport>>);

impl LinkReports {
    /// Returns the report of one link, or of all links.
    pub fn select(&self, link: Option<&str>) -> BTreeMap<String, LinkReport> {
        self.0
            .lock()
            .iter()
            .filter(|(name, _)| link.is_none_or(|link| link == name.as_str()))
            .map(|(name, report)| (name.clone(), report.clone()))
            .collect_map()
    }

    /// Changes a link's report, which is empty at first.
    pub fn update(&self, link: &str, change: impl FnOnce(&mut LinkReport)) {
        change(self.0.lock().entry(link.to_owned()).or_default());
    }

    pub fn remove(&self, link: &str) {
        self.0.lock().remove(link);
    }
}

impl From<Problem> for api::Problem {
    fn from(problem: Problem) -> Self {
        let severity = match problem.severity {
            Severity::Error => api::Severity::Error,
            Severity::Warning => api::Severity::Warning,
            Severity::Note => api::Severity::Note,
        };

        Self {
            severity: severity.into(),
            code: problem.code,
            resource: problem.resource,
            message: problem.message,
            next_step: problem.next_step,
        }
    }
}
