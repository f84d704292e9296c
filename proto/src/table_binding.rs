//! The binding of a user to the table that the etcd or Redis listener serves to that user.

use alloc::sync::Arc;

/// An idempotent change to one user's binding for one listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableBinding {
    /// The user's name, without `User:`.
    pub user: Arc<str>,
    pub api: TableApi,
    /// The table's name, or `None` to remove the binding.
    pub table: Option<Arc<str>>,
}

/// The listener that a binding applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableApi {
    Etcd,
    Redis,
}

impl TableApi {
    /// Both APIs.
    pub const ALL: [Self; 2] = [Self::Etcd, Self::Redis];

    /// Returns the name used in requests and on disk.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Redis => "redis",
        }
    }

    /// Converts a name, or returns `None` if it is unknown.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|api| api.name() == name)
    }
}
