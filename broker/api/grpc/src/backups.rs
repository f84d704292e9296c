//! The `Backups` service (`backups.proto`). Its errors are gRPC statuses. The services behind it audit its changes.

use crate::errors;
use crate::middleware::{GatedService, context};
use raftline_proto::access::Operation::{Alter, Describe, Read};
use raftline_proto::access::Resource;
use raftline_proto::backup_api as pb;
use raftline_proto::backup_api::backups_server::{Backups, BackupsServer};
use raftline_proto::limits::MESSAGE_BYTES_MAX;
use raftline_services::admission::permissions::RequiredPermission::{self, OnCluster};
use raftline_services::backups::BackupError;
use raftline_services::broker::Broker;
use raftline_services::request::Work;
use std::sync::Arc;
use tonic::{Code, Request, Response, Status};

/// The implementation of the service.
#[derive(Clone)]
pub struct BackupService(Arc<Broker>);

type Reply<T> = Result<Response<T>, Status>;

/// Returns the service, behind the checks that every gRPC request passes.
pub(crate) fn service(broker: &Arc<Broker>) -> GatedService<BackupsServer<BackupService>> {
    let server = BackupsServer::new(BackupService(Arc::clone(broker)))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);

    GatedService::for_clients(server, broker, &METHODS)
}

impl Backups for BackupService {
    async fn create_backup(
        &self,
        request: Request<pb::CreateBackupRequest>,
    ) -> Reply<pb::CreateBackupResponse> {
        respond(self.0.backups.create(request.into_inner()).await)
    }

    async fn list_backups(
        &self,
        request: Request<pb::ListBackupsRequest>,
    ) -> Reply<pb::ListBackupsResponse> {
        respond(self.0.backups.list(request.into_inner()).await)
    }

    async fn describe_backup(
        &self,
        request: Request<pb::DescribeBackupRequest>,
    ) -> Reply<pb::DescribeBackupResponse> {
        respond(self.0.backups.describe(request.into_inner()).await)
    }

    async fn describe_bucket(
        &self,
        request: Request<pb::DescribeBucketRequest>,
    ) -> Reply<pb::DescribeBucketResponse> {
        respond(self.0.backups.describe_bucket(request.into_inner()).await)
    }

    async fn verify_bucket(
        &self,
        request: Request<pb::VerifyBucketRequest>,
    ) -> Reply<pb::VerifyBucketResponse> {
        respond(self.0.backups.verify(request.into_inner()).await)
    }

    async fn clean_bucket(
        &self,
        request: Request<pb::CleanBucketRequest>,
    ) -> Reply<pb::CleanBucketResponse> {
        respond(self.0.backups.clean(request.into_inner()).await)
    }

    async fn restore_topic(
        &self,
        request: Request<pb::RestoreTopicRequest>,
    ) -> Reply<pb::RestoreTopicResponse> {
        let context = context(&request)?;
        let request = request.into_inner();

        // A copy under another name is not protected by the original's ACLs.
        self.0
            .admission
            .require(&context, Read, Resource::topic(&request.topic))
            .map_err(errors::denial_status)?;

        respond(self.0.topic_restores.restore(request).await)
    }

    async fn describe_topic_restore(
        &self,
        request: Request<pb::DescribeTopicRestoreRequest>,
    ) -> Reply<pb::DescribeTopicRestoreResponse> {
        respond(self.0.topic_restores.describe(request.into_inner()).await)
    }

    async fn describe_backup_settings(
        &self,
        _: Request<pb::DescribeBackupSettingsRequest>,
    ) -> Reply<pb::BackupSettings> {
        respond(self.0.backups.settings())
    }

    async fn configure_backups(
        &self,
        request: Request<pb::ConfigureBackupsRequest>,
    ) -> Reply<pb::BackupSettings> {
        respond(self.0.backups.configure(request.into_inner()).await)
    }

    async fn adopt_bucket(
        &self,
        request: Request<pb::AdoptBucketRequest>,
    ) -> Reply<pb::AdoptBucketResponse> {
        respond(self.0.backups.adopt(request.into_inner()).await)
    }
}

fn respond<T>(result: Result<T, BackupError>) -> Reply<T> {
    result
        .map(Response::new)
        .map_err(|error| errors::bounded_status(code(&error), error.to_string()))
}

const fn code(error: &BackupError) -> Code {
    match error {
        BackupError::Disabled(_) => Code::Unimplemented,
        BackupError::NotFound(_) => Code::NotFound,
        BackupError::Exists(_) => Code::AlreadyExists,
        BackupError::Invalid(_) => Code::InvalidArgument,
        BackupError::Bucket(_) => Code::FailedPrecondition,
        BackupError::Unavailable(_) => Code::Unavailable,
    }
}

/// The methods, each with its kind of work and its permission.
pub(crate) const METHODS: [(&str, Work, RequiredPermission); 11] = [
    ("CreateBackup", Work::Alter, OnCluster(Alter)),
    ("ListBackups", Work::Describe, OnCluster(Describe)),
    ("DescribeBackup", Work::Describe, OnCluster(Describe)),
    ("DescribeBucket", Work::Describe, OnCluster(Describe)),
    ("VerifyBucket", Work::Alter, OnCluster(Alter)),
    ("CleanBucket", Work::Alter, OnCluster(Alter)),
    ("RestoreTopic", Work::Alter, OnCluster(Alter)),
    ("DescribeTopicRestore", Work::Describe, OnCluster(Describe)),
    (
        "DescribeBackupSettings",
        Work::Describe,
        OnCluster(Describe),
    ),
    ("ConfigureBackups", Work::Alter, OnCluster(Alter)),
    ("AdoptBucket", Work::Alter, OnCluster(Alter)),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn method_table_matches_the_proto_file() {
        let lines = include_str!("../../../../proto/proto/backups.proto").lines();
        let described =
            lines.filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next());

        assert!(described.eq(METHODS.iter().map(|(name, ..)| *name)));
    }
}
