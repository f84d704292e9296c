//! The errors of the schema registry.

use super::WhichVersion;
use super::names::name_fault;
use raftline_engine::threads::controller::{Reason, Refused};
use raftline_proto::ids::SchemaId;
use raftline_schemas::SchemaError;
use std::fmt;

/// An error that clients can distinguish. The messages follow Confluent's registry.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SchemaRefusal {
    #[error("Subject '{0}' not found.")]
    SubjectNotFound(String),
    #[error("Version {0} not found.")]
    VersionNotFound(WhichVersion),
    /// The schema does not exist. Holds the id, if the lookup was by id.
    #[error("Schema {}not found", .0.map(|id| format!("{id} ")).unwrap_or_default())]
    SchemaNotFound(Option<SchemaId>),
    /// The subject is already soft-deleted.
    #[error("Subject '{0}' was soft deleted. Set permanent=true to delete permanently")]
    SubjectDeleted(String),
    /// The subject must be soft-deleted first.
    #[error(
        "Subject '{0}' was not deleted first before being permanently deleted. Soft-delete it first: send \
        the same request without the permanent option"
    )]
    SubjectNotDeleted(String),
    #[error("Subject '{0}' Version {1} was soft deleted. Set permanent=true to delete permanently")]
    VersionDeleted(String, u32),
    #[error(
        "Subject '{0}' Version {1} was not deleted first before being permanently deleted. Soft-delete it \
        first: send the same request without the permanent option"
    )]
    VersionNotDeleted(String, u32),
    /// The subject has no compatibility level of its own.
    #[error("Subject '{0}' does not have subject-level compatibility configured")]
    NoCompatibility(String),
    #[error("Subject '{0}' does not have subject-level mode configured")]
    NoMode(String),
    /// The schema is not compatible with an existing version. `why` names the version and the differences.
    #[error("Schema being registered is incompatible with an earlier schema for subject \"{subject}\", details: [{}]", why.join(", "))]
    Incompatible { subject: String, why: Vec<String> },
    #[error("The specified subject '{}' is not a valid subject. {}", .0.escape_debug(),
        name_fault(.0).unwrap_or_default())]
    InvalidSubject(String),
    #[error("Invalid schema: {0}")]
    InvalidSchema(String),
    #[error("{0}")]
    NotPermitted(String),
    /// Other schemas refer to the version.
    #[error("{0}")]
    Referenced(String),
    /// The controller is unavailable, or a limit is reached.
    #[error("{}", .0.text)]
    Undecided(Refused),
    /// The controller answered a registration with the wrong kind of reply, which indicates a bug.
    #[error(
        "internal error: the controller sent an unexpected reply, so the schema may or may not be \
         registered. Registering it again is safe. If this repeats, report it with `raftline debug \
         bundle`"
    )]
    UnexpectedReply,
    /// Another internal error, which indicates a bug.
    #[error("{0}")]
    Failed(String),
}

impl fmt::Display for WhichVersion {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Latest => formatter.write_str("latest"),
            Self::Number(number) => write!(formatter, "{number}"),
        }
    }
}

impl From<SchemaError> for SchemaRefusal {
    fn from(found: SchemaError) -> Self {
        Self::InvalidSchema(found.to_string())
    }
}

impl From<Refused> for SchemaRefusal {
    fn from(found: Refused) -> Self {
        match found.reason {
            Reason::SchemaReferenced => Self::Referenced(found.text),
            Reason::UnknownReference => Self::InvalidSchema(found.text),
            Reason::SchemaIdTaken => Self::NotPermitted(found.text),
            _ => Self::Undecided(found),
        }
    }
}
