//! Compatibility with Confluent's registry: schema registration, and lookups by serialisers.

use crate::common::start_single_broker;
use raftline_schemas::{Language, ParsedSchema, parse};
use serde_json::{Value, json};

fn proto3(body: &str) -> String {
    format!("syntax = \"proto3\"; package shop; {body}")
}

fn protobuf(text: &str) -> Value {
    json!({ "schemaType": "PROTOBUF", "schema": text })
}

/// Returns the descriptor in base64, which Python's serialiser sends instead of the text.
fn descriptor(text: &str) -> String {
    let Ok(ParsedSchema::Protobuf(parsed)) = parse(Language::Protobuf, text, &[]) else {
        panic!("invalid: {text}")
    };
    parsed.descriptor_base64()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_spelling_of_a_schema_has_one_id() {
    let directory = tempfile::tempdir().unwrap();
    let broker = start_single_broker(directory.path(), &[]).await;
    let http = broker.http.clone().unwrap();
    let written = proto3("message Order { Item item = 1; } message Item { string sku = 1; }");
    let id = http
        .send("/subjects/a/versions?normalize=true", &protobuf(&written))
        .await
        .json()["id"]
        .clone();

    for spelling in [
        written.replace("Item item", ".shop.Item item"),
        descriptor(&written),
    ] {
        for path in [
            "/subjects/a",
            "/subjects/a/versions",
            "/subjects/b/versions?normalize=true",
        ] {
            assert_eq!(
                http.send(path, &protobuf(&spelling)).await.json()["id"],
                id,
                "{path}: {spelling}"
            );
        }
    }

    assert_eq!(http.get("/subjects/a/versions").await.json(), json!([1]));
    assert_eq!(
        http.send("/subjects/a", &protobuf(&written.replace("sku", "name")))
            .await
            .code(),
        (404, 40403)
    );

    let verbose =
        json!({ "schema": r#"{"type":"record","name":"R","doc":null,"aliases":[],"fields":[]}"# });
    let id = http.send("/subjects/c/versions", &verbose).await.json()["id"].clone();
    let plain = json!({ "schema": r#"{"type":"record","name":"R","fields":[]}"# });
    assert_eq!(http.send("/subjects/c", &plain).await.json()["id"], id);

    broker.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn descriptors_keep_custom_options_and_match_schemas_stored_without_them() {
    let directory = tempfile::tempdir().unwrap();
    let broker = start_single_broker(directory.path(), &[]).await;
    let http = broker.http.clone().unwrap();
    let file = |options: &str| {
        proto3(&format!(
            "import 'confluent/meta.proto'; message M {{ string s = 1 {options}; }}"
        ))
    };
    let tagged = file("[(confluent.field_meta).tags = 'PII']");

    for (text, id) in [(file(""), 1), (tagged.clone(), 2)] {
        assert_eq!(
            http.send("/subjects/a/versions", &protobuf(&descriptor(&text)))
                .await
                .json()["id"],
            id
        );
        assert_eq!(
            http.send("/subjects/a", &protobuf(&text)).await.json()["id"],
            id
        );
    }

    assert!(http.get("/schemas/ids/2/schema").await.body.contains("PII"));

    // This is the text that release 0.1 stored for the tagged descriptor.
    let stored = raftline_schemas::protobuf::text(&descriptor(&tagged));
    let id = http
        .send("/subjects/:.old:a/versions", &protobuf(&stored))
        .await
        .json()["id"]
        .clone();
    assert_eq!(
        http.send(
            "/subjects/:.old:a/versions",
            &protobuf(&descriptor(&tagged))
        )
        .await
        .json()["id"],
        id
    );

    broker.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn imported_schemas_are_not_validated_and_stay_usable() {
    let directory = tempfile::tempdir().unwrap();
    let broker = start_single_broker(directory.path(), &[]).await;
    let http = broker.http.clone().unwrap();
    let avro =
        r#"{"type":"record","name":"R","fields":[{"name":"note","type":"string","default":null}]}"#;
    let json = r#"{"properties":{"note":{"type":"string","required":true}}}"#;
    let cases = [
        ("AVRO", avro.to_owned(), avro.replace("null", "\"\"")),
        (
            "JSON",
            json.to_owned(),
            json.replace(",\"required\":true", ""),
        ),
        (
            "PROTOBUF",
            proto3("enum E { A = 1; } message M { E e = 1; }"),
            proto3("enum E { Z = 0; } message M { E e = 1; }"),
        ),
    ];

    for (id, (language, invalid, corrected)) in (100..).step_by(10).zip(cases) {
        let mode = format!("/mode/{language}");
        let versions = format!("/subjects/{language}/versions");
        let schema = json!({ "schemaType": language, "schema": invalid });
        assert_eq!(
            http.send(&versions, &schema).await.code(),
            (422, 42201),
            "{language}"
        );
        assert_eq!(
            http.ask("PUT", &mode, r#"{"mode":"IMPORT"}"#).await.status,
            200
        );

        let copy =
            |text: &str| json!({ "schemaType": language, "schema": text, "id": id, "version": 1 });
        assert_eq!(
            http.send(&versions, &copy("{")).await.code(),
            (422, 42201),
            "{language}"
        );
        assert_eq!(
            http.send(&versions, &copy(&invalid)).await.json()["id"],
            id,
            "{language}"
        );
        assert_eq!(http.ask("DELETE", &mode, "").await.status, 200);
        assert_eq!(
            http.get(format!("/schemas/ids/{id}?format=serialized"))
                .await
                .status,
            200
        );
        assert_eq!(
            http.send(&format!("/subjects/{language}"), &schema)
                .await
                .json()["id"],
            id
        );
        assert_eq!(http.send(&versions, &schema).await.json()["id"], id);

        let next = http
            .send(
                &versions,
                &json!({ "schemaType": language, "schema": corrected }),
            )
            .await;
        assert_eq!(next.json()["version"], 2, "{next:?}");
    }

    let schema = json!({ "schema": avro });
    assert_eq!(
        http.ask("PUT", "/config/lax", r#"{"validateNewSchemas":false}"#)
            .await
            .status,
        200
    );
    assert_eq!(
        http.get("/config/lax").await.json()["validateNewSchemas"],
        false
    );
    assert_eq!(
        http.send("/subjects/lax/versions", &schema).await.status,
        200
    );
    assert_eq!(
        http.send("/subjects/strict/versions", &schema).await.code(),
        (422, 42201)
    );

    broker.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_registry_reports_its_cluster_version_and_limits() {
    let directory = tempfile::tempdir().unwrap();
    let broker = start_single_broker(directory.path(), &[]).await;
    let http = broker.http.clone().unwrap();
    let too_long = json!({ "compatibilityGroup": "x".repeat(2_000) }).to_string();
    assert_eq!(
        http.ask("PUT", "/config/a", &too_long).await.code(),
        (422, 42205)
    );

    let id = http.get("/v1/metadata/id").await.json();
    assert_ne!(
        id["scope"]["clusters"]["kafka-cluster"].as_str().unwrap(),
        ""
    );
    assert_eq!(
        http.get("/v1/metadata/version").await.json()["version"],
        env!("CARGO_PKG_VERSION")
    );

    broker.stop().await.unwrap();
}
