//! The result of a diagnosis.

use serde::Serialize;

#[derive(Debug, Serialize)]
pub(super) struct Explanation {
    /// A machine-readable cause. docs/explain.md lists the values.
    pub(super) cause: &'static str,
    pub(super) sentence: String,
    pub(super) evidence: Vec<String>,
}
