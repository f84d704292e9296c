//! One version of a key, stored in a single shared allocation.

use super::limits::ENTRY_OVERHEAD_BYTES;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::borrow::Borrow;
use core::cmp::Ordering;
use raftline_proto::mvccpb::KeyValue;

/// A key with its value and revisions, or the deletion of a key. Entries compare by key only, so that a set of them
/// serves as a map.
///
/// The bytes are the four numbers of [`Stamps`], the key's length, the key and the value.
#[derive(Clone, Debug)]
pub struct Entry(Arc<[u8]>);

/// The numbers that a version of a key carries. A deletion has only `revision`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamps {
    /// The revision that wrote this version.
    pub revision: i64,
    /// The revision that created the key.
    pub created: i64,
    /// The number of puts since the key was created; 0 for a deletion.
    pub version: i64,
    /// The id of the key's lease, or 0.
    pub lease: i64,
}

const LENGTH_AT: usize = 32;
const KEY_AT: usize = 36;

impl Entry {
    pub fn new(key: &[u8], value: &[u8], stamps: Stamps) -> Self {
        let mut bytes = Vec::with_capacity(KEY_AT + key.len() + value.len());
        for number in [
            stamps.revision,
            stamps.created,
            stamps.version,
            stamps.lease,
        ] {
            bytes.extend_from_slice(&number.to_ne_bytes());
        }

        bytes.extend_from_slice(
            &u32::try_from(key.len())
                .expect("a key fits a batch")
                .to_ne_bytes(),
        );
        bytes.extend_from_slice(key);
        bytes.extend_from_slice(value);
        Self(bytes.into())
    }

    pub fn deletion(key: &[u8], revision: i64) -> Self {
        Self::new(
            key,
            &[],
            Stamps {
                revision,
                ..Stamps::default()
            },
        )
    }

    pub fn key(&self) -> &[u8] {
        &self.0[KEY_AT..self.value_at()]
    }

    pub fn value(&self) -> &[u8] {
        &self.0[self.value_at()..]
    }

    pub fn revision(&self) -> i64 {
        i64::from_ne_bytes(self.field(0))
    }

    pub fn created(&self) -> i64 {
        i64::from_ne_bytes(self.field(8))
    }

    pub fn version(&self) -> i64 {
        i64::from_ne_bytes(self.field(16))
    }

    pub fn stamps(&self) -> Stamps {
        let [revision, created, version, lease] =
            [0, 8, 16, 24].map(|at| i64::from_ne_bytes(self.field(at)));
        Stamps {
            revision,
            created,
            version,
            lease,
        }
    }

    /// Returns whether both entries are the same allocation, and thus the same version.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    pub fn is_deletion(&self) -> bool {
        self.version() == 0
    }

    /// Returns the bytes that the entry counts against the quota and other limits.
    pub fn cost(&self) -> u64 {
        (self.0.len() - KEY_AT) as u64 + ENTRY_OVERHEAD_BYTES
    }

    /// Returns the cost of this key's deletion.
    pub fn key_cost(&self) -> u64 {
        self.key().len() as u64 + ENTRY_OVERHEAD_BYTES
    }

    /// Converts the entry to its form in a response, without copying the key or the value.
    pub fn to_message(&self) -> KeyValue {
        let Stamps {
            revision,
            created,
            version,
            lease,
        } = self.stamps();

        let mut key = Bytes::from_owner(Arc::clone(&self.0));
        let value = key.split_off(self.value_at());
        let key = key.split_off(KEY_AT);
        KeyValue {
            key,
            create_revision: created,
            mod_revision: revision,
            version,
            value,
            lease,
        }
    }

    fn value_at(&self) -> usize {
        KEY_AT + u32::from_ne_bytes(self.field(LENGTH_AT)) as usize
    }

    fn field<const N: usize>(&self, at: usize) -> [u8; N] {
        *self.0[at..].first_chunk().expect("an entry has all fields")
    }
}

impl Borrow<[u8]> for Entry {
    fn borrow(&self) -> &[u8] {
        self.key()
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Entry {}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Entry {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(other.key())
    }
}
