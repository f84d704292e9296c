//! `raftline cluster health --broker`: checks one broker, before stopping it or while waiting for it to return.

use crate::support::global_options::{GlobalOptions, is_access_error};
use crate::support::health::HealthReport;
use crate::support::timeouts;
use raftline_admin::findings::{self, Finding, Findings, messages};
use raftline_client::AdminError;
use raftline_client::descriptions::NodeStatus;
use raftline_proto::ids::NodeId;
use serde_json::json;

/// Checks a broker. An unresponsive broker is unhealthy, and an unknown broker is an error.
pub(super) async fn health(common: &GlobalOptions, node: NodeId) -> anyhow::Result<HealthReport> {
    let asked = async {
        // If this broker is the only bootstrap address, a failed connection is the only sign that it is down.
        let client = match common.client().await {
            Ok(client) => client,
            Err(error) if is_access_error(&error) => return Err(error),
            Err(error) => return Ok(Err(format!("{error:#}"))),
        };

        match client.admin().node_health(node).await {
            Err(AdminError::NodeSilent { reason, .. }) => Ok(Err(reason)),
            answer => anyhow::Ok(Ok(answer?)),
        }
    };
    let judged = BrokerChecks::of(timeouts::bounded(common, asked).await?);
    let document = json!({
        "node": node.get(),
        "healthy": judged.is_healthy(),
        "live": judged.not_live.is_empty(),
        "ready": judged.not_ready.is_empty(),
        "safe_to_stop": judged.not_safe_to_stop.is_empty(),
        "not_live": judged.not_live,
        "not_ready": judged.not_ready,
        "warnings": messages(&judged.warnings),
        "warning_details": judged.warnings,
        "not_safe_to_stop": judged.not_safe_to_stop,
        "problems": messages(&judged.problems),
        "problem_details": judged.problems,
    });

    Ok(HealthReport {
        is_healthy: judged.is_healthy(),
        text: judged.text(node),
        document,
    })
}

#[derive(Debug, Default)]
struct BrokerChecks {
    not_live: Vec<String>,
    not_ready: Vec<String>,
    not_safe_to_stop: Vec<String>,
    problems: Vec<Finding>,
    warnings: Vec<Finding>,
}

impl BrokerChecks {
    fn of(answer: Result<NodeStatus, String>) -> Self {
        let status = match answer {
            Ok(status) => status,
            Err(reason) => {
                let silent = vec![format!("the broker does not answer: {reason}")];
                let unknown =
                    vec!["the broker does not answer, so the effect of stopping it is unknown. See `raftline cluster \
                     health`".into()];
                let not_live = silent.clone();
                let not_ready = silent;

                return Self {
                    not_live,
                    not_ready,
                    not_safe_to_stop: unknown,
                    ..Self::default()
                };
            }
        };
        let Findings { problems, warnings } = findings::of_broker(&status.to_message());

        match status.health {
            Some(told) => Self {
                not_live: told.not_live,
                not_ready: told.not_ready,
                not_safe_to_stop: told.not_safe_to_stop,
                warnings,
                problems,
            },
            None => {
                let older = format!(
                    "the broker's version ({}) is too old to check this. Stop the broker only if `raftline \
                     cluster health` without --broker prints `healthy`",
                    status.version
                );

                Self {
                    not_safe_to_stop: vec![older],
                    problems,
                    ..Self::default()
                }
            }
        }
    }

    fn is_healthy(&self) -> bool {
        self.not_live.is_empty() && self.not_ready.is_empty() && self.problems.is_empty()
    }

    fn text(&self, node: NodeId) -> String {
        let mut text = format!(
            "broker {node} is {}\n",
            if self.is_healthy() {
                "healthy"
            } else {
                "not healthy"
            }
        );

        // The reasons for not being live are also reasons for not being ready. Print them only once.
        let mut not_ready = self.not_ready.clone();
        not_ready.retain(|reason| !self.not_live.contains(reason));
        if not_ready.len() < self.not_ready.len() {
            not_ready.insert(0, "the broker is not live".to_owned());
        }

        let judgements = [
            ("live", &self.not_live),
            ("ready", &not_ready),
            ("safe to stop", &self.not_safe_to_stop),
        ];

        for (what, against) in judgements {
            match against.as_slice() {
                [] => text.push_str(&format!("  {what}\n")),
                against => text.push_str(&format!("  not {what}: {}\n", against.join("; "))),
            }
        }

        text.extend(self.problems.iter().map(|problem| format!("  {problem}\n")));
        text.extend(
            self.warnings
                .iter()
                .map(|warning| format!("  warning: {warning}\n")),
        );
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_client::descriptions::NodeHealth;

    #[test]
    fn reports_all_checks_and_safe_to_stop_does_not_affect_health() {
        let status = |health| NodeStatus::default().health(health).descriptors_max(10);
        let last = NodeHealth::default().not_safe_to_stop(vec!["t/0".into()]);
        let judged = BrokerChecks::of(Ok(status(Some(last))));
        assert!(judged.is_healthy());
        assert_eq!(
            judged.text(NodeId(3)),
            "broker 3 is healthy\n  live\n  ready\n  not safe to stop: t/0\n"
        );

        let late = NodeHealth::default().not_ready(vec!["behind".into()]);
        assert!(!BrokerChecks::of(Ok(status(Some(late)))).is_healthy());
        assert!(
            !BrokerChecks::of(Ok(status(None)))
                .not_safe_to_stop
                .is_empty(),
            "an older version does not know"
        );

        let silent = BrokerChecks::of(Err("refused".into()));
        assert!(!silent.is_healthy() && !silent.not_safe_to_stop.is_empty());
    }
}
