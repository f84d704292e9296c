//! Keys, key ranges, revisions and lease ids, and their forms in etcd's messages.

use bytes::Bytes;
use raftline_proto::etcdserverpb::{DeleteRangeRequest, RangeRequest, ResponseHeader};
use raftline_proto::mvccpb;
use std::fmt;

/// One version of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyValue {
    pub key: Bytes,
    pub value: Bytes,
    /// The revision that created the key. A key that is deleted and written again gets a new one.
    pub create_revision: Revision,
    /// The revision that wrote this version.
    pub mod_revision: Revision,
    /// The number of writes since the key was created, starting at 1.
    pub version: u64,
    /// The lease whose end deletes the key.
    pub lease: Option<LeaseId>,
}

impl KeyValue {
    pub(super) fn from_wire(entry: mvccpb::KeyValue) -> Self {
        Self {
            key: entry.key,
            value: entry.value,
            create_revision: Revision(unsigned(entry.create_revision)),
            mod_revision: Revision(unsigned(entry.mod_revision)),
            version: unsigned(entry.version),
            lease: (entry.lease != 0).then_some(LeaseId(entry.lease)),
        }
    }
}

/// A point in a table's history. An empty table is at revision 1, and each request that changes keys adds 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision(pub u64);

impl Revision {
    /// Returns the revision that follows this one.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    pub(super) fn of(header: Option<&ResponseHeader>) -> Self {
        Self(header.map_or(0, |header| unsigned(header.revision)))
    }

    pub(super) fn to_wire(self) -> i64 {
        signed(self.0)
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

/// The id of a lease in one table. It is displayed in hexadecimal, as `etcdctl` expects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseId(pub i64);

impl fmt::Display for LeaseId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::LowerHex::fmt(&self.0, formatter)
    }
}

/// A set of adjacent keys. Keys are ordered by their bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRange {
    pub(super) key: Bytes,
    /// The exclusive upper bound. As in etcd's API, no bytes select only `key`, and one zero byte means no bound.
    pub(super) range_end: Bytes,
}

impl KeyRange {
    /// Selects the whole table.
    #[must_use]
    pub fn all() -> Self {
        Self::starting_at(ZERO_BYTE)
    }

    /// Selects exactly one key.
    #[must_use]
    pub fn key(key: impl AsRef<[u8]>) -> Self {
        Self {
            key: Bytes::copy_from_slice(key.as_ref()),
            range_end: Bytes::new(),
        }
    }

    /// Selects the keys that start with `prefix`. An empty prefix selects the whole table.
    #[must_use]
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
        let prefix = prefix.as_ref();
        let Some(last) = prefix.iter().rposition(|byte| *byte < u8::MAX) else {
            return Self::starting_at(prefix);
        };
        let mut up_to = prefix[..=last].to_vec();
        up_to[last] += 1;
        Self::between(prefix, up_to)
    }

    /// Selects `from` and all greater keys.
    #[must_use]
    pub fn starting_at(from: impl AsRef<[u8]>) -> Self {
        // Brokers reject the empty key, and the zero byte is the next one.
        let key = Bytes::copy_from_slice(from.as_ref().max(ZERO_BYTE));
        Self {
            key,
            range_end: Bytes::from_static(ZERO_BYTE),
        }
    }

    /// Selects the keys from `from` (inclusive) up to `up_to` (exclusive).
    #[must_use]
    pub fn between(from: impl AsRef<[u8]>, up_to: impl AsRef<[u8]>) -> Self {
        if up_to.as_ref() <= ZERO_BYTE {
            // No key is below these two bounds, but on the wire they would select one key or all keys.
            return Self {
                key: Bytes::from_static(&[1]),
                range_end: Bytes::from_static(&[1]),
            };
        }

        Self {
            range_end: Bytes::copy_from_slice(up_to.as_ref()),
            ..Self::starting_at(from)
        }
    }

    pub(super) fn into_read(self) -> RangeRequest {
        RangeRequest {
            key: self.key,
            range_end: self.range_end,
            ..RangeRequest::default()
        }
    }

    pub(super) fn into_delete(self) -> DeleteRangeRequest {
        DeleteRangeRequest {
            key: self.key,
            range_end: self.range_end,
            prev_kv: false,
        }
    }
}

/// Converts a count or revision from etcd's API, which uses signed numbers but sends no negative ones.
pub(super) fn unsigned(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

/// Converts a number for etcd's API, saturating at its maximum.
pub(super) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

const ZERO_BYTE: &[u8] = &[0];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_end_before_the_next_prefix() {
        assert_eq!(KeyRange::prefix("a/"), KeyRange::between("a/", "a0"));
        assert_eq!(
            KeyRange::prefix(b"a\xff\xff"),
            KeyRange::between(b"a\xff\xff", "b")
        );
        assert_eq!(KeyRange::prefix(b"\xff"), KeyRange::starting_at(b"\xff"));
        assert_eq!(KeyRange::prefix(""), KeyRange::all());
    }

    #[test]
    fn the_lowest_upper_bounds_select_nothing() {
        for range in [KeyRange::between("a", ""), KeyRange::between("", "\0")] {
            assert!(
                range.key == range.range_end && range.range_end != ZERO_BYTE,
                "{range:?}"
            );
        }
    }
}
