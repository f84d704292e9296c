mod avro_unions;
#[cfg(feature = "parsers")]
mod protobuf;
mod round_trips;

use super::*;
use raftline_schemas::limits::SCHEMA_BYTES_MAX;

const MONEY: &str = r#"{"type":"bytes","logicalType":"decimal","precision":50,"scale":2}"#;

fn avro(schema: &str) -> Codec {
    Codec::new(1, Language::Avro, schema, &[]).unwrap()
}

fn record(value: &[u8]) -> Record<'_> {
    Record {
        offset: 7,
        key: Some(b""),
        value: Some(value),
        headers: vec![
            ("h", None),
            ("h", Some(&b"\xff"[..])),
            ("h", Some(&b"last"[..])),
        ],
        ..Record::default()
    }
}

fn shown(value: &str) -> DecodedRecord<'_> {
    record(value.as_bytes()).decode(Format::Auto, Format::Auto, &Codecs::new())
}

/// Encodes a JSON value, and runs a filter on the record.
fn filtered(codec: Codec, json: &str, filter: &str) -> Result<bool, CodecError> {
    let bytes = codec
        .encode(
            json.as_bytes(),
            codec.messages().first().map(String::as_str),
        )
        .unwrap();
    let codecs = Codecs::from([(1, codec.into())]);
    let decoded = record(&bytes).decode(Format::Auto, Format::Auto, &codecs);

    Filter::parse(filter).unwrap().matches(&decoded)
}

#[test]
fn logical_types_are_exact() {
    let fixed =
        r#"{"type":"fixed","name":"F","size":4,"logicalType":"decimal","precision":9,"scale":2}"#;
    let duration = r#"{"days":2,"milliseconds":3,"months":1}"#;
    for (schema, input, output) in [
        (MONEY, "19.99", r#""19.99""#),
        (MONEY, r#""1999""#, r#""1999.00""#),
        (
            MONEY,
            "12345678901234567890.01",
            r#""12345678901234567890.01""#,
        ),
        (fixed, "-128e-2", r#""-1.28""#),
        (r#""long""#, "-9223372036854775807", "-9223372036854775807"),
        (
            r#"{"type":"bytes","logicalType":"big-decimal"}"#,
            "1.50",
            r#""1.50""#,
        ),
        (
            r#"{"type":"fixed","name":"D","size":12,"logicalType":"duration"}"#,
            duration,
            duration,
        ),
    ] {
        let codec = avro(schema);
        let bytes = codec.encode(input.as_bytes(), None).unwrap();
        assert_eq!(codec.display(&bytes).unwrap().text, output);
        codec
            .encode(codec.template(None).unwrap().as_bytes(), None)
            .unwrap();
    }

    for input in ["19.999", "19.990000000000000001", "1e2000000000", r#""""#] {
        assert!(
            avro(MONEY).encode(input.as_bytes(), None).is_err(),
            "{input}"
        );
    }
}

#[test]
fn a_logical_type_belongs_only_to_the_type_that_declares_it() {
    let codec = avro(
        r#"{"type":"record","name":"R","fields":[
            {"name":"a","type":{"type":"bytes","logicalType":"decimal","precision":4,"scale":1}},
            {"name":"b","type":"bytes"},
            {"name":"c","type":{"type":"fixed","name":"Price","size":1,"logicalType":"decimal","precision":2,"scale":2}},
            {"name":"d","type":"Price"},
            {"name":"e","type":{"type":"fixed","name":"Raw","size":1}},
            {"name":"f","type":{"type":"Raw","logicalType":"decimal","precision":2}},
            {"name":"g","type":{"type":"bytes","logicalType":"decimal","precision":1,"scale":2}},
            {"name":"h","type":{"type":"string","logicalType":"date"}}]}"#,
    );

    assert_eq!(
        codec.decode(b"\x02A\x02AAAAA\x02A\x02A").unwrap(),
        br#"{"a":"6.5","b":"A","c":"0.65","d":"0.65","e":"A","f":"A","g":"A","h":"A"}"#
    );
}

#[test]
fn schemas_that_only_a_lenient_registry_accepts_can_be_used() {
    let fixed = r#"{"type":"fixed","name":"F","namespace":"","size":1}"#;
    for (fields, record) in [
        (
            r#"{"name":"note","type":"string","default":null}"#.to_owned(),
            r#"{"note":"x"}"#,
        ),
        (
            r#"{"name":"first name","type":"int","order":"ASCENDING"}"#.to_owned(),
            r#"{"first name":1}"#,
        ),
        (
            format!(r#"{{"name":"a","type":{fixed}}},{{"name":"b","type":"F"}}"#),
            r#"{"a":"x","b":"y"}"#,
        ),
    ] {
        let codec = avro(&format!(
            r#"{{"type":"record","name":"R","namespace":"my-db","fields":[{fields}]}}"#
        ));
        let written = codec.encode(record.as_bytes(), None).unwrap();

        assert_eq!(codec.decode(&written[5..]).unwrap(), record.as_bytes());
    }
}

#[test]
fn a_default_that_contains_itself_is_refused() {
    let codec =
        avro(r#"{"type":"record","name":"R","fields":[{"name":"a","type":"R","default":{}}]}"#);
    assert!(codec.encode(b"{}", None).is_err());
}

#[test]
fn exports_restore_the_stored_bytes() {
    let codecs = Codecs::from([(1, avro(MONEY).into())]);
    for value in [
        &b""[..],
        b"null",
        b"{ \"a\": 1.0 }",
        b"\xff",
        b"\0\0\0\0\x01\x06\0\0\x05",
    ] {
        let text = record(value)
            .decode(Format::Auto, Format::Auto, &codecs)
            .to_line();
        let line = Line::parse(text.as_bytes()).unwrap();
        let headers: Vec<_> = line
            .headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_deref()))
            .collect();

        assert_eq!(headers, record(value).headers);
        assert_eq!(
            (line.key, line.value),
            (Some(Vec::new()), Some(value.to_vec()))
        );
    }

    let released = r#"{"key":null,"value":"v","headers":[["a","b"]],"truncated":false}"#;
    assert_eq!(
        Line::parse(released.as_bytes()).unwrap().headers,
        [("a".into(), Some("b".into()))]
    );
    assert!(Line::parse(released.replace("false", "true").as_bytes()).is_err());
}

#[test]
fn searches_and_filters_see_the_displayed_record() {
    let order = shown(
        r#"{"city": "Z\u00fcrich", "status": 500, "total": "100.10", "ids": [9007199254740993]}"#,
    );
    for text in ["zürich", r#""status":500"#, r#""city": "Zü"#, "LAST"] {
        assert!(Search::new(text).unwrap().matches(&order), "{text}");
    }
    assert!(!Search::new("5 00").unwrap().matches(&order));

    for (text, expected) in [
        ("value.city == 'Zürich' && value.total > 99", true),
        (
            "value.total == 100.1 && value.total > -1.5 && offset > -1",
            true,
        ),
        ("value.ids[0] == 9007199254740992", false),
        ("value.ids.exists(id, id == 9007199254740993)", true),
        ("value.absent != 1", false),
        ("value.absent == 1 || !has(value.absent)", true),
        (
            "headers.h.startsWith('la') && offset in [7] && size(key) == 0",
            true,
        ),
    ] {
        assert_eq!(
            Filter::parse(text).unwrap().matches(&order).unwrap(),
            expected,
            "{text}"
        );
    }
}

#[test]
fn filters_compare_times_with_text_and_numbers() {
    let codec = avro(
        r#"{"type":"record","name":"R","fields":[
            {"name":"day","type":["null",{"type":"int","logicalType":"date"}]},
            {"name":"count","type":"int"},
            {"name":"opens","type":{"type":"int","logicalType":"time-millis"}},
            {"name":"seen","type":{"type":"array","items":{"type":"long","logicalType":"timestamp-micros"}}}]}"#,
    );
    let value = br#"{"day":20455,"count":20455,"opens":30600000,"seen":[-1,1767225600000000]}"#;
    let bytes = codec.encode(value, None).unwrap();
    let codecs = Codecs::from([(1, codec.into())]);
    let decoded = record(&bytes).decode(Format::Auto, Format::Auto, &codecs);

    for (text, expected) in [
        ("value.day > '2026-01-01'", true),
        ("value.day > '2026-01-02'", false),
        ("'2026-01-03' > value.day", true),
        ("value.day != '2026-01-02'", false),
        ("value.day in ['2026-01-02']", true),
        ("value.day == 20455 && value.day == '20455'", true),
        ("value.day == '20260102'", false),
        ("value.count == '2026-01-02'", false),
        ("value.opens == '08:30'", true),
        ("value.seen[0] == '1969-12-31T23:59:59.999999Z'", true),
        ("value.seen.exists(t, t == '2026-01-01T01:00+01:00')", true),
        ("timestamp == '1970-01-01' && timestamp == 0", true),
        ("value.day > value.seen[1]", true),
        ("value.day == timestamp('2026-01-02 01:00:00 +01:00')", true),
    ] {
        let filter = Filter::parse(text).unwrap();
        assert_eq!(filter.matches(&decoded).unwrap(), expected, "{text}");
    }
}

#[test]
fn filters_compare_lists_and_objects_by_their_elements() {
    let order = shown(
        r#"{"a":{"x":1,"y":[{"p":1,"q":2}]},"b":{"y":[{"q":2,"p":1.0}],"x":1},"c":{"x":1},"up":[1,2],"down":[2,1]}"#,
    );

    for (text, expected) in [
        ("value.a == value.b", true),
        ("value.a != value.b", false),
        ("value.a == value.c", false),
        ("value.a.y[0] in value.b.y", true),
        (r#"value.a.y[0] == '{"q":2,"p":1}'"#, true),
        ("value.up == value.down", false),
        ("value.up == value.c", false),
    ] {
        let filter = Filter::parse(text).unwrap();
        assert_eq!(filter.matches(&order).unwrap(), expected, "{text}");
    }

    let nested = |inner: &str| format!("{}{inner}{}", "[".repeat(5000), "]".repeat(5000));
    let deep = format!("[{},{}]", nested("1"), nested("2"));
    let outcome = Filter::parse("value[0] == value[1]")
        .unwrap()
        .matches(&shown(&deep));
    assert!(matches!(outcome, Err(CodecError::OverBudget)));
}

#[test]
fn filters_are_bounded() {
    for piece in ["(", "[", "-", ".a", "+1", "ü", "?1:", "[0]", "&&", ".all("] {
        assert!(
            Filter::parse(&format!("value{}", piece.repeat(2000 / piece.len()))).is_err(),
            "{piece}"
        );
    }

    assert!(Filter::parse("[[[1].all(y, size(y) > 0)]].all(x, size(x) > 0)").is_err());

    let loops = format!("{}true{}", "value.all(x, ".repeat(12), ")".repeat(12));
    let outcome = Filter::parse(&loops)
        .unwrap()
        .matches(&shown("[1,2,3,4,5,6,7,8]"));
    assert!(matches!(outcome, Err(CodecError::OverBudget)));
}

#[test]
fn malformed_filters_do_not_panic() {
    let pieces: Vec<_> = r#"key . ( ) [ { ' ''' ` \ ü r b 0x 1e u - ? , has( .all( """#
        .split(' ')
        .collect();
    for first in &pieces {
        for second in &pieces {
            for third in &pieces {
                let text = format!("unknown == {first}{second}{third}");
                assert!(Filter::parse(&text).is_err(), "{text}");
            }
        }
    }
}

#[test]
fn offset_commits_are_not_mistaken_for_schema_records() {
    let value = b"\0\x03\0\0\0\0\0\0\0\x2a\xff\xff\xff\xff\0\0\0\0\0\0\0\0\0\x01";
    let commit = Record {
        topic: "__consumer_offsets",
        key: Some(b"\0\x01\0\x01g\0\x01t\0\0\0\x02"),
        ..record(value)
    };
    assert_eq!(commit.schema_ids().count(), 0);

    let filter = Filter::parse("key.group == 'g' && value.offset == 42").unwrap();
    assert!(
        filter
            .matches(&commit.decode(Format::Auto, Format::Auto, &Codecs::new()))
            .unwrap()
    );
}

#[test]
fn scripts_get_the_released_form_of_logical_types() {
    let duration = avro(r#"{"type":"fixed","name":"D","size":12,"logicalType":"duration"}"#);
    assert_eq!(
        duration.decode(&[1; 12]).unwrap(),
        b"[1,1,1,1,1,1,1,1,1,1,1,1]"
    );

    let decimal = avro(r#"{"type":"bytes","logicalType":"big-decimal"}"#);
    assert_eq!(decimal.decode(&[6, 2, 15, 2]).unwrap(), b"[6,2,15,2]");

    let id = avro(r#"{"type":"string","logicalType":"uuid"}"#);
    let capitals = [&[64][..], &[b'A'; 32]].concat();
    assert_eq!(
        id.decode(&capitals).unwrap(),
        br#""aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa""#
    );
}

#[test]
fn loading_an_avro_schema_is_bounded() {
    let copy = r#"[{"type":"record","name":"record","fields":[]},{"type":"array","items":{"type":"record"}}]"#;
    let wide = serde_json::json!({"type": "int", "padding": vec![0; 100_000]});
    let deep = (0..30).fold(wide.to_string(), |inner, level| {
        format!(r#"{{"type":"record","name":"R{level}","fields":[{{"name":"a","type":{inner}}}]}}"#)
    });
    let too_long =
        serde_json::json!({"type": "int", "doc": "x".repeat(SCHEMA_BYTES_MAX)}).to_string();
    for schema in [copy, &too_long] {
        assert!(Codec::new(1, Language::Avro, schema, &[]).is_err());
    }

    let nested_one = format!("{}1{}", r#"{"a":"#.repeat(30), "}".repeat(30));
    assert_eq!(avro(&deep).decode(&[2]).unwrap(), nested_one.as_bytes());

    let text = r#"{"name":"A","type":{"type":"fixed","name":"B","size":1}}"#;
    assert!(
        Codec::new(
            1,
            Language::Avro,
            r#""int""#,
            &[Reference { name: "A", text }]
        )
        .is_ok()
    );
}

#[cfg(feature = "parsers")]
#[test]
fn json_validation_is_bounded() {
    let encode = |schema: &str, value: &str| {
        let codec = Codec::new(1, Language::Json, schema, &[]).unwrap();
        codec.encode_bounded(value.as_bytes(), None)
    };
    let nested = format!("{}{}", "[".repeat(60), "]".repeat(60));
    let letters = format!(r#""{}!""#, "a".repeat(100));
    assert!(encode(r##"{"items":{"$ref":"#"}}"##, &nested).is_ok());
    assert!(matches!(
        encode(r#"{"pattern":"^(a+)+$"}"#, &letters),
        Err(CodecError::Mismatch(_))
    ));

    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    server.set_nonblocking(true).unwrap();
    let remote = format!(r#"{{"$ref":"http://{}/a"}}"#, server.local_addr().unwrap());

    for schema in [
        r##"{"items":{"anyOf":[{"$ref":"#"},{"$ref":"#"}]}}"##,
        r##"{"allOf":[{"$ref":"#"}]}"##,
        r#"{"pattern":"^(a+)+(?=b)"}"#,
        &remote,
    ] {
        assert!(
            matches!(encode(schema, &nested), Err(CodecError::Schema(_))),
            "{schema}"
        );
    }
    assert!(server.accept().is_err());
}

#[cfg(feature = "parsers")]
#[test]
fn malformed_protobuf_maps_are_not_read_as_maps() {
    for fields in ["", "float key = 1; int32 value = 2;"] {
        let schema = format!(
            "syntax = 'proto3'; message M {{ message E {{ option map_entry = true; {fields} }} repeated E e = 1; }}"
        );
        let codec = Codec::new(1, Language::Protobuf, &schema, &[]);
        match codec.and_then(|codec| codec.decode(&[0, 10, 0])) {
            Ok(text) => assert_eq!(text, br#"{"e":[{}]}"#),
            Err(error) => assert!(matches!(error, CodecError::Schema(_))),
        }
    }
}

#[cfg(feature = "parsers")]
#[test]
fn filters_see_implicit_protobuf_defaults() {
    let schema =
        "syntax = 'proto3'; message M { int64 n = 1; bool b = 2; optional int32 o = 3; M m = 4; }";
    let codec = Codec::new(1, Language::Protobuf, schema, &[]).unwrap();
    let bytes = codec.encode(br#"{"m":{}}"#, None).unwrap();
    let codecs = Codecs::from([(1, codec.into())]);
    let decoded = record(&bytes).decode(Format::Auto, Format::Auto, &codecs);

    let filter = Filter::parse("value.n == 0 && !value.m.b && !has(value.o)").unwrap();
    assert!(filter.matches(&decoded).unwrap());
    assert_eq!(decoded.value.unwrap().text, r#"{"m":{}}"#);
}

#[cfg(feature = "parsers")]
#[test]
fn the_memory_of_a_protobuf_message_is_bounded() {
    let schema = "syntax = 'proto3'; import 'google/protobuf/any.proto'; \
                  message M { repeated M m = 1; repeated int32 n = 2; google.protobuf.Any a = 3; string s = 4; }";
    let codec = Codec::new(1, Language::Protobuf, schema, &[]).unwrap();
    let is_shown = |data: &[u8]| {
        codec
            .display_bounded(&[&[0, 0, 0, 0, 1, 0], data].concat())
            .is_ok()
    };
    let field = |number: u8, content: &[u8]| {
        let mut bytes = vec![number * 8 + 2];
        prost_reflect::prost::encode_length_delimiter(content.len(), &mut bytes).unwrap();
        bytes.extend(content);
        bytes
    };

    for (count, fits) in [(10, true), (100_000, false)] {
        let messages = field(1, &[]).repeat(count);
        let any = [field(1, b"/M"), field(2, &messages)];
        for (name, data) in [
            ("messages", messages),
            ("numbers", field(2, &vec![1; 10 * count])),
            ("unknown groups", [0x7b, 0x7c].repeat(count)),
            ("any", field(3, &any.concat())),
            ("any in parts", any.map(|part| field(3, &part)).concat()),
        ] {
            assert_eq!(is_shown(&data), fits, "{name}, {count}");
        }

        let text = format!(r#"{{"m":[{}]}}"#, vec!["{}"; count].join(","));
        assert_eq!(codec.encode_bounded(text.as_bytes(), None).is_ok(), fits);
    }

    assert!(is_shown(&field(4, &vec![b'a'; 1 << 20])));
}
