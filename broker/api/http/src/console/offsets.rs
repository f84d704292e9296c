//! Lists the offsets of a topic at a position.

use super::{ViewQuery, ViewResult, Viewer};
use crate::json::HttpError;
use raftline_admin::offsets;
use raftline_proto::access::Operation;
use raftline_proto::transactions::Isolation;
use raftline_services::inquiry::{BrowseFrom, json_text};
use raftline_services::limits::FORWARD_TIMEOUT;
use serde::Serialize;

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct TopicOffsets {
    rows: Vec<Option<(u64, u64)>>,
    /// The topic's id.
    id: String,
}

/// Lists, for each partition of a topic, the offset at the requested position and the high watermark. The row of a
/// partition whose leader does not answer is null.
pub(super) async fn list(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let topic = viewer.topic(Operation::Describe, &query.name)?;
    let from = position(query)?;
    let isolation = if super::records::only_committed(query)? {
        Isolation::ReadCommitted
    } else {
        Isolation::ReadUncommitted
    };

    let places: Vec<_> = topic
        .partitions
        .iter()
        .map(|record| (record, from))
        .collect();
    let found = offsets::resolve(&viewer.broker, &places, isolation, FORWARD_TIMEOUT).await;
    let rows = found
        .into_iter()
        .map(|offsets| offsets.map(|it| (it.start, it.end)));
    Ok(json_text(&TopicOffsets {
        rows: rows.collect(),
        id: topic.id.to_string(),
    }))
}

fn position(query: &ViewQuery) -> Result<BrowseFrom, HttpError> {
    match (&*query.from, query.number) {
        ("" | "start", _) => Ok(BrowseFrom::Offset(0)),
        ("end", _) => Ok(BrowseFrom::Last(0)),
        ("offset", Some(offset)) => Ok(BrowseFrom::Offset(offset)),
        ("time", Some(time)) => Ok(BrowseFrom::Time(time.try_into().unwrap_or(i64::MAX))),
        _ => Err(HttpError::malformed(
            "the position is invalid. Use from=start, from=end, from=offset&number=OFFSET or \
             from=time&number=UNIX_MILLISECONDS",
        )),
    }
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<TopicOffsets>();
}
