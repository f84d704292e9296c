//! `raftline table get`, `scan` and `watch`.
//!
//! A terminal gets keys and values with control characters escaped. A pipe or a file gets the exact bytes.

use super::selection::{DatabaseChoice, KeySelection, key_parser, key_text};
use crate::support::escape;
use crate::support::failure::{Code, failure};
use crate::support::format::put_bytes;
use crate::support::global_options::GlobalOptions;
use crate::support::output::{OutputFormat, print_json};
use bytes::Bytes;
use clap::Args;
use raftline_client::{
    Consistency, Direction, KeyValue, Revision, ScanOptions, Table, TableError, WatchEvent,
};
use serde_json::{Value, json};
use std::io::{self, BufWriter, IsTerminal as _, Stdout, Write as _};

/// The options of `raftline table get`.
#[derive(Clone, Debug, Args)]
pub struct GetArgs {
    /// Table name.
    pub(super) table: String,
    #[command(flatten)]
    pub(super) database: DatabaseChoice,
    /// The key to read.
    #[arg(value_parser = key_parser())]
    pub(super) key: Bytes,
    /// Read from one replica, even if no majority is available. The value may be stale. For etcd tables only.
    #[arg(long)]
    pub(super) serializable: bool,
}

/// The options of `raftline table scan`.
#[derive(Clone, Debug, Args)]
pub struct ScanArgs {
    /// Table name.
    pub(super) table: String,
    #[command(flatten)]
    pub(super) database: DatabaseChoice,
    #[command(flatten)]
    pub(super) selection: KeySelection,
    /// Print the greatest key first.
    #[arg(long)]
    pub(super) reverse: bool,
    /// Stop after this many keys.
    #[arg(long, short = 'n', value_name = "N")]
    pub(super) limit: Option<u64>,
    /// Omit the values.
    #[arg(long)]
    pub(super) keys_only: bool,
    /// Read the table as it was at this revision [default: the latest].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) revision: Option<u64>,
    /// Read from one replica, even if no majority is available. The values may be stale. For etcd tables only.
    #[arg(long)]
    pub(super) serializable: bool,
}

/// The options of `raftline table watch`.
#[derive(Clone, Debug, Args)]
pub struct WatchArgs {
    /// Table name.
    pub(super) table: String,
    #[command(flatten)]
    pub(super) database: DatabaseChoice,
    #[command(flatten)]
    pub(super) selection: KeySelection,
    /// Start with the changes of this revision [default: the next change].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) revision: Option<u64>,
    /// Stop after this many changes.
    #[arg(long, short = 'n', value_name = "N")]
    pub(super) limit: Option<u64>,
}

pub(super) async fn get(common: &GlobalOptions, args: GetArgs) -> anyhow::Result<()> {
    let consistency = if args.serializable {
        Consistency::Serializable
    } else {
        Consistency::Linearizable
    };
    let table = common.client().await?.table(&args.table);
    let entry = table
        .get_with(&args.key, consistency)
        .await?
        .ok_or_else(|| missing_key(&args))?;

    print_value(
        common,
        &entry.value,
        &entry_json(&entry, Some(&entry.value)),
    )
}

pub(super) fn missing_key(GetArgs { table, key, .. }: &GetArgs) -> anyhow::Error {
    failure!(
        Code::NotFound,
        "table `{table}` has no key `{}`: list its keys with `raftline table scan {table} --keys-only`",
        key_text(key)
    )
}

/// Prints one value, or `document` for JSON output.
pub(super) fn print_value(
    common: &GlobalOptions,
    value: &[u8],
    document: &Value,
) -> anyhow::Result<()> {
    if common.output == OutputFormat::Json {
        return Ok(print_json(document)?);
    }

    let mut stdout = io::stdout();
    if stdout.is_terminal() {
        let mut text = Vec::new();
        escape::append_bytes(value, &mut text);
        text.extend((!text.ends_with(b"\n")).then_some(b'\n'));
        stdout.write_all(&text)?;
    } else {
        stdout.write_all(value)?;
    }

    Ok(stdout.flush()?)
}

pub(super) async fn scan(common: &GlobalOptions, args: ScanArgs) -> anyhow::Result<()> {
    let options = ScanOptions::default()
        .direction(if args.reverse {
            Direction::Descending
        } else {
            Direction::Ascending
        })
        .consistency(if args.serializable {
            Consistency::Serializable
        } else {
            Consistency::Linearizable
        })
        .limit(args.limit)
        .revision(args.revision.map(Revision))
        .keys_only(args.keys_only);

    let range = args.selection.into_range()?;
    let mut scan = common
        .client()
        .await?
        .table(args.table)
        .scan(range, options)
        .await?;

    let mut rows = RowWriter::new(common);
    while let Some(entry) = scan.next().await? {
        if args.keys_only {
            rows.write(&[&entry.key], || entry_json(&entry, None))?;
        } else {
            rows.write(&[&entry.key, &entry.value], || {
                entry_json(&entry, Some(&entry.value))
            })?;
        }
    }

    Ok(rows.stdout.flush()?)
}

pub(super) async fn watch(common: &GlobalOptions, args: WatchArgs) -> anyhow::Result<()> {
    let range = args.selection.into_range()?;
    let table = common.client().await?.table(args.table);
    let mut changes = match args.revision {
        Some(first) => table.watch_from(range, Revision(first)),
        None => table.watch(range).await?,
    };

    let mut rows = RowWriter::new(common);
    for _ in 0..args.limit.unwrap_or(u64::MAX) {
        let event = tokio::select! {
            event = changes.next() => event?,
            error = Box::pin(wait_until_unavailable(common, &table)) => return Err(error.into()),
        };
        let revision = event.revision().to_string();
        match &event {
            WatchEvent::Put(entry) => rows.write(
                &[revision.as_bytes(), b"put", &entry.key, &entry.value],
                || {
                    let mut document = entry_json(entry, Some(&entry.value));
                    document["type"] = "put".into();
                    document
                },
            ),
            WatchEvent::Delete { key, .. } => {
                rows.write(&[revision.as_bytes(), b"delete", key], || {
                    let mut document = json!({ "type": "delete", "revision": event.revision().0 });
                    put_bytes(&mut document, "key", Some(key));
                    document
                })
            }
        }?;

        rows.stdout.flush()?;
    }

    Ok(())
}

/// Probes an idle table, and returns the first error. A watch by itself would retry forever.
async fn wait_until_unavailable(common: &GlobalOptions, table: &Table) -> TableError {
    loop {
        tokio::time::sleep(common.timeout() / 4).await;
        if let Err(error) = table.revision().await {
            return error;
        }
    }
}

/// Buffered output with one line for each key or change: tab-separated fields, or a JSON document.
pub(super) struct RowWriter {
    format: OutputFormat,
    is_terminal: bool,
    pub(super) stdout: BufWriter<Stdout>,
}

impl RowWriter {
    pub(super) fn new(common: &GlobalOptions) -> Self {
        Self {
            format: common.output,
            is_terminal: io::stdout().is_terminal(),
            stdout: BufWriter::new(io::stdout()),
        }
    }

    pub(super) fn write(
        &mut self,
        fields: &[&[u8]],
        document: impl FnOnce() -> Value,
    ) -> io::Result<()> {
        let line = match self.format {
            OutputFormat::Json => escape::text(&document().to_string())
                .into_owned()
                .into_bytes(),
            OutputFormat::Text if self.is_terminal => terminal_row(fields),
            OutputFormat::Text => fields.join(&b'\t'),
        };
        self.stdout.write_all(&line)?;
        self.stdout.write_all(b"\n")
    }
}

/// Joins fields with tabs. Tabs and line breaks inside a field are escaped too, so that a value cannot pose as another row.
fn terminal_row(fields: &[&[u8]]) -> Vec<u8> {
    let escaped = fields.iter().map(|field| {
        let mut text = Vec::new();
        escape::append_bytes(field, &mut text);
        String::from_utf8_lossy(&text)
            .replace('\t', r"\t")
            .replace('\r', r"\r")
            .replace('\n', r"\n")
    });
    escaped.collect::<Vec<_>>().join("\t").into_bytes()
}

/// Converts a key to JSON. The lease id is a hexadecimal string, because many JSON parsers round 64-bit numbers.
fn entry_json(entry: &KeyValue, value: Option<&[u8]>) -> Value {
    let mut document = json!({
        "revision": entry.mod_revision.0,
        "create_revision": entry.create_revision.0,
        "version": entry.version,
        "lease": entry.lease.map(|lease| lease.to_string()),
    });
    put_bytes(&mut document, "key", Some(&entry.key));

    if value.is_some() {
        put_bytes(&mut document, "value", value);
    }
    document
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_on_a_terminal_is_one_line_without_control_characters() {
        assert_eq!(
            terminal_row(&[b"a\tb", b"\x1b[2J\r\n\xff"]),
            b"a\\tb\t\\u001b[2J\\r\\n\\xff"
        );
    }
}
