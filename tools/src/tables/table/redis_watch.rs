//! `raftline table watch` for Redis tables. It consumes the table's topic, whose format
//! `docs/redis-change-feed.md` describes.

use super::reads::{RowWriter, WatchArgs};
use super::redis_keys::NO_REVISIONS;
use crate::support::failure::{Code, require};
use crate::support::format::put_bytes;
use crate::support::global_options::GlobalOptions;
use raftline_client::{ConsumedRecord, ConsumerConfig, StartAt};
use serde_json::json;
use std::collections::HashSet;
use std::io::Write as _;
use std::time::Duration;

pub(super) async fn watch(common: &GlobalOptions, args: WatchArgs) -> anyhow::Result<()> {
    let client = common.client().await?;
    let table = client.redis_table(&args.table);
    let mut consumer = client.consumer(ConsumerConfig::default());
    let mut rows = RowWriter::new(common);
    let mut assigned = HashSet::new();
    let mut start = StartAt::End;
    let mut checks = tokio::time::interval(REGION_CHECK_INTERVAL);
    let mut left = args.limit.unwrap_or(u64::MAX);

    while left > 0 {
        tokio::select! {
            _ = checks.tick() => {
                let regions = table.status().await?.regions;
                require!(args.revision.is_none(), Code::InvalidArgument, "{NO_REVISIONS}");
                for region in regions.into_iter().filter(|region| assigned.insert(region.partition)) {
                    consumer.assign(table.name(), region.partition, start);
                }
                // A region that a split adds later may already have changes.
                start = StartAt::Start;
            }
            record = consumer.next(), if !assigned.is_empty() => {
                let record = record?;
                if let Some(change) = KeyChange::of(&record).filter(|change| args.selection.contains(change.key))
                    && args.database.includes(change.database)
                {
                    change.print(&record, &mut rows)?;
                    left -= 1;
                }
            }
        }
    }

    Ok(())
}

/// A record that changes a key, or an element of one.
struct KeyChange<'a> {
    database: u8,
    key: &'a [u8],
    element: Option<&'a [u8]>,
}

impl<'a> KeyChange<'a> {
    /// Returns `None` for a record that clients do not notice, such as the copy that a split makes.
    fn of(record: &'a ConsumedRecord) -> Option<Self> {
        let name = record
            .key
            .as_deref()
            .filter(|_| header(record, "cause") != Some(b"split"))?;

        let whole_key = |database, key| Self {
            database,
            key,
            element: None,
        };
        let Some(rest) = name.strip_prefix(b"__raftline/") else {
            return Some(whole_key(0, name));
        };
        if let Some(key) = rest.strip_prefix(b"key/") {
            return Some(whole_key(0, key));
        }

        let mut parts = rest.splitn(3, |byte| *byte == b'/');
        if parts.next()? == b"db" {
            let database = parse_database(parts.next()?)?;
            return Some(whole_key(database, parts.next()?));
        }

        Some(Self {
            database: header(record, "database").map_or(Some(0), parse_database)?,
            key: header(record, "key")?,
            element: parts.nth(1),
        })
    }

    fn print(&self, record: &ConsumedRecord, rows: &mut RowWriter) -> std::io::Result<()> {
        let action = match (self.element, &record.value) {
            (None, Some(_)) => "put",
            (None, None) => "delete",
            (Some(_), Some(_)) => "put-element",
            (Some(_), None) => "delete-element",
        };

        let kind = header(record, "type").map(|kind| [b"(", kind, b")"].concat());
        let place = match self.database {
            0 => format!("{}/{}", record.partition, record.offset),
            database => format!("{}/{}/db{database}", record.partition, record.offset),
        };
        let value = kind.as_deref().or(record.value.as_deref());
        let fields: Vec<&[u8]> = [place.as_bytes(), action.as_bytes(), self.key]
            .into_iter()
            .chain(self.element)
            .chain(value)
            .collect();

        rows.write(&fields, || {
            let mut document =
                json!({ "type": action, "partition": record.partition.0, "offset": record.offset.0 });
            if self.database != 0 {
                document["database"] = json!(self.database);
            }

            let parts =
                [("key", Some(self.key)), ("element", self.element), ("value", record.value.as_deref())];
            for (name, part) in parts
                .into_iter()
                .filter(|(_, part)| part.is_some()) { put_bytes(&mut document, name, part); }
            document
        })?;

        rows.stdout.flush()
    }
}

fn parse_database(text: &[u8]) -> Option<u8> {
    str::from_utf8(text).ok()?.parse().ok()
}

fn header<'a>(record: &'a ConsumedRecord, name: &str) -> Option<&'a [u8]> {
    record
        .headers
        .iter()
        .find(|header| header.name == name)?
        .value
        .as_deref()
}

const REGION_CHECK_INTERVAL: Duration = Duration::from_millis(500);
