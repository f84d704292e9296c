//! Tests Protobuf parsing and compatibility. The verdicts and codes follow the examples that Confluent's registry
//! publishes, but the files are different.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use expect_test::expect;
use raftline_schemas::{
    Incompatibility, Language, ParsedSchema, Reference, SchemaError, parse, protobuf,
};

fn schema(text: &str) -> ParsedSchema {
    parse(Language::Protobuf, text, &[]).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn misfits(old: &str, new: &str) -> Vec<Incompatibility> {
    schema(new).incompatibilities(&schema(old)).unwrap()
}

/// The old and the new fields of a message `M`, and the expected incompatibility codes.
type Case = (&'static str, &'static str, &'static [&'static str]);

fn check(syntax: &str, cases: &[Case]) {
    for (old, new, expected) in cases {
        let file = |fields: &str| {
            format!(
                "syntax = \"{syntax}\"; message M {{ {fields} }} message A {{}} message B {{}} enum E {{ ZERO = 0; }}"
            )
        };
        let found = misfits(&file(old), &file(new));
        let codes: Vec<&str> = found.iter().map(|found| found.code).collect();
        assert_eq!(
            codes, *expected,
            "{old} was written, {new} is read: {found:?}"
        );
    }
}

#[test]
fn fields_are_compared_by_their_numbers() {
    check(
        "proto3",
        &[
            ("int32 a = 1;", "int32 a = 1; string b = 2;", &[]),
            ("int32 a = 1; string b = 2;", "int32 a = 1;", &[]),
            ("int32 a = 1;", "int32 b = 1;", &[]),
            ("int32 a = 1;", "int64 a = 1;", &[]),
            ("int32 a = 1;", "uint32 a = 1;", &[]),
            ("int32 a = 1;", "bool a = 1;", &[]),
            ("int32 a = 1;", "E a = 1;", &[]),
            ("E a = 1;", "uint64 a = 1;", &[]),
            (
                "int32 a = 1;",
                "sint32 a = 1;",
                &["FIELD_SCALAR_KIND_CHANGED"],
            ),
            ("sint32 a = 1;", "sint64 a = 1;", &[]),
            ("fixed32 a = 1;", "sfixed32 a = 1;", &[]),
            (
                "fixed32 a = 1;",
                "fixed64 a = 1;",
                &["FIELD_SCALAR_KIND_CHANGED"],
            ),
            ("fixed64 a = 1;", "sfixed64 a = 1;", &[]),
            (
                "float a = 1;",
                "double a = 1;",
                &["FIELD_SCALAR_KIND_CHANGED"],
            ),
            ("string a = 1;", "bytes a = 1;", &[]),
            (
                "string a = 1;",
                "int32 a = 1;",
                &["FIELD_SCALAR_KIND_CHANGED"],
            ),
            ("string a = 1;", "A a = 1;", &["FIELD_KIND_CHANGED"]),
            ("A a = 1;", "A a = 1;", &[]),
            ("A a = 1;", "B a = 1;", &["FIELD_NAMED_TYPE_CHANGED"]),
            ("A a = 1;", ".A a = 1;", &[]),
            (
                "map<string, int32> a = 1;",
                "map<string, int64> a = 1;",
                &[],
            ),
            (
                "map<string, int32> a = 1;",
                "map<string, string> a = 1;",
                &["FIELD_SCALAR_KIND_CHANGED"],
            ),
            (
                "map<string, int32> a = 1;",
                "map<int32, int32> a = 1;",
                &["FIELD_SCALAR_KIND_CHANGED"],
            ),
            (
                "map<string, A> a = 1;",
                "map<string, B> a = 1;",
                &["FIELD_NAMED_TYPE_CHANGED"],
            ),
            (
                "map<string, int32> a = 1;",
                "A a = 1;",
                &["FIELD_KIND_CHANGED"],
            ),
            (
                "optional int32 a = 1;",
                "repeated int32 a = 1;",
                &["FIELD_NUMERIC_LABEL_CHANGED"],
            ),
            ("optional string a = 1;", "repeated string a = 1;", &[]),
            ("optional int32 a = 1;", "int32 a = 1;", &[]),
            ("message N {} N a = 1;", "message N {} N a = 1;", &[]),
            ("message N {}", "", &["MESSAGE_REMOVED"]),
            ("", "message N {}", &[]),
            (
                "message N { int32 a = 1; }",
                "message N { string a = 1; }",
                &["FIELD_SCALAR_KIND_CHANGED"],
            ),
            ("enum N { X = 0; Y = 1; }", "enum N { X = 0; }", &[]),
            ("enum N { X = 0; }", "", &[]),
            ("enum N { X = 0; }", "enum N { Z = 0; }", &[]),
        ],
    );
}

#[test]
fn oneof_and_required_changes_are_checked() {
    check(
        "proto3",
        &[
            (
                "oneof o { int32 a = 1; int32 b = 2; }",
                "oneof o { int32 a = 1; int32 b = 2; int32 c = 3; }",
                &[],
            ),
            (
                "oneof o { int32 a = 1; int32 b = 2; }",
                "oneof o { int32 a = 1; }",
                &["ONEOF_FIELD_REMOVED"],
            ),
            ("oneof o { int32 a = 1; int32 b = 2; }", "", &[]),
            (
                "oneof o { int32 a = 1; int32 b = 2; }",
                "int32 a = 1; int32 b = 2;",
                &[],
            ),
            (
                "oneof o { int32 a = 1; int32 b = 2; }",
                "oneof p { int32 a = 1; int32 b = 2; }",
                &[],
            ),
            ("int32 a = 1;", "oneof o { int32 a = 1; int32 b = 2; }", &[]),
            (
                "int32 a = 1; int32 b = 2;",
                "oneof o { int32 a = 1; int32 b = 2; }",
                &["MULTIPLE_FIELDS_MOVED_TO_ONEOF"],
            ),
            (
                "int32 a = 1; oneof o { int32 b = 2; }",
                "oneof o { int32 a = 1; int32 b = 2; }",
                &["FIELD_MOVED_TO_EXISTING_ONEOF"],
            ),
            (
                "oneof o { int32 a = 1; }",
                "oneof o { string a = 1; }",
                &["FIELD_SCALAR_KIND_CHANGED"],
            ),
            (
                "oneof o { int32 a = 1; }",
                "oneof p { string a = 1; }",
                &["FIELD_SCALAR_KIND_CHANGED"],
            ),
        ],
    );

    check(
        "proto2",
        &[
            (
                "optional int32 a = 1;",
                "optional int32 a = 1; required int32 b = 2;",
                &["REQUIRED_FIELD_ADDED"],
            ),
            ("required int32 a = 1;", "", &["REQUIRED_FIELD_REMOVED"]),
            (
                "optional int32 a = 1;",
                "required int32 a = 1;",
                &["FIELD_NUMERIC_LABEL_CHANGED"],
            ),
            ("optional string a = 1;", "required string a = 1;", &[]),
        ],
    );
}

#[test]
fn packages_and_imported_messages_are_compared() {
    let packed =
        |package: &str| format!("syntax = \"proto3\"; package {package}; message M {{ M m = 1; }}");
    assert_eq!(misfits(&packed("a"), &packed("a")), []);
    assert_eq!(
        misfits(&packed("a"), &packed("b"))[0].code,
        "PACKAGE_CHANGED"
    );

    let order = "syntax = \"proto3\"; import \"user.proto\"; message Order { shop.User by = 1; }";
    let user =
        |of: &str| format!("syntax = \"proto3\"; package shop; message User {{ {of} id = 1; }}");
    let order_of = |user: &str| {
        parse(
            Language::Protobuf,
            order,
            &[Reference {
                name: "user.proto",
                text: user,
            }],
        )
    };
    let old = order_of(&user("int32")).unwrap();
    let new = order_of(&user("string")).unwrap();
    let codes: Vec<&str> = new
        .incompatibilities(&old)
        .unwrap()
        .iter()
        .map(|found| found.code)
        .collect();

    assert_eq!(
        codes,
        ["FIELD_SCALAR_KIND_CHANGED", "FIELD_NAMED_TYPE_CHANGED"]
    );
    assert_eq!(old.incompatibilities(&old).unwrap(), []);
    assert!(
        matches!(parse(Language::Protobuf, order, &[]), Err(SchemaError::Unknown(name)) if name == "user.proto")
    );

    // Protoc's well-known types need no reference.
    schema(
        "syntax = \"proto3\"; import \"google/protobuf/timestamp.proto\"; message M { google.protobuf.Timestamp at = 1; }",
    );
}

#[test]
fn white_space_and_comments_do_not_matter() {
    let one = "syntax = \"proto3\"; // new\nmessage M { /* a\n number */ int32 a=1; string b = 2 [json_name = \"a // b\"]; }";
    let other = "syntax=\"proto3\";\n\nmessage M{\n  int32 a = 1;\n  string b = 2 [json_name=\"a // b\"];\n}\n";
    assert_eq!(schema(one).normal_form(), schema(other).normal_form());
    assert_eq!(
        schema(schema(one).normal_form()).normal_form(),
        schema(one).normal_form()
    );
    assert_ne!(
        schema(one).normal_form(),
        schema(&one.replace("a=1", "c=1")).normal_form()
    );
}

#[test]
fn the_order_of_fields_imports_and_options_does_not_matter() {
    let one = r#"syntax = "proto3";
import "google/protobuf/timestamp.proto";
import public "google/protobuf/any.proto";
option java_package = "a";
option (own) = { b: "}" };
message Order {
  reserved "x";
  oneof paid { string card = 2; bool cash = 5; }
  map<string, int64> counts = 0x3;
  message Item { string name = 1 [deprecated = true, json_name = "n"]; bytes more = 2; }
  Item item = 1;
}
enum Kind { NONE = 0; TEA = 2; COFFEE = 1; }
extend google.protobuf.FileOptions { Own own = 50000; }
message Own { string b = 1; }
"#;

    let one = one.replacen(
        "import public",
        "import \"google/protobuf/descriptor.proto\";\nimport public",
        1,
    );

    let other = r#"syntax = "proto3";
option (own) = { b: "}" };
import public "google/protobuf/any.proto";
import "google/protobuf/descriptor.proto";
import "google/protobuf/timestamp.proto";
message Order {
  message Item { bytes more = 2; string name = 1 [deprecated = true, json_name = "n"]; };
  Item item = 1;
  map<string, int64> counts = 0x3;
  oneof paid { bool cash = 5; string card = 2; }
  reserved "x";
}
option java_package = "a";
enum Kind { NONE = 0; TEA = 2; COFFEE = 1; }
extend google.protobuf.FileOptions { Own own = 50000; }
message Own { string b = 1; }
"#;

    let form = schema(&one).normal_form().to_owned();
    assert_eq!(schema(other).normal_form(), form);
    assert_eq!(schema(&form).normal_form(), form);
    assert_eq!(schema(&form).incompatibilities(&schema(&one)).unwrap(), []);

    // Records identify messages by index, and an enum's first value is its default.
    let swapped = [
        one.replace("message Own { string b = 1; }", "").replace(
            "message Order {",
            "message Own { string b = 1; }\nmessage Order {",
        ),
        one.replace("TEA = 2; COFFEE = 1;", "COFFEE = 1; TEA = 2;"),
    ];

    for other in swapped {
        assert_ne!(schema(&other).normal_form(), form, "{other}");
    }
}

/// Some clients send protoc's descriptor instead of the source file.
#[test]
fn descriptors_are_accepted_and_printed_as_source() {
    let text = r#"syntax = "proto3";
package shop;
import "google/protobuf/timestamp.proto";
option java_package = "com.shop";
message Order {
  reserved 7, 9 to 11;
  reserved "old";
  int64 id = 1;
  repeated Item items = 2;
  map<string, Item> by_name = 3;
  optional string note = 4 [deprecated = true];
  google.protobuf.Timestamp at = 8;
  oneof paid {
    string card = 5;
    bool cash = 6;
  }
  message Item {
    string name = 1;
    Kind kind = 2;
  }
  enum Kind {
    NONE = 0;
    BOOK = 1;
  }
}
service Shop {
  rpc Buy (Order) returns (stream Order);
}
"#;

    let ParsedSchema::Protobuf(read) = schema(text) else {
        panic!("it is Protobuf")
    };

    let sent = STANDARD.encode(&read.descriptor);
    let described = schema(&sent);
    assert_eq!(described.incompatibilities(&schema(text)).unwrap(), []);
    assert_eq!(schema(text).incompatibilities(&described).unwrap(), []);

    let written = protobuf::text(&sent);
    let ParsedSchema::Protobuf(again) = schema(&written) else {
        panic!("it is Protobuf")
    };

    assert_eq!(protobuf::text(&STANDARD.encode(&again.descriptor)), written);
    assert_eq!(again.normal_form, described.normal_form());
    assert_eq!(protobuf::text(text), text);
}

#[test]
fn invalid_and_oversized_protobuf_schemas_are_rejected() {
    for text in [
        "",
        "message",
        "syntax = \"proto3\"; message M { Nosuch a = 1; }",
        "AAAA",
        "syntax = \"proto3\"; import \"schema.proto\";",
    ] {
        // An empty file is valid, although it defines no messages.
        assert!(
            parse(Language::Protobuf, text, &[]).is_err() || text.is_empty(),
            "{text}"
        );
    }

    let deep = format!(
        "syntax = \"proto3\"; {}{}",
        "message M {".repeat(10_000),
        "}".repeat(10_000)
    );
    assert!(matches!(
        parse(Language::Protobuf, &deep, &[]),
        Err(SchemaError::Invalid(_))
    ));

    let deepest = format!(
        "syntax = \"proto3\"; {}{}",
        "message M {".repeat(190),
        "}".repeat(190)
    );
    let _read_or_refused = parse(Language::Protobuf, &deepest, &[]);
    let long = format!("// {}", "x".repeat(1 << 20));
    assert!(matches!(
        parse(Language::Protobuf, &long, &[]),
        Err(SchemaError::TooLong { .. })
    ));

    let each_other = [
        Reference {
            name: "a.proto",
            text: "syntax = \"proto3\"; import \"b.proto\";",
        },
        Reference {
            name: "b.proto",
            text: "syntax = \"proto3\"; import \"a.proto\";",
        },
    ];

    let text = "syntax = \"proto3\"; import \"a.proto\";";
    assert!(matches!(
        parse(Language::Protobuf, text, &each_other),
        Err(SchemaError::Invalid(_))
    ));
}

/// Without the nesting limits, the first two inputs would overflow the stack and abort the process.
#[test]
fn nesting_is_limited_in_every_syntax() {
    let head = "syntax = 'proto3'; import 'google/protobuf/descriptor.proto'; message A { A a = 1; } \
                extend google.protobuf.FileOptions { A o = 50000; } extend google.protobuf.FieldOptions { A f = 50000; }";
    let nested = |level: &str, depth| {
        format!(
            "option (o) = {{{}{}}};",
            level.repeat(depth),
            "}".repeat(depth)
        )
    };

    let read = |rest: &str| parse(Language::Protobuf, &format!("{head} {rest}"), &[]).map(drop);
    for (rest, message) in [
        (
            nested("a{/*}*/", 100_000),
            expect!["the schema is nested more than 200 levels deep"],
        ),
        (
            format!("option (o){} = {{}};", ".a".repeat(200_000)),
            expect![
                "the name of the Protobuf option that starts with `o` has more than 64 dot-separated parts: shorten it"
            ],
        ),
        (
            nested("a{#}\n", 100_000),
            expect!["the schema is nested more than 200 levels deep"],
        ),
        (
            format!(
                "message B {{ int32 b = 1 [(f){} = {{}}]; }}",
                " . a".repeat(100_000)
            ),
            expect![
                "the name of the Protobuf option that starts with `f` has more than 64 dot-separated parts: shorten it"
            ],
        ),
    ] {
        message.assert_eq(&read(&rest).unwrap_err().to_string());
    }
    read(&"message M {#}\n".repeat(70_000)).unwrap_err();

    read(&nested("a{", 20)).unwrap();
    let flat: String = (1..300)
        .map(|nth| format!("int32 f{nth} = {nth}; // must be < 10\n"))
        .collect();
    read(&format!("message Flat {{ {flat} }}")).unwrap();
}

#[test]
fn namespace_length_is_limited_in_every_language() {
    let long = "a".repeat(100_000);
    let mut errors = String::new();
    for (language, text) in [
        (
            Language::Protobuf,
            format!("package {long}; message A {{}}"),
        ),
        (
            Language::Protobuf,
            format!("package a{}; message A {{}}", ".a".repeat(100)),
        ),
        (
            Language::Protobuf,
            format!("message {long:.300} {{ message {long:.300} {{}} }}"),
        ),
        (
            Language::Avro,
            format!(r#"{{"type":"fixed","size":1,"name":"F","namespace":"{long}"}}"#),
        ),
        (
            Language::Json,
            format!(r#"{{"$id":"http://x/{long:.1500}/","not":{{"$id":"{long:.1500}"}}}}"#),
        ),
    ] {
        let error = parse(language, &text, &[]).unwrap_err().to_string();
        assert!(error.len() < 300, "{text:.40}: {error:.300}");
        errors.push_str(&error);
        errors.push('\n');
    }

    expect![[r#"
        the full name of `aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa`, including its package and enclosing messages, has more than 512 bytes. Use shorter names or less nesting
        the full name of `a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.`, including its package and enclosing messages, has more than 64 dot-separated parts. Use shorter names or less nesting
        the full name of `aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa`, including its package and enclosing messages, has more than 512 bytes. Use shorter names or less nesting
        the name that begins with `aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa` has more than 512 bytes
        an `$id` is too long: together with the `$id`s of the enclosing schemas, it has more than 2048 bytes
    "#]].assert_eq(&errors);
}
