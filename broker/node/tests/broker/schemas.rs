//! The schema registry over HTTP, as Confluent's clients use it.

use crate::common::cluster::Cluster;
use crate::common::http::HttpClient;
use crate::common::{ANY, RunningBroker, create, single_broker_config, start_single_broker};
use raftline_broker::gate::{Denied, Gate, RequestContext};
use raftline_proto::api::{Acl, AlterAclsRequest, MetadataRequest};
use raftline_wait::eventually_async;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

fn avro(schema: &Value) -> Value {
    json!({ "schema": schema.to_string() })
}

/// Builds an Avro record schema with `fields`, followed by `with_default`, whose fields have defaults.
fn record(fields: &[&str], with_default: &[&str]) -> Value {
    let plain = fields
        .iter()
        .map(|name| json!({ "name": name, "type": "int" }));
    let others = with_default
        .iter()
        .map(|name| json!({ "name": name, "type": "int", "default": 0 }));
    json!({ "type": "record", "name": "R", "fields": plain.chain(others).collect::<Vec<_>>() })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn schema_lifecycle_matches_confluents_registry() {
    let directory = tempfile::tempdir().unwrap();
    let broker = start_single_broker(directory.path(), &[]).await;
    let http = broker.http.clone().unwrap();
    assert_eq!(http.get("/").await.json(), json!({}));
    assert_eq!(http.get("/subjects").await.json(), json!([]));
    assert_eq!(
        http.get("/schemas/types").await.json(),
        json!(["PROTOBUF", "JSON", "AVRO"])
    );
    assert_eq!(http.get("/subjects/a/versions").await.code(), (404, 40401));
    assert_eq!(http.get("/schemas/ids/1").await.code(), (404, 40403));

    let first = record(&["a"], &[]);
    let registered = http.send("/subjects/a/versions", &avro(&first)).await;
    assert_eq!(
        (registered.status, &registered.json()["id"]),
        (200, &json!(1))
    );
    assert!(
        registered
            .headers
            .contains("content-type: application/vnd.schemaregistry.v1+json"),
        "{registered:?}"
    );

    // The same schema keeps its id when it is formatted differently, or registered under another subject.
    let spaced = json!({ "schema": serde_json::to_string_pretty(&first).unwrap() });
    assert_eq!(
        http.send("/subjects/a/versions", &spaced).await.json()["id"],
        1
    );
    assert_eq!(
        http.send("/subjects/b/versions", &avro(&first))
            .await
            .json()["id"],
        1
    );

    let unfit = http
        .send("/subjects/a/versions", &avro(&record(&["a", "b"], &[])))
        .await;
    assert_eq!(unfit.code(), (409, 409));
    assert!(
        unfit.body.contains("READER_FIELD_MISSING_DEFAULT_VALUE"),
        "{unfit:?}"
    );
    assert_eq!(
        http.send("/subjects/a/versions", &avro(&record(&["a"], &["b"])))
            .await
            .json()["id"],
        2
    );
    assert_eq!(http.get("/subjects/a/versions").await.json(), json!([1, 2]));
    assert_eq!(http.get("/schemas/ids/1").await.json(), avro(&first));
    assert_eq!(
        http.get("/schemas/ids/1/schema").await.body,
        first.to_string()
    );
    assert_eq!(
        http.get("/schemas/ids/1/subjects").await.json(),
        json!(["a", "b"])
    );

    let versions = json!([{ "subject": "a", "version": 1 }, { "subject": "b", "version": 1 }]);
    assert_eq!(http.get("/schemas/ids/1/versions").await.json(), versions);

    let latest = http.get("/subjects/a/versions/latest").await.json();
    assert_eq!(
        (&latest["subject"], &latest["version"], &latest["id"]),
        (&json!("a"), &json!(2), &json!(2))
    );

    let found = http.send("/subjects/a", &avro(&first)).await.json();
    let guid = found["guid"].as_str().unwrap();
    assert_eq!(registered.json()["guid"], guid);
    assert_eq!(
        http.get(format!("/schemas/guids/{guid}")).await.json(),
        avro(&first)
    );

    let places = json!([{ "context": ".", "id": 1 }]);
    assert_eq!(
        http.get(format!("/schemas/guids/{guid}/ids/?x=1"))
            .await
            .json(),
        places,
        "a trailing slash is ignored"
    );
    assert_eq!((&found["version"], &found["id"]), (&json!(1), &json!(1)));
    assert_eq!(
        http.send("/subjects/a", &avro(&record(&["x"], &[])))
            .await
            .code(),
        (404, 40403)
    );
    assert_eq!(
        http.send("/subjects/c", &avro(&first)).await.code(),
        (404, 40401)
    );

    for (path, code) in [
        ("/subjects/a/versions/9", (404, 40402)),
        ("/subjects/a/versions/0", (422, 42202)),
        ("/subjects/a/versions/x", (422, 42202)),
        ("/schemas/ids/x", (400, 400)),
        ("/schemas/guids/x", (400, 400)),
        (
            "/schemas/guids/00000000-0000-0000-0000-000000000000",
            (404, 40403),
        ),
        ("/nowhere", (404, 404)),
    ] {
        assert_eq!(http.get(path).await.code(), code, "{path}");
    }

    assert_eq!(http.ask("PATCH", "/subjects", "").await.code(), (405, 405));
    assert_eq!(
        http.send("/subjects/a/versions", &json!({ "schema": "{" }))
            .await
            .code(),
        (422, 42201)
    );
    assert_eq!(
        http.send(
            "/subjects/a/versions",
            &json!({ "schema": "\"int\"", "schemaType": "XML" })
        )
        .await
        .code(),
        (422, 42201)
    );
    assert_eq!(
        http.ask("POST", "/subjects/a/versions", "{").await.code(),
        (400, 400)
    );
    assert_eq!(
        http.send("/subjects/%20/versions", &avro(&first))
            .await
            .code(),
        (422, 42208)
    );

    // A soft delete must precede a permanent delete.
    assert_eq!(
        http.ask("DELETE", "/subjects/a/versions/1?permanent=true", "")
            .await
            .code(),
        (404, 40407)
    );
    assert_eq!(
        http.ask("DELETE", "/subjects/a/versions/1", "")
            .await
            .json(),
        json!(1)
    );
    assert_eq!(
        http.ask("DELETE", "/subjects/a/versions/1", "")
            .await
            .code(),
        (404, 40406)
    );
    assert_eq!(http.get("/subjects/a/versions").await.json(), json!([2]));
    assert_eq!(
        http.get("/subjects/a/versions?deleted=true").await.json(),
        json!([1, 2])
    );
    assert_eq!(
        http.get("/subjects/a/versions?deletedOnly=true")
            .await
            .json(),
        json!([1])
    );
    assert_eq!(
        http.ask("DELETE", "/subjects/a?permanent=true", "")
            .await
            .code(),
        (404, 40405)
    );
    assert_eq!(
        http.ask("DELETE", "/subjects/a", "").await.json(),
        json!([2])
    );
    assert_eq!(
        http.ask("DELETE", "/subjects/a", "").await.code(),
        (404, 40404)
    );
    assert_eq!(http.get("/subjects").await.json(), json!(["b"]));
    assert_eq!(
        http.get("/subjects?deleted=true").await.json(),
        json!(["a", "b"])
    );
    assert_eq!(
        http.get("/subjects?deleted=True").await.json(),
        json!(["a", "b"]),
        "as Python writes it"
    );
    assert_eq!(http.get("/subjects?deleted=yes").await.code(), (400, 400));
    assert_eq!(
        http.get("/schemas/ids/2").await.status,
        200,
        "a soft-deleted id still resolves"
    );
    assert_eq!(
        http.ask("DELETE", "/subjects/a?permanent=true", "")
            .await
            .json(),
        json!([1, 2])
    );
    assert_eq!(http.get("/schemas/ids/2").await.code(), (404, 40403));
    assert_eq!(
        http.get("/schemas/ids/1").await.status,
        200,
        "another subject has it"
    );
    assert_eq!(
        http.send("/subjects/a/versions", &avro(&record(&["z"], &[])))
            .await
            .json()["id"],
        3
    );

    broker.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subject_compatibility_and_mode_are_enforced() {
    let directory = tempfile::tempdir().unwrap();
    let broker = start_single_broker(directory.path(), &[]).await;
    let http = broker.http.clone().unwrap();
    let one = avro(&record(&["a"], &[]));
    let two = avro(&record(&["a", "b"], &[]));
    assert_eq!(
        http.get("/config").await.json(),
        json!({ "compatibilityLevel": "BACKWARD" })
    );
    assert_eq!(http.get("/config/a").await.code(), (404, 40408));
    assert_eq!(
        http.get("/config/a?defaultToGlobal=true").await.json(),
        json!({ "compatibilityLevel": "BACKWARD" })
    );
    assert_eq!(
        http.ask("PUT", "/config/a", r#"{"compatibility":"SOME"}"#)
            .await
            .code(),
        (422, 42203)
    );

    http.send("/subjects/a/versions", &one).await;
    let check = |path: &'static str| {
        let http = http.clone();
        let two = two.clone();
        async move { http.send(path, &two).await.json() }
    };
    assert_eq!(
        check("/compatibility/subjects/a/versions/latest").await,
        json!({ "is_compatible": false })
    );
    assert_eq!(
        check("/compatibility/subjects/none/versions/latest").await,
        json!({ "is_compatible": true })
    );

    let verbose = check("/compatibility/subjects/a/versions?verbose=true").await;
    assert!(
        verbose["messages"][0]
            .as_str()
            .unwrap()
            .contains("/fields/1"),
        "{verbose}"
    );

    let forward = r#"{"compatibility":"FORWARD"}"#;
    assert_eq!(
        http.ask("PUT", "/config/a", forward).await.json(),
        json!({ "compatibility": "FORWARD" })
    );
    assert_eq!(
        check("/compatibility/subjects/a/versions/1").await,
        json!({ "is_compatible": true })
    );
    assert_eq!(
        http.send("/subjects/a/versions", &two).await.json()["id"],
        2
    );
    assert_eq!(
        http.ask("DELETE", "/config/a", "").await.json(),
        json!({ "compatibilityLevel": "FORWARD" })
    );
    assert_eq!(http.get("/config/a").await.code(), (404, 40408));

    http.ask("PUT", "/config", r#"{"compatibility":"none"}"#)
        .await;
    let text = json!({ "schema": "\"string\"" });
    assert_eq!(
        http.send("/subjects/a/versions", &text).await.json()["id"],
        3
    );

    assert_eq!(
        http.get("/mode").await.json(),
        json!({ "mode": "READWRITE" })
    );
    assert_eq!(http.get("/mode/a").await.code(), (404, 40409));
    assert_eq!(
        http.ask("PUT", "/mode/a", r#"{"mode":"CLOSED"}"#)
            .await
            .code(),
        (422, 42204)
    );
    assert_eq!(
        http.ask("PUT", "/mode/a", r#"{"mode":"READONLY"}"#)
            .await
            .json(),
        json!({ "mode": "READONLY" })
    );
    assert_eq!(
        http.send("/subjects/a/versions", &avro(&json!("bytes")))
            .await
            .code(),
        (422, 42205)
    );
    assert_eq!(
        http.ask("DELETE", "/subjects/a", "").await.code(),
        (422, 42205)
    );
    assert_eq!(
        http.ask("DELETE", "/mode/a", "").await.json(),
        json!({ "mode": "READONLY" })
    );

    // Import another registry's schemas, with their ids, into a separate context.
    let import = r#"{"mode":"IMPORT"}"#;
    assert_eq!(
        http.ask("PUT", "/mode/a", import).await.code(),
        (422, 42205),
        "it has versions"
    );
    assert_eq!(http.ask("PUT", "/mode/:.copy:", import).await.status, 200);

    let copied = json!({ "schema": "\"long\"", "id": 77, "version": 5 });
    assert_eq!(
        http.send("/subjects/:.copy:x/versions", &copied)
            .await
            .json()["id"],
        77
    );
    assert_eq!(
        http.get("/subjects/:.copy:x/versions").await.json(),
        json!([5])
    );
    assert_eq!(
        http.get("/schemas/ids/77").await.code(),
        (404, 40403),
        "ids count in their context"
    );
    assert_eq!(
        http.get("/schemas/ids/77?subject=:.copy:x").await.json(),
        json!({ "schema": "\"long\"" })
    );
    assert_eq!(http.get("/contexts").await.json(), json!([".", ".copy"]));

    let other = json!({ "schema": "\"int\"", "id": 77 });
    assert_eq!(
        http.send("/subjects/:.copy:y/versions", &other)
            .await
            .code(),
        (422, 42205)
    );

    broker.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn base_url_may_include_a_context() {
    let directory = tempfile::tempdir().unwrap();
    let broker = start_single_broker(directory.path(), &[]).await;
    let http = broker.http.clone().unwrap();
    let sent = |major: &str| {
        let metadata = json!({ "properties": { "major": major, "by": "me" } });
        json!({ "schema": "\"string\"", "metadata": metadata })
    };

    for major in ["1", "2", "3"] {
        let registered = http
            .send("/contexts/.shop/subjects/s/versions", &sent(major))
            .await;
        assert_eq!(registered.json()["id"].to_string(), major, "{registered:?}");
    }

    assert_eq!(
        http.get("/contexts/.shop/subjects").await.json(),
        json!([":.shop:s"])
    );
    assert_eq!(
        http.get("/contexts/.shop/schemas/ids/1/schema").await.body,
        "\"string\""
    );
    assert_eq!(http.get("/schemas/ids/1").await.code(), (404, 40403));

    let found = http
        .get("/subjects/:.shop:s/metadata?key=major&value=2&key=by&value=me")
        .await
        .json();
    assert_eq!(
        (&found["version"], &found["metadata"]["properties"]["major"]),
        (&json!(2), &json!("2"))
    );
    assert_eq!(
        http.get("/subjects/:.shop:s/metadata?key=major&value=9")
            .await
            .code(),
        (404, 40403)
    );
    assert_eq!(
        http.get("/subjects/t/metadata?key=major&value=9")
            .await
            .code(),
        (404, 40401)
    );

    // The default context's settings do not apply to other contexts, but the global settings do.
    let none = json!({ "compatibility": "NONE" });
    http.ask("PUT", "/config", &none.to_string()).await;

    let of = async |path: &str| {
        http.get(format!("{path}?defaultToGlobal=true"))
            .await
            .json()["compatibilityLevel"]
            .clone()
    };
    assert_eq!(
        (of("/config/x").await, of("/config/:.shop:x").await),
        (json!("NONE"), json!("BACKWARD"))
    );

    for (path, told) in [
        (
            "/config/__GLOBAL",
            json!({ "compatibilityLevel": "BACKWARD" }),
        ),
        ("/mode/__GLOBAL", json!({ "mode": "READWRITE" })),
    ] {
        assert_eq!(
            http.get(path).await.json(),
            told,
            "the defaults apply while nothing is set"
        );
        assert_eq!(http.ask("DELETE", path, "").await.json(), told);
    }

    http.ask(
        "PUT",
        "/config/__GLOBAL",
        &json!({ "compatibility": "FULL" }).to_string(),
    )
    .await;
    assert_eq!(
        (of("/config/x").await, of("/config/:.shop:x").await),
        (json!("NONE"), json!("FULL"))
    );

    http.ask("PUT", "/contexts/.shop/config", &none.to_string())
        .await;
    assert_eq!(of("/config/:.shop:x").await, json!("NONE"));

    // Import mode needs an empty scope. The default context is empty, but the registry as a whole is not.
    let import = json!({ "mode": "IMPORT" }).to_string();
    assert_eq!(
        http.ask("PUT", "/mode/__GLOBAL", &import).await.code(),
        (422, 42205)
    );
    assert_eq!(http.ask("PUT", "/mode", &import).await.status, 200);
    assert_eq!(http.ask("DELETE", "/mode", "").await.status, 200);

    let alias = json!({ "alias": "t" }).to_string();
    assert_eq!(
        http.ask("PUT", "/config/s", &alias).await.code(),
        (422, 42205)
    );

    let same = json!({ "name": "a", "subject": "s", "version": 1 });
    let many = json!({ "schema": "\"int\"", "references": vec![same; 300] });
    assert_eq!(
        http.send("/subjects/t/versions", &many).await.code(),
        (422, 42201)
    );

    broker.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn references_work_in_every_schema_language() {
    let directory = tempfile::tempdir().unwrap();
    let broker = start_single_broker(directory.path(), &[]).await;
    let http = broker.http.clone().unwrap();
    let cases = [
        (
            json!({ "schema": r#"{"type":"record","name":"shop.User","fields":[]}"# }),
            json!({ "schema": r#"{"type":"record","name":"Order","fields":[{"name":"by","type":"shop.User"}]}"# }),
            "shop.User",
        ),
        (
            json!({ "schemaType": "JSON", "schema": r#"{"type":"string"}"# }),
            json!({ "schemaType": "JSON", "schema": r#"{"type":"object","properties":{"by":{"$ref":"user.json"}}}"# }),
            "user.json",
        ),
        (
            json!({ "schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; message User { string name = 1; }" }),
            json!({ "schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; import \"user.proto\"; message Order { User by = 1; }" }),
            "user.proto",
        ),
    ];

    for (nth, (user, order, name)) in cases.into_iter().enumerate() {
        let users = format!("users-{nth}");
        let orders = format!("orders-{nth}");
        assert_eq!(
            http.send(format!("/subjects/{orders}/versions"), &order)
                .await
                .code(),
            (422, 42201),
            "{name}"
        );
        assert_eq!(
            http.send(format!("/subjects/{users}/versions"), &user)
                .await
                .status,
            200
        );

        let mut named = order.clone();
        named["references"] = json!([{ "name": name, "subject": users, "version": 1 }]);
        let id = http
            .send(format!("/subjects/{orders}/versions"), &named)
            .await
            .json()["id"]
            .as_u64()
            .unwrap();
        let told = http.get(format!("/schemas/ids/{id}")).await.json();
        assert_eq!(
            (&told["references"], &told["schemaType"]),
            (&named["references"], &named["schemaType"])
        );

        let referrers = http
            .get(format!("/subjects/{users}/versions/1/referencedby"))
            .await
            .json();
        assert_eq!(referrers, json!([id]));
        assert_eq!(
            http.ask("DELETE", format!("/subjects/{users}"), "")
                .await
                .code(),
            (422, 42206)
        );
    }

    // The serialised descriptor, which some clients use instead of a `.proto` file, is the same schema.
    let text = http.get("/subjects/users-2/versions/1").await.json();
    let described = http
        .get("/subjects/users-2/versions/1?format=serialized")
        .await
        .json()["schema"]
        .clone();
    assert_ne!(described, text["schema"]);

    let sent = json!({ "schemaType": "PROTOBUF", "schema": described });
    assert_eq!(
        http.send("/subjects/described/versions", &sent)
            .await
            .json()["id"],
        text["id"]
    );

    broker.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn imports_keep_their_ids_and_versions_within_limits() {
    let directory = tempfile::tempdir().unwrap();
    let broker = start_single_broker(directory.path(), &[]).await;
    let http = broker.http.clone().unwrap();
    let versions = "/subjects/:.copy:a/versions";
    assert_eq!(
        http.ask("PUT", "/mode/:.copy:", r#"{"mode":"IMPORT"}"#)
            .await
            .status,
        200
    );

    let copy = |schema: &str, id: i64, version: i64| json!({ "schema": schema, "id": id, "version": version });
    for (id, version) in [
        (i64::from(u32::MAX), 1),
        (1 << 40, 1),
        (5, i64::from(i32::MAX)),
    ] {
        assert_eq!(
            http.send(versions, &copy("\"int\"", id, version))
                .await
                .code(),
            (422, 42201),
            "{id} {version}"
        );
    }

    for _ in 0..2 {
        assert_eq!(
            http.send(versions, &copy("\"int\"", 500, 1)).await.json()["id"],
            500
        );
    }

    // These conflicts can never succeed, so they are rejected at once.
    assert_eq!(
        http.send(versions, &copy("\"int\"", 501, 1)).await.code(),
        (422, 42205)
    );
    assert_eq!(
        http.send(versions, &copy("\"long\"", 500, 1)).await.code(),
        (422, 42205)
    );

    http.send("/subjects/b/versions", &avro(&record(&["a"], &[])))
        .await;
    for (prefix, subjects) in [
        ("", json!([":.copy:a", "b"])),
        (":.:", json!(["b"])),
        (":.copy:", json!([":.copy:a"])),
        (":*:a", json!([":.copy:a"])),
        (":*:", json!([":.copy:a", "b"])),
    ] {
        assert_eq!(
            http.get(format!("/subjects?subjectPrefix={prefix}"))
                .await
                .json(),
            subjects,
            "{prefix}"
        );
    }

    let using = json!({ "schema": r#"{"type":"array","items":"R"}"#, "references": [{ "name": "R", "subject": "b", "version": -1 }] });
    let id = http.send("/subjects/c/versions", &using).await.json()["id"].clone();
    assert_eq!(
        http.get(format!("/schemas/ids/{id}")).await.json()["references"][0]["version"],
        1
    );

    let none = json!({ "schema": "{" });
    let verbose = http
        .send(
            "/compatibility/subjects/b/versions/latest?verbose=true",
            &none,
        )
        .await;
    assert_eq!(
        (verbose.status, &verbose.json()["is_compatible"]),
        (200, &json!(false))
    );
    assert_eq!(http.get("/subjects/%ff/versions").await.code(), (400, 400));

    broker.stop().await.unwrap();
}

/// A request hook that denies every HTTP request.
#[derive(Default)]
struct DenyHttp(Mutex<BTreeSet<&'static str>>);

impl Gate for DenyHttp {
    fn authorize(&self, request: &RequestContext) -> Result<(), Denied> {
        if &*request.listener != "HTTP" {
            return Ok(());
        }
        assert!(request.deadline.is_some() && request.address.is_some());
        self.0.lock().unwrap().insert(request.api);
        Err(Denied)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gate_denial_returns_403_on_every_route() {
    let directory = tempfile::tempdir().unwrap();
    let gate = Arc::new(DenyHttp::default());
    let config = single_broker_config(directory.path(), &[]);
    let broker = RunningBroker::start_with_gate(Arc::clone(&gate) as Arc<dyn Gate>, config).await;
    let http = broker.http.clone().unwrap();

    let paths: [(&str, &[&str]); 27] = [
        ("/metrics", &["GET"]),
        ("/health/live", &["GET"]),
        ("/health/ready", &["GET"]),
        ("/health/safe-to-stop", &["GET"]),
        ("/", &["GET"]),
        ("/schemas/types", &["GET"]),
        ("/schemas", &["GET"]),
        ("/schemas/ids/1", &["GET"]),
        ("/schemas/ids/1/schema", &["GET"]),
        ("/schemas/ids/1/subjects", &["GET"]),
        ("/schemas/ids/1/versions", &["GET"]),
        ("/schemas/guids/1", &["GET"]),
        ("/schemas/guids/1/ids", &["GET"]),
        ("/contexts", &["GET"]),
        ("/subjects", &["GET"]),
        ("/subjects/s", &["POST", "DELETE"]),
        ("/subjects/s/metadata", &["GET"]),
        ("/subjects/s/versions", &["GET", "POST"]),
        ("/subjects/s/versions/1", &["GET", "DELETE"]),
        ("/subjects/s/versions/1/schema", &["GET"]),
        ("/subjects/s/versions/1/referencedby", &["GET"]),
        ("/compatibility/subjects/s/versions", &["POST"]),
        ("/compatibility/subjects/s/versions/1", &["POST"]),
        ("/config", &["GET", "PUT", "DELETE"]),
        ("/config/s", &["GET", "PUT", "DELETE"]),
        ("/mode", &["GET", "PUT", "DELETE"]),
        ("/mode/s", &["GET", "PUT", "DELETE"]),
    ];

    for (path, methods) in paths {
        for method in methods {
            let answer = http.ask(method, path, "").await;
            assert_eq!(answer.code(), (403, 40301), "{method} {path}: {answer:?}");
        }
    }

    assert_eq!(gate.0.lock().unwrap().len(), 25);
    broker.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_protocols_and_oversized_bodies_are_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let broker = start_single_broker(directory.path(), &[]).await;
    let http = broker.http.clone().unwrap();
    let told = http.raw(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await;
    assert!(told.contains(&broker.address), "{told}");
    assert_eq!(
        http.raw(&[0, 0, 0, 20, 0, 18, 0, 0]).await,
        "",
        "a Kafka client is cut off"
    );
    assert!(
        http.raw(b"nonsense\r\n\r\n")
            .await
            .starts_with("HTTP/1.1 400")
    );

    let large = http
        .ask("POST", "/subjects/a/versions", &"x".repeat(5 << 20))
        .await;
    assert_eq!(large.code(), (413, 413));

    broker.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_registrations_on_all_brokers_agree() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with(directory.path(), &["--http", ANY]).await;
    let listeners: Vec<HttpClient> = cluster
        .nodes
        .iter()
        .map(|node| node.as_ref().unwrap().http.clone().unwrap())
        .collect();

    let mut ids = BTreeSet::new();
    for round in 0..30 {
        // All three brokers register the same schema concurrently.
        let same = avro(&record(&["a"], &[&format!("f{round}")]));
        let path = format!("/subjects/round-{round}/versions");
        let (one, two, three) = tokio::join!(
            listeners[0].send(&path, &same),
            listeners[1].send(&path, &same),
            listeners[2].send(&path, &same)
        );
        assert_eq!(one.status, 200, "{one:?}");
        assert_eq!(
            (one.json(), one.json()),
            (two.json(), three.json()),
            "round {round}"
        );
        assert!(
            ids.insert(one.json()["id"].as_u64().unwrap()),
            "round {round}: {one:?}"
        );

        for http in &listeners {
            assert_eq!(http.get(&path).await.json(), json!([1]), "round {round}");
            assert_eq!(
                http.get(format!("/schemas/ids/{}", one.json()["id"]))
                    .await
                    .json(),
                same
            );
        }
    }

    // The schemas are available while one broker is down, and on that broker after it restarts.
    cluster.stop_node(1).await;
    assert_eq!(
        listeners[1]
            .get("/subjects")
            .await
            .json()
            .as_array()
            .unwrap()
            .len(),
        30
    );

    cluster.start_node(1).await;
    let http = cluster.nodes[0].as_ref().unwrap().http.clone().unwrap();
    assert_eq!(
        http.get("/subjects").await.json().as_array().unwrap().len(),
        30
    );

    cluster.stop().await;
}

/// The request is paused while its broker begins to stop. By the time it resumes, another broker is the controller, and
/// the stopping broker must still forward the request there.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_broker_finishes_requests_in_progress() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with(directory.path(), &["--http", ANY]).await;
    let stopping = cluster.nodes[0].take().unwrap();
    let http = stopping.http.clone().unwrap();
    let schema = avro(&record(&["a"], &[])).to_string();
    let (first, rest) = schema.split_at(10);
    let mut asking = TcpStream::connect(&http.0).await.unwrap();
    let head = format!(
        "POST /subjects/s/versions HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: {}\r\n\r\n",
        schema.len()
    );

    asking
        .write_all(format!("{head}{first}").as_bytes())
        .await
        .unwrap();

    let heard = b"HTTP/1.1 100 Continue\r\n\r\n";
    let mut said = [0; 25];
    asking.read_exact(&mut said).await.unwrap();
    assert_eq!(&said, heard);

    stopping.server.stop.graceful.cancel();
    eventually_async("the listener to close", async || {
        TcpStream::connect(&http.0).await.is_err()
    })
    .await;
    asking.write_all(rest.as_bytes()).await.unwrap();

    let mut answer = String::new();
    asking.read_to_string(&mut answer).await.unwrap();
    assert!(
        answer.starts_with("HTTP/1.1 200") && answer.contains("\"id\":1"),
        "{answer}"
    );

    stopping.stop().await.unwrap();
    cluster.stop().await;
}

/// Confluent's registry finds a schema in all of these cases, and its serialisers rely on that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lookups_match_other_contexts_inlined_references_and_read_only_subjects() {
    let directory = tempfile::tempdir().unwrap();
    let broker = start_single_broker(directory.path(), &[]).await;
    let http = broker.http.clone().unwrap();
    let plain = |kind: &str| avro(&json!(kind));
    http.send("/subjects/other/versions", &plain("string"))
        .await;
    http.send("/subjects/:.shop:orders/versions", &plain("long"))
        .await;

    // A subject in another context.
    assert_eq!(
        http.get("/schemas/ids/1?subject=orders").await.json(),
        plain("long")
    );
    assert_eq!(
        http.get("/schemas/ids/1?subject=other").await.json(),
        plain("string")
    );
    assert_eq!(
        http.get("/schemas/ids/1?subject=nobodys").await.json(),
        plain("string")
    );
    assert_eq!(
        http.get("/schemas/ids/1/subjects?subject=orders")
            .await
            .json(),
        json!([":.shop:orders"])
    );
    assert_eq!(
        http.get("/subjects/orders/versions/latest").await.json()["subject"],
        ":.shop:orders"
    );
    assert_eq!(
        http.send("/subjects/orders", &plain("long")).await.json()["subject"],
        ":.shop:orders"
    );
    assert_eq!(
        http.get("/subjects/nobodys/versions/latest").await.code(),
        (404, 40401)
    );

    // A schema with its references inlined.
    let address = record(&["street"], &[]);
    http.send("/subjects/address/versions", &avro(&address))
        .await;

    let person = |home: Value| json!({ "type": "record", "name": "Person", "fields": [{ "name": "home", "type": home }] });
    let reference = json!([{ "name": "R", "subject": "address", "version": 1 }]);
    let named = json!({ "schema": person(json!("R")).to_string(), "references": reference });
    let id = http.send("/subjects/person/versions", &named).await.json()["id"].clone();
    let whole = avro(&person(address));
    for path in ["/subjects/person", "/subjects/person/versions"] {
        assert_eq!(http.send(path, &whole).await.json()["id"], id, "{path}");
    }

    assert_eq!(
        http.get("/subjects/person/versions").await.json(),
        json!([1])
    );

    // An existing schema in a mode that forbids new registrations.
    for mode in ["READONLY", "IMPORT"] {
        http.ask(
            "PUT",
            "/mode/other?force=true",
            &json!({ "mode": mode }).to_string(),
        )
        .await;
        assert_eq!(
            http.send("/subjects/other/versions", &plain("string"))
                .await
                .json()["id"],
            1,
            "{mode}"
        );
        assert_eq!(
            http.send("/subjects/other/versions", &plain("bytes"))
                .await
                .code(),
            (422, 42205)
        );
    }

    broker.stop().await.unwrap();
}

/// A compatibility group is a set of a subject's versions that share a metadata property's value. Versions in different
/// groups need not be compatible.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compatibility_is_checked_within_a_compatibility_group() {
    let directory = tempfile::tempdir().unwrap();
    let broker = start_single_broker(directory.path(), &[]).await;
    let http = broker.http.clone().unwrap();
    let set = json!({ "compatibility": "BACKWARD", "compatibilityGroup": "major" });
    assert_eq!(
        http.ask("PUT", "/config/s", &set.to_string()).await.json(),
        set
    );

    let told = json!({ "compatibilityLevel": "BACKWARD", "compatibilityGroup": "major" });
    assert_eq!(http.get("/config/s").await.json(), told);

    let of = |major: &str, schema: Value| json!({ "schema": schema.to_string(), "metadata": { "properties": { "major": major } } });
    assert_eq!(
        http.send("/subjects/s/versions", &of("1", record(&["a"], &[])))
            .await
            .status,
        200
    );
    assert_eq!(
        http.send("/subjects/s/versions", &of("1", record(&["b"], &[])))
            .await
            .status,
        409
    );
    assert_eq!(
        http.send("/subjects/s/versions", &of("2", record(&["b"], &[])))
            .await
            .status,
        200
    );
    assert_eq!(
        http.send("/subjects/s/versions", &of("1", record(&["a"], &["c"])))
            .await
            .status,
        200
    );

    let refused = http
        .ask(
            "PUT",
            "/config/s",
            r#"{"overrideMetadata":{"properties":{}}}"#,
        )
        .await;
    assert_eq!(refused.code(), (422, 42205));
    assert!(refused.body.contains("overrideMetadata"), "{refused:?}");

    broker.stop().await.unwrap();
}

/// Another website can make a browser send plain text or form data without a CORS preflight, so the registry must
/// reject those media types.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_registry_media_types_are_accepted_and_returned() {
    let directory = tempfile::tempdir().unwrap();
    let broker = start_single_broker(directory.path(), &[]).await;
    let http = broker.http.clone().unwrap();
    let ask = async |method: &str, headers: &str, body: &str| {
        let length = body.len();
        let path = if method == "GET" {
            "/subjects"
        } else {
            "/subjects/s/versions"
        };
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {length}\r\n"
        );
        http.raw(format!("{head}{headers}\r\n{body}").as_bytes())
            .await
            .to_lowercase()
    };

    let schema = r#"{"schema":"\"int\""}"#;
    for (headers, status) in [
        ("Content-Type: text/plain\r\n", "415"),
        ("Content-Type: application/x-www-form-urlencoded\r\n", "415"),
        ("Content-Type: application/json; charset=utf-8\r\n", "200"),
        ("", "200"),
    ] {
        let answer = ask("POST", headers, schema).await;
        assert!(
            answer.starts_with(&format!("http/1.1 {status}")),
            "{headers}: {answer}"
        );
    }

    for (wanted, told) in [
        ("*/*", "application/vnd.schemaregistry.v1+json"),
        ("text/html, application/json;q=0.5", "application/json"),
        (
            "application/vnd.schemaregistry+json",
            "application/vnd.schemaregistry+json",
        ),
    ] {
        let answer = ask("GET", &format!("Accept: {wanted}\r\n"), "").await;
        assert!(
            answer.contains(&format!("content-type: {told}\r\n")),
            "{wanted}: {answer}"
        );
    }

    assert!(
        ask("GET", "Accept: text/html\r\n", "")
            .await
            .starts_with("http/1.1 406")
    );
    assert!(ask("POST", "", "[]").await.starts_with("http/1.1 400"));

    broker.stop().await.unwrap();
}

/// A client that registers a schema through another broker gets no error when the controller stops.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn registrations_wait_for_the_next_controller() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with(directory.path(), &["--http", ANY]).await;
    create(&mut cluster.client(1), "t", 1, &[]).await;

    let told = cluster
        .client(1)
        .metadata(MetadataRequest::default())
        .await
        .unwrap()
        .into_inner();
    let leader = told.coordinator_node.unwrap() as usize;
    let http = cluster.nodes[leader % 3]
        .as_ref()
        .unwrap()
        .http
        .clone()
        .unwrap();

    let stopped = CancellationToken::new();
    let registering = (0..6).map(|client| {
        let http = http.clone();
        let stopped = stopped.clone();
        tokio::spawn(async move {
            let mut nth = 0;
            let mut refused = Vec::new();

            // Make at least five registrations, so that some reach the new controller.
            while !stopped.is_cancelled() || nth < 5 {
                nth += 1;
                let schema =
                    json!({ "type": "enum", "name": format!("E{client}_{nth}"), "symbols": ["A"] });
                let answer = http
                    .send(
                        format!("/subjects/s{client}-{nth}/versions"),
                        &avro(&schema),
                    )
                    .await;
                refused.extend(Some(answer).filter(|answer| answer.status != 200));
            }

            refused
        })
    });
    let registering: Vec<_> = registering.collect();

    cluster.stop_node(leader).await;
    stopped.cancel();
    for client in registering {
        assert_eq!(client.await.unwrap(), []);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn imported_schema_keeps_its_guid_across_a_restart() {
    const GUID: &str = "0f1e2d3c-4b5a-6978-8796-a5b4c3d2e1f0";
    let directory = tempfile::tempdir().unwrap();
    let broker = start_single_broker(directory.path(), &[]).await;
    let http = broker.http.clone().unwrap();
    assert_eq!(
        http.ask("PUT", "/mode/a", r#"{"mode":"IMPORT"}"#)
            .await
            .status,
        200
    );

    let plain = json!({ "schema": record(&["a"], &[]).to_string(), "metadata": { "properties": { "owner": "x" } } });
    let mut import = plain.clone();
    import["id"] = 7.into();
    import["guid"] = GUID.into();
    assert_eq!(
        http.send("/subjects/a/versions", &import).await.json()["guid"],
        GUID
    );

    let other = json!({ "schema": r#""int""#, "id": 8, "guid": GUID });
    assert_eq!(
        http.send("/subjects/a/versions", &other).await.code(),
        (422, 42205)
    );

    broker.stop().await.unwrap();
    let broker = start_single_broker(directory.path(), &[]).await;
    let http = broker.http.clone().unwrap();
    assert_eq!(
        http.get(format!("/schemas/guids/{GUID}")).await.json(),
        plain
    );
    assert_eq!(
        http.get(format!("/schemas/guids/{GUID}/ids")).await.json()[0]["id"],
        7
    );
    for path in ["/subjects/a", "/subjects/b/versions"] {
        let found = http.send(path, &plain).await.json();
        assert_eq!(
            (&found["id"], &found["guid"]),
            (&json!(7), &json!(GUID)),
            "{path}"
        );
    }
    broker.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resolved_format_inlines_avro_references() {
    let directory = tempfile::tempdir().unwrap();
    let broker = start_single_broker(directory.path(), &["--acls", "log"]).await;
    let http = broker.http.clone().unwrap();
    http.send("/subjects/inner/versions", &avro(&record(&["a"], &[])))
        .await;

    let fields = json!([{ "name": "first", "type": ".R" }, { "name": "second", "type": ".R" }]);
    let mut outer = avro(&json!({ "type": "record", "name": "shop.Outer", "fields": fields }));
    outer["references"] = json!([{ "name": "R", "subject": "inner", "version": 1 }]);
    assert_eq!(
        http.send("/subjects/outer/versions", &outer).await.json()["id"],
        2
    );

    for path in ["/schemas/ids/2", "/subjects/outer/versions/1"] {
        let resolved = http
            .get(format!("{path}/schema?format=resolved"))
            .await
            .json();
        let inlined = &resolved["fields"][0]["type"];
        assert_eq!(inlined["fields"][0]["name"], "a");
        assert_eq!(inlined["namespace"], "");
        assert_eq!(resolved["fields"][1]["type"], "R");
        assert_eq!(
            http.send("/subjects/alone/versions", &avro(&resolved))
                .await
                .status,
            200
        );
    }

    // Allows all operations on the subject `outer` only.
    let acl = Acl {
        resource_type: 2,
        resource_name: "outer".into(),
        pattern_type: 3,
        principal: "User:ANONYMOUS".into(),
        host: "*".into(),
        operation: 2,
        permission: 3,
    };
    let request = AlterAclsRequest {
        create: vec![acl],
        delete: Vec::new(),
    };
    let created = broker.client.clone().alter_acls(request).await.unwrap();
    assert_eq!(created.into_inner().error, None);
    broker.stop().await.unwrap();

    let broker = start_single_broker(directory.path(), &["--acls", "enforce"]).await;
    let http = broker.http.clone().unwrap();
    assert_eq!(http.get("/subjects/outer/versions/1").await.status, 200);
    assert_eq!(
        http.get("/subjects/outer/versions/1?format=resolved")
            .await
            .status,
        403
    );
    broker.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn json_schema_with_a_costly_pattern_is_too_complex_to_compare() {
    let directory = tempfile::tempdir().unwrap();
    let broker = start_single_broker(directory.path(), &[]).await;
    let http = broker.http.clone().unwrap();
    let request = |schema: Value| json!({ "schemaType": "JSON", "schema": schema.to_string() });

    let old = json!({ "type": "object", "properties": { "a": { "type": "string" } }, "additionalProperties": false });
    assert_eq!(
        http.send("/subjects/s/versions", &request(old))
            .await
            .status,
        200
    );

    let pattern = format!("(?i){}", r"[\s\S]".repeat(1000));
    let new = json!({ "type": "object", "patternProperties": { pattern: { "type": "string" } }, "additionalProperties": false });
    assert_eq!(
        http.send("/subjects/s/versions", &request(new))
            .await
            .code(),
        (422, 42201)
    );
    broker.stop().await.unwrap();
}
