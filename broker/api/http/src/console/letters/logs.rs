//! Reads whole records from any leader, with a viewer's permissions and within a budget.

use crate::console::{Viewer, not_found, unavailable};
use crate::json::HttpError;
use crate::limits::{REDRIVE_READ_BYTES_MAX, REDRIVE_RETRIES_MAX, REDRIVE_RETRY_PAUSE};
use bytes::Bytes;
use raftline_admin::blocking::spawn_blocking;
use raftline_admin::inspection::excerpts::Excerpt;
use raftline_admin::offsets;
use raftline_proto::access::{Operation, QuotaKind, Resource};
use raftline_proto::batch::{BatchError, BatchView};
use raftline_proto::ids::{NodeId, Offset, PartitionIndex};
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::transactions::Isolation;
use raftline_redrive::progress::{self, ForeignRecord, LetterPartition, RedriveProgress};
use raftline_redrive::{ConsumedRecord, Header, TopicPartition};
use raftline_services::inquiry::{BrowseFrom, Inquiry};
use raftline_services::limits::FORWARD_TIMEOUT;
use raftline_shard::image::{MetadataImage, TopicImage};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// One request's access to the partitions.
pub(super) struct Logs {
    pub viewer: Viewer,
    /// All names are resolved in this image, so that a request never mixes a topic with its recreation.
    pub image: Arc<MetadataImage>,
    bytes_left: AtomicUsize,
}

/// The state of a read of one range.
pub(super) struct LogReader {
    partition: TopicPartition,
    unread: Range<Offset>,
    isolation: Isolation,
    fetched: VecDeque<ConsumedRecord>,
}

impl Logs {
    pub fn new(viewer: &Viewer) -> Self {
        Self {
            viewer: viewer.clone(),
            image: viewer.broker.view.image(),
            bytes_left: AtomicUsize::new(REDRIVE_READ_BYTES_MAX),
        }
    }

    pub fn find(&self, partition: &TopicPartition) -> Option<(&TopicImage, &PartitionRecord)> {
        let topic: &TopicImage = self.image.topics.named(&partition.topic)?;
        Some((topic, topic.partitions.get(partition.partition.0 as usize)?))
    }

    /// Checks a permission on a partition's topic, and then looks the partition up.
    pub fn require(
        &self,
        operation: Operation,
        partition: &TopicPartition,
    ) -> Result<(&TopicImage, &PartitionRecord), HttpError> {
        self.viewer
            .require(operation, Resource::topic(&partition.topic))?;
        self.find(partition)
            .ok_or_else(|| not_found(format!("there is no partition {partition}")))
    }

    pub fn leader(&self, record: &PartitionRecord) -> Result<NodeId, HttpError> {
        offsets::by_leader(&self.viewer.broker, [record])
            .into_keys()
            .next()
            .ok_or_else(no_leader)
    }

    pub async fn offsets(
        &self,
        record: &PartitionRecord,
        isolation: Isolation,
    ) -> Result<Range<Offset>, HttpError> {
        // The first redrive has just created the progress topic, which may not have a leader yet.
        for _ in 0..REDRIVE_RETRIES_MAX {
            let mut found =
                offsets::bounds(&self.viewer.broker, &[record], isolation, FORWARD_TIMEOUT).await;
            if let Some(range) = found.pop().flatten() {
                return Ok(Offset(range.start)..Offset(range.end));
            }

            tokio::time::sleep(REDRIVE_RETRY_PAUSE).await;
        }

        Err(no_leader())
    }

    /// Reads the committed progress, up to the end that `end` selects. With `ReadUncommitted`, it therefore waits for
    /// the transactions of earlier redrives.
    pub async fn progress(&self, end: Isolation) -> Result<RedriveProgress, HttpError> {
        let partition = TopicPartition::new(progress::TOPIC, PartitionIndex(0));
        let (_, record) = self.require(Operation::Read, &partition)?;
        let offsets = self.offsets(record, end).await?;
        let mut reader = LogReader {
            isolation: Isolation::ReadCommitted,
            ..LogReader::new(&partition, offsets)
        };

        let mut progress = RedriveProgress::default();
        while let Some(record) = self.next(&mut reader).await? {
            if let Err(ForeignRecord(offset)) = progress.apply(&record) {
                let text = format!(
                    "the progress of redrives cannot be read, because no redrive wrote offset {offset} of \
                     {partition}. Run `raftline dlq list` for advice"
                );
                return Err(HttpError::unprocessable(422, text));
            }
        }

        Ok(progress)
    }

    /// Looks up the current offsets of a dead-letter topic.
    pub async fn letter_partitions(
        &self,
        topic: &TopicImage,
        progress: &RedriveProgress,
    ) -> Result<Vec<LetterPartition>, HttpError> {
        let records: Vec<_> = topic.partitions.iter().collect();
        let ranges = offsets::bounds(
            &self.viewer.broker,
            &records,
            Isolation::ReadUncommitted,
            FORWARD_TIMEOUT,
        )
        .await;
        let id = topic.id.to_string();

        let mut partitions = Vec::new();
        for (index, range) in (0..).zip(ranges) {
            let range = range.ok_or_else(no_leader)?;
            let partition = TopicPartition::new(topic.name.as_str(), PartitionIndex(index));
            partitions.push(progress.partition(
                &id,
                partition,
                Offset(range.start)..Offset(range.end),
            ));
        }

        Ok(partitions)
    }

    /// Returns the next record, or `None` at the end of the range.
    pub async fn next(&self, reader: &mut LogReader) -> Result<Option<ConsumedRecord>, HttpError> {
        let mut retries = 0;
        while reader.fetched.is_empty() && !reader.unread.is_empty() {
            let from = reader.unread.start;
            Box::pin(self.fetch(reader)).await?;
            if reader.unread.start > from {
                continue;
            }

            retries += 1;
            if retries > REDRIVE_RETRIES_MAX {
                return Err(unavailable(format!(
                    "offset {from} of {} cannot be read yet, probably because of an open transaction: try again",
                    reader.partition
                )));
            }
            tokio::time::sleep(REDRIVE_RETRY_PAUSE).await;
        }

        Ok(reader.fetched.pop_front())
    }

    pub fn bytes_read(&self) -> usize {
        REDRIVE_READ_BYTES_MAX - self.bytes_left.load(Relaxed)
    }

    async fn fetch(&self, reader: &mut LogReader) -> Result<(), HttpError> {
        let Viewer {
            broker,
            context,
            console,
            ..
        } = &self.viewer;
        let (_, record) = self.require(Operation::Read, &reader.partition)?;
        let inquiry = Inquiry::Excerpts {
            places: vec![(record.group.0, BrowseFrom::Offset(reader.unread.start.0))],
            records_max: reader.unread.end.since(reader.unread.start),
            only_committed: reader.isolation == Isolation::ReadCommitted,
        };

        let leader = self.leader(record)?;
        let answer = broker
            .forwarder
            .inquire::<Vec<Result<Excerpt, String>>>(leader, inquiry)
            .await;
        let (mut excerpts, batches) = answer.map_err(|_| no_leader())?;
        let excerpt = excerpts.pop().ok_or_else(no_leader)?.map_err(unavailable)?;

        let bytes = batches.iter().map(Bytes::len).sum();
        let delay = broker.admission.charge(context, QuotaKind::Fetch, bytes);
        broker.admission.throttle(delay).await;

        let from = reader.unread.start.max(Offset(excerpt.offsets.start));
        let mut page = LogReader::new(&reader.partition, from..reader.unread.end);
        let budget = self.bytes_left.load(Relaxed);
        let turn = Arc::clone(&console.decompression_lock).lock_owned().await;
        let decoding = spawn_blocking(move || {
            let _turn = turn;
            page.decode(&batches, budget)
                .map(|bytes_left| (page, bytes_left))
        });
        let (page, bytes_left) = decoding
            .await
            .map_err(|error| unavailable(error.to_string()))??;

        self.bytes_left.store(bytes_left, Relaxed);
        reader.unread = page.unread;
        reader.fetched = page.fetched;
        Ok(())
    }
}

impl LogReader {
    pub fn new(partition: &TopicPartition, unread: Range<Offset>) -> Self {
        Self {
            partition: partition.clone(),
            unread,
            isolation: Isolation::ReadUncommitted,
            fetched: VecDeque::new(),
        }
    }

    /// Takes the unread records of some batches, and returns the rest of the budget.
    fn decode(&mut self, batches: &[Bytes], mut bytes_left: usize) -> Result<usize, HttpError> {
        let corrupt = |error: BatchError| unavailable(format!("a batch cannot be read: {error}"));
        let mut spend = |bytes: usize| -> Result<(), HttpError> {
            bytes_left = bytes_left.checked_sub(bytes).ok_or_else(over_budget)?;
            Ok(())
        };

        for batch in batches {
            let view = BatchView::open(batch).map_err(corrupt)?;
            spend(batch.len().max(view.decompressed_bytes()))?;

            for record in view.records() {
                let record = record.map_err(corrupt)?;
                if !self.unread.contains(&record.offset) {
                    continue;
                }

                let mut headers = Vec::new();
                for header in record.headers {
                    spend(size_of::<Header>() + header.name.len())?;
                    headers.push(Header {
                        name: String::from_utf8_lossy(header.name).into_owned(),
                        value: header.value.map(|value| view.share(value)),
                    });
                }

                spend(size_of::<ConsumedRecord>())?;
                self.fetched.push_back(ConsumedRecord {
                    topic: Arc::clone(&self.partition.topic),
                    partition: self.partition.partition,
                    offset: record.offset,
                    timestamp: record.timestamp,
                    key: record.key.map(|key| view.share(key)),
                    value: record.value.map(|value| view.share(value)),
                    headers,
                });
            }

            self.unread.start = self.unread.start.max(view.header().next_offset());
        }

        Ok(bytes_left)
    }
}

fn no_leader() -> HttpError {
    unavailable("a partition's leader did not answer: try again")
}

fn over_budget() -> HttpError {
    let text = format!(
        "the console reads at most {} MiB of records for one request: use `raftline dlq` instead",
        REDRIVE_READ_BYTES_MAX >> 20
    );
    HttpError::unprocessable(422, text)
}
