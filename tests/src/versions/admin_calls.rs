//! Management calls that a broker forwards to a controller of another version.

use anyhow::ensure;
use raftline_proto::api::ErrorCode;
use raftline_proto::backup_api::backups_client::BackupsClient;
use raftline_proto::backup_api::{CleanBucketRequest, CreateBackupRequest};
use raftline_proto::balancer_api::balancer_client::BalancerClient;
use raftline_proto::balancer_api::{
    CancelRequest, ConfigureRequest, DescribeRequest, PlanRequest, StartRequest,
};
use raftline_proto::ids::NodeId;
use raftline_proto::management::management_client::ManagementClient;
use raftline_proto::management::{self as pb, change::Kind, selection::Position};
use raftline_wait::eventually_async;
use tonic::Code;
use tonic::transport::Channel;

/// Makes every forwarded call through `broker`, and checks that `controller` has performed it.
pub(super) async fn check_forwarding(broker: Channel, controller: NodeId) -> anyhow::Result<()> {
    check_balancer(BalancerClient::new(broker.clone()), controller).await?;
    check_backups(BackupsClient::new(broker.clone())).await?;
    check_changes(ManagementClient::new(broker)).await
}

/// Plans and confirms changes whose partitions and coordinators are on brokers of both versions.
async fn check_changes(mut management: ManagementClient<Channel>) -> anyhow::Result<()> {
    let probe = management.plan_changes(pb::ChangesRequest::default()).await;
    if matches!(&probe, Err(status) if status.code() == Code::Unimplemented) {
        // This broker has the earlier version, and the CLI asks another.
        return Ok(());
    }

    for kind in changes_of_a_topic("planned") {
        let mut changes = vec![pb::Change::from(kind)];

        for expected in [pb::Outcome::Planned, pb::Outcome::Done] {
            let request = pb::ChangesRequest {
                changes,
                is_repeated: false,
            };

            // New partitions, including those of the group's coordinator, have no leader at first.
            let reply = eventually_async("a broker that is not busy", async || {
                let response = match expected {
                    pb::Outcome::Planned => management.plan_changes(request.clone()).await,
                    _ => management.apply_changes(request.clone()).await,
                };
                let reply = response.ok()?.into_inner();
                let is_busy = reply
                    .error
                    .as_ref()
                    .is_some_and(|error| error.code() == ErrorCode::Busy);
                (!is_busy).then_some(reply)
            })
            .await;

            ensure!(
                matches!(&reply.plans[..], [plan] if plan.outcome() == expected),
                "the reply is {reply:?}"
            );
            changes = reply
                .plans
                .into_iter()
                .filter_map(|plan| plan.change)
                .collect();
        }
    }

    Ok(())
}

/// Changes from the creation of a topic and of a group with the same name to their deletion.
fn changes_of_a_topic(name: &str) -> [Kind; 6] {
    [
        Kind::CreateTopic(pb::CreateTopic {
            name: name.into(),
            partitions: 6,
            ..<_>::default()
        }),
        Kind::AlterTopic(pb::ChangeConfigs {
            name: name.into(),
            set: [("retention.ms".into(), "1h".into())].into(),
            reset: Vec::new(),
        }),
        Kind::AddPartitions(pb::AddPartitions {
            name: name.into(),
            total: 9,
        }),
        Kind::ResetOffsets(pb::ResetOffsets {
            group: name.into(),
            is_share: false,
            is_new: true,
            selections: vec![pb::Selection {
                topics: vec![name.into()],
                partitions: Vec::new(),
                position: Some(Position::End(true)),
            }],
        }),
        Kind::DeleteGroup(pb::DeleteGroup {
            group: name.into(),
            ..<_>::default()
        }),
        Kind::DeleteTopic(pb::DeleteTopic {
            name: name.into(),
            if_exists: false,
        }),
    ]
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
