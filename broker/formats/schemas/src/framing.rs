//! Confluent's wire format: the header before a record's key or value that identifies its schema.

use prost_reflect::{FileDescriptor, MessageDescriptor};

/// The first byte of the header, which identifies the format.
const MAGIC: u8 = 0;

/// Returns the schema id and the payload, or `None` if the data has no valid header.
#[must_use]
pub fn split(data: &[u8]) -> Option<(u32, &[u8])> {
    let (head, rest) = data.split_first_chunk::<5>()?;
    let [MAGIC, id @ ..] = head else { return None };
    Some((u32::from_be_bytes(*id), rest))
}

/// Builds the five bytes that precede data written with this schema id.
#[must_use]
pub const fn head(id: u32) -> [u8; 5] {
    let [a, b, c, d] = id.to_be_bytes();
    [MAGIC, a, b, c, d]
}

/// Parses the Protobuf message indexes that follow the schema id: the message's index in the file, then within that
/// message, and so on. Returns them and the payload, or `None` if they are malformed.
#[must_use]
pub fn message(data: &[u8]) -> Option<(Vec<usize>, &[u8])> {
    let (count, mut rest) = number(data)?;
    if count == 0 {
        // A single zero is short for the first message, which is the most common case.
        return Some((vec![0], rest));
    }

    let mut places = Vec::new();
    for _ in 0..Some(count).filter(|count| *count <= MESSAGE_DEPTH_MAX)? {
        let (place, after) = number(rest)?;
        places.push(place);
        rest = after;
    }

    Some((places, rest))
}

/// Encodes the Protobuf message indexes that follow the schema id.
#[must_use]
pub fn message_head(place: &[usize]) -> Vec<u8> {
    if place == [0] {
        return vec![0];
    }

    let mut bytes = Vec::new();
    for number in [place.len()].iter().chain(place) {
        let mut left = (*number as u64) << 1;
        loop {
            let [low, ..] = left.to_le_bytes();
            left >>= 7;
            if left == 0 {
                bytes.push(low & 0x7f);
                break;
            }
            bytes.push(low | 0x80);
        }
    }

    bytes
}

/// Returns the message that these indexes select in `file`.
#[must_use]
pub fn message_at(file: &FileDescriptor, place: &[usize]) -> Option<MessageDescriptor> {
    let (first, within) = place.split_first().unwrap_or((&0, &[]));
    within
        .iter()
        .fold(file.messages().nth(*first), |outer, place| {
            outer?.child_messages().nth(*place)
        })
}

/// The most message indexes in a header.
const MESSAGE_DEPTH_MAX: usize = 100;

/// Reads a zigzag varint that must not be negative, and returns it with the remaining bytes.
fn number(data: &[u8]) -> Option<(usize, &[u8])> {
    let mut value = 0_u64;
    for (at, byte) in data.iter().enumerate().take(5) {
        value |= u64::from(byte & 0x7f) << (7 * at);
        if byte & 0x80 == 0 {
            let found = usize::try_from(value >> 1)
                .ok()
                .filter(|_| value & 1 == 0)?;
            return Some((found, &data[at + 1..]));
        }
    }

    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_and_message_indexes_are_parsed() {
        assert_eq!(split(&[0, 0, 0, 1, 2, 9]), Some((258, &[9][..])));
        assert_eq!(split(&head(258)), Some((258, &[][..])));

        for none in [&[][..], &[0, 0, 0, 1], &[1, 0, 0, 0, 1], b"{\"a\": 1}"] {
            assert_eq!(split(none), None, "{none:?}");
        }
        assert_eq!(message(&[0, 7]), Some((vec![0], &[7][..])));
        assert_eq!(
            message(&[4, 2, 0x80, 1, 7]),
            Some((vec![1, 64], &[7][..])),
            "the 65th in the second"
        );

        for place in [&[0][..], &[1], &[0, 0], &[3, 64, 9000]] {
            assert_eq!(
                message(&message_head(place)),
                Some((place.to_vec(), &[][..]))
            );
        }

        for none in [&[][..], &[4, 2], &[1], &[0xff; 9]] {
            assert_eq!(message(none), None, "{none:?}");
        }
    }
}
