//! `raftline cluster restore --from-bucket`: restores one of the backups in a bucket.

mod choice;
mod damage;
mod download;
mod plan;
mod report;
mod source;

use super::bucket_args::BucketArgs;
use super::{regions, start_lines, write_failure};
use crate::operations::log::disk::ReadOnlyDisk;
use crate::support::failure::{Code, fail, failure, require};
use crate::support::global_options::GlobalOptions;
use crate::support::progress::Progress;
use crate::support::signals::StopSignals;
use anyhow::Context;
use damage::Damage;
use plan::Plans;
use raftline_bucket::BucketLocation;
use raftline_collections::CollectOrdered;
use raftline_executor::restore::{Backup, Restore};
use raftline_proto::ids::{ClusterId, NodeId};
use raftline_proto::limits::VOTERS_MAX;
use raftline_proto::time::Timestamp;
use raftline_shard::image::MetadataImage;
use raftline_shard::limits::BACKUP_ALL_TOPICS_LEVEL;
use report::{Repairs, Report};
use source::Source;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Restores into `to`. Without it, only prints the plan.
pub(super) async fn run(
    common: &GlobalOptions,
    args: &BucketArgs,
    url: &str,
    to: Option<&Path>,
) -> anyhow::Result<()> {
    let nodes = args.node_ids()?;
    let options = args.broker_options();
    let location = BucketLocation::parse(url, &options)
        .map_err(|error| failure!(Code::InvalidArgument, "{error}"))?;
    let bucket = raftline_bucket::open(&location)
        .map_err(|error| failure!(Code::InvalidArgument, "{error}"))?;

    let progress = Progress::start("Reading the backup");
    let choice = choice::choose(&bucket, args).await?;
    let source = Source(bucket);

    let mut damage = Damage::default();
    let plans = plan::read_all(&source, &choice, args, &mut damage).await?;
    let mut restore = Restore::of_cuts(
        &choice.metadata,
        |group| &plans[&group].cut,
        &nodes,
        ClusterId(rand::random()),
    )?;

    let now = Timestamp(crate::support::clock::wall_ms());
    let lifted = restore.lift_retention(choice.backup.time, now, |group| {
        !plans[&group].cut.offsets.is_empty()
    });

    let repairs = match to {
        Some(to) => Some(write(&mut restore, &source, &plans, to, &progress, &mut damage).await?),
        None => None,
    };
    drop(progress);

    let report = Report {
        choice: &choice,
        excluded: &args.exclude,
        damage: &damage,
        lifted: &lifted,
        restore: &restore,
        plans: &plans,
        repairs,
    };
    let mut lines = report.lines();
    match to {
        Some(to) => {
            let flags: String = options
                .iter()
                .map(|(name, value)| format!(" --{name} {value}"))
                .collect();
            lines.extend(start_lines(&restore, to, |_| {
                format!("--bucket {location}{flags}")
            }));
            lines.push(backup_advice(&choice.metadata));
        }
        None => lines.push("Dry run: nothing was written".to_owned()),
    }

    common.print_outcome(&report.document(), &lines.join("\n"))?;

    let outcome = if to.is_some() {
        "The cluster was restored"
    } else {
        "A restore would continue"
    };
    require!(
        damage.is_empty() && choice.unreadable.is_empty(),
        Code::CorruptData,
        "the backup is damaged. {outcome} without the records that are reported as LOST. To get them, put their \
         objects back from the store's own versions, or choose another backup with --at or --backup"
    );
    Ok(())
}

/// Names the flags with which the new cluster keeps taking the backups that the old one took.
fn backup_advice(old: &MetadataImage) -> String {
    if old.backups.options.is_empty() {
        return "Add the old brokers' backup flags, such as --backup-retention-ms".to_owned();
    }

    let settings = old.backups.settings();
    let stored = old.backups.stored;
    let mut flags = Vec::new();

    // At a lower level, brokers without the option also selected only some topics.
    if !settings.all_topics
        && stored.all_topics.is_none()
        && old.feature_level >= BACKUP_ALL_TOPICS_LEVEL
    {
        flags.push("--backup-all-topics=false".to_owned());
    }
    if stored.interval.is_none() {
        flags.push(format!(
            "--backup-interval-ms {}",
            settings.interval.as_millis()
        ));
    }
    if stored.retention.is_none() {
        flags.push(format!(
            "--backup-retention-ms {}",
            settings.retention.as_millis()
        ));
    }

    if flags.is_empty() {
        "The new cluster keeps the stored backup settings".to_owned()
    } else {
        format!("Add the old brokers' backup flags: {}", flags.join(" "))
    }
}

impl BucketArgs {
    fn node_ids(&self) -> anyhow::Result<BTreeSet<NodeId>> {
        let nodes: BTreeSet<NodeId> = self.nodes.iter().copied().map(NodeId).collect_set();
        require!(
            nodes.len() == self.nodes.len(),
            Code::InvalidArgument,
            "--nodes lists a broker twice"
        );
        require!(
            nodes.len() <= VOTERS_MAX,
            Code::InvalidArgument,
            "a cluster starts with at most {VOTERS_MAX} brokers. Add the others afterwards with `raftline broker --join`"
        );
        Ok(nodes)
    }

    /// Returns the given options that brokers also take.
    fn broker_options(&self) -> Vec<(String, String)> {
        let options = [
            ("bucket-credentials", &self.bucket_credentials),
            ("bucket-endpoint", &self.bucket_endpoint),
            ("bucket-region", &self.bucket_region),
            ("bucket-ca", &self.bucket_ca),
        ];
        options
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value.clone()?)))
            .collect()
    }
}

/// Downloads the logs into a temporary directory, and then continues like a restore from data directories.
async fn write(
    restore: &mut Restore,
    source: &Source,
    plans: &Plans,
    to: &Path,
    progress: &Progress,
    damage: &mut Damage,
) -> anyhow::Result<Repairs> {
    restore.check_target(to).map_err(write_failure)?;

    // A signal would otherwise leave the temporary directory behind.
    let mut signals = StopSignals::new()?;
    let staging = std::fs::create_dir_all(to)
        .and_then(|()| {
            tempfile::Builder::new()
                .prefix("download-")
                .permissions(Permissions::from_mode(0o700))
                .tempdir_in(to)
        })
        .with_context(|| format!("{} could not be written", to.display()))?;

    let now = Timestamp(crate::support::clock::wall_ms());
    let aborted = tokio::select! {
        aborted = download::all(restore, source, plans, staging.path(), now, progress, damage) => aborted?,
        () = signals.received() => fail!(Code::Cancelled, "nothing was restored, because the download was interrupted"),
    };

    progress.show("Writing the data directories");
    let directories: Vec<_> = restore
        .nodes
        .keys()
        .map(|node| (*node, Restore::data_dir(staging.path(), *node)))
        .collect();
    let mut downloads = BTreeMap::new();
    for (node, directory) in &directories {
        std::fs::create_dir_all(directory)?;
        downloads.insert(*node, Backup::new(ReadOnlyDisk, directory, 1, None)?);
    }

    let missing = regions::complete(restore, &downloads, now)
        .context("a Redis table's hash slots could not be checked")?;
    restore.write(to).map_err(write_failure)?;
    Ok(Repairs { aborted, missing })
}
