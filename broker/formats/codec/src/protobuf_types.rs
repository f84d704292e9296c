//! Protobuf's well-known types, whose JSON form is not an object with their fields.

use prost_reflect::MessageDescriptor;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WellKnown {
    Any,
    Timestamp,
    Duration,
    FieldMask,
    /// A type that is shown as its first field: a wrapped scalar, a `Struct` or a `ListValue`.
    Wrapper,
    /// Any JSON value.
    Value,
    Empty,
}

impl WellKnown {
    pub(crate) fn of(kind: &MessageDescriptor) -> Option<Self> {
        Some(match kind.full_name().strip_prefix("google.protobuf.")? {
            "Any" => Self::Any,
            "Timestamp" => Self::Timestamp,
            "Duration" => Self::Duration,
            "FieldMask" => Self::FieldMask,
            "Struct" | "ListValue" | "BoolValue" | "StringValue" | "BytesValue" => Self::Wrapper,
            "Int32Value" | "Int64Value" | "UInt32Value" | "UInt64Value" => Self::Wrapper,
            "FloatValue" | "DoubleValue" => Self::Wrapper,
            "Value" => Self::Value,
            "Empty" => Self::Empty,
            _ => return None,
        })
    }
}

/// Returns the type that an `Any` names, if its schema has that type.
pub(crate) fn payload_type(any: &MessageDescriptor, url: &str) -> Option<MessageDescriptor> {
    let (_, name) = url.rsplit_once('/')?;
    any.parent_pool().get_message_by_name(name)
}

pub(crate) const TYPE_MEMBER: &str = "@type";
/// The member that holds an undecoded payload in base64. No field can have this name.
pub(crate) const BYTES_MEMBER: &str = "@value";
/// The member that holds a payload of a well-known type.
pub(crate) const VALUE_MEMBER: &str = "value";
