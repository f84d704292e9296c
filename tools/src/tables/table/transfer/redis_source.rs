//! Copies a running Redis or Redis Cluster to a file. Each key is read atomically, but at its own time.

use super::file::FrameWriter;
use super::redis_commands::save_key;
use super::redis_connection::{Connection, MALFORMED, Replies, resharded};
use super::redis_values::{self, array, integer, strings, text};
use super::source_login::SourceLogin;
use crate::support::failure::{Code, fail, require};
use crate::support::output::printable;
use crate::tables::table::selection::key_text;
use anyhow::{Context as _, bail, ensure};
use raftline_collections::{CollectOrdered, Order};
use raftline_proto::table_file::Contents;
use raftline_tables::redis::dump::{KeyDump, Strings};
use raftline_tables::redis::limits::DATABASES;
use redis::Value;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fs::File;
use std::time::Duration;

/// The source buffers the values of about this many keys.
const KEYS_AT_ONCE: &str = "100";

pub(super) async fn save(
    address: &str,
    login: &SourceLogin,
    patience: Duration,
    file: &File,
) -> anyhow::Result<()> {
    let mut frames = FrameWriter::new(file, Contents::Redis)?;
    let owners = slot_owners(address, login, patience).await?;
    let primaries: BTreeSet<&str> = owners.values().map(String::as_str).collect_set();

    for primary in primaries {
        let connection = Connection::open(primary, login, patience).await?;
        let info = read_info(&connection).await?;
        let version = info
            .get("redis_version")
            .and_then(|version| version.split('.').next()?.parse::<u32>().ok());

        for database in databases(&info)? {
            let scan = DatabaseScan {
                connection: &connection,
                database,
                has_expiry_times: version >= Some(7),
            };
            scan.save_all(&mut frames).await?;
        }
    }

    let owners_after = slot_owners(address, login, patience).await?;
    ensure!(owners_after == owners, resharded());
    frames.finish()
}

/// The copy of one database of one server.
struct DatabaseScan<'a> {
    connection: &'a Connection,
    database: u8,
    /// Whether the server has `PEXPIRETIME`. Otherwise `PTTL` is added to the server's time.
    has_expiry_times: bool,
}

impl DatabaseScan<'_> {
    async fn save_all(&self, frames: &mut FrameWriter<'_>) -> anyhow::Result<()> {
        self.connection
            .ask(&["SELECT", &self.database.to_string()])
            .await?;

        // SCAN can return a key twice.
        let mut seen = HashSet::new();
        let mut cursor = "0".to_owned();
        loop {
            let page = self
                .connection
                .ask(&["SCAN", &cursor, "COUNT", KEYS_AT_ONCE])
                .await?;
            let Some([next, keys]) = array(&page) else {
                bail!(MALFORMED)
            };

            let mut keys = strings(keys).context(MALFORMED)?;
            keys.retain(|key| seen.insert(key.clone()));
            while !keys.is_empty() {
                keys = self.save_keys(keys, frames).await?;
            }

            cursor = text(next).context(MALFORMED)?;
            if cursor == "0" {
                return Ok(());
            }
        }
    }

    /// Saves keys, and returns those that must be read again because their type has just changed.
    async fn save_keys(
        &self,
        keys: Strings,
        frames: &mut FrameWriter<'_>,
    ) -> anyhow::Result<Strings> {
        let expiry_base = self.expiry_base().await?;
        let reads = self.request_values(&keys).await?;
        let mut changed = Vec::new();

        for (name, (expected, replies)) in keys.into_iter().zip(reads) {
            let results = self.connection.receive(replies).await?;
            let [Value::SimpleString(kind), Value::Int(expiry), value] = &results[..] else {
                bail!(MALFORMED)
            };

            if kind == "none" {
                continue;
            }
            if *kind != expected {
                changed.push(name);
                continue;
            }
            if let Value::ServerError(cause) = value {
                bail!(
                    "cannot read key `{}`: {}",
                    key_text(&name),
                    printable(&cause.to_string())
                );
            }

            let key = KeyDump {
                database: self.database,
                name,
                expires_at: (*expiry >= 0).then_some(expiry.saturating_add(expiry_base)),
                value: redis_values::value(kind, value).context(MALFORMED)?,
            };
            save_key(frames, &key)?;
        }

        Ok(changed)
    }

    /// Returns the keys' types, and sends a transaction for each key that reads its type, expiry and value.
    async fn request_values(&self, keys: &[Vec<u8>]) -> anyhow::Result<Vec<(String, Replies)>> {
        let mut queries = redis::pipe();
        for key in keys {
            queries.cmd("TYPE").arg(key);
        }
        let kinds = self
            .connection
            .receive(self.connection.send(queries))
            .await?;

        let expiry_command = if self.has_expiry_times {
            "PEXPIRETIME"
        } else {
            "PTTL"
        };
        let mut reads = Vec::new();
        for (key, kind) in keys.iter().zip(&kinds) {
            let kind = text(kind).context(MALFORMED)?;
            let Some(read) = redis_values::read_command(&kind, key) else {
                fail!(
                    Code::WrongType,
                    "key `{}` has the type {}, which tables lack. Delete or convert it",
                    key_text(key),
                    printable(&kind)
                );
            };

            // The read fails if the key's type has changed, which the caller must see.
            let mut transaction = redis::pipe();
            transaction.atomic().ignore_errors();
            transaction
                .cmd("TYPE")
                .arg(key)
                .cmd(expiry_command)
                .arg(key)
                .add_command(read);
            reads.push((kind, self.connection.send(transaction)));
        }

        Ok(reads)
    }

    /// Returns the time from which the server counts expiries, in milliseconds since 1970.
    async fn expiry_base(&self) -> anyhow::Result<i64> {
        if self.has_expiry_times {
            return Ok(0);
        }

        let time = self.connection.ask(&["TIME"]).await?;
        let Some([seconds, micros]) = array(&time) else {
            bail!(MALFORMED)
        };
        let millis = integer(seconds).context(MALFORMED)?.saturating_mul(1000);
        Ok(millis.saturating_add(integer(micros).context(MALFORMED)? / 1000))
    }
}

async fn read_info(connection: &Connection) -> anyhow::Result<BTreeMap<String, String>> {
    let info = text(&connection.ask(&["INFO"]).await?).context(MALFORMED)?;
    ensure!(
        info.contains("# Keyspace"),
        "its INFO does not list databases. Name a Redis server, not a proxy or a Sentinel"
    );

    let fields = info.lines().filter_map(|line| line.split_once(':'));
    Ok(fields
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect_map())
}

/// Returns database 0, and the others that have keys.
fn databases(info: &BTreeMap<String, String>) -> anyhow::Result<Vec<u8>> {
    let mut numbers: Vec<u8> = vec![0];
    for (name, counters) in info {
        let Some(Ok(number)) = name.strip_prefix("db").map(str::parse::<u32>) else {
            continue;
        };
        require!(
            number < u32::from(DATABASES),
            Code::InvalidInput,
            "it has keys in database {number}, and a table has only 0 to 15. Move them with SWAPDB"
        );
        numbers.push(u8::try_from(number)?);

        for (counter, count) in counters.split(',').filter_map(|pair| pair.split_once('=')) {
            require!(
                !matches!(counter, "subexpiry" | "keys_with_volatile_items") || count == "0",
                Code::InvalidInput,
                "database {number} has hash fields that expire, which tables lack. Delete those hashes, or \
                 remove their fields' expiries with HPERSIST"
            );
        }
    }

    numbers.order();
    numbers.dedup();
    Ok(numbers)
}

/// Returns the first slot of each range, with the address of its primary. A standalone server has one range.
async fn slot_owners(
    address: &str,
    login: &SourceLogin,
    patience: Duration,
) -> anyhow::Result<HashMap<i64, String>> {
    let connection = Connection::open(address, login, patience).await?;
    let info = read_info(&connection).await?;
    let mut owners = HashMap::new();
    if info.get("cluster_enabled").is_none_or(|flag| flag == "0") {
        owners.insert(0, address.to_owned());
        return Ok(owners);
    }

    let ranges = connection.ask(&["CLUSTER", "SLOTS"]).await?;
    let ranges = array(&ranges).context(MALFORMED)?;
    for range in ranges {
        let (first, owner) = slot_owner(range, address).context(MALFORMED)?;
        owners.insert(first, owner);
    }

    Ok(owners)
}

fn slot_owner(range: &Value, asked: &str) -> Option<(i64, String)> {
    let [first, _, primary] = array(range)?.first_chunk::<3>()?;
    let [host, port] = array(primary)?.first_chunk::<2>()?;
    let host = match text(host).unwrap_or_default() {
        host if host.is_empty() => asked.rsplit_once(':')?.0.to_owned(),
        host if host.contains(':') => format!("[{host}]"),
        host => host,
    };

    Some((integer(first)?, format!("{host}:{}", integer(port)?)))
}
