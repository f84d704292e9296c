//! The options of `raftline cluster restore --from-bucket`.

use clap::Args;
use raftline_tiering::backup::BackupId;

/// The options of a restore from a bucket.
#[derive(Clone, Debug, Args)]
#[group(conflicts_with = "copies")]
pub(super) struct BucketArgs {
    /// Restore a backup from this bucket, which is the old brokers' --bucket. It is not modified.
    #[arg(long, value_name = "URL", requires = "nodes")]
    pub(super) from_bucket: Option<String>,
    /// Node ids of the new brokers, such as 1,2,3. They need not match the old ones.
    #[arg(long, value_name = "IDS", value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) nodes: Vec<u32>,
    /// Use the last backup at or before this time, such as 2026-11-22T08:30 (UTC) or -15m.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = crate::support::time::parse_flag)]
    pub(super) at: Option<i64>,
    /// Use this backup, even if it is not consistent.
    #[arg(long, value_name = "ID", conflicts_with = "at", value_parser = parse_backup_id)]
    pub(super) backup: Option<BackupId>,
    /// Also consider backups that are not consistent.
    #[arg(long)]
    pub(super) allow_inconsistent: bool,
    /// Id of the old cluster, if the bucket has backups of several.
    #[arg(long, value_name = "ID")]
    pub(super) source_cluster: Option<String>,
    /// Restore this topic without its records. May be repeated, or list topics separated by commas.
    #[arg(long, value_name = "TOPIC", value_delimiter = ',')]
    pub(super) exclude: Vec<String>,
    /// Also download the old records of tiered topics, so that the new cluster can use another bucket.
    #[arg(long)]
    pub(super) download_all: bool,
    /// Source of the bucket's credentials. Required unless the bucket is a directory.
    #[arg(long, value_name = "env|instance|FILE")]
    pub(super) bucket_credentials: Option<String>,
    /// Address of the object store, if it is not the cloud provider's.
    #[arg(long, value_name = "URL")]
    pub(super) bucket_endpoint: Option<String>,
    /// Region of the bucket.
    #[arg(long, value_name = "REGION")]
    pub(super) bucket_region: Option<String>,
    /// CA certificates of the object store, to trust instead of the system's.
    #[arg(long, value_name = "FILE")]
    pub(super) bucket_ca: Option<String>,
}

fn parse_backup_id(text: &str) -> Result<BackupId, &'static str> {
    BackupId::parse(text).ok_or("a backup's id consists of two numbers, such as 3-17")
}
