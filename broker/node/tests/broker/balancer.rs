//! The balancer's gRPC API, through a broker that is not the controller.

use crate::common::cluster::Cluster;
use crate::common::{ProduceStream, batch, create, leaders};
use raftline_proto::balancer_api::balancer_client::BalancerClient;
use raftline_proto::balancer_api::plan_request::Task;
use raftline_proto::balancer_api::{
    CancelRequest, ConfigureRequest, DescribeRequest, DescribeResponse, PlanRequest, StartRequest,
};
use raftline_wait::eventually_async;
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

async fn connect(cluster: &Cluster, node: usize) -> BalancerClient<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{}", cluster.address(node))).unwrap();
    BalancerClient::new(endpoint.connect().await.unwrap())
}

async fn describe(balancer: &mut BalancerClient<Channel>) -> DescribeResponse {
    eventually_async("the balancer's description", async || {
        balancer.describe(DescribeRequest::default()).await.ok()
    })
    .await
    .into_inner()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_broker_plans_and_runs_a_rebalance_from_measured_load() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path()).await;
    create(&mut cluster.client(1), "t", 1, &[]).await;

    let controller = describe(&mut connect(&cluster, 1).await).await.controller as usize;
    let mut balancer = connect(&cluster, controller % 3 + 1).await;

    let with_interval = |interval| ConfigureRequest {
        automatic: Some(false),
        report_interval_ms: Some(interval),
        ..<_>::default()
    };
    let configured = eventually_async("the feature level", async || {
        balancer.configure(with_interval(200)).await.ok()
    })
    .await;
    let refusal = balancer.configure(with_interval(0)).await.unwrap_err();
    assert_eq!(refusal.code(), Code::InvalidArgument);

    let leader = leaders(&mut cluster.client(1), "t").await[0];
    let mut producer = ProduceStream::open(&mut cluster.client(leader as usize)).await;
    let records = batch(0, &[&"x".repeat(10_000)]);
    eventually_async("every broker's traffic and disk", async || {
        producer.produce("t", 0, records.clone()).await;

        let plan = balancer
            .plan(PlanRequest::default())
            .await
            .unwrap()
            .into_inner();
        let loads = plan.brokers.iter().filter_map(|broker| broker.before);
        let measured = loads.filter(|load| load.traffic > 1000 && load.disk_limit_bytes > 0);
        (measured.count() == 3).then_some(())
    })
    .await;
    drop(producer);

    let drain = PlanRequest {
        task: Task::Drain.into(),
        broker: 3,
        ..<_>::default()
    };
    let plan = balancer.plan(drain).await.unwrap().into_inner();
    assert!(
        plan.obstacles
            .iter()
            .any(|obstacle| obstacle.topic == "t" && obstacle.cause == "no_target"),
        "{plan:?}"
    );

    let started = balancer.start(StartRequest {}).await.unwrap().into_inner();
    let rebalance = eventually_async("the rebalance to end", async || {
        let description = describe(&mut balancer).await;
        description
            .rebalance
            .filter(|_| description.requested_at_ms.is_none())
    })
    .await;
    assert_eq!(rebalance.started_at_ms, started.requested_at_ms);

    balancer.cancel(CancelRequest {}).await.unwrap();
    cluster.stop_node(controller).await;

    let description = describe(&mut balancer).await;
    assert_eq!(description.settings, configured.into_inner().settings);
    assert!(description.cancelled_at_ms.is_some());

    cluster.stop().await;
}
