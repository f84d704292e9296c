//! Converts Protobuf data to JSON text, within limits that the Protobuf library does not have. The library parses the
//! data, and `printer` writes the text.

mod printer;

use crate::limits::{DECODED_BYTES_MAX, PROTOBUF_DEPTH_MAX, PROTOBUF_FIELD_VISITS_MAX, with_stack};
use crate::marks::Marks;
use crate::protobuf_cost;
use anyhow::{Context as _, ensure};
use printer::{ObjectLimit, Printer, Purpose};
use prost_reflect::{Cardinality, DynamicMessage, FileDescriptor, Kind, MessageDescriptor};
use raftline_schemas::framing;

/// An encoded message with its type.
#[derive(Debug)]
pub(crate) struct Message<'a> {
    pub(crate) kind: MessageDescriptor,
    data: &'a [u8],
    limit: ObjectLimit,
}

/// Refuses maps on which the library would panic, and returns the most fields of any message type, or at least 1.
pub(crate) fn check(file: &FileDescriptor) -> anyhow::Result<usize> {
    let mut width = 1;
    for message in file.parent_pool().all_messages() {
        width = width.max(message.fields().len());

        let single = |number| {
            message
                .get_field(number)
                .filter(|it| it.cardinality() != Cardinality::Repeated)
        };
        let has_key = single(1).is_some_and(|key| {
            !matches!(
                key.kind(),
                Kind::Float | Kind::Double | Kind::Bytes | Kind::Enum(_) | Kind::Message(_)
            )
        });
        ensure!(
            !message.is_map_entry() || (has_key && single(2).is_some()),
            "`{}` is not a valid map entry",
            message.full_name()
        );
    }

    Ok(width)
}

impl<'a> Message<'a> {
    /// Finds the type of the data that follows a schema id.
    pub(crate) fn new(file: &FileDescriptor, data: &'a [u8]) -> anyhow::Result<Self> {
        let (place, data) = framing::message(data).context(
            "the record does not say which Protobuf message type it holds (its message index is \
             missing or invalid)",
        )?;
        let kind = framing::message_at(file, &place).context(
            "the record refers to a Protobuf message type that the schema does not have",
        )?;

        let limit = ObjectLimit {
            depth: PROTOBUF_DEPTH_MAX,
            count: usize::MAX,
        };
        Ok(Self { kind, data, limit })
    }

    /// Tightens the limits. Every declared field of each message is visited, and the data of each `Any` is copied.
    pub(crate) fn bounded(mut self, width: usize) -> Self {
        self.limit.count = PROTOBUF_FIELD_VISITS_MAX / width;
        self.limit.depth =
            (DECODED_BYTES_MAX / self.data.len().max(1)).clamp(16, PROTOBUF_DEPTH_MAX);
        self
    }

    pub(crate) fn check_memory(&self) -> anyhow::Result<()> {
        protobuf_cost::check_data(&self.kind, self.data)
    }

    pub(crate) fn text(&self) -> anyhow::Result<(String, Marks)> {
        self.write(Purpose::Display)
    }

    /// Returns the text with the fields that hold their implicit default, and with the marks that filters need.
    pub(crate) fn text_for_filter(&self) -> anyhow::Result<(String, Marks)> {
        self.write(Purpose::Filter)
    }

    fn write(&self, purpose: Purpose) -> anyhow::Result<(String, Marks)> {
        with_stack(|| {
            let message = DynamicMessage::decode(self.kind.clone(), self.data)?;
            Printer::new(self.data, purpose, self.limit).print(&message)
        })
    }
}
