//! The identity of a data directory: its process lock, its permanent node id and cluster, and the peers' known disks.
//!
//! Formatting gives the directory a random incarnation. It accompanies every vote and acknowledgement, so that an
//! emptied or swapped disk can never act as the one it replaced. A peer's incarnation is trusted on first use, and is
//! fsynced before any message from that peer counts.

pub mod ballast;
pub mod checked_line;
mod conflict;
mod copy_mark;
mod copy_token;
mod error;
mod file;
pub mod old_formats;
mod permissions;
mod rollback_marker;
mod start;

pub use copy_token::copy_token;
pub use permissions::restrict_permissions;

pub use error::{ClusterMismatch, IdentityError};
use file::IdentityRecord;
use parking_lot::Mutex;
use raftline_proto::ids::{BootId, ClusterId, Incarnation, Index, NodeId};
use raftline_proto::released_texts;
use raftline_shard::config::Joined;
use raftline_shard::limits::{FEATURE_LEVEL_MAX, FEATURE_LEVEL_MIN};
use rustix::fs::{FlockOperation, flock};
pub use start::{Recorded, Rollback, StartStamp};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};

pub use file::NAME as FILE_NAME;
use rollback_marker::RollbackMarker;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;

/// A data directory that this process has locked, with its stored facts about itself and its peers.
#[derive(Debug)]
pub struct Identity {
    directory: PathBuf,
    /// The contents of the identity file. This lock is never held during disk I/O.
    facts: Mutex<IdentityRecord>,
    /// The most fsynced Raft state records that each peer has reported. A lower count later reveals a disk rollback.
    heard: Mutex<BTreeMap<NodeId, u64>>,
    recorded: Recorded,
    /// How many Raft state records the previous broker process had fsynced here. Fewer at startup reveal a rollback.
    saved_count: u64,
    /// The cluster's founding brokers, as configured. The list is permanent once this node has joined the cluster.
    members: OnceLock<BTreeSet<NodeId>>,
    /// The lock file; `None` once released. The mutex serialises writes of the identity file. The kernel releases the
    /// file lock with the descriptor, however the process ends.
    lock: Mutex<Option<DirectoryLock>>,
    formatted: bool,
    has_copy_mark: AtomicBool,
    is_vouched_for: AtomicBool,
}

/// The result of comparing a peer's data directory with the one that this broker has on record for that node id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerDiskStatus {
    /// The peer has the data directory that is on record for it.
    Known,
    /// No data directory was on record for this node id. The peer's directory has now been recorded durably.
    First,
    /// The peer has a different data directory than the one on record.
    Other { known: Incarnation },
    /// The peer has the data directory that is on record, but the directory was rolled back to an earlier state.
    RolledBack(Rollback),
}

/// The policy for a directory whose identity file is a copy of the one that the broker wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyPolicy {
    /// Reject the copy: the node may have acknowledged more writes since it was copied.
    Refused,
    /// Accept the copy once: the operator asserts that no broker has run on the original since it was copied.
    Adopted,
}

impl Identity {
    /// Locks the directory for this process, and formats it if it is empty or missing. `drawn` must be random, and
    /// becomes the id (incarnation) of a newly formatted directory.
    ///
    /// Raises the directory to [`FEATURE_LEVEL_MIN`], so that older releases refuse it. The caller first checks with
    /// [`old_formats::OldIdentity`] whether that needs the operator's consent.
    ///
    /// # Errors
    /// See [`IdentityError`]. On failure, only the directory's lock file has changed.
    pub fn claim(
        directory: &Path,
        node: NodeId,
        cluster_name: &str,
        drawn: Incarnation,
    ) -> Result<Self, IdentityError> {
        Self::claim_with_policy(directory, node, cluster_name, drawn, CopyPolicy::Refused)
    }

    /// Like [`Identity::claim`], with a policy for copied directories.
    ///
    /// # Errors
    /// See [`Identity::claim`].
    pub fn claim_with_policy(
        directory: &Path,
        node: NodeId,
        cluster_name: &str,
        drawn: Incarnation,
        copies: CopyPolicy,
    ) -> Result<Self, IdentityError> {
        permissions::create(directory).map_err(|error| io_error("create", directory, error))?;
        let lock = lock(directory)?;
        conflict::check(directory)?;
        ballast::remove_if_disk_full(directory)
            .map_err(|error| io_error("check the free disk space in", directory, error))?;

        let (mut facts, is_copy, formatted) = match file::read(directory)? {
            Some(found) => (found.facts, found.is_copy, false),
            None => {
                refuse_foreign_data(directory)?;
                (
                    IdentityRecord::new(node, drawn, cluster_name.to_owned()),
                    false,
                    true,
                )
            }
        };

        if facts.node != node {
            let directory = directory.to_owned();
            return Err(IdentityError::OtherNode {
                directory,
                found: facts.node,
                configured: node,
            });
        }

        if facts.cluster_name != cluster_name {
            return Err(IdentityError::OtherClusterName {
                directory: directory.to_owned(),
                found: facts.cluster_name,
                configured: cluster_name.to_owned(),
            });
        }

        if facts.feature_level > FEATURE_LEVEL_MAX {
            let directory = directory.to_owned();
            let found = facts.feature_level;
            return Err(IdentityError::NewerLevel {
                directory,
                found,
                known: FEATURE_LEVEL_MAX,
            });
        }

        if is_copy && copies == CopyPolicy::Refused {
            return Err(IdentityError::Copied {
                directory: directory.to_owned(),
            });
        }

        if let Some(message) = facts.refused {
            return Err(IdentityError::OldCopy {
                directory: directory.to_owned(),
                is_removal: released_texts::reports_removal(&message, node),
                message,
            });
        }

        let noted = match rollback_marker::read(directory, facts.has_rollback_marker)? {
            RollbackMarker::Missing
                if facts.has_rollback_marker && copies == CopyPolicy::Refused =>
            {
                Err("missing")
            }
            RollbackMarker::Copied(_)
                if facts.has_rollback_marker && copies == CopyPolicy::Refused =>
            {
                Err("a copy")
            }
            RollbackMarker::Missing | RollbackMarker::Unreadable => Ok(0),
            RollbackMarker::Own(recorded) | RollbackMarker::Copied(recorded) => Ok(recorded),
        };

        let noted = noted.map_err(|what| IdentityError::Overwritten {
            directory: directory.to_owned(),
            what,
        })?;

        if is_copy {
            copy_mark::write(directory, copy_mark::COPIED)?;
        }

        // Save the new count before sending any message, so that no two processes share a start number.
        facts.starts += 1;
        facts.feature_level = facts.feature_level.max(FEATURE_LEVEL_MIN);
        file::write(directory, &facts)?;

        let directory = directory.to_owned();
        Ok(Self {
            has_copy_mark: AtomicBool::new(copy_mark::exists(&directory, copy_mark::COPIED)),
            is_vouched_for: AtomicBool::new(copy_mark::exists(&directory, copy_mark::VOUCHED)),
            directory,
            facts: Mutex::new(facts),
            heard: Mutex::default(),
            recorded: Recorded::default(),
            saved_count: noted,
            members: OnceLock::new(),
            lock: Mutex::new(Some(lock)),
            formatted,
        })
    }

    /// Unlocks the data directory for another process. Later attempts to write the identity file fail, so a connection
    /// that outlives the shutdown can only read.
    pub fn release(&self) {
        *self.lock.lock() = None;
    }

    /// Returns whether this process formatted the directory.
    #[must_use]
    pub const fn formatted(&self) -> bool {
        self.formatted
    }

    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    #[must_use]
    pub fn node(&self) -> NodeId {
        self.facts.lock().node
    }

    /// Returns the random id of this directory.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.facts.lock().incarnation
    }

    /// Returns how many times a broker has started on this directory, including this time.
    #[must_use]
    pub fn starts(&self) -> u64 {
        self.facts.lock().starts
    }

    /// Returns the count of fsynced Raft state records. Shards increase it; peers use it to detect a disk rollback.
    #[must_use]
    pub const fn recorded(&self) -> &Recorded {
        &self.recorded
    }

    /// Returns this start as it is reported to peers in the handshake.
    ///
    /// Records written since a peer last accepted this node are not counted. Otherwise a rolled-back disk could catch
    /// up:
    /// 1. Peers have seen a count of 812. The disk is rolled back to 810.
    /// 2. The broker starts while no peer is reachable, and records the ends of its logs: 813.
    /// 3. Its next start would be accepted.
    #[must_use]
    pub fn start(&self, boot: BootId) -> StartStamp {
        let facts = self.facts.lock();
        let recorded = facts.alone_with.unwrap_or_else(|| self.recorded.sum());
        StartStamp {
            number: facts.starts,
            boot,
            recorded,
        }
    }

    /// Durably records that a peer has accepted this broker's handshake, so that later handshakes report the current
    /// count of Raft state records. Call it before sending that peer anything else. Blocks on the disk the first time.
    ///
    /// # Errors
    /// Fails if the identity file cannot be written.
    pub fn mark_accepted(&self) -> Result<(), IdentityError> {
        let lock = self.lock.lock();
        if self.facts.lock().alone_with.is_none() {
            return Ok(());
        }
        self.update(&lock, |facts| facts.alone_with = None)
    }

    /// Returns how often each shard's file of Raft terms and votes has been opened. Empty if no broker has opened those
    /// files yet, or only a version that did not save the counts.
    #[must_use]
    pub fn shards(&self) -> Vec<u64> {
        self.facts.lock().shards.clone()
    }

    /// Reads [`Identity::shards`] from a directory without locking it. Empty if the directory has no identity file.
    ///
    /// # Errors
    /// Fails if the file is corrupt, unreadable, or in a newer format.
    pub fn shards_of(directory: &Path) -> Result<Vec<u64>, IdentityError> {
        Ok(file::read(directory)?
            .map(|found| found.facts.shards)
            .unwrap_or_default())
    }

    /// Reads a data directory's random id without locking it. Returns `None` if there is no readable identity file.
    #[must_use]
    pub fn incarnation_of(directory: &Path) -> Option<Incarnation> {
        Some(file::read(directory).ok()??.facts.incarnation)
    }

    /// Reads a directory's node id and cluster id without locking it.
    pub fn owner(directory: &Path) -> Result<(NodeId, Option<ClusterId>), IdentityError> {
        let missing = || IdentityError::NotDataDirectory {
            directory: directory.to_owned(),
        };
        file::read(directory)?
            .map(|found| (found.facts.node, found.facts.cluster_id))
            .ok_or_else(missing)
    }

    /// Durably saves how often each shard's file of Raft terms and votes has been opened, and the total number of
    /// records ever written to those files.
    ///
    /// # Errors
    /// [`IdentityError::RolledBack`] if the total is lower than the previous process saved, or an I/O error.
    pub fn save_shard_generations(
        &self,
        generations: Vec<u64>,
        recorded: u64,
    ) -> Result<(), IdentityError> {
        if recorded < self.saved_count {
            let directory = self.directory.clone();
            return Err(IdentityError::RolledBack {
                directory,
                known: self.saved_count,
                found: recorded,
            });
        }

        // A full disk must not prevent the start.
        let is_witnessed = rollback_marker::write(&self.directory, recorded, true).is_ok();
        self.update(&self.lock.lock(), |facts| {
            facts.shards = generations;
            facts.alone_with.get_or_insert(recorded);
            facts.has_rollback_marker = is_witnessed;
        })
    }

    /// Durably marks the directory as an old copy that a peer rejected. No broker starts on it afterwards.
    ///
    /// # Errors
    /// Fails if the identity file cannot be written.
    pub fn mark_refused(&self, message: &str) -> Result<(), IdentityError> {
        self.update(&self.lock.lock(), |facts| {
            facts.refused = Some(message.to_owned())
        })
    }

    /// Like [`Identity::mark_refused`], for a broker that was removed from the cluster.
    ///
    /// # Errors
    /// Fails if the identity file cannot be written.
    pub fn mark_removed(&self, message: &str) -> Result<(), IdentityError> {
        // Released brokers take a file with an unknown field for damaged, so the marker is a frozen text.
        if released_texts::reports_removal(message, self.node()) {
            return self.mark_refused(message);
        }

        let removal = released_texts::removal_clause(self.node());
        self.mark_refused(&format!("{removal}: {message}"))
    }

    #[must_use]
    pub fn cluster_name(&self) -> String {
        self.facts.lock().cluster_name.clone()
    }

    /// Checks the cluster name in another broker's request.
    ///
    /// # Errors
    /// Fails if the name is not this cluster's.
    pub fn check_cluster(&self, theirs: &str) -> Result<(), ClusterMismatch> {
        let ours = self.cluster_name();
        if theirs == ours {
            return Ok(());
        }
        Err(ClusterMismatch {
            ours: ours.to_owned(),
            theirs: theirs.to_owned(),
        })
    }

    /// Returns the cluster's id, once it is known.
    #[must_use]
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.facts.lock().cluster_id
    }

    /// Returns the id of a peer's data directory, as recorded here.
    #[must_use]
    pub fn peer(&self, node: NodeId) -> Option<Incarnation> {
        self.facts.lock().peers.get(&node).copied()
    }

    /// Returns whether [`Identity::save_cluster`] would change nothing.
    #[must_use]
    pub fn has_saved_cluster(&self, id: ClusterId, feature_level: u32) -> bool {
        let facts = self.facts.lock();
        facts.cluster_id == Some(id)
            && facts.feature_level >= feature_level
            && self.members.get().is_none_or(|all| *all == facts.members)
    }

    /// Durably saves the cluster's id, its initial brokers, and its feature level if that is higher. Versions that do
    /// not support the level then reject this directory, and this node rejects peers that run them. Blocks on the disk.
    ///
    /// # Errors
    /// [`IdentityError::OtherCluster`] if a different id is on record, or an I/O error.
    pub fn save_cluster(&self, id: ClusterId, feature_level: u32) -> Result<(), IdentityError> {
        if let Some(known) = self.cluster_id()
            && known != id
        {
            return Err(IdentityError::OtherCluster { known, found: id });
        }

        self.update(&self.lock.lock(), |facts| {
            facts.cluster_id = Some(id);
            facts.feature_level = facts.feature_level.max(feature_level);
            if let Some(members) = self.members.get() {
                facts.members.clone_from(members);
            }
        })
    }

    /// Sets the configured initial brokers. Once the directory has joined the cluster, the list may add later brokers
    /// but omit none, because a different majority could overrule earlier decisions.
    ///
    /// # Errors
    /// [`IdentityError::OtherMembers`] if an initial broker that was not removed is missing.
    pub fn configure_members(&self, configured: BTreeSet<NodeId>) -> Result<(), IdentityError> {
        let (known, gone) = {
            let facts = self.facts.lock();
            (facts.members.clone(), facts.gone.clone())
        };
        if known
            .difference(&configured)
            .any(|node| !gone.contains(node))
        {
            let directory = self.directory.clone();
            return Err(IdentityError::OtherMembers {
                directory,
                known,
                configured,
            });
        }

        self.members
            .get_or_init(|| if known.is_empty() { configured } else { known });
        Ok(())
    }

    /// Takes the founding brokers from the identity file, for a start with `--join`. Returns whether it lists any.
    pub fn recall_members(&self) -> bool {
        let known = self.facts.lock().members.clone();
        !known.is_empty() && *self.members.get_or_init(|| known.clone()) == known
    }

    /// Sets the initial brokers of the cluster that this broker joins. If this node id was in the cluster before,
    /// `joined` is the position of the metadata log at which it rejoins. That position is saved durably for later
    /// starts.
    ///
    /// # Errors
    /// Fails if the identity file cannot be written.
    pub fn join(
        &self,
        founders: BTreeSet<NodeId>,
        joined: Option<Joined>,
    ) -> Result<(), IdentityError> {
        if joined.is_some() {
            self.update(&self.lock.lock(), |facts| facts.joined = joined)?;
        }
        self.members.get_or_init(|| founders);
        Ok(())
    }

    /// Returns the position of the metadata log when this broker rejoined the cluster.
    pub fn joined(&self) -> Option<Joined> {
        self.facts.lock().joined
    }

    /// Records the id of a peer's current data directory, or that the peer was removed if `disk` is `None`. `through`
    /// is the metadata entry that says so; a change from later metadata is never overwritten. Returns whether an
    /// existing record changed, and blocks on the disk if so.
    ///
    /// # Errors
    /// Fails if the identity file cannot be written.
    pub fn replace_peer(
        &self,
        node: NodeId,
        disk: Option<Incarnation>,
        through: Index,
    ) -> Result<bool, IdentityError> {
        let lock = self.lock.lock();
        let (known, is_gone, disks_through) = {
            let facts = self.facts.lock();
            (
                facts.peers.get(&node).copied(),
                facts.gone.contains(&node),
                facts.disks_through,
            )
        };

        // An unknown peer needs no update: its first handshake records its disk.
        let is_news = if disk.is_some() {
            is_gone || known.is_some() && known != disk
        } else {
            !is_gone
        };
        if !is_news || through < disks_through {
            return Ok(false);
        }

        self.heard.lock().remove(&node);
        self.update(&lock, |facts| {
            facts.disks_through = through;
            facts.peer_starts.remove(&node);
            match disk {
                Some(disk) => {
                    facts.peers.insert(node, disk);
                    facts.gone.remove(&node);
                }
                None => {
                    facts.gone.insert(node);
                }
            }
        })?;

        Ok(true)
    }

    /// Returns the registered broker addresses that differ from the configured ones, for use before metadata loads.
    pub fn addresses(&self) -> BTreeMap<NodeId, String> {
        self.facts.lock().addresses.clone()
    }

    /// Durably saves the registered addresses. Blocks on the disk if they changed.
    ///
    /// # Errors
    /// Fails if the identity file cannot be written.
    pub fn save_addresses(&self, addresses: BTreeMap<NodeId, String>) -> Result<(), IdentityError> {
        let lock = self.lock.lock();
        if self.addresses() == addresses {
            return Ok(());
        }
        self.update(&lock, |facts| facts.addresses = addresses)
    }

    /// Returns whether the node was removed from the cluster.
    pub fn is_removed(&self, node: NodeId) -> bool {
        self.facts.lock().gone.contains(&node)
    }

    /// Returns the cluster's initial brokers, which were the first voters of the metadata group.
    pub fn members(&self) -> Vec<NodeId> {
        self.members.get().into_iter().flatten().copied().collect()
    }

    /// Returns the highest feature level that this node has seen the cluster reach.
    #[must_use]
    pub fn feature_level(&self) -> u32 {
        self.facts.lock().feature_level
    }

    /// Compares a peer's data directory id and startup counters with those on record, to detect a replaced or
    /// rolled-back disk. If the peer is new or has restarted, saves its values durably, which blocks on the disk.
    ///
    /// # Errors
    /// Fails if the identity file cannot be written. The peer is then not recorded.
    pub fn check_peer(
        &self,
        peer: NodeId,
        incarnation: Incarnation,
        start: StartStamp,
    ) -> Result<PeerDiskStatus, IdentityError> {
        // The lock serialises handshakes, so that the second of two processes with one start number is rejected.
        let lock = self.lock.lock();
        let (known, last) = {
            let facts = self.facts.lock();
            (
                facts.peers.get(&peer).copied(),
                facts.peer_starts.get(&peer).copied(),
            )
        };
        if let Some(known) = known.filter(|known| *known != incarnation) {
            return Ok(PeerDiskStatus::Other { known });
        }

        let heard = self.heard.lock().get(&peer).copied().unwrap_or(0);
        let last = last.map(|last| StartStamp {
            recorded: last.recorded.max(heard),
            ..last
        });
        if let Some(last) = last
            && let Err(outdated) = start.follows(&last)
        {
            return Ok(PeerDiskStatus::RolledBack(outdated));
        }

        if last.is_none_or(|last| (last.number, last.boot) != (start.number, start.boot)) {
            self.update(&lock, |facts| {
                facts.peers.insert(peer, incarnation);
                facts.peer_starts.insert(peer, start);
            })?;
        }

        self.heard(peer, incarnation, start.recorded);
        Ok(if known.is_none() {
            PeerDiskStatus::First
        } else {
            PeerDiskStatus::Known
        })
    }

    /// Notes how many Raft state records a peer reports as fsynced, so that a later rollback of its disk can be
    /// detected. The count stays in memory until [`Identity::save_peer_counts`].
    pub fn heard(&self, peer: NodeId, incarnation: Incarnation, recorded: u64) {
        if self.peer(peer) != Some(incarnation) {
            // The peer's disk was replaced while this message was in flight.
            return;
        }
        let mut heard = self.heard.lock();
        let known = heard.entry(peer).or_default();
        *known = recorded.max(*known);
    }

    /// Durably saves how many Raft state records each peer has reported, so that a rollback of a peer's disk can be
    /// detected after a restart. Blocks on the disk if the counts changed.
    ///
    /// # Errors
    /// Fails if the identity file cannot be written. After a restart, this node may then miss a peer's rollback.
    pub fn save_peer_counts(&self) -> Result<(), IdentityError> {
        let heard = self.heard.lock().clone();
        let is_news = |(peer, start): (&NodeId, &StartStamp)| {
            heard.get(peer).is_some_and(|heard| *heard > start.recorded)
        };
        if !self.facts.lock().peer_starts.iter().any(is_news) {
            return Ok(());
        }

        self.update(&self.lock.lock(), |facts| {
            for (peer, start) in &mut facts.peer_starts {
                start.recorded = heard.get(peer).copied().unwrap_or(0).max(start.recorded);
            }
        })
    }

    /// Applies `change` to the file first, and to memory only if the write succeeded. `lock` is the held directory
    /// lock.
    fn update(
        &self,
        lock: &Option<DirectoryLock>,
        change: impl FnOnce(&mut IdentityRecord),
    ) -> Result<(), IdentityError> {
        if lock.is_none() {
            return Err(IdentityError::Released);
        }
        let mut changed = self.facts.lock().clone();
        change(&mut changed);
        file::write(&self.directory, &changed)?;
        *self.facts.lock() = changed;
        Ok(())
    }
}

/// The lock file of a data directory, locked until this value is dropped.
#[derive(Debug)]
struct DirectoryLock(File);

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        // Closing is not enough: a child process that the embedding program is spawning shares the descriptor.
        let _ = flock(&self.0, FlockOperation::Unlock);
    }
}

/// Locks the directory, and writes this process's id to the lock file for the error message of a second process.
fn lock(directory: &Path) -> Result<DirectoryLock, IdentityError> {
    let path = directory.join(LOCK);
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path)
        .map_err(|error| io_error("open", &path, error))?;

    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {}
        Err(rustix::io::Errno::WOULDBLOCK) => {
            let mut holder = String::new();
            // The process id only improves the message.
            drop(file.read_to_string(&mut holder));

            let holder = match holder.trim() {
                "" => "another process".to_owned(),
                process => format!("process {process}"),
            };

            return Err(IdentityError::Locked {
                directory: directory.to_owned(),
                holder,
            });
        }
        Err(error) => return Err(io_error("lock", &path, error.into())),
    }

    let mut lock = DirectoryLock(file);
    let file = &mut lock.0;
    match file
        .set_len(0)
        .and_then(|()| writeln!(file, "{}", std::process::id()))
    {
        // The lock also holds on a full disk, without the process id.
        Err(error) if error.kind() != std::io::ErrorKind::StorageFull => {
            Err(io_error("write", &path, error))
        }
        Ok(()) | Err(_) => Ok(lock),
    }
}

/// Rejects a directory that has broker data but no identity file. Formatting would assign a new directory id to the
/// existing replicas.
fn refuse_foreign_data(directory: &Path) -> Result<(), IdentityError> {
    let entries =
        std::fs::read_dir(directory).map_err(|error| io_error("list", directory, error))?;
    for entry in entries {
        let entry = entry.map_err(|error| io_error("list", directory, error))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name == "groups" || name.starts_with("shard-") {
            return Err(IdentityError::Missing {
                directory: directory.to_owned(),
                entry: name,
            });
        }
    }

    Ok(())
}

fn io_error(action: &'static str, path: &Path, error: io::Error) -> IdentityError {
    IdentityError::Io {
        action,
        path: path.to_owned(),
        error,
    }
}

const LOCK: &str = "lock";

#[cfg(test)]
mod tests;
