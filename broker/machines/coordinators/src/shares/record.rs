//! The records of `__share_group_state`, and the state that they build.
//!
//! A key is an `i16` type, the group id as a Kafka string, and the fields of its [`Item`]. A value is a message of
//! `shares.proto`. The types are above Kafka's, whose tools skip records of unknown types.

use crate::fields::{
    Read, RecordError, int16, int32, put_int16, put_int32, put_text, put_uuid, text, uuid,
};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use raftline_machines::machine::{EncodedRecord, LoadError};
use raftline_proto::cursor::{Reader, Writer};
use raftline_proto::ids::TopicId;
use raftline_proto::shares::{Group, Head, Member, Message, Topic};

/// A change to one item of one group.
#[derive(Clone, Debug, PartialEq)]
pub struct ShareRecord {
    pub(super) group: String,
    pub(super) item: Item,
    /// `None` deletes the item.
    pub(super) value: Option<Value>,
}

/// The name of a stored value within its group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Item {
    Group,
    Member(String),
    Topic(TopicId),
    /// The progress in a partition of a topic.
    Head(TopicId, i32),
    /// A numbered page of that partition's unfinished records.
    Page(TopicId, i32, u32),
}

/// The value of the [`Item`] with the same name.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Value {
    Group(Group),
    Member(Member),
    Topic(Topic),
    Head(Head),
    /// An encoded page, which only a queue reads.
    Page(Bytes),
}

/// The items of all groups. Invariant: no inner map is empty.
#[derive(Debug, Default, PartialEq)]
pub(super) struct ShareStore {
    pub groups: BTreeMap<String, BTreeMap<Item, Value>>,
    /// An estimate of the memory in use.
    pub bytes: usize,
}

impl ShareStore {
    /// Applies a record, and returns the record that reverts it.
    pub fn apply(&mut self, ShareRecord { group, item, value }: ShareRecord) -> ShareRecord {
        self.bytes += value.as_ref().map_or(0, Value::bytes);
        let items = self.groups.entry(group.clone()).or_default();
        let before = match value {
            Some(value) => items.insert(item.clone(), value),
            None => items.remove(&item),
        };
        if items.is_empty() {
            self.groups.remove(&group);
        }

        self.bytes -= before.as_ref().map_or(0, Value::bytes);
        ShareRecord {
            group,
            item,
            value: before,
        }
    }

    /// Returns a group's items in order, starting at `first`.
    pub fn items(
        &self,
        group: &str,
        first: Item,
    ) -> impl Iterator<Item = (&Item, &Value)> + use<'_> {
        self.groups
            .get(group)
            .map(|items| items.range(first..))
            .into_iter()
            .flatten()
    }

    /// Returns the group's epoch, or `None` if the group does not exist.
    pub fn epoch(&self, group: &str) -> Option<i32> {
        let Value::Group(found) = self.get(group, &Item::Group)? else {
            return None;
        };
        Some(found.epoch)
    }

    pub fn member(&self, group: &str, id: &str) -> Option<&Member> {
        let Value::Member(found) = self.get(group, &Item::Member(id.into()))? else {
            return None;
        };
        Some(found)
    }

    pub fn members(&self, group: &str) -> impl Iterator<Item = (&String, &Member)> + use<'_> {
        self.items(group, Item::Member(String::new()))
            .map_while(|entry| {
                let (Item::Member(id), Value::Member(member)) = entry else {
                    return None;
                };
                Some((id, member))
            })
    }

    /// Returns how many of a topic's partitions the group has been assigned, or `None` if it never read the topic.
    pub fn assigned_partitions(&self, group: &str, topic: TopicId) -> Option<i32> {
        let Value::Topic(found) = self.get(group, &Item::Topic(topic))? else {
            return None;
        };
        Some(found.partitions)
    }

    pub fn head(&self, group: &str, topic: TopicId, index: i32) -> Option<Head> {
        let Value::Head(found) = self.get(group, &Item::Head(topic, index))? else {
            return None;
        };
        Some(*found)
    }

    /// Returns the group's progress in each partition of a topic.
    pub fn heads(&self, group: &str, topic: TopicId) -> impl Iterator<Item = Head> + use<'_> {
        self.items(group, Item::Head(topic, 0))
            .map_while(move |entry| {
                let (Item::Head(of_topic, _), Value::Head(head)) = entry else {
                    return None;
                };
                (*of_topic == topic).then_some(*head)
            })
    }

    pub fn pages(
        &self,
        group: &str,
        topic: TopicId,
        index: i32,
    ) -> impl Iterator<Item = (u32, &Bytes)> + use<'_> {
        self.items(group, Item::Page(topic, index, 0))
            .map_while(move |entry| {
                let (Item::Page(of_topic, of_index, id), Value::Page(content)) = entry else {
                    return None;
                };
                ((*of_topic, *of_index) == (topic, index)).then_some((*id, content))
            })
    }

    fn get(&self, group: &str, item: &Item) -> Option<&Value> {
        self.groups.get(group)?.get(item)
    }
}

impl Item {
    pub const fn topic(&self) -> Option<TopicId> {
        match self {
            Self::Group | Self::Member(_) => None,
            Self::Topic(topic) | Self::Head(topic, _) | Self::Page(topic, ..) => Some(*topic),
        }
    }
}

impl Value {
    fn bytes(&self) -> usize {
        ITEM_BYTES
            + match self {
                Self::Group(_) | Self::Topic(_) | Self::Head(_) => 0,
                Self::Member(member) => {
                    member.encoded_len() + member.topics.len() * size_of::<String>()
                }
                Self::Page(content) => content.len(),
            }
    }

    fn encode(&self) -> Vec<u8> {
        match self {
            Self::Group(group) => group.encode_to_vec(),
            Self::Member(member) => member.encode_to_vec(),
            Self::Topic(topic) => topic.encode_to_vec(),
            Self::Head(head) => head.encode_to_vec(),
            Self::Page(content) => content.to_vec(),
        }
    }
}

impl ShareRecord {
    pub(super) fn encode(&self) -> EncodedRecord {
        let mut key = Writer::default();
        let kind = match self.item {
            Item::Group => GROUP,
            Item::Member(_) => MEMBER,
            Item::Topic(_) => TOPIC,
            Item::Head(..) => HEAD,
            Item::Page(..) => PAGE,
        };
        put_int16(&mut key, kind);
        put_text(&mut key, &self.group);

        if let Some(topic) = self.item.topic() {
            put_uuid(&mut key, topic.0);
        }

        match &self.item {
            Item::Group | Item::Topic(_) => {}
            Item::Member(id) => put_text(&mut key, id),
            Item::Head(_, index) => put_int32(&mut key, *index),
            Item::Page(_, index, id) => {
                put_int32(&mut key, *index);
                put_int32(&mut key, id.cast_signed());
            }
        }

        (key.into_bytes(), self.value.as_ref().map(Value::encode)).into()
    }

    pub(super) fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Self, LoadError> {
        let (group, item) = decode_key(key)?;
        let value = value.map(|bytes| match item {
            Item::Group => Group::decode(bytes).map(Value::Group),
            Item::Member(_) => Member::decode(bytes).map(Value::Member),
            Item::Topic(_) => Topic::decode(bytes).map(Value::Topic),
            Item::Head(..) => Head::decode(bytes).map(Value::Head),
            Item::Page(..) => Ok(Value::Page(Bytes::copy_from_slice(bytes))),
        });

        Ok(Self {
            value: value.transpose().map_err(LoadError::unreadable)?,
            group,
            item,
        })
    }
}

fn decode_key(key: &[u8]) -> Read<(String, Item)> {
    let reader = &mut Reader::new(key);
    let kind = int16(reader)?;
    let group = text(reader)?;
    let item = match kind {
        GROUP => Item::Group,
        MEMBER => Item::Member(text(reader)?),
        TOPIC => Item::Topic(TopicId(uuid(reader)?)),
        HEAD => Item::Head(TopicId(uuid(reader)?), int32(reader)?),
        PAGE => Item::Page(
            TopicId(uuid(reader)?),
            int32(reader)?,
            int32(reader)?.cast_unsigned(),
        ),
        found => return Err(RecordError::Kind { found }),
    };

    reader.finish()?;
    Ok((group, item))
}

const GROUP: i16 = 10_000;
const MEMBER: i16 = 10_001;
const TOPIC: i16 = 10_002;
const HEAD: i16 = 10_003;
const PAGE: i16 = 10_004;

/// The approximate memory of an item without its variable-length fields.
const ITEM_BYTES: usize = 256;
