//! Converts the messages of `management.proto` to and from the JSON that the pages use.

use crate::json::HttpError;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, SerializeOptions};
use raftline_proto::{api, management};
use serde_json::Value;
use std::sync::LazyLock;

static DESCRIPTORS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let files = [api::FILE_DESCRIPTOR_SET, management::FILE_DESCRIPTOR_SET].concat();
    DescriptorPool::decode(&*files).expect("the descriptors are a compiler's")
});

/// Reads the message with this name.
pub(super) fn parse<M: Message + Default>(name: &str, json: Value) -> Result<M, HttpError> {
    let message = DynamicMessage::deserialize(descriptor(name), json);
    let message = message
        .map_err(|error| HttpError::malformed(format!("the body is not a {name}: {error}")))?;
    Ok(message
        .transcode_to()
        .expect("the descriptor is that of the type"))
}

/// Writes the message with this name, with the fields' own names and with numbers for 64-bit integers.
pub(super) fn render(name: &str, message: &impl Message) -> String {
    let options = SerializeOptions::new()
        .use_proto_field_name(true)
        .skip_default_fields(false)
        .stringify_64_bit_integers(false);

    let mut dynamic = DynamicMessage::new(descriptor(name));
    dynamic
        .transcode_from(message)
        .expect("the descriptor is that of the type");

    let mut serializer = serde_json::Serializer::new(Vec::new());
    dynamic
        .serialize_with_options(&mut serializer, &options)
        .expect("writing to memory succeeds");
    String::from_utf8(serializer.into_inner()).expect("JSON is UTF-8")
}

pub(super) fn descriptor(name: &str) -> prost_reflect::MessageDescriptor {
    let descriptor = DESCRIPTORS.get_message_by_name(&format!("raftline.management.v1.{name}"));
    descriptor.expect("management.proto has the message")
}
