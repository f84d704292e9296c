//! The parts of the `Cluster`, `Maintenance` and `Auth` services that etcd's clients use on their own.

use super::call::{DESCRIBE, TableCall, WRITE, broker_header};
use super::{EtcdService, errors, transfer};
use crate::ReplyStream;
use crate::middleware::context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use raftline_listener::connection_security::ConnectionInfo;
use raftline_proto::etcdserverpb::auth_server::Auth;
use raftline_proto::etcdserverpb::cluster_server::Cluster;
use raftline_proto::etcdserverpb::maintenance_server::Maintenance;
use raftline_proto::etcdserverpb::{
    AlarmRequest, AlarmResponse, AuthStatusRequest, AuthStatusResponse, AuthenticateRequest,
    AuthenticateResponse, DefragmentRequest, DefragmentResponse, ImportResponse, Member,
    MemberListRequest, MemberListResponse, SnapshotRequest, SnapshotResponse, StatusRequest,
    StatusResponse, TableChunk,
};
use raftline_security::Secret;
use raftline_services::admission::logins::LoginError;
use raftline_services::admission::permissions::RequiredPermission;
use raftline_services::inquiry::Inquiry;
use raftline_services::replicas::compaction::CompactionError;
use raftline_services::request::RequestContext;
use tonic::{Code, Request, Response, Status};

/// The etcd version that clients see. Some choose features by it, and later versions have calls that tables lack.
pub(super) const API_VERSION: &str = "3.6.0";

/// The action of an `AlarmRequest` that raises an alarm.
const ACTIVATE: i32 = 1;

impl Cluster for EtcdService {
    async fn member_list(
        &self,
        request: Request<MemberListRequest>,
    ) -> Result<Response<MemberListResponse>, Status> {
        let (call, _) = TableCall::open(&self.0, request, DESCRIBE).await?;
        let image = self.0.view.image();
        let urls = self
            .0
            .forwarder
            .inquire_all::<Option<String>>(image.brokers.keys().copied(), &Inquiry::EtcdUrl);
        let mut urls = urls.await;
        let members = image.brokers.values().map(|broker| Member {
            id: broker.node.0.into(),
            name: format!("broker-{}", broker.node),
            peer_ur_ls: vec![format!("http://{}", broker.grpc_address)],
            client_ur_ls: urls
                .remove(&broker.node)
                .and_then(Result::ok)
                .flatten()
                .into_iter()
                .collect(),
            is_learner: false,
        });

        Ok(Response::new(MemberListResponse {
            header: call.header(0),
            members: members.collect(),
        }))
    }
}

impl Maintenance for EtcdService {
    type SnapshotStream = ReplyStream<SnapshotResponse>;

    async fn snapshot(
        &self,
        request: Request<SnapshotRequest>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        transfer::snapshot(&self.0, request).await
    }

    async fn import(
        &self,
        request: Request<TableChunk>,
    ) -> Result<Response<ImportResponse>, Status> {
        transfer::import(&self.0, request).await
    }

    async fn alarm(
        &self,
        request: Request<AlarmRequest>,
    ) -> Result<Response<AlarmResponse>, Status> {
        let (call, alarm) = TableCall::open(&self.0, request, DESCRIBE).await?;
        if alarm.action == ACTIVATE {
            return Err(Status::unimplemented(
                "activating an etcd alarm is not supported. To stop the data from growing, lower the config \
                 raftline.table.quota.bytes of the topic that stores it",
            ));
        }
        Ok(Response::new(AlarmResponse {
            header: call.header(0),
        }))
    }

    async fn status(
        &self,
        request: Request<StatusRequest>,
    ) -> Result<Response<StatusResponse>, Status> {
        let (call, _) = TableCall::open(&self.0, request, DESCRIBE).await?;
        let usage = call.usage(false).await?;
        let leader = self.0.tables.leader(call.group);
        let header = call.header(usage.revision);
        let bytes = usage.bytes.cast_signed();

        Ok(Response::new(StatusResponse {
            version: API_VERSION.to_owned(),
            db_size: bytes,
            db_size_in_use: bytes,
            db_size_quota: usage.quota_bytes.cast_signed(),
            leader: leader.map_or(0, |leader| leader.0.into()),
            raft_term: header.map_or(0, |header| header.raft_term),
            // Tools compare these between members to see which one lags, and the revision shows the same.
            raft_index: usage.revision.unsigned_abs(),
            raft_applied_index: usage.revision.unsigned_abs(),
            errors: leader
                .is_none()
                .then(|| "etcdserver: no leader".to_owned())
                .into_iter()
                .collect(),
            header,
        }))
    }

    /// Compacts the table's log on every running replica, so that it holds no overwritten or deleted value.
    async fn defragment(
        &self,
        request: Request<DefragmentRequest>,
    ) -> Result<Response<DefragmentResponse>, Status> {
        let (call, _) = TableCall::open(&self.0, request, WRITE).await?;

        // After this read, a replica has committed every write that was acknowledged before the call.
        call.usage(true).await?;

        let compaction = async {
            let compacted = self.0.replicas.compact_table(call.name()).await;
            compacted.map_err(|error| match error {
                CompactionError::LongHistory | CompactionError::OlderBroker(_) => {
                    Status::failed_precondition(error.to_string())
                }
                CompactionError::Unfinished => Status::deadline_exceeded(error.to_string()),
            })
        };
        call.while_usable(compaction).await?;

        Ok(Response::new(DefragmentResponse {
            header: call.header(0),
        }))
    }
}

impl Auth for EtcdService {
    async fn auth_status(
        &self,
        request: Request<AuthStatusRequest>,
    ) -> Result<Response<AuthStatusResponse>, Status> {
        let enabled = request
            .extensions()
            .get::<ConnectionInfo>()
            .is_some_and(|it| it.identity.policy.sasl);
        Ok(Response::new(AuthStatusResponse {
            header: Some(broker_header(&self.0)),
            enabled,
        }))
    }

    /// Checks a password, and returns an expiring token that every broker accepts.
    async fn authenticate(
        &self,
        request: Request<AuthenticateRequest>,
    ) -> Result<Response<AuthenticateResponse>, Status> {
        let mut context = RequestContext::clone(&*context(&request)?);
        let connection = request
            .extensions()
            .get::<ConnectionInfo>()
            .filter(|it| it.identity.policy.sasl);
        let Some(ConnectionInfo { identity, .. }) = connection else {
            let explanation =
                "SASL is not enabled on this listener: connect without a user name and password";
            return Err(errors::status(
                Code::FailedPrecondition,
                "etcdserver: authentication is not enabled",
                explanation,
            ));
        };

        let AuthenticateRequest { name, password } = request.get_ref();
        let basic = format!("Basic {}", STANDARD.encode(format!("{name}:{password}")));
        let issue = async {
            let header = Some(basic.as_bytes());
            let login = identity
                .identify(&self.0, &mut context, RequiredPermission::ByName, header)
                .await?
                .ok_or(LoginError::WrongPassword)?;

            let password = Secret::new(password.as_str());
            self.0.admission.cluster_token(&login, password).await
        };

        match issue.await {
            Ok(token) => Ok(Response::new(AuthenticateResponse {
                header: Some(broker_header(&self.0)),
                token,
            })),
            Err(why @ (LoginError::WrongPassword | LoginError::Refused(_))) => Err(errors::status(
                Code::InvalidArgument,
                "etcdserver: authentication failed, invalid user ID or password",
                &why.to_string(),
            )),
            Err(unavailable) => Err(crate::errors::login_status(unavailable)),
        }
    }
}
