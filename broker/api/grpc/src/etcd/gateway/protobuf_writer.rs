//! Encodes a JSON request as Protobuf. Like etcd, it accepts both spellings of a field's name, integers as numbers or
//! strings, enums as names or numbers, and both base64 alphabets. It ignores unknown fields.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use prost::Message;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value};
use serde_json::{Map, Value as Json};
use tonic::Status;

/// Returns the gRPC message, with its prefix, for the text of a JSON object.
pub(super) fn framed(descriptor: &MessageDescriptor, text: &[u8]) -> Result<Bytes, Status> {
    let object = serde_json::from_slice(text).map_err(|error| {
        Status::invalid_argument(format!("the request is not valid JSON: {error}"))
    })?;

    let encoded = message(descriptor, &object)?.encode_to_vec();
    let length = u32::try_from(encoded.len()).expect("a request is some MiB at most");
    Ok([&[0][..], &length.to_be_bytes(), &encoded].concat().into())
}

/// Converts an object. The JSON parser bounds the depth of the recursion.
fn message(
    descriptor: &MessageDescriptor,
    object: &Map<String, Json>,
) -> Result<DynamicMessage, Status> {
    let mut message = DynamicMessage::new(descriptor.clone());
    for field in descriptor.fields() {
        let json = object
            .get(field.name())
            .or_else(|| object.get(field.json_name()));
        let Some(json) = json.filter(|json| !json.is_null()) else {
            continue;
        };

        if let Some(oneof) = field.containing_oneof()
            && let Some(other) = oneof.fields().find(|other| message.has_field(other))
        {
            return Err(Status::invalid_argument(format!(
                "the fields {} and {} cannot be combined",
                other.name(),
                field.name()
            )));
        }

        let value = if field.is_list() {
            let items = json.as_array().ok_or_else(|| invalid(&field))?;
            let values = items.iter().map(|item| single_value(&field, item));
            Value::List(values.collect::<Result<_, _>>()?)
        } else {
            single_value(&field, json)?
        };
        message.set_field(&field, value);
    }

    Ok(message)
}

fn single_value(field: &FieldDescriptor, json: &Json) -> Result<Value, Status> {
    let value = match (field.kind(), json) {
        (Kind::Message(nested), Json::Object(object)) => {
            Some(Value::Message(message(&nested, object)?))
        }
        (Kind::Bool, Json::Bool(flag)) => Some(Value::Bool(*flag)),
        (Kind::String, Json::String(text)) => Some(Value::String(text.clone())),
        (Kind::Bytes, Json::String(text)) => decode_base64(text).map(Value::Bytes),
        (Kind::Enum(names), Json::String(name)) => names
            .get_value_by_name(name)
            .map(|named| Value::EnumNumber(named.number())),
        (Kind::Enum(_), _) => integer(json).map(Value::EnumNumber),
        (Kind::Int64, _) => integer(json).map(Value::I64),
        _ => None,
    };

    value.ok_or_else(|| invalid(field))
}

fn integer<T: std::str::FromStr>(json: &Json) -> Option<T> {
    match json {
        Json::String(text) => text.parse().ok(),
        Json::Number(number) => number.to_string().trim_end_matches(".0").parse().ok(),
        _ => None,
    }
}

fn decode_base64(text: &str) -> Option<Bytes> {
    // The `base64` command wraps its lines.
    let unwrapped = text.replace(['\r', '\n'], "");
    let digits = unwrapped.trim_end_matches('=');

    let decoded = STANDARD_NO_PAD
        .decode(digits)
        .or_else(|_| URL_SAFE_NO_PAD.decode(digits));
    decoded.ok().map(Bytes::from)
}

fn invalid(field: &FieldDescriptor) -> Status {
    let advice = if field.kind() == Kind::Bytes {
        ": encode it in base64"
    } else {
        ""
    };
    Status::invalid_argument(format!(
        "the field {} has an invalid value{advice}",
        field.name()
    ))
}
