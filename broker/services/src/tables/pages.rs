//! Fetches a large answer of an etcd table page by page, from the replica that keeps it.

use super::Tables;
use super::replicas::TableReplicas;
use crate::admission::response_memory::{ResponseAccount, ResponseMemory};
use crate::limits::TABLE_LARGE_GUESS_BYTES;
use bytes::Bytes;
use futures_util::FutureExt as _;
use raftline_proto::ids::GroupId;
use raftline_proto::table::{PageRequest, PagedAnswer};
use raftline_tables::tables::{Operation, Outcome, Table, TableError};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

/// A position in a paged answer. Dropping it releases the answer.
pub struct PageReader {
    replicas: Arc<TableReplicas<Table>>,
    group: GroupId,
    request: PageRequest,
    remaining_bytes: u64,
}

impl Tables {
    /// Starts to read an answer that [`Tables::ask`] or [`Tables::ask_paged`] has returned.
    pub fn pages(&self, group: GroupId, answer: &PagedAnswer) -> PageReader {
        PageReader {
            replicas: Arc::clone(&self.etcd),
            group,
            request: PageRequest {
                id: answer.id,
                leader: answer.leader,
                ..PageRequest::default()
            },
            remaining_bytes: answer.bytes,
        }
    }
}

impl PageReader {
    #[must_use]
    pub const fn remaining_bytes(&self) -> u64 {
        self.remaining_bytes
    }

    /// Returns the next page and its memory, or `None` at the end. Each page of a range decodes as a `RangeResponse`.
    ///
    /// # Errors
    /// Fails with `Unavailable` if the replica has stopped or has dropped the answer.
    pub async fn next_page(
        &mut self,
        account: &Arc<ResponseAccount>,
    ) -> Result<Option<(Bytes, ResponseMemory)>, TableError> {
        if self.remaining_bytes == 0 {
            return Ok(None);
        }

        let request = Operation::Page(self.request).into();
        let (outcome, mut memory) = self
            .replicas
            .ask_reserved(
                self.group,
                request,
                None,
                (account, TABLE_LARGE_GUESS_BYTES),
            )
            .await?;
        let Outcome::Page(page) = outcome else {
            return Err(TableError::Unavailable);
        };

        let bytes = page.encoded.len() as u64;
        if !(1..=self.remaining_bytes).contains(&bytes) {
            return Err(TableError::Unavailable);
        }

        self.remaining_bytes -= bytes;
        self.request.position = page.next;
        memory.shrink_to(page.encoded.len());
        Ok(Some((page.encoded, memory)))
    }
}

impl Drop for PageReader {
    fn drop(&mut self) {
        let Ok(runtime) = Handle::try_current() else {
            return;
        };

        let replicas = Arc::clone(&self.replicas);
        let group = self.group;
        let release = Operation::Page(PageRequest {
            is_release: true,
            ..self.request
        });

        // If the release fails, the answer expires.
        runtime.spawn(
            async move {
                let releasing = replicas.ask(group, release.into(), None, Duration::ZERO);
                replicas.stop.run_until_cancelled(releasing).await;
            }
            .boxed(),
        );
    }
}
