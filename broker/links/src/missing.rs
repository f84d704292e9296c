//! Finds the topics, groups and records that a link should have copied, but has not.
//!
//! The link's own progress cannot show them. A source hides the names that the link's user may not describe, and a copy
//! can end at the source's end offset without having its first records.

pub(crate) mod log_starts;
pub(crate) mod names;

use crate::context::LinkContext;
use crate::problems::{Problem, Problems, warning};
use crate::promotion::Scope;
use crate::settings::Selection;
use crate::topics;
use raftline_admin::links::report::BrokerLinks;
use raftline_collections::CollectOrdered;
use raftline_proto::ids::GroupId;
use raftline_proto::links::LinkRecord;
use raftline_services::inquiry::Inquiry;
use std::collections::BTreeSet;

/// Warns of the losses of a failover that this cluster knows without the source.
pub(crate) async fn warn_of_known(
    context: &LinkContext,
    link: &LinkRecord,
    scope: &Scope<'_>,
    problems: &mut Problems,
) {
    if scope.ends_link
        && let Ok(selection) = Selection::of(link).await
    {
        let copies = topics::of_link(scope.image, link);
        let copied: BTreeSet<&str> = copies.iter().map(|topic| topic.name.as_str()).collect_set();

        for name in names::absent_topics(&selection, &copied) {
            let message = "the link names this topic, but has no copy of it";
            problems.add(warning(TOPIC_MISSING, &name, message, ""));
        }
    }

    for problem in reported(context, link).await.unwrap_or_default() {
        let topic = problem.resource.split('/').next().unwrap_or_default();
        let is_affected = scope.topics.iter().any(|local| local.name == topic);

        if problem.code == GROUP_MISSING || problem.code == RECORDS_MISSING && is_affected {
            problems.add(warning(
                &problem.code,
                &problem.resource,
                &problem.message,
                "",
            ));
        }
    }
}

/// Returns the problems that the controller last found.
async fn reported(context: &LinkContext, link: &LinkRecord) -> Option<Vec<Problem>> {
    let controller = context.leader_of(GroupId::METADATA)?;
    let inquiry = Inquiry::Links(Some(link.name.clone()));
    let asking = context
        .broker
        .forwarder
        .inquire::<BrokerLinks>(controller, inquiry);

    let (mut answer, _) = Box::pin(asking).await.ok()?;
    Some(answer.reports.remove(&link.name)?.problems)
}

const TOPIC_MISSING: &str = "named_topic_missing";
const GROUP_MISSING: &str = "named_group_missing";

/// The code of the source's records that lie below the start of their copy.
pub(crate) const RECORDS_MISSING: &str = "records_missing";
