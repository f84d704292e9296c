//! The `KV` service.

use super::call::{READ, READ_WRITE, TableCall, WRITE, relay};
use super::{EtcdService, errors, pages};
use raftline_proto::etcdserverpb::kv_server::Kv;
use raftline_proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
use raftline_tables::tables::{Operation, Outcome, is_read_only, reads_keys};
use tonic::{Request, Response, Status};

/// Like `relay!`, for an operation whose answer may be paged.
macro_rules! relay_large {
    ($call:ident, $kind:ident($request:expr), $response:ident) => {{
        let answer = $call.ask(Operation::$kind($request)).await;
        match answer.map_err(errors::of_table)? {
            (Outcome::$kind(mut response), memory) => {
                response.header = $call.header(response.header.map_or(0, |header| header.revision));
                $call
                    .respond((response, memory), |message| &mut message.header)
                    .await
            }
            (Outcome::Paged(answer), _) => {
                let head = $response {
                    header: $call.header(answer.revision),
                    ..$response::default()
                };
                pages::respond($call, &head, &answer)
            }
            _ => Err(errors::unexpected()),
        }
    }};
}

impl Kv for EtcdService {
    async fn range(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<RangeResponse>, Status> {
        let (call, range) = TableCall::open(&self.0, request, READ).await?;
        relay_large!(call, Range(range), RangeResponse)
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        let needs = if request.get_ref().prev_kv {
            READ_WRITE
        } else {
            WRITE
        };
        let (call, put) = TableCall::open(&self.0, request, needs).await?;
        relay!(call, Put(put))
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        let needs = if request.get_ref().prev_kv {
            READ_WRITE
        } else {
            WRITE
        };
        let (call, delete) = TableCall::open(&self.0, request, needs).await?;
        relay_large!(call, DeleteRange(delete), DeleteRangeResponse)
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        let needs = match request.get_ref() {
            txn if is_read_only(txn) => READ,
            txn if reads_keys(txn) => READ_WRITE,
            _ => WRITE,
        };
        let (call, txn) = TableCall::open(&self.0, request, needs).await?;
        relay_large!(call, Txn(txn), TxnResponse)
    }

    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        let (call, compact) = TableCall::open(&self.0, request, WRITE).await?;
        relay!(call, Compact(compact))
    }
}
