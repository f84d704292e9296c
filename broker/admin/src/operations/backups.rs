//! The operations of the service `Backups` (`backups.proto`).

use super::on_cluster;
use crate::OperationError;
use crate::table::{AuditSubject, Call};
use raftline_proto::access::{Operation, Resource};
use raftline_proto::backup_api as pb;
use serde_json::json;

crate::operations! {
    service pb::backups_server::SERVICE_NAME;

    CreateBackup(CreateBackupRequest) -> CreateBackupResponse:
        Alter, OnCluster(Alter), Controller, |call, request| call.admin.backups.create(request),
        check require_bucket,
        audit "create-backup" |request| when(request.ticket.is_empty());
    ListBackups(ListBackupsRequest) -> ListBackupsResponse:
        Describe, OnCluster(Describe), AnyBroker, |call, request| call.admin.backups.list(request);
    DescribeBackup(DescribeBackupRequest) -> DescribeBackupResponse:
        Describe, OnCluster(Describe), AnyBroker, |call, request| call.admin.backups.describe(request);
    DescribeBucket(DescribeBucketRequest) -> DescribeBucketResponse:
        Describe, OnCluster(Describe), AnyBroker, |call, request| call.admin.backups.describe_bucket(request);
    VerifyBucket(VerifyBucketRequest) -> VerifyBucketResponse:
        Alter, OnCluster(Alter), AnyBroker, |call, request| call.admin.backups.verify_next(request),
        audit "repair-bucket" |request| when(request.repair && request.cursor.is_none());
    CleanBucket(CleanBucketRequest) -> CleanBucketResponse:
        Alter, OnCluster(Alter), Controller, |call, request| call.admin.backups.clean(request),
        check require_bucket,
        audit "clean-bucket" |request| when(request.ticket.is_empty());
    RestoreTopic(RestoreTopicRequest) -> RestoreTopicResponse:
        Alter, OnCluster(Alter), AnyBroker, |call, request| call.admin.topic_restores.restore(request),
        check require_original;
    DescribeTopicRestore(DescribeTopicRestoreRequest) -> DescribeTopicRestoreResponse:
        Describe, OnCluster(Describe), AnyBroker, |call, request| call.admin.topic_restores.describe(request);
    DescribeBackupSettings(DescribeBackupSettingsRequest) -> BackupSettings:
        Describe, OnCluster(Describe), AnyBroker, |call, _| async move { call.admin.backups.settings() };
    ConfigureBackups(ConfigureBackupsRequest) -> BackupSettings:
        Alter, OnCluster(Alter), Controller, |call, request| call.admin.backups.configure(request),
        check require_bucket,
        audit "configure-backups" |request| on_cluster(json!(request));
    AdoptBucket(AdoptBucketRequest) -> AdoptBucketResponse:
        Alter, OnCluster(Alter), Controller, |call, request| call.admin.backups.adopt(request),
        check require_bucket,
        audit "adopt-bucket" |request| when(request.ticket.is_empty());
}

/// Fails on a broker without the cluster's bucket, in a way that makes the client ask another broker.
fn require_bucket<R>(call: Call<'_>, _: &R) -> Result<(), OperationError> {
    call.admin.backups.check_destination()
}

/// Requires the permission to read the original topic, whose ACLs do not protect a copy under another name.
fn require_original(
    call: Call<'_>,
    request: &pb::RestoreTopicRequest,
) -> Result<(), OperationError> {
    let topic = Resource::topic(&request.topic);

    Ok(call
        .broker
        .admission
        .require(call.context, Operation::Read, topic)?)
}

/// Audits only the first of the calls that one long job takes.
fn when(is_first_call: bool) -> AuditSubject {
    if is_first_call {
        on_cluster(json!({}))
    } else {
        None
    }
}
