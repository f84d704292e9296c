//! The table of everything that can be configured: one row a key, good for the flag, the environment and the file.

/// One thing that can be configured. `--name` on the command line, `RAFTLINE_NAME` in the environment, `name` in the
/// file.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// Its name, in the flag's spelling.
    pub name: &'static str,
    /// What stands for the value in the help; empty for a switch.
    pub value: &'static str,
    /// What it holds where nobody sets it; `None` if it has to be set, or if another key gives it.
    pub default: Option<&'static str>,
    /// The same under `--dev`, where it differs.
    pub dev_default: Option<&'static str>,
    /// How often it may be given.
    pub arity: Arity,
    /// One sentence for the help.
    pub help: &'static str,
}

/// How often a key may be given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arity {
    /// A flag without a value; `true` or `false` in the environment and the file.
    Switch,
    One,
    /// Any number of values; separated by commas in the environment, a list in the file.
    Many,
}

impl Key {
    /// The environment variable that sets it.
    pub fn variable(&self) -> String {
        format!("RAFTLINE_{}", self.name.to_uppercase().replace('-', "_"))
    }

    /// Its row in the table.
    pub fn find(name: &str) -> Option<&'static Self> {
        KEYS.iter().find(|key| key.name == name)
    }

    /// The key whose name is most like `name`, for error messages.
    pub fn nearest(name: &str) -> Option<&'static str> {
        nearest(&name.replace('_', "-").to_lowercase(), KEYS.iter().map(|key| key.name))
    }
}

/// Variables that one of the two programs reads and that set no key.
const OTHER_VARIABLES: [&str; 14] = [
    "RAFTLINE_CONTEXT",
    "RAFTLINE_CONFIG",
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
];

/// The variables among `names` that look as if they were for Raftline, and that nobody reads; each with the most similar
/// one that somebody does.
pub fn unknown_variables(names: impl IntoIterator<Item = String>) -> Vec<(String, Option<String>)> {
    let known: Vec<String> =
        KEYS.iter().map(Key::variable).chain(OTHER_VARIABLES.map(str::to_owned)).collect();
    let unknown = |name: &String| name.starts_with(PREFIX) && !known.contains(name);
    let with_nearest = |name: String| {
        let own_part = |name: &str| name.trim_start_matches(PREFIX).to_owned();
        let best = nearest(&own_part(&name.to_uppercase()), known.iter().map(|known| &known[PREFIX.len()..]));
        (name, best.map(|best| format!("{PREFIX}{best}")))
    };
    names.into_iter().filter(unknown).map(with_nearest).collect()
}

/// What all variables begin with.
const PREFIX: &str = "RAFTLINE_";

/// The name that may have been meant: the one with the fewest letters to change, if those are no more than a third.
fn nearest<'a>(spelled: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let (changes, best) = names.map(|name| (strsim::levenshtein(name, spelled), name)).min()?;
    (changes <= (spelled.chars().count() / 3).max(1)).then_some(best)
}

const fn one(name: &'static str, value: &'static str, default: &'static str, help: &'static str) -> Key {
    Key { name, value, default: Some(default), dev_default: None, arity: Arity::One, help }
}

const fn unset(name: &'static str, value: &'static str, help: &'static str) -> Key {
    Key { name, value, default: None, dev_default: None, arity: Arity::One, help }
}

/// Every key, in the order of the help.
pub const KEYS: &[Key] = &[
    Key {
        name: "dev",
        value: "",
        default: Some("false"),
        dev_default: None,
        arity: Arity::Switch,
        help: "Run one node for development: node 1 of cluster \"dev\", topics made on first use",
    },
    Key {
        dev_default: Some("1"),
        ..unset("node-id", "ID", "This broker's number, from 1; stays with the machine for ever")
    },
    Key {
        dev_default: Some("dev"),
        ..unset("cluster", "NAME", "The cluster's name, the same on all its brokers")
    },
    Key {
        dev_default: Some("raftline-dev"),
        ..unset("data-dir", "DIR", "Where this broker keeps its data; formatted on first use")
    },
    Key {
        name: "adopt-copy",
        value: "",
        default: Some("false"),
        dev_default: None,
        arity: Arity::Switch,
        help: "Accept any copied data directory. This disables the copy check while it is set: prefer adopt-copy-token",
    },
    unset(
        "adopt-copy-token",
        "TOKEN",
        "Accept one copied data directory, once. The broker prints the token when it refuses the copy",
    ),
    one(
        "grpc",
        "[SCHEME://]HOST:PORT",
        "127.0.0.1:9192",
        "Where to listen for clients and peers; port 0 takes a free one. Schemes: tls, mtls, sasl, sasl+tls, sasl+mtls, each also after optional+",
    ),
    unset("advertise-grpc", "HOST:PORT", "Where clients reach that listener [default: its own address]"),
    Key {
        dev_default: Some("127.0.0.1:9092"),
        arity: Arity::Many,
        ..unset(
            "kafka",
            "[NAME=][SCHEME://]HOST:PORT",
            "Where to listen for Kafka clients, several with names; port 0 takes a free one [default: nowhere]",
        )
    },
    Key {
        arity: Arity::Many,
        ..unset(
            "advertise-kafka",
            "[NAME=]HOST:PORT",
            "Where Kafka clients reach a listener; told to those that came in by one of its name [default: its own address]",
        )
    },
    Key {
        dev_default: Some("127.0.0.1:9292"),
        ..unset(
            "http",
            "[SCHEME://]HOST:PORT",
            "Where to listen for HTTP: schema registry, health, metrics; port 0 takes a free one [default: nowhere]",
        )
    },
    unset("advertise-http", "HOST:PORT", "Where HTTP clients reach that listener [default: its own address]"),
    unset(
        "rack",
        "NAME",
        "The rack or zone that it stands in: replicas are spread over racks, and read from in their own",
    ),
    Key {
        name: "peer",
        value: "ID=HOST:PORT",
        default: None,
        dev_default: None,
        arity: Arity::Many,
        help: "One for every broker that the cluster begins with, this one among them [default: this broker alone]",
    },
    Key {
        name: "join",
        value: "HOST:PORT",
        default: None,
        dev_default: None,
        arity: Arity::Many,
        help: "Join the cluster that this broker is of, instead of beginning one with --peer; several for when one is down",
    },
    unset(
        "shards",
        "N",
        "Threads that own partitions; may change at a start [default: one a core, but 1 on two cores]",
    ),
    one("workers", "N", "2", "Threads that serve sockets"),
    Key {
        dev_default: Some("true"),
        ..one("auto-create-topics", "BOOL", "false", "Make topics that clients name and that do not exist")
    },
    one("default-partitions", "N", "3", "Partitions of a new topic that does not say"),
    unset(
        "default-replication",
        "N",
        "Replicas of a new topic that does not say [default: 3, or all brokers]",
    ),
    unset("default-segment-bytes", "SIZE", "Log file size of a new topic that does not say [default: 64MiB]"),
    unset(
        "default-retention-ms",
        "MS",
        "retention.ms of new topics that do not set it; -1: no limit [default: 7 days]",
    ),
    unset(
        "default-retention-bytes",
        "SIZE",
        "retention.bytes of new topics that do not set it [default: no limit]",
    ),
    unset(
        "default-max-message-bytes",
        "SIZE",
        "max.message.bytes of new topics that do not set it [default: 1048588]",
    ),
    one(
        "metrics-series-max",
        "N",
        "100",
        "Topics, and consumer groups, that metrics tell of one by one; the other topics are told of together",
    ),
    one("trace-every", "N", "0", "Trace one request in N, and at most 100 a second; 0: none"),
    unset(
        "otlp-endpoint",
        "URL",
        "Send traces to this collector, by OTLP over gRPC; needs a build with --features otlp",
    ),
    unset(
        "disk-reserve",
        "SIZE",
        "Free space below which no records are taken [default: 256MiB or a twentieth of the disk]",
    ),
    Key {
        // Whoever tries something out waits for its first record.
        dev_default: Some("0"),
        ..one(
            "group-initial-rebalance-delay-ms",
            "MS",
            "3000",
            "How long an empty consumer group waits for more members before it assigns its partitions",
        )
    },
    one("group-min-session-timeout-ms", "MS", "6000", "Shortest session that a group's member may ask for"),
    one(
        "group-max-session-timeout-ms",
        "MS",
        "1800000",
        "Longest session timeout that a group member may request",
    ),
    one("group-max-size", "N", "1000", "Maximum number of members in a consumer group"),
    one(
        "group-consumer-session-timeout-ms",
        "MS",
        "45000",
        "Silence after which a member of the new group protocol counts as gone",
    ),
    one(
        "group-consumer-heartbeat-interval-ms",
        "MS",
        "5000",
        "How often members of the new group protocol show that they live",
    ),
    one(
        "group-consumer-migration-policy",
        "bidirectional|upgrade|downgrade|disabled",
        "bidirectional",
        "Which way a consumer group with members may change between the classic and the new protocol",
    ),
    one(
        "offsets-retention-minutes",
        "MINUTES",
        "10080",
        "How long the committed offsets of an empty consumer group are kept",
    ),
    one("offsets-retention-check-interval-ms", "MS", "600000", "How often expired offsets are deleted"),
    one(
        "offset-metadata-max-bytes",
        "N",
        "4096",
        "Maximum size of the metadata that is committed with an offset",
    ),
    one("alive-interval-ms", "MS", "100", "How often brokers show each other that they live"),
    one("alive-lapse-ms", "MS", "1000", "Silence after which a broker counts as down"),
    one(
        "broker-session-timeout-ms",
        "MS",
        "9000",
        "How long Kafka clients are still told of a broker that counts as down",
    ),
    one("election-timeout-min-ms", "MS", "300", "Shortest wait before a replica without a leader campaigns"),
    one("election-timeout-max-ms", "MS", "900", "Longest wait before a replica without a leader campaigns"),
    one("resend-ms", "MS", "200", "Wait for a follower's answer before entries are sent again"),
    one("cleanup-interval-ms", "MS", "30000", "How often partitions look for records to delete or compact"),
    one(
        "preferred-leader-after-ms",
        "MS",
        "30000",
        "How long a broker has to be well before it leads again what it is preferred for; 0: never by itself",
    ),
    one(
        "lease-clock-drift-percent",
        "PERCENT",
        "0",
        "Lets leaders answer by lease: how much faster one broker's clock may run than another's; 0: no leases",
    ),
    one(
        "replace-voter-after-ms",
        "MS",
        "300000",
        "How long a broker that decides about the metadata may be down before another one does instead; 0: for ever",
    ),
    one("drain-timeout-ms", "MS", "5000", "How long a stop may take to hand leadership over"),
    Key {
        arity: Arity::Switch,
        ..one("insecure-listen", "", "false", "Listen beyond loopback though strangers are let in there")
    },
    unset(
        "tls-cert",
        "FILE",
        "This broker's certificate and its chain, in PEM; read again when it changes, and at SIGHUP",
    ),
    unset("tls-key", "FILE", "Its private key, which nobody else may be able to read"),
    unset("tls-ca", "FILE", "The authorities that sign the certificates of this cluster's brokers"),
    unset(
        "tls-client-ca",
        "FILE",
        "The authorities that sign the certificates of clients [default: --tls-ca]",
    ),
    unset(
        "tls-principal-rules",
        "RULES",
        "From a certificate's subject to a user, as Kafka's ssl.principal.mapping.rules [default: the subject]",
    ),
    unset(
        "peer-tls",
        "plaintext|optional|required",
        "Mutual TLS between brokers [default: required where --grpc demands TLS and --tls-ca is given]",
    ),
    unset("peer-tls-cert", "FILE", "The certificate that other brokers are shown [default: --tls-cert]"),
    unset("peer-tls-key", "FILE", "Its private key [default: --tls-key]"),
    Key {
        arity: Arity::Many,
        ..unset(
            "sasl-mechanisms",
            "NAME,…",
            "Of SCRAM-SHA-512, SCRAM-SHA-256, PLAIN and OAUTHBEARER [default: all; the last with --oauth-jwks]",
        )
    },
    one(
        "sasl-session-max-ms",
        "MS",
        "0",
        "After how long clients log in again, as Kafka's connections.max.reauth.ms; 0: when their token expires",
    ),
    one(
        "login-timeout-ms",
        "MS",
        "10000",
        "How long a new connection has for its TLS handshake and its login",
    ),
    unset("oauth-jwks", "FILE|URL", "The public keys of whoever issues bearer tokens"),
    unset(
        "oauth-jwks-ca",
        "FILE",
        "Who signs the certificate at that URL [default: the system's authorities]",
    ),
    unset("oauth-issuer", "ISSUER", "What a token's iss has to be"),
    Key {
        arity: Arity::Many,
        ..unset(
            "oauth-audience",
            "AUDIENCE",
            "Audiences of which a token must name one; * accepts any audience, or none",
        )
    },
    one(
        "oauth-audience-claim",
        "CLAIM",
        "aud",
        "The claim that holds the audience; client_id for Amazon Cognito",
    ),
    one("oauth-user-claim", "CLAIM", "sub", "The claim of a token that names its user"),
    one("oauth-clock-skew-ms", "MS", "30000", "How far the issuer's clock may be from this broker's"),
    one(
        "acls",
        "off|log|enforce",
        "off",
        "Whether what no ACL allows is served, served and logged, or refused",
    ),
    unset("super-users", "User:NAME;…", "Who may do everything, whatever the ACLs say"),
    Key {
        arity: Arity::Switch,
        ..one(
            "allow-everyone-if-no-acl-found",
            "",
            "false",
            "Leave a resource open for as long as no ACL covers it",
        )
    },
    unset(
        "audit",
        "BOOL",
        "Write changes and refusals to the topic __audit [default: with ACLs, SASL or mutual TLS]",
    ),
    Key {
        arity: Arity::Many,
        ..unset(
            "max-connections",
            "[LISTENER=]N",
            "Connections of each listener, or of one: GRPC, HTTP, a name of --kafka [default: up to 2048, depending on ulimit -n]",
        )
    },
    Key {
        arity: Arity::Many,
        ..unset("max-connections-per-address", "[LISTENER=]N", "The same, from one IP address")
    },
    Key {
        arity: Arity::Many,
        ..unset(
            "max-connection-rate",
            "[LISTENER=]N",
            "New connections a second; for an address see `raftline quota`",
        )
    },
    one("log-format", "text|json", "text", "How log lines look"),
    Key {
        // The terminal belongs to whoever types there; what matters is greeted with.
        dev_default: Some("warn"),
        ..one(
            "log-level",
            "FILTER",
            "info",
            "Which log lines are written: error, warn, info, debug, trace, or per module",
        )
    },
];
