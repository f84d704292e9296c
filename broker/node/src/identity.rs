//! Who this data directory is: one process at a time, one node of one cluster for ever, and the
//! disks of the peers as they were first met.
//!
//! The directory's incarnation is drawn when it is formatted. It goes with every vote and acknowledgement, so that
//! an emptied or swapped disk never speaks as the one it replaced. A peer's incarnation is trusted on first use and
//! on stable storage before anything that the peer says counts.

pub(crate) mod checked_line;
mod conflict;
mod copy_token;
mod error;
mod file;
mod permissions;
mod start;
pub(crate) mod witness;

pub(crate) use copy_token::copy_token;
pub(crate) use file::first_release_peers;
pub(crate) use permissions::keep_others_out;

use crate::ballast;
pub use error::IdentityError;
use file::Facts;
use parking_lot::Mutex;
use raftline_proto::ids::{BootId, ClusterId, Incarnation, Index, NodeId};
use raftline_shard::config::Joined;
use raftline_shard::limits::FEATURE_LEVEL_MAX;
use rustix::fs::{FlockOperation, flock};
pub use start::{Outdated, Recorded, Start};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use witness::Note;

/// A data directory that this process holds, and what it says of itself and the peers.
#[derive(Debug)]
pub struct Identity {
    directory: PathBuf,
    /// Never held while the disk is waited for.
    facts: Mutex<Facts>,
    /// The most that each peer's directory was heard to have put on record.
    heard: Mutex<BTreeMap<NodeId, u64>>,
    recorded: Recorded,
    /// How much the last process noted that it had on record.
    noted: u64,
    /// The brokers that are configured: the cluster's for ever, once this node is part of it.
    members: OnceLock<BTreeSet<NodeId>>,
    /// Held by whoever writes the identity file; `None` once released. The kernel lets go of the lock with the descriptor,
    /// however the process ends.
    lock: Mutex<Option<File>>,
    formatted: bool,
}

/// What came of meeting a peer's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meeting {
    /// The disk that was known.
    Known,
    /// The first one under this node id: it is known from now on, on stable storage.
    First,
    /// Another disk than the one known.
    Other { known: Incarnation },
    /// The disk that was known, as it was before.
    Older(Outdated),
}

/// What becomes of a directory whose identity file is not the one that was written, but a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Copies {
    /// It is refused: the node may have acknowledged more since the copy was made.
    Refused,
    /// It is taken, once: the operator says that nothing has run on the original since.
    Taken,
}

impl Identity {
    /// Takes the directory for this process, formatting it if it is empty or not there. `drawn` becomes the
    /// incarnation of a directory that is formatted; it must be random.
    ///
    /// # Errors
    /// See [`IdentityError`]; nothing in the directory was changed but its lock file.
    pub fn claim(
        directory: &Path,
        node: NodeId,
        cluster_name: &str,
        drawn: Incarnation,
    ) -> Result<Self, IdentityError> {
        Self::claim_even(directory, node, cluster_name, drawn, Copies::Refused)
    }

    /// As [`Identity::claim`], and says what becomes of a copy.
    ///
    /// # Errors
    /// As [`Identity::claim`].
    pub fn claim_even(
        directory: &Path,
        node: NodeId,
        cluster_name: &str,
        drawn: Incarnation,
        copies: Copies,
    ) -> Result<Self, IdentityError> {
        permissions::create(directory).map_err(|error| io_error("create", directory, error))?;
        let lock = lock(directory)?;
        conflict::check(directory)?;
        ballast::drop_if_tight(directory).map_err(|error| io_error("make room in", directory, error))?;
        let (mut facts, is_copy, formatted) = match file::read(directory)? {
            Some(found) => (found.facts, found.is_copy, false),
            None => {
                refuse_foreign_data(directory)?;
                (Facts::new(node, drawn, cluster_name.to_owned()), false, true)
            }
        };
        if facts.node != node {
            let directory = directory.to_owned();
            return Err(IdentityError::OtherNode { directory, found: facts.node, configured: node });
        }
        if facts.cluster_name != cluster_name {
            return Err(IdentityError::OtherClusterName {
                directory: directory.to_owned(),
                found: facts.cluster_name,
                configured: cluster_name.to_owned(),
            });
        }
        if facts.feature_level > FEATURE_LEVEL_MAX {
            let (directory, found) = (directory.to_owned(), facts.feature_level);
            return Err(IdentityError::NewerLevel { directory, found, known: FEATURE_LEVEL_MAX });
        }
        if is_copy && copies == Copies::Refused {
            return Err(IdentityError::Copied { directory: directory.to_owned() });
        }
        if let Some(message) = facts.refused {
            return Err(IdentityError::OldCopy { directory: directory.to_owned(), message });
        }
        let noted = match witness::read(directory, facts.is_witnessed)? {
            Note::Missing if facts.is_witnessed && copies == Copies::Refused => Err("missing"),
            Note::Copied(_) if facts.is_witnessed && copies == Copies::Refused => Err("a copy"),
            Note::Missing | Note::Unreadable => Ok(0),
            Note::Own(recorded) | Note::Copied(recorded) => Ok(recorded),
        };
        let noted =
            noted.map_err(|what| IdentityError::WrittenOver { directory: directory.to_owned(), what })?;
        // Before it says anything: no two processes have the same start.
        facts.starts += 1;
        file::write(directory, &facts)?;
        let directory = directory.to_owned();
        Ok(Self {
            directory,
            facts: Mutex::new(facts),
            heard: Mutex::default(),
            recorded: Recorded::default(),
            noted,
            members: OnceLock::new(),
            lock: Mutex::new(Some(lock)),
            formatted,
        })
    }

    /// Lets another process have the directory. Nothing is written any more; what still holds this identity (a
    /// connection that did not end in time) may only read it.
    pub fn release(&self) {
        self.lock.lock().take();
    }

    /// Whether this process has formatted the directory.
    #[must_use]
    pub const fn formatted(&self) -> bool {
        self.formatted
    }

    /// Where it is.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The node that it belongs to.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.facts.lock().node
    }

    /// The disk's own name.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.facts.lock().incarnation
    }

    /// How often the directory was started, this time included.
    #[must_use]
    pub fn starts(&self) -> u64 {
        self.facts.lock().starts
    }

    /// How much this directory has put on record: its shards raise it.
    #[must_use]
    pub const fn recorded(&self) -> &Recorded {
        &self.recorded
    }

    /// This start, as peers are told of it at the handshake.
    ///
    /// What was put on record while nobody let this node in does not count: a disk that was set back would catch up with what
    /// its peers remember.
    /// 1. Peers heard of 812 records; the disk is set back to one with 810.
    /// 2. It is started while no peer is in reach, and notes how far its logs go: 813.
    /// 3. Its next start would pass.
    #[must_use]
    pub fn start(&self, boot: BootId) -> Start {
        let facts = self.facts.lock();
        let recorded = facts.alone_with.unwrap_or_else(|| self.recorded.sum());
        Start { number: facts.starts, boot, recorded }
    }

    /// A peer has let this node in: from now on all counts that is put on record. On stable storage when this returns, and
    /// before anything else is said to that peer. Blocks on the disk the first time.
    ///
    /// # Errors
    /// An I/O error if it could not be written.
    pub fn let_in(&self) -> Result<(), IdentityError> {
        let lock = self.lock.lock();
        if self.facts.lock().alone_with.is_none() {
            return Ok(());
        }
        self.replace(&lock, |facts| facts.alone_with = None)
    }

    /// What the directory must hold: for each shard, the generation of its state file when it was opened last. Empty if
    /// none was opened yet, or by a version that did not take note.
    #[must_use]
    pub fn shards(&self) -> Vec<u64> {
        self.facts.lock().shards.clone()
    }

    /// What the identity in a directory promises of its state files, as [`Identity::shards`], without claiming it. Empty if
    /// there is none.
    ///
    /// # Errors
    /// The file is damaged, or of a newer version, or cannot be read.
    pub fn promised(directory: &Path) -> Result<Vec<u64>, IdentityError> {
        Ok(file::read(directory)?.map(|found| found.facts.shards).unwrap_or_default())
    }

    /// A directory's incarnation, without claiming it; `None` if it has no identity that can be read.
    #[must_use]
    pub fn incarnation_of(directory: &Path) -> Option<Incarnation> {
        Some(file::read(directory).ok()??.facts.incarnation)
    }

    /// Whose a directory is, without claiming it.
    pub(crate) fn owner(directory: &Path) -> Result<(NodeId, Option<ClusterId>), IdentityError> {
        let missing = || io_error("find a broker's identity in", directory, io::ErrorKind::NotFound.into());
        file::read(directory)?.map(|found| (found.facts.node, found.facts.cluster_id)).ok_or_else(missing)
    }

    /// The state files are open: takes note of their generations, and of how much they had on record then, on stable storage
    /// when this returns.
    ///
    /// # Errors
    /// [`IdentityError::SetBack`] if that is less than there was; an I/O error if it could not be written.
    pub fn note_shards(&self, generations: Vec<u64>, recorded: u64) -> Result<(), IdentityError> {
        if recorded < self.noted {
            let directory = self.directory.clone();
            return Err(IdentityError::SetBack { directory, known: self.noted, found: recorded });
        }
        // A disk without room keeps no broker from its start.
        let is_witnessed = witness::write(&self.directory, recorded, true).is_ok();
        self.replace(&self.lock.lock(), |facts| {
            facts.shards = generations;
            facts.alone_with.get_or_insert(recorded);
            facts.is_witnessed = is_witnessed;
        })
    }

    /// A peer has refused this directory as an old copy: no process starts on it any more, once this returns.
    ///
    /// # Errors
    /// An I/O error if it could not be written.
    pub fn note_refused(&self, message: &str) -> Result<(), IdentityError> {
        self.replace(&self.lock.lock(), |facts| facts.refused = Some(message.to_owned()))
    }

    /// The cluster's name.
    #[must_use]
    pub fn cluster_name(&self) -> String {
        self.facts.lock().cluster_name.clone()
    }

    /// Checks what a broker that asks for something calls its cluster.
    ///
    /// # Errors
    /// In words, if it is of another one.
    pub(crate) fn check_cluster(&self, theirs: &str) -> Result<(), String> {
        let ours = self.cluster_name();
        if theirs == ours {
            return Ok(());
        }
        Err(format!("a broker of cluster `{}` asks one of cluster `{ours}`", theirs.escape_default()))
    }

    /// The cluster's id, once known.
    #[must_use]
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.facts.lock().cluster_id
    }

    /// The disk known for a peer.
    #[must_use]
    pub fn peer(&self, node: NodeId) -> Option<Incarnation> {
        self.facts.lock().peers.get(&node).copied()
    }

    /// Keeps the cluster's id, on stable storage when this returns. Blocks on the disk the first time.
    ///
    /// # Errors
    /// [`IdentityError::OtherCluster`] if another one is known; an I/O error if it could not be written.
    pub fn learn_cluster(&self, id: ClusterId) -> Result<(), IdentityError> {
        match self.cluster_id() {
            Some(known) if known == id => Ok(()),
            Some(known) => Err(IdentityError::OtherCluster { known, found: id }),
            None => self.replace(&self.lock.lock(), |facts| facts.cluster_id = Some(id)),
        }
    }

    /// Says which brokers are configured. The cluster begins with them. Once the directory is part of it that is settled, as a majority of
    /// others could decide against the one that has decided before: more may be named then, those that have joined since, but
    /// none left out. Kept from feature level 2 on.
    ///
    /// # Errors
    /// [`IdentityError::OtherMembers`].
    pub fn configure_members(&self, configured: BTreeSet<NodeId>) -> Result<(), IdentityError> {
        let (known, gone) = {
            let facts = self.facts.lock();
            (facts.members.clone(), facts.gone.clone())
        };
        if known.difference(&configured).any(|node| !gone.contains(node)) {
            let directory = self.directory.clone();
            return Err(IdentityError::OtherMembers { directory, known, configured });
        }
        self.members.get_or_init(|| if known.is_empty() { configured } else { known });
        Ok(())
    }

    /// The same for a broker that joins: the cluster's members as the directory knows them. Says whether it does.
    pub(crate) fn recall_members(&self) -> bool {
        let known = self.facts.lock().members.clone();
        !known.is_empty() && *self.members.get_or_init(|| known.clone()) == known
    }

    /// This broker joins a cluster that began with these, and was there then if its node was part of it before. On stable storage when this returns: whatever the directory
    /// is started for next, it knows that its node may have been part of the cluster before.
    ///
    /// # Errors
    /// An I/O error if it could not be written.
    pub(crate) fn join(
        &self,
        founders: BTreeSet<NodeId>,
        joined: Option<Joined>,
    ) -> Result<(), IdentityError> {
        if joined.is_some() {
            self.replace(&self.lock.lock(), |facts| facts.joined = joined)?;
        }
        self.members.get_or_init(|| founders);
        Ok(())
    }

    /// Where the cluster was then.
    pub(crate) fn joined(&self) -> Option<Joined> {
        self.facts.lock().joined
    }

    /// The cluster knows a node by this disk from now on, whichever it had; `None`: the node is no part of it any more. So the metadata say as
    /// they were after the entry `through`; what is known by later ones stays. Blocks on the disk if that is news. Says whether it is, of a
    /// node that was known otherwise.
    ///
    /// # Errors
    /// An I/O error if it could not be written.
    pub(crate) fn replace_peer(
        &self,
        node: NodeId,
        disk: Option<Incarnation>,
        through: Index,
    ) -> Result<bool, IdentityError> {
        let lock = self.lock.lock();
        let (known, is_gone, disks_through) = {
            let facts = self.facts.lock();
            (facts.peers.get(&node).copied(), facts.gone.contains(&node), facts.disks_through)
        };
        // One that is met for the first time is known from then on.
        let is_news = if disk.is_some() { is_gone || known.is_some() && known != disk } else { !is_gone };
        if !is_news || through < disks_through {
            return Ok(false);
        }
        self.heard.lock().remove(&node);
        self.replace(&lock, |facts| {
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

    /// Where brokers have registered, unless they are configured there: for a start that cannot ask who there is.
    pub(crate) fn addresses(&self) -> BTreeMap<NodeId, String> {
        self.facts.lock().addresses.clone()
    }

    /// Keeps them, on stable storage when this returns. Blocks on the disk if there is news.
    ///
    /// # Errors
    /// An I/O error if it could not be written.
    pub(crate) fn keep_addresses(&self, addresses: BTreeMap<NodeId, String>) -> Result<(), IdentityError> {
        let lock = self.lock.lock();
        if self.addresses() == addresses {
            return Ok(());
        }
        self.replace(&lock, |facts| facts.addresses = addresses)
    }

    /// Whether the node was part of the cluster and is not any more.
    pub(crate) fn is_gone(&self, node: NodeId) -> bool {
        self.facts.lock().gone.contains(&node)
    }

    /// The brokers that the cluster began with: the coordinator group's first voters.
    pub(crate) fn members(&self) -> Vec<NodeId> {
        self.members.get().into_iter().flatten().copied().collect()
    }

    /// What the cluster may write, as far as this node knows.
    #[must_use]
    pub fn feature_level(&self) -> u32 {
        self.facts.lock().feature_level
    }

    /// Keeps what the cluster may write, on stable storage when this returns: a version that does not know it refuses the
    /// directory from then on, and its peers refuse that version. Blocks on the disk if there is news.
    ///
    /// # Errors
    /// An I/O error if it could not be written.
    pub fn learn_feature_level(&self, level: u32) -> Result<(), IdentityError> {
        if level <= self.feature_level() {
            return Ok(());
        }
        let members = self.members.get().cloned().unwrap_or_default();
        self.replace(&self.lock.lock(), |facts| (facts.feature_level, facts.members) = (level, members))
    }

    /// Compares a peer's disk and start with those known, and keeps them if there are none or they are newer: on stable
    /// storage when this returns. Blocks on the disk then.
    ///
    /// # Errors
    /// An I/O error if it could not be written: then the peer is not known.
    pub fn meet(
        &self,
        peer: NodeId,
        incarnation: Incarnation,
        start: Start,
    ) -> Result<Meeting, IdentityError> {
        // One at a time: of two processes of one start the second is refused.
        let lock = self.lock.lock();
        let (known, last) = {
            let facts = self.facts.lock();
            (facts.peers.get(&peer).copied(), facts.peer_starts.get(&peer).copied())
        };
        if let Some(known) = known.filter(|known| *known != incarnation) {
            return Ok(Meeting::Other { known });
        }
        let heard = self.heard.lock().get(&peer).copied().unwrap_or(0);
        let last = last.map(|last| Start { recorded: last.recorded.max(heard), ..last });
        if let Some(last) = last
            && let Err(outdated) = start.follows(&last)
        {
            return Ok(Meeting::Older(outdated));
        }
        if last.is_none_or(|last| (last.number, last.boot) != (start.number, start.boot)) {
            self.replace(&lock, |facts| {
                facts.peers.insert(peer, incarnation);
                facts.peer_starts.insert(peer, start);
            })?;
        }
        self.heard(peer, incarnation, start.recorded);
        Ok(if known.is_none() { Meeting::First } else { Meeting::Known })
    }

    /// A peer that was let in says how much its directory has put on record. Kept in memory: see
    /// [`Identity::keep_heard`].
    pub fn heard(&self, peer: NodeId, incarnation: Incarnation, recorded: u64) {
        if self.peer(peer) != Some(incarnation) {
            // It has another disk by now: this was on its way.
            return;
        }
        let mut heard = self.heard.lock();
        let known = heard.entry(peer).or_default();
        *known = recorded.max(*known);
    }

    /// Keeps what was heard of the peers' directories, on stable storage when this returns. Blocks on the disk if there is
    /// news.
    ///
    /// # Errors
    /// An I/O error if it could not be written: then a peer whose disk is set back may not be known for it after this
    /// node's next start.
    pub fn keep_heard(&self) -> Result<(), IdentityError> {
        let heard = self.heard.lock().clone();
        let is_news =
            |(peer, start): (&NodeId, &Start)| heard.get(peer).is_some_and(|heard| *heard > start.recorded);
        if !self.facts.lock().peer_starts.iter().any(is_news) {
            return Ok(());
        }
        self.replace(&self.lock.lock(), |facts| {
            for (peer, start) in &mut facts.peer_starts {
                start.recorded = heard.get(peer).copied().unwrap_or(0).max(start.recorded);
            }
        })
    }

    /// Memory follows the disk: what could not be written is not believed. `lock` is the directory's, held.
    fn replace(&self, lock: &Option<File>, change: impl FnOnce(&mut Facts)) -> Result<(), IdentityError> {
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

/// Takes the directory's lock and leaves this process's id in the lock file for whoever is refused.
fn lock(directory: &Path) -> Result<File, IdentityError> {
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
            // The name is a courtesy: without it the refusal stands all the same.
            drop(file.read_to_string(&mut holder));
            let holder = match holder.trim() {
                "" => "another process".to_owned(),
                process => format!("process {process}"),
            };
            return Err(IdentityError::Locked { directory: directory.to_owned(), holder });
        }
        Err(error) => return Err(io_error("lock", &path, error.into())),
    }
    match file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id())) {
        // There is room for that later, perhaps; the lock holds without.
        Err(error) if error.kind() != std::io::ErrorKind::StorageFull => Err(io_error("write", &path, error)),
        Ok(()) | Err(_) => Ok(file),
    }
}

/// A directory with a broker's data but without identity was tampered with: formatting it would make its replicas
/// speak under a new name.
fn refuse_foreign_data(directory: &Path) -> Result<(), IdentityError> {
    let entries = std::fs::read_dir(directory).map_err(|error| io_error("list", directory, error))?;
    for entry in entries {
        let entry = entry.map_err(|error| io_error("list", directory, error))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name == "groups" || name.starts_with("shard-") {
            return Err(IdentityError::Missing { directory: directory.to_owned(), entry: name });
        }
    }
    Ok(())
}

fn io_error(action: &'static str, path: &Path, error: io::Error) -> IdentityError {
    IdentityError::Io { action, path: path.to_owned(), error }
}

const LOCK: &str = "lock";

#[cfg(test)]
mod tests;
