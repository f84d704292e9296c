//! A Protobuf file as a graph of its messages and of the imported messages that their fields use.

use prost_reflect::{
    Cardinality, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, Syntax,
};
use raftline_collections::CollectOrdered;
use std::collections::{BTreeMap, HashMap};

/// The index of a message in its graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId(usize);

/// A file's package and messages, reduced to the details that affect compatibility.
#[derive(Clone, Debug)]
pub struct ProtobufGraph {
    pub package: String,
    messages: Vec<Message>,
}

/// The fields and nested types of a Protobuf message. The graph's first `Message` stands for the file itself, and has
/// no fields.
#[derive(Clone, Debug, Default)]
pub struct Message {
    /// The full name without the package.
    pub name: String,
    /// Whether another file defines the message.
    pub is_imported: bool,
    /// The fields, by field number.
    pub fields: BTreeMap<u32, MessageField>,
    /// The nested messages by name, excluding map entries.
    pub messages: BTreeMap<String, MessageId>,
}

/// The name, label and type of one numbered field.
#[derive(Clone, Debug)]
pub struct MessageField {
    pub name: String,
    /// `None` for a proto3 field without a label, which has implicit presence.
    pub label: Option<Cardinality>,
    pub of: FieldType,
    /// The name of the `oneof` that contains the field.
    pub one_of: Option<String>,
}

/// The kind of value that a field holds.
#[derive(Clone, Debug)]
pub enum FieldType {
    Scalar(ScalarKind),
    Message(MessageId),
    Map(ScalarKind, Box<FieldType>),
}

/// A class of scalar types that are wire-compatible with each other (protobuf.dev, "Updating A Message Type").
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScalarKind {
    /// int32, int64, uint32, uint64, bool and enums.
    Varint,
    /// sint32 and sint64.
    Zigzag,
    /// string and bytes.
    Text,
    Fixed32,
    Fixed64,
    Float,
    Double,
}

impl ProtobufGraph {
    pub(super) fn new(file: &FileDescriptor) -> Self {
        let mut builder = Builder {
            own: file,
            messages: vec![Message::default()],
            places: HashMap::new(),
            waiting: Vec::new(),
        };
        let inner = builder.inner(file.messages());
        builder.messages[0].messages = inner;

        // A work list avoids recursion, because chains of message fields can be arbitrarily long.
        while let Some((at, message)) = builder.waiting.pop() {
            builder.messages[at.0] = builder.message(&message);
        }

        Self {
            package: file.package_name().to_owned(),
            messages: builder.messages,
        }
    }

    /// Returns the message that represents the file.
    #[must_use]
    pub const fn root(&self) -> MessageId {
        MessageId(0)
    }

    /// Returns the message with this id.
    ///
    /// # Panics
    /// May panic if the id belongs to another graph.
    #[must_use]
    pub fn get(&self, at: MessageId) -> &Message {
        &self.messages[at.0]
    }
}

struct Builder<'f> {
    own: &'f FileDescriptor,
    messages: Vec<Message>,
    places: HashMap<String, MessageId>,
    waiting: Vec<(MessageId, MessageDescriptor)>,
}

impl Builder<'_> {
    fn id_of(&mut self, message: MessageDescriptor) -> MessageId {
        let next = MessageId(self.messages.len());
        let at = *self
            .places
            .entry(message.full_name().to_owned())
            .or_insert(next);
        if at == next {
            self.messages.push(Message::default());
            self.waiting.push((at, message));
        }
        at
    }

    fn inner(
        &mut self,
        messages: impl Iterator<Item = MessageDescriptor>,
    ) -> BTreeMap<String, MessageId> {
        let messages = messages.filter(|message| !message.is_map_entry());
        messages
            .map(|message| (message.name().to_owned(), self.id_of(message)))
            .collect_map()
    }

    fn message(&mut self, message: &MessageDescriptor) -> Message {
        let package = message.package_name();
        let full = message.full_name();
        let name = full
            .strip_prefix(package)
            .map_or(full, |name| name.trim_start_matches('.'));

        Message {
            name: name.to_owned(),
            is_imported: message.parent_file() != *self.own,
            fields: message
                .fields()
                .map(|field| (field.number(), self.field(&field)))
                .collect_map(),
            messages: self.inner(message.child_messages()),
        }
    }

    fn field(&mut self, field: &FieldDescriptor) -> MessageField {
        let is_optional = field.field_descriptor_proto().proto3_optional();
        let is_plain = field.parent_file().syntax() == Syntax::Proto3
            && field.cardinality() == Cardinality::Optional
            && !is_optional;
        let one_of = field.containing_oneof().filter(|_| !is_optional);

        MessageField {
            name: field.name().to_owned(),
            label: (!is_plain).then(|| field.cardinality()),
            of: self.type_of(field),
            one_of: one_of.map(|one_of| one_of.name().to_owned()),
        }
    }

    fn type_of(&mut self, field: &FieldDescriptor) -> FieldType {
        match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let key = scalar(&entry.map_entry_key_field().kind()).unwrap_or(ScalarKind::Text);
                FieldType::Map(key, Box::new(self.type_of(&entry.map_entry_value_field())))
            }
            Kind::Message(message) => FieldType::Message(self.id_of(message)),
            kind => FieldType::Scalar(scalar(&kind).unwrap_or(ScalarKind::Varint)),
        }
    }
}

/// Returns the compatibility class of a type, or `None` for a message.
const fn scalar(kind: &Kind) -> Option<ScalarKind> {
    Some(match kind {
        Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => {
            ScalarKind::Varint
        }
        Kind::Sint32 | Kind::Sint64 => ScalarKind::Zigzag,
        Kind::String | Kind::Bytes => ScalarKind::Text,
        Kind::Fixed32 | Kind::Sfixed32 => ScalarKind::Fixed32,
        Kind::Fixed64 | Kind::Sfixed64 => ScalarKind::Fixed64,
        Kind::Float => ScalarKind::Float,
        Kind::Double => ScalarKind::Double,
        Kind::Message(_) => return None,
    })
}
