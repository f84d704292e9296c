//! Sends every Kafka and gRPC request with each of its lists repeated, as `long_lists.txt` describes.

use super::stored_data::{self, Consumer, LARGE_BYTES, PEAK_MIB};
use super::{Capped, grpc_lists, kafka_lists};
use crate::common::{connect, create};
use crate::kafka::client::{fetch, text};
use crate::kafka::transactions;
use kafka_protocol::messages::fetch_request::ForgottenTopic;
use kafka_protocol::messages::{
    DescribeGroupsRequest, ListTransactionsRequest, ShareGroupDescribeRequest,
};
use raftline_kafka::api::Api;
use std::collections::BTreeMap;
use tokio::task::{JoinSet, LocalSet};

/// The settings and field values of one request.
#[derive(Clone, Default)]
pub struct Row(BTreeMap<String, String>);

/// The strings in a request's lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Names {
    /// The row's values, which name stored data.
    Stored,
    /// The longest strings of Kafka's protocol, which a handler might copy for each element.
    Longest,
}

impl Row {
    pub fn get(&self, field: &str) -> Option<&str> {
        self.0.get(field).map(String::as_str)
    }

    pub fn number(&self, field: &str) -> i64 {
        self.get(field).map_or(0, |value| value.parse().unwrap())
    }

    /// Returns the value of a string field. Only names within a list get longer, so that the request reaches its lists.
    pub fn text(&self, field: &str, names: Names, is_in_list: bool) -> Option<String> {
        let stored = self.get(field)?;
        Some(match names {
            Names::Longest if is_in_list => "n".repeat(i16::MAX as usize),
            Names::Longest | Names::Stored => stored.to_owned(),
        })
    }

    /// Returns how often to repeat an element, if the size limit allows `limit` of them.
    pub fn repeats(&self, limit: usize, names: Names) -> usize {
        let cap = self
            .get("QUICK")
            .filter(|_| names == Names::Stored && !is_full_run());
        cap.map_or(limit, |cap| limit.min(cap.parse().unwrap()))
    }
}

fn is_full_run() -> bool {
    std::env::var_os("RAFTLINE_FULL_LISTS").is_some()
}

fn rows() -> BTreeMap<String, Row> {
    let folder = std::env::var("CARGO_MANIFEST_DIR").unwrap();
    let table = std::fs::read_to_string(format!(
        "{folder}/tests/broker/kafka/resource_limits/long_lists.txt"
    ))
    .unwrap();
    let mut defaults = Row::default();
    let mut rows = BTreeMap::new();

    for line in table
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let mut words = line.split_whitespace();
        let name = words.next().unwrap();
        let mut row = defaults.clone();
        for word in words {
            let (field, value) = word.split_once('=').unwrap_or((word, ""));
            row.0.insert(field.to_owned(), value.to_owned());
        }

        if name == "*" {
            defaults = row;
        } else {
            rows.insert(name.to_owned(), row);
        }
    }
    rows
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_request_with_repeated_lists_is_answered_or_refused_within_the_budget() {
    let mut rows = rows();
    let mut row_of = |name: &str| {
        rows.remove(name)
            .unwrap_or_else(|| panic!("add a row for {name} to long_lists.txt"))
    };
    let mut apis: Vec<_> = Api::all()
        .map(|api| (api, row_of(&format!("{api:?}"))))
        .collect();
    let methods: Vec<_> = grpc_lists::methods()
        .into_iter()
        .map(|method| {
            let row = row_of(&format!(
                "{}/{}",
                method.parent_service().name(),
                method.name()
            ));
            (method, row)
        })
        .collect();
    assert!(rows.is_empty(), "unknown requests: {:?}", rows.keys());

    // Without enforced ACLs, a gRPC request may be eight times as large.
    if is_full_run() {
        let broker = stored_data::broker("log").await;
        let consumer = Consumer::start(&broker).await;
        for (method, mut row) in methods.clone() {
            row.0
                .insert("KIB".into(), (8 * row.number("KIB")).to_string());
            grpc_lists::send_all(&broker, &method, &row).await;
            broker.assert_peak_below(PEAK_MIB).await;
        }
        consumer.assert_kept_its_partitions().await;
    }

    let broker = stored_data::broker("enforce").await;
    let consumer = Consumer::start(&broker).await;
    describe_a_large_share_group_many_times(&broker).await;
    list_transactions_by_costly_patterns(&broker).await;

    // The newest APIs go first, while the sessions of the stored members of their groups last.
    apis.reverse();
    for (api, row) in apis {
        let lists = kafka_lists::send_all(&broker, api, &row).await;
        assert_eq!(lists == 0, row.get("NO_LISTS").is_some(), "{api:?}");
        broker.assert_peak_below(PEAK_MIB).await;
    }
    for (method, row) in &methods {
        let lists = grpc_lists::send_all(&broker, method, row).await;
        assert_eq!(
            lists == 0,
            row.get("NO_LISTS").is_some(),
            "{}",
            method.name()
        );
        broker.assert_peak_below(PEAK_MIB).await;
    }

    consumer.assert_kept_its_partitions().await;
}

async fn describe_a_large_share_group_many_times(broker: &Capped) {
    let request =
        ShareGroupDescribeRequest::default().with_group_ids(vec![text("s").into(); 30_000]);
    let described = broker.kafka().await.ask(1, &request).await.groups;
    assert_eq!((described.len(), described[0].members.len()), (1, 100));
}

async fn list_transactions_by_costly_patterns(broker: &Capped) {
    let mut kafka = broker.kafka().await;
    transactions::init(&mut kafka, "köln").await;

    for (pattern, expected) in [
        (format!("(?i){}", r"[\s\S]".repeat(1000)), (128, 0)),
        (format!("(?iu){}", r"[\s\S]".repeat(300)), (128, 0)),
        (format!("(?i){}", r"[\s\S]".repeat(300)), (0, 0)),
        ("(?i)X".to_owned(), (0, 1)),
        ("k.ln".to_owned(), (0, 1)),
    ] {
        let request =
            ListTransactionsRequest::default().with_transactional_id_pattern(Some(text(&pattern)));
        let listed = kafka.ask(2, &request).await;
        assert_eq!(
            (listed.error_code, listed.transaction_states.len()),
            expected,
            "{pattern:.20}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn distinct_large_groups_are_described_up_to_the_response_limit() {
    let broker = Capped::with_cap(2048, &[]).await;
    let local = LocalSet::new();
    let mut joins = JoinSet::new();
    for group in 0..66 {
        let mut kafka = broker.kafka().await;
        joins.spawn_local_on(
            async move {
                stored_data::join(&mut kafka, &format!("g{group}"), LARGE_BYTES, 1_800_000)
                    .await
                    .group_id
            },
            &local,
        );
    }
    let groups = local.run_until(joins.join_all()).await;

    let mut kafka = broker.kafka().await;
    let most = DescribeGroupsRequest::default().with_groups(groups[..60].to_vec());
    assert_eq!(kafka.ask(5, &most).await.groups.len(), 60);

    kafka.send(5, &most.with_groups(groups)).await;
    assert!(kafka.frame().await.is_none());
    broker.assert_peak_below(PEAK_MIB).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_fetches_with_long_lists_delay_no_other_request() {
    let broker = Capped::start(&[]).await;
    create(&mut connect(&broker.grpc).await, "t", 1, &[]).await;

    // The lists of each fetch count as 7.7 MiB, and its wait outlasts the test's timeout.
    let forgotten = ForgottenTopic::default()
        .with_topic(text(&"n".repeat(20_000)).into())
        .with_partitions(vec![0; 100]);
    let request = fetch("t", &[(0, 0, 1)])
        .with_max_wait_ms(60_000)
        .with_forgotten_topics_data(vec![forgotten]);
    let mut fetches = JoinSet::new();
    for _ in 0..40 {
        let mut kafka = broker.kafka().await;
        kafka.send(11, &request).await;
        fetches.spawn(async move { kafka.frame().await });
    }

    for _ in 0..32 {
        assert!(fetches.join_next().await.unwrap().unwrap().is_some());
    }

    let describe = DescribeGroupsRequest::default().with_groups(vec![text("g").into(); 15_000]);
    assert_eq!(broker.kafka().await.ask(5, &describe).await.groups.len(), 1);
}
