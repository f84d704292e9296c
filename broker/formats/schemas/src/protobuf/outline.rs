//! A JSON summary of a Protobuf schema, for decoders that have no Protobuf compiler.

use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};
use serde_json::{Value, json};

/// Summarises a Protobuf file as a JSON object. Its key `top` lists the top-level messages in order. `messages` maps
/// each full name to the message's fields by number, and `enums` does the same for enum values.
#[must_use]
pub fn outline(file: &FileDescriptor) -> Value {
    let pool = file.parent_pool();
    let name = |message: MessageDescriptor| message.full_name().to_owned();
    let messages = pool.all_messages().map(|message| {
        let fields: Value = message
            .fields()
            .map(|it| (it.number().to_string(), field(&it)))
            .collect();
        let nested: Value = message.child_messages().map(name).collect();
        (name(message), json!({ "fields": fields, "nested": nested }))
    });

    let enums = pool.all_enums().map(|known| {
        (
            known.full_name().to_owned(),
            known
                .values()
                .map(|it| (it.number().to_string(), it.name().to_owned()))
                .collect::<Value>(),
        )
    });
    json!({ "top": file.messages().map(name).collect::<Value>(), "messages": messages.collect::<Value>(), "enums": enums.collect::<Value>() })
}

fn field(field: &FieldDescriptor) -> Value {
    let (kind, of) = match field.kind() {
        Kind::Message(message) => ("message".to_owned(), Some(message.full_name().to_owned())),
        Kind::Enum(known) => ("enum".to_owned(), Some(known.full_name().to_owned())),
        _ => (
            field
                .field_descriptor_proto()
                .r#type()
                .as_str_name()
                .trim_start_matches("TYPE_")
                .to_lowercase(),
            None,
        ),
    };

    json!({ "name": field.name(), "type": kind, "of": of, "repeated": field.is_list() || field.is_map() })
}
