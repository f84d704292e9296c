//! `raftline partition recover` and `raftline cluster recover`. They restart a partition or the metadata from one
//! replica after a majority is permanently lost, which can lose data (docs/decisions/0026).

use super::restore::TRANSACTIONS_NOTE;
use crate::support::failure::{Code, OrCode as _, fail, failure, require};
use crate::support::global_options::GlobalOptions;
use crate::support::output;
use crate::support::snapshot::{self, ClusterSnapshot, ensure_formed, take_snapshot};
use anyhow::Context as _;
use clap::Args;
use raftline_client::ErrorCode;
use raftline_client::descriptions::{
    BrokerInfo, PartitionInfo, PartitionRecovery, ReplicaStatus, TopicInfo,
};
use raftline_collections::Order;
use raftline_proto::ids::NodeId;
use raftline_shard::controller::internal_topics::TRANSACTIONS;
use serde_json::{Value, json};
use std::io::{self, Write as _};
use std::time::Duration;
use tokio::time::Instant;

/// The options that both recovery commands share.
#[derive(Clone, Copy, Debug, Args)]
pub struct RecoverArgs {
    /// Broker whose copy to keep [default: the most complete copy].
    #[arg(long, value_name = "NODE")]
    to: Option<u32>,
    /// Show what may be lost, without changing anything.
    #[arg(long)]
    dry_run: bool,
}

/// The reachable replicas from which one Raft group could be recovered, sorted so that the most complete log is last. A
/// replica qualifies if it is online, or if it is offline only because it lost its stored term and vote.
struct Survivors<'s>(Vec<(u32, &'s ReplicaStatus)>);

impl<'s> Survivors<'s> {
    fn of(sight: &'s ClusterSnapshot, group: u64) -> Self {
        let of_node = |node: &u32| Some((*node, snapshot::replica(sight, *node, group)?));
        let is_open = |(_, replica): &(u32, &ReplicaStatus)| {
            replica.role == "voteless" || replica.failure.is_empty() && !replica.voters.is_empty()
        };
        let mut open: Vec<_> = sight
            .nodes
            .keys()
            .filter_map(of_node)
            .filter(is_open)
            .collect();

        open.order_by_key(|(_, replica)| (replica.last_term, replica.last_index));
        Self(open)
    }

    /// Returns true if any surviving replica knows a leader, in which case no recovery is needed. The number of
    /// survivors is not used for this decision, because some of them may not be allowed to vote.
    fn has_leader(&self) -> bool {
        self.0
            .iter()
            .any(|(_, replica)| replica.leader_node.is_some())
    }

    /// Chooses the replica to recover from: the one on broker `to`, or by default the most complete one. Fails if `to`
    /// has a less complete log than another survivor, since that would lose more data than necessary.
    fn choose(&self, to: Option<u32>, what: &str) -> anyhow::Result<(u32, &'s ReplicaStatus)> {
        let (most, best) = *self.0.last().with_context(|| {
            format!(
                "no usable copy of {what} is reachable. Start a broker that has a copy. If all copies are \
                 damaged, `raftline cluster restore` can salvage their intact data into a new cluster"
            )
        }).or_code(Code::BrokerDown)?;
        let node = to.unwrap_or(most);
        let is_as_good = |replica: &ReplicaStatus| {
            (replica.last_term, replica.last_index) == (best.last_term, best.last_index)
        };

        let chosen = self
            .0
            .iter()
            .find(|(on, replica)| *on == node && is_as_good(replica));

        chosen.copied().with_context(|| {
            format!(
                "--to {node} is not allowed, because broker {most} has the most complete copy of {what}. Use \
                 --to {most}"
            )
        }).or_code(Code::InvalidArgument)
    }
}

/// The selection of partitions to recover, and the recovery options.
#[derive(Clone, Copy, Debug, Default)]
struct Scope {
    /// Restricts the recovery to this Raft group.
    only: Option<u64>,
    to: Option<u32>,
    /// Whether to recreate the partitions that have no surviving copy, without any records.
    may_be_empty: bool,
}

/// The recovery request for one partition, and the description shown to the operator.
#[derive(Clone, Debug)]
struct PlannedRecovery {
    request: PartitionRecovery,
    line: String,
}

impl PlannedRecovery {
    /// Returns true if this planned recovery would lose the same data as `other`, so that the operator need not confirm
    /// again. Raft terms are not compared, because failed elections keep raising them.
    fn has_same_loss(&self, other: &Self) -> bool {
        self.line == other.line && self.request.change == other.request.change
    }
}

/// The data that a recovery may lose in one partition.
struct Loss<'s> {
    topic: &'s str,
    partition: &'s PartitionInfo,
    survivor: anyhow::Result<(u32, &'s ReplicaStatus)>,
    /// The reachable brokers whose replica is offline after a storage error, and so cannot be used for the recovery.
    closed: Vec<u32>,
    /// Whether any replica exists from which the partition can be recovered.
    has_copy: bool,
    /// The broker on which the partition is recreated without any records, if no usable replica survives.
    recreate_on: Option<u32>,
    /// Whether `--empty` was given.
    may_be_empty: bool,
}

impl<'s> Loss<'s> {
    /// Determines, for each selected partition that has no leader, what a recovery may lose.
    fn all(
        sight: &'s ClusterSnapshot,
        Scope {
            only,
            to,
            may_be_empty,
        }: Scope,
    ) -> Vec<Self> {
        let mut losses = Vec::new();
        for topic in &sight.metadata.topics {
            for partition in topic
                .partitions
                .iter()
                .filter(|partition| only.is_none_or(|group| group == partition.group))
            {
                let mut survivors = Survivors::of(sight, partition.group);
                survivors
                    .0
                    .retain(|(node, _)| !partition.witnesses.contains(node));

                if !survivors.has_leader() {
                    let is_closed = |node: &u32| {
                        let replica = snapshot::replica(sight, *node, partition.group);
                        replica.is_some_and(|it| {
                            it.role == "opening" || !it.failure.is_empty() && it.role != "voteless"
                        })
                    };
                    let closed = partition
                        .replicas
                        .iter()
                        .copied()
                        .filter(is_closed)
                        .collect();

                    let has_copy = !survivors.0.is_empty();
                    losses.push(Self {
                        recreate_on: pick_empty_broker(sight, topic, partition, to)
                            .filter(|_| may_be_empty && !has_copy),
                        has_copy,
                        may_be_empty,
                        topic: &topic.name,
                        partition,
                        survivor: survivors.choose(to, "the partition"),
                        closed,
                    });
                }
            }
        }

        losses
    }

    fn line(&self) -> String {
        let place = format!("{}/{}", self.topic, self.partition.partition);
        let closed = match self.closed.as_slice() {
            [] => String::new(),
            nodes => format!(
                ". THE OFFLINE COPY ON {} MAY HOLD MORE RECORDS, and a recovery deletes it. Try to bring it \
                 online first: see `raftline cluster health`",
                output::brokers(nodes).to_uppercase()
            ),
        };

        match &self.survivor {
            Ok((
                node,
                ReplicaStatus {
                    start_offset,
                    end_offset,
                    ..
                },
            )) => format!(
                "{place}: the copy on broker {node} will be kept (offsets {start_offset} up to {end_offset}). \
                 From offset {} on, this copy may lack acknowledged records. Any that it lacks will be \
                 lost{closed}\n",
                self.unsure_from().unwrap_or_default()
            ),
            Err(why) => match self.recreate_on {
                Some(node) => format!(
                    "{place}: ALL its records will be lost, even any that its unreachable or unusable \
                     replicas (on {}) still hold. The partition will restart empty on broker {node}{closed}\n",
                    output::brokers(&self.partition.replicas)
                ),
                None if self.has_copy => format!("{place}: {why}{closed}\n"),
                None if self.may_be_empty => {
                    format!(
                        "{place} has no usable copy, and no broker is available to recreate it{closed}\n"
                    )
                }
                None => {
                    format!("{place} cannot be recovered with its records, because {why}{closed}\n")
                }
            },
        }
    }

    /// Returns the offset from which records may be lost: the surviving replica's high watermark. From there on, the
    /// lost replicas may have committed records that the survivor lacks.
    fn unsure_from(&self) -> Option<u64> {
        self.survivor
            .as_ref()
            .ok()
            .map(|(_, replica)| replica.high_watermark)
    }

    fn json(&self) -> Value {
        let (node, end) = self
            .survivor
            .as_ref()
            .ok()
            .map(|(node, replica)| (node, replica.end_offset))
            .unzip();
        json!({
            "topic": self.topic, "partition": self.partition.partition, "to": node.or(self.recreate_on.as_ref()), "end_offset": end,
            "may_be_lost_from": self.unsure_from(), "closed_on": self.closed,
        })
    }

    fn plan(&self) -> Option<PlannedRecovery> {
        let survivor = self
            .survivor
            .as_ref()
            .ok()
            .map(|(node, replica)| (*node, replica.term));
        let (node, term) = survivor.or(self.recreate_on.map(|node| (node, 0)))?;
        let PartitionInfo {
            partition, change, ..
        } = *self.partition;
        let request = PartitionRecovery::default()
            .topic(self.topic.to_owned())
            .partition(partition)
            .node(node)
            .term(term)
            .change(change);

        Some(PlannedRecovery {
            request,
            line: self.line(),
        })
    }
}

/// Picks a broker on which to recreate a partition without records. It uses `to` if given, and otherwise prefers a
/// broker that is waiting for a new replica of the partition. The broker must not already have a replica of it.
fn pick_empty_broker(
    sight: &ClusterSnapshot,
    topic: &TopicInfo,
    partition: &PartitionInfo,
    to: Option<u32>,
) -> Option<u32> {
    let hosts = super::placement::machine_hosts(&sight.metadata, topic);
    let answering = sight
        .nodes
        .iter()
        .filter(|(_, status)| status.is_ok())
        .map(|(node, _)| *node);
    let is_free = |node: &u32| {
        snapshot::replica(sight, *node, partition.group).is_none()
            && !partition.witnesses.contains(node)
    };
    let free: Vec<u32> = answering
        .filter(is_free)
        .filter(|node| hosts.as_ref().is_none_or(|hosts| hosts.contains(node)))
        .filter(|node| to.is_none_or(|to| to == *node))
        .collect();
    let awaited = free.iter().find(|node| partition.awaited.contains(node));

    awaited
        .or(free.get(
            usize::try_from(partition.group)
                .ok()?
                .checked_rem(free.len())?,
        ))
        .copied()
}

/// Recovers the partition with Raft group `only`, or all leaderless partitions. With `may_be_empty`, also recreates
/// those that have no surviving copy.
///
/// # Errors
/// A request fails, or the operator does not confirm.
pub async fn partitions(
    common: &GlobalOptions,
    only: Option<u64>,
    args: RecoverArgs,
    may_be_empty: bool,
) -> anyhow::Result<()> {
    let sight = fresh_snapshot(common).await?;
    require!(
        Survivors::of(&sight, 0).has_leader(),
        Code::NoLeader,
        "partitions cannot be recovered while the metadata group has no leader (controller). Start the \
         brokers that are down. {REBUILD_ADVICE} Only if their data is lost, run `raftline cluster recover` first"
    );

    let scope = Scope {
        only,
        to: args.to,
        may_be_empty,
    };
    let losses = Loss::all(&sight, scope);
    require!(
        !losses.is_empty(),
        Code::NothingToDo,
        "nothing to recover: every selected partition has a leader. For a lost broker, run `raftline cluster \
         replace NODE`"
    );

    let orders: Vec<PlannedRecovery> = losses.iter().filter_map(Loss::plan).collect();
    let plan: String = losses.iter().map(Loss::line).collect();
    let lacks_a_copy = losses
        .iter()
        .any(|loss| !loss.has_copy && loss.recreate_on.is_none());
    let without_copy = match (lacks_a_copy, may_be_empty) {
        (false, _) => "",
        (true, false) => {
            "As a last resort, add --empty to recreate a partition that has no copy, and lose ALL its records"
        }
        (true, true) if args.to.is_some() => {
            "With --empty, --to must name a reachable broker that has no replica of the partition yet"
        }
        (true, true) => {
            "--empty creates a new replica, so it needs a reachable broker that has no replica of the \
             partition yet. Add a broker first"
        }
    };

    require!(
        !orders.is_empty(),
        Code::InvalidState,
        "{}",
        format!("{plan}{without_copy}").trim_end()
    );

    let mut plan = plan
        + "All other replicas of a recovered partition will be discarded, and later rebuilt from the recovered one.\n";
    if sight
        .metadata
        .topics
        .iter()
        .any(|topic| topic.name == TRANSACTIONS.name)
    {
        plan += &format!("{TRANSACTIONS_NOTE}.\n");
    }

    let document = json!({ "partitions": losses.iter().map(Loss::json).collect::<Vec<_>>(), "done": !args.dry_run });
    if args.dry_run {
        return common.print_outcome(&document, &plan);
    }

    confirm(&plan).await?;
    submit_recoveries(common, &orders, scope).await?;
    let until = Instant::now() + LEADERS_WAIT;
    while Loss::all(&fresh_snapshot(common).await?, scope).len() > losses.len() - orders.len() {
        require!(
            Instant::now() < until,
            Code::NoLeader,
            "the cluster accepted the recovery, but some partitions still have no leader: see `raftline cluster \
             health`"
        );
        tokio::time::sleep(POLL).await;
    }

    let done = format!(
        "partitions recovered: {} of {}. Each has only one replica until the other brokers are back. To bring them \
         back, see \"Recovering from a lost majority\" in docs/recovery.md\n",
        orders.len(),
        losses.len()
    );
    common.print_outcome(&document, &done)?;

    let left = losses.iter().filter(|loss| loss.plan().is_none());
    let left: Vec<String> = left
        .map(|loss| format!("{}/{}", loss.topic, loss.partition.partition))
        .collect();
    require!(
        left.is_empty(),
        Code::Incomplete,
        "these partitions were not recovered, and still have no leader: {}. Start a broker that has a copy \
         of them. {without_copy}",
        left.join(", ")
    );

    Ok(())
}

/// Submits each recovery that the operator confirmed, after checking that it would still lose the same data. The check
/// is needed because brokers may return, or a leader may be elected, during the prompt or between requests.
async fn submit_recoveries(
    common: &GlobalOptions,
    accepted: &[PlannedRecovery],
    scope: Scope,
) -> anyhow::Result<()> {
    let admin = common.client().await?.admin();
    let mut current = Vec::<PlannedRecovery>::new();
    let mut looked = Instant::now();
    for (done, order) in accepted.iter().enumerate() {
        let PartitionRecovery {
            topic, partition, ..
        } = &order.request;
        let so_far = format!("{done} of {} partitions are recovered", accepted.len());
        let mut looks = 0;
        let request = loop {
            if let Some(same) = current
                .iter()
                .find(|it| looked.elapsed() < SNAPSHOT_AGE_MAX && it.has_same_loss(order))
            {
                break &same.request;
            }

            // Look several times: a replica abandoned by an unfinished recovery leads briefly after each election.
            require!(
                looks < RECHECKS_MAX,
                Code::InvalidState,
                "the recovery stopped, because the plan that you confirmed for {topic}/{partition} is out \
                 of date: for example, a broker has returned or a leader was elected. So far, {so_far}. \
                 Run the command again for a new plan"
            );

            tokio::time::sleep(POLL * looks).await;
            current = Loss::all(&fresh_snapshot(common).await?, scope)
                .iter()
                .filter_map(Loss::plan)
                .collect();
            looked = Instant::now();
            looks += 1;
        };

        match admin.recover_partition(request).await {
            Err(refusal) if refusal.code() == Some(ErrorCode::InvalidRequest) => {
                fail!(Code::of(&refusal), "{refusal} ({so_far})")
            }
            outcome => outcome.map_err(|error| {
                failure!(
                    Code::of(&error),
                    "{error}\n{so_far}, and perhaps {topic}/{partition} too. Run the command again for the \
                     remaining partitions"
                )
            })?,
        }
    }

    Ok(())
}

/// Recovers the cluster's metadata from one broker, after a majority of the metadata voters is lost.
///
/// # Errors
/// As for [`partitions`]: a request fails, or the operator does not confirm.
pub async fn metadata(common: &GlobalOptions, args: RecoverArgs) -> anyhow::Result<()> {
    let sight = fresh_snapshot(common).await?;
    let is_silent = |broker: &&BrokerInfo| sight.nodes.get(&broker.node).is_none_or(Result::is_err);
    let lost: Vec<BrokerInfo> = sight
        .metadata
        .brokers
        .iter()
        .filter(is_silent)
        .cloned()
        .collect();

    let survivors = Survivors::of(&sight, 0);
    let (node, replica) =
        survivors.choose(args.to.filter(|_| !survivors.has_leader()), "the metadata")?;
    if lost.is_empty() || survivors.has_leader() {
        fail!(
            Code::NothingToDo,
            "nothing to recover: a majority of the brokers that store the metadata is reachable. For a lost \
             broker, run `raftline cluster replace NODE`"
        );
    }

    let nodes: Vec<u32> = lost.iter().map(|broker| broker.node).collect();
    let losses = Loss::all(&sight, Scope::default());
    let unsure = match replica.last_index.saturating_sub(replica.commit_index) {
        0 => String::new(),
        count => format!(
            "The recovery also applies {count} possibly uncommitted metadata change(s) from broker {node}'s \
             log. This plan does not reflect them, so its lists of partitions and brokers may be \
             incomplete.\n"
        ),
    };

    let plan = format!(
        "The metadata will be recovered from broker {node}. Changes to topics, configs and schemas that \
         broker {node} has not received will be lost.\nUser and ACL changes may be lost too: a revoked \
         password or permission may become valid again.\nThe cluster will never again use the data on \
         {}. {REBUILD_ADVICE}\nAfterwards, {} partition(s) will need `raftline partition recover --all`.\n{}{unsure}",
        output::brokers(&nodes),
        losses.len(),
        losses.iter().map(Loss::line).collect::<String>()
    );

    let partitions: Vec<Value> = losses.iter().map(Loss::json).collect();
    let document =
        json!({ "to": node, "given_up": nodes, "partitions": partitions, "done": !args.dry_run });
    if args.dry_run {
        return common.print_outcome(&document, &plan);
    }

    confirm(&plan).await?;
    common
        .client()
        .await?
        .admin()
        .recover_metadata(NodeId(node), &lost)
        .await?;

    let next = "Recovered the metadata. Next, run `raftline partition recover --all`. Then start each lost \
        broker with an \
     empty data directory, with --join and without --peer\n";
    common.print_outcome(&document, next)
}

/// Fetches the cluster's state with a fresh timeout, regardless of how long the command has run.
async fn fresh_snapshot(common: &GlobalOptions) -> anyhow::Result<ClusterSnapshot> {
    let sight = take_snapshot(
        &common.client().await?.admin(),
        Instant::now() + LEADERS_WAIT,
    )
    .await?;
    ensure_formed(&sight.metadata)?;
    Ok(sight)
}

/// Prints what will be lost, and requires the operator to type the confirmation phrase.
pub(super) async fn confirm(plan: &str) -> anyhow::Result<()> {
    writeln!(
        io::stderr(),
        "{plan}Do not start the lost brokers with their old data: they could accept new records, which would \
         then be lost. Keep that data until every partition has a leader again.\nThis cannot be \
         undone. To continue, type `{CONFIRMATION}`:"
    )?;

    let typed = tokio::task::spawn_blocking(|| io::stdin().lines().next())
        .await?
        .transpose()?;
    require!(
        typed.as_deref().map(str::trim) == Some(CONFIRMATION),
        Code::NotConfirmed,
        "nothing was recovered, because the answer was not `{CONFIRMATION}`. To recover, run the command \
         again and type those words"
    );

    Ok(())
}

/// The lossless alternative to a recovery of the metadata.
const REBUILD_ADVICE: &str = "If brokers cannot start but still have their logs, `raftline cluster restore` keeps \
    every record: see \"Rebuilding a cluster from its data directories\" in docs/recovery.md.";

const CONFIRMATION: &str = "accept data loss";
const LEADERS_WAIT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(100);

/// The maximum age of the cluster state against which a recovery is checked before it is submitted. Older state is
/// fetched again.
const SNAPSHOT_AGE_MAX: Duration = Duration::from_millis(500);

/// How often the cluster's state is fetched again when it no longer matches a recovery that the operator confirmed.
/// After that, the recovery is abandoned.
const RECHECKS_MAX: u32 = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn confirmation_survives_elections_but_no_other_change() {
        let order = |term, change, line: &str| PlannedRecovery {
            request: PartitionRecovery::default().term(term).change(change),
            line: line.to_owned(),
        };
        let accepted = order(5, 1, "up to 10");
        assert!(accepted.has_same_loss(&order(9, 1, "up to 10")));
        assert!(!accepted.has_same_loss(&order(5, 2, "up to 10")));
        assert!(!accepted.has_same_loss(&order(5, 1, "up to 7")));
    }
}
