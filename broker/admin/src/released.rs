//! The form in which releases up to feature level 16 forward operations: as Protobuf in base64, inside a JSON query.
//! Rolling upgrades from them need it in both directions.

use crate::OperationError;
use crate::balancer::BalancerService;
use crate::table::{Row, decode};
use bytes::Bytes;
use raftline_proto::backup_api::backups_server::SERVICE_NAME as BACKUPS;
use raftline_proto::backup_api::{CleanBucketRequest, CreateBackupRequest};
use raftline_proto::balancer_api::balancer_server::SERVICE_NAME as BALANCER;
use raftline_proto::ids::NodeId;
use raftline_services::forward::Forwarder;
use raftline_services::inquiry::backups::{BackupInquiry, Packed, Purpose};
use raftline_services::inquiry::balancer::{BalancerInquiry, LoadAnswer};
use raftline_services::inquiry::{Inquiry, InquiryError, json_text};

/// Sends an operation to a broker that lacks `RunOperation`, and returns the encoded response.
pub(crate) async fn ask(
    forwarder: &Forwarder,
    node: NodeId,
    row: &Row,
    request: Bytes,
) -> Result<Bytes, OperationError> {
    let packed = Packed::of_bytes(&request);
    let inquiry = match (row.service, row.method) {
        (BALANCER, "Describe") => Inquiry::Balancer(BalancerInquiry::Describe(packed)),
        (BALANCER, "Plan") => Inquiry::Balancer(BalancerInquiry::Plan(packed)),
        (BALANCER, "Start") => Inquiry::Balancer(BalancerInquiry::Start),
        (BALANCER, "Cancel") => Inquiry::Balancer(BalancerInquiry::Cancel),
        (BALANCER, "Configure") => Inquiry::Balancer(BalancerInquiry::Configure(packed)),
        (BACKUPS, "CreateBackup") => Inquiry::Backups(BackupInquiry::Create {
            ticket: decode::<CreateBackupRequest>(request)?.ticket,
            purpose: Purpose::Request,
        }),
        (BACKUPS, "CleanBucket") => Inquiry::Backups(BackupInquiry::Clean {
            ticket: decode::<CleanBucketRequest>(request)?.ticket,
        }),
        _ => return Err(unsupported(node)),
    };

    match forwarder
        .inquire::<Result<Packed, OperationError>>(node, inquiry)
        .await
    {
        Ok((answer, _)) => answer?.bytes().ok_or_else(|| unsupported(node)),
        Err(InquiryError::Unsupported) => Err(unsupported(node)),
        Err(error) => Err(error.into()),
    }
}

/// Answers a query of the balancer with JSON. Only `Load` is still sent by this release.
pub(crate) async fn answer_balancer(
    balancer: &BalancerService,
    inquiry: BalancerInquiry,
) -> String {
    let answer = async {
        Ok::<_, OperationError>(match inquiry {
            BalancerInquiry::Load => success(LoadAnswer::from(balancer.own_report().await)),
            BalancerInquiry::Describe(request) => {
                packed(balancer.describe(unpack(&request)?).await?)
            }
            BalancerInquiry::Plan(request) => packed(balancer.plan(unpack(&request)?).await?),
            BalancerInquiry::Start => packed(balancer.start().await?),
            BalancerInquiry::Cancel => packed(balancer.cancel().await?),
            BalancerInquiry::Configure(request) => {
                packed(balancer.configure(unpack(&request)?).await?)
            }
        })
    };

    let answer = Box::pin(answer).await;
    answer.unwrap_or_else(|error| json_text(&Err::<(), _>(error)))
}

pub(crate) fn unsupported(node: NodeId) -> OperationError {
    OperationError::Disabled(format!(
        "this operation is not available, because broker {node} runs a different version of Raftline. Upgrade all \
         brokers, then run `raftline cluster upgrade finalize`"
    ))
}

fn unpack<M: prost::Message + Default>(request: &Packed) -> Result<M, InquiryError> {
    request.message().ok_or(InquiryError::Unsupported)
}

fn packed(response: impl prost::Message) -> String {
    success(Packed::of_message(&response))
}

fn success(answer: impl serde::Serialize) -> String {
    json_text(&Ok::<_, OperationError>(answer))
}
