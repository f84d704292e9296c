//! The task that keeps a queue consumer in its group, and tells each broker's stream which partitions to fetch.

use super::broker_stream::{self, Partitions};
use super::{AcknowledgeError, QueueContext, QueueError};
use crate::admin::Admin;
use crate::cluster::{Backoff, View};
use crate::config::MissingTopic;
use crate::error::{AdminError, ErrorCode};
use crate::limits::{GROUP_REQUEST_TIMEOUT, LEAVE_TIMEOUT, QUEUE_METADATA_INTERVAL};
use futures_util::FutureExt as _;
use raftline_proto::queues::{AssignedTopic, ShareGroupHeartbeatRequest};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// A consumer's membership in its share group.
pub(super) struct ShareMember {
    shared: Arc<QueueContext>,
    admin: Admin,
    /// The next heartbeat. It always names the topics, so that every reply has the assignment and none can be missed.
    heartbeat: ShareGroupHeartbeatRequest,
    interval: Duration,
    assignment: watch::Sender<Vec<AssignedTopic>>,
}

/// The tasks that fetch from the partitions' leaders.
#[derive(Default)]
struct Streams {
    /// The partitions of each broker, by its address. Dropping a sender closes its stream.
    partitions: HashMap<String, watch::Sender<Partitions>>,
    tasks: JoinSet<Result<(), AcknowledgeError>>,
}

impl ShareMember {
    pub async fn join(shared: Arc<QueueContext>, topics: Vec<String>) -> Result<Self, AdminError> {
        let admin = Admin::new(Arc::clone(&shared.cluster));
        let patience = shared.cluster.config.request_timeout;
        let heartbeat = ShareGroupHeartbeatRequest {
            group: shared.group.clone(),
            member_id: shared.member_id.clone(),
            member_epoch: JOIN,
            topics,
        };

        let assignment = watch::Sender::default();
        let mut membership = Self {
            shared,
            admin,
            heartbeat,
            interval: Duration::ZERO,
            assignment,
        };
        membership.send_heartbeat(patience).await?;
        Ok(membership)
    }

    /// Runs until the consumer is closed. Returns the first failure among the last acknowledgements.
    pub async fn run(mut self, mut closed: oneshot::Receiver<()>) -> Result<(), AcknowledgeError> {
        let shared = Arc::clone(&self.shared);
        let assignment = self.assignment.subscribe();
        let mut streams = Streams::default();
        tokio::select! {
            _ = &mut closed => {}
            () = self.stay() => {}
            () = streams.follow_leaders(&shared, assignment) => {}
        }

        let result = timeout(shared.cluster.config.request_timeout, streams.close()).await;
        self.heartbeat.member_epoch = LEAVE;
        if let Err(error) = self
            .admin
            .share_heartbeat(LEAVE_TIMEOUT, &self.heartbeat)
            .await
        {
            tracing::debug!(%error, "failed to leave the share group; this member stays listed until its session times out");
        }

        result.unwrap_or_else(|_| Err(AcknowledgeError::stopped()))
    }

    /// Sends heartbeats forever, and joins again if the group has removed the member.
    async fn stay(&mut self) {
        loop {
            sleep(self.interval).await;
            match self.send_heartbeat(GROUP_REQUEST_TIMEOUT).await {
                Ok(()) => {}
                Err(error)
                    if matches!(
                        error.code(),
                        Some(ErrorCode::UnknownMember | ErrorCode::FencedMemberEpoch)
                    ) =>
                {
                    self.heartbeat.member_epoch = JOIN;
                }
                Err(AdminError::Refused(refusal)) => {
                    self.shared.report(QueueError::Refused {
                        group: self.shared.group.clone(),
                        refusal,
                    });
                }
                Err(error) => {
                    tracing::debug!(%error, "a share group's heartbeat failed. The consumer retries by itself.")
                }
            }
        }
    }

    async fn send_heartbeat(&mut self, patience: Duration) -> Result<(), AdminError> {
        let reply = self
            .admin
            .share_heartbeat(patience, &self.heartbeat)
            .await?;
        self.heartbeat.member_epoch = reply.member_epoch;
        self.interval = Duration::from_millis(reply.heartbeat_interval_ms.into());

        if let Some(assignment) = reply
            .assignment
            .filter(|new| new.topics != *self.assignment.borrow())
        {
            for topic in assignment.topics.iter() {
                self.shared.cluster.track_topic(&topic.name);
            }
            self.assignment.send_replace(assignment.topics);
        }

        Ok(())
    }
}

impl Streams {
    /// Keeps each assigned partition with the stream of its leader, forever.
    async fn follow_leaders(
        &mut self,
        shared: &Arc<QueueContext>,
        mut assignment: watch::Receiver<Vec<AssignedTopic>>,
    ) {
        let cluster = &shared.cluster;
        let mut backoff = Backoff::new(&shared.cluster.config);
        loop {
            // If no broker answers, the known leaders stay in use.
            let refreshed = cluster
                .refresh(cluster.view().version, MissingTopic::Refuse)
                .await;
            let view = refreshed.unwrap_or_else(|_| cluster.view());
            let is_complete = self.route(shared, &view, &assignment.borrow_and_update());

            sleep(backoff.next_delay()).await;
            if is_complete {
                tokio::select! {
                    () = shared.leaders_changed.notified() => {}
                    _ = assignment.changed() => {}
                    () = sleep(QUEUE_METADATA_INTERVAL) => backoff.reset(),
                }
            }
        }
    }

    /// Distributes the partitions, and returns whether each has a leader.
    fn route(
        &mut self,
        shared: &Arc<QueueContext>,
        view: &View,
        assignment: &[AssignedTopic],
    ) -> bool {
        let mut led = HashMap::<&str, Partitions>::new();
        let mut is_complete = true;
        for topic in assignment {
            let id: Arc<str> = topic.id.as_str().into();
            let name: Arc<str> = topic.name.as_str().into();
            let is_known = view
                .topics
                .get(&topic.name)
                .is_some_and(|known| known.id == topic.id);

            for index in 0..topic.partitions {
                match view.leader(&name, index).filter(|_| is_known) {
                    Some((_, address)) => {
                        led.entry(address)
                            .or_default()
                            .insert((Arc::clone(&id), index), Arc::clone(&name));
                    }
                    None => is_complete = false,
                }
            }
        }

        for (address, partitions) in &self.partitions {
            let now = led.remove(address.as_str()).unwrap_or_default();
            if now != *partitions.borrow() {
                partitions.send_replace(now);
            }
        }

        for (address, partitions) in led {
            let (sender, receiver) = watch::channel(partitions);
            self.partitions.insert(address.to_owned(), sender);
            self.tasks.spawn(
                broker_stream::run(Arc::clone(shared), address.to_owned(), receiver).boxed(),
            );
        }

        is_complete
    }

    async fn close(mut self) -> Result<(), AcknowledgeError> {
        self.partitions.clear();
        let mut result = Ok(());
        while let Some(ended) = self.tasks.join_next().await {
            result = result.and(ended.unwrap_or_else(|_| Err(AcknowledgeError::stopped())));
        }
        result
    }
}

/// The member epochs with which a consumer joins and leaves.
const JOIN: i32 = 0;
const LEAVE: i32 = -1;
