//! The task that keeps a consumer in its group. It has only one heartbeat or offset commit in flight at a time, because
//! a heartbeat can change the member epoch that a commit carries.

use super::Positions;
use crate::admin::{Admin, TransactionOwner, by_topic, flatten_partitions};
use crate::clock;
use crate::config::{Assignor, GroupConsumerConfig};
use crate::error::{AdminError, CommitError, ErrorCode, Refusal};
use crate::hooks::{ConsumerInterceptor, Hook};
use crate::limits::{GROUP_REQUEST_TIMEOUT, HOLD_PAUSE, LEAVE_TIMEOUT};
use crate::record::TopicPartition;
use crate::wire::Convert;
use raftline_proto::api;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

/// For each partition, the id of its Raft group when the offset to commit was read, if known. The id changes if the
/// topic is recreated.
type RaftGroups = BTreeMap<TopicPartition, u64>;

/// An update from the heartbeat task to the group consumer. The `round` field numbers the updates, starting at 1.
#[derive(Clone, Debug)]
pub(super) enum MembershipUpdate {
    /// No update has arrived yet.
    Nothing,
    /// The member's new assignment. The consumer must release all other partitions.
    Assigned {
        round: u64,
        partitions: Arc<BTreeSet<TopicPartition>>,
    },
    /// The member was removed from the group. The consumer must drop all partitions without committing.
    Lost { round: u64 },
    /// The member could not join the group within the join timeout. The heartbeat task keeps trying.
    NotJoined {
        round: u64,
        waited: Duration,
        last_failure: String,
    },
    /// The group rejected the member. No update follows this one.
    Refused(Refusal),
}

/// A command from the group consumer to its heartbeat task.
#[derive(Debug)]
pub(super) enum MemberCommand {
    /// Reports the partitions that the consumer owns after applying the update numbered `round`.
    ReportOwned {
        round: u64,
        partitions: BTreeSet<TopicPartition>,
    },
    /// Replaces the topics that the member subscribes to by name.
    Subscribe(BTreeSet<String>),
    /// Commits these offsets, within a transaction if one is given.
    Commit {
        offsets: Positions,
        raft_groups: RaftGroups,
        transaction: Option<TransactionOwner>,
        done: oneshot::Sender<Result<(), CommitError>>,
    },
}

/// The member's state in the join protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MemberState {
    /// The next heartbeat joins the group.
    Joining,
    /// A current member of the group.
    Joined { epoch: i32 },
    /// The member was removed from the group. It rejoins once the consumer has applied the update numbered `round`, and
    /// has thereby dropped its partitions.
    Lost { round: u64 },
    /// Permanently rejected by the group.
    Refused,
}

/// The state of the membership task.
pub(super) struct Membership {
    admin: Admin,
    group: String,
    member_id: String,
    topics: Vec<String>,
    pattern: Option<String>,
    instance_id: Option<String>,
    interceptors: Vec<Hook<dyn ConsumerInterceptor>>,
    assignor: &'static str,
    client_id: String,
    rebalance_timeout_ms: u32,
    interval: Duration,
    session_timeout: Option<Duration>,
    /// When the last successful heartbeat was sent.
    last_heartbeat: Instant,
    /// How long joining the group may keep failing before the consumer gets an error. With `None`, no such error is
    /// reported.
    join_timeout: Option<Duration>,
    /// When joining began, or when the consumer was last told that joining is failing.
    joining_since: Instant,
    state: MemberState,
    round: u64,
    /// The last assignment passed to the consumer.
    assigned: Option<Arc<BTreeSet<TopicPartition>>>,
    /// The partitions that heartbeats report as owned: those that the consumer last reported, plus any assigned since,
    /// which it may already be reading. Omitting the newly assigned ones would allow this race:
    /// 1. This member is assigned partition 0, and the consumer looks up the committed offset.
    /// 2. The next heartbeat reports no owned partitions, so partition 0 can move to another member at once.
    /// 3. The consumer starts reading, and two members own the partition.
    owned: BTreeSet<TopicPartition>,
    updates: watch::Sender<MembershipUpdate>,
    commands: mpsc::Receiver<MemberCommand>,
}

impl Membership {
    pub(super) fn new(
        admin: Admin,
        group: &str,
        topics: BTreeSet<String>,
        config: &GroupConsumerConfig,
        told: watch::Sender<MembershipUpdate>,
        commands: mpsc::Receiver<MemberCommand>,
    ) -> Self {
        let rebalance_timeout_ms =
            u32::try_from(config.rebalance_timeout.as_millis()).unwrap_or(u32::MAX);
        Self {
            admin,
            group: group.to_owned(),
            member_id: format!("{}-{:032x}", config.client_id, rand::random::<u128>()),
            topics: topics.into_iter().collect(),
            pattern: config.pattern.clone(),
            instance_id: config.instance_id.clone(),
            interceptors: config.consumer.interceptors.clone(),
            assignor: match config.assignor {
                Assignor::Uniform => "uniform",
                Assignor::Range => "range",
            },
            client_id: config.client_id.clone(),
            rebalance_timeout_ms: rebalance_timeout_ms.max(1),
            interval: config.heartbeat_interval_max,
            session_timeout: None,
            last_heartbeat: clock::monotonic(),
            join_timeout: config.join_timeout,
            joining_since: clock::monotonic(),
            state: MemberState::Joining,
            round: 0,
            assigned: None,
            owned: BTreeSet::new(),
            updates: told,
            commands,
        }
    }

    /// Runs until the handle is closed or dropped, and then leaves the group.
    pub(super) async fn run(mut self) {
        let mut next_beat = clock::monotonic();
        let mut news = Box::pin(self.wait_for_change());
        loop {
            let beats = matches!(
                self.state,
                MemberState::Joining | MemberState::Joined { .. }
            );

            tokio::select! {
                command = self.commands.recv() => match command {
                    Some(MemberCommand::ReportOwned { round, partitions }) => {
                        if self.record_owned(round, partitions) {
                            next_beat = clock::monotonic();
                        }
                    }
                    Some(MemberCommand::Subscribe(topics)) => {
                        self.topics = topics.into_iter().collect();
                        next_beat = clock::monotonic();
                    }
                    Some(MemberCommand::Commit { offsets, raft_groups, transaction, done }) => {
                        let committed = self.commit(&offsets, &raft_groups, transaction.as_ref()).await;
                        // A transaction's offsets are not committed yet, and it reports its own errors.
                        if transaction.is_none() {
                            self.report(&offsets, &committed);
                        }
                        // The handle may have stopped waiting for the result.
                        let _ = done.send(committed);
                    }
                    None => return self.leave().await,
                },
                _ = tokio::time::timeout_at(next_beat, &mut news), if beats => {
                    let interval = self.heartbeat().await;
                    next_beat = clock::monotonic() + interval;
                    news.set(self.wait_for_change());
                }
            }
        }
    }

    /// Returns a future that resolves when the group coordinator has a change for this member. The long poll behind it
    /// does not change the member's epoch, so offsets can be committed while it is pending.
    fn wait_for_change(&self) -> impl Future<Output = ()> + use<> {
        let admin = self.admin.clone();
        let state = self.state;
        let group = self.group.clone();
        let member_id = self.member_id.clone();

        async move {
            let MemberState::Joined {
                epoch: member_epoch,
            } = state
            else {
                return std::future::pending().await;
            };

            tokio::time::sleep(HOLD_PAUSE).await;
            admin
                .hold_heartbeat(&api::HoldHeartbeatRequest {
                    group,
                    member_id,
                    member_epoch,
                })
                .await;
        }
    }

    fn report(&self, offsets: &Positions, committed: &Result<(), CommitError>) {
        crate::meters::committed(&self.group, committed);
        match committed {
            Ok(()) => self
                .interceptors
                .iter()
                .for_each(|hook| hook.0.on_commit(offsets)),
            Err(error) => tracing::warn!(
                group = self.group,
                error = %error.brief(),
                "an offset commit was not confirmed. Records may be read again unless a later commit \
                 succeeds."
            ),
        }
    }

    /// Stores the partitions that the consumer reports as owned. Returns true if a heartbeat should be sent
    /// immediately.
    fn record_owned(&mut self, round: u64, partitions: BTreeSet<TopicPartition>) -> bool {
        match self.state {
            MemberState::Lost { round: lost } if lost == round => {
                self.owned = partitions;
                self.state = MemberState::Joining;
                self.joining_since = clock::monotonic();
                true
            }
            // The report predates the member's removal.
            MemberState::Lost { .. } | MemberState::Joining | MemberState::Refused => false,
            MemberState::Joined { .. } => {
                let mut owned = partitions;
                if round != self.round {
                    owned.extend(
                        self.assigned
                            .iter()
                            .flat_map(|assigned| assigned.iter().cloned()),
                    );
                }

                let changed = self.owned != owned;
                self.owned = owned;
                changed
            }
        }
    }

    /// Sends one heartbeat, and returns the delay until the next.
    async fn heartbeat(&mut self) -> Duration {
        let epoch = match self.state {
            MemberState::Joined { epoch } => epoch,
            MemberState::Joining | MemberState::Lost { .. } | MemberState::Refused => JOIN_EPOCH,
        };
        let sent = clock::monotonic();

        match self
            .admin
            .heartbeat(self.heartbeat_timeout(), &self.request(epoch))
            .await
        {
            Ok(reply) => {
                self.last_heartbeat = sent;
                self.handle_response(&reply);
                self.interval.min(Duration::from_millis(u64::from(
                    reply.heartbeat_interval_ms.max(1),
                )))
            }
            // A member that briefly loses its permission stays in the group until its session times out.
            Err(AdminError::Refused(refusal))
                if refusal.code != ErrorCode::NotAuthorized
                    || !matches!(self.state, MemberState::Joined { .. }) =>
            {
                self.handle_refusal(refusal);
                Duration::ZERO
            }
            Err(error) => {
                tracing::warn!(
                    group = self.group,
                    %error,
                    "the group heartbeat failed. The consumer retries by itself, but loses its partitions \
                     if its session times out."
                );

                let silent = clock::monotonic().duration_since(self.last_heartbeat);
                let over = self
                    .session_timeout
                    .is_some_and(|timeout| silent >= timeout);
                if over && matches!(self.state, MemberState::Joined { .. }) {
                    // The session has expired, so the partitions are reassigned.
                    self.mark_lost();
                }

                // A rejection returns immediately and needs a delay. Other failures have already waited.
                let is_refused = matches!(error, AdminError::Refused(_));
                self.report_join_timeout(error);

                if is_refused {
                    self.interval
                } else {
                    Duration::ZERO
                }
            }
        }
    }

    /// Returns how long one heartbeat may be retried.
    fn heartbeat_timeout(&self) -> Duration {
        match (self.state, self.join_timeout) {
            (MemberState::Joining, Some(limit)) => {
                limit.saturating_sub(self.joining_since.elapsed())
            }
            _ => GROUP_REQUEST_TIMEOUT,
        }
    }

    /// Reports the error to the consumer if joining has failed for longer than the join timeout.
    fn report_join_timeout(&mut self, error: AdminError) {
        let Some(waited) = self
            .join_timeout
            .filter(|limit| self.joining_since.elapsed() >= *limit)
        else {
            return;
        };

        if self.state != MemberState::Joining {
            return;
        }

        let last_failure = match error {
            AdminError::TimedOut { last_failure, .. } => last_failure,
            other => other.to_string(),
        };
        self.joining_since = clock::monotonic();
        self.round += 1;

        self.updates.send_replace(MembershipUpdate::NotJoined {
            round: self.round,
            waited,
            last_failure,
        });
    }

    fn request(&self, member_epoch: i32) -> api::ConsumerGroupHeartbeatRequest {
        api::ConsumerGroupHeartbeatRequest {
            group: self.group.clone(),
            member_id: self.member_id.clone(),
            member_epoch,
            subscribed_topics: self.topics.clone(),
            owned: by_topic(&self.owned),
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            assignor: self.assignor.to_owned(),
            client_id: self.client_id.clone(),
            instance_id: self.instance_id.clone(),
            subscribed_regex: self.pattern.clone(),
        }
    }

    fn handle_response(&mut self, reply: &api::ConsumerGroupHeartbeatReply) {
        self.session_timeout = Some(Duration::from_millis(u64::from(reply.session_timeout_ms)));
        self.state = MemberState::Joined {
            epoch: reply.member_epoch,
        };

        let partitions: BTreeSet<TopicPartition> =
            flatten_partitions(&reply.assignment.clone().convert()).collect();
        if self.assigned.as_deref() != Some(&partitions) {
            self.owned.extend(partitions.iter().cloned());
            let partitions = Arc::new(partitions);
            self.assigned = Some(partitions.clone());
            self.round += 1;
            self.updates.send_replace(MembershipUpdate::Assigned {
                round: self.round,
                partitions,
            });
        }
    }

    fn handle_refusal(&mut self, refusal: Refusal) {
        match refusal.code {
            ErrorCode::UnknownMember
            | ErrorCode::FencedMemberEpoch
            | ErrorCode::StaleMemberEpoch => {
                // The broker's message tells a client what to do, and this consumer does that by itself.
                let reason = match refusal.code {
                    ErrorCode::UnknownMember => "the group does not know this member",
                    ErrorCode::FencedMemberEpoch => "the group has fenced this member",
                    _ => "this member's epoch is outdated",
                };
                tracing::info!(
                    group = self.group,
                    reason,
                    "this consumer was removed from its group, usually after a session or rebalance \
                     timeout. It rejoins by itself when the application calls `next`."
                );

                self.mark_lost();
            }
            _ => {
                self.state = MemberState::Refused;
                self.updates
                    .send_replace(MembershipUpdate::Refused(refusal));
            }
        }
    }

    fn mark_lost(&mut self) {
        self.round += 1;
        self.assigned = None;
        self.state = MemberState::Lost { round: self.round };
        self.updates
            .send_replace(MembershipUpdate::Lost { round: self.round });
    }

    async fn commit(
        &mut self,
        offsets: &Positions,
        raft_groups: &RaftGroups,
        transaction: Option<&TransactionOwner>,
    ) -> Result<(), CommitError> {
        let not_a_member = || CommitError::NotAMember {
            group: self.group.clone(),
        };
        let MemberState::Joined { epoch } = self.state else {
            return Err(not_a_member());
        };

        let Err(error) = self
            .try_commit(epoch, offsets, raft_groups, transaction)
            .await
        else {
            return Ok(());
        };

        match error.code() {
            Some(ErrorCode::StaleMemberEpoch) => {
                // The response with the new epoch was lost. Another heartbeat returns it again.
                self.heartbeat().await;
                let MemberState::Joined { epoch } = self.state else {
                    return Err(CommitError::NotAMember {
                        group: self.group.clone(),
                    });
                };

                Ok(self
                    .try_commit(epoch, offsets, raft_groups, transaction)
                    .await?)
            }
            Some(ErrorCode::UnknownMember | ErrorCode::FencedMemberEpoch) => {
                let error = not_a_member();
                self.mark_lost();
                Err(error)
            }
            _ => Err(error.into()),
        }
    }

    async fn try_commit(
        &self,
        epoch: i32,
        offsets: &Positions,
        raft_groups: &RaftGroups,
        transaction: Option<&TransactionOwner>,
    ) -> Result<(), AdminError> {
        let member = Some((self.member_id.as_str(), epoch));
        self.admin
            .commit_as(
                GROUP_REQUEST_TIMEOUT,
                &self.group,
                member,
                transaction,
                offsets,
                raft_groups,
            )
            .await
    }

    async fn leave(self) {
        // Leave in the `Joining` state too, since a join whose response was lost may have succeeded.
        if matches!(
            self.state,
            MemberState::Joined { .. } | MemberState::Joining
        ) {
            let epoch = if self.instance_id.is_some() {
                STATIC_LEAVE_EPOCH
            } else {
                LEAVE_EPOCH
            };
            let left = self
                .admin
                .heartbeat(LEAVE_TIMEOUT, &self.request(epoch))
                .await;

            if let Err(error) = left {
                tracing::debug!(
                    group = self.group,
                    %error,
                    "the final heartbeat, which leaves the group, failed. No action is needed: the group \
                     removes this consumer when its session times out."
                );
            }
        }
    }
}

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
const STATIC_LEAVE_EPOCH: i32 = -2;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Cluster;
    use crate::config::ClientConfig;
    use raftline_proto::ids::PartitionIndex;

    fn partitions(numbers: &[u32]) -> BTreeSet<TopicPartition> {
        numbers
            .iter()
            .map(|number| TopicPartition::new("t", PartitionIndex(*number)))
            .collect()
    }

    /// Creates a group member to which the test feeds heartbeat responses. It needs a Tokio runtime to construct its
    /// connections, but never opens them.
    fn member() -> (Membership, watch::Receiver<MembershipUpdate>) {
        let cluster = Cluster::new(vec!["127.0.0.1:1".to_owned()], ClientConfig::default());
        let admin = Admin::new(Arc::new(cluster.expect("an address")));
        let (sender, told) = watch::channel(MembershipUpdate::Nothing);
        let (_, commands) = mpsc::channel(1);
        let config = GroupConsumerConfig::default();

        (
            Membership::new(
                admin,
                "g",
                BTreeSet::from(["t".to_owned()]),
                &config,
                sender,
                commands,
            ),
            told,
        )
    }

    fn assign(member: &mut Membership, member_epoch: i32, numbers: &[u32]) {
        let assignment = by_topic(&partitions(numbers));
        member.handle_response(&api::ConsumerGroupHeartbeatReply {
            member_epoch,
            assignment,
            ..api::ConsumerGroupHeartbeatReply::default()
        });
    }

    #[tokio::test]
    async fn assigned_partitions_count_as_owned_until_the_handle_releases_them() {
        let (mut member, told) = member();
        assert_eq!(member.request(JOIN_EPOCH).owned, []);
        assign(&mut member, 1, &[0, 1]);
        assert!(
            matches!(&*told.borrow(), MembershipUpdate::Assigned { round: 1, partitions: of } if **of == partitions(&[0, 1]))
        );
        assert_eq!(
            member.owned,
            partitions(&[0, 1]),
            "the handle may have begun to read"
        );
        assert!(
            !member.record_owned(1, partitions(&[0, 1])),
            "the owned set is unchanged"
        );

        assign(&mut member, 1, &[0, 1]);
        assert_eq!(member.round, 1, "an unchanged assignment starts no round");

        // Partition 1 is revoked, and partition 2 is assigned before the handle has released 1.
        assign(&mut member, 1, &[0]);
        assign(&mut member, 2, &[0, 2]);
        assert_eq!(member.owned, partitions(&[0, 1, 2]));
        assert!(member.record_owned(2, partitions(&[0])), "1 is free");
        assert_eq!(member.owned, partitions(&[0, 2]), "2 may be read by now");
        assert!(!member.record_owned(3, partitions(&[0, 2])));
    }

    #[tokio::test]
    async fn removed_member_drops_its_partitions_before_rejoining() {
        let (mut member, told) = member();
        assign(&mut member, 1, &[0]);
        member.record_owned(1, partitions(&[0]));

        let fenced = Refusal {
            code: ErrorCode::FencedMemberEpoch,
            message: "fenced".to_owned(),
        };
        member.handle_refusal(fenced);
        assert!(matches!(
            *told.borrow(),
            MembershipUpdate::Lost { round: 2 }
        ));
        assert!(
            !member.record_owned(1, partitions(&[0])),
            "the report predates the removal"
        );
        assert_eq!(member.state, MemberState::Lost { round: 2 });
        assert!(member.record_owned(2, BTreeSet::new()));
        assert_eq!(
            (member.state, member.request(JOIN_EPOCH).owned),
            (MemberState::Joining, vec![])
        );

        // After rejoining, an unchanged assignment is sent to the handle again.
        assign(&mut member, 3, &[0]);
        assert!(matches!(
            *told.borrow(),
            MembershipUpdate::Assigned { round: 3, .. }
        ));

        let full = Refusal {
            code: ErrorCode::LimitExceeded,
            message: "full".to_owned(),
        };
        member.handle_refusal(full);
        assert!(
            matches!(&*told.borrow(), MembershipUpdate::Refused(refusal) if refusal.message == "full")
        );
    }
}
