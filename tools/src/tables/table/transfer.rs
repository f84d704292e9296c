//! `raftline table export` and `import`. All data passes through a file, which is checked before the table changes.
//!
//! `file` reads and writes frames. `etcd_source`, `redis_source` and `region_source` produce them, and `etcd_target`
//! and `redis_target` check and import them.

mod etcd_source;
mod etcd_target;
mod file;
mod progress;
mod redis_commands;
mod redis_connection;
mod redis_source;
mod redis_target;
mod redis_values;
mod region_source;
mod source_address;
mod source_login;

use crate::support::failure::{Code, failure, require};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{self, OutputFormat};
use anyhow::Context as _;
use clap::{ArgGroup, Args};
use file::FrameReader;
use progress::Progress;
use raftline_client::{Client, NewTable, TableError, TableExport, TableKind};
use raftline_proto::table_file::Contents;
use serde_json::{Value, json};
use source_address::SourceAddress;
use source_login::SourceLogin;
use std::fs::File;
use std::io::{self, IsTerminal as _, Seek as _, Write as _};
use std::path::{self, PathBuf};
use tempfile::NamedTempFile;

/// The options of `raftline table export`.
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// Table name.
    table: String,
    /// The file to write, or - for standard output. An existing file is replaced once the export is complete.
    file: PathBuf,
}

/// The options of `raftline table import`.
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("source").required(true).args(["file", "from_redis", "from_etcd"]),
    override_usage = "raftline table import [OPTIONS] <TABLE> <FILE|--from-redis <HOST:PORT>|--from-etcd <HOST:PORT>>"
)]
pub struct ImportArgs {
    /// Table name. A missing table is created with the default settings.
    pub(super) table: String,
    /// A file from `raftline table export`, or from `etcdctl snapshot save` against Raftline, or - for standard input.
    file: Option<PathBuf>,
    /// Copy a running Redis or Valkey. For a Redis Cluster, name any of its nodes. A redis:// or rediss:// URL works too.
    #[arg(long, value_name = "HOST:PORT", value_parser = SourceAddress::of_redis)]
    from_redis: Option<SourceAddress>,
    /// Copy a running etcd. An http:// or https:// URL works too.
    #[arg(long, value_name = "HOST:PORT", value_parser = SourceAddress::of_etcd)]
    from_etcd: Option<SourceAddress>,
    /// Delete all keys of the table first. Without this option, the table must be empty.
    #[arg(long)]
    pub(super) replace: bool,
    #[command(flatten)]
    login: SourceLogin,
}

/// The totals of a checked file.
#[derive(Default)]
struct Inventory {
    kind: TableKind,
    keys: u64,
    leases: u64,
    /// `None` for Redis.
    revision: Option<i64>,
    /// The bytes that the data counts against a quota. For Redis, a lower bound.
    cost: u64,
    /// Whether any key is outside database 0.
    has_databases: bool,
}

pub(super) async fn export(common: &GlobalOptions, args: &ExportArgs) -> anyhow::Result<()> {
    if args.file.as_os_str() == STANDARD_STREAM {
        return Box::pin(export_to_stdout(common, &args.table)).await;
    }

    let target = path::absolute(&args.file)?;
    let folder = target.parent().unwrap_or(&target);
    let unwritable = || format!("cannot write {}", args.file.display());
    require!(
        target.is_file() || !target.exists(),
        Code::InvalidArgument,
        "{}: it is not a regular file",
        unwritable()
    );

    let client = common.client().await?;
    let partial = NamedTempFile::with_suffix_in(".partial", folder).with_context(unwritable)?;
    let file = partial.as_file();
    let inventory = Box::pin(save(common, &client, &args.table, file)).await?;

    file.sync_all().with_context(unwritable)?;
    let file = partial.persist(&target).with_context(unwritable)?;
    File::open(folder)?.sync_all()?;

    let text = format!("Exported table {} to {}", args.table, args.file.display());
    let (text, document) = report(&args.table, &text, &inventory, &file)?;
    common.print(&text, &document)
}

pub(super) async fn import(common: &GlobalOptions, args: &ImportArgs) -> anyhow::Result<()> {
    let client = common.client().await?;
    let file = Box::pin(open_source(common, args))
        .await
        .context(UNCHANGED)?;
    let mut inventory = check(&file).context(UNCHANGED)?;
    Box::pin(create_if_missing(&client, &args.table, inventory.kind))
        .await
        .context(UNCHANGED)?;

    let interrupted = || {
        format!(
            "the import stopped, and table `{}` may hold a part of the data. To start again, repeat the command \
         with --replace. Cause",
            args.table
        )
    };
    if inventory.kind == TableKind::Etcd {
        let table = client.table(&args.table);
        Box::pin(etcd_target::prepare(&table, args, &inventory))
            .await
            .context(UNCHANGED)?;
        let revision = Box::pin(etcd_target::load(&table, args, &file))
            .await
            .with_context(interrupted)?;
        inventory.revision = Some(revision.0.cast_signed());
    } else {
        let table = client.redis_table(&args.table);
        Box::pin(redis_target::prepare(&table, args, &inventory))
            .await
            .context(UNCHANGED)?;
        Box::pin(redis_target::load(&table, args, &file))
            .await
            .with_context(interrupted)?;
    }

    let text = format!("Imported table {}", args.table);
    let (text, document) = report(&args.table, &text, &inventory, &file)?;
    common.print(&text, &document)
}

impl ImportArgs {
    fn check_emptiness(&self, is_empty: bool) -> anyhow::Result<()> {
        require!(
            is_empty || self.replace,
            Code::InvalidState,
            "table `{}` is not empty. Choose another table, or delete its keys with --replace",
            self.table
        );
        Ok(())
    }
}

impl Inventory {
    fn check_quota(&self, quota_bytes: u64) -> anyhow::Result<()> {
        require!(
            self.cost <= quota_bytes,
            Code::InvalidState,
            "the data needs at least {}, and the table's quota is {}. Raise the topic config \
             raftline.table.quota.bytes",
            output::bytes(self.cost),
            output::bytes(quota_bytes)
        );
        Ok(())
    }
}

/// Writes nothing until the export is complete and checked. The totals go to stderr.
async fn export_to_stdout(common: &GlobalOptions, table: &str) -> anyhow::Result<()> {
    require!(
        !io::stdout().is_terminal(),
        Code::InvalidArgument,
        "nothing was exported, because an export is binary and standard output is a terminal. Redirect it, or \
         name a file"
    );

    let client = common.client().await?;
    let mut file = temporary_file()?;
    let inventory = Box::pin(save(common, &client, table, &file)).await?;

    file.rewind()?;
    io::copy(&mut file, &mut io::stdout())?;
    io::stdout().flush()?;

    let (text, document) = report(table, &format!("Exported table {table}"), &inventory, &file)?;
    match common.output {
        OutputFormat::Text => output::note(text.trim_end()),
        OutputFormat::Json => output::note(&document.to_string()),
    }
    Ok(())
}

/// Copies a table to a file, and checks that file.
async fn save(
    common: &GlobalOptions,
    client: &Client,
    name: &str,
    file: &File,
) -> anyhow::Result<Inventory> {
    let table = client.table(name);
    match table.status().await {
        Ok(_) => download(Box::pin(table.export()).await?, file).await?,
        Err(TableError::NotATable { .. }) => {
            Box::pin(region_source::save(client, name, common.timeout(), file)).await?
        }
        Err(error) => return Err(error.into()),
    }

    check(file)
}

async fn download(mut export: TableExport, mut file: &File) -> anyhow::Result<()> {
    let mut progress = Progress::new("Copying", None);
    while let Some(part) = export.next_part().await? {
        file.write_all(&part)?;
        progress.advance(part.len());
    }
    Ok(())
}

/// Opens the file to import, or copies standard input or a running server to a temporary one.
async fn open_source(common: &GlobalOptions, args: &ImportArgs) -> anyhow::Result<File> {
    if let Some(path) = &args.file
        && path.as_os_str() != STANDARD_STREAM
    {
        return File::open(path).with_context(|| format!("cannot read {}", path.display()));
    }

    let mut file = temporary_file()?;
    if let Some(source) = &args.from_redis {
        let address = &source.address;
        let login = args.login.for_source(source);
        let saved = redis_source::save(address, &login, common.timeout(), &file).await;
        saved.with_context(|| format!("cannot copy the Redis at {address}"))?;
    } else if let Some(source) = &args.from_etcd {
        let address = &source.address;
        let login = args.login.for_source(source);
        let saved = etcd_source::save(address, &login, common.timeout(), &file).await;
        saved.with_context(|| format!("cannot copy the etcd at {address}"))?;
    } else {
        io::copy(&mut io::stdin(), &mut file)
            .context("cannot copy standard input to a temporary file")?;
    }

    Ok(file)
}

fn temporary_file() -> anyhow::Result<File> {
    tempfile::tempfile().context("cannot create a temporary file. Set TMPDIR")
}

fn check(file: &File) -> anyhow::Result<Inventory> {
    let (contents, frames) = FrameReader::open(file, "Checking")?;
    match contents {
        Contents::Etcd => etcd_target::check(frames),
        Contents::Redis => redis_target::check(frames),
    }
}

async fn create_if_missing(client: &Client, name: &str, kind: TableKind) -> anyhow::Result<()> {
    let found = if kind == TableKind::Etcd {
        client.table(name).status().await.map(drop)
    } else {
        client.redis_table(name).status().await.map(drop)
    };

    match found {
        Err(TableError::NotFound { .. }) => {
            let table = NewTable::new(name).kind(kind);
            Ok(client.admin().create_table(&table).await?)
        }
        Err(TableError::NotATable { .. }) => Err(failure!(
            Code::WrongType,
            "the data needs a table of kind {}, and `{name}` is not one. Choose another name",
            kind.name()
        )),
        found => Ok(found?),
    }
}

/// Describes a finished transfer, as text and as JSON.
fn report(
    table: &str,
    outcome: &str,
    inventory: &Inventory,
    file: &File,
) -> anyhow::Result<(String, Value)> {
    let bytes = file.metadata()?.len();
    let mut text = format!(
        "{outcome}\nkeys      {}\nsize      {}\n",
        output::count(inventory.keys),
        output::bytes(bytes)
    );
    let mut document = json!({
        "table": table,
        "kind": inventory.kind.name(),
        "keys": inventory.keys,
        "size_bytes": bytes,
    });

    if let Some(revision) = inventory.revision {
        text += &format!(
            "leases    {}\nrevision  {revision}\n",
            output::count(inventory.leases)
        );
        document["leases"] = json!(inventory.leases);
        document["revision"] = json!(revision);
    }

    Ok((text, document))
}

/// The file name that stands for standard input or output.
const STANDARD_STREAM: &str = "-";

const UNCHANGED: &str = "nothing was imported";
