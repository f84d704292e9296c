//! The `Lease` service.

use super::EtcdService;
use super::call::{READ, TableCall, WRITE, ask, messages, relay};
use super::responses::Responses;
use crate::ReplyStream;
use crate::limits::RENEWALS_IN_FLIGHT_MAX;
use futures_util::TryStreamExt;
use raftline_proto::etcdserverpb::lease_server::Lease;
use raftline_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use std::sync::Arc;
use tonic::{Request, Response, Status, Streaming};

/// Grants a lease, with a random id unless the client chose one.
pub(super) async fn grant(
    call: &TableCall,
    request: LeaseGrantRequest,
) -> Result<LeaseGrantResponse, Status> {
    let id = if request.id == 0 {
        rand::random_range(1..=i64::MAX)
    } else {
        request.id
    };
    ask!(call, Grant(LeaseGrantRequest { id, ..request }))
}

impl Lease for EtcdService {
    type LeaseKeepAliveStream = ReplyStream<LeaseKeepAliveResponse>;

    async fn lease_grant(
        &self,
        request: Request<LeaseGrantRequest>,
    ) -> Result<Response<LeaseGrantResponse>, Status> {
        let (call, request) = TableCall::open(&self.0, request, WRITE).await?;
        grant(&call, request).await.map(Response::new)
    }

    async fn lease_revoke(
        &self,
        request: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        let (call, revoke) = TableCall::open(&self.0, request, WRITE).await?;
        relay!(call, Revoke(revoke))
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let renewals = messages::<LeaseKeepAliveRequest, _>(&request)?;
        let (call, ()) = TableCall::open(&self.0, request.map(drop), WRITE).await?;
        Ok(Responses::stream(call, |call, responses| async move {
            let renew = |renewal| {
                let call = Arc::clone(&call);
                async move {
                    call.reauthorize()?;
                    ask!(call, KeepAlive(renewal))
                }
            };

            let mut renewed = Box::pin(renewals.map_ok(renew).try_buffered(RENEWALS_IN_FLIGHT_MAX));
            while let Some(response) = renewed.try_next().await? {
                responses.send(response).await?;
            }
            Ok(())
        }))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        let (call, query) = TableCall::open(&self.0, request, READ).await?;
        relay!(call, TimeToLive(query))
    }

    async fn lease_leases(
        &self,
        request: Request<LeaseLeasesRequest>,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        let (call, query) = TableCall::open(&self.0, request, READ).await?;
        relay!(call, Leases(query))
    }
}
