//! Handles commands to the controller, and runs its periodic tasks. A command is validated against the metadata
//! including uncommitted changes, proposed to Raft, and answered once it commits.

use super::brokers::{more_voters, replace_voter, retire_voter, target_voters};
use super::placement::Fitness;
use super::plan::plan;
use super::situation::{Plan, Quorum, Situation};
use super::{
    Controller, DownVoter, answer, at_round, balancer, default_replication, feature_levels,
    leader_balance, rebuilds, recovery, topic_changes, topic_defaults,
};
use crate::group::context::Context;
use crate::group::tail::{Tail, TailBody, TailEntry};
use crate::image::MetadataImage;
use crate::limits::{
    ADDING_REPLICA_WAIT_TIMEOUTS, PARKED_COMMANDS_MAX, PENDING_ENTRIES_MAX,
    PREFERRED_CHECKS_PER_WAIT, REPLICA_ADDITIONS_AT_ONCE,
};
use crate::old_formats::floor_record;
use crate::types::{
    ControllerCommand, ControllerError, ControllerReply, LimitUnit, Removal, RequestId,
};
use alloc::collections::BTreeSet;
use alloc::vec;
use alloc::vec::Vec;
use raftline_collections::CollectOrdered;
use raftline_proto::entry::EntryBody;
use raftline_proto::ids::{ClusterId, EntryId, Incarnation, Membership, NodeId};
use raftline_proto::limits::METADATA_RECORDS_MAX;
use raftline_proto::metadata::MetadataRecord;
use raftline_proto::payload::{PayloadError, encode_metadata};
use raftline_proto::time::Monotonic;
use raftline_proto::topic_change::ALL_TOPICS;
use raftline_raft::types::ProposeError;

impl Controller {
    /// Turns a command into metadata records and proposes them. Replies at once, or keeps the request waiting for the
    /// commit.
    pub fn handle_command<P>(
        &mut self,
        request: RequestId,
        command: &ControllerCommand,
        deadline: Monotonic,
        context: &mut Context<'_, '_, P>,
    ) {
        if let ControllerCommand::RecoverMetadata { lost } = command
            && !context.leads()
        {
            let refusal = self
                .recover_metadata(lost, context)
                .err()
                .unwrap_or(ControllerError::Busy);
            return context.effect(answer(request, Err(refusal)));
        }

        self.propose_first_records(context);
        self.prepare_removal(command, context);
        match self.plan(command, context) {
            // Only these two errors are returned at once. Others need confirmed leadership, because a deposed leader's
            // image is stale.
            Err(error @ (ControllerError::NotLeader { .. } | ControllerError::Busy)) => {
                context.effect(answer(request, Err(error)));
            }
            // A repeated deletion succeeds together with the first. Any other command is retried then.
            Err(ControllerError::ChangePending { topic, .. }) => {
                let outcome = if matches!(command, ControllerCommand::DeleteTopic { .. }) {
                    Ok(ControllerReply::Done)
                } else {
                    Err(ControllerError::Busy)
                };
                self.await_change(request, &topic, deadline, outcome, context.effects());
            }
            Err(error) => self.answer_once_confirmed(request, Err(error), deadline, context),
            Ok((_, reply)) if *command == ControllerCommand::SnapshotMetadata => {
                match self.snapshot(context) {
                    Some(entry) => self.parked.park(request, entry, deadline, reply),
                    None => context.effect(answer(request, Err(ControllerError::Busy))),
                }
            }
            Ok((records, reply)) => {
                let entry = match records.is_empty() {
                    true => last_metadata(context.tail()),
                    false => match self.propose_records(records, context) {
                        Ok(entry) => Some(entry),
                        Err(error) => {
                            context.effect(answer(request, Err(error)));
                            return;
                        }
                    },
                };

                if let Some(topic) = topic_changes::tracked_topic(command)
                    && let Some(image) = self.planned()
                    && image.topic_changes.pending(topic).is_some()
                {
                    return self.await_change(
                        request,
                        topic,
                        deadline,
                        Ok(reply),
                        context.effects(),
                    );
                }

                match entry {
                    Some(entry) => self.parked.park(request, entry, deadline, reply),
                    None => self.answer_once_confirmed(request, Ok(reply), deadline, context),
                }
            }
        }
    }

    /// Answers a command that changes no metadata, once a majority has confirmed that this replica is still the
    /// controller.
    fn answer_once_confirmed<P>(
        &mut self,
        request: RequestId,
        outcome: Result<ControllerReply, ControllerError>,
        deadline: Monotonic,
        context: &mut Context<'_, '_, P>,
    ) {
        match context.confirm() {
            Some(round) => self
                .unconfirmed
                .park(request, at_round(round), deadline, outcome),
            None => {
                let leader = context.leader();
                context.effect(answer(request, Err(ControllerError::NotLeader { leader })));
            }
        }
    }

    fn plan<P>(&self, command: &ControllerCommand, context: &Context<'_, '_, P>) -> Plan {
        let Some(image) = self.planned() else {
            return Err(ControllerError::NotLeader {
                leader: context.leader(),
            });
        };

        let waiting = self.parked.len() + self.unconfirmed.len();
        let is_full =
            waiting >= PARKED_COMMANDS_MAX || context.tail().pending().len() >= PENDING_ENTRIES_MAX;
        if is_full || self.lacks_first_records(context) {
            return Err(ControllerError::Busy);
        }

        let (mut records, reply) = plan(situation(image, context), command)?;
        if let Some(topic) = topic_changes::tracked_topic(command) {
            topic_changes::track(image, topic, &mut records);
        }

        // Reject records that cannot be encoded before proposing them: an unreadable entry would stop every replica.
        encode_metadata(&records).map_err(|error| {
            let unit = if matches!(error, PayloadError::TooLong { .. }) {
                LimitUnit::Bytes
            } else {
                LimitUnit::Items
            };
            let (what, asked, max) = if let PayloadError::TooLong { what, found, max } = error {
                (alloc::format!("length of the {what}"), found, max)
            } else if let PayloadError::Limit { what, found, max } = error {
                (alloc::format!("number of {what}"), found, max)
            } else {
                let what = "number of metadata changes in the request".into();
                (what, records.len() as u64, METADATA_RECORDS_MAX as u64)
            };

            ControllerError::LimitExceeded {
                what,
                unit,
                asked,
                max,
                advice: "Reduce it and try again",
            }
        })?;

        Ok((records, reply))
    }

    /// Performs an unsafe recovery of the metadata group: if the group has lost its majority, makes this replica its
    /// only voter.
    fn recover_metadata<P>(
        &self,
        lost: &[(NodeId, Incarnation)],
        context: &mut Context<'_, '_, P>,
    ) -> Result<(), ControllerError> {
        let own = context.node();
        let alive = context.peers().alive();
        let status = context.status().ok_or(ControllerError::Busy)?;
        let is_alone = status.is_majority(|node| node == own);

        // A power loss can keep the recovery's entry but lose the hard state that lets this replica vote again.
        if is_alone && !status.is_joining() {
            return Ok(());
        }

        if status.leader().is_some()
            || (!is_alone && status.is_majority(|node| alive.contains(&node)))
        {
            return Err(recovery::has_majority());
        }

        // The recovery commits the whole log.
        let image = self.with_pending(context.tail());
        recovery::check_lost(situation(&self.image, context), &image, lost)?;

        let term = recovery::next_epoch(status.term())?;
        let members =
            recovery::recovered_membership(situation(&image, context), own, status.members());
        context.recover(term, members);
        Ok(())
    }

    fn prepare_removal<P>(
        &mut self,
        command: &ControllerCommand,
        context: &mut Context<'_, '_, P>,
    ) {
        let ControllerCommand::RemoveBroker {
            node,
            incarnation,
            removal: Removal::Drained,
        } = *command
        else {
            return;
        };

        let Some(image) = self.planned() else { return };

        let records = retire_voter(situation(image, context), (node, incarnation));
        if !records.is_empty() {
            // The command fails as busy either way, and its sender retries.
            let _proposed = self.propose_records(records, context);
        }
    }

    /// Changes the metadata voters if there are too few or one has been down too long, provided that other brokers are
    /// available.
    pub fn maintain_voters<P>(&mut self, context: &mut Context<'_, '_, P>) {
        let Some(image) = &self.planned else { return };

        let situation = situation(image, context);
        let now = context.now().monotonic;
        let settings = &image.balancer.settings;
        let mut wait = context.config().timings.voter_replaced_after;
        if settings.is_automatic {
            wait = wait.map(|wait| wait.min(settings.replace_after));
        }

        let before = core::mem::take(&mut self.down_voters);
        if let Some(after) = wait {
            for node in target_voters(situation) {
                if !situation.alive.contains(node) {
                    let since = before.get(node).map_or(now, |voter| voter.since);
                    let due = Some(since + after).filter(|due| *due > now);
                    self.down_voters.insert(*node, DownVoter { since, due });
                }
            }
        }

        let overdue = self
            .down_voters
            .iter()
            .find(|(_, voter)| voter.due.is_none());
        if let Some(record) =
            more_voters(situation).or_else(|| replace_voter(situation, *overdue?.0))
        {
            // If the proposal fails as busy, it is retried at the end of the next turn.
            let _proposed = self.propose_records(vec![record], context);
        }
    }

    /// Adds replicas to the topics whose replication factor nobody chose, once the cluster has enough brokers.
    pub fn add_default_replicas<P>(&mut self, context: &mut Context<'_, '_, P>) {
        let configured = context.config().defaults.replication;

        for _ in 0..REPLICA_ADDITIONS_AT_ONCE {
            let Some(image) = &self.planned else { return };
            if !self.may_lack_replicas || self.replicas_checked == image.applied {
                return;
            }

            let situation = situation(image, context);
            let Some(records) = default_replication::next_addition(situation, configured) else {
                self.may_lack_replicas = default_replication::is_unfinished(situation, configured);
                self.replicas_checked = image.applied;
                return;
            };

            // If the proposal fails as busy, it is retried at the end of the next turn.
            if self.propose_records(records, context).is_err() {
                return;
            }
        }
    }

    /// Stores the brokers' options and the progress of topic changes, and answers the commands that wait for it.
    pub fn follow_topic_changes<P>(&mut self, context: &mut Context<'_, '_, P>) {
        // If a proposal fails as busy, it is retried at the end of the next turn.
        let own_options = context.config().topic_options;
        if let Some(image) = self.planned()
            && let Some(record) =
                topic_defaults::follow_options(situation(image, context), own_options)
        {
            let mut records = vec![record];
            topic_changes::track(image, ALL_TOPICS, &mut records);
            let _proposed = self.propose_records(records, context);
        }

        if let Some(image) = self.planned() {
            let records = topic_changes::advance(situation(image, context), self.image.applied);
            if !records.is_empty() {
                let _proposed = self.propose_records(records, context);
            }
        }

        let conditions = context.peers().conditions();
        self.answer_waiting(context.now().monotonic, conditions, context.effects());
    }

    /// Periodically drops brokers that are down from the reassignments that are adding them, if they keep a lost or
    /// corrupt replica from being rebuilt. A broker must have been down at two consecutive checks.
    pub fn unblock_rebuilds<P>(&mut self, context: &mut Context<'_, '_, P>) {
        let Some(image) = &self.planned else { return };

        let now = context.now().monotonic;
        let alive = context.peers().alive();
        let mut long_down = match self.rebuild_check.take_if(|(due, _)| *due <= now) {
            Some((_, down)) => down,
            None if self.rebuild_check.is_some() => return,
            None => BTreeSet::new(),
        };

        let down: BTreeSet<NodeId> = image
            .brokers
            .keys()
            .copied()
            .filter(|node| !alive.contains(node))
            .collect_set();
        long_down.retain(|node| down.contains(node));

        let records = if long_down.is_empty() {
            Vec::new()
        } else {
            rebuilds::remove_blocking_replicas(image, &long_down)
        };
        let next_look = now + context.config().timings.election_max * ADDING_REPLICA_WAIT_TIMEOUTS;

        self.rebuild_check =
            if !records.is_empty() && self.propose_records(records, context).is_ok() {
                // One entry holds a limited number of changes, so check again at once.
                Some((now, long_down))
            } else {
                (!down.is_empty()).then_some((next_look, down))
            };
    }

    /// Spreads preferred leaders evenly over the brokers, a few partitions at a time. The balancing starts a while
    /// after the metadata changes.
    pub fn balance_leaders<P>(&mut self, context: &mut Context<'_, '_, P>) {
        let (Some(image), Some(after)) = (&self.planned, context.config().timings.preferred_after)
        else {
            return;
        };

        let now = context.now().monotonic;
        if core::mem::replace(&mut self.balanced, image.applied) != image.applied {
            self.balance_due.get_or_insert(now + after);
        }

        if self.balance_due.take_if(|due| *due <= now).is_none() {
            return;
        }

        let situation = situation(image, context);
        let brokers = image.brokers.keys().copied();
        let (healthy, unhealthy): (BTreeSet<NodeId>, BTreeSet<NodeId>) = brokers
            .filter(|node| situation.fitness(*node) != Fitness::Cordoned)
            .partition(|node| situation.fitness(*node) == Fitness::Healthy);

        let leader_balance::Improvement {
            records,
            is_blocked,
        } = leader_balance::improve(
            image,
            |node| healthy.contains(&node),
            |node| unhealthy.contains(&node),
        );
        if !records.is_empty() {
            self.balance_due = Some(now + after / PREFERRED_CHECKS_PER_WAIT);
            // If the proposal fails as busy, it is retried at the next check.
            let _proposed = self.propose_records(records, context);
        } else if is_blocked {
            // An unhealthy broker should gain partitions once it recovers.
            self.balance_due = Some(now + after);
        }
    }

    /// Proposes the records that a new controller must write before any others: the feature level of old data, the
    /// removal of lost brokers after an unsafe recovery, and the id of a new cluster.
    pub fn propose_first_records<P>(&mut self, context: &mut Context<'_, '_, P>) {
        let mut records = Vec::from_iter(self.planned().and_then(floor_record));
        if let Some((image, members)) = self.unrecorded_recovery(context) {
            records.extend(recovery::completion_records(image, members));
        }
        if !records.is_empty() {
            // If the proposal fails as busy, it is retried at the end of the next turn.
            let _proposed = self.append(records, context);
        }

        if self.planned().is_some_and(|image| image.cluster.is_none()) {
            let config = context.config();
            let id = ClusterId(config.cluster_id_seed);
            let name = config.cluster_name.clone();
            let feature_level = feature_levels::initial_level(
                context.peers().alive(),
                context.peers().conditions(),
            );
            let record = MetadataRecord::Cluster {
                id,
                name,
                feature_level,
            };

            let mut records = vec![record];
            if config.balances_new_cluster {
                records.push(balancer::initial_record());
            }

            // If the proposal fails as busy, the next command retries it.
            let _proposed = self.propose_records(records, context);
        }
    }

    fn lacks_first_records<P>(&self, context: &Context<'_, '_, P>) -> bool {
        self.planned().and_then(floor_record).is_some()
            || self.unrecorded_recovery(context).is_some()
    }

    fn unrecorded_recovery<'a, P>(
        &'a self,
        context: &'a Context<'_, '_, P>,
    ) -> Option<(&'a MetadataImage, &'a Membership)> {
        let image = self.planned()?;
        let members = context.status()?.members();
        recovery::is_under_way(image, members).then_some((image, members))
    }

    /// Proposes `records` as one entry. Fails until [`Self::propose_first_records`] has succeeded. If the brokers of a
    /// lost majority returned, they could mistake an entry from before the recovery's records for one of their own log.
    fn propose_records<P>(
        &mut self,
        records: Vec<MetadataRecord>,
        context: &mut Context<'_, '_, P>,
    ) -> Result<EntryId, ControllerError> {
        if self.lacks_first_records(context) {
            return Err(ControllerError::Busy);
        }

        self.append(records, context)
    }

    fn append<P>(
        &mut self,
        records: Vec<MetadataRecord>,
        context: &mut Context<'_, '_, P>,
    ) -> Result<EntryId, ControllerError> {
        let proposed = context.propose(EntryBody::Metadata(records.clone()), None);
        let entry = proposed.map_err(|error| match error {
            ProposeError::NotLeader { leader } => ControllerError::NotLeader { leader },
            ProposeError::Transferring { to: _ }
            | ProposeError::Busy
            | ProposeError::ChangeUnderWay => ControllerError::Busy,
        })?;
        self.proposed(entry, &records);
        Ok(entry)
    }
}

/// Collects the cluster state that is needed to turn a command into metadata records.
fn situation<'a, P>(image: &'a MetadataImage, context: &'a Context<'_, '_, P>) -> Situation<'a> {
    let config = context.config();
    Situation {
        image,
        alive: context.peers().alive(),
        conditions: context.peers().conditions(),
        defaults: config.topic_defaults(image.brokers_expected(&config.peers)),
        quorum: Quorum {
            term: context.term(),
            founders: &config.peers,
            settled: context.status().and_then(|status| status.settled_members()),
        },
    }
}

/// Returns the last uncommitted metadata entry. A command that changes nothing waits for this entry to commit, because
/// the command's outcome may depend on an earlier change that could still be lost.
fn last_metadata(tail: &Tail) -> Option<EntryId> {
    let metadata = |entry: &&TailEntry| matches!(entry.body, TailBody::Metadata(_));
    tail.pending().rev().find(metadata).map(|entry| entry.id)
}
