//! The `Lock` and `Election` services. Both are a queue of keys under the prefix `NAME/`, one for each contender's lease.
//! The key with the lowest creation revision is first. etcd's Go client builds the same queue itself, so the two
//! exclude each other.

use super::call::{READ, READ_WRITE, TableCall, WRITE, WatchSlot, ask, ask_reserved};
use super::responses::Responses;
use super::{EtcdService, leases};
use crate::ReplyStream;
use crate::limits::IMPLIED_LEASE_TTL;
use bytes::Bytes;
use futures_util::FutureExt as _;
use raftline_proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use raftline_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use raftline_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp,
    ResponseHeader, TxnRequest, TxnResponse, request_op, response_op,
};
use raftline_proto::mvccpb::KeyValue;
use raftline_proto::v3electionpb::election_server::Election;
use raftline_proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use raftline_proto::v3lockpb::lock_server::Lock;
use raftline_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use raftline_services::admission::response_memory::ResponseMemory;
use raftline_tables::tables::Operation;
use std::sync::Arc;
use tonic::{Code, Request, Response, Status};

impl Lock for EtcdService {
    async fn lock(&self, request: Request<LockRequest>) -> Result<Response<LockResponse>, Status> {
        let (call, LockRequest { name, lease }) =
            TableCall::open(&self.0, request, READ_WRITE).await?;
        let (header, place) = call
            .while_usable(Box::pin(acquire(&call, name, lease, Bytes::new())))
            .await?;
        Ok(Response::new(LockResponse {
            header,
            key: place.key,
        }))
    }

    async fn unlock(
        &self,
        request: Request<UnlockRequest>,
    ) -> Result<Response<UnlockResponse>, Status> {
        let (call, UnlockRequest { key }) = TableCall::open(&self.0, request, WRITE).await?;
        let deleted = ask!(
            call,
            DeleteRange(DeleteRangeRequest {
                key,
                ..DeleteRangeRequest::default()
            })
        )?;
        Ok(Response::new(UnlockResponse {
            header: deleted.header,
        }))
    }
}

impl Election for EtcdService {
    type ObserveStream = ReplyStream<LeaderResponse>;

    async fn campaign(
        &self,
        request: Request<CampaignRequest>,
    ) -> Result<Response<CampaignResponse>, Status> {
        let (call, CampaignRequest { name, lease, value }) =
            TableCall::open(&self.0, request, READ_WRITE).await?;
        let (header, place) = call
            .while_usable(Box::pin(acquire(&call, name, lease, value)))
            .await?;
        Ok(Response::new(CampaignResponse {
            header,
            leader: Some(place),
        }))
    }

    async fn proclaim(
        &self,
        request: Request<ProclaimRequest>,
    ) -> Result<Response<ProclaimResponse>, Status> {
        let (call, ProclaimRequest { leader, value }) =
            TableCall::open(&self.0, request, READ_WRITE).await?;
        let place = leader.ok_or_else(no_leader_key)?;
        match ask!(call, Txn(if_in_place(&place, put(&place, value))))? {
            done if done.succeeded => Ok(Response::new(ProclaimResponse {
                header: done.header,
            })),
            _ => Err(Status::unknown("election: not leader")),
        }
    }

    async fn leader(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<LeaderResponse>, Status> {
        let (call, LeaderRequest { name }) = TableCall::open(&self.0, request, READ).await?;
        let (leader, memory) = first_in_queue(&call, &name, 0).await?;
        if leader.kv.is_none() {
            return Err(Status::unknown("election: no leader"));
        }
        call.respond((leader, memory), |leader| &mut leader.header)
            .await
    }

    async fn observe(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<Self::ObserveStream>, Status> {
        let (call, LeaderRequest { name }) = TableCall::open(&self.0, request, READ).await?;

        // An observer keeps the name, and two copies of both ends of its range.
        let slot = call
            .watch_slot(name.len() * 5)
            .map_err(Status::resource_exhausted)?;
        let name = Bytes::copy_from_slice(&name);
        Ok(Responses::stream(call, |call, responses| {
            observe(call, name, responses, slot)
        }))
    }

    async fn resign(
        &self,
        request: Request<ResignRequest>,
    ) -> Result<Response<ResignResponse>, Status> {
        let (call, ResignRequest { leader }) =
            TableCall::open(&self.0, request, READ_WRITE).await?;
        let done = ask!(call, Txn(leave(&leader.ok_or_else(no_leader_key)?)))?;
        Ok(Response::new(ResignResponse {
            header: done.header,
        }))
    }
}

/// Joins the queue, and waits until no earlier key is left. Fails if the contender's own key is deleted first.
async fn acquire(
    call: &TableCall,
    name: Bytes,
    lease: i64,
    value: Bytes,
) -> Result<(Option<ResponseHeader>, LeaderKey), Status> {
    let lease = match lease {
        0 => {
            leases::grant(
                call,
                LeaseGrantRequest {
                    ttl: IMPLIED_LEASE_TTL,
                    id: 0,
                },
            )
            .await?
            .id
        }
        lease => lease,
    };
    let key = [&name, format!("/{lease:x}").as_bytes()].concat().into();
    let mut place = LeaderKey {
        name,
        key,
        rev: 0,
        lease,
    };

    let own = operation(RangeRequest {
        key: place.key.clone(),
        keys_only: true,
        ..RangeRequest::default()
    });

    // A contender that is already in the queue keeps its place, because a put keeps the creation revision.
    let joined = ask!(
        call,
        Txn(TxnRequest {
            success: vec![put(&place, value), own],
            ..TxnRequest::default()
        })
    )?;
    place.rev = found(&joined, 1).map_or(0, |own| own.create_revision);

    let mut waiter = Waiter {
        call,
        place: Some(place.clone()),
    };

    loop {
        let earlier = RangeRequest {
            max_create_revision: place.rev - 1,
            keys_only: true,
            ..queue(&place.name, SortOrder::Descend)
        };
        let looked = ask!(call, Txn(if_in_place(&place, operation(earlier))))?;
        if !looked.succeeded {
            return Err(Status::unknown("mutex: session is expired"));
        }
        let Some(previous) = found(&looked, 0) else {
            waiter.place = None;
            return Ok((looked.header, place));
        };

        let from = looked.header.map_or(0, |header| header.revision) + 1;
        tokio::select! {
            changed = call.next_change(&previous.key, &[], from) => changed?,
            changed = call.next_change(&place.key, &[], from) => changed?,
        };
    }
}

/// A guard that removes a contender from the queue if its call ends before it is first.
struct Waiter<'a> {
    call: &'a TableCall,
    place: Option<LeaderKey>,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        if let Some(place) = self.place.take() {
            let tables = Arc::clone(&self.call.broker.tables);
            let group = self.call.group;
            let account = Arc::clone(&self.call.account);
            // If this fails, the key remains until its lease ends.
            tokio::spawn(
                async move {
                    tables
                        .ask(group, Operation::Txn(leave(&place)), None, &account)
                        .await
                }
                .boxed(),
            );
        }
    }
}

/// Sends the first key of the queue whenever it changes.
async fn observe(
    call: Arc<TableCall>,
    name: Bytes,
    responses: Responses<LeaderResponse>,
    _slot: WatchSlot,
) -> Result<(), Status> {
    let range = queue(&name, SortOrder::Ascend);
    let mut revision = 0;
    let mut reported = None;
    loop {
        responses.drained().await;
        let (leader, memory) = match first_in_queue(&call, &name, revision).await {
            Err(status) if status.code() == Code::OutOfRange && revision != 0 => {
                revision = 0;
                continue;
            }
            leader => leader?,
        };
        let read_at = if revision == 0 {
            leader.header.map_or(0, |header| header.revision)
        } else {
            revision
        };

        // The key is copied, so that it does not keep a large value allocated.
        let version = leader
            .kv
            .as_ref()
            .map(|kv| (kv.key.to_vec(), kv.mod_revision));
        if version.is_some() && version != reported {
            reported = version;
            let head = LeaderResponse {
                header: leader.header,
                kv: None,
            };
            let fields = call.encode(
                LeaderResponse {
                    header: None,
                    ..leader
                },
                memory,
            );
            responses.send_with(head, fields).await?;
        } else {
            drop((leader, memory));
        }

        let changes = call
            .next_change(&range.key, &range.range_end, read_at + 1)
            .await?;
        let first = changes.events.first().and_then(|event| event.kv.as_ref());
        let through = changes.through + i64::from(changes.needed_bytes > 0);
        revision = first.map_or(through.max(read_at), |kv| kv.mod_revision);

        if changes.compact_revision != 0 {
            revision = 0;
        }
    }
}

async fn first_in_queue(
    call: &TableCall,
    name: &[u8],
    revision: i64,
) -> Result<(LeaderResponse, ResponseMemory), Status> {
    let (found, memory) = ask_reserved!(
        call,
        Range(RangeRequest {
            revision,
            ..queue(name, SortOrder::Ascend)
        })
    )?;

    let leader = LeaderResponse {
        header: found.header,
        kv: found.kvs.into_iter().next(),
    };
    Ok((leader, memory))
}

/// Returns the request for the oldest or the newest key in a queue.
fn queue(name: &[u8], order: SortOrder) -> RangeRequest {
    RangeRequest {
        key: [name, b"/"].concat().into(),
        // The byte after `/`.
        range_end: [name, b"0"].concat().into(),
        limit: 1,
        sort_order: order.into(),
        sort_target: SortTarget::Create.into(),
        ..RangeRequest::default()
    }
}

/// Returns a transaction that runs `then` only if the contender's key has existed since it joined the queue.
fn if_in_place(place: &LeaderKey, then: RequestOp) -> TxnRequest {
    let compare = Compare {
        key: place.key.clone(),
        target: CompareTarget::Create.into(),
        // A missing key has the creation revision 0, and must not pass.
        target_union: Some(TargetUnion::CreateRevision(if place.rev == 0 {
            -1
        } else {
            place.rev
        })),
        ..Compare::default()
    };

    TxnRequest {
        compare: vec![compare],
        success: vec![then],
        failure: Vec::new(),
    }
}

fn leave(place: &LeaderKey) -> TxnRequest {
    let delete = DeleteRangeRequest {
        key: place.key.clone(),
        ..DeleteRangeRequest::default()
    };
    if_in_place(
        place,
        RequestOp {
            request: Some(request_op::Request::RequestDeleteRange(delete)),
        },
    )
}

fn put(place: &LeaderKey, value: Bytes) -> RequestOp {
    let put = PutRequest {
        key: place.key.clone(),
        value,
        lease: place.lease,
        ..PutRequest::default()
    };
    RequestOp {
        request: Some(request_op::Request::RequestPut(put)),
    }
}

const fn operation(range: RangeRequest) -> RequestOp {
    RequestOp {
        request: Some(request_op::Request::RequestRange(range)),
    }
}

/// Returns the first key that the transaction's operation number `at` has read.
fn found(txn: &TxnResponse, at: usize) -> Option<&KeyValue> {
    let Some(response_op::Response::ResponseRange(range)) = &txn.responses.get(at)?.response else {
        return None;
    };
    range.kvs.first()
}

fn no_leader_key() -> Status {
    Status::unknown(r#""leader" field must be provided"#)
}
