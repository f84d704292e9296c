//! Keeps the metadata current on a broker whose own replica of the metadata group is offline after a failure. Whenever
//! a peer reports newer metadata, the broker fetches it from the controller, so that clients see the current topics.
//! The broker starts no new partition replicas from that metadata.

use super::forward::{Forwarder, LeaderRoute};
use crate::limits;
use raftline_engine::view::NodeView;
use raftline_proto::ids::{GroupId, Index};
use raftline_proto::snapshot::SnapshotPart;
use raftline_shard::controller::snapshots;
use raftline_shard::image::MetadataImage;
use std::sync::Arc;

/// Waits until this broker's metadata replica goes offline after a failure. Then keeps fetching the metadata from the
/// controller until the process stops.
pub(crate) async fn follow_controller(view: Arc<NodeView>, forwarder: Arc<Forwarder>) {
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
                Err(reason) => tracing::debug!(
                    %reason,
                    "failed to decode the controller's metadata: keeping the previous metadata, and \
                     retrying"
                ),
            }
        }

        // Pause, because a peer may report newer metadata than the controller returned.
        tokio::time::sleep(limits::REMOTE_METADATA_PAUSE).await;
        view.until_behind(limits::REMOTE_METADATA_INTERVAL).await;
    }
}

async fn read(forwarder: &Forwarder) -> Option<(Index, Vec<SnapshotPart>)> {
    let leader = forwarder.leader(GroupId::METADATA, limits::FORWARD_LEADER_WAIT);
    let Ok(LeaderRoute::There(node, other)) = leader.await else {
        return None;
    };

    match forwarder.unless_down(node, other.read_metadata()).await {
        Some(Ok(told)) => Some(told),
        failed => {
            forwarder.forget(node);
            let status = failed.and_then(Result::err);
            let status = status
                .as_ref()
                .map_or("no response", |status| status.message());
            tracing::debug!(%node, status, "the controller did not return its metadata: keeping the \
                previous metadata, and retrying");
            None
        }
    }
}
