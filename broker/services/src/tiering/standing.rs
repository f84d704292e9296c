//! This broker's knowledge of the cluster's bucket and backup settings. It comes from the controller's last question,
//! and from the metadata until there is one.

use crate::inquiry::survey::{Origin, Question};
use crate::local_node::LocalNode;
use raftline_collections::CollectOrdered;
use raftline_config::BucketOptions;
use raftline_engine::view::NodeView;
use raftline_identity::Identity;
use raftline_proto::backups::{BackupSettings, BackupState, BucketId};
use raftline_proto::ids::NodeId;
use raftline_shard::limits::BACKUP_ALL_TOPICS_LEVEL;
use std::sync::Arc;
use tokio::sync::watch;

/// The conclusions of the controller, as far as they have reached this broker.
pub(super) struct Standing {
    pub(super) identity: Arc<Identity>,
    pub(super) view: Arc<NodeView>,
    /// `None` without a bucket.
    own_options: Option<BucketOptions>,
    pub(super) question: watch::Sender<Option<Question>>,
}

impl Standing {
    pub(super) fn new(node: &LocalNode, own_options: Option<BucketOptions>) -> Self {
        Self {
            identity: Arc::clone(&node.identity),
            view: Arc::clone(&node.view),
            own_options,
            question: watch::Sender::new(None),
        }
    }

    /// Returns the id of the cluster's bucket, if it has adopted one.
    pub(super) fn bucket(&self) -> Option<BucketId> {
        match &*self.question.borrow() {
            Some(question) => question.search.marker.map(BucketId),
            None => self.view.image().backups.bucket,
        }
    }

    /// Returns the cluster's origin, if this broker's data directory shows it.
    pub(super) fn origin(&self) -> Option<Origin> {
        if self.identity.is_marked_as_copy() {
            return Some(Origin::Copy);
        }

        self.identity.is_original().then_some(Origin::Original)
    }

    /// Returns the backup settings that a broker with these options asks for, at the cluster's feature level.
    pub(super) fn settings_of(&self, options: &BucketOptions) -> BackupSettings {
        let mut settings = options.backups;
        if !options.has_chosen_topics {
            settings.all_topics = self.view.image().feature_level >= BACKUP_ALL_TOPICS_LEVEL;
        }

        settings
    }

    /// Returns the state of backups, with this broker's current options.
    pub(super) fn state(&self) -> BackupState {
        let mut state = BackupState::clone(&self.view.image().backups);
        state.bucket = self.bucket();

        if let Some(question) = &*self.question.borrow() {
            let options = question.backup_options.iter();
            state.options = options
                .map(|(node, options)| (NodeId(*node), options.0))
                .collect_map();
        }
        if let Some(options) = &self.own_options {
            state
                .options
                .insert(self.identity.node(), self.settings_of(options));
        }

        state
    }

    /// Adopts the conclusions in a question, unless a later controller has asked one.
    pub(super) async fn accept(&self, question: Question) {
        let known_term = self.question.borrow().as_ref().map(|known| known.term);
        if known_term > Some(question.term) {
            return;
        }

        // Writes wait for the question, and then depend on the mark.
        if let Some(origin) = question.origin {
            self.note_origin(origin).await;
        }

        let settings = self.state().settings();
        self.question.send_replace(Some(question));
        if self.state().settings() != settings {
            self.view.changed();
        }
    }

    async fn note_origin(&self, origin: Origin) {
        // An original is never marked. It may have been down while the others moved, and now vouches for them.
        let known = self.origin();
        if known == Some(origin) || known == Some(Origin::Original) {
            return;
        }

        let identity = Arc::clone(&self.identity);
        let write = move || match origin {
            Origin::Copy => identity.mark_as_copy(),
            Origin::Original => identity.mark_as_original(),
        };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
            tracing::warn!(%error, "failed to record whether this cluster is a copy");
        }
    }
}
