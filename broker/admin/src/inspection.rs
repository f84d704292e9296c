//! Answers queries about brokers, replicas and records. The web console uses them, and so do the safety
//! checks that run before replicas are deleted.
//!
//! `overview` summarises all brokers, [`excerpts`] reads records, and [`answer_cache`] caches answers for the console's
//! pages. [`history`] and [`usage`] measure the broker and its topics, [`metadata`] describes the cluster, and
//! [`writes`] runs the console's writes.

pub mod answer_cache;
pub mod excerpts;
mod group_history;
pub mod history;
pub mod metadata;
pub(crate) mod overview;
pub mod usage;
pub mod writes;

use crate::OperationError;
use crate::backups::Backups;
use crate::balancer::BalancerService;
use crate::copy_checks::CopyChecks;
use crate::health::Health;
use crate::links::Links;
use crate::recovery_checks::RecoveryCheck;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use raftline_engine::threads::handle::Shards;
use raftline_executor::payload::OutReply;
use raftline_proto::ids::{GroupId, NodeId, Offset, PartitionIndex};
use raftline_proto::transactions::Isolation;
use raftline_services::broker::Broker;
use raftline_services::inquiry::balancer::{BalancerInquiry, LoadAnswer};
use raftline_services::inquiry::documents::{BrokerConfig, ReplicaLogState};
use raftline_services::inquiry::{Inquiry, json_text};
use raftline_services::limits::ROWS_MAX;
use raftline_services::local_node::LocalNode;
use raftline_shard::types::{Event, OffsetQuery};
use std::sync::Arc;

/// The service that answers queries about this broker's state.
pub struct Inspection {
    broker: Arc<Broker>,
    shards: Shards,
    health: Arc<Health>,
    copy_checks: Arc<CopyChecks>,
    recovery: Arc<RecoveryCheck>,
    links: Arc<Links>,
    backups: Arc<Backups>,
    balancer: Arc<BalancerService>,
    survey: overview::OverviewCache,
    history: parking_lot::Mutex<history::History>,
}

impl Inspection {
    pub(crate) fn new(
        node: &LocalNode,
        broker: &Arc<Broker>,
        health: &Arc<Health>,
        (copy_checks, recovery): (&Arc<CopyChecks>, &Arc<RecoveryCheck>),
        (backups, balancer, links): (&Arc<Backups>, &Arc<BalancerService>, &Arc<Links>),
    ) -> Self {
        Self {
            broker: Arc::clone(broker),
            shards: node.shards.clone(),
            health: Arc::clone(health),
            copy_checks: Arc::clone(copy_checks),
            recovery: Arc::clone(recovery),
            links: Arc::clone(links),
            backups: Arc::clone(backups),
            balancer: Arc::clone(balancer),
            survey: <_>::default(),
            history: <_>::default(),
        }
    }

    /// Answers a query about this broker. Returns JSON and any record batches.
    pub fn answer_inquiry(
        self: &Arc<Self>,
        inquiry: Inquiry,
    ) -> BoxFuture<'_, (String, Vec<Bytes>)> {
        Box::pin(async move {
            let tables = &self.broker.tables.options;

            match inquiry {
                Inquiry::Broker => (json_text(&self.own_report()), Vec::new()),
                Inquiry::History => (json_text(&self.history.lock().samples), Vec::new()),
                Inquiry::RecentHistory => (json_text(&self.history.lock().recent()), Vec::new()),
                Inquiry::GroupHistories(group) => {
                    let histories = self.history.lock().groups.select(group.as_deref());
                    (json_text(&histories), Vec::new())
                }
                Inquiry::Configs => (json_text(&self.own_configs()), Vec::new()),
                Inquiry::Usage => (json_text(&self.own_usage().await), Vec::new()),
                Inquiry::Offsets {
                    places,
                    only_committed,
                } => {
                    let end = if only_committed {
                        OffsetQuery::LastStable
                    } else {
                        OffsetQuery::Latest
                    };
                    (json_text(&self.own_offsets(&places, end).await), Vec::new())
                }
                Inquiry::Append {
                    topic,
                    group,
                    batch,
                } => (
                    json_text(
                        &Box::pin(self.append_here(&topic, GroupId(group), &batch, None)).await,
                    ),
                    Vec::new(),
                ),
                Inquiry::AppendInTransaction {
                    topic,
                    group,
                    batch,
                    transactional_id,
                } => {
                    let id = Some(transactional_id.as_str());
                    let outcome =
                        Box::pin(self.append_here(&topic, GroupId(group), &batch, id)).await;
                    (json_text(&outcome), Vec::new())
                }
                Inquiry::DeleteRecords { topic, ends } => {
                    (json_text(&self.delete_here(&topic, ends).await), Vec::new())
                }
                Inquiry::Compact { group, below } => {
                    let progress = self
                        .broker
                        .replicas
                        .compact_own(GroupId(group), Offset(below));
                    (json_text(&progress.await), Vec::new())
                }
                Inquiry::Followers { group, through } => {
                    let followers = self.broker.replicas.own_followers(GroupId(group), through);
                    (json_text(&followers.await), Vec::new())
                }
                Inquiry::Links(link) => {
                    (json_text(&self.links.summary(link.as_deref())), Vec::new())
                }
                Inquiry::Restore(topic) => (
                    json_text(&self.broker.tiering.restores.of_topic(&topic)),
                    Vec::new(),
                ),
                Inquiry::Uploads(topic) => {
                    let mut statuses = self.broker.tiering.statuses();
                    statuses
                        .retain(|status| topic.as_ref().is_none_or(|topic| *topic == status.topic));
                    (json_text(&statuses), Vec::new())
                }
                Inquiry::Backups(inquiry) => (self.backups.answer(inquiry).await, Vec::new()),
                Inquiry::Survey(question) => (
                    json_text(&self.broker.tiering.answer(*question).await),
                    Vec::new(),
                ),
                Inquiry::Balancer(BalancerInquiry::Load) => {
                    let load = LoadAnswer::from(Box::pin(self.balancer.own_report()).await);
                    (json_text(&Ok::<_, OperationError>(load)), Vec::new())
                }
                Inquiry::Writable(groups) => {
                    (json_text(&self.own_writable(groups).await), Vec::new())
                }
                Inquiry::EtcdUrl => (json_text(&tables.etcd_url), Vec::new()),
                Inquiry::RedisListener => {
                    let listener = tables.redis_address.as_ref().zip(Some(&tables.redis_table));
                    (json_text(&listener), Vec::new())
                }
                Inquiry::Replicas(groups) => {
                    (json_text(&self.own_replicas(groups).await), Vec::new())
                }
                Inquiry::Excerpts {
                    places,
                    records_max,
                    only_committed,
                } => {
                    let isolation = if only_committed {
                        Isolation::ReadCommitted
                    } else {
                        Isolation::ReadUncommitted
                    };
                    let (excerpts, batches) =
                        self.own_excerpts(&places, records_max, isolation).await;
                    (json_text(&excerpts), batches)
                }
                Inquiry::Scrub { group, assignment } => (
                    json_text(
                        &self
                            .copy_checks
                            .scrub_state(GroupId(group), assignment)
                            .await,
                    ),
                    Vec::new(),
                ),
                Inquiry::Serves { group, end } => (
                    json_text(&self.copy_checks.serves(GroupId(group), Offset(end)).await),
                    Vec::new(),
                ),
                Inquiry::Copy(group) => (
                    json_text(&self.recovery.own_copy_state(GroupId(group)).await),
                    Vec::new(),
                ),
                Inquiry::Recovery {
                    topic,
                    partition,
                    survivor,
                } => {
                    let objection = self
                        .recovery
                        .objection_to_recovery(&topic, PartitionIndex(partition), NodeId(survivor))
                        .await;
                    (json_text(&objection), Vec::new())
                }
            }
        })
    }

    /// Returns this broker's startup options, with secrets hidden.
    pub fn own_configs(&self) -> Vec<BrokerConfig> {
        let settings = &self.broker.settings;
        let configs = settings.documented().map(|(name, help, setting)| {
            let (value, source) = setting.unzip();
            BrokerConfig {
                name: name.to_owned(),
                value,
                source,
                documentation: help.to_owned(),
            }
        });

        configs.collect()
    }

    async fn own_writable(&self, groups: Vec<u64>) -> Vec<u64> {
        let groups: Vec<GroupId> = groups.into_iter().take(ROWS_MAX).map(GroupId).collect();
        let replies = self
            .shards
            .ask_each(&groups, |request, group| Event::Describe { request, group })
            .await;

        let mut writable = Vec::new();
        for (group, reply) in groups.iter().zip(replies) {
            let may_write = if let Ok(OutReply::Described { description, .. }) = &reply {
                !description.is_read_only
            } else {
                reply.is_err()
            };
            if may_write {
                writable.push(group.0);
            }
        }

        writable
    }

    async fn own_replicas(&self, groups: Vec<u64>) -> Vec<Option<ReplicaLogState>> {
        let groups: Vec<GroupId> = groups.into_iter().take(ROWS_MAX).map(GroupId).collect();
        let replies = self
            .shards
            .ask_each(&groups, |request, group| Event::Describe { request, group })
            .await;
        let told = groups.iter().zip(replies).map(|(group, reply)| {
            match (self.broker.view.failure(*group), reply) {
                (Some(closed), _) => Some(ReplicaLogState::Closed { closed }),
                (
                    None,
                    Ok(OutReply::Described {
                        description: it,
                        log_bytes,
                    }),
                ) => Some(ReplicaLogState::Open {
                    term: it.term.0,
                    last: it.last.index.0,
                    commit: it.commit.0,
                    durable: it.durable.0,
                    start: it.start_offset.0,
                    end: it.high_watermark.0,
                    stable: Some(it.last_stable_offset().0),
                    bytes: log_bytes,
                }),
                (None, _) => None,
            }
        });

        told.collect()
    }
}
