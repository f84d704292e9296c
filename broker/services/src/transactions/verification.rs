//! Admits batches and offset commits to a transaction (KIP-890). Each is checked with the transaction's coordinator,
//! so that nothing is written that no marker would end.

use super::{Reach, TransactionCoordinators};
use crate::partitions::OutReply;
use raftline_coordinators::consumer_groups::types::{
    GroupError, GroupRequest, GroupResponse, OffsetCommit, VerifiedTransaction,
};
use raftline_coordinators::transactions::record::Participant;
use raftline_coordinators::transactions::types::{
    Operation, TransactionError, TransactionResponse,
};
use raftline_proto::ids::GroupId;
use raftline_proto::transactions::{Producer, Serial};
use raftline_shard::controller::internal_topics::GROUPS;
use raftline_shard::types::{Event, Precondition, ProduceError, Reply};

/// The variant of the transaction protocol that a request uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionVersion {
    /// The client adds each partition to its transaction before it writes there.
    One,
    /// A write adds its partition, and each transaction has its own epoch.
    Two,
}

/// The producer that sends a transactional request.
#[derive(Clone, Copy, Debug)]
pub struct TransactionalSender<'a> {
    /// The transactional id. The caller must have checked the `Write` permission on it.
    pub id: &'a str,
    pub producer: Producer,
    pub version: TransactionVersion,
}

/// The reason why a write was not admitted to a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal<E> {
    /// The error of the partition or group coordinator that was to be written.
    Participant(E),
    /// The error of the transaction coordinator. `InvalidState` means that the transaction lacks the partition.
    Coordinator(TransactionError),
}

impl TransactionCoordinators {
    /// Returns, for each of a request's partitions, the precondition with which to append its batch. One call to the
    /// coordinator serves all partitions in which the transaction is not open yet.
    ///
    /// The caller must submit these batches before it admits the same producer's next request.
    pub async fn admit_batches(
        &self,
        sender: TransactionalSender<'_>,
        partitions: &[Participant],
    ) -> Vec<Result<Precondition, Refusal<ProduceError>>> {
        let groups: Vec<GroupId> = partitions.iter().map(|it| it.group).collect();
        let producer = sender.producer;
        let check = |request, group| Event::CheckTransaction {
            request,
            group,
            producer,
        };
        let checked = self
            .links
            .shards
            .ask_each(&groups, check)
            .await
            .into_iter()
            .map(|reply| match reply {
                Ok(OutReply::Shard(Reply::TransactionChecked(checked))) => checked,
                Ok(_) | Err(_) => Err(ProduceError::Busy),
            });
        let checked: Vec<_> = checked.collect();
        let opening = partitions
            .iter()
            .zip(&checked)
            .filter(|(_, checked)| matches!(checked, Ok(Some(_))));
        let opening: Vec<Participant> = opening.map(|(partition, _)| partition.clone()).collect();
        let joined = match opening.is_empty() {
            true => Ok((Serial::NONE, Vec::new())),
            false => Box::pin(self.join(sender, opening)).await,
        };

        let starts_at_zero = sender.version == TransactionVersion::Two;
        let admit = |(group, checked): (&GroupId, Result<_, _>)| match (checked, &joined) {
            (Err(error), _) => Err(Refusal::Participant(error)),
            (Ok(None), _) => Ok(Precondition::None),
            (Ok(Some(_)), Err(error)) => Err(Refusal::Coordinator(*error)),
            (Ok(Some(_)), Ok((_, missing))) if missing.contains(group) => {
                Err(Refusal::Coordinator(TransactionError::InvalidState))
            }
            (Ok(Some(since)), Ok((serial, _))) => Ok(Precondition::Verified {
                since,
                serial: *serial,
                starts_at_zero,
            }),
        };

        groups.iter().zip(checked).map(admit).collect()
    }

    /// Commits a group's offsets within a transaction. The group's coordinator must be on this broker.
    ///
    /// # Errors
    /// Returns the error of either coordinator.
    pub async fn commit_offsets(
        &self,
        sender: TransactionalSender<'_>,
        commit: OffsetCommit,
    ) -> Result<GroupResponse, Refusal<GroupError>> {
        let partition = self.offsets_participant(&commit.group);
        let partition = partition.filter(|it| self.leader(it.group) == Some(self.links.own));
        let partition = partition.ok_or(Refusal::Participant(GroupError::NotCoordinator))?;
        let asked_at = self.links.clock.monotonic();
        let (serial, missing) = self
            .join(sender, vec![partition])
            .await
            .map_err(Refusal::Coordinator)?;
        if !missing.is_empty() {
            return Err(Refusal::Coordinator(TransactionError::InvalidState));
        }

        let verified = VerifiedTransaction {
            producer: sender.producer,
            serial,
            asked_at,
        };

        self.groups
            .ask(GroupRequest::TransactionalCommit(commit, verified))
            .await
            .map_err(Refusal::Participant)
    }

    /// Returns the partition of `__consumer_offsets` that stores a group, or `None` if that topic does not exist yet.
    pub fn offsets_participant(&self, group: &str) -> Option<Participant> {
        let partition = self.groups.partition_of(group)?;
        let index = raftline_coordinators::consumer_groups::coordinator_partition(
            group,
            self.groups.partitions(),
        );
        Some(Participant {
            topic: GROUPS.name.into(),
            partition: index.cast_signed(),
            group: partition.group,
        })
    }

    /// Adds partitions to the transaction or verifies them, depending on the protocol version. Returns the
    /// transaction's serial and the partitions that it lacks.
    async fn join(
        &self,
        TransactionalSender {
            id,
            producer,
            version,
        }: TransactionalSender<'_>,
        participants: Vec<Participant>,
    ) -> Result<(Serial, Vec<GroupId>), TransactionError> {
        let operation = match version {
            TransactionVersion::One => Operation::Verify {
                producer,
                participants,
            },
            TransactionVersion::Two => Operation::Add {
                producer,
                participants,
            },
        };

        match self.ask(id, operation, Reach::Anywhere).await {
            Ok(TransactionResponse::Joined { serial, missing }) => Ok((serial, missing)),
            // Without the topic, no coordinator can have issued the producer's id.
            Err(TransactionError::NotCoordinator)
                if self.topic().is_none() && !self.links.view.may_lack_topics(self.links.own) =>
            {
                let image = self
                    .cluster
                    .confirmed_image(None)
                    .await
                    .ok()
                    .flatten()
                    .ok_or(TransactionError::Unavailable)?;
                let exists = image
                    .topics
                    .named(super::TRANSACTIONS.name)
                    .is_some_and(|it| super::is_state_topic(it));

                Err(if exists {
                    TransactionError::Unavailable
                } else {
                    TransactionError::WrongProducerId
                })
            }
            Ok(_) => Err(TransactionError::Unavailable),
            Err(error) => Err(error),
        }
    }
}
