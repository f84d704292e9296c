//! The identity file: a header line with the format and a checksum, followed by human-readable TOML.
//!
//! ```text
//! raftline identity, format 6, crc 5f0a2b11
//! node = 1
//! incarnation = "00000000d15c0000"
//! cluster-name = "prod"
//! cluster-id = "…32 hex digits…"
//! feature-level = 18
//! members = [1, 2]
//! starts = 12
//! shards = [12, 12]
//! alone-with = 3507
//! witnessed = true
//! inode = "1050626"
//! born = "1764590000.123456789"
//! [peers]
//! 2 = "000000000000beef"
//! [peer-starts]
//! 2 = "31 00000000c0ffee00 4711"
//! ```
//!
//! - `inode` and `born` identify this very file. A copy of it has different values.
//! - `shards` is the generation of each shard's state file when it was last opened.
//! - `peer-starts` is each peer's last start: its number, its boot id, and the highest record count that it reported.
//! - `alone-with` is this directory's record count at its first start since a peer last accepted it.
//! - `witnessed` says that the directory must contain the file `recorded`.
//! - `members` are the cluster's initial brokers, and `gone` the removed ones.
//! - `joined` is the metadata position at which this broker rejoined.
//! - `addresses` are the registered addresses that are not configured.
//!
//! The checksum is the CRC-32 of the format (four bytes, little-endian; omitted before format 3) and of everything
//! after the first line. The file is replaced atomically: write a temporary file, fsync, rename, fsync the directory.
//! No peer has a copy of it, so reading corrects a single flipped bit from the checksum.

use super::{IdentityError, StartStamp, io_error};
use raftline_collections::CollectOrdered;
use raftline_proto::ids::{BootId, ClusterId, Incarnation, Index, NodeId, Term};
use raftline_shard::config::Joined;
use raftline_shard::limits::FEATURE_LEVEL_MIN;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

/// The contents of the identity file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct IdentityRecord {
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) cluster_name: String,
    pub(crate) cluster_id: Option<ClusterId>,
    /// The cluster's feature level.
    pub(crate) feature_level: u32,
    /// The cluster's initial brokers; empty if unknown.
    pub(crate) members: BTreeSet<NodeId>,
    /// The brokers that were removed from the cluster.
    pub(crate) gone: BTreeSet<NodeId>,
    /// The index of the last metadata entry that replaced or removed a broker's data directory. Older metadata is
    /// ignored, so that it cannot undo that change.
    pub(crate) disks_through: Index,
    /// The last registered addresses of brokers, where they differ from the configured ones.
    pub(crate) addresses: BTreeMap<NodeId, String>,
    /// The position of the metadata log when this node rejoined the cluster.
    pub(crate) joined: Option<Joined>,
    pub(crate) starts: u64,
    /// The message of a peer that rejected this directory as an old copy.
    pub(crate) refused: Option<String>,
    /// For each shard, how often its file of Raft terms and votes has been opened. A file with a lower count is an old
    /// copy.
    pub(crate) shards: Vec<u64>,
    /// The number of Raft state records that this directory had at its first startup since a peer last accepted its
    /// handshake. Peers detect a rolled-back disk by a record count that has decreased. Handshakes report this number
    /// instead of the current one, so that new records cannot hide a rollback. Reset to `None` when a peer accepts the
    /// handshake.
    pub(crate) alone_with: Option<u64>,
    /// Whether the file `recorded`, which detects a rollback of the directory, must exist.
    pub(crate) has_rollback_marker: bool,
    pub(crate) peers: BTreeMap<NodeId, Incarnation>,
    /// For each peer, the last startup that it reported, used to detect a rollback of its disk.
    pub(crate) peer_starts: BTreeMap<NodeId, StartStamp>,
}

/// The inode number and creation time of a file, which distinguish it from a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FileId {
    pub(crate) inode: String,
    /// The creation time. Empty if the file system does not report it.
    pub(crate) born: String,
}

impl FileId {
    pub(crate) fn of(file: &File) -> io::Result<Self> {
        let facts = file.metadata()?;
        let since = facts
            .created()
            .ok()
            .and_then(|born| born.duration_since(UNIX_EPOCH).ok());
        let born = since.map(|since| format!("{}.{:09}", since.as_secs(), since.subsec_nanos()));
        Ok(Self {
            inode: facts.ino().to_string(),
            born: born.unwrap_or_default(),
        })
    }

    /// Returns whether both identify the same file. The creation time counts only if both have one.
    pub(crate) fn is(&self, other: &Self) -> bool {
        let born = self.born.is_empty() || other.born.is_empty() || self.born == other.born;
        self.inode == other.inode && born
    }
}

/// The result of reading the identity file.
pub(crate) struct LoadedIdentity {
    pub(crate) facts: IdentityRecord,
    /// Whether the file is a copy of the one that the broker wrote.
    pub(crate) is_copy: bool,
}

impl IdentityRecord {
    pub(crate) const fn new(node: NodeId, incarnation: Incarnation, cluster_name: String) -> Self {
        Self {
            node,
            incarnation,
            cluster_name,
            cluster_id: None,
            feature_level: FEATURE_LEVEL_MIN,
            members: BTreeSet::new(),
            gone: BTreeSet::new(),
            disks_through: Index::ZERO,
            addresses: BTreeMap::new(),
            joined: None,
            starts: 0,
            refused: None,
            shards: Vec::new(),
            alone_with: None,
            has_rollback_marker: false,
            peers: BTreeMap::new(),
            peer_starts: BTreeMap::new(),
        }
    }
}

/// Reads the directory's identity file. Returns `None` if there is none.
pub(crate) fn read(directory: &Path) -> Result<Option<LoadedIdentity>, IdentityError> {
    let path = directory.join(NAME);
    let read = File::open(&path).and_then(|mut file| {
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        Ok((bytes, FileId::of(&file)?))
    });
    let (bytes, birth) = match read {
        Ok(read) => read,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(io_error("read", &path, error)),
    };

    let decoded = decode(&bytes).or_else(|flaw| {
        let corrected = correct_one_bit(bytes).ok_or(flaw)?;
        tracing::warn!(file = %path.display(), "corrected a flipped bit in the identity file, which records \
            the broker and cluster that own the data directory. Nothing was lost, but check the disk");
        Ok(corrected)
    });

    match decoded {
        Ok((facts, recorded)) => {
            let is_copy = recorded.is_some_and(|recorded| !recorded.is(&birth));
            Ok(Some(LoadedIdentity { facts, is_copy }))
        }
        Err(DecodeError::Newer(found)) => Err(IdentityError::Newer {
            path,
            found,
            known: FORMAT,
        }),
        Err(DecodeError::Damaged(reason)) => Err(IdentityError::Damaged { path, reason }),
    }
}

/// Repairs a corrupt identity file by finding the one bit whose inversion makes its checksum match. CRC-32 gives each
/// single-bit error a different checksum, so there is at most one.
fn correct_one_bit(mut bytes: Vec<u8>) -> Option<(IdentityRecord, Option<FileId>)> {
    if bytes.len() > CORRECTED_BYTES_MAX {
        return None;
    }
    (0..bytes.len() * 8).find_map(|bit| {
        bytes[bit / 8] ^= 1 << (bit % 8);
        let decoded = decode(&bytes).ok();
        bytes[bit / 8] ^= 1 << (bit % 8);
        decoded
    })
}

/// Durably replaces the directory's identity file.
///
/// Writes alternate between two existing files, so that they also succeed on a full disk. Otherwise a broker with a
/// full disk could not record a peer's restart, and would have to reject that peer.
pub(crate) fn write(directory: &Path, facts: &IdentityRecord) -> Result<(), IdentityError> {
    let path = directory.join(NAME);
    let other = directory.join(format!("{NAME}.tmp"));
    let opened = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .open(&other);
    let written = opened.and_then(|mut file| {
        // The inode and the creation time survive the rename.
        let birth = FileId::of(&file)?;
        let bytes = encode(facts, &birth);
        file.write_all(&bytes)?;
        // Truncate only after writing: on a full disk, the file's own blocks may be the only space available.
        file.set_len(bytes.len() as u64)?;
        file.sync_all()
    });

    written.map_err(|error| io_error("write", &other, error))?;

    // The first write has no file to exchange with, and some file systems cannot exchange.
    raftline_platform::exchange_files(&other, &path)
        .or_else(|_| std::fs::rename(&other, &path))
        .map_err(|error| io_error("rename", &other, error))?;

    // Without this fsync, a power failure could restore the old file, which does not record the peer's disk.
    let synced = File::open(directory).and_then(|directory| directory.sync_all());
    synced.map_err(|error| io_error("sync", directory, error))
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct Layout {
    node: u32,
    incarnation: String,
    cluster_name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cluster_id: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    feature_level: Option<u32>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    members: Vec<u32>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    gone: Vec<u32>,
    /// The term and index of the metadata log when this node rejoined the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    joined: Option<[u64; 2]>,
    #[serde(default)]
    starts: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    refused: Option<String>,
    #[serde(default)]
    shards: Vec<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    alone_with: Option<u64>,
    #[serde(default)]
    witnessed: bool,
    #[serde(default)]
    inode: Option<String>,
    #[serde(default)]
    born: String,
    #[serde(default, skip_serializing_if = "is_zero")]
    disks_through: u64,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    addresses: BTreeMap<String, String>,
    #[serde(default)]
    peers: BTreeMap<String, String>,
    #[serde(default)]
    peer_starts: BTreeMap<String, String>,
}

enum DecodeError {
    Newer(u32),
    Damaged(String),
}

fn encode(facts: &IdentityRecord, birth: &FileId) -> Vec<u8> {
    let peer_starts = facts.peer_starts.iter().map(
        |(
            node,
            StartStamp {
                number,
                boot,
                recorded,
            },
        )| {
            (
                node.to_string(),
                format!("{number} {:016x} {recorded}", boot.0),
            )
        },
    );

    let peers = facts
        .peers
        .iter()
        .map(|(node, incarnation)| (node.to_string(), incarnation.to_string()));
    let addresses = facts
        .addresses
        .iter()
        .map(|(node, address)| (node.to_string(), address.clone()));
    let layout = Layout {
        node: facts.node.0,
        incarnation: facts.incarnation.to_string(),
        cluster_name: facts.cluster_name.clone(),
        cluster_id: facts.cluster_id.map(|id| id.to_string()),
        feature_level: Some(facts.feature_level),
        members: facts.members.iter().map(|node| node.0).collect(),
        gone: facts.gone.iter().map(|node| node.0).collect(),
        disks_through: facts.disks_through.0,
        joined: facts.joined.map(|joined| [joined.term.0, joined.applied.0]),
        starts: facts.starts,
        refused: facts.refused.clone(),
        shards: facts.shards.clone(),
        alone_with: facts.alone_with,
        witnessed: facts.has_rollback_marker,
        inode: Some(birth.inode.clone()),
        born: birth.born.clone(),
        addresses: addresses.collect_map(),
        peers: peers.collect_map(),
        peer_starts: peer_starts.collect_map(),
    };
    let body = toml::to_string(&layout).expect("texts and numbers are always TOML");

    format!(
        "{MAGIC}{FORMAT}, crc {:08x}\n{body}",
        checksum(FORMAT, &body)
    )
    .into_bytes()
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "as serde calls it")]
const fn is_zero(number: &u64) -> bool {
    *number == 0
}

fn checksum(format: u32, body: &str) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    if format > 2 {
        // Otherwise one flipped bit could turn this format into the previous one.
        hasher.update(&format.to_le_bytes());
    }
    hasher.update(body.as_bytes());
    hasher.finalize()
}

/// Returns the identity file's contents, and the inode number and creation time of the file that they were originally
/// written to. Format 1 stores neither.
fn decode(bytes: &[u8]) -> Result<(IdentityRecord, Option<FileId>), DecodeError> {
    let text = std::str::from_utf8(bytes).map_err(|_| damaged("it is not UTF-8 text"))?;
    let (head, body) = text
        .split_once('\n')
        .ok_or_else(|| damaged("it is truncated"))?;
    let rest = head
        .strip_prefix(MAGIC)
        .ok_or_else(|| damaged("its first line is not the expected header"))?;
    let (format, crc) = rest
        .split_once(", crc ")
        .ok_or_else(|| damaged("its header has no checksum"))?;

    let format: u32 = format
        .parse()
        .map_err(|_| damaged("its header has no format number"))?;
    if format > FORMAT {
        return Err(DecodeError::Newer(format));
    }

    let computed = format!("{:08x}", checksum(format, body));
    if format == 0 || crc != computed {
        return Err(DecodeError::Damaged(format!(
            "checksum mismatch: {crc} stored, {computed} computed"
        )));
    }

    let layout: Layout =
        toml::from_str(body).map_err(|error| DecodeError::Damaged(error.to_string()))?;
    let peers = layout.peers.iter().map(|(node, incarnation)| {
        let node: u32 = node
            .parse()
            .map_err(|_| damaged("its list of the cluster's brokers has an invalid id"))?;
        Ok((NodeId(node), hexadecimal(incarnation)?))
    });

    let addresses = layout.addresses.into_iter().map(|(node, address)| {
        let node: u32 = node
            .parse()
            .map_err(|_| damaged("its list of the cluster's brokers has an invalid id"))?;
        Ok((NodeId(node), address))
    });

    let peer_starts = layout.peer_starts.iter().map(|(node, last)| {
        let node: u32 = node
            .parse()
            .map_err(|_| damaged("its list of the cluster's brokers has an invalid id"))?;
        let mut parts = last.split(' ');
        let number = parts.next().and_then(|part| part.parse().ok());
        let number = number
            .ok_or_else(|| damaged("its list of the cluster's brokers has an invalid entry"))?;
        let boot = parts
            .next()
            .and_then(|part| u64::from_str_radix(part, 16).ok());

        let boot = boot
            .map(BootId)
            .ok_or_else(|| damaged("its list of the cluster's brokers has an invalid entry"))?;
        let recorded = parts.next().map_or(Ok(0), str::parse);
        let recorded = recorded
            .map_err(|_| damaged("its list of the cluster's brokers has an invalid entry"))?;

        Ok((
            NodeId(node),
            StartStamp {
                number,
                boot,
                recorded,
            },
        ))
    });

    let cluster_id = match layout.cluster_id {
        Some(text) => Some(ClusterId(
            u128::from_str_radix(&text, 16)
                .map_err(|_| damaged("the cluster id is not hexadecimal"))?,
        )),
        None => None,
    };

    let birth = layout.inode.map(|inode| FileId {
        inode,
        born: layout.born,
    });

    let facts = IdentityRecord {
        node: NodeId(layout.node),
        incarnation: hexadecimal(&layout.incarnation)?,
        cluster_name: layout.cluster_name,
        cluster_id,
        feature_level: layout.feature_level.unwrap_or(1),
        members: layout.members.into_iter().map(NodeId).collect_set(),
        gone: layout.gone.into_iter().map(NodeId).collect_set(),
        addresses: decoded_map(addresses)?,
        disks_through: Index(layout.disks_through),
        joined: layout.joined.map(|[term, applied]| Joined {
            term: Term(term),
            applied: Index(applied),
        }),
        starts: layout.starts,
        refused: layout.refused,
        shards: layout.shards,
        alone_with: layout.alone_with,
        has_rollback_marker: layout.witnessed,
        peers: decoded_map(peers)?,
        peer_starts: decoded_map(peer_starts)?,
    };

    Ok((facts, birth))
}

fn decoded_map<V>(
    entries: impl Iterator<Item = Result<(NodeId, V), DecodeError>>,
) -> Result<BTreeMap<NodeId, V>, DecodeError> {
    let mut map = BTreeMap::new();
    for entry in entries {
        let (node, value) = entry?;
        map.insert(node, value);
    }

    Ok(map)
}

fn hexadecimal(text: &str) -> Result<Incarnation, DecodeError> {
    u64::from_str_radix(text, 16)
        .map(Incarnation)
        .map_err(|_| damaged("a data directory's id is not hexadecimal"))
}

fn damaged(reason: &str) -> DecodeError {
    DecodeError::Damaged(reason.to_owned())
}

/// The file's name in the data directory.
pub const NAME: &str = "identity";

const MAGIC: &str = "raftline identity, format ";

/// The largest identity file in which a flipped bit is corrected. The search is quadratic, and takes seconds at this
/// size. The file of the largest cluster is smaller.
const CORRECTED_BYTES_MAX: usize = 128 << 10;

/// The format that is written. See [`crate::old_formats`] for the earlier ones.
const FORMAT: u32 = 6;
