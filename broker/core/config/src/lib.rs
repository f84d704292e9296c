//! Resolves flags, environment variables, the config file and defaults into one validated [`Config`].
//!
//! `keys` is the table of options, and `sources` reads them. [`security`] loads certificates and token keys, and [`logging`] sets up
//! the log.

mod bucket_options;
mod kafka_settings;
mod keys;
mod limits;
mod listeners;
pub mod logging;
mod process_role;
pub mod security;
mod security_options;
mod shared_options;
mod sources;
mod table_options;
mod template;
#[cfg(test)]
mod tests;
pub mod units;

use crate::security::SecurityConfig;
use raftline_collections::CollectOrdered;
use raftline_coordinators::consumer_groups::limits::GroupsConfig;
use raftline_coordinators::transactions::limits::TransactionsConfig;
use raftline_identity::CopyPolicy;
use raftline_proto::ids::NodeId;
use raftline_proto::limits::{PARTITIONS_MAX, REPLICAS_MAX, VOTERS_MAX};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;
use units::{option_number, size};

pub use bucket_options::{
    BucketLocation, BucketOptions, CloudLocation, CredentialSource, MissingRoot, Provider,
};
pub use kafka_settings::TopicConfigDefaults;
pub use keys::{Arity, KEYS, Key, Program};
pub use listeners::KafkaListener;
pub use process_role::ProcessRole;
pub use sources::{Origin, Values, command};
pub use table_options::{TableListener, TablesConfig};

/// A broker's validated configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Whether the broker runs in development mode (`--dev`).
    pub dev: bool,
    /// This broker's id.
    pub node: NodeId,
    pub cluster_name: String,
    pub data_dir: PathBuf,
    /// The object store for tiered topics and backups.
    pub bucket: Option<BucketOptions>,
    /// The only directory from which cluster links read credentials.
    pub link_secrets_dir: Option<PathBuf>,
    /// The bind address of the gRPC listener, as `host:port`.
    pub grpc: String,
    /// The advertised address of the gRPC listener. `None` means the bind address.
    pub advertise_grpc: Option<String>,
    /// The Kafka listeners; may be empty.
    pub kafka: Vec<KafkaListener>,
    /// The bind address of the HTTP listener, if any, as `host:port`.
    pub http: Option<String>,
    /// The advertised address of the HTTP listener. `None` means the bind address.
    pub advertise_http: Option<String>,
    /// This broker's failure domain.
    pub rack: Option<String>,
    /// The cluster's initial brokers and their addresses, including this broker. Empty if this broker joins later.
    pub peers: BTreeMap<NodeId, String>,
    /// The `host:port` addresses of brokers in the existing cluster that this broker joins.
    pub join: Vec<String>,
    /// Whether a removed broker's data directory is renamed at startup, so that the broker can join again.
    pub rejoins_after_removal: bool,
    /// The number of shards: the threads among which the partitions are divided.
    pub shards: u32,
    /// The number of network threads.
    pub workers: usize,
    /// The number of CPU cores that the process may use, within its affinity mask and its cgroup's quota.
    pub cores: usize,
    /// The size that all memory budgets must fit into. With `None`, each budget has its default size.
    pub memory_bytes: Option<u64>,
    /// Whether a topic is created when a client first uses it.
    pub auto_create_topics: bool,
    /// The default partition count of a new topic.
    pub default_partitions: u32,
    /// The default replication factor. `None` means 3, or the number of brokers if there are fewer.
    pub default_replication: Option<u32>,
    /// The default `segment.bytes` of a new topic. `None` means the built-in default.
    pub default_segment_bytes: Option<u64>,
    /// Defaults for other configs of a new topic.
    pub default_topic_configs: TopicConfigDefaults,
    /// The amount of free disk space below which the broker rejects produced records. With `None`, the amount is
    /// derived from the disk's size.
    pub disk_reserve_bytes: Option<u64>,
    /// Whether followers may write large appends with direct I/O.
    pub direct_io: bool,
    /// Whether the broker accepts writes before a controller has confirmed its metadata.
    pub stale_metadata_writes: bool,
    /// The maximum number of topics, and of consumer groups, that get their own metric series.
    pub metrics_series_max: usize,
    /// The sampling interval for tracing: one request in this many is traced. 0 disables tracing.
    pub trace_every: u32,
    /// The URL of the OpenTelemetry collector that receives trace spans.
    pub otlp_endpoint: Option<String>,
    /// The unparsed value of every configuration key, and the source that set it.
    pub values: Values,
    /// Whether the broker starts on a data directory that is a copy of another one.
    pub copies: CopyPolicy,
    /// The token that allows one specific copy of a data directory to be used. The broker prints it when it rejects the
    /// copy.
    pub copy_token: Option<String>,
    /// Whether a data directory below the lowest supported feature level may be converted.
    pub upgrades_data: bool,
    pub timings: Timings,
    /// The limits and timeouts of consumer groups.
    pub groups: GroupsConfig,
    pub transactions: TransactionsConfig,
    pub tables: TablesConfig,
    /// The TLS, authentication and ACL settings.
    pub security: SecurityConfig,
    pub log_format: LogFormat,
    /// The log filter, such as `info`.
    pub log_level: String,
}

/// The configurable timeouts and intervals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timings {
    /// The interval between heartbeats to each peer.
    pub heartbeat_interval: Duration,
    /// The heartbeat timeout, after which a peer counts as down.
    pub heartbeat_timeout: Duration,
    pub election_timeout_min: Duration,
    pub election_timeout_max: Duration,
    /// How long a Raft leader waits for a follower's response before it resends its message.
    pub resend: Duration,
    /// The interval between retention and compaction checks.
    pub cleanup: Duration,
    /// How long a broker must be healthy before it again leads the partitions for which it is the preferred leader.
    /// With `None`, leadership is not moved back.
    pub preferred_leader: Option<Duration>,
    /// How long a voter of the metadata group may be down before another broker replaces it as a voter. With `None`,
    /// voters are not replaced automatically.
    pub replace_voter: Option<Duration>,
    /// How much faster one broker's clock may run than another's, in percent. `None` disables leader leases.
    pub clock_drift_percent: Option<u8>,
    /// The time limit for transferring leadership during shutdown.
    pub drain: Duration,
    /// How long a broker that is down stays in the metadata returned to Kafka clients.
    pub broker_session: Duration,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// The action that the command line requests.
#[derive(Debug)]
pub enum Invocation {
    /// Run a broker.
    Run(Box<Config>),
    /// Report whether a broker would start with this configuration, and exit.
    Check(Box<Config>),
    /// Print the configuration and exit.
    Print {
        /// The text to print, with every key.
        listing: String,
        /// The error that would prevent a start with this configuration.
        refused: Option<ConfigError>,
    },
}

/// An error in reading or validating the configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The command line is invalid or requests help. clap formats the output.
    #[error(transparent)]
    CommandLine(#[from] clap::Error),
    /// The file cannot be read, or is not TOML or JSON.
    #[error("cannot read the configuration file {}: {reason}", path.display())]
    Unreadable { path: PathBuf, reason: String },
    /// The configuration file sets an unknown key.
    #[error(
        "unknown key `{name}` in {}: {}`raftline broker --print-config` lists every key",
        path.display(),
        nearest.map_or(String::new(), |nearest| format!("did you mean `{nearest}`? "))
    )]
    UnknownKey {
        name: String,
        path: PathBuf,
        /// The most similar known key.
        nearest: Option<&'static str>,
    },
    /// The environment sets an unknown variable that resembles a known one.
    #[error(
        "the environment sets {name}, which is not a known setting: did you mean {nearest}? Correct or unset it"
    )]
    MisspeltVariable { name: String, nearest: String },
    /// A program sets an unknown option.
    #[error(
        "unknown option `{name}`: {}docs/configuration.md lists every option",
        nearest.map_or(String::new(), |nearest| format!("did you mean `{nearest}`? "))
    )]
    UnknownOption {
        name: String,
        /// The most similar known option.
        nearest: Option<&'static str>,
    },
    /// A value is out of range or not of the right form.
    #[error("`{key}` = `{value}` (from {origin}) is not valid: expected {expected}")]
    Invalid {
        key: &'static str,
        value: String,
        /// The source of the value.
        origin: Origin,
        /// A description of the valid values.
        expected: String,
    },
    /// A well-formed value conflicts with another setting, or with this build.
    #[error("`{key}` = `{value}` (from {origin}) cannot be used: {why}")]
    Unusable {
        key: &'static str,
        value: String,
        origin: Origin,
        why: String,
    },
    /// A required key is not set.
    #[error(
        "`{key}` is not set: give --{key}, set {variable} in the environment, or set `{key}` in the \
         configuration file. For a development broker, start with --dev instead"
    )]
    Missing { key: &'static str, variable: String },
    /// The setting `key` is missing, although the setting `by` requires it.
    #[error(
        "`{key}` is not set: give --{key}, which is needed for {}{by}",
        if by.contains(' ') { "" } else { "--" }
    )]
    Needed { key: &'static str, by: &'static str },
}

/// Parses a command line, whose first item is the program name, together with the process's environment.
///
/// # Errors
/// Fails with the invalid key, the source of its value, and the expected values.
pub fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Invocation, ConfigError> {
    parse_with(args, &|variable| std::env::var_os(variable), cores())
}

/// Builds a configuration from names and values alone, without a command line, the environment or a config file.
///
/// # Errors
/// As [`parse`].
pub fn from_options(options: &[(String, String)]) -> Result<Config, ConfigError> {
    resolve(&sources::gather_options(options)?, cores())
}

fn parse_with(
    args: impl IntoIterator<Item = OsString>,
    environment: &dyn Fn(&str) -> Option<OsString>,
    cores: usize,
) -> Result<Invocation, ConfigError> {
    let matches = command("raftlined").try_get_matches_from(args)?;
    let values = sources::gather(&matches, environment)?;
    if let Some(format) = matches.get_one::<String>("print-config") {
        let listing = if format == "json" {
            values.document()
        } else {
            values.listing()
        };
        return Ok(Invocation::Print {
            listing,
            refused: resolve(&values, cores).err(),
        });
    }

    let config = Box::new(resolve(&values, cores)?);
    Ok(if matches.get_flag("check") {
        Invocation::Check(config)
    } else {
        Invocation::Run(config)
    })
}

/// Returns a warning for each `RAFTLINE_*` environment variable that is not a known setting.
///
/// # Errors
/// A variable resembles one that `program` reads. Ignoring it could turn off a guard, or select another cluster.
pub fn check_variables(program: Program) -> Result<Vec<String>, ConfigError> {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());

    let mut warnings = Vec::new();
    for (name, nearest) in keys::unknown_variables(names) {
        let advice = match nearest {
            Some(nearest) if program.reads(&nearest) => {
                return Err(ConfigError::MisspeltVariable { name, nearest });
            }
            Some(nearest) => format!("did you mean {nearest}?"),
            None => "unset it".to_owned(),
        };

        warnings.push(format!(
            "the environment sets {name}, which is not a known setting and is ignored: {advice}"
        ));
    }

    Ok(warnings)
}

/// Returns a warning for each `KAFKA_*` environment variable that `--kafka-variables` does not translate, or that
/// another source overrides. The warnings omit the values, which may be passwords.
#[must_use]
pub fn ignored_kafka_variable_warnings(config: &Config) -> Vec<String> {
    let names = std::env::vars_os().map(|(name, _)| name.to_string_lossy().into_owned());
    let line = |name: String| {
        format!(
            "{} is ignored, because Raftline has no such option or another source sets it",
            name.escape_debug()
        )
    };

    sources::kafka_variables::ignored(&config.values, names)
        .into_iter()
        .map(line)
        .collect()
}

const NO_OTLP: &str = "this raftlined was built without trace export. Remove the option, or rebuild \
    raftlined with `cargo build --features otlp`";

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

fn resolve(values: &Values, cores: usize) -> Result<Config, ConfigError> {
    let reader = Reader { values };
    let dev: bool = reader.required("dev", "true or false", |text| text.parse().ok())?;
    reader.required("kafka-variables", "true or false", |text| {
        text.parse::<bool>().ok()
    })?;
    let adopts_copy: bool =
        reader.required("adopt-copy", "true or false", |text| text.parse().ok())?;
    let copies = if adopts_copy {
        CopyPolicy::Adopted
    } else {
        CopyPolicy::Refused
    };

    let node = NodeId(reader.number("node-id", 1, u64::from(u32::MAX))?);
    let name_rule = "1 to 255 letters, digits, dots, underscores or dashes";
    let cluster_name = reader.required("cluster", name_rule, |text| {
        let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        ((1..=255).contains(&text.len()) && text.chars().all(legal)).then(|| text.to_owned())
    })?;

    let data_dir = reader.required("data-dir", "a path", |text| {
        (!text.is_empty()).then(|| PathBuf::from(text))
    })?;
    let (peers, join) = match (reader.peers()?, reader.join()?) {
        (Some(peers), _) if !peers.contains_key(&node) => (None, peers.into_values().collect()),
        configured => configured,
    };
    let grpc = reader.grpc(node, &peers)?;
    let advertise_grpc = reader.advertise_grpc(&grpc)?;

    if advertise_grpc.is_none() {
        reader.check_own_peer(node, peers.as_ref(), &grpc)?;
    }

    let kafka = reader.kafka()?;
    let http = reader.listener("http")?.map(|(_, address)| address);
    let tables = reader.tables()?;
    reader.check_ports_differ(&grpc, &kafka, http.as_deref(), &tables)?;

    let advertise_http = reader.advertise_http(http.as_deref())?;
    let peers = match peers {
        Some(peers) => peers,
        None if !join.is_empty() => BTreeMap::new(),
        None => [(node, advertise_grpc.clone().unwrap_or_else(|| grpc.clone()))]
            .into_iter()
            .collect_map(),
    };

    let default_shards = u64::try_from(if cores <= 2 { 1 } else { cores }).unwrap_or(1);
    // With TLS, the network threads use about 70 % of a busy broker's CPU time.
    let default_workers = (cores as u64 * 3 / 4).clamp(2, 64);
    let replication_max = u64::try_from(REPLICAS_MAX.min(VOTERS_MAX)).unwrap_or(1);
    let security = reader.security(&kafka, &tables, peers.len() > 1 || !join.is_empty())?;
    Ok(Config {
        dev,
        node,
        cluster_name,
        bucket: reader.bucket(dev.then_some(data_dir.as_path()))?,
        data_dir,
        link_secrets_dir: reader.optional("link-secrets-dir", "a path", |text| {
            (!text.is_empty()).then(|| PathBuf::from(text))
        })?,
        grpc,
        advertise_grpc,
        kafka,
        http,
        advertise_http,
        rack: reader.optional("rack", "a name of 1 to 255 bytes", |text| {
            (1..=255).contains(&text.len()).then(|| text.to_owned())
        })?,
        shards: reader.number_or("shards", 1, 256, default_shards)?,
        workers: reader.number_or("workers", 1, 256, default_workers)?,
        cores,
        memory_bytes: reader.size("memory", 1, 1 << 40)?,
        auto_create_topics: reader
            .required("auto-create-topics", "true or false", |t| t.parse().ok())?,
        default_partitions: reader.number("default-partitions", 1, u64::from(PARTITIONS_MAX))?,
        default_replication: reader.optional(
            "default-replication",
            &format!("a whole number from 1 to {replication_max}"),
            |text| ranged(text, 1, replication_max),
        )?,
        default_segment_bytes: reader.size("default-segment-bytes", 4 << 10, 1 << 30)?,
        default_topic_configs: reader.topic_config_defaults()?,
        copies,
        copy_token: reader.optional("adopt-copy-token", "a token", |text| Some(text.to_owned()))?,
        upgrades_data: reader
            .required("upgrade-data", "true or false", |text| text.parse().ok())?,
        disk_reserve_bytes: reader.size("disk-reserve", 0, 1 << 50)?,
        direct_io: reader.required("direct-io", "true or false", |text| text.parse().ok())?,
        stale_metadata_writes: reader.required(
            "stale-metadata-writes",
            "true or false",
            |text| text.parse().ok(),
        )?,
        metrics_series_max: reader.number("metrics-series-max", 0, 10_000)?,
        trace_every: reader.number("trace-every", 0, 1_000_000_000)?,
        otlp_endpoint: reader
            .optional("otlp-endpoint", "http://HOST:PORT", |text| {
                text.strip_prefix("http://")
                    .and_then(host_port)
                    .filter(|_| cfg!(feature = "otlp"))
                    .map(|_| text.to_owned())
            })
            .map_err(|error| {
                if cfg!(feature = "otlp") {
                    error
                } else {
                    reader.unusable("otlp-endpoint", NO_OTLP)
                }
            })?,
        values: values.clone(),
        timings: reader.timings()?,
        groups: reader.groups(security.acls)?,
        transactions: reader.transactions()?,
        tables,
        security,
        log_format: reader.required("log-format", "text or json", |text| match text {
            "text" => Some(LogFormat::Text),
            "json" => Some(LogFormat::Json),
            _ => None,
        })?,
        log_level: reader.required(
            "log-level",
            "error, warn, info, debug or trace, optionally with a level for one module, as in \
             info,raftline_peer=debug",
            |text| crate::logging::filter(text).map(|_| text.to_owned()),
        )?,
        peers,
        join,
        rejoins_after_removal: reader
            .required("rejoin-after-removal", "true or false", |t| t.parse().ok())?,
    })
}

/// A typed reader of raw values. Its errors name the key, the value, its origin and the expected values.
struct Reader<'a> {
    values: &'a Values,
}

impl Reader<'_> {
    fn optional<T>(
        &self,
        key: &'static str,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<T>, ConfigError> {
        let Some(value) = self.values.get(key) else {
            return Ok(None);
        };
        let text = value.texts.join(",");
        match parse(text.trim()) {
            Some(parsed) => Ok(Some(parsed)),
            None => Err(self.invalid(key, expected)),
        }
    }

    fn required<T>(
        &self,
        key: &'static str,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<T, ConfigError> {
        let variable = || {
            keys::Key::find(key)
                .map(keys::Key::variable)
                .unwrap_or_default()
        };
        self.optional(key, expected, parse)?
            .ok_or_else(|| ConfigError::Missing {
                key,
                variable: variable(),
            })
    }

    fn number<T: TryFrom<u64>>(
        &self,
        key: &'static str,
        min: u64,
        max: u64,
    ) -> Result<T, ConfigError> {
        let expected = format!("a whole number from {min} to {max}");
        self.required(key, &expected, |text| option_number(key, text, min, max))
    }

    fn number_or<T: TryFrom<u64>>(
        &self,
        key: &'static str,
        min: u64,
        max: u64,
        otherwise: u64,
    ) -> Result<T, ConfigError> {
        let expected = format!("a whole number from {min} to {max}");
        let parsed = self.optional(key, &expected, |text| option_number(key, text, min, max))?;
        parsed.map_or_else(
            || T::try_from(otherwise.clamp(min, max)).map_err(|_| self.invalid(key, &expected)),
            Ok,
        )
    }

    fn size(&self, key: &'static str, min: u64, max: u64) -> Result<Option<u64>, ConfigError> {
        let expected = format!(
            "a size from {min} to {max} bytes, as a number with a unit, such as 1536MiB or 2GiB"
        );
        self.optional(key, &expected, |text| {
            size(text).filter(|bytes| (min..=max).contains(bytes))
        })
    }

    fn duration(&self, key: &'static str, min: u64, max: u64) -> Result<Duration, ConfigError> {
        Ok(Duration::from_millis(self.number(key, min, max)?))
    }

    fn timings(&self) -> Result<Timings, ConfigError> {
        let timings = Timings {
            heartbeat_interval: self.duration("alive-interval-ms", 10, 10_000)?,
            heartbeat_timeout: self.duration("alive-lapse-ms", 50, 60_000)?,
            election_timeout_min: self.duration("election-timeout-min-ms", 10, 60_000)?,
            election_timeout_max: self.duration("election-timeout-max-ms", 20, 120_000)?,
            resend: self.duration("resend-ms", 10, 60_000)?,
            cleanup: self.duration("cleanup-interval-ms", 100, 3_600_000)?,
            preferred_leader: Some(self.duration("preferred-leader-after-ms", 0, 86_400_000)?)
                .filter(|after| !after.is_zero()),
            clock_drift_percent: Some(self.number("lease-clock-drift-percent", 0, 100)?)
                .filter(|percent| *percent > 0),
            replace_voter: Some(self.duration("replace-voter-after-ms", 0, 86_400_000)?)
                .filter(|after| !after.is_zero()),
            drain: self.duration("drain-timeout-ms", 0, 600_000)?,
            broker_session: self.duration("broker-session-timeout-ms", 100, 600_000)?,
        };

        if timings.heartbeat_timeout < timings.heartbeat_interval * 3 {
            let least = timings.heartbeat_interval.as_millis() * 3;
            return Err(self.invalid(
                "alive-lapse-ms",
                &format!("at least {least}, which is three times --alive-interval-ms"),
            ));
        }

        if timings.election_timeout_max < timings.election_timeout_min * 3 / 2 {
            let least = timings.election_timeout_min.as_millis() * 3 / 2;
            let expected =
                format!("at least {least}, which is 1.5 times --election-timeout-min-ms");
            return Err(self.invalid("election-timeout-max-ms", &expected));
        }

        Ok(timings)
    }

    /// Returns the cluster's initial brokers, or `None` if `--peer` is not set.
    fn peers(&self) -> Result<Option<BTreeMap<NodeId, String>>, ConfigError> {
        let Some(value) = self.values.get("peer") else {
            return Ok(None);
        };

        let mut peers = BTreeMap::new();
        for text in &value.texts {
            let (id, address) = peer(text)
                .ok_or_else(|| self.invalid("peer", "ID=HOST:PORT, such as 2=10.0.0.2:9192"))?;
            if peers.values().any(|other| *other == address) || peers.insert(id, address).is_some()
            {
                return Err(self.invalid(
                    "peer",
                    "a different id and a different address for each broker",
                ));
            }
        }

        if peers.len() > VOTERS_MAX {
            return Err(self.invalid(
                "peer",
                &format!(
                    "at most {VOTERS_MAX} initial brokers. Add more brokers afterwards with --join"
                ),
            ));
        }

        Ok(Some(peers))
    }

    /// Returns the addresses given with `--join`.
    fn join(&self) -> Result<Vec<String>, ConfigError> {
        let Some(value) = self.values.get("join") else {
            return Ok(Vec::new());
        };

        if self.values.get("peer").is_some() {
            return Err(self.invalid(
                "join",
                "either --join or --peer, not both: --join adds this broker to an existing cluster, while --peer \
                 lists the initial brokers of a new cluster",
            ));
        }

        let address = |text: &String| host_port(text).filter(|address| !address.ends_with(":0"));
        let addresses: Option<Vec<String>> = value.texts.iter().map(address).collect();
        addresses.ok_or_else(|| {
            self.invalid(
                "join",
                "HOST:PORT of a broker's gRPC listener, such as 10.0.0.1:9192",
            )
        })
    }

    /// Returns the gRPC bind address: the explicit setting, else this broker's `--peer` entry, else the default.
    fn grpc(
        &self,
        node: NodeId,
        peers: &Option<BTreeMap<NodeId, String>>,
    ) -> Result<String, ConfigError> {
        let (_, said) = self.listener("grpc")?.expect("it has a default");
        let own = peers.as_ref().and_then(|peers| peers.get(&node));
        let by_default = self
            .values
            .get("grpc")
            .is_some_and(|v| matches!(v.origin, Origin::Default | Origin::Dev));
        match own {
            Some(own) if by_default => Ok(own.clone()),
            _ => Ok(said),
        }
    }

    /// Rejects this broker's own `--peer` entry if it has the gRPC listener's host but a different port, because other
    /// brokers would connect to the wrong port.
    fn check_own_peer(
        &self,
        node: NodeId,
        peers: Option<&BTreeMap<NodeId, String>>,
        grpc: &str,
    ) -> Result<(), ConfigError> {
        let Some(own) = peers.and_then(|peers| peers.get(&node)) else {
            return Ok(());
        };

        match (own.rsplit_once(':'), grpc.rsplit_once(':')) {
            (Some((host, port)), Some((bound, listening)))
                if host == bound && port != listening && listening != "0" =>
            {
                let expected = format!(
                    "{own}, which is this broker's address in --peer. Other brokers connect to that \
                     address, so the gRPC listener must use its port. If that port is forwarded to this \
                     listener, also pass --advertise-grpc {own}"
                );
                Err(self.invalid("grpc", &expected))
            }
            _ => Ok(()),
        }
    }

    /// Reads an address that clients can connect to: neither a wildcard nor port 0.
    fn advertised(&self, key: &'static str, example: &str) -> Result<Option<String>, ConfigError> {
        let rule = format!(
            "a HOST:PORT that clients can connect to, such as {example}. The wildcard host \
            (such as 0.0.0.0) and port 0 cannot be advertised"
        );
        self.optional(key, &rule, |text| {
            host_port(text).filter(|text| !is_wildcard(text) && !text.ends_with(":0"))
        })
    }

    /// Reads `--advertise-http`. The option is not required even if the HTTP listener is bound to a wildcard address,
    /// unlike its equivalents for the other listeners.
    fn advertise_http(&self, bound: Option<&str>) -> Result<Option<String>, ConfigError> {
        let advertised = self.advertised("advertise-http", "broker1.example:9292")?;
        if advertised.is_some() && bound.is_none() {
            return Err(self.invalid(
                "advertise-http",
                "--http to be set too, because without it there is no HTTP listener to advertise",
            ));
        }
        Ok(advertised)
    }

    /// Reads `--advertise-grpc`, which is required if the listener is bound to a wildcard address.
    fn advertise_grpc(&self, bound: &str) -> Result<Option<String>, ConfigError> {
        let advertised = self.advertised("advertise-grpc", "broker1.example:9192")?;
        if advertised.is_none() && is_wildcard(bound) {
            let expected = "a specific address, because clients cannot connect to a wildcard address. To \
                 listen on all interfaces, also set --advertise-grpc HOST:PORT";
            return Err(self.invalid("grpc", expected));
        }
        Ok(advertised)
    }

    fn invalid(&self, key: &'static str, expected: &str) -> ConfigError {
        let value = self.values.get(key);
        ConfigError::Invalid {
            key,
            value: value
                .map(|value| security_options::redacted(key, &value.texts))
                .unwrap_or_default(),
            origin: value.map_or(Origin::Default, |value| value.origin.clone()),
            expected: expected.to_owned(),
        }
    }
}

fn ranged<T: TryFrom<u64>>(text: &str, min: u64, max: u64) -> Option<T> {
    let number: u64 = text.parse().ok()?;
    if !(min..=max).contains(&number) {
        return None;
    }
    T::try_from(number).ok()
}

/// Validates `HOST:PORT`, where an IPv6 host is in brackets.
fn host_port(text: &str) -> Option<String> {
    let (host, port) = text.rsplit_once(':')?;
    port.parse::<u16>().ok()?;
    let bracketed = host.starts_with('[') && host.ends_with(']') && host.len() > 2;
    // A template that cannot know an address's family always writes brackets.
    if bracketed && let Ok(address) = host[1..host.len() - 1].parse::<std::net::Ipv4Addr>() {
        return Some(format!("{address}:{port}"));
    }

    let plain = !host.is_empty()
        && host
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'));
    (bracketed || plain).then(|| text.to_owned())
}

fn is_wildcard(address: &str) -> bool {
    address.starts_with("0.0.0.0:") || address.starts_with("[::]:")
}

fn peer(text: &str) -> Option<(NodeId, String)> {
    let (id, address) = text.split_once('=')?;
    let id = ranged(id.trim(), 1, u64::from(u32::MAX))?;
    let address = host_port(address.trim())?;
    (!address.ends_with(":0") && !is_wildcard(&address)).then_some((NodeId(id), address))
}
