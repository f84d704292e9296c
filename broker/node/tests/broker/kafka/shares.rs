//! Share groups through Kafka's protocol, on one broker. The `kafka-protocol` crate encodes the requests and decodes the
//! responses, which checks the hand-written codecs. Version 2 is tested with real clients.

use crate::common::batch;
use crate::kafka::client::{Connection, SingleBroker, name, text};
use crate::kafka::secure::{READS_GROUPS, SecuredBroker};
use expect_test::expect;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::*;
use raftline_kafka::uuid::Uuid;
use raftline_proto::access::Permission::{Allow, Deny};
use raftline_proto::batch::{BatchView, Builder, Codec, Header, next};
use raftline_proto::time::Timestamp;
use raftline_wait::eventually_async;
use std::time::{Duration, UNIX_EPOCH};

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;

/// A member of the group `workers` that reads partition 0 of one topic.
struct Consumer {
    connection: Connection,
    member: &'static str,
    topic: Uuid,
    epoch: i32,
}

impl Consumer {
    async fn join(broker: &SingleBroker, member: &'static str, topic: &str) -> Self {
        Self::join_over(broker.connect().await, member, topic).await
    }

    async fn join_over(mut connection: Connection, member: &'static str, topic: &str) -> Self {
        let joined = connection.ask(1, &heartbeat(member, 0, topic)).await;
        assert_eq!(
            (joined.error_code, joined.heartbeat_interval_ms),
            (0, 5000),
            "{joined:?}"
        );

        let assigned = joined.assignment.unwrap().topic_partitions.remove(0);
        assert_eq!(assigned.partitions, [0]);
        Self {
            connection,
            member,
            topic: assigned.topic_id,
            epoch: 0,
        }
    }

    fn next_epoch(&mut self) -> i32 {
        self.epoch += 1;
        self.epoch - 1
    }

    /// Waits for records, and returns each acquired range with its delivery count.
    async fn fetch(&mut self) -> Vec<(i64, i64, i16)> {
        let request = fetch(self.member, self.topic, self.next_epoch())
            .with_max_wait_ms(30_000)
            .with_max_records(100);
        let mut answer = self.connection.ask(1, &request).await;
        assert_eq!(
            (answer.error_code, answer.acquisition_lock_timeout_ms),
            (0, 30_000)
        );

        let found = answer.responses.remove(0).partitions.remove(0);
        assert_eq!(found.error_code, 0, "{found:?}");
        assert!(found.records.is_some_and(|records| !records.is_empty()));

        found
            .acquired_records
            .iter()
            .map(|range| (range.first_offset, range.last_offset, range.delivery_count))
            .collect()
    }

    /// Returns the error code of the request or of its partition.
    async fn acknowledge(&mut self, first: i64, last: i64, types: &[i8]) -> i16 {
        use share_acknowledge_request::{
            AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
        };

        let batch = AcknowledgementBatch::default()
            .with_first_offset(first)
            .with_last_offset(last)
            .with_acknowledge_types(types.to_vec());
        let partition = AcknowledgePartition::default().with_acknowledgement_batches(vec![batch]);
        let request = ShareAcknowledgeRequest::default()
            .with_group_id(Some(group()))
            .with_member_id(Some(text(self.member)))
            .with_share_session_epoch(self.next_epoch())
            .with_topics(vec![
                AcknowledgeTopic::default()
                    .with_topic_id(self.topic)
                    .with_partitions(vec![partition]),
            ]);
        let answer = self.connection.ask(1, &request).await;

        answer
            .responses
            .first()
            .map_or(answer.error_code, |topic| topic.partitions[0].error_code)
    }

    async fn leave(mut self) {
        assert_eq!(
            self.connection
                .ask(1, &heartbeat(self.member, -1, "t"))
                .await
                .member_epoch,
            -1
        );
    }
}

fn group() -> GroupId {
    GroupId(text("workers"))
}

pub fn heartbeat(member: &str, epoch: i32, topic: &str) -> ShareGroupHeartbeatRequest {
    let request = ShareGroupHeartbeatRequest::default()
        .with_group_id(group())
        .with_member_id(text(member));
    request
        .with_member_epoch(epoch)
        .with_subscribed_topic_names(Some(vec![name(topic)]))
}

pub fn fetch(member: &str, topic: Uuid, epoch: i32) -> ShareFetchRequest {
    let topic = share_fetch_request::FetchTopic::default()
        .with_topic_id(topic)
        .with_partitions(vec![<_>::default()]);
    let request = ShareFetchRequest::default()
        .with_group_id(Some(group()))
        .with_member_id(Some(text(member)));
    request
        .with_share_session_epoch(epoch)
        .with_max_bytes(1 << 20)
        .with_topics(vec![topic])
}

pub fn reset(offset: i64) -> AlterShareGroupOffsetsRequest {
    use alter_share_group_offsets_request::{
        AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
    };

    let partitions =
        vec![AlterShareGroupOffsetsRequestPartition::default().with_start_offset(offset)];
    let topic = AlterShareGroupOffsetsRequestTopic::default()
        .with_topic_name(name("t"))
        .with_partitions(partitions);
    AlterShareGroupOffsetsRequest::default()
        .with_group_id(group())
        .with_topics(vec![topic])
}

pub fn forget() -> DeleteShareGroupOffsetsRequest {
    let topic = delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic::default()
        .with_topic_name(name("t"));
    DeleteShareGroupOffsetsRequest::default()
        .with_group_id(group())
        .with_topics(vec![topic])
}

pub fn offsets(group: GroupId) -> DescribeShareGroupOffsetsRequest {
    use describe_share_group_offsets_request::{
        DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
    };
    let topic = DescribeShareGroupOffsetsRequestTopic::default()
        .with_topic_name(name("t"))
        .with_partitions(vec![0]);
    let group = DescribeShareGroupOffsetsRequestGroup::default()
        .with_group_id(group)
        .with_topics(Some(vec![topic]));
    DescribeShareGroupOffsetsRequest::default().with_groups(vec![group])
}

async fn start_offset(connection: &mut Connection) -> i64 {
    connection.ask(0, &offsets(group())).await.groups[0].topics[0].partitions[0].start_offset
}

/// Sets configs of the group, and returns the error message.
async fn configure(connection: &mut Connection, configs: &[(&str, &str)]) -> Option<String> {
    let configs = configs.iter().map(|(name, value)| {
        AlterableConfig::default()
            .with_name(text(name))
            .with_value(Some(text(value)))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(32)
        .with_resource_name(text("workers"))
        .with_configs(configs.collect());
    let mut answer = connection
        .ask(
            1,
            &IncrementalAlterConfigsRequest::default().with_resources(vec![resource]),
        )
        .await;

    answer
        .responses
        .remove(0)
        .error_message
        .map(|message| message.to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_are_delivered_until_they_are_accepted() {
    let broker = SingleBroker::with_topic("t", 1).await;
    let mut admin = broker.connect().await;
    admin
        .produce(9, "t", 0, batch(0, &["before the group"]))
        .await;

    let mut first = Consumer::join(&broker, "first", "t").await;
    admin
        .produce(9, "t", 0, batch(0, &["a", "b", "c", "d"]))
        .await;
    assert_eq!(
        first.fetch().await,
        [(1, 4, 1)],
        "the start offset was fixed before the first fetch"
    );
    assert_eq!(first.acknowledge(1, 3, &[ACCEPT, RELEASE, ACCEPT]).await, 0);
    assert_eq!(first.acknowledge(3, 3, &[ACCEPT]).await, 121);
    assert_eq!(first.acknowledge(4, 4, &[9]).await, 42);

    let mut second = Consumer::join(&broker, "second", "t").await;
    assert_eq!(second.fetch().await, [(2, 2, 2)]);
    assert_eq!(second.acknowledge(4, 4, &[ACCEPT]).await, 121);

    drop(first);
    assert_eq!(
        second.fetch().await,
        [(4, 4, 2)],
        "a broken connection releases its records"
    );
    assert_eq!(second.acknowledge(2, 2, &[ACCEPT]).await, 0);

    second.epoch += 1;
    assert_eq!(second.acknowledge(4, 4, &[ACCEPT]).await, 123);

    let broker = broker.restart("t").await;
    second.connection = broker.connect().await;
    assert_eq!(second.acknowledge(4, 4, &[ACCEPT]).await, 122);

    second.epoch = 0;
    assert_eq!(second.fetch().await, [(4, 4, 3)]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_told_to_join_again_if_the_cluster_has_no_share_group() {
    let broker = SingleBroker::with_topic("t", 1).await;
    let mut connection = broker.connect().await;

    let response = connection.ask(1, &heartbeat("first", 3, "t")).await;
    assert_eq!(response.error_code, 25);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operators_describe_reset_and_delete_a_group() {
    let broker = SingleBroker::with_topic("t", 1).await;
    let mut admin = broker.connect().await;
    admin.produce(9, "t", 0, batch(0, &["a", "b", "c"])).await;
    assert_eq!(start_offset(&mut admin).await, -1);

    let consumer = Consumer::join(&broker, "first", "t").await;
    assert_eq!(start_offset(&mut admin).await, 3);

    let described = admin
        .ask(
            1,
            &ShareGroupDescribeRequest::default().with_group_ids(vec![group()]),
        )
        .await
        .groups
        .remove(0);
    assert_eq!(
        (&*described.group_state, &*described.members[0].member_id),
        ("Stable", "first")
    );

    let listed = admin.ask(5, &ListGroupsRequest::default()).await.groups;
    assert_eq!(
        listed
            .iter()
            .map(|it| (&**it.group_id, &*it.group_type))
            .collect::<Vec<_>>(),
        [("workers", "share")]
    );

    let classic = JoinGroupRequest::default().with_group_id(group());
    assert_eq!(
        admin.ask(9, &classic).await.error_code,
        23,
        "one id names one kind of group"
    );
    assert_eq!(admin.ask(0, &reset(1)).await.error_code, 68);

    consumer.leave().await;
    assert_eq!(
        admin.ask(0, &reset(1)).await.responses[0].partitions[0].error_code,
        0
    );

    let mut consumer = Consumer::join(&broker, "second", "t").await;
    assert_eq!(consumer.fetch().await, [(1, 2, 1)]);
    consumer.leave().await;
    assert_eq!(admin.ask(0, &forget()).await.responses[0].error_code, 0);
    assert_eq!(start_offset(&mut admin).await, -1);

    let topic = offset_commit_request::OffsetCommitRequestTopic::default()
        .with_name(name("t"))
        .with_partitions(vec![<_>::default()]);
    let commit = OffsetCommitRequest::default()
        .with_group_id(group())
        .with_topics(vec![topic]);
    assert_eq!(
        admin.ask(9, &commit).await.topics[0].partitions[0].error_code,
        69,
        "a commit creates no consumer group with this id"
    );

    let deletion = DeleteGroupsRequest::default().with_groups_names(vec![group()]);
    assert_eq!(admin.ask(2, &deletion).await.results[0].error_code, 0);
    assert_eq!(admin.ask(5, &ListGroupsRequest::default()).await.groups, []);

    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delayed_record_is_rejected_and_its_dead_letter_waits_for_the_topic() {
    let broker = SingleBroker::with_topic("t", 1).await;
    let mut admin = broker.connect().await;
    let refused = configure(&mut admin, &[("errors.deadletterqueue.topic.name", "t")])
        .await
        .unwrap();
    expect!["Invalid value t for configuration errors.deadletterqueue.topic.name: the name of a dead-letter topic must start with `dlq.`"].assert_eq(&refused);

    let configs = [
        ("errors.deadletterqueue.topic.name", "dlq.t"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
        ("raftline.due.header", "due"),
        ("share.auto.offset.reset", "earliest"),
    ];
    assert_eq!(configure(&mut admin, &configs).await, None);

    let mut consumer = Consumer::join(&broker, "first", "t").await;
    let now = || UNIX_EPOCH.elapsed().unwrap().as_millis();
    let due = now() + 300;
    let mut delayed = Builder::new(Codec::Lz4);
    delayed
        .push(
            Timestamp(0),
            Some(b"key"),
            Some(b"job"),
            &[Header {
                name: b"due",
                value: Some(due.to_string().as_bytes()),
            }],
        )
        .unwrap();

    admin.produce(9, "t", 0, delayed.build()).await;
    assert_eq!(consumer.fetch().await, [(0, 0, 1)]);
    assert!(now() >= due);
    assert_eq!(consumer.acknowledge(0, 0, &[REJECT]).await, 0);
    assert_eq!(start_offset(&mut admin).await, 0);

    let enabled = CreatableTopicConfig::default()
        .with_name(text("errors.deadletterqueue.group.enable"))
        .with_value(Some(text("true")));
    let topic = CreatableTopic::default()
        .with_name(name("dlq.t"))
        .with_num_partitions(1)
        .with_replication_factor(1)
        .with_configs(vec![enabled]);
    assert_eq!(
        admin
            .ask(
                7,
                &CreateTopicsRequest::default()
                    .with_topics(vec![topic])
                    .with_timeout_ms(30_000)
            )
            .await
            .topics[0]
            .error_code,
        0
    );

    let mut reader = Consumer::join(&broker, "reader", "dlq.t").await;
    assert_eq!(reader.fetch().await, [(0, 0, 1)]);

    let stored = admin.fetch(12, "dlq.t", 0, 0).await.records.unwrap();
    let view = BatchView::open(&next(&stored).unwrap().unwrap()).unwrap();
    let letter = view.records().next().unwrap().unwrap();
    assert_eq!(
        (letter.key, letter.value),
        (Some(&b"key"[..]), Some(&b"job"[..]))
    );

    let lossy = String::from_utf8_lossy;
    let headers: Vec<_> = letter
        .headers
        .map(|header| format!("{}={}", lossy(header.name), lossy(header.value.unwrap())))
        .collect();

    let source_id = format!(
        "raftline.topic.id={:032x}",
        admin.topic_id("t").await.as_u128()
    );
    let letter_topic_id = format!(
        "raftline.dlq.id={:032x}",
        admin.topic_id("dlq.t").await.as_u128()
    );
    let own = [
        "topic=t",
        "partition=0",
        "offset=0",
        "group=workers",
        "delivery.count=1",
        "message=A consumer rejected the record.",
        source_id.as_str(),
        letter_topic_id.as_str(),
        "raftline.timestamp=0",
    ];
    assert_eq!(
        headers,
        [
            vec![format!("due={due}")],
            own.map(|header| format!("__dlq.errors.{header}")).into()
        ]
        .concat()
    );

    // A record of the dead-letter topic is finished by the write that rejects it, so it gets no dead letter.
    assert_eq!(reader.acknowledge(0, 0, &[REJECT]).await, 0);

    let mut all = offsets(group());
    all.groups[0].topics = None;
    let described = admin.ask(0, &all).await.groups.remove(0).topics.remove(0);
    assert_eq!(
        (described.topic_name, described.partitions[0].start_offset),
        (name("dlq.t"), 1)
    );
    assert_eq!(admin.fetch(12, "dlq.t", 0, 0).await.high_watermark, 1);

    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_group_follows_its_own_configs() {
    let broker = SingleBroker::with_topic("t", 1).await;
    let mut admin = broker.connect().await;
    let configs = [
        ("consumer.heartbeat.interval.ms", "123"),
        ("consumer.session.timeout.ms", "1000"),
        ("streams.num.standby.replicas", "1"),
    ];
    assert_eq!(configure(&mut admin, &configs).await, None);
    assert!(
        configure(&mut admin, &[("consumer.heartbeat.interval.ms", "1000")])
            .await
            .is_some()
    );

    let find = FindCoordinatorRequest::default().with_key(text("workers"));
    let join = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group())
        .with_member_id(text("m"))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![name("t")]))
        .with_topic_partitions(Some(Vec::new()));
    let joined = eventually_async("the member joins", async || {
        admin.ask(3, &find).await;
        let answer = admin.ask(1, &join).await;
        if answer.error_code == 0 {
            Ok(answer)
        } else {
            Err(answer.error_code)
        }
    })
    .await;
    assert_eq!(joined.heartbeat_interval_ms, 123);

    let describe = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group()]);
    let expiry = eventually_async("the session expires", async || {
        admin.ask(0, &describe).await.groups[0].members.is_empty()
    });
    let expired = tokio::time::timeout(Duration::from_secs(40), expiry).await;
    assert!(
        expired.is_ok(),
        "the broker's timeout of 45 s does not apply"
    );

    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letters_follow_the_acls_of_their_authors_groups() {
    let secured = SecuredBroker::start(READS_GROUPS).await;
    let topic = raftline_proto::api::CreateTopicRequest {
        name: "dlq.t".into(),
        partitions: 1,
        configs: [("errors.deadletterqueue.group.enable".into(), "true".into())].into(),
        ..<_>::default()
    };
    let created = secured
        .grpc()
        .create_topic(secured.request_as("root", topic))
        .await;
    assert_eq!(created.unwrap().into_inner().error, None);
    secured
        .grant(Allow, "Group:eng", "all group:workers, all topic:*")
        .await;

    let configs = [
        ("errors.deadletterqueue.topic.name", "dlq.t"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
        ("share.auto.offset.reset", "earliest"),
    ];
    let configure_as = async |groups: &[&str]| {
        let mut author = secured.connect_with(&secured.member("ann", groups)).await;
        configure(&mut author, &configs).await
    };

    // An author is stored with all its groups or not at all.
    let long_name = "g".repeat(1024);
    assert!(configure_as(&["eng", long_name.as_str()]).await.is_some());
    assert_eq!(configure_as(&["eng", "guests"]).await, None);

    let mut root = secured.connect("root").await;
    let mut consumer = Consumer::join_over(secured.connect("root").await, "first", "t").await;
    let mut is_copied = async |offset: i64| {
        eventually_async("the record", async || {
            root.produce(9, "t", 0, batch(0, &["secret"]))
                .await
                .error_code
                == 0
        })
        .await;
        assert_eq!(consumer.fetch().await, [(offset, offset, 1)]);
        assert_eq!(consumer.acknowledge(offset, offset, &[REJECT]).await, 0);

        let letter = eventually_async("the dead letter", async || {
            let fetched = root.fetch(11, "dlq.t", 0, offset).await;
            fetched.records.filter(|records| !records.is_empty())
        })
        .await;
        letter.windows(6).any(|part| part == b"secret")
    };

    assert!(is_copied(0).await);
    secured.grant(Deny, "Group:guests", "read topic:t").await;
    assert!(!is_copied(1).await);

    secured.stop().await;
}
