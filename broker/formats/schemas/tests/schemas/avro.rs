//! Tests Avro parsing and compatibility, with cases from the specification and the behaviour of its Java library.

use proptest::prelude::*;
use raftline_schemas::limits::{DEPTH_MAX, INCOMPATIBILITIES_MAX};
use raftline_schemas::{Incompatibility, Language, ParsedSchema, Reference, SchemaError};

fn parse(text: &str, others: &[&str]) -> Result<ParsedSchema, SchemaError> {
    let others: Vec<Reference<'_>> = others
        .iter()
        .map(|text| Reference { name: "", text })
        .collect();
    raftline_schemas::parse(Language::Avro, text, &others)
}

fn schema(text: &str) -> ParsedSchema {
    parse(text, &[]).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn misfits(reader: &ParsedSchema, writer: &ParsedSchema) -> Vec<Incompatibility> {
    reader.incompatibilities(writer).unwrap()
}

/// Builds a record `R`. Each field is given as its name, its type and any further attributes.
fn record(fields: &[(&str, &str, &str)]) -> String {
    let fields: Vec<String> = fields
        .iter()
        .map(|(name, of, more)| format!(r#"{{"name":"{name}","type":{of}{more}}}"#))
        .collect();
    format!(
        r#"{{"type":"record","name":"R","fields":[{}]}}"#,
        fields.join(",")
    )
}

const INT: &str = r#""int""#;
const LONG: &str = r#""long""#;
const STRING: &str = r#""string""#;
const ENUM_AB: &str = r#"{"type":"enum","name":"E","symbols":["A","B"]}"#;
const ENUM_ABC: &str = r#"{"type":"enum","name":"E","symbols":["A","B","C"]}"#;
const ENUM_AB_WITH_DEFAULT: &str =
    r#"{"type":"enum","name":"E","symbols":["A","B"],"default":"A"}"#;
const OTHER_ENUM: &str = r#"{"type":"enum","name":"F","symbols":["A","B"]}"#;
const FIXED_4: &str = r#"{"type":"fixed","name":"X","size":4}"#;
const FIXED_8: &str = r#"{"type":"fixed","name":"X","size":8}"#;
const LIST_OF_INTS: &str = r#"{"type":"record","name":"List","fields":[{"name":"head","type":"int"},{"name":"tail","type":["null","List"]}]}"#;
const LIST_OF_LONGS: &str = r#"{"type":"record","name":"List","fields":[{"name":"head","type":"long"},{"name":"tail","type":["null","List"]}]}"#;

#[test]
fn primitives_are_compatible_with_themselves_and_their_promotions() {
    const KINDS: [&str; 8] = [
        "null", "boolean", "int", "long", "float", "double", "bytes", "string",
    ];

    // The other types that each reader type accepts.
    let wider = |reader: &str| match reader {
        "long" => &["int"][..],
        "float" => &["int", "long"],
        "double" => &["int", "long", "float"],
        "bytes" => &["string"],
        "string" => &["bytes"],
        _ => &[],
    };

    for reader in KINDS {
        for writer in KINDS {
            let quoted = |kind: &str| schema(&format!("\"{kind}\""));
            let found = misfits(&quoted(reader), &quoted(writer));
            let fits = reader == writer || wider(reader).contains(&writer);
            assert_eq!(found.is_empty(), fits, "{reader} reads {writer}: {found:?}");
            assert!(
                found
                    .iter()
                    .all(|found| found.code == "TYPE_MISMATCH" && found.path == "/")
            );
        }
    }
}

/// The reader, the writer, and the expected code and path of each incompatibility.
type Case<'a> = (&'a str, &'a str, &'a [(&'static str, &'a str)]);

#[test]
fn incompatibilities_are_reported_with_code_and_path() {
    let a_int = record(&[("a", INT, "")]);
    let a_long = record(&[("a", LONG, "")]);
    let a_and_b = record(&[("a", INT, ""), ("b", INT, "")]);
    let a_and_default_b = record(&[("a", INT, ""), ("b", INT, r#","default":0"#)]);
    let null_by_default = record(&[
        ("a", INT, ""),
        ("b", r#"["null","int"]"#, r#","default":null"#),
    ]);

    let renamed = record(&[("new", INT, r#","aliases":["a"]"#)]);
    let none = record(&[]);
    let of_enum = |of: &str| record(&[("e", of, "")]);
    let spaced = a_int.replacen(r#""name":"R""#, r#""name":"R","namespace":"n.m""#, 1);
    let other = a_int.replacen(r#""name":"R""#, r#""name":"S""#, 1);
    let once_r = a_int.replacen(r#""name":"R""#, r#""name":"S","aliases":["R"]"#, 1);
    let cases: &[Case<'_>] = &[
        (
            r#"{"type":"array","items":"long"}"#,
            r#"{"type":"array","items":"int"}"#,
            &[],
        ),
        (
            r#"{"type":"array","items":"int"}"#,
            r#"{"type":"array","items":"long"}"#,
            &[("TYPE_MISMATCH", "/items")],
        ),
        (
            r#"{"type":"map","values":"long"}"#,
            r#"{"type":"map","values":"int"}"#,
            &[],
        ),
        (
            r#"{"type":"map","values":"int"}"#,
            r#"{"type":"map","values":"long"}"#,
            &[("TYPE_MISMATCH", "/values")],
        ),
        (
            r#"{"type":"map","values":"int"}"#,
            r#"{"type":"array","items":"int"}"#,
            &[("TYPE_MISMATCH", "/")],
        ),
        (ENUM_ABC, ENUM_AB, &[]),
        (ENUM_AB, ENUM_ABC, &[("MISSING_ENUM_SYMBOLS", "/symbols")]),
        (ENUM_AB_WITH_DEFAULT, ENUM_ABC, &[]),
        (ENUM_AB, OTHER_ENUM, &[("NAME_MISMATCH", "/name")]),
        (INT, ENUM_AB, &[("TYPE_MISMATCH", "/")]),
        (ENUM_AB, INT, &[("TYPE_MISMATCH", "/")]),
        (FIXED_4, FIXED_4, &[]),
        (FIXED_4, FIXED_8, &[("FIXED_SIZE_MISMATCH", "/size")]),
        (r#"["int","string"]"#, INT, &[]),
        (r#"["int","string"]"#, r#"["string","int"]"#, &[]),
        (r#"["long","string"]"#, r#"["int"]"#, &[]),
        (
            r#"["int"]"#,
            r#"["int","boolean"]"#,
            &[("MISSING_UNION_BRANCH", "/1")],
        ),
        (
            r#"["int","null"]"#,
            r#""boolean""#,
            &[("MISSING_UNION_BRANCH", "/")],
        ),
        (LONG, r#"["int","long"]"#, &[]),
        (LONG, r#"["int","float"]"#, &[("TYPE_MISMATCH", "/")]),
        (&none, &a_int, &[]),
        (
            &a_int,
            &none,
            &[("READER_FIELD_MISSING_DEFAULT_VALUE", "/fields/0")],
        ),
        (&a_long, &a_int, &[]),
        (&a_int, &a_long, &[("TYPE_MISMATCH", "/fields/0/type")]),
        (&a_and_default_b, &a_int, &[]),
        (&null_by_default, &a_int, &[]),
        (
            &a_and_b,
            &a_int,
            &[("READER_FIELD_MISSING_DEFAULT_VALUE", "/fields/1")],
        ),
        (&a_int, &a_and_b, &[]),
        (&renamed, &a_int, &[]),
        (
            &a_int,
            &renamed,
            &[("READER_FIELD_MISSING_DEFAULT_VALUE", "/fields/0")],
        ),
        (
            &of_enum(ENUM_AB),
            &of_enum(ENUM_ABC),
            &[("MISSING_ENUM_SYMBOLS", "/fields/0/type/symbols")],
        ),
        (&spaced, &a_int, &[]),
        (&other, &a_int, &[("NAME_MISMATCH", "/name")]),
        (&once_r, &a_int, &[]),
        (LIST_OF_LONGS, LIST_OF_INTS, &[]),
        (
            LIST_OF_INTS,
            LIST_OF_LONGS,
            &[("TYPE_MISMATCH", "/fields/0/type")],
        ),
        // Logical types are compared by their underlying types.
        (r#"{"type":"int","logicalType":"date"}"#, INT, &[]),
        (
            r#"{"type":"long","logicalType":"timestamp-millis"}"#,
            INT,
            &[],
        ),
        (r#"{"type":"string","logicalType":"uuid"}"#, STRING, &[]),
    ];

    for (reader, writer, expected) in cases {
        let found = misfits(&schema(reader), &schema(writer));
        let short: Vec<_> = found
            .iter()
            .map(|found| (found.code, found.path.as_str()))
            .collect();
        assert_eq!(short, *expected, "{reader} reads {writer}: {found:?}");
    }
}

#[test]
fn referenced_types_are_resolved_by_name() {
    let user = r#"{"type":"record","name":"User","namespace":"app","fields":[{"name":"id","type":"long"}]}"#;
    let order = r#"{"type":"record","name":"Order","fields":[{"name":"by","type":"app.User"}]}"#;
    let before = user.replace("long", "int");
    let now = parse(order, &[user]).unwrap();
    let before = parse(order, &[&before]).unwrap();
    assert_eq!(misfits(&now, &before), []);
    let found = misfits(&before, &now);
    assert_eq!(found[0].path, "/fields/0/type/fields/0/type", "{found:?}");
    assert!(parse(order, &[]).is_err());
}

#[test]
fn invalid_and_oversized_avro_schemas_are_rejected() {
    let twice = r#"[{"type":"fixed","name":"F","size":4},{"type":"record","name":"R","fields":[{"name":"f","type":{"type":"fixed","name":"F","size":8}}]}]"#;
    for text in [
        r#"{"type":"record"}"#,
        r#"{"type":"record","name":"R"}"#,
        r#"{"type":"record","name":"a-b","fields":[]}"#,
        r#"{"type":"record","name":"int","fields":[]}"#,
        r#"{"type":"enum","name":"E","symbols":["A","A"]}"#,
        r#"{"type":"enum","name":"E","symbols":["A"],"default":"B"}"#,
        r#"{"type":"record","name":"R","fields":[{"name":"a","type":"int","default":"x"}]}"#,
        r#"{"type":"record","name":"R","fields":[{"name":"a","type":["null","int"],"default":[]}]}"#,
        r#"{"type":"record","name":"R","fields":[{"name":"a","type":{"type":"record","name":"S","fields":[{"name":"b","type":"int"}]},"default":{}}]}"#,
        r#"{"type":"fixed","name":"F","size":-1}"#,
        r#"["int",["null"]]"#,
        r#"["int","int"]"#,
        "1",
        twice,
    ] {
        assert!(
            matches!(parse(text, &[]), Err(SchemaError::Invalid(_))),
            "{text}"
        );
    }

    assert!(matches!(parse("{", &[]), Err(SchemaError::NotJson(_))));
    assert!(
        matches!(parse(r#""nosuch""#, &[]), Err(SchemaError::Unknown(name)) if name == "nosuch")
    );

    let long = format!("\"{}\"", "x".repeat(1 << 20));
    assert!(matches!(
        parse(&long, &[]),
        Err(SchemaError::TooLong { .. })
    ));

    let deep = |levels| {
        format!(
            "{}\"int\"{}",
            r#"{"type":"array","items":"#.repeat(levels),
            "}".repeat(levels)
        )
    };
    assert!(matches!(
        parse(&deep(1000), &[]),
        Err(SchemaError::NotJson(_))
    ));
    assert!(parse(&deep(100), &[]).is_ok());

    // Each record refers to the next by name, so the types are deeply nested although the text is not.
    let longest = chain(DEPTH_MAX / 2 - 1);
    assert_eq!(misfits(&longest, &longest), []);

    let longer = chain(DEPTH_MAX * 2);
    assert!(longer.incompatibilities(&longer).is_err());
}

/// These schemas exhaust the memory or time of other parsers.
#[test]
fn defaults_and_aliases_are_not_expanded() {
    // Each record has two fields of the previous type, both with defaults.
    let doubling: Vec<String> = (0..40)
        .map(|nth| {
            let of = if nth == 0 {
                "int".to_owned()
            } else {
                format!("T{}", nth - 1)
            };
            let default = if nth == 0 { "0" } else { "{}" };
            let field =
                |name: &str| format!(r#"{{"name":"{name}","type":"{of}","default":{default}}}"#);

            format!(
                r#"{{"type":"record","name":"T{nth}","fields":[{},{}]}}"#,
                field("a"),
                field("b")
            )
        })
        .collect();
    let others: Vec<&str> = doubling.iter().map(String::as_str).collect();
    let last = parse(r#""T39""#, &others).unwrap();

    assert_eq!(misfits(&last, &last), []);
    let aliases: Vec<String> = (0..50_000).map(|nth| format!("\"A{nth}\"")).collect();
    let named = schema(&format!(
        r#"{{"type":"record","name":"R","fields":[],"aliases":[{}]}}"#,
        aliases.join(",")
    ));
    assert_eq!(
        misfits(
            &named,
            &schema(r#"{"type":"record","name":"A7","fields":[]}"#)
        ),
        []
    );
}

#[test]
fn null_namespace_survives_normalisation() {
    let text = r#"[{"type":"record","name":"X","fields":[]},{"type":"record","name":"n.R","fields":[{"name":"a","type":".X"},{"name":"b","type":{"type":"fixed","name":"X","size":1}},{"name":"c","type":{"type":"enum","name":"E","namespace":"","symbols":["A"]}}]}]"#;
    let form = schema(text).normal_form().to_owned();
    assert_eq!(schema(&form).normal_form(), form);
    assert_eq!(misfits(&schema(&form), &schema(text)), []);
}

/// Type B refers to type A, and is first compared while A is assumed to be compatible. A turns out to be incompatible,
/// which the enclosing union tolerates by using its branch Z. B has no such alternative, so it must be compared again.
#[test]
fn wrong_assumption_about_a_recursive_type_is_rechecked() {
    let a = |of: &str| {
        format!(
            r#"{{"type":"record","name":"A","fields":[{{"name":"b","type":{{"type":"record","name":"B","fields":[{{"name":"a","type":["null","A"]}}]}}}},{{"name":"x","type":"{of}"}}]}}"#
        )
    };
    let root = |one: &str| {
        schema(&format!(
            r#"{{"type":"record","name":"Root","fields":[{{"name":"one","type":{one}}},{{"name":"two","type":"B"}}]}}"#
        ))
    };

    let z = r#"{"type":"record","name":"Z","aliases":["A"],"fields":[]}"#;
    let found = misfits(&root(&format!("[{},{z}]", a("int"))), &root(&a("string")));
    let places: Vec<(&str, &str)> = found
        .iter()
        .map(|found| (found.code, found.path.as_str()))
        .collect();
    assert_eq!(
        places,
        [(
            "MISSING_UNION_BRANCH",
            "/fields/0/type/fields/0/type/fields/0/type/1"
        )],
        "{found:?}"
    );
}

/// Builds `count` records, in which each one's only field has the next record as its type.
fn chain(count: usize) -> ParsedSchema {
    let one = |nth: usize| {
        let of = if nth + 1 == count {
            "int".to_owned()
        } else {
            format!("T{}", nth + 1)
        };
        format!(r#"{{"type":"record","name":"T{nth}","fields":[{{"name":"f","type":"{of}"}}]}}"#)
    };
    let others: Vec<String> = (1..count).map(one).collect();
    parse(&one(0), &[&format!("[{}]", others.join(","))]).unwrap()
}

#[test]
fn comparison_of_recursive_types_is_bounded() {
    // A cycle of `count` records. Comparing two cycles of coprime lengths visits the product of the lengths.
    let ring = |count: usize| {
        let mut inner = r#""T0""#.to_owned();
        for nth in (0..count).rev() {
            inner = format!(
                r#"{{"type":"record","name":"T{nth}","fields":[{{"name":"f","type":{inner}}}]}}"#
            );
        }
        schema(&inner)
    };
    let found = misfits(&ring(5), &ring(7));
    assert!(
        found.iter().all(|found| found.code == "NAME_MISMATCH") && !found.is_empty(),
        "{found:?}"
    );
    assert!(ring(37).incompatibilities(&ring(41)).is_err());
}

#[test]
fn reported_incompatibilities_are_limited() {
    // Each record contains the next one twice, so 2^30 paths lead to the incompatible field.
    let doubling = |last: &str| {
        let mut inner = format!("\"{last}\"");
        for nth in (0..30).rev() {
            inner = format!(
                r#"{{"type":"record","name":"T{nth}","fields":[{{"name":"a","type":{inner}}},{{"name":"b","type":{again}}}]}}"#,
                again = if nth == 29 {
                    format!("\"{last}\"")
                } else {
                    format!("\"T{}\"", nth + 1)
                },
            );
        }

        schema(&inner)
    };
    let found = misfits(&doubling("int"), &doubling("long"));

    assert_eq!(found.len(), INCOMPATIBILITIES_MAX);
}

#[test]
fn equivalent_texts_have_the_same_normal_form() {
    let alike: &[&[&str]] = &[
        &[r#""int""#, r#" { "type" : "int" } "#],
        &[
            r#"{"type":"record","name":"R","namespace":"a.b","doc":"d","fields":[{"name":"f","type":"E"}]}"#
                .replace("\"E\"", ENUM_AB)
                .leak(),
            r#"{"doc":"d","fields":[{"order":"ascending","type":{"symbols":["A","B"],"name":"a.b.E","type":"enum"},"name":"f"}],"name":"a.b.R","type":"record"}"#,
        ],
    ];

    for texts in alike {
        let forms: Vec<String> = texts
            .iter()
            .map(|text| parse(text, &[]).unwrap().normal_form().to_owned())
            .collect();
        assert!(forms.windows(2).all(|two| two[0] == two[1]), "{forms:#?}");

        // The normal form is a valid schema, and normalising it again changes nothing.
        assert_eq!(
            parse(&forms[0], &[]).unwrap().normal_form().to_owned(),
            forms[0]
        );
    }

    let documented = record(&[("a", INT, r#","doc":"x""#)]);
    let forms = [
        record(&[("a", INT, "")]),
        documented,
        record(&[("a", INT, r#","default":1"#)]),
    ];
    let forms = forms.map(|text| parse(&text, &[]).unwrap().normal_form().to_owned());
    assert!(forms[0] != forms[1] && forms[1] != forms[2] && forms[0] != forms[2]);
}

/// A generated schema. Records are named after their position, so that all names are unique.
#[derive(Clone, Debug)]
enum Shape {
    Plain(&'static str),
    Array(Box<Shape>),
    Map(Box<Shape>),
    Optional(Box<Shape>),
    Record(Vec<Shape>),
}

impl Shape {
    fn text(&self, place: &str) -> String {
        match self {
            Self::Plain(kind) => format!("\"{kind}\""),
            Self::Array(items) => format!(r#"{{"type":"array","items":{}}}"#, items.text(place)),
            Self::Map(values) => format!(r#"{{"type":"map","values":{}}}"#, values.text(place)),
            Self::Optional(of) => match **of {
                Self::Optional(_) => of.text(place),
                _ => format!(r#"["null",{}]"#, of.text(place)),
            },
            Self::Record(fields) => {
                let fields: Vec<String> = fields
                    .iter()
                    .enumerate()
                    .map(|(nth, field)| {
                        let of = field.text(&format!("{place}_{nth}"));
                        format!(r#"{{"name":"f{nth}","type":{of}}}"#)
                    })
                    .collect();

                format!(
                    r#"{{"type":"record","name":"R{place}","fields":[{}]}}"#,
                    fields.join(",")
                )
            }
        }
    }
}

fn shapes() -> impl Strategy<Value = Shape> {
    let plain = prop::sample::select(
        &[
            "boolean", "int", "long", "float", "double", "bytes", "string",
        ][..],
    );

    plain
        .prop_map(Shape::Plain)
        .prop_recursive(4, 24, 4, |inner| {
            prop_oneof![
                inner.clone().prop_map(|of| Shape::Array(Box::new(of))),
                inner.clone().prop_map(|of| Shape::Map(Box::new(of))),
                inner.clone().prop_map(|of| Shape::Optional(Box::new(of))),
                prop::collection::vec(inner, 0..4).prop_map(Shape::Record),
            ]
        })
}

proptest! {
    #[test]
    fn random_schemas_are_compatible_with_themselves_and_relaxed_readers(shape in shapes(), more in shapes()) {
        let text = shape.text("");
        let own = schema(&shape.text(""));
        let form = parse(&text, &[]).unwrap().normal_form().to_owned();
        prop_assert_eq!(&parse(&form, &[]).unwrap().normal_form().to_owned(), &form);
        prop_assert_eq!(misfits(&schema(&form), &own), []);
        prop_assert_eq!(misfits(&own, &own), []);
        // A reader may have fewer fields, or also accept null.
        let fields = |count: usize| Shape::Record([&shape, &more][..count].iter().copied().cloned().collect());
        let one = schema(&fields(1).text(""));
        let two = schema(&fields(2).text(""));
        prop_assert_eq!(misfits(&one, &two), []);
        let missing = misfits(&two, &one);
        prop_assert_eq!(missing.len(), 1);
        prop_assert_eq!(missing[0].code, "READER_FIELD_MISSING_DEFAULT_VALUE");
        let optional = schema(&Shape::Optional(Box::new(shape)).text(""));
        prop_assert_eq!(misfits(&optional, &own), []);
    }
}
