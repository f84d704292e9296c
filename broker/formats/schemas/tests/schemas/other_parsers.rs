//! Compares the parsers with protoc, Avro's Java parser and the JSON Schema libraries of Confluent's registry.
//!
//! Each line of a file in `other_parsers/` holds a verdict, a schema and sometimes a second spelling, separated by tabs:
//!
//! - `accept`: valid as a new schema. `import`: valid only in mode `IMPORT`. `reject`: never valid.
//! - The second spelling is what a serialiser sends: the output of Avro 1.12.1's `Schema.toString`, or protoc 35.1's descriptor.
//!
//! The JSON Schema verdicts are those of everit-json-schema 1.14.6 and json-sKema 0.23.0. The verdicts for Protobuf files that protoc
//! rejects follow the source of Confluent's registry, except that a new file must not contradict itself.

use expect_test::expect;
use raftline_schemas::{
    Language, ParsedSchema, Reference, Validation, canonical_form, json, parse, parse_with,
    protobuf, stored_text,
};

fn check_case(language: Language, line: &str) -> Result<(), String> {
    let columns: Vec<&str> = line.split('\t').collect();
    let verdict = columns[0];
    let text = columns[1];
    let strict = parse(language, text, &[]);
    let lenient = parse_with(language, text, &[], Validation::Lenient);
    if (strict.is_ok(), lenient.is_ok()) != (verdict == "accept", verdict != "reject") {
        return Err(format!(
            "strict: {:?}, lenient: {:?}",
            strict.err(),
            lenient.err()
        ));
    }

    let Ok(parsed) = strict else { return Ok(()) };

    let form = |text: &str| {
        canonical_form(language, text, &[]).map_err(|error| format!("{text}: {error}"))
    };
    let mut spellings = vec![stored_text(language, text), parsed.normal_form().to_owned()];

    if let Some(sent) = columns.get(2) {
        let sent_parsed =
            parse(language, sent, &[]).map_err(|error| format!("as sent: {error}"))?;
        assert_eq!(
            sent_parsed.incompatibilities(&parsed).unwrap(),
            [],
            "{text}"
        );

        spellings.push((*sent).to_owned());
        spellings.extend(sent_parsed.printed().map(str::to_owned));
        if let ParsedSchema::Protobuf(parsed) = &parsed {
            spellings.push(parsed.descriptor_base64());
        }
    }

    let expected = form(text)?;
    for spelling in spellings {
        if form(&spelling)? != expected {
            return Err(format!(
                "the forms differ:\n  {expected}\n  {}",
                form(&spelling)?
            ));
        }
    }

    Ok(())
}

fn check_cases(language: Language, cases: &str) {
    let failure = |line: &str| {
        Some(format!(
            "{line:.200}\n  {}",
            check_case(language, line).err()?
        ))
    };
    let failures: Vec<String> = cases.lines().filter_map(failure).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn avro_agrees_with_the_java_parser() {
    check_cases(Language::Avro, include_str!("../other_parsers/avro.tsv"));
}

#[test]
fn json_schema_agrees_with_confluents_libraries() {
    check_cases(Language::Json, include_str!("../other_parsers/json.tsv"));
}

#[test]
fn protobuf_agrees_with_protoc() {
    check_cases(
        Language::Protobuf,
        include_str!("../other_parsers/protobuf.tsv"),
    );
}

fn proto3(body: &str) -> String {
    format!("syntax = \"proto3\"; package shop; {body}")
}

fn proto3_form(body: &str) -> String {
    canonical_form(Language::Protobuf, &proto3(body), &[]).unwrap()
}

#[test]
fn java_serialiser_spellings_have_the_same_canonical_form() {
    for (written, sent) in [
        ("message O { I i = 1; } message I {}", "message O { .shop.I i = 1; } message I {}"),
        (
            "message O { map<string, O> by_name = 1; }",
            "message O { repeated .shop.O.ByNameEntry by_name = 1;
               message ByNameEntry { option map_entry = true; string key = 1; .shop.O value = 2; } }",
        ),
        (
            "enum E { A = 0; } message O { reserved 2, 3; oneof x { E e = 1; } int32 n = 4; }",
            "message O { reserved 2; reserved 3; int32 n = 4 [json_name = \"n\"]; oneof x { .shop.E e = 1; } } enum E { A = 0; }",
        ),
        (
            "message O { int32 n = 1 [(confluent.field_meta).tags = 'PII', (confluent.field_meta).doc = 'd']; }",
            "message O { int32 n = 1 [(confluent.field_meta) = {\n doc: \"d\",\n tags: [\n \"PII\"\n ]\n }]; }",
        ),
        (
            "message O { int32 n = 1 [(u) = { a: 1 b: 'x' }]; }",
            "message O { int32 n = 1 [(u) = { a: 1, b: \"x\" }]; }",
        ),
    ] {
        assert_eq!(proto3_form(written), proto3_form(sent));
    }
}

#[test]
fn different_files_have_different_canonical_forms() {
    let bodies = [
        "message A { int32 n = 1; } message B {}",
        "message B {} message A { int32 n = 1; }",
        "message A { int64 n = 1; } message B {}",
        "message A { optional int32 n = 1; } message B {}",
        "message A { oneof o { int32 n = 1; } } message B {}",
        "message A { int32 n = 1 [json_name = 'm']; } message B {}",
        "message A { int32 n = 1 [(undefined) = 1]; } message B {}",
        "message A { int32 n = 1 [(undefined) = 2]; } message B {}",
        "message A { int32 n = 1 [(confluent.field_meta).tags = 'PII']; } message B {}",
        "message A { int32 n = 1 [(confluent.field_meta).tags = 'PUBLIC']; } message B {}",
        "message A { B n = 1; message B {} } message B {}",
        "message A { .shop.B n = 1; message B {} } message B {}",
    ];
    let forms: std::collections::BTreeSet<String> = bodies.into_iter().map(proto3_form).collect();

    assert_eq!(forms.len(), bodies.len());
}

#[test]
fn public_imports_are_followed_through_several_files() {
    let a = proto3("import public 'b.proto';");
    let b = proto3("import public 'c.proto';");
    let c = proto3("message C {}");
    let references = [("c.proto", &c), ("b.proto", &b), ("a.proto", &a)]
        .map(|(name, text)| Reference { name, text });

    parse(
        Language::Protobuf,
        &proto3("import 'a.proto'; message M { C c = 1; }"),
        &references,
    )
    .unwrap();
}

#[test]
fn protobuf_errors_have_a_line_and_a_column() {
    let error = |text: &str| {
        parse(Language::Protobuf, text, &[])
            .unwrap_err()
            .to_string()
    };
    let missing_semicolon =
        "syntax = \"proto3\"; /* a\nb */\nmessage M {\n  int32 a = 1\n  string b = 2;\n}\n";
    assert_eq!(
        error(missing_semicolon),
        "line 5, column 3: expected ';' or '[', but found 'string'"
    );

    let unknown_type = error("syntax = \"proto3\";\nmessage M {\n  Nosuch a = 1;\n}\n");
    expect!["line 3, column 3: name 'Nosuch' is not defined"].assert_eq(&unknown_type);
}

#[test]
fn a_byte_order_mark_and_line_comments_are_ignored() {
    for (language, saved, kept) in [
        (Language::Avro, "\u{feff}// licence\r\n\"int\"", "\"int\""),
        (
            Language::Json,
            "\u{feff}{ \"title\": \"a\\\\\", \"$comment\": \"//\" }",
            r#"{"title":"a\\","$comment":"//"}"#,
        ),
        (Language::Protobuf, "\u{feff}message M {}", "message M {}"),
    ] {
        assert_eq!(
            parse(language, saved, &[]).unwrap().normal_form(),
            parse(language, kept, &[]).unwrap().normal_form()
        );
        assert_eq!(stored_text(language, saved), kept);
    }
}

#[test]
fn a_byte_order_mark_does_not_hide_base64() {
    // The descriptor of `message M {}`.
    let descriptor = "IgMKAU0=";
    assert_eq!(
        stored_text(Language::Protobuf, &format!("\u{feff}{descriptor}")),
        stored_text(Language::Protobuf, descriptor)
    );

    // This comment is also valid base64. It would be stored without its mark, and could then not be parsed again.
    assert!(parse(Language::Protobuf, "//ab", &[]).is_err());
    assert!(parse(Language::Protobuf, "\u{feff}//ab", &[]).is_err());
}

#[test]
fn avro_that_is_sent_as_json_schema_is_recognised() {
    let error = parse(
        Language::Json,
        r#"{"type":"record","name":"R","fields":[]}"#,
        &[],
    )
    .unwrap_err();
    expect!["this looks like Avro, not JSON Schema: set the schema type to AVRO (--type avro)"]
        .assert_eq(&error.to_string());
}

#[test]
fn repaired_json_schemas_still_validate_records() {
    let text = r##"{"required":["p","p"],"properties":{"p":{"$ref":"#/$defs/Page[Größe]"}},"$defs":{"Page[Größe]":{"type":"integer"}}}"##;
    let validator = json::validator(text, &[]).unwrap();
    let is_valid = |record: &str| validator.is_valid(&serde_json::from_str(record).unwrap());
    assert_eq!(
        [r#"{"p":1}"#, r#"{"p":"1"}"#, "{}"].map(is_valid),
        [true, false, false]
    );

    let other = parse(Language::Json, &text.replace("integer", "string"), &[]).unwrap();
    assert_ne!(
        other
            .incompatibilities(&parse(Language::Json, text, &[]).unwrap())
            .unwrap(),
        []
    );
}

#[test]
fn the_features_of_an_edition_decide_the_encoding() {
    let text = "edition = '2023'; option features.message_encoding = DELIMITED;
        message M { M m = 1; map<string, M> n = 2; int32 id = 3 [features.field_presence = LEGACY_REQUIRED]; }";
    let message = protobuf::file(text, &[])
        .unwrap()
        .messages()
        .next()
        .unwrap();
    let field = |number| message.get_field(number).unwrap();
    assert!(
        field(1).is_group() && field(2).is_map() && !field(2).is_group() && field(3).is_required()
    );
}
