//! The table of configuration keys. Each row defines a flag, an environment variable and a key of the config file.

/// A configuration key: `--name` on the command line, `RAFTLINE_NAME` in the environment, and `name` in the file.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// The name, spelled as in the flag.
    pub name: &'static str,
    /// The placeholder for the key's value in `--help`. Empty for a flag that takes no value.
    pub value: &'static str,
    /// The value used when the key is not set. `None` if the key has no fixed default: it is required, may stay unset,
    /// or is derived from another key.
    pub default: Option<&'static str>,
    /// The key's default value in development mode (`--dev`), if it differs from the normal default.
    pub dev_default: Option<&'static str>,
    pub arity: Arity,
    /// The one-sentence description that `--help` prints.
    pub help: &'static str,
}

/// The number of values that a key takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arity {
    /// A flag without a value; `true` or `false` in the environment and the file.
    Switch,
    One,
    /// Any number of values: comma-separated in the environment, a list in the file.
    Many,
}

impl Key {
    /// Returns the name of the key's environment variable.
    pub fn variable(&self) -> String {
        format!("RAFTLINE_{}", self.name.to_uppercase().replace('-', "_"))
    }

    /// Looks up a key by its flag spelling.
    pub fn find(name: &str) -> Option<&'static Self> {
        KEYS.iter().find(|key| key.name == name)
    }

    /// Returns the key whose name is most similar to `name`, for error messages.
    pub fn nearest(name: &str) -> Option<&'static str> {
        nearest(
            &name.replace('_', "-").to_lowercase(),
            KEYS.iter().map(|key| key.name),
        )
    }
}

/// A program that reads `RAFTLINE_*` environment variables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    Broker,
    Cli,
}

impl Program {
    /// Returns whether this program is the one that reads a known variable.
    pub(crate) fn reads(self, variable: &str) -> bool {
        CLI_VARIABLES.contains(&variable) == (self == Self::Cli)
    }
}

/// The broker's environment variables that are not configuration keys.
const OTHER_VARIABLES: [&str; 2] = [raftline_platform::PORTABLE_VARIABLE, "RAFTLINE_CONFIG"];

/// The CLI's environment variables.
const CLI_VARIABLES: [&str; 14] = [
    "RAFTLINE_CONTEXT",
    "RAFTLINE_BROKERS",
    "RAFTLINE_LOG",
    "RAFTLINE_TLS",
    "RAFTLINE_CA_CERT",
    "RAFTLINE_CLIENT_CERT",
    "RAFTLINE_CLIENT_KEY",
    "RAFTLINE_USERNAME",
    "RAFTLINE_PASSWORD",
    "RAFTLINE_PASSWORD_FILE",
    "RAFTLINE_SASL_MECHANISM",
    "RAFTLINE_TOKEN",
    "RAFTLINE_TOKEN_FILE",
    "RAFTLINE_YES",
];

/// Returns the unknown `RAFTLINE_*` variables among `names`, each with the most similar known variable.
pub fn unknown_variables(names: impl IntoIterator<Item = String>) -> Vec<(String, Option<String>)> {
    let known: Vec<String> = KEYS
        .iter()
        .map(Key::variable)
        .chain(OTHER_VARIABLES.map(str::to_owned))
        .chain(CLI_VARIABLES.map(str::to_owned))
        .collect();
    let unknown = |name: &String| name.starts_with(PREFIX) && !known.contains(name);

    let with_nearest = |name: String| {
        let own_part = |name: &str| name.trim_start_matches(PREFIX).to_owned();
        let best = nearest(
            &own_part(&name.to_uppercase()),
            known.iter().map(|known| &known[PREFIX.len()..]),
        );
        (name, best.map(|best| format!("{PREFIX}{best}")))
    };

    names
        .into_iter()
        .filter(unknown)
        .map(with_nearest)
        .collect()
}

/// The prefix of all of Raftline's environment variables.
const PREFIX: &str = "RAFTLINE_";

/// Returns the name with the smallest edit distance to `spelled`, if at most a third of the letters differ.
fn nearest<'a>(spelled: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let (changes, best) = names
        .map(|name| (strsim::levenshtein(name, spelled), name))
        .min()?;
    (changes <= (spelled.chars().count() / 3).max(1)).then_some(best)
}

const fn one(
    name: &'static str,
    value: &'static str,
    default: &'static str,
    help: &'static str,
) -> Key {
    Key {
        name,
        value,
        default: Some(default),
        dev_default: None,
        arity: Arity::One,
        help,
    }
}

const fn unset(name: &'static str, value: &'static str, help: &'static str) -> Key {
    Key {
        name,
        value,
        default: None,
        dev_default: None,
        arity: Arity::One,
        help,
    }
}

/// Every key, in the order of the help.
pub const KEYS: &[Key] = &[
    Key {
        name: "dev",
        value: "",
        default: Some("false"),
        dev_default: None,
        arity: Arity::Switch,
        help: "Run a single development broker: broker 1 of cluster \"dev\", with topics created on first use",
    },
    Key {
        dev_default: Some("1"),
        ..unset(
            "node-id",
            "ID",
            "Permanent id of this broker, starting at 1",
        )
    },
    unset(
        "node-id-file",
        "FILE",
        "Read the node id from this file, unless --node-id is set",
    ),
    unset(
        "hostname-pattern",
        "PATTERN",
        "Take the node id and the rack from the host name, unless other options set them. Examples: \
         kafka-{id} or kafka-{id}.{rack}. If hosts are numbered from 0, write kafka-{id-1}: host kafka-0 \
         then gets node id 1",
    ),
    unset(
        "hostname",
        "NAME",
        "Use this name instead of the machine's host name. It is matched against --hostname-pattern, and \
         replaces {hostname} in addresses and paths",
    ),
    Key {
        dev_default: Some("dev"),
        ..unset(
            "cluster",
            "NAME",
            "Cluster name; must be the same on all brokers",
        )
    },
    Key {
        dev_default: Some("raftline-dev"),
        ..unset(
            "data-dir",
            "DIR",
            "Data directory; initialized on first use",
        )
    },
    Key {
        name: "adopt-copy",
        value: "",
        default: Some("false"),
        dev_default: None,
        arity: Arity::Switch,
        help: "Allow the broker to start on any copy of a data directory. An outdated copy can lose \
            acknowledged records, so prefer --adopt-copy-token, which allows one specific copy",
    },
    unset(
        "adopt-copy-token",
        "TOKEN",
        "Allow the broker to start on a copied data directory, such as after a move to a new disk. To get the \
         token, start the broker without this option: it prints the token and exits. The token is valid for \
         that copy only",
    ),
    Key {
        name: "upgrade-data",
        value: "",
        default: Some("false"),
        dev_default: None,
        arity: Arity::Switch,
        help: "Convert a data directory that is too old for a rolling upgrade. Stop all brokers first. The \
            conversion cannot be undone",
    },
    one(
        "grpc",
        "[SCHEME://]HOST:PORT",
        "127.0.0.1:9192",
        "gRPC listener for clients and brokers; port 0 picks a free port. For TLS or login, add a SCHEME, \
         as in tls://HOST:PORT: tls, mtls, sasl, sasl+tls or sasl+mtls. With the prefix optional+, as in \
         optional+sasl+tls, clients may skip TLS and login",
    ),
    unset(
        "advertise-grpc",
        "HOST:PORT",
        "gRPC address advertised to clients [default: the listener's address]",
    ),
    Key {
        dev_default: Some("127.0.0.1:9092"),
        arity: Arity::Many,
        ..unset(
            "kafka",
            "[NAME=][SCHEME://]HOST:PORT",
            "Kafka listener; port 0 picks a free port. For TLS or login, add a SCHEME: tls, mtls, sasl, \
             sasl+tls (Kafka's SASL_SSL) or sasl+mtls. Repeat the option for several listeners, and give \
             each a NAME [default: no listener]",
        )
    },
    Key {
        arity: Arity::Many,
        ..unset(
            "advertise-kafka",
            "[NAME=]HOST:PORT",
            "Address advertised to Kafka clients; NAME selects the --kafka listener [default: the listener's \
             address]",
        )
    },
    Key {
        arity: Arity::Switch,
        ..one(
            "kafka-variables",
            "",
            "false",
            "Read the options that are not set otherwise from the KAFKA_* variables of Kafka's container images",
        )
    },
    Key {
        dev_default: Some("127.0.0.1:9292"),
        ..unset(
            "http",
            "[SCHEME://]HOST:PORT",
            "HTTP listener for the schema registry, health checks and metrics; port 0 picks a free port. For \
             HTTPS or login, add a SCHEME: tls, mtls, sasl, sasl+tls or sasl+mtls [default: no listener]",
        )
    },
    unset(
        "advertise-http",
        "HOST:PORT",
        "HTTP address advertised to clients [default: the listener's address]",
    ),
    Key {
        dev_default: Some("127.0.0.1:2379"),
        ..unset(
            "etcd",
            "[SCHEME://]HOST:PORT",
            "Listener for etcd's clients, such as etcdctl; port 0 picks a free port. For TLS or login, add a \
             SCHEME: tls, mtls, sasl, sasl+tls or sasl+mtls [default: no listener]",
        )
    },
    unset(
        "advertise-etcd",
        "HOST:PORT",
        "Address of the etcd listener in etcd's member list [default: the listener's address]",
    ),
    one(
        "etcd-table",
        "NAME",
        "etcd",
        "Key-value table that the etcd listener serves. It is created on first use",
    ),
    Key {
        dev_default: Some("127.0.0.1:9492"),
        ..unset(
            "redis",
            "[SCHEME://]HOST:PORT",
            "Listener for Redis clients, such as redis-cli; port 0 picks a free port. For TLS or login, add \
             a SCHEME: tls, mtls, sasl, sasl+tls or sasl+mtls [default: no listener]",
        )
    },
    unset(
        "advertise-redis",
        "HOST:PORT",
        "Address to which Redis Cluster clients are redirected [default: the listener's address]",
    ),
    one(
        "redis-table",
        "NAME",
        "redis",
        "Key-value table that the Redis listener serves. It is created on first use",
    ),
    unset(
        "table-memory",
        "SIZE",
        "Total memory for the key-value tables (etcd and Redis) on this broker [default: a part of \
         --memory, or else half of the machine's memory]",
    ),
    unset(
        "rack",
        "NAME",
        "Rack or zone of this broker. Replicas are spread across racks, and consumers can fetch from their \
         own rack",
    ),
    unset(
        "rack-file",
        "FILE",
        "Read the rack from this file, unless --rack is set",
    ),
    Key {
        name: "peer",
        value: "ID=HOST:PORT",
        default: None,
        dev_default: None,
        arity: Arity::Many,
        help: "Id and gRPC address of one of a new cluster's initial brokers; repeat it for each of them. \
            To add a broker later, use --join [default: only this broker]",
    },
    Key {
        name: "join",
        value: "HOST:PORT",
        default: None,
        dev_default: None,
        arity: Arity::Many,
        help: "Join an existing cluster through this address, instead of forming one with --peer; repeat to add \
         fallbacks",
    },
    Key {
        arity: Arity::Switch,
        ..one(
            "rejoin-after-removal",
            "",
            "false",
            "Let this broker rejoin the cluster after being removed. On removal, the process stays idle \
             instead of exiting. When you restart it, it renames its old data directory and joins as an \
             empty broker",
        )
    },
    unset(
        "shards",
        "N",
        "Number of threads that process partitions; can be changed on restart [default: one per CPU core, \
         but only one if the machine has two cores]",
    ),
    unset(
        "workers",
        "N",
        "Number of network threads [default: three for every four CPU cores, from 2 to 64]",
    ),
    unset(
        "memory",
        "SIZE",
        "Memory that all budgets for requests, responses, queues, tables and the bucket must fit into, at \
         least about 1GiB. Leave the rest to the page cache [default: every budget has its own default]",
    ),
    Key {
        dev_default: Some("true"),
        ..one(
            "auto-create-topics",
            "BOOL",
            "false",
            "Create a topic automatically when a client first uses it",
        )
    },
    one(
        "default-partitions",
        "N",
        "3",
        "Default number of partitions for new topics",
    ),
    unset(
        "default-replication",
        "N",
        "Default replication factor for new topics [default: 3, or all brokers if fewer]",
    ),
    unset(
        "default-segment-bytes",
        "SIZE",
        "Default segment.bytes of all topics [default: 64MiB]",
    ),
    unset(
        "default-retention-ms",
        "MS",
        "Default retention.ms of all topics; -1 means no limit [default: 7 days]",
    ),
    unset(
        "default-retention-bytes",
        "SIZE",
        "Default retention.bytes of all topics [default: no limit]",
    ),
    unset(
        "default-max-message-bytes",
        "SIZE",
        "Default max.message.bytes of all topics [default: 1048588]",
    ),
    one(
        "metrics-series-max",
        "N",
        "100",
        "At most N topics and N consumer groups get their own metric series; the rest are summed in one series \
         labelled `(others)`",
    ),
    one(
        "trace-every",
        "N",
        "0",
        "Trace one in every N requests, up to 100 per second; 0 disables tracing",
    ),
    unset(
        "otlp-endpoint",
        "URL",
        "Send traces to this collector, by OTLP over gRPC. The released packages do not support this \
         option: see docs/tracing.md to build a broker that does",
    ),
    unset(
        "disk-reserve",
        "SIZE",
        "Reject produce requests when free disk space is below this size [default: 256MiB or 5% of the disk, \
         whichever is less]",
    ),
    one(
        "direct-io",
        "BOOL",
        "true",
        "Let followers write large appends with direct I/O, which bypasses the page cache",
    ),
    Key {
        // A developer who tries the broker out should not wait for the first record.
        dev_default: Some("0"),
        ..one(
            "group-initial-rebalance-delay-ms",
            "MS",
            "3000",
            "How long the first rebalance of a new or empty consumer group waits for more members to join",
        )
    },
    one(
        "group-min-session-timeout-ms",
        "MS",
        "6000",
        "Shortest session timeout that a group member may request",
    ),
    one(
        "group-max-session-timeout-ms",
        "MS",
        "1800000",
        "Longest session timeout that a group member may request",
    ),
    one(
        "group-max-size",
        "N",
        "1000",
        "Maximum number of members in a consumer group",
    ),
    one(
        "group-consumer-session-timeout-ms",
        "MS",
        "45000",
        "Session timeout for members that use the consumer group protocol (KIP-848)",
    ),
    one(
        "group-consumer-heartbeat-interval-ms",
        "MS",
        "5000",
        "Heartbeat interval for members that use the consumer group protocol (KIP-848)",
    ),
    one(
        "group-consumer-migration-policy",
        "bidirectional|upgrade|downgrade|disabled",
        "bidirectional",
        "Whether a consumer group with members may switch from the classic protocol to the KIP-848 protocol \
         (upgrade), back (downgrade), both ways (bidirectional) or not at all (disabled)",
    ),
    one(
        "offsets-retention-minutes",
        "MINUTES",
        "10080",
        "How long the committed offsets of an empty consumer group or an unsubscribed topic are kept",
    ),
    one(
        "offsets-retention-check-interval-ms",
        "MS",
        "600000",
        "How often expired offsets are deleted",
    ),
    one(
        "offset-metadata-max-bytes",
        "N",
        "4096",
        "Maximum size of the metadata that is committed with an offset",
    ),
    one(
        "transaction-timeout-max-ms",
        "MS",
        "900000",
        "Longest transaction timeout that a producer may request",
    ),
    one(
        "transactional-id-expiration-ms",
        "MS",
        "604800000",
        "How long an unused transactional id is kept",
    ),
    one(
        "alive-interval-ms",
        "MS",
        "100",
        "Interval between broker heartbeats",
    ),
    one(
        "alive-lapse-ms",
        "MS",
        "1000",
        "Time without a heartbeat after which a broker is considered down",
    ),
    one(
        "broker-session-timeout-ms",
        "MS",
        "9000",
        "How long a broker that is down stays in the broker list that Kafka clients receive",
    ),
    one(
        "election-timeout-min-ms",
        "MS",
        "300",
        "Minimum time that a follower waits without hearing from its leader before it starts a Raft election",
    ),
    one(
        "election-timeout-max-ms",
        "MS",
        "900",
        "Maximum time that a follower waits without hearing from its leader before it starts a Raft election",
    ),
    one(
        "resend-ms",
        "MS",
        "200",
        "How long a leader waits for a follower's response before it resends entries",
    ),
    one(
        "cleanup-interval-ms",
        "MS",
        "30000",
        "How often partitions look for records to delete or compact",
    ),
    one(
        "preferred-leader-after-ms",
        "MS",
        "30000",
        "How long a broker must be healthy before leadership moves back to it for the partitions where it is \
         the preferred leader; 0 disables these moves",
    ),
    one(
        "lease-clock-drift-percent",
        "PERCENT",
        "0",
        "Largest expected difference in speed between two brokers' clocks, in percent. A value above 0 \
         enables leader leases, with which a leader can serve up-to-date gRPC reads without contacting its \
         followers",
    ),
    one(
        "replace-voter-after-ms",
        "MS",
        "300000",
        "How long a broker that votes on metadata changes may be down before another broker replaces it as \
         a voter; 0 disables the replacement",
    ),
    one(
        "drain-timeout-ms",
        "MS",
        "5000",
        "How long a broker that is shutting down may take to transfer its partition leaderships to other \
         brokers",
    ),
    one(
        "stale-metadata-writes",
        "BOOL",
        "false",
        "Accept writes and linearizable reads after a start even if no controller can be reached. Their topic \
         may have been deleted while this broker was down",
    ),
    Key {
        arity: Arity::Switch,
        ..one(
            "insecure-listen",
            "",
            "false",
            "Allow listeners without authentication on addresses other than loopback",
        )
    },
    Key {
        arity: Arity::Many,
        ..unset(
            "http-allowed-hosts",
            "HOST",
            "Further host name under which a listener without login or TLS answers HTTP requests, such as \
             console.example.com or *.example.com. IP addresses, private names and the broker's own names are always allowed",
        )
    },
    unset(
        "tls-cert",
        "FILE",
        "This broker's certificate chain in PEM format; reloaded when the file changes and on SIGHUP",
    ),
    unset(
        "tls-key",
        "FILE",
        "Private key for --tls-cert; must not be readable by other users",
    ),
    unset(
        "tls-ca",
        "FILE",
        "CA certificates used to verify this cluster's brokers",
    ),
    unset(
        "tls-client-ca",
        "FILE",
        "CA certificates used to verify clients [default: --tls-ca]",
    ),
    unset(
        "tls-principal-rules",
        "RULES",
        "Rules that map a certificate subject to a user, like Kafka's ssl.principal.mapping.rules \
         [default: the subject]",
    ),
    unset(
        "peer-tls",
        "plaintext|optional|required",
        "Whether connections between brokers use mutual TLS [default: required if the --grpc listener \
         requires TLS and --tls-ca is set; otherwise plaintext]",
    ),
    unset(
        "peer-tls-cert",
        "FILE",
        "Certificate presented to other brokers [default: --tls-cert]",
    ),
    unset(
        "peer-tls-key",
        "FILE",
        "Private key for the certificate presented to other brokers [default: --tls-key]",
    ),
    unset(
        "peer-tls-name",
        "PATTERN",
        "DNS name that each broker's certificate must have, such as kafka-{id}.example.com, where {id} is \
         the node id. Without {id}, all brokers may share one certificate [default: certificates must have \
         the URI raftline://CLUSTER/node/ID]",
    ),
    Key {
        arity: Arity::Many,
        ..unset(
            "sasl-mechanisms",
            "NAME,…",
            "Enabled SASL mechanisms: SCRAM-SHA-512, SCRAM-SHA-256, PLAIN, OAUTHBEARER [default: all; \
             OAUTHBEARER needs --oauth-jwks]",
        )
    },
    one(
        "sasl-session-max-ms",
        "MS",
        "0",
        "Time after which clients must reauthenticate, like Kafka's connections.max.reauth.ms. With 0, a \
         session ends only when its OAuth token expires",
    ),
    one(
        "login-timeout-ms",
        "MS",
        "10000",
        "Time limit for a new connection's TLS handshake and authentication",
    ),
    unset(
        "oauth-jwks",
        "FILE|URL",
        "Public keys (JWKS) that are used to verify OAuth bearer tokens",
    ),
    unset(
        "oauth-jwks-ca",
        "FILE",
        "CA certificates used to verify the JWKS URL [default: the system's CAs]",
    ),
    unset(
        "oauth-issuer",
        "ISSUER",
        "Required value of the iss claim in OAuth tokens",
    ),
    Key {
        arity: Arity::Many,
        ..unset(
            "oauth-audience",
            "AUDIENCE",
            "Accepted audiences; an OAuth token must name at least one of them. * disables the audience \
             check",
        )
    },
    one(
        "oauth-audience-claim",
        "CLAIM",
        "aud",
        "OAuth token claim that holds the audience; use client_id for Amazon Cognito",
    ),
    one(
        "oauth-user-claim",
        "CLAIM",
        "sub",
        "OAuth token claim that holds the user name",
    ),
    unset(
        "oauth-groups-claim",
        "CLAIM",
        "OAuth token claim that lists the user's groups for Group:NAME ACLs, such as groups or \
         realm_access.roles [default: users have no groups]",
    ),
    one(
        "oauth-clock-skew-ms",
        "MS",
        "30000",
        "Allowed clock skew between the token issuer and this broker",
    ),
    one(
        "acls",
        "off|log|enforce",
        "off",
        "How to handle a request that no ACL allows: serve it (off), serve and log it (log), or deny it \
         (enforce)",
    ),
    unset(
        "super-users",
        "User:NAME;…",
        "Principals that have all permissions, regardless of ACLs",
    ),
    Key {
        arity: Arity::Switch,
        ..one(
            "allow-everyone-if-no-acl-found",
            "",
            "false",
            "Allow everyone to access a resource that has no ACLs",
        )
    },
    unset(
        "audit",
        "BOOL",
        "Record administrative changes and denied requests in the topic __audit [default: true if ACLs, SASL \
         or mutual TLS are enabled]",
    ),
    Key {
        arity: Arity::Many,
        ..unset(
            "max-connections",
            "[LISTENER=]N",
            "Maximum number of connections per listener. LISTENER=N applies to one listener: GRPC, HTTP, \
             ETCD-V3, REDIS-RESP or the name of a --kafka listener [default: depends on ulimit -n and \
             on the memory]",
        )
    },
    Key {
        arity: Arity::Many,
        ..unset(
            "max-connections-per-address",
            "[LISTENER=]N",
            "Maximum number of connections, logged in or not, from one IP address to each listener. \
             LISTENER=N applies to one listener, such as GRPC or the name of a --kafka listener [default: no \
             limit, except that at most 128 may be waiting to log in while the listener is full]",
        )
    },
    Key {
        arity: Arity::Many,
        ..unset(
            "max-connection-rate",
            "[LISTENER=]N",
            "Maximum new connections per second on each listener. To limit one listener, give its name, as \
             in GRPC=100. For limits per client address, see `raftline quota` [default: no limit]",
        )
    },
    unset(
        "link-secrets-dir",
        "DIR",
        "Directory with the client.properties and PEM files that cluster links may use",
    ),
    unset(
        "bucket",
        "URL",
        "Object store for tiered topics and backups, the same on all brokers: s3://BUCKET/PREFIX, \
         az://CONTAINER/PREFIX, gs://BUCKET/PREFIX, a shared directory, or none [default: none; with --dev, \
         the folder `bucket` in the data directory]",
    ),
    unset(
        "bucket-credentials",
        "env|instance|FILE",
        "Source of the bucket's credentials: static keys in the environment, the identity of this machine \
         or pod, or a file with static keys. Required unless the bucket is a directory",
    ),
    unset(
        "bucket-endpoint",
        "URL",
        "Address of the object store, such as https://minio.example.com:9000 [default: the cloud provider's]",
    ),
    unset(
        "bucket-region",
        "REGION",
        "Region of an S3 bucket [default: the region given with the credentials, or us-east-1]",
    ),
    unset(
        "bucket-ca",
        "FILE",
        "CA certificates used to verify the object store [default: the system's CAs]",
    ),
    unset(
        "bucket-encryption",
        "KIND",
        "Server-side encryption that uploads to S3 request: AES256, aws:kms or aws:kms:dsse [default: the \
         bucket's own]",
    ),
    unset(
        "bucket-kms-key",
        "KEY",
        "Id, ARN or alias of the KMS key for --bucket-encryption [default: the key that AWS manages]",
    ),
    one(
        "bucket-memory-bytes",
        "SIZE",
        "256MiB",
        "Memory for uploads, downloads and the cache of records from the bucket. --memory scales the default",
    ),
    Key {
        dev_default: Some("600000"),
        ..one(
            "bucket-cleanup-interval-ms",
            "MS",
            "86400000",
            "Interval at which unused objects are deleted from the bucket",
        )
    },
    one(
        "backup-interval-ms",
        "MS",
        "300000",
        "Interval between backups to the bucket; 0 disables periodic backups",
    ),
    Key {
        // A development broker's backups share its disk.
        dev_default: Some("3600000"),
        ..one(
            "backup-retention-ms",
            "MS",
            "172800000",
            "Time for which backups are kept. The newest consistent backup never expires",
        )
    },
    Key {
        arity: Arity::Switch,
        ..one(
            "backup-all-topics",
            "",
            "true",
            "Include every topic in backups, unless it sets raftline.backup=false. With --backup-all-topics=false, \
             backups hold only tiered topics, tables, state machines, internal topics and topics with \
             raftline.backup=true",
        )
    },
    one("log-format", "text|json", "text", "Log output format"),
    Key {
        // Keep the developer's terminal quiet. The startup banner shows the essentials.
        dev_default: Some("warn"),
        ..one(
            "log-level",
            "FILTER",
            "info",
            "Log level: error, warn, info, debug or trace. Add MODULE=LEVEL for one part of the broker, as \
             in info,raftline_peer=debug",
        )
    },
];
