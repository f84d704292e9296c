//! The errors of a node, in types that do not change with the broker's internals.

use super::flags::{config_error_with_builder_calls, with_builder_calls};
use raftline_broker::config::ConfigError;
use raftline_broker::server::ServeError;
use raftline_client::ConnectError;
use std::io;

/// The reason why a node did not start, had to stop, or could not create a client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// An option is unknown, invalid or in conflict with another, or a certificate or key cannot be used.
    #[error("invalid configuration: {0}")]
    Config(String),
    /// This [`StateMachine::NAME`](crate::StateMachine::NAME) does not have the form of a topic name.
    #[error(
        "{0:?} is not a valid `StateMachine::NAME`: use a short name of ASCII letters, digits, dots, underscores or dashes"
    )]
    InvalidMachineName(String),
    /// Two machines have this name.
    #[error(
        "two state machines are named {0:?}: add each machine once, and give each its own `NAME`"
    )]
    DuplicateMachine(String),
    /// An option needs this Cargo feature, which is turned off.
    #[error(
        "the option `{0}` needs the Cargo feature `{0}` of raftline-embed: enable the feature, or remove the option"
    )]
    MissingFeature(&'static str),
    /// A listener's address cannot be bound.
    #[error("cannot listen on {address}: {message}")]
    #[non_exhaustive]
    Listen {
        /// The configured `host:port`.
        address: String,
        /// The cause, such as [`io::ErrorKind::AddrInUse`].
        kind: io::ErrorKind,
        /// The operating system's description of the cause.
        message: String,
    },
    /// The data directory is locked, inaccessible, corrupt or outdated, or belongs to another node.
    #[error("{0}")]
    DataDirectory(String),
    /// The cluster does not accept this node.
    #[error("rejected by the cluster: {0}")]
    Rejected(String),
    /// The cluster reported that this node was removed from it.
    #[error("removed from the cluster: {0}")]
    Removed(String),
    /// The node's listener requires SASL, for which the node has no credentials.
    #[error(
        "cannot create a client, because the listener requires SASL: pass credentials to `Node::client_with`"
    )]
    CredentialsRequired,
    /// The client could not connect to the node.
    #[error(transparent)]
    Connect(ConnectError),
    /// Any other failure, such as a lack of threads.
    #[error("{0}")]
    Failed(String),
}

impl NodeError {
    /// Classifies the broker's error. A `From` implementation would make that unstable type part of the public API.
    pub(super) fn of_broker(error: ServeError) -> Self {
        let message = with_builder_calls(&error.to_string());

        match error {
            ServeError::Security(_)
            | ServeError::Bucket(_)
            | ServeError::Memory(_)
            | ServeError::Exposed { .. }
            | ServeError::UnnamedOldPeer { .. } => Self::Config(message),
            ServeError::MissingFeature { feature } => Self::MissingFeature(feature),
            ServeError::Listen { address, error }
            | ServeError::ListenForKafka { address, error }
            | ServeError::ListenForHttp { address, error }
            | ServeError::ListenForEtcd { address, error }
            | ServeError::ListenForRedis { address, error } => Self::Listen {
                address,
                kind: error.kind(),
                message: error.to_string(),
            },
            ServeError::Identity(_)
            | ServeError::Resharding(_)
            | ServeError::Metadata { .. }
            | ServeError::Copy { .. }
            | ServeError::OldData { .. }
            | ServeError::Path { .. } => Self::DataDirectory(message),
            ServeError::Rejected(reason) => Self::Rejected(with_builder_calls(&reason)),
            ServeError::Removed(reason) => Self::Removed(with_builder_calls(&reason)),
            ServeError::Engine(_)
            | ServeError::Signals(_)
            | ServeError::Io { .. }
            | ServeError::Transport(_) => Self::Failed(message),
        }
    }

    pub(crate) fn of_config(error: ConfigError) -> Self {
        Self::Config(config_error_with_builder_calls(&error.to_string()))
    }

    pub(super) fn unexpected_end() -> Self {
        Self::Failed("the node ended unexpectedly, which is a bug in Raftline".to_owned())
    }
}
