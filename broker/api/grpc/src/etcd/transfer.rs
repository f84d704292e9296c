//! Streams a table as an exported file, and imports the chunks of one.

use super::call::{Needs, READ, TableCall, ask};
use super::maintenance::API_VERSION;
use super::responses::Responses;
use super::{errors, pages};
use crate::ReplyStream;
use bytes::Bytes;
use raftline_proto::access;
use raftline_proto::etcdserverpb::{ImportResponse, SnapshotRequest, SnapshotResponse, TableChunk};
use raftline_proto::table_file::{self, Contents};
use raftline_security::aws_lc_rs::digest::{Context, SHA256};
use raftline_services::broker::Broker;
use raftline_services::tables::pages::PageReader;
use raftline_tables::tables::{Operation, Outcome};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// An import chooses revisions, and thus fencing tokens, so the permission to write is not enough.
const IMPORT: Needs = &[access::Operation::Write, access::Operation::Alter];

/// The most bytes of the file in one response. Each response is a copy, whose memory is not reserved in advance.
const BLOB_BYTES_MAX: usize = 32 << 10;

pub(super) async fn snapshot(
    broker: &Arc<Broker>,
    request: Request<SnapshotRequest>,
) -> Result<Response<ReplyStream<SnapshotResponse>>, Status> {
    let (call, request) = TableCall::open(broker, request, READ).await?;

    let answer = call.ask(Operation::Snapshot(request)).await;
    let (Outcome::Paged(answer), _) = answer.map_err(errors::of_table)? else {
        return Err(errors::unexpected());
    };

    let reader = broker.tables.pages(call.group, &answer);
    Ok(Responses::stream(call, move |call, responses| {
        let sender = FileSender {
            call,
            responses,
            reader,
            revision: answer.revision,
            checksum: Context::new(&SHA256),
            position: 0,
        };
        sender.send_file()
    }))
}

pub(super) async fn import(
    broker: &Arc<Broker>,
    request: Request<TableChunk>,
) -> Result<Response<ImportResponse>, Status> {
    let (call, chunk) = TableCall::open(broker, request, IMPORT).await?;
    ask!(call, Import(chunk)).map(Response::new)
}

/// The state of one snapshot stream, which holds one page at a time.
struct FileSender {
    call: Arc<TableCall>,
    responses: Responses<SnapshotResponse>,
    reader: PageReader,
    revision: i64,
    checksum: Context,
    position: usize,
}

impl FileSender {
    async fn send_file(mut self) -> Result<(), Status> {
        self.send(&table_file::header(Contents::Etcd)).await?;
        while let Some(page) = pages::next_page(&self.call, &mut self.reader).await? {
            let start = table_file::frame_start(&page).ok_or_else(errors::unexpected)?;
            self.send(&start).await?;
            self.send(&page).await?;
        }

        let ending = table_file::ending(self.position);
        self.send(&ending).await?;

        let checksum = self.checksum.clone().finish().as_ref().to_vec();
        self.send(&checksum).await
    }

    async fn send(&mut self, bytes: &[u8]) -> Result<(), Status> {
        self.position += bytes.len();
        for blob in bytes.chunks(BLOB_BYTES_MAX) {
            self.checksum.update(blob);
            let response = SnapshotResponse {
                header: self.call.header(self.revision),
                remaining_bytes: self.reader.remaining_bytes(),
                blob: Bytes::copy_from_slice(blob),
                version: API_VERSION.to_owned(),
            };
            self.responses.send(response).await?;
        }

        Ok(())
    }
}
