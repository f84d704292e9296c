//! Tests the permissions of every HTTP route, in the four ways that `permissions` describes.

use super::permissions::{SCHEMA, start_with_resources, users};
use crate::kafka::client::{name, text};
use kafka_protocol::messages as m;
use raftline_proto::api as pb;
use raftline_wait::eventually_async;

/// One line per route: its API name, a request, and the permissions that it needs. A denied listing omits `t-value`
/// instead of failing.
const HTTP_PERMISSIONS: &str = "\
DescribeHealth GET /health/live
DescribeHealth GET /health/ready
DescribeHealth GET /health/safe-to-stop describe cluster
DescribeMetrics GET /metrics describe cluster
ConsoleFile GET /console
ConsoleFile GET /console/main.js
ConsoleSession GET /console/api/session
ConsoleLogIn PUT /console/api/session
ConsoleLogOut DELETE /console/api/session
ConsoleOverview GET /console/api/overview describe cluster
ConsoleTopics GET /console/api/topics?filter=hidden describe topic:hidden
ConsolePartitions GET /console/api/partitions?name=t describe topic:t
ConsoleRecords GET /console/api/records?name=t read topic:t
ConsoleTopicConfigs GET /console/api/topic-configs?name=t describe-configs topic:t
ConsoleBrokerConfigs GET /console/api/broker-configs describe-configs cluster
ConsoleGroups GET /console/api/groups describe group:g | describe cluster
ConsoleGroup GET /console/api/group?name=g describe group:g
ConsoleGroupLag GET /console/api/group-lag?name=g describe group:g
ConsolePlan PUT /console/api/plan
ConsoleApply PUT /console/api/changes
ConsoleCheckTimestamp GET /console/api/timestamp?name=t describe topic:t
ConsoleUndrain DELETE /console/api/drain alter cluster
ConsoleLaggingGroups GET /console/api/lagging-groups describe cluster
ConsoleSubjects GET /console/api/subjects describe topic:t
ConsoleSubject GET /console/api/subject?name=t-value describe topic:t
ConsoleSchema GET /console/api/schema?number=1 describe topic:t
ConsoleUsers GET /console/api/users describe cluster
ConsoleAcls GET /console/api/acls describe cluster
ConsoleTransfer PUT /console/api/leader alter cluster
ConsoleTopic GET /console/api/topic?name=t describe topic:t
ConsoleMessages GET /console/api/messages?name=t&ranges=0:0:1 read topic:t
ConsoleTemplate GET /console/api/template?number=1 describe topic:t
ConsoleEncode PUT /console/api/encoding?name=t write topic:t
ConsoleParseLines PUT /console/api/lines?name=t write topic:t
ConsoleProduceBatch PUT /console/api/batch?name=t write topic:t
ConsoleProduce PUT /console/api/records?name=t write topic:t
ConsoleOffsets GET /console/api/offsets?name=t describe topic:t
ConsoleReaders GET /console/api/readers?name=t describe topic:t
ConsoleQuotas GET /console/api/quotas describe-configs cluster
ConsoleBrokerReplicas GET /console/api/broker-replicas describe cluster
ConsoleHistory GET /console/api/history describe cluster
ConsoleAlterBroker PUT /console/api/broker alter-configs cluster
ConsolePreviewDrain GET /console/api/drain describe cluster
ConsoleDrain PUT /console/api/drain alter cluster
ConsoleMoves GET /console/api/moves describe cluster
ConsoleCancelMove DELETE /console/api/moves alter cluster
ConsoleBalancer GET /console/api/balancer describe cluster
ConsoleSwitchBalancer PUT /console/api/balancer alter cluster
ConsolePreviewRebalance GET /console/api/rebalance describe cluster
ConsoleStartRebalance PUT /console/api/rebalance alter cluster
ConsoleCancelRebalance DELETE /console/api/rebalance alter cluster
ConsoleTransactions GET /console/api/transactions describe transactional-id:x
ConsoleTransaction GET /console/api/transaction?name=x describe transactional-id:x
ConsoleShareGroups GET /console/api/share-groups?filter=workers describe group:workers | describe cluster
ConsoleShareGroup GET /console/api/share-group?name=missing describe group:missing
ConsoleShareConfigs GET /console/api/share-configs?name=workers describe-configs group:workers
ConsoleLetters GET /console/api/letters?name=t read topic:t
ConsoleRedrive PUT /console/api/redrive?name=t read topic:t, read topic:raftline-redrives, write topic:raftline-redrives, write transactional-id:raftline-redrive-t
ConsoleKey GET /console/api/key?name=t read topic:t
ConsoleChangeKey PUT /console/api/key?name=table read topic:table, write topic:table
ConsoleLinks GET /console/api/links describe cluster
ConsoleLink GET /console/api/link?name=missing describe cluster
ConsolePauseLink PUT /console/api/link-pause?name=missing alter cluster
ConsoleResumeLink DELETE /console/api/link-pause?name=missing alter cluster
ConsoleVerifyLink PUT /console/api/link-comparison?name=missing alter cluster
ConsolePromoteLink PUT /console/api/link-promotion?name=missing alter cluster
ConsoleBackups GET /console/api/backups describe cluster
ConsoleBackup GET /console/api/backup?name=missing describe cluster
ConsoleBackupStatus GET /console/api/backup-status describe cluster
ConsoleCreateBackup PUT /console/api/backup alter cluster
ConsoleRestore GET /console/api/restore?name=missing describe cluster
ConsoleRestoreTopic PUT /console/api/restore?name=missing alter cluster
ConsoleUploads GET /console/api/uploads describe cluster
ConsoleTables GET /console/api/tables describe topic:table
ConsoleKeys GET /console/api/keys?name=table read topic:table
ConsoleLeases GET /console/api/leases?name=t read topic:t
ConsoleLocks GET /console/api/locks?name=t read topic:t
ConsoleRegisterSchema PUT /console/api/subjects/t-value write topic:t
ConsoleDeleteSubject DELETE /console/api/subjects/gone-key delete topic:gone
ConsoleDeleteVersion DELETE /console/api/subjects/gone/1 delete topic:gone
ConsoleCheckSchema PUT /console/api/subjects/t-value/check describe topic:t
ConsoleSetCompatibility PUT /console/api/subjects/t-value/config alter-configs topic:t
DescribeRegistry GET /
DescribeRegistry GET /v1/metadata/id
DescribeRegistry GET /v1/metadata/version
ListSchemaTypes GET /schemas/types
ListContexts GET /contexts
ListSchemas GET /schemas describe topic:t
ListSubjects GET /subjects describe topic:t
ListSchemaSubjects GET /schemas/ids/1/subjects describe topic:t
ListSchemaVersions GET /schemas/ids/1/versions describe topic:t
GetSchema GET /schemas/ids/1 describe topic:t
GetSchema GET /schemas/ids/1/schema describe topic:t
GetSchema GET /schemas/guids/GUID describe topic:t
ListSchemaIds GET /schemas/guids/GUID/ids describe topic:t
LookUpSchema POST /subjects/t-value describe topic:t
ListVersions GET /subjects/%74-value/versions describe topic:t
GetVersion GET /subjects/t-value/metadata describe topic:t
GetVersion GET /contexts/.x/subjects/t-value/versions/1 describe topic:t
GetVersion GET /subjects/:.:t-value/versions/1/schema describe topic:t
ListReferrers GET /subjects/t-value/versions/1/referencedby describe topic:t
CheckCompatibility POST /compatibility/subjects/t-value/versions describe topic:t
CheckCompatibility POST /compatibility/subjects/t-value/versions/1 describe topic:t
RegisterSchema POST /subjects/t-value/versions write topic:t
DeleteSubject DELETE /subjects/gone-key delete topic:gone
DeleteVersion DELETE /subjects/gone/versions/1 delete topic:gone
GetCompatibility GET /config describe-configs cluster
GetCompatibility GET /config/t-value describe-configs topic:t
SetCompatibility PUT /config alter-configs cluster
SetCompatibility PUT /config/t-value alter-configs topic:t
ResetCompatibility DELETE /config/:.x: alter-configs cluster
ResetCompatibility DELETE /config/t-value alter-configs topic:t
GetMode GET /mode describe-configs cluster
GetMode GET /mode/t-value describe-configs topic:t
SetMode PUT /mode/__GLOBAL alter-configs cluster
SetMode PUT /mode/t-value alter-configs topic:t
ResetMode DELETE /mode alter-configs cluster
ResetMode DELETE /mode/t-value alter-configs topic:t";

#[test]
fn permission_table_covers_every_http_route() {
    let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../api/http/src")).unwrap();
    // The crate root defines `serve` and declares no routes.
    let files = files
        .map(|file| file.unwrap().path())
        .filter(|path| !path.ends_with("lib.rs"));
    let sources: String = files
        .filter_map(|path| std::fs::read_to_string(path).ok())
        .collect();
    let named = sources.split(".serve(").skip(1).map(|call| {
        call.split('"')
            .skip(1)
            .step_by(2)
            .find(|text| text.chars().all(char::is_alphabetic))
            .unwrap()
    });

    let mut lines: Vec<_> = HTTP_PERMISSIONS.lines().collect();
    for api in named {
        let at = lines
            .iter()
            .position(|line| line.starts_with(&format!("{api} ")));
        lines.remove(
            at.unwrap_or_else(|| panic!("add the permissions that each route of {api} needs")),
        );
    }

    assert_eq!(
        lines.len(),
        6,
        "only the routes with an optional subject have two lines: {lines:?}"
    );
}

/// One line per kind of change: its JSON, the permissions of its plan, and those that make it.
const CHANGE_PERMISSIONS: &str = r#"{"create_topic": {"name": "t"}}; describe topic:t | create topic:t | create cluster; create topic:t | create cluster
{"delete_topic": {"name": "gone"}}; describe topic:gone | delete topic:gone | delete cluster; delete topic:gone | delete cluster
{"alter_topic": {"name": "t"}}; describe-configs topic:t; alter-configs topic:t
{"add_partitions": {"name": "t"}}; describe topic:t; alter topic:t
{"delete_records": {"selections": [{"topics": ["t"], "start": true}]}}; describe topic:t; delete topic:t
{"reset_offsets": {"group": "gone", "selections": [{"topics": ["t"], "end": true}]}}; describe group:gone, describe topic:t; read group:gone, read topic:t
{"delete_group": {"group": "gone"}}; describe group:gone; delete group:gone
{"delete_group": {"group": "gone", "is_share": true, "topic": "t"}}; describe group:gone, describe topic:t; delete group:gone, read topic:t
{"alter_group": {"name": "gone"}}; describe-configs group:gone; alter-configs group:gone
{"create_acl": {}}; describe cluster; alter cluster
{"delete_acl": {}}; describe cluster; alter cluster
{"set_quota": {}}; describe-configs cluster; alter-configs cluster
{"create_user": {"name": "new"}}; describe cluster; alter cluster
{"set_password": {"name": "gone"}}; describe cluster; alter cluster
{"delete_user": "gone"}; describe cluster; alter cluster
{"abort_transaction": "gone"}; describe transactional-id:gone; write transactional-id:gone"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_of_change_requires_its_permissions() {
    let secured = start_with_resources().await;

    for line in CHANGE_PERMISSIONS.lines() {
        let parts: Vec<&str> = line.split("; ").collect();
        let body = format!(r#"{{"changes": [{}]}}"#, parts[0]);

        for (route, permissions) in [("plan", parts[1]), ("changes", parts[2])] {
            let request = format!("PUT /console/api/{route}");

            for (user, lacking) in users(&secured, permissions).await {
                let said = secured.http(&secured.bearer(&user), &request, &body).await;
                let is_denied = said.starts_with("HTTP/1.1 403");
                assert_eq!(
                    is_denied,
                    lacking.is_some(),
                    "{request} {body} by `{user}`: {said}"
                );
            }
        }
    }

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_http_route_requires_its_permissions() {
    let secured = start_with_resources().await;
    let configs = [("raftline.table".to_owned(), "etcd".to_owned())].into();
    let table = pb::CreateTopicRequest {
        name: "table".into(),
        partitions: 1,
        configs,
        ..<_>::default()
    };
    let created = secured
        .grpc()
        .create_topic(secured.request_as("root", table))
        .await
        .unwrap();

    assert_eq!(created.into_inner().error, None);
    let join = m::ShareGroupHeartbeatRequest::default()
        .with_group_id(text("workers").into())
        .with_member_id(text("worker"))
        .with_subscribed_topic_names(Some(vec![name("t")]));
    eventually_async("the member to join", async || {
        secured.connect("root").await.ask(1, &join).await.error_code == 0
    })
    .await;

    let registered = secured
        .http(
            &secured.bearer("root"),
            "POST /subjects/t-value/versions",
            SCHEMA,
        )
        .await;
    let table = HTTP_PERMISSIONS.replace(
        "GUID",
        &registered.split_once(r#""guid":""#).unwrap().1[..36],
    );

    for line in table.lines() {
        let words: Vec<_> = line.splitn(4, ' ').chain([""]).collect();
        let api = words[0];
        let request = words[1..3].join(" ");
        let rights = words[3];
        let is_refused = secured
            .http("", &request, SCHEMA)
            .await
            .starts_with("HTTP/1.1 401");

        let is_public = matches!(
            (api, rights),
            ("DescribeHealth" | "ConsoleFile" | "ConsoleSession", "")
        );
        assert_eq!(is_refused, !is_public, "{request} without a login");

        for (user, lacking) in users(&secured, rights).await {
            let said = secured.http(&secured.bearer(&user), &request, SCHEMA).await;
            let lists =
                api.starts_with("ListS") && !["ListSchemaTypes", "ListSchemaIds"].contains(&api);
            let is_denied = if lists {
                !said.contains("t-value")
            } else {
                said.starts_with("HTTP/1.1 403")
                    || (rights.contains(':')
                        && said.contains(r#""total":0"#)
                        && !matches!(api, "ConsoleGroup" | "ConsoleTransaction"))
            };
            assert!(
                is_denied == lacking.is_some() && !said.starts_with("HTTP/1.1 401"),
                "{request} by `{user}`: {said}"
            );
        }
    }

    secured.stop().await;
}
