//! Encodes and decodes the protocol that classic consumers embed in JoinGroup and SyncGroup: Kafka's
//! `ConsumerProtocolSubscription` and `ConsumerProtocolAssignment`. Integers are big-endian, strings have an `i16`
//! size, and lists and bytes have an `i32` count.
//!
//! A subscription holds an `i16` version, topics, user data, the owned partitions (from version 1), and further fields
//! that are ignored. An assignment holds an `i16` version, topics with their partitions, and user data.

use super::record::Assignment;
use alloc::borrow::ToOwned;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use raftline_proto::cursor::Reader;
use raftline_proto::limits::TOPIC_NAME_BYTES_MAX;

/// The decoded JoinGroup metadata of a classic consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Subscription {
    /// The names of the subscribed topics.
    pub topics: BTreeSet<String>,
    /// The partitions that a cooperative consumer keeps while it rejoins. Empty for an eager consumer.
    pub owned: Assignment,
    version: i16,
}

impl Subscription {
    /// Decodes a subscription. Returns `None` if it is malformed.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        let (version, topics) = head(&mut reader)?;
        skip_bytes(&mut reader)?;

        let owned = if version >= OWNED_FROM {
            partitions(&mut reader)?
        } else {
            Assignment::new()
        };

        Some(Self {
            topics,
            owned,
            version,
        })
    }

    /// Encodes an assignment in a version that this member can read.
    pub fn assignment(&self, assigned: &Assignment) -> Vec<u8> {
        let mut bytes = self
            .version
            .min(ASSIGNMENT_VERSION_MAX)
            .to_be_bytes()
            .to_vec();
        bytes.extend(count(assigned.len()));

        for (topic, partitions) in assigned {
            let size = i16::try_from(topic.len()).expect("request validation limits name lengths");
            bytes.extend(size.to_be_bytes());
            bytes.extend(topic.as_bytes());
            bytes.extend(count(partitions.len()));
            bytes.extend(
                partitions
                    .iter()
                    .flat_map(|partition| partition.to_be_bytes()),
            );
        }

        // No user data.
        bytes.extend((-1_i32).to_be_bytes());
        bytes
    }
}

/// Returns the topics of an encoded subscription, or `None` if it is malformed.
pub(super) fn topics_of(subscription: &[u8]) -> Option<BTreeSet<String>> {
    head(&mut Reader::new(subscription)).map(|(_, topics)| topics)
}

/// Decodes a `ConsumerProtocolAssignment`. Returns `None` if it is malformed.
#[must_use]
pub fn assignment_of(bytes: &[u8]) -> Option<Assignment> {
    let mut reader = Reader::new(bytes);
    let version = i16::from_be_bytes(reader.array().ok()?);
    if version < 0 {
        None
    } else {
        partitions(&mut reader)
    }
}

/// Reads the version and the topics at the start of a subscription.
fn head(reader: &mut Reader<'_>) -> Option<(i16, BTreeSet<String>)> {
    let version = i16::from_be_bytes(reader.array().ok()?);
    let count = i32::from_be_bytes(reader.array().ok()?);
    if version < 0 || count < 0 {
        return None;
    }

    let mut topics = BTreeSet::new();
    // The loop ends at the first missing string, however large the count is.
    for _ in 0..count {
        topics.insert(topic(reader)?);
    }
    Some((version, topics))
}

fn topic(reader: &mut Reader<'_>) -> Option<String> {
    let size = i16::from_be_bytes(reader.array().ok()?);
    let size = usize::try_from(size)
        .ok()
        .filter(|size| *size <= TOPIC_NAME_BYTES_MAX)?;
    core::str::from_utf8(reader.bytes(size).ok()?)
        .ok()
        .map(ToOwned::to_owned)
}

fn skip_bytes(reader: &mut Reader<'_>) -> Option<()> {
    let size = i32::from_be_bytes(reader.array().ok()?);
    match usize::try_from(size) {
        Ok(size) => reader.bytes(size).ok().map(drop),
        // A size of -1 means null.
        Err(_) => (size == -1).then_some(()),
    }
}

fn partitions(reader: &mut Reader<'_>) -> Option<Assignment> {
    let topics = i32::from_be_bytes(reader.array().ok()?);
    if topics < 0 {
        return None;
    }

    let mut assignment = Assignment::new();
    for _ in 0..topics {
        let name = topic(reader)?;
        let partitions = i32::from_be_bytes(reader.array().ok()?);
        for _ in 0..partitions {
            let partition = i32::from_be_bytes(reader.array().ok()?);
            assignment
                .entry(name.clone())
                .or_default()
                .insert(partition);
        }
    }

    Some(assignment)
}

fn count(count: usize) -> [u8; 4] {
    i32::try_from(count)
        .expect("request validation limits list lengths")
        .to_be_bytes()
}

/// The first subscription version that includes the owned partitions.
const OWNED_FROM: i16 = 1;

/// The newest assignment version. All versions have the same layout.
const ASSIGNMENT_VERSION_MAX: i16 = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_are_decoded_and_malformed_input_is_rejected() {
        let bytes = [
            0, 3, 0, 0, 0, 2, 0, 1, b'a', 0, 2, b'b', b'c', 255, 255, 255, 255,
        ];
        let topics = topics_of(&bytes).expect("a subscription");
        assert_eq!(
            topics
                .iter()
                .map(|topic| topic.as_str())
                .collect::<Vec<_>>(),
            ["a", "bc"]
        );

        for cut in 0..13 {
            assert_eq!(topics_of(&bytes[..cut]), None, "cut {cut}");
        }
        assert_eq!(topics_of(&[0, 0, 127, 255, 255, 255]), None);
    }

    #[test]
    fn owned_partitions_are_decoded_from_version_1() {
        let mut bytes = [0, 1, 0, 0, 0, 1, 0, 1, b'a', 0, 0, 0, 2, 9, 9].to_vec();
        bytes.extend([0, 0, 0, 1, 0, 1, b'a', 0, 0, 0, 2, 0, 0, 0, 4, 0, 0, 0, 7]);
        let read = Subscription::read(&bytes).expect("a subscription");
        let owned: Assignment = [("a".to_owned(), BTreeSet::from([4, 7]))].into();
        assert_eq!(read.owned, owned);

        for cut in 0..bytes.len() {
            assert_eq!(Subscription::read(&bytes[..cut]), None, "cut {cut}");
        }
        bytes[1] = 0;
        assert_eq!(
            Subscription::read(&bytes).expect("an eager one").owned,
            Assignment::new()
        );
    }

    #[test]
    fn assignment_round_trips() {
        let bytes = [0, 3, 0, 0, 0, 0, 255, 255, 255, 255, 0, 0, 0, 0];
        let subscription = Subscription::read(&bytes).expect("a subscription");
        let assigned: Assignment = [
            ("a".to_owned(), BTreeSet::from([0, 2])),
            ("b".to_owned(), BTreeSet::from([1])),
        ]
        .into();
        let written = subscription.assignment(&assigned);
        assert_eq!(written[..2], [0, 3]);
        assert_eq!(assignment_of(&written), Some(assigned));
        assert_eq!(assignment_of(&[]), None);
        assert_eq!(assignment_of(&[0, 0, 127, 255, 255, 255]), None);
    }
}
