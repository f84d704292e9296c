//! Tests of the branch that a union's value is displayed with and encoded as.

use super::{MONEY, avro, filtered};

const EVENTS: &str = r#"[
    {"type":"record","name":"Created","namespace":"shop","fields":[{"name":"id","type":"long"}]},
    {"type":"record","name":"Deleted","namespace":"shop","fields":[{"name":"id","type":"long"}]}]"#;
const MILLIS: &str = r#"{"type":"long","logicalType":"timestamp-millis"}"#;

/// Returns the index of the branch that the input is encoded as, and the displayed text.
fn stored(schema: &str, input: &str) -> (u8, String) {
    let codec = avro(schema);
    let bytes = codec.encode(input.as_bytes(), None).expect(input);
    let text = codec.display(&bytes).unwrap().text.into_owned();

    assert_eq!(
        codec.encode(text.as_bytes(), None).unwrap(),
        bytes,
        "{text}"
    );
    (bytes[5] / 2, text)
}

#[test]
fn a_branch_is_named_only_if_the_plain_value_would_encode_differently() {
    for (schema, text, index) in [
        (EVENTS, r#"{"id":7}"#, 0),
        (EVENTS, r#"{"shop.Deleted":{"id":7}}"#, 1),
        (r#"["null","double","long"]"#, "null", 0),
        (r#"["null","double","long"]"#, "7.0", 1),
        (r#"["null","double","long"]"#, "7", 2),
        (r#"["null","double","long"]"#, "9007199254740993", 2),
        (r#"["int","long"]"#, r#"{"long":7}"#, 1),
        (r#"["int","long"]"#, "5000000000", 1),
        (r#"["float","double"]"#, "0.1", 1),
        (r#"["float","double"]"#, r#"{"double":1.5}"#, 1),
        (r#"["double","string"]"#, r#"{"string":"NaN"}"#, 1),
        (r#"["bytes","string"]"#, r#"{"string":"a"}"#, 1),
        (r#"["bytes","string"]"#, r#""€""#, 1),
        (
            r#"[{"type":"map","values":"string"},"string"]"#,
            r#"{"map":{"string":"a"}}"#,
            0,
        ),
    ] {
        assert_eq!(stored(schema, text), (index, text.to_owned()), "{schema}");
    }
}

#[test]
fn the_json_encoding_of_the_specification_is_accepted() {
    let duration = r#"{"type":"fixed","name":"D","size":12,"logicalType":"duration"}"#;
    let one_month = format!(r#"{{"D":"\u0001{}"}}"#, r"\u0000".repeat(11));

    for (branch, input, shown) in [
        (MILLIS, r#"{"long":1700000000000}"#, "1700000000000"),
        (
            MILLIS,
            r#"{"timestampmillis":1700000000000}"#,
            "1700000000000",
        ),
        (
            r#"{"type":"int","logicalType":"date"}"#,
            r#"{"int":3}"#,
            "3",
        ),
        (MONEY, r#"{"bytes":"\u0004\u00d2"}"#, r#""12.34""#),
        (MONEY, r#"{"bytes":"1"}"#, r#""0.49""#),
        (MONEY, r#"{"decimal":"1"}"#, r#""1.00""#),
        (
            duration,
            one_month.as_str(),
            r#"{"days":0,"milliseconds":0,"months":1}"#,
        ),
    ] {
        let schema = format!(r#"["null",{branch}]"#);
        assert_eq!(stored(&schema, input), (1, shown.to_owned()), "{input}");
    }

    let money = avro(&format!(r#"["null",{MONEY}]"#));
    assert!(money.encode(br#"{"bytes":"12.34"}"#, None).is_err());
}

#[test]
fn text_becomes_a_time_only_if_no_branch_keeps_it() {
    let time = r#""2026-11-22T08:30:00Z""#;
    let nullable = format!(r#"["null",{MILLIS}]"#);
    assert_eq!(stored(&nullable, time), (1, "1795336200000".to_owned()));
    assert_eq!(
        stored(&format!(r#"[{MILLIS},"string"]"#), time),
        (1, time.to_owned())
    );

    let events = EVENTS
        .replacen(r#""long""#, &nullable, 1)
        .replace(r#""long"}"#, r#""string"}"#);
    let event = format!(r#"{{"id":{time}}}"#);
    assert_eq!(stored(&events, &event), (1, event.clone()));

    for (schema, input) in [
        (r#""long""#, time),
        (MILLIS, r#""2026-11-22 08:30:00""#),
        (r#"{"type":"int","logicalType":"date"}"#, r#""20261122""#),
    ] {
        assert!(
            avro(schema).encode(input.as_bytes(), None).is_err(),
            "{input}"
        );
    }
}

#[test]
fn a_default_belongs_to_the_first_branch() {
    let codec = avro(
        r#"{"type":"record","name":"R","fields":[{"name":"a","type":["double","long"],"default":0}]}"#,
    );
    let bytes = codec.encode(b"{}", None).unwrap();
    assert_eq!(codec.display(&bytes).unwrap().text, r#"{"a":0.0}"#);
}

#[test]
fn filters_look_through_the_name_of_a_branch() {
    let events = EVENTS.replace(r#""long""#, MILLIS);
    let schema = format!(
        r#"{{"type":"record","name":"R","fields":[{{"name":"event","type":{events}}},
            {{"name":"counts","type":{{"type":"array","items":["int","long"]}}}},{{"name":"at","type":{MILLIS}}}]}}"#
    );
    let value = r#"{"event":{"shop.Deleted":{"id":0}},"counts":[1,{"long":2}],"at":1000}"#;

    for filter in [
        "value.event.id == 0 && value.event.id == '1970-01-01'",
        "value.event['shop.Deleted'].id == 0 && 'id' in value.event",
        "value.counts[1] == 2 && 2 in value.counts && value.counts.all(n, n > 0)",
        "value.at == '1970-01-01T00:00:01Z'",
    ] {
        assert!(filtered(avro(&schema), value, filter).unwrap(), "{filter}");
    }

    assert!(
        filtered(
            avro(EVENTS),
            r#"{"shop.Deleted":{"id":7}}"#,
            "value.id == 7"
        )
        .unwrap()
    );
    assert!(
        !filtered(
            avro(r#"{"type":"map","values":"long"}"#),
            r#"{"long":7}"#,
            "value == 7"
        )
        .unwrap()
    );
}

#[test]
fn an_invalid_value_hides_no_other_field() {
    let codec = avro(
        r#"{"type":"record","name":"R","fields":[
            {"name":"a","type":{"type":"string","logicalType":"uuid"}},
            {"name":"b","type":"string"},
            {"name":"c","type":{"type":"bytes","logicalType":"big-decimal"}},
            {"name":"d","type":"int"}]}"#,
    );

    assert_eq!(
        codec
            .display(b"\0\0\0\0\x01\x02x\x02\xff\x02\x7f\x0e")
            .unwrap()
            .text,
        r#"{"a":"x","b":[255],"c":[2,127],"d":7}"#
    );
}
