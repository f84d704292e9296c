//! Management calls that a broker forwards to a controller of another version.

use anyhow::ensure;
use raftline_proto::backup_api::backups_client::BackupsClient;
use raftline_proto::backup_api::{CleanBucketRequest, CreateBackupRequest};
use raftline_proto::balancer_api::balancer_client::BalancerClient;
use raftline_proto::balancer_api::{
    CancelRequest, ConfigureRequest, DescribeRequest, PlanRequest, StartRequest,
};
use raftline_proto::ids::NodeId;
use tonic::Code;
use tonic::transport::Channel;

/// Makes every forwarded call through `broker`, and checks that `controller` has performed it.
pub(super) async fn check_forwarding(broker: Channel, controller: NodeId) -> anyhow::Result<()> {
    check_balancer(BalancerClient::new(broker.clone()), controller).await?;
    check_backups(BackupsClient::new(broker)).await
}

async fn check_balancer(
    mut balancer: BalancerClient<Channel>,
    controller: NodeId,
) -> anyhow::Result<()> {
    let change = ConfigureRequest {
        copies_per_broker: Some(7),
        ..<_>::default()
    };
    balancer.configure(change).await?;

    let state = balancer.describe(DescribeRequest::default()).await?;
    let state = state.into_inner();
    let copies = state.settings.map(|settings| settings.copies_per_broker);
    ensure!(
        (state.controller, copies) == (controller.get(), Some(7)),
        "the balancer is described as {state:?}"
    );

    let plan = balancer.plan(PlanRequest::default()).await?.into_inner();
    ensure!(!plan.brokers.is_empty(), "the plan is {plan:?}");

    let unknown = PlanRequest {
        task: raftline_proto::balancer_api::plan_request::Task::Add.into(),
        broker: 99,
        ..<_>::default()
    };
    let outcome = balancer.plan(unknown).await;
    ensure!(
        matches!(&outcome, Err(status) if status.code() == Code::NotFound),
        "a plan for an unknown broker was answered with {outcome:?}"
    );

    let started = balancer.start(StartRequest {}).await?.into_inner();
    ensure!(started.requested_at_ms > 0, "the start is {started:?}");

    balancer.cancel(CancelRequest {}).await?;
    let state = balancer.describe(DescribeRequest::default()).await?;
    ensure!(
        state.get_ref().cancelled_at_ms.is_some(),
        "the rebalance was not cancelled"
    );
    Ok(())
}

/// Each call waits for its job, and returns a ticket for the next call.
async fn check_backups(mut backups: BackupsClient<Channel>) -> anyhow::Result<()> {
    let mut ticket = String::new();
    loop {
        let response = backups
            .create_backup(CreateBackupRequest { ticket })
            .await?;
        if response.get_ref().backup.is_some() {
            break;
        }
        ticket = response.into_inner().ticket;
    }

    let mut ticket = String::new();
    loop {
        let response = backups.clean_bucket(CleanBucketRequest { ticket }).await?;
        if response.get_ref().done {
            return Ok(());
        }
        ticket = response.into_inner().ticket;
    }
}
