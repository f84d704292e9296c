//! The keys of a region as plain values, for `raftline table export`.

use super::Region;
use super::cell::{Cell, CollectionId, Kind};
use super::stream_cells::{Delivery, EntryId, GroupState};
use super::stream_index::StreamIndex;
use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use raftline_proto::resp::request::split_command;

/// A list of byte strings.
pub type Strings = Vec<Vec<u8>>;

/// The milliseconds and the sequence number of a stream's entry.
pub type StreamId = (u64, u64);

/// A key with its whole value.
#[derive(Debug)]
pub struct KeyDump {
    pub database: u8,
    pub name: Vec<u8>,
    /// In milliseconds since 1970.
    pub expires_at: Option<i64>,
    pub value: ValueDump,
}

/// The value of a key.
#[derive(Debug)]
pub enum ValueDump {
    String(Vec<u8>),
    /// Each field, followed by its value.
    Hash(Strings),
    Set(Strings),
    /// Each score, followed by its member.
    SortedSet(Strings),
    List(Strings),
    Stream(StreamDump),
}

/// A stream with its counters and consumer groups.
#[derive(Debug)]
pub struct StreamDump {
    pub entries: BTreeMap<StreamId, Strings>,
    pub last_id: StreamId,
    pub entries_added: i64,
    pub deleted_max: StreamId,
    pub groups: Vec<GroupDump>,
}

/// A consumer group of a stream.
#[derive(Debug)]
pub struct GroupDump {
    pub name: Vec<u8>,
    pub last_delivered: StreamId,
    pub entries_read: Option<i64>,
    pub consumers: Strings,
    pub pending: Vec<PendingDump>,
}

/// A delivery that has not been acknowledged. The stream may no longer have its entry.
#[derive(Debug)]
pub struct PendingDump {
    pub id: StreamId,
    pub consumer: Vec<u8>,
    /// In milliseconds since 1970.
    pub delivered_at: i64,
    pub deliveries: i64,
}

impl Region {
    /// Returns the keys of all databases in the owned slots, including expired keys that are not yet deleted.
    pub fn dump(&self) -> impl Iterator<Item = KeyDump> + '_ {
        let store = &self.db.store;
        let slots = store.owned();
        store
            .all_keys_of(&slots, 0)
            .filter(move |key| store.is_current(key))
            .map(move |key| KeyDump {
                database: key.database(),
                name: key.name().to_vec(),
                expires_at: key.info().expires_at,
                value: self.dump_value(key),
            })
    }

    fn dump_value(&self, key: &Cell) -> ValueDump {
        let id = key.info().collection;
        let collection = self.db.store.collection(id);
        let strings = |parts: fn(&Cell) -> Vec<&[u8]>| -> Strings {
            collection
                .elements
                .iter()
                .flat_map(parts)
                .map(<[u8]>::to_vec)
                .collect()
        };

        match id.and_then(CollectionId::kind) {
            None => ValueDump::String(key.value().to_vec()),
            Some(Kind::Hash) => ValueDump::Hash(strings(|cell| vec![cell.name(), cell.payload()])),
            Some(Kind::Set) => ValueDump::Set(strings(|cell| vec![cell.name()])),
            Some(Kind::SortedSet) => {
                ValueDump::SortedSet(strings(|cell| vec![cell.payload(), cell.name()]))
            }
            Some(Kind::List) => ValueDump::List(strings(|cell| vec![cell.payload()])),
            Some(Kind::Stream) => ValueDump::Stream(dump_stream(collection.stream())),
        }
    }
}

fn dump_stream(stream: &StreamIndex) -> StreamDump {
    let mut entries = BTreeMap::new();
    let mut fields = Vec::new();
    for (id, cell) in stream.entries() {
        split_command(cell.payload(), &mut fields)
            .expect("entries are checked when they are stored");
        entries.insert(
            plain(id),
            fields.iter().map(|field| field.to_vec()).collect(),
        );
    }

    let state = stream.state();
    StreamDump {
        entries,
        last_id: plain(state.last_id),
        entries_added: state.entries_added,
        deleted_max: plain(state.deleted_max),
        groups: stream
            .groups()
            .iter()
            .map(|(name, group)| dump_group(stream, name, group))
            .collect(),
    }
}

fn dump_group(stream: &StreamIndex, name: &[u8], group: &GroupState) -> GroupDump {
    let content = stream.content(group);
    let pending = content.pending.iter().map(|(id, cell)| {
        let delivery = Delivery::of(cell);
        PendingDump {
            id: plain(*id),
            consumer: delivery.consumer.to_vec(),
            delivered_at: delivery.at,
            deliveries: delivery.count,
        }
    });

    GroupDump {
        name: name.to_vec(),
        last_delivered: plain(group.last_delivered),
        entries_read: group.entries_read,
        consumers: content.consumers.keys().cloned().collect(),
        pending: pending.collect(),
    }
}

const fn plain(id: EntryId) -> StreamId {
    (id.millis, id.sequence)
}
