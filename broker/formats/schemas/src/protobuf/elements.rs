//! Helpers for Protobuf descriptors that are held as dynamic messages. Unlike the generated descriptor types, dynamic
//! messages keep custom options and the fields that Protobuf editions add.

use prost_reflect::{DynamicMessage, MessageDescriptor, ReflectMessage, Value};

/// The descriptor fields that lead from a file to every element that can have options.
const CHILDREN: [&str; 10] = [
    "message_type",
    "nested_type",
    "enum_type",
    "value",
    "field",
    "extension",
    "oneof_decl",
    "extension_range",
    "service",
    "method",
];

/// Visits a file and every element in it, always in the same order. The visitor gets the element's full name.
pub(super) fn walk(file: &mut DynamicMessage, visit: &mut dyn FnMut(&mut DynamicMessage, &str)) {
    let package = string(file, "package");
    walk_element(file, &package, visit);
}

fn walk_element(
    element: &mut DynamicMessage,
    name: &str,
    visit: &mut dyn FnMut(&mut DynamicMessage, &str),
) {
    visit(element, name);
    for field in CHILDREN {
        if !element.has_field_by_name(field) {
            continue;
        }

        let children = element
            .get_field_by_name_mut(field)
            .and_then(Value::as_list_mut);
        for child in children
            .into_iter()
            .flatten()
            .filter_map(Value::as_message_mut)
        {
            let child_name = format!("{name}.{}", string(child, "name"));
            walk_element(child, child_name.trim_start_matches('.'), visit);
        }
    }
}

/// Returns a string field, or the empty string if it is not set.
pub(super) fn string(element: &DynamicMessage, field: &str) -> String {
    element
        .get_field_by_name(field)
        .and_then(|value| value.as_str().map(str::to_owned))
        .unwrap_or_default()
}

/// Returns a copy of a field's value if the field is set.
pub(super) fn present(element: &DynamicMessage, field: &str) -> Option<Value> {
    element
        .get_field_by_name(field)
        .filter(|_| element.has_field_by_name(field))
        .map(|value| value.into_owned())
}

pub(super) fn take_options(element: &mut DynamicMessage) -> Option<DynamicMessage> {
    match element.take_field_by_name("options")? {
        Value::Message(options) => Some(options),
        _ => None,
    }
}

/// Returns the type of a `FileDescriptorProto` in the built-in `descriptor.proto`.
pub(super) fn file_type() -> MessageDescriptor {
    prost_reflect::prost_types::FileDescriptorProto::default().descriptor()
}
