//! Appends a queue's dead letters to its group's dead-letter topic, on whichever broker leads that.

use super::queues::QueueHandle;
use super::{ShareGroups, not_leader};
use crate::limits::{DEAD_LETTER_PAUSE, SHARE_READ_BYTES, SHARE_REQUEST_TIMEOUT};
use crate::partitions::{Append, ReplySink, Writable, produced};
use crate::request::Arrival;
use raftline_coordinators::shares::queue::DeadLetter;
use raftline_executor::share_batches::{Origin, dead_letters};
use raftline_proto::batch;
use raftline_proto::shares::call::Call;
use raftline_proto::shares::{Code, DeadLetters, Failure, Partition};
use raftline_proto::transactions::Isolation;
use raftline_shard::controller::group_configs::check_dead_letter_topic;
use raftline_shard::topic_configs::Settings;
use raftline_shard::types::{Durability, FetchError, Precondition, ProduceError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

impl ShareGroups {
    /// Appends one batch with the first of `letters`, and returns those that have committed. Pauses after a failure.
    pub(super) async fn write_dead_letters(
        self: &Arc<Self>,
        handle: &QueueHandle,
        mut letters: Vec<DeadLetter>,
    ) -> Vec<DeadLetter> {
        let written = self.try_dead_letters(handle, &letters).await;
        if let Err(why) = &written {
            self.warn(
                &handle.group,
                &format!(
                    "records cannot be written to the group's dead-letter topic, because {why}"
                ),
            );
            tokio::time::sleep(DEAD_LETTER_PAUSE).await;
        }

        letters.truncate(written.unwrap_or(0));
        letters
    }

    async fn try_dead_letters(
        self: &Arc<Self>,
        handle: &QueueHandle,
        mut letters: &[DeadLetter],
    ) -> Result<usize, String> {
        let permit = self.dead_letter_permit(handle)?;
        let name = &permit.topic;
        let topic = self.cluster.topic(name).ok_or_else(|| {
            format!(
                "the topic {name} does not exist: create it with the topic config \
                 errors.deadletterqueue.group.enable=true"
            )
        })?;
        check_dead_letter_topic(&topic).map_err(|error| error.to_string())?;

        // A letter without a copy still needs its record's timestamp, but does not wait for an unreadable source.
        let mut source = Vec::new();
        let limits = (SHARE_READ_BYTES, Duration::ZERO);
        match self
            .fetch(
                handle.raft_group,
                letters[0].offset,
                Isolation::ReadUncommitted,
                limits,
            )
            .await
        {
            Ok(found) if !found.batches.is_empty() => source = found.batches,
            Err(FetchError::OffsetOutOfRange { start_offset, .. }) => {
                letters = &letters[..letters
                    .partition_point(|letter| letter.offset < start_offset.0)
                    .max(1)];
            }
            Ok(_) | Err(_) if !permit.copies_records => {}
            Ok(_) | Err(_) => {
                return Err(format!(
                    "they must be copied from topic {}, which cannot be read at the moment. If this \
                         persists, run `raftline cluster health`",
                    handle.topic
                ));
            }
        }

        let origin = Origin {
            group: &handle.group,
            topic: &handle.topic,
            partition: handle.partition.index,
            topic_id: handle.partition.topic(),
            dead_letter_topic_id: topic.id,
            copies_records: permit.copies_records,
        };
        let bytes_max = Settings::of(&topic.configs).message_bytes_max as usize;
        let (batch, count) = dead_letters(
            origin,
            letters,
            &source,
            (self.links.clock.now().wall, bytes_max),
        );

        let index =
            handle.partition.index % i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let partition = Partition::new(topic.id, index);
        let (_, target) = self.locate(partition).map_err(|failure| failure.message)?;
        let call = Call::DeadLetters(DeadLetters {
            partition: Some(partition),
            batch,
        });
        self.deliver(target, &call)
            .await
            .map_err(|failure| failure.message)?;
        Ok(count)
    }

    /// Appends dead letters to a partition that this broker leads, and waits for a quorum's disks.
    pub(super) async fn append_dead_letters(
        &self,
        DeadLetters {
            partition,
            batch: bytes,
        }: DeadLetters,
    ) -> Result<(), Failure> {
        let invalid = |why: String| Failure::new(Code::InvalidRequest, why);
        let (topic, group) = self.locate(partition.unwrap_or_default())?;
        check_dead_letter_topic(&topic).map_err(|error| invalid(error.to_string()))?;
        let writable = Writable::of(&topic).map_err(|error| invalid(error.to_string()))?;

        let append = Append {
            group,
            info: batch::validate(&bytes).map_err(|error| invalid(error.to_string()))?,
            bytes,
            precondition: Precondition::None,
            durability: Durability::Quorum,
            arrival: Arrival {
                at: self.links.clock.monotonic(),
                trace: None,
            },
            deadline: self.links.clock.after(SHARE_REQUEST_TIMEOUT),
        };

        let (sender, reply) = oneshot::channel();
        self.partitions
            .append(writable, append, ReplySink::One(sender))
            .await
            .map_err(|_| not_leader())?;

        match reply.await.map(produced) {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(ProduceError::DiskFull { .. })) => Err(invalid(format!(
                "the disk is full on the leader of partition {}/{}",
                topic.name,
                partition.unwrap_or_default().index
            ))),
            Ok(Err(ProduceError::TooLarge { .. })) => Err(invalid(format!(
                "a dead-letter record exceeds the max.message.bytes of topic {}: raise that config",
                topic.name
            ))),
            Ok(Err(_)) | Err(_) => Err(not_leader()),
        }
    }
}
