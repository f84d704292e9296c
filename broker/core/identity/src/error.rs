//! The errors that prevent the use of a data directory. Each message names the directory, the finding and the remedy.

use super::{file, rollback_marker};
use raftline_proto::ids::{ClusterId, NodeId};
use raftline_proto::released_texts::handshake_refusal_cause;
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

/// The reason why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// Another process holds the directory's lock.
    #[error(
        "the data directory {} is in use by {holder}: stop that process, or give this broker a --data-dir of its own",
        directory.display()
    )]
    Locked {
        directory: PathBuf,
        /// A description of the process that holds the lock.
        holder: String,
    },
    /// The directory was emptied or moved while the broker was running.
    #[error(
        "the data directory {} was moved or emptied (its `identity` file disappeared while the broker was \
         running). If the directory was moved, put it back. If its data is lost, run `raftline cluster \
         replace` with this broker's id, then start this broker with an empty directory and --join",
        directory.display()
    )]
    Gone { directory: PathBuf },
    /// The directory belongs to another node.
    #[error(
        "the data directory {} belongs to broker {found}, but this broker is configured as broker \
         {configured}: give each broker its own directory (--data-dir), or correct --node-id",
        directory.display()
    )]
    OtherNode {
        directory: PathBuf,
        found: NodeId,
        configured: NodeId,
    },
    /// The directory belongs to a cluster with another name.
    #[error(
        "the data directory {} belongs to cluster `{found}`, but this broker is configured for cluster \
         `{configured}`: correct --cluster, or give this cluster a --data-dir of its own",
        directory.display()
    )]
    OtherClusterName {
        directory: PathBuf,
        found: String,
        configured: String,
    },
    /// The metadata belongs to a different cluster with the same name.
    #[error(
        "the data directory (--data-dir) mixes files of two clusters. Restore the whole directory from one \
         backup of this broker. Detail: its `identity` file is from cluster {known}, but its metadata log \
         is from cluster {found}"
    )]
    OtherCluster {
        /// The id in the identity file.
        known: ClusterId,
        /// The id in the metadata log.
        found: ClusterId,
    },
    /// The directory has data but no identity file.
    #[error(
        "the data directory {} has data, such as the path `{entry}`, but no identity file. For a new \
         broker, choose an empty directory. If you have a copy made after this broker's last successful \
         start, restore the file `{file}`. Otherwise see \"Replacing a lost data directory\" in \
         docs/recovery.md",
        directory.display(),
        file = file::NAME
    )]
    Missing {
        directory: PathBuf,
        /// The name of a file or subdirectory with broker data.
        entry: String,
    },
    /// The identity file is corrupt.
    #[error(
        "the identity file {} is damaged. If you have a copy made after this broker's last successful \
         start, restore only that file. Otherwise see \"Replacing a lost data directory\" in \
         docs/recovery.md. Detail: {reason}",
        path.display()
    )]
    Damaged { path: PathBuf, reason: String },
    /// The identity file has a newer format than this version supports.
    #[error("the identity file {} has format {found}, but this version supports formats only up to \
         {known}: run a newer Raftline", path.display())]
    Newer {
        path: PathBuf,
        found: u32,
        /// The newest format that this version supports.
        known: u32,
    },
    /// The cluster's feature level is higher than this version supports.
    #[error(
        "the data directory {} belongs to a cluster that uses newer features than this version supports \
         (the cluster is at feature level {found}, and this version supports up to {known}): run a newer \
         raftlined",
        directory.display()
    )]
    NewerLevel {
        directory: PathBuf,
        /// The cluster's feature level.
        found: u32,
        /// The highest level that this version supports.
        known: u32,
    },
    /// `--peer` omits one of the cluster's initial brokers.
    #[error(
        "the data directory {} belongs to a cluster that began with the brokers {}, but --peer names {}: \
         list all of the initial brokers in --peer",
        directory.display(), listed(known), listed(configured)
    )]
    OtherMembers {
        directory: PathBuf,
        /// The cluster's initial brokers.
        known: BTreeSet<NodeId>,
        configured: BTreeSet<NodeId>,
    },
    /// The directory is a copy.
    #[error(
        "the data directory {} is a copy: its files were copied or restored after the broker last ran, so \
         it may lack acknowledged data. Put the original back if you still have it",
        directory.display()
    )]
    Copied { directory: PathBuf },
    /// A peer has rejected this data directory as an old copy. The rejection is saved permanently. Otherwise repeated
    /// restarts would raise the directory's start count until peers took it for the current one.
    #[error(
        "the data directory {} was rejected by the cluster earlier, so no broker may start on it. The \
         reason: {}",
        directory.display(),
        handshake_refusal_cause(message)
    )]
    OldCopy {
        directory: PathBuf,
        /// The peer's refusal message.
        message: String,
        /// Whether the broker was removed from the cluster.
        is_removal: bool,
    },
    /// A copy overwrote the directory's files in place, or a part of the directory is missing.
    #[error(
        "the data directory {} {} (the marker file `{note}` is {what}), so it may lack acknowledged data. \
         Put the original directory back if you still have it",
        directory.display(),
        if *what == "missing" { "is incomplete" } else { "was overwritten by a copy" },
        note = rollback_marker::NAME
    )]
    Overwritten {
        directory: PathBuf,
        /// The problem with the file that detects a rollback of the data directory: either "a copy" or "missing".
        what: &'static str,
    },
    /// Some of the directory's files were replaced in place by older versions.
    #[error(
        "some files in the data directory {} are old copies, so acknowledged data may be missing. Restore \
         the latest version of the whole directory. If it is lost, see `raftline cluster replace`. Detail: \
         its write counter went back from {known} to {found}",
        directory.display()
    )]
    RolledBack {
        directory: PathBuf,
        /// The number of Raft state records ever written in this directory, according to the previous broker process.
        known: u64,
        /// The number of Raft state records ever written in this directory, according to the files that hold those
        /// records now.
        found: u64,
    },
    /// The directory created a new cluster, although this broker is a member of an existing one.
    #[error(
        "{reason} To keep both clusters instead, give this broker addresses that the first cluster does not \
         use, and delete {}, which blocks the start",
        file.display()
    )]
    SecondCluster { file: PathBuf, reason: String },
    /// A directory that should be a broker's data directory has no identity file.
    #[error(
        "{} is not a broker's data directory, because it has no `identity` file. Give the path of a \
         --data-dir, or of a copy of one",
        directory.display()
    )]
    NotDataDirectory { directory: PathBuf },
    /// The broker is stopping and has unlocked the directory.
    #[error("the broker is stopping")]
    Released,
    /// A file operation failed.
    #[error("cannot {action} {}: {error}. {}", path.display(), io_advice(error))]
    Io {
        /// The operation, as a verb phrase for the message.
        action: &'static str,
        path: PathBuf,
        error: io::Error,
    },
}

/// A request from a broker that has another cluster name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a broker with --cluster `{name}` contacted a broker of cluster `{ours}`. On the `{name}` \
     broker, correct --cluster, or the addresses in --join or --peer",
    name = theirs.escape_default()
)]
pub struct ClusterMismatch {
    pub ours: String,
    pub theirs: String,
}

fn io_advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "Check that the user who runs the broker owns that path and has \
            access to it"
        }
        io::ErrorKind::StorageFull => "Free some disk space",
        _ => "Check the path and the disk",
    }
}

fn listed(nodes: &BTreeSet<NodeId>) -> String {
    nodes
        .iter()
        .map(NodeId::to_string)
        .collect::<Vec<_>>()
        .join(", ")
}
