//! Encodes requests, and decodes responses within a memory budget.
//!
//! The decoders of `kafka-protocol` allocate from unchecked counts (decision 0005), so only the tests use them.

use crate::error::{ClientError, KafkaCode};
use crate::limits::ALLOCATION_BYTES;
use crate::types::TopicPartition;
use bytes::{BufMut, Bytes};
use raftline_common::untrusted::excerpt;
use raftline_kafka::api::Api;
use raftline_kafka::wire::{Encoding, FrameWriter, Input};
use raftline_proto::ids::Offset;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

pub(crate) type Result<T> = std::result::Result<T, ClientError>;

/// The memory that the responses of one call may use.
pub(crate) struct Budget {
    used: AtomicUsize,
    bytes_max: usize,
}

impl Budget {
    pub(crate) const fn new(bytes_max: usize) -> Self {
        Self {
            used: AtomicUsize::new(0),
            bytes_max,
        }
    }

    pub(crate) fn charge(&self, bytes: usize) -> Result<()> {
        let used = self
            .used
            .fetch_add(bytes, Ordering::Relaxed)
            .saturating_add(bytes);
        if used > self.bytes_max {
            self.refund(bytes);
            return Err(ClientError::Oversized {
                bytes: used,
                bytes_max: self.bytes_max,
            });
        }

        Ok(())
    }

    pub(crate) fn refund(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// The fields of a request's header that determine how its response is read.
#[derive(Clone, Copy)]
pub(crate) struct Header {
    pub(crate) api: Api,
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
}

impl Header {
    /// Returns the request's frame, with its size prefix.
    pub(crate) fn encode(self, body: impl FnOnce(&mut Encoder)) -> Bytes {
        let mut writer = FrameWriter::frame(Encoding::Fixed, 0);
        writer.i16(self.api.key());
        writer.i16(self.version);
        writer.i32(self.correlation_id);
        writer.text(CLIENT_ID);
        writer.set_encoding(self.api.encoding(self.version));
        writer.no_tags();

        let mut output = Encoder {
            writer,
            version: self.version,
        };
        body(&mut output);
        output.no_tags();
        output.writer.finish(0)
    }

    /// Decodes the response's frame, which has no size prefix.
    pub(crate) fn decode<T>(
        self,
        frame: &Bytes,
        budget: &Budget,
        body: impl FnOnce(&mut Decoder<'_>) -> Result<T>,
    ) -> Result<T> {
        let mut input = Input::new(
            frame,
            self.api.response_header_encoding(self.version),
            frame.len(),
        );
        if input.i32()? != self.correlation_id {
            return Err(ClientError::malformed(
                "the correlation id is not the request's",
            ));
        }
        input.skip_tags()?;
        input.set_encoding(self.api.encoding(self.version));

        let mut input = Decoder {
            input,
            budget,
            version: self.version,
        };
        let response = body(&mut input)?;
        input.skip_tags()?;
        input.finish()?;
        Ok(response)
    }
}

/// A writer of a request's body.
pub(crate) struct Encoder {
    writer: FrameWriter,
    pub(crate) version: i16,
}

impl Encoder {
    pub(crate) fn i8(&mut self, value: i8) {
        self.buffer().put_i8(value);
    }

    /// Writes a 32-bit field, or its maximum if the value is larger.
    pub(crate) fn number(&mut self, value: impl TryInto<i32>) {
        self.i32(value.try_into().unwrap_or(i32::MAX));
    }

    /// Writes an array of structures.
    pub(crate) fn list<T>(&mut self, items: &[T], mut write: impl FnMut(&mut Self, &T)) {
        self.size(Some(items.len()));
        for item in items {
            write(self, item);
            self.no_tags();
        }
    }

    /// Writes topics with their partitions. `write` adds the fields after a partition's index.
    pub(crate) fn partitions<T>(
        &mut self,
        items: &[T],
        partition: fn(&T) -> &TopicPartition,
        write: impl Fn(&mut Self, &T),
    ) {
        let topics: Vec<_> = items
            .chunk_by(|left, right| partition(left).topic == partition(right).topic)
            .collect();

        self.list(&topics, |output, items| {
            output.text(&partition(&items[0]).topic);
            output.list(items, |output, item| {
                output.number(partition(item).index);
                write(output, item);
            });
        });
    }
}

/// A reader of a response's body, which charges each allocation to the budget before it allocates.
pub(crate) struct Decoder<'a> {
    input: Input<'a>,
    budget: &'a Budget,
    pub(crate) version: i16,
}

impl Decoder<'_> {
    pub(crate) fn optional_string(&mut self) -> Result<Option<String>> {
        let Some(text) = self.optional_text()? else {
            return Ok(None);
        };

        if !text.is_empty() {
            self.budget.charge(text.len() + ALLOCATION_BYTES)?;
        }
        Ok(Some(text.to_string()))
    }

    /// Reads a string, and treats null as empty.
    pub(crate) fn string(&mut self) -> Result<String> {
        Ok(self.optional_string()?.unwrap_or_default())
    }

    pub(crate) fn index(&mut self) -> Result<u32> {
        u32::try_from(self.i32()?)
            .map_err(|_| ClientError::malformed("a partition index is negative"))
    }

    pub(crate) fn partition(&mut self, topic: &Arc<str>) -> Result<TopicPartition> {
        Ok(TopicPartition::new(Arc::clone(topic), self.index()?))
    }

    pub(crate) fn offset(&mut self) -> Result<Option<Offset>> {
        Ok(u64::try_from(self.i64()?).ok().map(Offset))
    }

    pub(crate) fn code(&mut self) -> Result<Option<KafkaCode>> {
        let code = self.i16()?;
        Ok((code != 0).then_some(KafkaCode(code)))
    }

    /// Reads an error code, which becomes the inner result.
    pub(crate) fn status(&mut self) -> Result<Result<()>> {
        Ok(self.code()?.map_or(Ok(()), |code| Err(code.into())))
    }

    /// Reads an error code and its message, which become the inner result.
    pub(crate) fn explained_status(&mut self) -> Result<Result<()>> {
        let code = self.code()?;
        let message = excerpt(&self.optional_text()?.unwrap_or_default());
        self.budget.charge(message.capacity())?;

        let message = Some(message).filter(|message| !message.is_empty());
        Ok(code.map_or(Ok(()), |code| Err(ClientError::Kafka { code, message })))
    }

    /// Reads an array of primitives, and treats null as empty.
    pub(crate) fn values<T>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<Vec<T>> {
        let count = self.optional_count(1)?.unwrap_or(0);
        self.budget.charge(count.saturating_mul(size_of::<T>()))?;

        let mut items = Vec::with_capacity(count);
        for _ in 0..count {
            items.push(read(self)?);
        }
        Ok(items)
    }

    /// Reads an array of structures, and treats null as empty.
    pub(crate) fn list<T>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<Vec<T>> {
        self.values(|input| {
            let item = read(input)?;
            input.skip_tags()?;
            Ok(item)
        })
    }

    /// Reads an array of structures, and concatenates the items that they contain.
    pub(crate) fn flat_list<T>(
        &mut self,
        read: impl FnMut(&mut Self) -> Result<Vec<T>>,
    ) -> Result<Vec<T>> {
        Ok(self.list(read)?.into_iter().flatten().collect())
    }

    /// Reads topics with their partitions. `read` gets the topic's name, and reads one partition.
    pub(crate) fn partitions<T>(
        &mut self,
        mut read: impl FnMut(&mut Self, &Arc<str>) -> Result<T>,
    ) -> Result<Vec<T>> {
        self.flat_list(|input| {
            let topic = input.string()?.into();
            input.list(|input| read(input, &topic))
        })
    }
}

impl Deref for Encoder {
    type Target = FrameWriter;

    fn deref(&self) -> &FrameWriter {
        &self.writer
    }
}

impl DerefMut for Encoder {
    fn deref_mut(&mut self) -> &mut FrameWriter {
        &mut self.writer
    }
}

impl<'a> Deref for Decoder<'a> {
    type Target = Input<'a>;

    fn deref(&self) -> &Self::Target {
        &self.input
    }
}

impl DerefMut for Decoder<'_> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.input
    }
}

/// The name under which the source's logs and quotas see a link.
pub(crate) const CLIENT_ID: &str = "raftline-link";

/// The replica id of a consumer.
pub(crate) const CONSUMER: i32 = -1;

/// A leader epoch that the broker does not check.
pub(crate) const NO_EPOCH: i32 = -1;
