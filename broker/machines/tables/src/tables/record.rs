//! The records in a table's topic. Consumers read them as a change feed, so `docs/tables.md` documents this format.
//! All numbers in headers are decimal text.

use super::deletions::{DeletionId, DeletionScope};
use super::entry::{Entry, Stamps};
use alloc::boxed::Box;
use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;
use raftline_machines::machine::{EncodedRecord, LoadError};
use raftline_proto::batch::Record;

/// One change to a table's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableRecord(pub(super) Update);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Update {
    /// A key was written or deleted.
    Key(Entry),
    /// A lease was granted or changed. `None` means that it ended.
    Lease(i64, Option<LeaseTerms>),
    /// All keys of a range or lease were deleted. `None` means that their tombstones are now in the log too.
    Deletion(DeletionId, Option<Box<DeletionScope>>),
    /// The changes so far are complete. Every batch ends with this record.
    Summary(Summary),
}

/// The durable part of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LeaseTerms {
    /// The granted time to live, in seconds.
    pub ttl: i64,
    /// The seconds that were left at the last checkpoint, or 0 if the lease was renewed since.
    pub remaining: i64,
}

/// The counters of a table. They have a record of their own, because compaction removes tombstones and with them the
/// revision of the last change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Summary {
    pub revision: i64,
    /// The revision before which clients have discarded the history, or -1.
    pub compacted: i64,
    /// A hash of the cluster's id and of the number of unsafe recoveries. It is 0 before the first summary.
    pub lineage: i64,
    /// A checksum of all keys and leases, with which a replica verifies the state that it built from a compacted log.
    pub digest: i64,
}

impl Default for Summary {
    fn default() -> Self {
        Self {
            revision: 1,
            compacted: -1,
            lineage: 0,
            digest: 0,
        }
    }
}

/// The prefix of the keys that are not a user's. A user's key that starts with it gets [`ESCAPED`] in front.
const RESERVED: &[u8] = b"__raftline/";
const ESCAPED: &[u8] = b"__raftline/key/";
const LEASE: &[u8] = b"__raftline/lease/";
const DELETION: &[u8] = b"__raftline/deletion/";
const SUMMARY: &[u8] = b"__raftline/summary";

impl TableRecord {
    pub(super) const fn is_summary(&self) -> bool {
        matches!(self.0, Update::Summary(_))
    }

    pub(super) fn encode(&self) -> EncodedRecord {
        let record = |key, value, numbers: &[(&'static str, i64)]| {
            let set = numbers.iter().filter(|(_, number)| *number != 0);
            let headers = set
                .map(|(name, number)| (*name, number.to_string().into_bytes()))
                .collect();
            EncodedRecord {
                key,
                value,
                headers,
            }
        };

        match &self.0 {
            Update::Key(entry) => {
                let Stamps {
                    revision,
                    created,
                    version,
                    lease,
                } = entry.stamps();

                let prefix = if entry.key().starts_with(RESERVED) {
                    ESCAPED
                } else {
                    &[]
                };

                record(
                    [prefix, entry.key()].concat(),
                    (!entry.is_deletion()).then(|| entry.value().to_vec()),
                    &[
                        ("revision", revision),
                        ("create_revision", created),
                        ("version", version),
                        ("lease", lease),
                    ],
                )
            }
            Update::Lease(id, terms) => {
                let key = [LEASE, format!("{id:016x}").as_bytes()].concat();
                let (ttl, remaining) = terms.map_or((0, 0), |terms| (terms.ttl, terms.remaining));
                record(
                    key,
                    terms.map(|_| Vec::new()),
                    &[("ttl", ttl), ("remaining", remaining)],
                )
            }
            Update::Deletion(DeletionId { revision, index }, scope) => {
                let name = [DELETION, format!("{revision}/{index}").as_bytes()].concat();
                match scope.as_deref() {
                    None => record(name, None, &[]),
                    Some(DeletionScope::Lease(id)) => {
                        record(name, Some(Vec::new()), &[("lease", *id)])
                    }
                    Some(DeletionScope::Range { key, end }) => {
                        let mut encoded = record(name, Some(Vec::new()), &[]);
                        encoded.headers.push(("key", key.clone()));
                        encoded.headers.push(("range_end", end.clone()));
                        encoded
                    }
                }
            }
            Update::Summary(Summary {
                revision,
                compacted,
                lineage,
                digest,
            }) => record(
                SUMMARY.to_vec(),
                Some(Vec::new()),
                &[
                    ("revision", *revision),
                    ("compacted", *compacted),
                    ("lineage", *lineage),
                    ("digest", *digest),
                ],
            ),
        }
    }

    pub(super) fn decode(record: &Record<'_>) -> Result<Self, LoadError> {
        decode(record).map(Self).ok_or_else(|| {
            LoadError::unreadable(format_args!(
                "cannot read the record at offset {}",
                record.offset
            ))
        })
    }
}

fn decode(record: &Record<'_>) -> Option<Update> {
    let key = record.key?;
    if key == SUMMARY {
        let [revision, compacted, lineage, digest] =
            numbers(record, ["revision", "compacted", "lineage", "digest"])?;
        return Some(Update::Summary(Summary {
            revision,
            compacted,
            lineage,
            digest,
        }));
    }

    if let Some(id) = key.strip_prefix(LEASE) {
        let id = u64::from_str_radix(str::from_utf8(id).ok()?, 16)
            .ok()?
            .cast_signed();
        let [ttl, remaining] = numbers(record, ["ttl", "remaining"])?;
        return Some(Update::Lease(
            id,
            record.value.map(|_| LeaseTerms { ttl, remaining }),
        ));
    }

    if let Some(name) = key.strip_prefix(DELETION) {
        return decode_deletion(name, record);
    }

    let key = if key.starts_with(RESERVED) {
        key.strip_prefix(ESCAPED)?
    } else {
        key
    };
    let [revision, created, version, lease] =
        numbers(record, ["revision", "create_revision", "version", "lease"])?;
    let entry = Entry::new(
        key,
        record.value.unwrap_or_default(),
        Stamps {
            revision,
            created,
            version,
            lease,
        },
    );

    (revision > 0 && record.value.is_some() == (version > 0)).then_some(Update::Key(entry))
}

fn decode_deletion(name: &[u8], record: &Record<'_>) -> Option<Update> {
    let (revision, index) = str::from_utf8(name).ok()?.split_once('/')?;
    let id = DeletionId {
        revision: revision.parse().ok()?,
        index: index.parse().ok()?,
    };
    if record.value.is_none() {
        return Some(Update::Deletion(id, None));
    }

    let scope = match numbers(record, ["lease"])? {
        [0] => DeletionScope::Range {
            key: header_value(record, "key")?,
            end: header_value(record, "range_end")?,
        },
        [lease] => DeletionScope::Lease(lease),
    };
    Some(Update::Deletion(id, Some(Box::new(scope))))
}

fn header_value(record: &Record<'_>, name: &str) -> Option<Vec<u8>> {
    for header in record.headers {
        if header.name == name.as_bytes() {
            return header.value.map(<[u8]>::to_vec);
        }
    }
    None
}

/// Parses the named headers. A missing header means 0, and other headers are ignored.
fn numbers<const N: usize>(record: &Record<'_>, names: [&str; N]) -> Option<[i64; N]> {
    let mut numbers = [0; N];
    for header in record.headers {
        if let Some(at) = names.iter().position(|name| name.as_bytes() == header.name) {
            numbers[at] = str::from_utf8(header.value?).ok()?.parse().ok()?;
        }
    }
    Some(numbers)
}
