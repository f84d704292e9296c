//! `raftline transaction find-hanging`: compares the open transactions of the partitions with those of the coordinators.
//!
//! A coordinator knows a partition from before the transaction's first write there until after its marker. A
//! transaction therefore hangs if it is open in the partition both before and after a moment at which no coordinator
//! knows it. The second look keeps a transaction that has just ended from being reported.

use crate::support::failure::{Code, fail, require};
use crate::support::global_options::GlobalOptions;
use crate::support::output::table;
use crate::support::requests::read_all;
use crate::support::snapshot::{ClusterSnapshot, ensure_formed, replica, take_snapshot};
use raftline_client::descriptions::{OpenTransaction, PartitionInfo, ProducerInfo};
use raftline_client::{Admin, AdminError, PartitionIndex, TopicPartition};
use raftline_shard::controller::internal_topics::GROUPS;
use serde_json::json;
use std::collections::HashSet;

/// The states in which a coordinator will still write markers.
const OPEN_STATES: [&str; 3] = ["Ongoing", "PrepareCommit", "PrepareAbort"];

/// A transaction that is open in one partition.
struct Suspect {
    partition: TopicPartition,
    producer: ProducerInfo,
    open: OpenTransaction,
}

impl Suspect {
    /// Returns the first offset that the transaction holds back. Pending consumer offsets have none.
    fn first_offset(&self) -> Option<u64> {
        (&*self.partition.topic != GROUPS.name).then_some(self.open.first_offset)
    }

    fn is_same_transaction(&self, other: &Self) -> bool {
        let key = |it: &Self| {
            let start = it.first_offset().ok_or(it.producer.last_timestamp_ms);
            (it.producer.producer_id, it.producer.producer_epoch, start)
        };
        key(self) == key(other)
    }

    fn abort_command(&self) -> String {
        let TopicPartition { topic, partition } = &self.partition;
        let producer = self.producer.producer_id;
        // Only this form passes a topic name that starts with a dash.
        let separator = if topic.starts_with('-') { '=' } else { ' ' };
        format!(
            "raftline transaction abort --topic{separator}{topic} --partition {partition} --producer-id {producer}"
        )
    }
}

/// Prints the hanging transactions, each with the command that aborts it.
///
/// # Errors
/// A request fails, or a partition could not be checked because it has no leader.
pub(super) async fn run(
    common: &GlobalOptions,
    admin: &Admin,
    topic: Option<String>,
) -> anyhow::Result<()> {
    let snapshot = take_snapshot(admin, common.deadline() - common.time_left() / 2).await?;
    ensure_formed(&snapshot.metadata)?;
    let topics: Vec<_> = snapshot
        .metadata
        .topics
        .iter()
        .filter(|it| topic.as_ref().is_none_or(|name| it.name == *name))
        .collect();
    if let Some(name) = topic.filter(|_| topics.is_empty()) {
        fail!(
            Code::UnknownTopic,
            "topic `{name}` does not exist: see `raftline topic list`"
        );
    }

    let mut suspects = Vec::new();
    let mut leaderless = Vec::new();
    for (topic, info) in topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(move |info| (topic, info)))
    {
        let partition = TopicPartition::new(&*topic.name, PartitionIndex(info.partition));
        if info.leader_node.is_none() {
            leaderless.push(partition);
        } else if topic.name == GROUPS.name || may_have_open_transaction(&snapshot, info) {
            let open = open_transactions(admin, &partition).await?;

            // A linked topic's transactions belong to the source's coordinators.
            if !open.is_empty() && !is_linked(admin, &topic.name).await {
                suspects.extend(open);
            }
        }
    }

    let coordinated = coordinated(admin, &suspects).await?;
    suspects.retain(|it| !coordinated.contains(&(it.partition.clone(), it.producer.producer_id)));
    let mut hanging = Vec::new();
    for before in suspects.chunk_by(|left, right| left.partition == right.partition) {
        let now = open_transactions(admin, &before[0].partition).await?;
        hanging.extend(
            now.into_iter()
                .filter(|it| before.iter().any(|earlier| earlier.is_same_transaction(it))),
        );
    }

    print(common, &hanging)?;
    if let Some(first) = leaderless.first() {
        fail!(
            Code::NoLeader,
            "{} partitions, such as {first}, were not checked, because they have no leader: see `raftline cluster health`",
            leaderless.len()
        );
    }

    Ok(())
}

/// Returns false if the partition's leader has reported that no transaction is open.
fn may_have_open_transaction(snapshot: &ClusterSnapshot, partition: &PartitionInfo) -> bool {
    let leader = partition
        .leader_node
        .and_then(|node| replica(snapshot, node, partition.group));
    leader.is_none_or(|replica| replica.role != "leader" || replica.oldest_transaction.is_some())
}

async fn open_transactions(
    admin: &Admin,
    partition: &TopicPartition,
) -> Result<Vec<Suspect>, AdminError> {
    let producers = admin
        .describe_producers(&partition.topic, partition.partition)
        .await?;
    let suspect = |mut producer: ProducerInfo| {
        Some(Suspect {
            partition: partition.clone(),
            open: producer.open_transaction.take()?,
            producer,
        })
    };

    Ok(producers.into_iter().filter_map(suspect).collect())
}

/// Returns the partitions, each with a producer id, for which a coordinator has an open transaction of a suspect.
async fn coordinated(
    admin: &Admin,
    suspects: &[Suspect],
) -> anyhow::Result<HashSet<(TopicPartition, u64)>> {
    let mut known = HashSet::new();
    if suspects.is_empty() {
        return Ok(known);
    }

    let producers = suspects.iter().map(|it| it.producer.producer_id).collect();
    let listed = admin
        .transactions(OPEN_STATES.map(String::from).into(), producers)
        .await?;
    require!(
        !listed.is_incomplete,
        Code::NotAuthorized,
        "cannot identify hanging transactions, because you lack permission to describe some transactional ids: ask \
         for the permission `describe transactional-id:*`"
    );

    let descriptions = listed
        .transactions
        .iter()
        .map(|it| admin.describe_transaction(&it.transactional_id));
    for (transaction, description) in listed
        .transactions
        .iter()
        .zip(read_all(descriptions).await?)
    {
        for topic in description.partitions {
            let partitions = topic
                .partitions
                .iter()
                .map(|it| TopicPartition::new(&*topic.topic, PartitionIndex(*it)));
            known.extend(partitions.map(|partition| (partition, transaction.producer_id)));
        }
    }

    Ok(known)
}

/// Returns whether a link copies the topic. After an error, its transactions remain suspects: a broker would reject
/// their abort.
async fn is_linked(admin: &Admin, topic: &str) -> bool {
    let description = admin.describe_topic(topic).await;
    description.is_ok_and(|description| description.link.is_some())
}

fn print(common: &GlobalOptions, hanging: &[Suspect]) -> anyhow::Result<()> {
    let document = |it: &Suspect| {
        json!({
            "topic": &*it.partition.topic,
            "partition": it.partition.partition.0,
            "producer_id": it.producer.producer_id,
            "producer_epoch": it.producer.producer_epoch,
            "first_offset": it.first_offset(),
            "age_ms": it.open.age_ms,
            "abort_command": it.abort_command(),
        })
    };

    let row = |it: &Suspect| {
        vec![
            it.partition.to_string(),
            it.producer.producer_id.to_string(),
            it.producer.producer_epoch.to_string(),
            it.first_offset()
                .map_or_else(|| "-".to_owned(), |offset| offset.to_string()),
            format!("{} s", it.open.age_ms / 1000),
        ]
    };

    let text = if hanging.is_empty() {
        "No hanging transactions found\n".to_owned()
    } else {
        let rows: Vec<_> = hanging.iter().map(row).collect();
        let commands: String = hanging
            .iter()
            .map(|it| format!("  {}\n", it.abort_command()))
            .collect();

        let rows = table(
            &[
                "PARTITION",
                ">PRODUCER ID",
                ">EPOCH",
                ">FIRST OFFSET",
                ">OPEN FOR",
            ],
            &rows,
        );

        format!("{rows}\nTo abort them, run:\n{commands}")
    };

    common.print(&text, &hanging.iter().map(document).collect())
}
