//! Subscriptions by regular expression (KIP-848), in version 1 of ConsumerGroupHeartbeat.

use crate::common::create;
use crate::kafka::client::{Connection, SingleBroker, name, text};
use crate::kafka::secure::{READS_GROUPS, SecuredBroker};
use expect_test::expect;
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
    DeleteTopicsRequest, FindCoordinatorRequest, GroupId, MetadataRequest,
};
use raftline_kafka::uuid::Uuid;
use raftline_proto::access::Permission;
use raftline_wait::eventually_async;
use std::collections::BTreeMap;

const VERSION: i16 = 1;

/// The only member of its group.
struct Member {
    connection: Connection,
    group: GroupId,
    epoch: i32,
    /// The member's latest assignment.
    owned: BTreeMap<Uuid, Vec<i32>>,
}

impl Member {
    /// Creates a member that has not joined yet.
    async fn of(lone: &SingleBroker, group: &str) -> Self {
        Self::over(lone.connect().await, group).await
    }

    async fn over(mut connection: Connection, group: &str) -> Self {
        let group = GroupId(text(group));
        // This creates the offsets topic.
        let request =
            FindCoordinatorRequest::default().with_coordinator_keys(vec![group.0.clone()]);
        eventually_async("a coordinator", async || {
            connection.ask(4, &request).await.coordinators[0].error_code != 15
        })
        .await;

        Self {
            connection,
            group,
            epoch: 0,
            owned: BTreeMap::new(),
        }
    }

    fn request(&self) -> ConsumerGroupHeartbeatRequest {
        let owned = self.owned.iter().map(|(id, partitions)| {
            TopicPartitions::default()
                .with_topic_id(*id)
                .with_partitions(partitions.clone())
        });
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(self.group.clone())
            .with_member_id(text("AAAAAAAAAAAAAAAAAAAAAQ"))
            .with_member_epoch(self.epoch)
            .with_topic_partitions(Some(owned.collect()))
    }

    /// Builds a heartbeat with all the fields that a joining member sends.
    fn joining(&self, names: &[&str], regex: Option<&str>) -> ConsumerGroupHeartbeatRequest {
        self.request()
            .with_rebalance_timeout_ms(10_000)
            .with_subscribed_topic_names(Some(names.iter().map(|topic| name(topic)).collect()))
            .with_subscribed_topic_regex(regex.map(text))
    }

    /// Sends a heartbeat, and retries while the coordinator is unavailable.
    async fn ask(
        &mut self,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> ConsumerGroupHeartbeatResponse {
        let connection = &mut self.connection;
        eventually_async("the coordinator", async || {
            let answer = connection.ask(VERSION, request).await;
            (!matches!(answer.error_code, 14..=16)).then_some(answer)
        })
        .await
    }

    /// Sends a heartbeat that must succeed, and applies its response.
    async fn heartbeat(&mut self, request: &ConsumerGroupHeartbeatRequest) {
        let answer = self.ask(request).await;
        assert_eq!(answer.error_code, 0, "{:?}", answer.error_message);
        self.epoch = answer.member_epoch;
        if let Some(assignment) = answer.assignment {
            let topics = assignment.topic_partitions.into_iter();
            self.owned = topics
                .map(|topic| (topic.topic_id, topic.partitions))
                .collect();
        }
    }

    /// Sends heartbeats until the member owns exactly the expected number of partitions of each topic.
    async fn owns(&mut self, expected: &[(&str, usize)]) {
        let expected: BTreeMap<String, usize> = expected
            .iter()
            .map(|(topic, count)| ((*topic).to_owned(), *count))
            .collect();
        eventually_async("the member's assignment", async || {
            let request = self.request();
            self.heartbeat(&request).await;
            self.named().await == expected
        })
        .await;
    }

    /// Returns the number of partitions that the member owns, by topic name.
    async fn named(&mut self) -> BTreeMap<String, usize> {
        let request = MetadataRequest::default().with_topics(None);
        let topics = self.connection.ask(12, &request).await.topics;
        let name = |id: &Uuid| {
            let found = topics.iter().find(|topic| topic.topic_id == *id);
            found
                .and_then(|topic| topic.name.as_ref())
                .map_or(id.to_string(), |name| name.to_string())
        };

        self.owned
            .iter()
            .map(|(id, partitions)| (name(id), partitions.len()))
            .collect()
    }

    /// Returns the member's subscribed topics and regex, from ConsumerGroupDescribe.
    async fn described(&mut self) -> (Vec<String>, Option<String>) {
        let request =
            ConsumerGroupDescribeRequest::default().with_group_ids(vec![self.group.clone()]);
        let mut answer = self.connection.ask(1, &request).await;
        let member = answer.groups.remove(0).members.remove(0);
        let names = member
            .subscribed_topic_names
            .iter()
            .map(|name| name.to_string())
            .collect();

        (
            names,
            member.subscribed_topic_regex.map(|regex| regex.to_string()),
        )
    }
}

async fn start_with_topics() -> SingleBroker {
    let mut lone = SingleBroker::with_topic("orders", 2).await;
    for topic in ["orders-v2", "reorders"] {
        create(&mut lone.broker.client, topic, 1, &[]).await;
    }
    lone
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regex_subscription_follows_topic_creation_and_deletion() {
    let mut lone = start_with_topics().await;
    let mut member = Member::of(&lone, "g").await;
    let joining = member.joining(&[], Some("orders.*"));
    member.heartbeat(&joining).await;

    let expected = [("orders".to_owned(), 2), ("orders-v2".to_owned(), 1)];
    assert_eq!(
        member.named().await,
        expected.into(),
        "the whole name is matched, in the first heartbeat"
    );
    assert_eq!(
        member.described().await,
        (vec![], Some("orders.*".to_owned()))
    );

    create(&mut lone.broker.client, "orders-v3", 1, &[]).await;
    member
        .owns(&[("orders", 2), ("orders-v2", 1), ("orders-v3", 1)])
        .await;

    let gone = DeleteTopicState::default().with_name(Some(name("orders-v2")));
    let request = DeleteTopicsRequest::default()
        .with_topics(vec![gone])
        .with_timeout_ms(10_000);
    assert_eq!(
        member.connection.ask(6, &request).await.responses[0].error_code,
        0
    );

    member.owns(&[("orders", 2), ("orders-v3", 1)]).await;
    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_and_regex_are_combined_until_the_regex_is_cleared() {
    let lone = start_with_topics().await;
    let mut member = Member::of(&lone, "g").await;
    let joining = member.joining(&["reorders"], Some("orders-.*"));
    member.heartbeat(&joining).await;
    assert_eq!(
        member.named().await,
        [("reorders".to_owned(), 1)].into(),
        "names come first"
    );

    member.owns(&[("reorders", 1), ("orders-v2", 1)]).await;
    assert_eq!(
        member.described().await,
        (vec!["reorders".to_owned()], Some("orders-.*".to_owned()))
    );

    // Changing the names without sending a regex keeps the regex.
    let renaming = member
        .request()
        .with_subscribed_topic_names(Some(vec![name("orders")]));
    member.heartbeat(&renaming).await;
    member.owns(&[("orders", 2), ("orders-v2", 1)]).await;

    let dropping = member.request().with_subscribed_topic_regex(Some(text("")));
    member.heartbeat(&dropping).await;
    member.owns(&[("orders", 2)]).await;
    assert_eq!(
        member.described().await,
        (vec!["orders".to_owned()], Some(String::new()))
    );

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regex_subscription_survives_a_coordinator_restart() {
    let lone = start_with_topics().await;
    let mut member = Member::of(&lone, "g").await;
    let joining = member.joining(&[], Some("re.*|orders-.*"));
    member.heartbeat(&joining).await;
    member.owns(&[("reorders", 1), ("orders-v2", 1)]).await;

    let mut lone = lone.restart("orders").await;
    member.connection = lone.connect().await;
    create(&mut lone.broker.client, "recycled", 1, &[]).await;
    member
        .owns(&[("reorders", 1), ("orders-v2", 1), ("recycled", 1)])
        .await;
    assert_eq!(
        member.described().await.1.as_deref(),
        Some("re.*|orders-.*")
    );

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regex_matches_internal_topics_as_in_kafka() {
    let lone = start_with_topics().await;
    let mut member = Member::of(&lone, "g").await;
    let joining = member.joining(&[], Some(".*_offsets|reorders"));
    member.heartbeat(&joining).await;
    let owned = member.named().await;
    let names: Vec<&str> = owned.keys().map(String::as_str).collect();
    assert_eq!(names, ["__consumer_offsets", "reorders"]);
    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_regex_is_rejected_with_the_reason() {
    let lone = start_with_topics().await;
    let mut member = Member::of(&lone, "g").await;
    for (regex, reason) in [
        (
            "^.*[0",
            expect!["the regular expression `^.*[0` is not valid: unclosed character class"],
        ),
        (
            "(?=a)b",
            expect![
                "the regular expression `(?=a)b` is not valid: look-around, including look-ahead and look-behind, is not supported"
            ],
        ),
        (
            r"(a)\1",
            expect![[
                r#"the regular expression `(a)\1` is not valid: backreferences are not supported"#
            ]],
        ),
        (
            "(a{1000}){1000}",
            expect![
                "the regular expression `(a{1000}){1000}` is not valid: the expression is too complex: compiling it would exceed 1048576 bytes. Use smaller repetition counts or fewer alternatives"
            ],
        ),
        (
            &"a".repeat(30_000),
            expect![
                "the regular expression `aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa` is not valid: the expression is 30000 bytes long, and the limit is 2048"
            ],
        ),
        (
            &"(".repeat(2_000),
            expect![
                "the regular expression `((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((((` is not valid: unclosed group"
            ],
        ),
    ] {
        let joining = member.joining(&["orders"], Some(regex));
        let answer = member.ask(&joining).await;
        let said = answer
            .error_message
            .map(|message| message.to_string())
            .unwrap_or_default();
        assert_eq!(answer.error_code, 128, "{said}");
        assert!(said.len() < 400, "{said}");
        reason.assert_eq(&said);
    }

    let joining = member.joining(&["orders"], Some("re.*"));
    member.heartbeat(&joining).await;
    member.owns(&[("orders", 2), ("reorders", 1)]).await;

    let spoiling = member
        .request()
        .with_subscribed_topic_regex(Some(text("re.*)")));
    assert_eq!(member.ask(&spoiling).await.error_code, 128);
    assert_eq!(
        member.described().await.1.as_deref(),
        Some("re.*"),
        "it stays as it was"
    );

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regex_subscription_follows_permission_changes() {
    let secured = SecuredBroker::start("").await;
    secured.create("t2").await;
    secured
        .grant(Permission::Allow, "ann", "read group:g, read topic:t")
        .await;

    let mut member = Member::over(secured.connect("ann").await, "g").await;
    member.heartbeat(&member.joining(&[], Some("t.*"))).await;
    member.owns(&[("t", 1)]).await;
    secured
        .grant(Permission::Allow, "ann", "read topic:t2")
        .await;
    member.owns(&[("t", 1), ("t2", 1)]).await;
    secured.grant(Permission::Deny, "ann", "all topic:t").await;
    member.owns(&[("t2", 1)]).await;
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regex_subscription_follows_the_groups_of_the_latest_token() {
    let secured = SecuredBroker::start(READS_GROUPS).await;
    secured.create("t2").await;
    secured
        .grant(
            Permission::Allow,
            "Group:eng",
            "read group:g, read topic:t, read topic:t2",
        )
        .await;
    secured
        .grant(Permission::Deny, "Group:guests", "all topic:t")
        .await;

    let connection = secured.connect_with(&secured.member("ann", &["eng"])).await;
    let mut member = Member::over(connection, "g").await;
    member.heartbeat(&member.joining(&[], Some("t.*"))).await;
    member.owns(&[("t", 1), ("t2", 1)]).await;

    let as_guest = secured.member("ann", &["eng", "guests"]);
    let renewed = member.connection.log_in_with_token(&as_guest).await;
    assert_eq!(renewed.error_code, 0);
    member.owns(&[("t2", 1)]).await;

    secured.stop().await;
}
