//! Detects a broker that was started with an empty disk and founded a new cluster, while its old cluster is still
//! running.
//!
//! Such a broker dials no peer that could reject it. But the members of the old cluster dial it, and their handshake
//! names the id of the disk that it lost. After `raftline cluster replace`, they still do so: see `vacancies`.

use super::{Rejection, SharedPeers};
use raftline_proto::ids::Incarnation;
use raftline_proto::peer::Hello;
use std::time::Duration;

impl SharedPeers {
    /// Stops this broker if a refused handshake request shows that it created a new cluster by mistake, while its node
    /// id belongs to an existing cluster. In that case it blocks while it marks the data directory as unusable.
    pub(crate) fn stop_if_second_cluster(&self, hello: &Hello, uptime: Duration) {
        let identity = &self.local.identity;
        let node = identity.node();
        let expected = Incarnation(hello.to_incarnation);
        let is_for_lost_disk = hello.cluster_name == identity.cluster_name()
            && hello.to_node == node.0
            && expected.0 != 0
            && expected != identity.incarnation();

        let is_other_cluster = !hello.cluster_id.is_empty()
            && identity
                .cluster_id()
                .is_some_and(|own| hello.cluster_id != own.0.to_be_bytes()[..]);

        // A leftover broker of an earlier cluster must not stop an established cluster of several brokers.
        let is_new =
            self.known.all().is_empty() || (identity.formatted() && uptime < NEW_CLUSTER_AGE_MAX);
        if !(is_for_lost_disk && is_other_cluster && is_new) {
            return;
        }

        let reason = format!(
            "This broker was started on a new data directory without --join, and so created a second \
             cluster, although it is broker {node} of the running cluster `{name}`. Put the original \
             directory back. If that directory is lost, see \"Replacing a lost data directory\" in \
             docs/recovery.md.",
            name = hello.cluster_name,
        );
        let message = identity.mark_as_second_cluster(reason).to_string();

        self.refused.send_replace(Some(Rejection {
            message,
            is_removal: false,
            is_old_copy: true,
        }));
    }
}

/// How long after formatting its data directory a broker with configured peers may still stop itself, on finding that
/// its node id belongs to an existing cluster.
const NEW_CLUSTER_AGE_MAX: Duration = Duration::from_secs(60);
