//! The state that the tasks and operations of all links share on one broker.

use crate::final_schemas::SchemaWait;
use crate::limits::{CALLS_AT_ONCE, CREDENTIALS_INTERVAL, SOURCE_OPERATIONS_MAX};
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use raftline_admin::Admin;
use raftline_admin::links::{LinkError, Links};
use raftline_common::untrusted::excerpt;
use raftline_kafka_client::{ClientError, Credentials, Source};
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::links::LinkRecord;
use raftline_proto::time::Monotonic;
use raftline_services::broker::Broker;
use raftline_services::cluster::Refused;
use raftline_shard::image::MetadataImage;
use raftline_shard::types::{ControllerCommand, LinkAction, LinkCommand};
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// This broker's services, and its clients for the links' sources.
pub struct LinkContext {
    pub broker: Arc<Broker>,
    pub(crate) links: Arc<Links>,
    /// The limit on operators' requests that hold responses of a source.
    pub(crate) source_operations: Semaphore,
    pub(crate) schema_waits: Mutex<HashMap<String, SchemaWait>>,
    secrets_dir: Option<PathBuf>,
    sources: Mutex<HashMap<String, CachedSource>>,
}

/// Whether changes are made, or only validated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Apply,
    DryRun,
}

#[derive(Clone)]
struct CachedSource {
    link: Arc<LinkRecord>,
    source: Arc<Source>,
    checked_at: Monotonic,
}

impl Mode {
    pub(crate) const fn of(is_dry_run: bool) -> Self {
        if is_dry_run {
            Self::DryRun
        } else {
            Self::Apply
        }
    }
}

impl LinkContext {
    pub(crate) fn new(admin: &Admin, secrets_dir: Option<PathBuf>) -> Self {
        Self {
            broker: Arc::clone(&admin.broker),
            links: Arc::clone(&admin.links),
            source_operations: Semaphore::new(SOURCE_OPERATIONS_MAX),
            schema_waits: Mutex::default(),
            secrets_dir,
            sources: Mutex::default(),
        }
    }

    /// Returns the client of a link's source. It is replaced when the addresses or the credentials file change.
    ///
    /// # Errors
    /// Fails if the credentials file cannot be used.
    pub fn source(&self, link: &LinkRecord) -> Result<Arc<Source>, ClientError> {
        let now = self.broker.clock.monotonic();
        let cached = self.sources.lock().get(&link.name).cloned();
        let cached = cached.filter(|cached| has_same_source(&cached.link, link));
        if let Some(cached) = &cached
            && now.since(cached.checked_at) < CREDENTIALS_INTERVAL
        {
            return Ok(Arc::clone(&cached.source));
        }

        let fresh = self.new_source(link)?;
        let source = match cached {
            Some(cached) if cached.source.credentials() == fresh.credentials() => cached.source,
            Some(_) | None => Arc::new(fresh),
        };

        let entry = CachedSource {
            link: Arc::new(link.clone()),
            source: Arc::clone(&source),
            checked_at: now,
        };
        self.sources.lock().insert(link.name.clone(), entry);
        Ok(source)
    }

    /// Creates a client for settings that may not be stored yet. An empty cluster id accepts any cluster.
    pub(crate) fn new_source(&self, link: &LinkRecord) -> Result<Source, ClientError> {
        let credentials = match &link.credentials {
            Some(name) => Credentials::load(self.secrets_dir.as_deref(), name)?,
            None => Credentials::default(),
        };
        let cluster_id = Some(link.source_cluster.clone()).filter(|id| !id.is_empty());

        Ok(Source::new(link.source.clone(), credentials, cluster_id))
    }

    /// Drops the clients and the waits of deleted links.
    pub(crate) fn forget_sources(&self, image: &MetadataImage) {
        self.sources
            .lock()
            .retain(|name, _| image.links.get(name).is_some());
        self.schema_waits
            .lock()
            .retain(|name, _| image.links.get(name).is_some());
    }

    /// Returns metadata that includes every change acknowledged before this call.
    pub(crate) async fn confirmed_image(&self) -> Result<Arc<MetadataImage>, LinkError> {
        let image = self.broker.cluster.confirmed_image(None).await?;

        image.ok_or_else(|| {
            LinkError::Unavailable("this broker's metadata is not current: try again".to_owned())
        })
    }

    /// Returns a link, with the confirmed metadata that holds it.
    pub(crate) async fn link(
        &self,
        name: &str,
    ) -> Result<(Arc<LinkRecord>, Arc<MetadataImage>), LinkError> {
        let image = self.confirmed_image().await?;
        let link = image
            .links
            .get(name)
            .cloned()
            .ok_or_else(|| LinkError::NotFound(excerpt(name)))?;

        Ok((link, image))
    }

    /// Sends a change to the controller, or validates it against this broker's metadata.
    pub(crate) async fn change(
        &self,
        link: &LinkRecord,
        action: LinkAction,
        mode: Mode,
    ) -> Result<(), Refused> {
        let command = ControllerCommand::Link(LinkCommand::new(link, action));

        match mode {
            Mode::Apply => self.broker.cluster.execute(command, None).await.map(drop),
            Mode::DryRun => self.broker.cluster.validate(&command),
        }
    }

    /// Returns this cluster's id, as the Kafka API reports it.
    pub(crate) fn cluster_id(&self) -> String {
        let image = self.broker.view.image();
        image
            .cluster
            .as_ref()
            .map(|(id, _)| id.to_string())
            .unwrap_or_default()
    }

    pub(crate) fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        self.broker.view.leader(group)?.leader
    }

    pub(crate) fn now_ms(&self) -> i64 {
        self.broker.clock.now().wall.0
    }
}

/// Runs `call` for a bounded number of items at a time, and returns the results in the items' order.
pub(crate) fn concurrently<'a, T: Send + 'a, F>(
    items: impl IntoIterator<Item = T>,
    call: impl FnMut(T) -> F + Send + 'a,
) -> futures_util::future::BoxFuture<'a, Vec<F::Output>>
where
    F: Future + Send + 'a,
    F::Output: Send,
{
    let items: Vec<T> = items.into_iter().collect();
    Box::pin(
        stream::iter(items)
            .map(call)
            .buffered(CALLS_AT_ONCE)
            .collect::<Vec<_>>(),
    )
}

/// Returns whether two settings reach the same cluster in the same way.
pub(crate) fn has_same_source(one: &LinkRecord, other: &LinkRecord) -> bool {
    one.source == other.source
        && one.source_cluster == other.source_cluster
        && one.credentials == other.credentials
}
