//! The reasons why a broker does not start, or stops.

use raftline_engine::EngineError;
use raftline_executor::shard_dirs::ShardDirsError;
use raftline_identity::IdentityError;
use raftline_peer::Rejection;
use raftline_proto::ids::NodeId;
use raftline_proto::released_texts;
use raftline_security::files::FileError;
use raftline_services::budget_sizes::MemoryTooSmall;
use raftline_shard::limits::FEATURE_LEVEL_MIN;
use raftline_storage::CORRUPTION_ADVICE;

/// The reason why a broker did not start, or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The data directory is not usable by this broker.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The number of shards could not be changed.
    #[error(transparent)]
    Resharding(#[from] ShardDirsError),
    /// The memory budgets do not fit into `--memory`.
    #[error(transparent)]
    Memory(#[from] MemoryTooSmall),
    /// The engine failed to start.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The gRPC listener's address cannot be bound.
    #[error(
        "cannot listen on {address}: {error}. {}",
        listen_advice(error, "--grpc")
    )]
    Listen {
        address: String,
        error: std::io::Error,
    },
    /// A Kafka listener's address cannot be bound.
    #[error(
        "cannot listen for Kafka clients on {address}: {error}. {}",
        listen_advice(error, "--kafka")
    )]
    ListenForKafka {
        address: String,
        error: std::io::Error,
    },
    /// The HTTP listener's address cannot be bound.
    #[error(
        "cannot listen for HTTP on {address}: {error}. {}",
        listen_advice(error, "--http")
    )]
    ListenForHttp {
        address: String,
        error: std::io::Error,
    },
    /// The etcd listener's address cannot be bound.
    #[error(
        "cannot listen for etcd's clients on {address}: {error}. {}",
        listen_advice(error, "--etcd")
    )]
    ListenForEtcd {
        address: String,
        error: std::io::Error,
    },
    /// The Redis listener's address cannot be bound.
    #[error(
        "cannot listen for Redis clients on {address}: {error}. {}",
        listen_advice(error, "--redis")
    )]
    ListenForRedis {
        address: String,
        error: std::io::Error,
    },
    /// A certificate or a key cannot be used.
    #[error(transparent)]
    Security(#[from] FileError),
    /// The bucket's keys or CA certificates cannot be used.
    #[error(transparent)]
    Bucket(#[from] raftline_bucket::OpenError),
    /// A listener without authentication is not on loopback, and `--insecure-listen` is not set.
    #[error(
        "--{key} {address} is not on loopback and has no authentication, so anyone on the network could \
         connect. Prefix the address with sasl+tls:// or mtls:// (docs/security.md), or pass \
         --insecure-listen to accept the risk"
    )]
    Exposed { key: &'static str, address: String },
    /// A listener is configured for an API that this build leaves out. The option and the feature have the same name.
    #[error(
        "the option `{feature}` cannot be used, because this program was built without Raftline's Cargo \
         feature `{feature}`. Enable that feature, or remove the option"
    )]
    MissingFeature { feature: &'static str },
    /// The signal handlers could not be installed.
    #[error(
        "cannot set up the handling of signals such as SIGTERM: {0}. Raise the limit on open files \
        (ulimit -n), and start the broker again"
    )]
    Signals(std::io::Error),
    /// This node's metadata replica cannot be read.
    #[error(
        "this broker's copy of the cluster's metadata cannot be used: {}",
        without_repair(reason)
    )]
    Metadata { reason: String },
    /// The data directory is a copy of another one. Starting with `--adopt-copy-token` and this token accepts it.
    #[error(
        "{reason}. If the copy was made while the broker was stopped, and no start has succeeded since, \
         start with --adopt-copy-token {token}. Otherwise see \"Replacing a lost data directory\" in \
         docs/recovery.md"
    )]
    Copy { reason: String, token: String },
    /// The data directory is too old for a rolling upgrade, and `--upgrade-data` is not set.
    #[error(
        "the data directory {} is unchanged, because it is at feature level {level}, and this version needs \
         {FEATURE_LEVEL_MIN}. To upgrade without a stop, first run `raftline cluster upgrade finalize` with all \
         brokers on Raftline 0.4.0. Otherwise stop all brokers, and start each with --upgrade-data, which \
         cannot be undone. See \"Older data\" in docs/upgrades.md",
        directory.display()
    )]
    OldData {
        directory: std::path::PathBuf,
        level: u32,
    },
    /// The data directory does not list the cluster's initial brokers yet, and `--peer` omits one of them.
    #[error(
        "the data directory is unchanged, because --peer has no address for broker {node}, which belongs to \
         its cluster. Add that broker to --peer"
    )]
    UnnamedOldPeer { node: NodeId },
    /// The cluster rejected this node.
    #[error("refused by the cluster: {0}")]
    Rejected(String),
    /// This node was removed from the cluster.
    #[error("refused by the cluster: {0}")]
    Removed(String),
    /// A listener failed, or a file in the data directory could not be written.
    #[error("{action}: {error}")]
    Io {
        /// The operation, as a verb phrase for the message.
        action: &'static str,
        error: std::io::Error,
    },
    /// The data directory, or a file in it, cannot be accessed.
    #[error(
        "{action} {}: {error}. Check that the directory exists, and that the broker's user can write to it",
        path.display()
    )]
    Path {
        action: &'static str,
        path: std::path::PathBuf,
        error: std::io::Error,
    },
    /// The gRPC server failed.
    #[error(
        "the gRPC server failed ({}). Start the broker again. If this repeats, report it with `raftline \
         debug bundle`",
        raftline_peer::error_chain(.0)
    )]
    Transport(#[from] tonic::transport::Error),
}

impl ServeError {
    /// Returns the `event_type` field of the log line that reports this error. Only problems with the data directory or the
    /// cluster membership have an event of their own.
    pub(crate) fn event_type(&self) -> &'static str {
        match self {
            Self::Rejected(_) => "broker_rejected",
            Self::Removed(_) => "broker_removed",
            Self::Copy { .. } => "data_dir_copied",
            Self::Identity(IdentityError::Gone { .. }) => "data_dir_gone",
            Self::Identity(IdentityError::OldCopy { .. }) => "data_dir_rejected",
            Self::Identity(IdentityError::RolledBack { .. }) => "data_dir_rolled_back",
            Self::Resharding(ShardDirsError::Emptied { .. })
            | Self::Engine(EngineError::ShardDirs(ShardDirsError::Emptied { .. })) => {
                "data_dir_emptied"
            }
            _ => "broker_failed",
        }
    }

    /// Classifies the controller's final refusal to register `node`.
    pub(super) fn of_registration(message: String, node: NodeId) -> Self {
        if released_texts::reports_removal(&message, node) {
            Self::Removed(message)
        } else {
            Self::Rejected(message)
        }
    }

    pub(super) fn of_rejection(rejection: Rejection) -> Self {
        if rejection.is_removal {
            Self::Removed(rejection.message)
        } else {
            Self::Rejected(rejection.message)
        }
    }
}

/// Replaces the promise of an automatic repair. Corrupt metadata stops a broker only if it has no peer to repair from.
fn without_repair(reason: &str) -> String {
    reason.replace(
        CORRUPTION_ADVICE,
        "There is no other broker to repair it from. Check the disk for faults, and see \"Restoring a \
         backup\" in docs/recovery.md",
    )
}

/// Returns the next step after the address that `option` sets could not be bound.
fn listen_advice(error: &std::io::Error, option: &str) -> String {
    match error.kind() {
        std::io::ErrorKind::AddrInUse => {
            format!("Choose another {option} address, or stop the process that uses the port")
        }
        std::io::ErrorKind::AddrNotAvailable => {
            format!("Choose a {option} address that belongs to this machine")
        }
        std::io::ErrorKind::PermissionDenied => {
            format!("Ports below 1024 need special privileges, so choose a higher port in {option}")
        }
        _ => format!("Check the {option} address, and the machine's free memory and open files"),
    }
}
