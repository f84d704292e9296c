//! The options for tables and for the etcd listener.

use super::{ConfigError, Origin, Reader};
use crate::security::ListenerSecurity;
use raftline_shard::controller::internal_topics::is_internal;
use raftline_shard::controller::topic_names::check_topic_name;

/// The validated options for tables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TablesConfig {
    pub etcd: Option<EtcdListener>,
    /// The name of the table that the etcd listener serves.
    pub etcd_table: String,
    /// The memory that all table replicas may use together. `None` means half of the machine's memory.
    pub memory_bytes: Option<u64>,
}

/// The configuration of the listener for etcd's clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdListener {
    /// The bind address, as `host:port`.
    pub bind: String,
    /// The advertised address. `None` means the bind address.
    pub advertise: Option<String>,
    pub security: ListenerSecurity,
    /// True if only `--dev` asked for this listener. It then moves to a free port if its own is taken, so that it never
    /// prevents a start.
    pub is_implied: bool,
}

impl Reader<'_> {
    pub(crate) fn tables(&self) -> Result<TablesConfig, ConfigError> {
        let expected = "a topic name of 1 to 249 letters, digits, dots, underscores or dashes, but not an internal topic";
        let etcd_table = self.required("etcd-table", expected, |name| {
            (check_topic_name(name).is_ok() && !is_internal(name)).then(|| name.to_owned())
        })?;
        Ok(TablesConfig {
            etcd: self.etcd()?,
            etcd_table,
            memory_bytes: self.size("table-memory", 1 << 20, 1 << 50)?,
        })
    }

    fn etcd(&self) -> Result<Option<EtcdListener>, ConfigError> {
        let advertise = self.advertised("advertise-etcd", "broker1.example:2379")?;
        let Some((security, bind)) = self.listener("etcd")? else {
            let expected = "--etcd to be set too, because without it there is no etcd listener to advertise";
            return advertise.map_or(Ok(None), |_| Err(self.invalid("advertise-etcd", expected)));
        };
        let is_default =
            |key| self.values.get(key).is_some_and(|it| matches!(it.origin, Origin::Default | Origin::Dev));
        if !is_default("etcd") {
            return Ok(Some(EtcdListener { bind, advertise, security, is_implied: false }));
        }
        // The listener that --dev adds must not bypass the gRPC listener's TLS and logins, so it inherits them. It takes
        // etcd's default port only if the gRPC listener uses its default port too.
        let (security, _) = self.listener("grpc")?.unwrap_or_default();
        let bind = if is_default("grpc") { bind } else { "127.0.0.1:0".to_owned() };
        Ok(Some(EtcdListener { bind, advertise, security, is_implied: true }))
    }
}
