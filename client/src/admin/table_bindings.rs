//! Admin requests that choose the table which the etcd or Redis listener serves to a user.

use super::access::too_new;
use super::{Admin, Recipient, TableKind};
use crate::error::AdminError;
use raftline_proto::api;
use raftline_proto::table_binding::TableApi;

/// A user's own table on the etcd or the Redis listener.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TableBinding {
    /// The name from a password login, a token or a certificate, without `User:`.
    pub user: String,
    /// [`TableKind::Etcd`], or [`TableKind::Redis`] for any Redis table.
    pub kind: TableKind,
    /// The table's name. The table may have been deleted since.
    pub table: String,
}

impl Admin {
    /// Makes the listener for `kind` serve `table` to `user`, on every broker. This grants no permission.
    ///
    /// # Errors
    /// The client lacks permission to alter the cluster, or there is no such table.
    pub async fn bind_table(
        &self,
        user: &str,
        kind: TableKind,
        table: &str,
    ) -> Result<(), AdminError> {
        self.change_binding(user, kind, Some(table)).await
    }

    /// Returns a user to the shared table of the listener for `kind`. Succeeds if the user has no binding.
    ///
    /// # Errors
    /// The client lacks permission to alter the cluster.
    pub async fn unbind_table(&self, user: &str, kind: TableKind) -> Result<(), AdminError> {
        self.change_binding(user, kind, None).await
    }

    /// Lists the bindings, sorted by kind and then by user.
    ///
    /// # Errors
    /// The client lacks permission to describe the cluster.
    pub async fn table_bindings(&self) -> Result<Vec<TableBinding>, AdminError> {
        let reply = self
            .request(
                "list table bindings",
                Recipient::Controller,
                |mut stub| async move {
                    stub.list_table_bindings(api::ListTableBindingsRequest {})
                        .await
                },
            )
            .await?;

        reply.bindings.into_iter().map(read_binding).collect()
    }

    async fn change_binding(
        &self,
        user: &str,
        kind: TableKind,
        table: Option<&str>,
    ) -> Result<(), AdminError> {
        let listener = match kind {
            TableKind::Etcd => TableApi::Etcd,
            TableKind::Redis | TableKind::ShardedRedis { .. } => TableApi::Redis,
        };
        let request = &api::TableBinding {
            user: user.to_owned(),
            api: listener.name().to_owned(),
            table: table.map(str::to_owned),
        };

        self.request(
            "change a table binding",
            Recipient::Controller,
            |mut stub| async move { stub.bind_table(request.clone()).await },
        )
        .await
        .map(drop)
    }
}

fn read_binding(binding: api::TableBinding) -> Result<TableBinding, AdminError> {
    let kind = match TableApi::named(&binding.api) {
        Some(TableApi::Etcd) => TableKind::Etcd,
        Some(TableApi::Redis) => TableKind::Redis,
        None => return Err(too_new(format!("the API `{}` is unknown", binding.api))),
    };

    Ok(TableBinding {
        user: binding.user,
        kind,
        table: binding.table.unwrap_or_default(),
    })
}
