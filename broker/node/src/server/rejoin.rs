//! Implements `--rejoin-after-removal`: a broker that starts on the data directory of a removed broker renames that
//! directory, and joins the cluster with an empty one.

use super::{ServeError, claim, io};
use crate::shutdown::Stop;
use raftline_config::Config;
use raftline_identity::{Identity, IdentityError};
use raftline_peer::Peers;
use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;

/// Locks the data directory. If it belongs to a removed broker and the configuration allows it, renames it first and
/// switches `config` to joining.
pub(super) fn claim_or_replace(config: &mut Config) -> Result<Identity, ServeError> {
    let claimed = claim(config);
    let is_removed = matches!(
        &claimed,
        Err(IdentityError::OldCopy {
            is_removal: true,
            ..
        })
    );
    let others = config
        .peers
        .iter()
        .filter(|(node, _)| **node != config.node)
        .map(|(_, address)| address);
    let join: Vec<String> = others.chain(&config.join).cloned().collect();

    // With no broker to join, an empty directory would start a second cluster.
    if !(config.rejoins_after_removal && is_removed) || join.is_empty() {
        return Ok(claimed?);
    }

    rename(&config.data_dir).map_err(|error| {
        let advice = match error.kind() {
            ErrorKind::PermissionDenied => "Make its parent directory writable",
            ErrorKind::ResourceBusy => {
                "A mount point cannot be renamed. Move its contents elsewhere, then start the broker with \
                 --join set to a running broker's address, and without --peer"
            }
            ErrorKind::DirectoryNotEmpty => {
                "The new name, which ends in `.removed-ID`, is taken by another directory. Rename that \
                 directory, and start the broker again"
            }
            _ => {
                "Move the directory's contents elsewhere, then start the broker with --join set to a \
                 running broker's address, and without --peer"
            }
        };

        let cause = format!(
            "failed to rename the old data directory {}: {error}. {advice}",
            config.data_dir.display()
        );

        io(
            "this broker was removed from the cluster, and needs an empty data directory to rejoin",
            std::io::Error::new(error.kind(), cause),
        )
    })?;

    config.join = join;
    Ok(claim(config)?)
}

/// Keeps the process alive after the cluster has removed this running broker. If it exited, its supervisor would restart
/// it, and it would rejoin at once. Returns any other result unchanged.
pub(super) async fn wait_if_removed(
    ended: Result<(), ServeError>,
    config: &Config,
    peers: &Peers,
    asked: &Stop,
) -> Result<(), ServeError> {
    // A broker that no peer has accepted was removed before this start, so it should restart and rejoin.
    if removal_message(&ended, config).is_none() || !peers.was_accepted() {
        return ended;
    }
    tracing::warn!(
        event_type = "awaiting_stop",
        "this broker was removed from the cluster, and waits to be stopped: you can stop it now. If you \
         start it again, it renames its data directory and rejoins the cluster as an empty broker"
    );
    asked.graceful.cancelled().await;
    Ok(())
}

/// Records a removal in the data directory, where the next start looks for it. The controller's response can report the
/// removal before the transport has recorded it.
pub(super) fn record_removal(ended: &Result<(), ServeError>, config: &Config, identity: &Identity) {
    if let Some(Err(error)) =
        removal_message(ended, config).map(|message| identity.mark_removed(message))
    {
        tracing::warn!(%error, "failed to record in the data directory that this broker was removed from \
            the cluster. This matters only if you want the broker to rejoin: fix the reported error, and \
            expect its next start to exit. The start after that rejoins");
    }
}

fn removal_message<'a>(ended: &'a Result<(), ServeError>, config: &Config) -> Option<&'a str> {
    let Err(ServeError::Removed(message)) = ended else {
        return None;
    };
    config.rejoins_after_removal.then_some(message)
}

/// Renames the directory instead of deleting it: after `raftline cluster replace`, it may hold the last copy of records.
fn rename(directory: &Path) -> std::io::Result<()> {
    // Renaming a symbolic link would move the new directory to another disk.
    let directory = directory.canonicalize()?;
    let disk = Identity::incarnation_of(&directory).ok_or(std::io::ErrorKind::NotFound)?;
    let renamed = directory.with_added_extension(format!("removed-{disk}"));
    let permissions = directory.metadata()?.permissions();

    std::fs::rename(&directory, &renamed)?;
    std::fs::create_dir(&directory)?;
    std::fs::set_permissions(&directory, permissions)?;
    File::open(directory.join(".."))?.sync_all()?;
    tracing::warn!(
        renamed = %renamed.display(),
        "this broker was removed from the cluster, and joins again with an empty data directory. Its old \
         directory was renamed: delete it when you no longer need it"
    );

    Ok(())
}
