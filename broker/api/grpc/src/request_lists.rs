//! Measures the lists of an encoded request without decoding it. The descriptors of the proto files drive the walk,
//! so it covers every method of their services.

use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{DescriptorPool, Kind, MessageDescriptor};
use raftline_proto::{api, backup_api, balancer_api, link_api, management, queues};
use raftline_services::admission::list_memory::ListSize;
use std::sync::LazyLock;

/// Returns the size of the lists of `message`, the request to the method at `path`.
pub(crate) fn measure(path: &str, message: &[u8]) -> ListSize {
    let mut size = ListSize::default();
    if message.len() > UNMEASURED_BYTES_MAX
        && let Some(descriptor) = request_descriptor(path)
    {
        // The decoder stops at a malformed field too, and reports it.
        let _ = walk(&descriptor, message, 0, &mut size);
    }
    size
}

fn request_descriptor(path: &str) -> Option<MessageDescriptor> {
    let (service, name) = path.strip_prefix('/')?.split_once('/')?;
    let service = DESCRIPTORS.get_service_by_name(service)?;
    let method = service.methods().find(|method| method.name() == name)?;
    Some(method.input())
}

/// Adds a message's lists to `size`. No request type contains itself, so the recursion is shallow.
fn walk(
    descriptor: &MessageDescriptor,
    mut rest: &[u8],
    depth: usize,
    size: &mut ListSize,
) -> Option<()> {
    let mut name_bytes = 0;
    let mut numbers = 0;
    let mut singular_fields = 0;

    while !rest.is_empty() && !size.is_too_long() {
        let (number, wire_type) = decode_key(&mut rest).ok()?;
        let length = match wire_type {
            WireType::Varint => rest.iter().position(|byte| *byte < CONTINUATION_BIT)? + 1,
            WireType::ThirtyTwoBit => size_of::<u32>(),
            WireType::SixtyFourBit => size_of::<u64>(),
            WireType::LengthDelimited => usize::try_from(decode_varint(&mut rest).ok()?).ok()?,
            // proto3 has no groups. The decoder skips one, so it could hide lists from this walk.
            WireType::StartGroup | WireType::EndGroup => {
                size.elements = usize::MAX;
                return None;
            }
        };
        let value = rest.split_off(..length)?;
        let Some(field) = descriptor.get_field(number) else {
            size.elements += 1;
            continue;
        };

        match field.kind() {
            Kind::Message(nested) => {
                size.elements += 1;
                walk(&nested, value, depth + 1, size)?;
            }
            Kind::String | Kind::Bytes if field.is_list() => size.elements += 1,
            _ if field.is_list() => {
                let count = value
                    .iter()
                    .filter(|byte| **byte < CONTINUATION_BIT)
                    .count();
                numbers += count;
                size.elements += count.max(1);
            }
            kind => {
                if depth > 0 && matches!(kind, Kind::String) {
                    name_bytes += value.len();
                }

                // A singular field may occur any number of times, and each occurrence is decoded.
                singular_fields += 1;
                if singular_fields > descriptor.fields().len() {
                    size.elements += 1;
                }
            }
        }
    }

    size.repeated_name_bytes += name_bytes * numbers;
    Some(())
}

static DESCRIPTORS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let files = [
        api::FILE_DESCRIPTOR_SET,
        queues::FILE_DESCRIPTOR_SET,
        link_api::FILE_DESCRIPTOR_SET,
        backup_api::FILE_DESCRIPTOR_SET,
        balancer_api::FILE_DESCRIPTOR_SET,
        management::FILE_DESCRIPTOR_SET,
    ]
    .concat();
    DescriptorPool::decode(&*files).expect("the descriptors are a compiler's")
});

/// A message up to this size is too short for lists that matter.
const UNMEASURED_BYTES_MAX: usize = 1 << 10;

/// The bit that is set in every byte of a varint but the last.
const CONTINUATION_BIT: u8 = 0x80;

#[cfg(test)]
mod tests {
    use super::*;

    const PATH: &str = "/raftline.api.v1.Broker/MovePartition";

    // Encoded fields of that method's request.
    const TOPIC: [u8; 2] = [0x0a, 0];
    const PARTITION: [u8; 2] = [0x10, 1];
    const REPLICA: [u8; 2] = [0x18, 1];
    const NO_REPLICAS: [u8; 2] = [0x1a, 0];

    #[test]
    fn the_walk_ends_at_the_limit_whichever_field_is_repeated() {
        let repeats = 1_000_000;

        for field in [TOPIC, PARTITION, REPLICA, NO_REPLICAS] {
            let size = measure(PATH, &field.repeat(repeats));
            assert!(size.is_too_long(), "{field:?}");
            assert!(size.elements < repeats / 2, "{field:?}");
        }
    }

    #[test]
    fn numbers_before_a_malformed_field_are_counted() {
        let mut message = [TOPIC, PARTITION].concat();
        message.extend(REPLICA.repeat(2000));
        assert_eq!(measure(PATH, &message).elements, 2000);

        message.push(CONTINUATION_BIT);
        assert_eq!(measure(PATH, &message).elements, 2000);
    }
}
