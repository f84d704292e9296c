//! The `KV` service.

use super::EtcdService;
use super::call::{READ, READ_WRITE, TableCall, WRITE, relay};
use raftline_proto::etcdserverpb::kv_server::Kv;
use raftline_proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
use raftline_tables::tables::{is_read_only, reads_keys};
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl Kv for EtcdService {
    async fn range(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<RangeResponse>, Status> {
        let (call, range) = TableCall::open(&self.0, request, READ).await?;
        relay!(call, Range(range))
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
        relay!(call, DeleteRange(delete))
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        let needs = match request.get_ref() {
            txn if is_read_only(txn) => READ,
            txn if reads_keys(txn) => READ_WRITE,
            _ => WRITE,
        };
        let (call, txn) = TableCall::open(&self.0, request, needs).await?;
        relay!(call, Txn(txn))
    }

    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        let (call, compact) = TableCall::open(&self.0, request, WRITE).await?;
        relay!(call, Compact(compact))
    }
}
