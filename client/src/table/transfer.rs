//! The export and import of an etcd table.

use super::transport::{CallFailure, Resend, classify};
use super::{Revision, Table, TableError};
use crate::clock;
use bytes::Bytes;
use raftline_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use raftline_proto::etcdserverpb::{SnapshotRequest, SnapshotResponse, TableChunk};
use tokio::time::timeout;
use tonic::{Request, Streaming};

const EXPORT: &str = "export the keys";

/// A running export. Its parts together are a file for `raftline table import`.
#[derive(Debug)]
pub struct TableExport {
    table: Table,
    responses: Streaming<SnapshotResponse>,
}

impl Table {
    /// Starts to export all keys and leases as they are at one revision.
    pub async fn export(&self) -> Result<TableExport, TableError> {
        let call = |session, mut request: Request<SnapshotRequest>| async move {
            // The request timeout applies to each part, not to the whole stream.
            request.metadata_mut().remove("grpc-timeout");
            MaintenanceClient::new(session).snapshot(request).await
        };
        let responses = self
            .request(EXPORT, Resend::Always, SnapshotRequest {}, call)
            .await?;

        Ok(TableExport {
            table: self.clone(),
            responses,
        })
    }

    /// Imports a chunk, and returns the table's new revision. This serves the CLI, and is not a stable API.
    #[doc(hidden)]
    pub async fn import_chunk(&self, chunk: TableChunk) -> Result<Revision, TableError> {
        let call =
            |session, request| async move { MaintenanceClient::new(session).import(request).await };
        let reply = self
            .request("import keys", Resend::Always, chunk, call)
            .await?;
        Ok(Revision::of(reply.header.as_ref()))
    }
}

impl TableExport {
    /// Returns the next bytes of the file, or `None` at its end.
    ///
    /// # Errors
    /// [`TableError::TimedOut`] if the broker fails or stalls. The export must then start again.
    pub async fn next_part(&mut self) -> Result<Option<Bytes>, TableError> {
        let began = clock::monotonic();
        let limit = self.table.cluster.config.request_timeout;
        let last_failure = match timeout(limit, self.responses.message()).await {
            Ok(Ok(response)) => return Ok(response.map(|response| response.blob)),
            Ok(Err(status)) => match classify(self.table.name(), &status) {
                CallFailure::Final(error) => return Err(error),
                CallFailure::NotExecuted(cause) | CallFailure::MaybeExecuted(cause) => cause,
            },
            Err(_) => "the broker stopped sending".to_owned(),
        };

        Err(TableError::TimedOut {
            table: self.table.name().to_owned(),
            action: EXPORT,
            waited: clock::monotonic() - began,
            last_failure,
        })
    }
}
