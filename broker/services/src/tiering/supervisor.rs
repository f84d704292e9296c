//! Keeps one uploader for each partition that this broker leads.
//!
//! Only its log shows whether a partition still has objects. A partition that is not uploaded therefore also gets a
//! task in each term, which usually ends after one query.

use super::Tiering;
use super::leader_log::LeaderHandle;
use super::limits::RECONCILE_INTERVAL;
use super::store::Store;
use super::uploader::{UploadSettings, Uploader};
use futures_util::FutureExt as _;
use raftline_proto::ids::{ClusterId, GroupId, Index, PartitionIndex, Term};
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::Settings;
use raftline_shard::topic_configs::tiers::{Exclusion, topic_uploads};
use raftline_tiering::archiver::{UploadMode, UploadPolicy};
use raftline_tiering::folder::Folder;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::task::{AbortHandle, JoinSet};

struct Supervisor {
    tiering: Arc<Tiering>,
    store: Arc<Store>,
    assignments: HashMap<GroupId, Assignment>,
    tasks: JoinSet<()>,
}

struct Assignment {
    term: Term,
    settings: UploadSettings,
    uploader: Arc<Uploader>,
    task: AbortHandle,
}

impl Tiering {
    /// Starts the uploads, if this broker has a bucket.
    pub(crate) fn spawn_tasks(self: &Arc<Self>, tasks: &mut JoinSet<()>) {
        if let Some(store) = self.store.clone() {
            tasks.spawn(Arc::clone(&store.guard).run_searches().boxed());

            let supervisor = Supervisor {
                tiering: Arc::clone(self),
                store,
                assignments: HashMap::new(),
                tasks: JoinSet::new(),
            };
            tasks.spawn(supervisor.run().boxed());
        }
    }
}

impl Supervisor {
    async fn run(mut self) {
        let view = Arc::clone(&self.tiering.view);
        let mut changes = view.changes();
        let mut basis = (Index::ZERO, false);
        let mut topics = Vec::new();

        // Outdated configs could make an uploader discard remote records.
        view.current().await;

        loop {
            let image = view.image();
            if let Some((cluster, _)) = &image.cluster {
                let all_topics = self.tiering.backup_settings().all_topics;
                if basis != (image.applied, all_topics) {
                    basis = (image.applied, all_topics);
                    topics = image
                        .topics
                        .iter()
                        .map(|topic| (Arc::clone(topic), self.settings_of(topic, all_topics)))
                        .collect();
                }
                self.reconcile(*cluster, &topics);
            }

            tokio::time::sleep(RECONCILE_INTERVAL).await;
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    fn reconcile(&mut self, cluster: ClusterId, topics: &[(Arc<TopicImage>, UploadSettings)]) {
        let mut earlier = std::mem::take(&mut self.assignments);
        let mut uploader_count = 0;

        for (topic, settings) in topics {
            for (partition, index) in topic.partitions.iter().zip(0..) {
                let group = partition.group;
                let leader = self.tiering.view.leader(group);
                let Some(leader) = leader.filter(|known| known.leader == Some(self.tiering.node))
                else {
                    continue;
                };
                let term = leader.term;

                let assignment = match earlier.remove(&group).filter(|known| known.term == term) {
                    Some(known) if known.settings == *settings => known,
                    Some(known) => {
                        known.task.abort();
                        self.start(Arc::clone(&known.uploader), term, *settings)
                    }
                    None => {
                        let handle = LeaderHandle {
                            term,
                            ..self.tiering.leader(group)
                        };
                        let folder = Folder {
                            topic: topic.id,
                            partition: PartitionIndex(index),
                        };
                        let uploader = Arc::new(Uploader::new(
                            &self.store,
                            handle,
                            (cluster, folder),
                            &topic.name,
                            *settings,
                        ));
                        self.tiering
                            .uploaders
                            .lock()
                            .insert(group, Arc::clone(&uploader));
                        self.start(uploader, term, *settings)
                    }
                };

                self.assignments.insert(group, assignment);
                uploader_count += u32::from(matches!(
                    settings.policy.mode,
                    UploadMode::On | UploadMode::Paused
                ));
            }
        }

        for group in earlier.keys() {
            self.tiering.uploaders.lock().remove(group);
        }
        self.store
            .uploader_count
            .store(uploader_count, Ordering::Relaxed);
        while self.tasks.try_join_next().is_some() {}
    }

    fn settings_of(&self, topic: &TopicImage, all_topics: bool) -> UploadSettings {
        let settings = Settings::of(&topic.configs);
        let uploads = topic_uploads(&topic.name, &topic.configs, all_topics);
        let defaults = UploadPolicy::default();
        let is_ordinary = topic_uploads(&topic.name, &topic.configs, false).exclusion
            == Some(Exclusion::NotSelected);

        // Nobody has chosen an ordinary topic's segment size with the cost of small objects in mind.
        let mut object_bytes = defaults.object_bytes;
        if !is_ordinary {
            object_bytes = object_bytes.min(settings.segment_bytes);
        }

        UploadSettings {
            policy: UploadPolicy {
                mode: uploads.mode,
                object_bytes,
                lag_bytes: uploads.lag_bytes.unwrap_or(object_bytes),
                lag: uploads.lag.unwrap_or(defaults.lag),
                is_on_demand: is_ordinary && self.store.options.uploads_on_demand,
                ..defaults
            },
            batch_bytes_max: settings.message_bytes_max.into(),
        }
    }

    fn start(
        &mut self,
        uploader: Arc<Uploader>,
        term: Term,
        settings: UploadSettings,
    ) -> Assignment {
        let task = self
            .tasks
            .spawn(Arc::clone(&uploader).run(settings).boxed());
        Assignment {
            term,
            settings,
            uploader,
            task,
        }
    }
}

impl Drop for Assignment {
    fn drop(&mut self) {
        self.task.abort();
    }
}
