//! Builds the findings that operators see, and bounds their lists.

use crate::limits::PROBLEMS_PER_CODE_MAX;
use raftline_admin::links::LinkError;
pub(crate) use raftline_admin::links::report::{Problem, Severity};
use raftline_collections::CollectOrdered;
use raftline_common::untrusted::excerpt;
use raftline_kafka_client::{ClientError, ErrorCode};
use raftline_proto::link_api as api;
use std::collections::BTreeMap;
use std::fmt::Display;

/// The next step after a failure that should pass by itself.
pub(crate) const WAIT: &str = "If this lasts, check the health of both clusters";

/// The first problems of each kind, and the number of the others.
#[derive(Clone, Debug, Default)]
pub(crate) struct Problems(BTreeMap<(Severity, String), (Vec<Problem>, usize)>);

impl Problems {
    pub(crate) fn add(&mut self, problem: Problem) {
        let (kept, omitted) = self
            .0
            .entry((problem.severity, problem.code.clone()))
            .or_default();
        if kept.contains(&problem) {
            return;
        }

        if kept.len() < PROBLEMS_PER_CODE_MAX {
            kept.push(problem);
        } else {
            *omitted += 1;
        }
    }

    /// Returns the value of a success, and keeps the problem of a failure.
    pub(crate) fn note<T>(&mut self, outcome: Result<T, Problem>) -> Option<T> {
        outcome.map_err(|problem| self.add(problem)).ok()
    }

    pub(crate) fn retain_code(&mut self, kept: &str) {
        self.0 = std::mem::take(&mut self.0)
            .into_iter()
            .filter(|((_, code), _)| code == kept)
            .collect_map();
    }

    pub(crate) fn has_errors(&self) -> bool {
        self.0
            .keys()
            .any(|(severity, _)| *severity == Severity::Error)
    }

    /// Lists the problems, with the errors first.
    pub(crate) fn list(&self) -> Vec<Problem> {
        let mut list = Vec::new();
        for ((severity, code), (kept, omitted)) in &self.0 {
            list.extend_from_slice(kept);
            if *omitted > 0 {
                let message = format!("{omitted} more problems of this kind are not listed");
                list.push(problem(*severity, code, "", message, ""));
            }
        }

        list
    }

    pub(crate) fn to_api(&self) -> Vec<api::Problem> {
        self.list().into_iter().map(Into::into).collect()
    }
}

pub(crate) fn error(code: &str, resource: &str, message: impl Display, next_step: &str) -> Problem {
    problem(Severity::Error, code, resource, message, next_step)
}

pub(crate) fn warning(
    code: &str,
    resource: &str,
    message: impl Display,
    next_step: &str,
) -> Problem {
    problem(Severity::Warning, code, resource, message, next_step)
}

/// Builds a problem. The resource and the message may quote the source, so both are shortened, and hold no control characters.
pub(crate) fn problem(
    severity: Severity,
    code: &str,
    resource: &str,
    message: impl Display,
    next_step: &str,
) -> Problem {
    let message = message.to_string();

    Problem {
        severity,
        code: code.to_owned(),
        resource: excerpt(resource),
        message: format!("{message:.600}").replace(char::is_control, " "),
        next_step: next_step.to_owned(),
    }
}

/// Describes a failure to read `what` from the source.
pub(crate) fn unreadable(what: &str, resource: &str, cause: &ClientError) -> Problem {
    let is_denied = matches!(
        cause,
        ClientError::Http {
            status: 401 | 403,
            ..
        }
    ) || matches!(
        cause.code(),
        Some(
            ErrorCode::TopicAuthorizationFailed
                | ErrorCode::GroupAuthorizationFailed
                | ErrorCode::ClusterAuthorizationFailed
        )
    );

    let (code, next_step) = if is_denied {
        (
            "missing_permission",
            "Grant the permission to the link's user on the source",
        )
    } else if matches!(
        cause,
        ClientError::Config(_) | ClientError::Login { .. } | ClientError::Tls { .. }
    ) {
        (
            "credentials",
            "Correct the link's settings, or its credentials file on every broker",
        )
    } else if matches!(cause, ClientError::ClusterChanged { .. }) {
        (
            "cluster_changed",
            "Correct the link's addresses, or fail over",
        )
    } else {
        (
            "source_failed",
            "Check the source, and the link's addresses",
        )
    };

    error(
        code,
        resource,
        format!("cannot read {what}: {cause}"),
        next_step,
    )
}

/// Describes a failure to read the source's brokers and topics.
pub(crate) fn unreachable_source(cause: ClientError) -> Problem {
    unreadable("the source's metadata", "", &cause)
}

/// Describes a temporary failure of this cluster.
pub(crate) fn unavailable(cause: impl Display) -> Problem {
    error("target_unavailable", "", cause, WAIT)
}

/// Turns a problem with the source into the failure of a request.
pub(crate) fn source_error(problem: Problem) -> LinkError {
    LinkError::Source(format!("{}. {}", problem.message, problem.next_step))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_one_kind_is_counted_and_hides_no_other() {
        let mut problems = Problems::default();
        for number in 0..PROBLEMS_PER_CODE_MAX + 7 {
            problems.add(warning("a", &number.to_string(), "", ""));
        }
        assert!(!problems.has_errors());

        problems.add(error("z", "", "two\nlines", ""));
        problems.add(error("z", "", "two\nlines", ""));

        let list = problems.list();
        assert_eq!(list.len(), PROBLEMS_PER_CODE_MAX + 2);
        assert_eq!(list[0].message, "two lines");
        assert!(list.last().unwrap().message.starts_with("7 more"));
    }
}
