//! Transactions: both protocol versions, delayed requests, `read_committed` fetches, restarts, compaction, and the
//! operator's requests.

use crate::common::create;
use crate::kafka::client::{
    Connection, SingleBroker, fetch, name, only_fetched, only_produced, produce, text,
};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Request;
use raftline_proto::batch::{self, BatchView, Builder, Codec};
use raftline_proto::entry::ProducerBatch;
use raftline_proto::time::Timestamp;
use raftline_wait::eventually_async;
use std::collections::BTreeSet;

/// A producer's id and epoch.
type Identity = (i64, i16);

/// The versions of Produce and EndTxn in transaction versions 1 and 2.
const V1: (i16, i16) = (11, 4);
const V2: (i16, i16) = (12, 5);

/// Repeats a request while a coordinator is loading, or `is_done` is false.
async fn ask_until<R: Request>(
    connection: &mut Connection,
    (version, request): (i16, &R),
    is_done: impl Fn(&R::Response) -> bool,
) -> R::Response {
    eventually_async("the expected response", async || {
        let answer = connection.ask(version, request).await;
        is_done(&answer).then_some(answer)
    })
    .await
}

fn is_final(code: i16) -> bool {
    ![14, 15, 16, 51].contains(&code)
}

pub async fn init(connection: &mut Connection, id: &str) -> Identity {
    init_with_timeout(connection, id, 600_000).await
}

async fn init_with_timeout(connection: &mut Connection, id: &str, timeout_ms: i32) -> Identity {
    let request = InitProducerIdRequest::default().with_transactional_id(Some(text(id).into()));
    let answer = ask_until(
        connection,
        (5, &request.with_transaction_timeout_ms(timeout_ms)),
        |it| is_final(it.error_code),
    )
    .await;
    assert_eq!(answer.error_code, 0);
    (answer.producer_id.0, answer.producer_epoch)
}

pub fn add_request(
    id: &str,
    (producer, epoch): Identity,
    topics: &[&str],
) -> AddPartitionsToTxnRequest {
    let topic = |topic: &&str| {
        add_partitions_to_txn_request::AddPartitionsToTxnTopic::default()
            .with_name(name(topic))
            .with_partitions(vec![0])
    };
    AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(text(id).into())
        .with_v3_and_below_producer_id(producer.into())
        .with_v3_and_below_producer_epoch(epoch)
        .with_v3_and_below_topics(topics.iter().map(topic).collect())
}

/// Builds the request that commits an offset of group `g` for partition 0 of topic `t`.
pub fn offsets_request(
    id: &str,
    (producer, epoch): Identity,
    offset: i64,
) -> TxnOffsetCommitRequest {
    use txn_offset_commit_request::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic};

    let partitions = vec![TxnOffsetCommitRequestPartition::default().with_committed_offset(offset)];
    TxnOffsetCommitRequest::default()
        .with_transactional_id(text(id).into())
        .with_group_id(text("g").into())
        .with_producer_id(producer.into())
        .with_producer_epoch(epoch)
        .with_topics(vec![
            TxnOffsetCommitRequestTopic::default()
                .with_name(name("t"))
                .with_partitions(partitions),
        ])
}

pub fn marker_request((producer, epoch): Identity, commits: bool) -> WriteTxnMarkersRequest {
    use write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};

    let topics = vec![
        WritableTxnMarkerTopic::default()
            .with_name(name("t"))
            .with_partition_indexes(vec![0]),
    ];
    let marker = WritableTxnMarker::default()
        .with_producer_id(producer.into())
        .with_producer_epoch(epoch);
    WriteTxnMarkersRequest::default().with_markers(vec![
        marker.with_transaction_result(commits).with_topics(topics),
    ])
}

pub fn producers_request() -> DescribeProducersRequest {
    let topic = describe_producers_request::TopicRequest::default().with_name(name("t"));
    DescribeProducersRequest::default().with_topics(vec![topic.with_partition_indexes(vec![0])])
}

/// A transactional producer that writes to partition 0 of topic `t`.
struct Writer {
    connection: Connection,
    id: &'static str,
    identity: Identity,
    sequence: u32,
    versions: (i16, i16),
}

impl Writer {
    async fn new(broker: &SingleBroker, id: &'static str, versions: (i16, i16)) -> Self {
        let mut connection = broker.connect().await;
        let identity = init(&mut connection, id).await;
        Self {
            connection,
            id,
            identity,
            sequence: 0,
            versions,
        }
    }

    /// Builds the request for the next record. Its key is the first letter of `value`.
    fn request(&self, value: &str) -> ProduceRequest {
        let id = raftline_proto::ids::ProducerId(self.identity.0.cast_unsigned());
        let mut builder = Builder::new(Codec::None);
        builder.set_producer(ProducerBatch {
            id,
            epoch: self.identity.1.cast_unsigned(),
            base_sequence: self.sequence,
        });
        builder.set_transactional();

        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
        builder
            .push(
                Timestamp(now.try_into().unwrap()),
                Some(&value.as_bytes()[..1]),
                Some(value.as_bytes()),
                &[],
            )
            .unwrap();

        produce(-1, "t", 0, builder.build()).with_transactional_id(Some(text(self.id).into()))
    }

    async fn add(&mut self, topics: &[&str]) -> Vec<i16> {
        let codes = |answer: &AddPartitionsToTxnResponse| -> Vec<i16> {
            answer
                .results_by_topic_v3_and_below
                .iter()
                .map(|it| it.results_by_partition[0].partition_error_code)
                .collect()
        };

        let request = add_request(self.id, self.identity, topics);
        codes(
            &ask_until(&mut self.connection, (3, &request), |it| {
                is_final(codes(it)[0])
            })
            .await,
        )
    }

    async fn send(&mut self, request: &ProduceRequest) -> i16 {
        let is_done = |it: &ProduceResponse| only_produced(it.clone()).error_code != 19;
        let produced = only_produced(
            ask_until(&mut self.connection, (self.versions.0, request), is_done).await,
        );
        assert!(
            produced.error_code == 0 || produced.base_offset == -1,
            "an error carries no offset"
        );
        produced.error_code
    }

    async fn write(&mut self, value: &str) {
        if self.versions == V1 {
            assert_eq!(self.add(&["t"]).await, [0]);
        }
        assert_eq!(self.send(&self.request(value)).await, 0);
        self.sequence += 1;
    }

    async fn commit_offset(&mut self, identity: Identity, offset: i64) -> i16 {
        let finding = FindCoordinatorRequest::default().with_key(text("g"));
        ask_until(&mut self.connection, (3, &finding), |it| it.error_code == 0).await;
        let code = |answer: &TxnOffsetCommitResponse| answer.topics[0].partitions[0].error_code;
        let request = offsets_request(self.id, identity, offset);
        code(
            &ask_until(&mut self.connection, (self.versions.1, &request), |it| {
                is_final(code(it))
            })
            .await,
        )
    }

    async fn end_as(&mut self, (producer, epoch): Identity, commits: bool) -> EndTxnResponse {
        let request = EndTxnRequest::default()
            .with_transactional_id(text(self.id).into())
            .with_committed(commits);
        let request = request
            .with_producer_id(producer.into())
            .with_producer_epoch(epoch);
        ask_until(&mut self.connection, (self.versions.1, &request), |it| {
            is_final(it.error_code)
        })
        .await
    }

    /// Ends the transaction, and waits for its markers.
    async fn end(&mut self, commits: bool) {
        let answer = self.end_as(self.identity, commits).await;
        assert_eq!(answer.error_code, 0);
        if self.versions == V2 {
            self.identity = (answer.producer_id.0, answer.producer_epoch);
            self.sequence = 0;
        }
        self.completed().await;
    }

    async fn completed(&mut self) {
        let request = DescribeTransactionsRequest::default()
            .with_transactional_ids(vec![text(self.id).into()]);
        ask_until(&mut self.connection, (0, &request), |it| {
            it.transaction_states[0]
                .transaction_state
                .starts_with("Complete")
        })
        .await;
    }

    async fn stable_offset(&mut self) -> (i16, i64) {
        let topic = offset_fetch_request::OffsetFetchRequestTopic::default().with_name(name("t"));
        let request = OffsetFetchRequest::default()
            .with_group_id(text("g").into())
            .with_require_stable(true);
        let request = request.with_topics(Some(vec![topic.with_partition_indexes(vec![0])]));
        let answer = ask_until(&mut self.connection, (7, &request), |it| {
            is_final(it.error_code)
        })
        .await;

        (
            answer.topics[0].partitions[0].error_code,
            answer.topics[0].partitions[0].committed_offset,
        )
    }
}

/// Reads topic `t` up to its last stable offset, and filters it as Kafka's consumer does with `read_committed`.
async fn read(broker: &SingleBroker, mut from: i64, bytes_max: i32) -> Vec<String> {
    let mut connection = broker.connect().await;
    let mut values = Vec::new();
    loop {
        let request = fetch("t", &[(0, from, bytes_max)])
            .with_isolation_level(1)
            .with_max_wait_ms(0);
        let found = only_fetched(
            ask_until(&mut connection, (11, &request), |it| {
                only_fetched(it.clone()).error_code == 0
            })
            .await,
        );
        if from >= found.last_stable_offset {
            assert!(found.records.is_none_or(|records| records.is_empty()));
            return values;
        }

        let mut rest = found.records.unwrap();
        let mut listed = found.aborted_transactions.unwrap();
        let mut aborted = BTreeSet::new();
        assert!(!rest.is_empty(), "a reader must advance from offset {from}");

        while let Some(bytes) = batch::next(&rest).transpose().unwrap() {
            let view = BatchView::open(&rest.split_to(bytes.len())).unwrap();
            let header = view.header();
            let producer = view.header().producer.unwrap().id.0.cast_signed();
            from = header.next_offset().0.cast_signed();
            aborted.extend(
                listed
                    .extract_if(.., |it| it.first_offset < from)
                    .map(|it| it.producer_id.0),
            );

            if header.attributes.is_control() {
                aborted.remove(&producer);
            } else if !aborted.contains(&producer) {
                values.extend(
                    view.records()
                        .map(|it| String::from_utf8(it.unwrap().value.unwrap().into()).unwrap()),
                );
            }
        }
    }
}

async fn latest(connection: &mut Connection, isolation: i8, timestamp: i64) -> i64 {
    let partitions =
        vec![list_offsets_request::ListOffsetsPartition::default().with_timestamp(timestamp)];
    let topic = list_offsets_request::ListOffsetsTopic::default()
        .with_name(name("t"))
        .with_partitions(partitions);
    let request = ListOffsetsRequest::default()
        .with_isolation_level(isolation)
        .with_topics(vec![topic]);
    connection.ask(7, &request).await.topics[0].partitions[0].offset
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_see_exactly_the_committed_records_from_any_offset_and_after_a_restart() {
    let mut lone = SingleBroker::with_topic("t", 1).await;
    let mut old = Writer::new(&lone, "old", V1).await;
    let mut new = Writer::new(&lone, "new", V2).await;
    old.write("aborted").await;
    assert_eq!(
        [
            latest(&mut old.connection, 1, 0).await,
            latest(&mut old.connection, 0, 0).await
        ],
        [-1, 0]
    );

    new.write("first").await;
    old.write("aborted").await;
    new.end(true).await;
    assert_eq!(
        [
            latest(&mut old.connection, 1, -1).await,
            latest(&mut old.connection, 0, -1).await
        ],
        [0, 4]
    );

    old.end(false).await;
    new.write("aborted").await;
    new.end(false).await;
    old.write("second").await;
    old.end(true).await;
    new.write("open").await;

    for _ in 0..2 {
        for bytes_max in [1, 200, i32::MAX] {
            for from in 0..9 {
                let expected = [(1, "first"), (7, "second")]
                    .into_iter()
                    .filter(|(offset, _)| *offset >= from);
                assert_eq!(
                    read(&lone, from, bytes_max).await,
                    expected.map(|it| it.1).collect::<Vec<_>>()
                );
            }
        }

        lone = lone.restart("t").await;
    }

    // Another process commits with the saved identity, twice.
    new.connection = lone.connect().await;
    let saved = new.identity;
    new.end(true).await;
    assert_eq!(new.end_as(saved, true).await.error_code, 0);
    assert_eq!(read(&lone, 8, i32::MAX).await, ["open"]);

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delayed_requests_of_version_two_are_rejected() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut writer = Writer::new(&lone, "x", V2).await;
    let delayed = writer.request("delayed");
    let earlier = writer.identity;
    writer.end(false).await;
    writer.sequence = 1;
    assert_eq!(
        writer.send(&writer.request("gap")).await,
        45,
        "an unknown producer starts at sequence 0"
    );

    writer.sequence = 0;
    writer.write("next").await;
    assert_eq!(writer.commit_offset(writer.identity, 1).await, 0);
    assert_eq!(
        (
            writer.send(&delayed).await,
            writer.commit_offset(earlier, 9).await
        ),
        (47, 47)
    );
    assert_eq!(writer.end_as(earlier, false).await.error_code, 90);
    assert_eq!(writer.stable_offset().await, (88, -1));

    writer.end(true).await;
    assert_eq!(
        (read(&lone, 0, i32::MAX).await, writer.stable_offset().await),
        (vec!["next".into()], (0, 1))
    );

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delayed_requests_of_version_one_leave_nothing_hanging() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut writer = Writer::new(&lone, "x", V1).await;
    assert_eq!(
        writer.add(&["t", "missing", "__transaction_state"]).await,
        [55, 3, 29]
    );
    assert_eq!(writer.send(&writer.request("not added")).await, 120);
    assert_eq!(
        writer
            .send(&writer.request("no id").with_transactional_id(None))
            .await,
        87
    );

    writer.write("first").await;
    writer.end(true).await;
    assert_eq!(
        (
            writer.send(&writer.request("delayed")).await,
            writer.commit_offset(writer.identity, 9).await
        ),
        (120, 120)
    );
    assert_eq!(writer.stable_offset().await, (0, -1));

    // A delayed AddPartitionsToTxn opens a transaction that no one ends, so its timeout does.
    writer.identity = init_with_timeout(&mut writer.connection, "x", 1).await;
    writer.sequence = 0;
    assert_eq!(writer.add(&["t"]).await, [0]);

    writer.completed().await;
    assert_eq!(
        (
            writer.send(&writer.request("late")).await,
            writer.end_as(writer.identity, true).await.error_code
        ),
        (47, 90)
    );
    assert_eq!(
        latest(&mut writer.connection, 1, -1).await,
        latest(&mut writer.connection, 0, -1).await
    );

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_that_is_created_again_gets_no_marker_of_its_predecessor() {
    let mut lone = SingleBroker::with_topic("t", 1).await;
    let mut writer = Writer::new(&lone, "x", V2).await;
    writer.write("deleted").await;

    let deletion = DeleteTopicsRequest::default()
        .with_topic_names(vec![name("t")])
        .with_timeout_ms(60_000);
    assert_eq!(
        writer.connection.ask(4, &deletion).await.responses[0].error_code,
        0
    );

    create(&mut lone.broker.client, "t", 1, &[]).await;
    writer.end(true).await;
    assert_eq!(latest(&mut writer.connection, 0, -1).await, 0);

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_removes_aborted_records_and_then_markers_but_stays_below_an_open_transaction() {
    let mut lone = SingleBroker::with_flags(&["--cleanup-interval-ms", "100"]).await;
    let configs = [
        ("cleanup.policy", "compact"),
        ("max.compaction.lag.ms", "1"),
        ("delete.retention.ms", "0"),
    ];
    create(&mut lone.broker.client, "t", 1, &configs).await;

    let mut writer = Writer::new(&lone, "x", V2).await;
    for (value, commits) in [("a1", true), ("b1", true), ("a2", false), ("b2", true)] {
        writer.write(value).await;
        writer.end(commits).await;
    }
    writer.write("b3").await;

    let offsets = |answer: &FetchResponse| -> Vec<u64> {
        crate::kafka::client::batches(&only_fetched(answer.clone()))
            .into_iter()
            .map(|(offset, _)| offset)
            .collect()
    };

    let everything = fetch("t", &[(0, 0, i32::MAX)]).with_max_wait_ms(0);
    ask_until(&mut writer.connection, (11, &everything), |it| {
        offsets(it) == [0, 1, 6, 7, 8]
    })
    .await;
    lone = lone.restart("t").await;
    writer.connection = lone.connect().await;
    writer.end(false).await;
    assert_eq!(read(&lone, 0, i32::MAX).await, ["a1", "b2"]);

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_can_find_and_abort_a_transaction_but_not_commit_it() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut writer = Writer::new(&lone, "orders-1", V2).await;
    let mut admin = lone.connect().await;
    init(&mut admin, "idle").await;
    writer.write("open").await;

    let all = ListTransactionsRequest::default();
    for (request, expected) in [
        (all.clone(), &["idle", "orders-1"][..]),
        (
            all.clone()
                .with_state_filters(vec![text("Ongoing"), text("Nonsense")]),
            &["orders-1"],
        ),
        (
            all.clone()
                .with_transactional_id_pattern(Some(text("orders|id.*"))),
            &["idle"],
        ),
        (
            all.clone()
                .with_producer_id_filters(vec![writer.identity.0.into()]),
            &["orders-1"],
        ),
        (all.clone().with_duration_filter(3_600_000), &[]),
    ] {
        let answer = ask_until(&mut admin, (2, &request), |it| is_final(it.error_code)).await;
        assert_eq!(
            answer
                .transaction_states
                .iter()
                .map(|it| &**it.transactional_id)
                .collect::<Vec<_>>(),
            expected
        );
    }

    assert_eq!(
        admin
            .ask(2, &all.with_transactional_id_pattern(Some(text("a)|(b"))))
            .await
            .error_code,
        128
    );

    let found = admin.ask(0, &producers_request()).await.topics[0].partitions[0].active_producers
        [0]
    .clone();
    assert_eq!(
        (found.producer_id.0, found.current_txn_start_offset),
        (writer.identity.0, 0)
    );

    for (commits, expected) in [(true, 42), (false, 0), (false, 48)] {
        let answer = admin
            .ask(1, &marker_request(writer.identity, commits))
            .await;
        assert_eq!(
            answer.markers[0].topics[0].partitions[0].error_code,
            expected
        );
    }

    assert_eq!(
        (
            latest(&mut admin, 1, -1).await,
            read(&lone, 0, i32::MAX).await
        ),
        (2, vec![])
    );

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_commits_in_every_version() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut writer = Writer::new(&lone, "app", V1).await;
    let versions =
        crate::kafka::every_version::served(&mut writer.connection, ApiKey::EndTxn).await;

    for version in versions.clone() {
        writer.versions = if version == V2.1 { V2 } else { (V1.0, version) };
        let identity = writer.identity;
        let connection = &mut writer.connection;
        if version < V2.1 {
            let request = add_request("app", identity, &["t"]);
            let code = |it: &AddPartitionsToTxnResponse| {
                it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
            };
            assert_eq!(
                code(
                    &ask_until(connection, (version.min(3), &request), |it| is_final(code(
                        it
                    )))
                    .await
                ),
                0
            );

            let request = AddOffsetsToTxnRequest::default()
                .with_transactional_id(text("app").into())
                .with_group_id(text("g").into())
                .with_producer_id(identity.0.into())
                .with_producer_epoch(identity.1);
            assert_eq!(
                ask_until(connection, (version, &request), |it| is_final(
                    it.error_code
                ))
                .await
                .error_code,
                0
            );
        }

        assert_eq!(
            writer.send(&writer.request("record")).await,
            0,
            "version {version}"
        );

        writer.sequence += 1;
        assert_eq!(
            writer.commit_offset(identity, version.into()).await,
            0,
            "version {version}"
        );

        let listed = writer
            .connection
            .ask(version.min(2), &ListTransactionsRequest::default())
            .await;
        assert_eq!(&*listed.transaction_states[0].transaction_state, "Ongoing");

        writer.end(true).await;
        assert_eq!(writer.stable_offset().await, (0, version.into()));
    }

    assert_eq!(
        read(&lone, 0, i32::MAX).await,
        vec!["record"; versions.len()]
    );

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fetch_from_an_abort_marker_lists_its_transaction() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut writer = Writer::new(&lone, "x", V1).await;
    for commits in [false, true] {
        writer.write("value").await;
        writer.end(commits).await;
    }

    for (from, expected) in [(0, vec![0]), (1, vec![0]), (2, vec![]), (3, vec![])] {
        let request = fetch("t", &[(0, from, i32::MAX)]).with_isolation_level(1);
        let listed = only_fetched(writer.connection.ask(11, &request).await).aborted_transactions;
        let first_offsets: Vec<_> = listed.unwrap().iter().map(|it| it.first_offset).collect();
        assert_eq!(first_offsets, expected, "from offset {from}");
    }
    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kept_fetch_wait_follows_an_open_transaction() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut writer = Writer::new(&lone, "x", V1).await;
    let mut consumer = lone.connect().await;
    let request = fetch("t", &[(0, 0, i32::MAX)])
        .with_isolation_level(1)
        .with_max_wait_ms(20);
    consumer.ask(11, &request).await;

    writer.write("value").await;
    let has_grown = |it: &FetchResponse| only_fetched(it.clone()).high_watermark == 1;
    let open = only_fetched(ask_until(&mut consumer, (11, &request), has_grown).await);
    assert_eq!(open.last_stable_offset, 0);
    assert!(open.records.unwrap().is_empty());

    let waiting = consumer.send(11, &request.with_max_wait_ms(60_000)).await;
    writer.end(false).await;

    let ended = only_fetched(consumer.answer::<FetchRequest>(11, waiting).await);
    assert_eq!(ended.last_stable_offset, 2);
    assert_eq!(ended.aborted_transactions.unwrap().len(), 1);
    lone.stop().await;
}
