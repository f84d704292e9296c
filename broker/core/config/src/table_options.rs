//! The options for tables and for their listeners.

use super::{ConfigError, Origin, Reader, is_wildcard};
use crate::security::ListenerSecurity;
use raftline_shard::controller::internal_topics::is_internal;
use raftline_shard::controller::topic_names::check_topic_name;

/// The validated options for tables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TablesConfig {
    pub etcd: Option<TableListener>,
    /// The name of the table that the etcd listener serves.
    pub etcd_table: String,
    pub redis: Option<TableListener>,
    /// The name of the table that the Redis listener serves.
    pub redis_table: String,
    /// The memory that all table replicas may use together. `None` means half of the machine's memory.
    pub memory_bytes: Option<u64>,
}

/// The configuration of the listener for etcd's or Redis' clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableListener {
    /// The bind address, as `host:port`.
    pub bind: String,
    /// The advertised address. `None` means the bind address.
    pub advertise: Option<String>,
    pub security: ListenerSecurity,
    /// True if only `--dev` asked for this listener. It then moves to a free port if its own is taken, so that it never
    /// prevents a start.
    pub is_implied: bool,
}

impl TablesConfig {
    /// Returns the configured listeners, each with the name of its option.
    pub fn listeners(&self) -> impl Iterator<Item = (&'static str, &TableListener)> {
        [("etcd", &self.etcd), ("redis", &self.redis)]
            .into_iter()
            .filter_map(|(key, it)| Some((key, it.as_ref()?)))
    }
}

impl Reader<'_> {
    pub(crate) fn tables(&self) -> Result<TablesConfig, ConfigError> {
        let table = |key| {
            let expected = "a name of 1 to 249 letters, digits, dots, underscores or dashes";
            let name = self.required(key, expected, |name| {
                check_topic_name(name).is_ok().then(|| name.to_owned())
            })?;
            if is_internal(&name) {
                return Err(
                    self.unusable(key, "an internal topic has that name. Choose another name")
                );
            }

            Ok(name)
        };

        let config = TablesConfig {
            etcd_table: table("etcd-table")?,
            etcd: self.table_listener("etcd", "advertise-etcd", "broker1.example:2379")?,
            redis_table: table("redis-table")?,
            redis: self.table_listener("redis", "advertise-redis", "broker1.example:6379")?,
            memory_bytes: self.size("table-memory", 1 << 20, 1 << 50)?,
        };
        if config.etcd.is_some()
            && config.redis.is_some()
            && config.etcd_table == config.redis_table
        {
            return Err(self.invalid(
                "redis-table",
                "a name that differs from --etcd-table (default `etcd`), because etcd and Redis keys must be \
                 stored in separate topics",
            ));
        }

        Ok(config)
    }

    fn table_listener(
        &self,
        key: &'static str,
        advertise_key: &'static str,
        example: &str,
    ) -> Result<Option<TableListener>, ConfigError> {
        let advertise = self.advertised(advertise_key, example)?;
        let Some((security, bind)) = self.listener(key)? else {
            let expected = format!(
                "--{key} to be set too, because without it there is no {key} listener to advertise"
            );
            return advertise.map_or(Ok(None), |_| Err(self.invalid(advertise_key, &expected)));
        };

        if key == "redis" && advertise.is_none() && is_wildcard(&bind) {
            let expected = "--advertise-redis HOST:PORT as well, because clients cannot be redirected to a wildcard address";
            return Err(self.invalid(key, expected));
        }

        let is_default = |key| {
            self.values
                .get(key)
                .is_some_and(|it| matches!(it.origin, Origin::Default | Origin::Dev))
        };
        if !is_default(key) {
            return Ok(Some(TableListener {
                bind,
                advertise,
                security,
                is_implied: false,
            }));
        }

        // A listener that --dev adds must not bypass the gRPC listener's TLS and logins, so it inherits them. It takes
        // its default port only if the gRPC listener uses its default port too.
        let (security, _) = self.listener("grpc")?.unwrap_or_default();
        let bind = if is_default("grpc") {
            bind
        } else {
            "127.0.0.1:0".to_owned()
        };

        Ok(Some(TableListener {
            bind,
            advertise,
            security,
            is_implied: true,
        }))
    }
}
