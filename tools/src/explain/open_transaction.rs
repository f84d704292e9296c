//! Finds the open transaction that holds back the `read_committed` consumers of a partition.

use raftline_client::{Admin, Isolation, Offset, StartAt, TopicPartition};

/// An open transaction at a partition's last stable offset.
pub(super) struct Blocker {
    pub last_stable_offset: Offset,
    /// A noun phrase that names the transaction as exactly as the client's permissions allow.
    pub name: String,
    /// The next step for the operator.
    pub remedy: &'static str,
}

/// Returns the oldest open transaction of a partition, if it begins below `end`. A failed lookup counts as none.
pub(super) async fn find(admin: &Admin, of: &TopicPartition, end: Offset) -> Option<Blocker> {
    let reader = admin.clone().with_isolation(Isolation::ReadCommitted);
    let last_stable_offset =
        reader.offset(&of.topic, of.partition, StartAt::End).await.ok().filter(|it| *it < end)?;
    let producers = admin.describe_producers(&of.topic, of.partition).await.unwrap_or_default();
    let oldest = producers.into_iter().filter_map(|it| it.open_transaction).min_by_key(|it| it.first_offset);
    let unknown = "See `raftline transaction list --state Ongoing` and `raftline transaction find-hanging`";
    let Some(open) = oldest else {
        return Some(Blocker { last_stable_offset, name: "an open transaction".to_owned(), remedy: unknown });
    };
    let listed = admin.transactions(Vec::new(), vec![open.producer_id]).await.unwrap_or_default();
    let details = format!("producer {}, open for {} s", open.producer_id, open.age_ms / 1000);
    let (name, remedy) = match listed.transactions.first().filter(|it| it.state == "Ongoing") {
        Some(it) => (
            format!("the open transaction of {:?} ({details})", it.transactional_id),
            "Check that producer, wait for the transaction's timeout, or run `raftline transaction abort ID`",
        ),
        None => (format!("an open transaction ({details})"), unknown),
    };
    Some(Blocker { last_stable_offset, name, remedy })
}
