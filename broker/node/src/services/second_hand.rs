//! The cluster's metadata at second hand. A broker whose own copy of the metadata is closed hears of no change any more: it reads
//! what the coordinator's leader knows, whenever a peer says that it knows more, so that its clients are told what there is. Its
//! shards go on with the partitions that they have.

use super::forward::{Forwarder, LeaderRoute};
use crate::engine::view::NodeView;
use crate::limits;
use raftline_proto::ids::{GroupId, Index};
use raftline_proto::snapshot::SnapshotPart;
use raftline_shard::coordinator::snapshots;
use raftline_shard::image::MetadataImage;
use std::sync::Arc;

/// Keeps the doors' view of the metadata true for as long as the process runs, once that is needed.
pub(crate) async fn keep_metadata(view: Arc<NodeView>, forwarder: Arc<Forwarder>) {
    let mut changes = view.changes();
    loop {
        while !view.is_metadata_frozen() {
            if changes.changed().await.is_err() {
                return;
            }
        }
        if let Some((applied, parts)) = read(&forwarder).await {
            let known = view.image();
            match snapshots::restored(&known, &parts) {
                Ok(told) if applied > known.applied => {
                    view.set_image(Arc::new(MetadataImage { applied, ..told }));
                }
                Ok(_) => {}
                Err(reason) => tracing::debug!(reason, "what the coordinator's leader knows cannot be read"),
            }
        }
        // A peer may know more than whoever was asked.
        tokio::time::sleep(limits::SECOND_HAND_PAUSE).await;
        view.until_behind(limits::SECOND_HAND_INTERVAL).await;
    }
}

async fn read(forwarder: &Forwarder) -> Option<(Index, Vec<SnapshotPart>)> {
    let leader = forwarder.leader(GroupId::COORDINATOR, limits::FORWARD_LEADER_WAIT);
    let Ok(LeaderRoute::There(node, other)) = leader.await else { return None };
    match forwarder.unless_down(node, other.read_metadata()).await {
        Some(Ok(told)) => Some(told),
        failed => {
            forwarder.forget(node);
            let status = failed.and_then(Result::err);
            tracing::debug!(%node, ?status, "the coordinator's leader did not tell its metadata");
            None
        }
    }
}
