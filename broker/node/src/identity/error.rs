//! Why a data directory cannot be used: each says whose it is, what was found and what to do.

use super::{file, witness};
use raftline_proto::ids::{ClusterId, NodeId};
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

/// Why the directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// Another process has it.
    #[error(
        "the data directory {} is in use by {holder}: stop that process, or give this broker a --data-dir of its own",
        directory.display()
    )]
    Locked {
        directory: PathBuf,
        /// Who holds it, as far as known.
        holder: String,
    },
    /// It was emptied or moved under the running broker.
    #[error(
        "the data directory {} has lost its identity file while the broker ran. If the directory was moved, put it back. If it is lost, run \
         `raftline cluster replace NODE`, and start this broker with an empty one and --join",
        directory.display()
    )]
    Gone { directory: PathBuf },
    /// It belongs to another node.
    #[error(
        "the data directory {} belongs to node {found}, but this broker is configured as node {configured}: \
         give each node its own directory (--data-dir), or correct --node-id",
        directory.display()
    )]
    OtherNode {
        directory: PathBuf,
        found: NodeId,
        /// The configured one.
        configured: NodeId,
    },
    /// It belongs to another cluster.
    #[error(
        "the data directory {} belongs to cluster `{found}`, but this broker is configured for cluster \
         `{configured}`: correct --cluster, or give this cluster a --data-dir of its own",
        directory.display()
    )]
    OtherClusterName {
        directory: PathBuf,
        found: String,
        /// The configured one.
        configured: String,
    },
    /// The cluster met under the same name is another one.
    #[error(
        "this node's data is of cluster {known}, but the metadata log says {found}: it contains a \
         directory or backup of another cluster. Stop the broker and restore the correct data directory"
    )]
    OtherCluster {
        /// The id on disk.
        known: ClusterId,
        /// The id met.
        found: ClusterId,
    },
    /// There is data, but nothing that says whose.
    #[error(
        "the data directory {} has data (`{entry}`) but no identity file: put a copy of `{file}` back that was \
         made since the broker's last start, and adopt it with --adopt-copy-token; for a new broker choose an empty directory",
        directory.display(),
        file = file::NAME
    )]
    Missing {
        directory: PathBuf,
        /// Something in it.
        entry: String,
    },
    /// The identity file is not what was written.
    #[error(
        "the identity file {} is damaged ({reason}): restore a copy made since the broker's last start, \
         and adopt it with --adopt-copy-token. Without one, empty the data directory, and run `raftline \
         cluster replace NODE`",
        path.display()
    )]
    Damaged {
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// It was written by a newer Raftline.
    #[error("the identity file {} has format {found}, this version knows up to {known}: run a newer Raftline", path.display())]
    Newer {
        path: PathBuf,
        found: u32,
        /// The newest known here.
        known: u32,
    },
    /// Its cluster writes what this version does not know.
    #[error(
        "the cluster of the data directory {} is at feature level {found}, and this version knows up to {known}: run a newer \
         raftlined",
        directory.display()
    )]
    NewerLevel {
        directory: PathBuf,
        /// Its cluster's level.
        found: u32,
        /// The highest known here.
        known: u32,
    },
    /// Its cluster began with others.
    #[error(
        "the cluster of the data directory {} began with the brokers {}, and --peer names {}: list at \
         least all of the initial brokers; none of them can be removed yet",
        directory.display(), listed(known), listed(configured)
    )]
    OtherMembers {
        directory: PathBuf,
        /// The cluster's brokers.
        known: BTreeSet<NodeId>,
        /// The configured ones.
        configured: BTreeSet<NodeId>,
    },
    /// It was copied.
    #[error(
        "the data directory {} is a copy: its identity file is not the one that was written here. It lacks \
         any data that the broker acknowledged after the copy was made: put the original back. If the \
         broker was stopped when the copy was made, and the original was never started since, the copy can \
         be adopted",
        directory.display()
    )]
    Copied { directory: PathBuf },
    /// A peer has refused it as an old copy. Started often enough, it would pass for a new one.
    #[error(
        "the data directory {} was refused by a peer, and is not started again: {message}",
        directory.display()
    )]
    OldCopy {
        directory: PathBuf,
        /// What the peer said.
        message: String,
    },
    /// Files were written over those that were there, or a part of it is gone.
    #[error(
        "the data directory {} is not as its broker left it: `{note}` is {what}. It was overwritten by a \
         copy or is incomplete, so acknowledged data may be missing: put the right one back. If the broker \
         was stopped when the copy was made, and was never started since, the copy can be adopted",
        directory.display(),
        note = witness::NAME
    )]
    WrittenOver {
        directory: PathBuf,
        /// A copy, or missing.
        what: &'static str,
    },
    /// Files of it were replaced by older ones, in place.
    #[error(
        "a part of the data directory {} is an old copy: its shards had recorded {known} state changes, \
         but now have {found}. It lacks any data that the broker acknowledged after the copy was made: put \
         the right one back",
        directory.display()
    )]
    SetBack {
        directory: PathBuf,
        /// What was noted.
        known: u64,
        /// What is there.
        found: u64,
    },
    /// It started a new cluster where the brokers of an existing one expect their member.
    #[error(
        "{reason} If this directory is meant to be a separate cluster, stop the old cluster's brokers or use other addresses, then delete {}",
        file.display()
    )]
    SecondCluster { file: PathBuf, reason: String },
    /// The broker is stopping and has let go of the directory.
    #[error("the broker is stopping")]
    Released,
    /// The disk refused.
    #[error("cannot {action} {}: {error}", path.display())]
    Io {
        /// What was tried.
        action: &'static str,
        path: PathBuf,
        error: io::Error,
    },
}

fn listed(nodes: &BTreeSet<NodeId>) -> String {
    nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ")
}
