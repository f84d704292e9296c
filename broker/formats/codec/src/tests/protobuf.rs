//! Tests of Protobuf's JSON form, and of filters on it.

use super::{filtered, record};
use crate::{Codec, CodecError, Codecs, Filter, Format, Language, Search};
use prost_reflect::DynamicMessage;
use serde_json::Value;

const SCHEMA: &str = r#"syntax = "proto3";
    import "google/protobuf/any.proto";
    import "google/protobuf/duration.proto";
    import "google/protobuf/empty.proto";
    import "google/protobuf/field_mask.proto";
    import "google/protobuf/struct.proto";
    import "google/protobuf/timestamp.proto";
    import "google/protobuf/wrappers.proto";
    message M {
        enum State { NEW = 0; PAID = 1; }
        int32 order_id = 1;
        google.protobuf.Any detail = 2;
        google.protobuf.Timestamp created_at = 3;
        google.protobuf.Duration took = 4;
        google.protobuf.FieldMask mask = 5;
        google.protobuf.Struct extra = 6;
        google.protobuf.DoubleValue ratio = 7;
        repeated M parts = 8;
        map<int32, M> by_number = 9;
        map<bool, string> by_flag = 10;
        string label = 11;
        uint64 big = 12;
        float small = 13;
        bytes data = 14;
        repeated State states = 15;
        google.protobuf.Empty nothing = 16;
        oneof choice { int32 left = 17; M right = 18; }
    }"#;

fn codec() -> Codec {
    Codec::new(1, Language::Protobuf, SCHEMA, &[]).unwrap()
}

/// Encodes JSON, and displays the record within the limits of a broker.
fn displayed(json: &str) -> String {
    let codec = codec();
    let bytes = codec.encode_bounded(json.as_bytes(), None).expect(json);
    codec.display_bounded(&bytes).expect(json).text.into_owned()
}

#[test]
fn ordinary_messages_are_displayed_as_the_library_writes_them() {
    let file = raftline_schemas::protobuf::file(SCHEMA, &[]).unwrap();
    let kind = file.messages().next().unwrap();

    for json in [
        r#"{"orderId":-1,"label":"é\n","big":"18446744073709551615","small":0.1,"data":"/wA=","states":["PAID",7]}"#,
        r#"{"createdAt":"2026-11-22T08:30:00.5Z","took":"-1.5s","mask":"a.bC,d","ratio":0,"nothing":{},"left":0}"#,
        r#"{"extra":{"b":[1,null,{}],"a":"x","c":true},"small":"-Infinity"}"#,
        r#"{"parts":[{},{"right":{}}],"byNumber":{"3":{}},"byFlag":{"true":""}}"#,
        r#"{"detail":{"@type":"x/M","detail":{"@type":"x/google.protobuf.Duration","value":"1s"}}}"#,
    ] {
        let mut reader = serde_json::Deserializer::from_str(json);
        let message = DynamicMessage::deserialize(kind.clone(), &mut reader).unwrap();
        assert_eq!(displayed(json), serde_json::to_string(&message).unwrap());
    }
}

#[test]
fn an_odd_field_hides_no_other_field_and_is_encoded_again() {
    for odd in [
        r#""detail":{"@type":"x/other.Refund","@value":"/w=="}"#,
        r#""detail":{"@type":"x/M","@value":"/w=="}"#,
        r#""detail":{"@type":"","@value":""}"#,
        r#""detail":{"@type":"x/M","detail":{"@type":"x/other.Refund","@value":"CAE="}}"#,
        r#""createdAt":{"seconds":"1795336200000"}"#,
        r#""took":{"seconds":"1","nanos":2000000000}"#,
        r#""mask":{"paths":["notSnake"]}"#,
        r#""ratio":"NaN""#,
        r#""parts":[{},{"createdAt":{"seconds":"1795336200000"}}]"#,
        r#""byNumber":{"1":{},"2":{"detail":{"@type":"y","@value":"CAE="}}}"#,
    ] {
        let json = format!(r#"{{"orderId":7,{odd},"byFlag":{{"false":"a"}},"label":"x"}}"#);
        assert_eq!(displayed(&json), json);
    }

    // A `Struct` whose member `a` is NaN, and field 1.
    let data = b"\0\x32\x10\x0a\x0e\x0a\x01a\x12\x09\x11\0\0\0\0\0\0\xf8\x7f\x08\x07";
    assert_eq!(
        codec().decode(data).unwrap(),
        br#"{"orderId":7,"extra":{"a":"NaN"}}"#
    );
}

#[test]
fn the_times_of_databases_are_accepted_and_errors_name_the_field() {
    let text = displayed(r#"{"created_at":"2026-11-22 09:30:00+01","took":"01:30:00"}"#);
    assert_eq!(
        text.parse::<Value>().unwrap(),
        serde_json::json!({ "createdAt": "2026-11-22T08:30:00Z", "took": "5400s" })
    );

    for (json, start) in [
        (
            r#"{"createdAt":"2026-11-22 08:30:00"}"#,
            "`createdAt`: cannot read",
        ),
        (
            r#"{"parts":[{},{"orderId":"x"}]}"#,
            "`parts`: item 1: `orderId`: ",
        ),
        (
            r#"{"detail":{"@type":"x/other.Refund","id":1}}"#,
            "`detail`: the schema has no type",
        ),
        (r#"{"left":1,"right":{}}"#, "the oneof `choice`"),
        (r#"{"unknown":1}"#, "`unknown`: "),
    ] {
        let error = codec().encode(json.as_bytes(), None).unwrap_err();
        assert!(error.to_string().starts_with(start), "{error}");
    }
}

#[test]
fn a_search_reports_an_undecoded_field_only_if_it_could_matter() {
    // The payload is field 1 with the string "tea".
    let json = r#"{"orderId":7,"detail":{"@type":"x/other.Refund","@value":"CgN0ZWE="}}"#;
    assert!(filtered(codec(), json, "value.orderId == 7").unwrap());
    assert!(!filtered(codec(), json, "value.orderId == 8").unwrap());
    assert!(matches!(
        filtered(codec(), json, "value.detail.item == 'tea'"),
        Err(CodecError::Undecodable(_))
    ));

    let bytes = codec().encode(json.as_bytes(), None).unwrap();
    let codecs = Codecs::from([(1, codec().into())]);
    let decoded = record(&bytes).decode(Format::Auto, Format::Auto, &codecs);
    assert!(Search::new("tea").unwrap().test(&decoded).unwrap());
    assert!(Search::new("milk").unwrap().test(&decoded).is_err());
}

#[test]
fn filters_know_the_types_and_both_names_of_fields() {
    let json = r#"{"orderId":7,"createdAt":"2026-11-22T08:30:00.5Z","took":"9s","label":"9s",
        "detail":{"@type":"x/M","orderId":8},"parts":[{"took":"20s"}],"byNumber":{"3":{"orderId":9}},
        "byFlag":{"true":"yes"},"extra":{"orderId":1}}"#;

    for (filter, expected) in [
        ("value.took > '20s'", false),
        (
            "value.took < '20s' && value.took == '9.000s' && value.took < duration('1m')",
            true,
        ),
        ("value.took < value.parts[0].took", true),
        ("value.took > '20'", false),
        ("value.label > '20s'", true),
        ("value.createdAt > '2026-11-22T08:30:00Z'", true),
        ("value.createdAt == '2026-11-22T09:30:00.5+01:00'", true),
        (
            "value.createdAt < timestamp('2026-11-23') && value.createdAt > timestamp",
            true,
        ),
        (
            "value.createdAt > '2026-11' && value.createdAt.startsWith('2026')",
            true,
        ),
        (
            "value.order_id == 7 && value.orderId == 7 && has(value.created_at)",
            true,
        ),
        (
            "value.detail.order_id == 8 && value.parts.all(part, part.order_id == 0)",
            true,
        ),
        (
            "value.by_number[3].order_id == 9 && value.by_flag[true] == 'yes'",
            true,
        ),
        ("has(value.extra.order_id)", false),
    ] {
        assert_eq!(
            filtered(codec(), json, filter).unwrap(),
            expected,
            "{filter}"
        );
    }

    for filter in [
        "value.took > duration('soon')",
        "timestamp(value.label) > 0",
        "duration('1s')",
    ] {
        assert!(Filter::parse(filter).is_err(), "{filter}");
    }
}
