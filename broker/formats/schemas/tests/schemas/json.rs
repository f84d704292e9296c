//! Tests JSON Schema parsing and compatibility. The verdicts and codes follow the examples that Confluent's registry
//! publishes, but the schemas are different.

use proptest::prelude::*;
use raftline_schemas::{Incompatibility, Language, ParsedSchema, Reference, SchemaError, parse};
use serde_json::{Value, json};

fn schema(text: &str) -> ParsedSchema {
    parse(Language::Json, text, &[]).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn misfits(old: &str, new: &str) -> Vec<Incompatibility> {
    schema(new).incompatibilities(&schema(old)).unwrap()
}

/// The old schema, the new schema, and the expected incompatibility codes.
type Case = (&'static str, &'static str, &'static [&'static str]);

fn check(cases: &[Case]) {
    for (old, new, expected) in cases {
        let found = misfits(old, new);
        let codes: Vec<&str> = found.iter().map(|found| found.code).collect();
        assert_eq!(codes, *expected, "old {old}, new {new}: {found:?}");
    }
}

#[test]
fn values_are_compared_by_type_and_bounds() {
    check(&[
        (
            r#"{"type":"string"}"#,
            r#"{"type":"string","title":"a name","description":"of somebody"}"#,
            &[],
        ),
        (
            r#"{"type":"string"}"#,
            r#"{"type":"number"}"#,
            &["TYPE_CHANGED"],
        ),
        (r#"{"type":"string"}"#, "{}", &[]),
        ("{}", r#"{"type":"string"}"#, &["TYPE_CHANGED"]),
        ("false", r#"{"type":"string"}"#, &[]),
        (r#"{"type":"string"}"#, "false", &["TYPE_CHANGED"]),
        (r#"{"type":"integer"}"#, r#"{"type":"number"}"#, &[]),
        (
            r#"{"type":"number"}"#,
            r#"{"type":"integer"}"#,
            &["TYPE_NARROWED"],
        ),
        (r#"{"type":"string"}"#, r#"{"type":["string","null"]}"#, &[]),
        (
            r#"{"type":["string","null"]}"#,
            r#"{"type":"string"}"#,
            &["TYPE_CHANGED"],
        ),
        (
            r#"{"type":"string","maxLength":5}"#,
            r#"{"type":"string","maxLength":6}"#,
            &[],
        ),
        (
            r#"{"type":"string","maxLength":5}"#,
            r#"{"type":"string"}"#,
            &[],
        ),
        (
            r#"{"type":"string"}"#,
            r#"{"type":"string","maxLength":5}"#,
            &["MAX_LENGTH_ADDED"],
        ),
        (
            r#"{"type":"string","maxLength":5}"#,
            r#"{"type":"string","maxLength":4}"#,
            &["MAX_LENGTH_DECREASED"],
        ),
        (
            r#"{"type":"string","minLength":5}"#,
            r#"{"type":"string","minLength":4}"#,
            &[],
        ),
        (
            r#"{"type":"string"}"#,
            r#"{"type":"string","minLength":1}"#,
            &["MIN_LENGTH_ADDED"],
        ),
        (
            r#"{"type":"string","minLength":1}"#,
            r#"{"type":"string","minLength":2}"#,
            &["MIN_LENGTH_INCREASED"],
        ),
        (
            r#"{"type":"string","pattern":"^a"}"#,
            r#"{"type":"string"}"#,
            &[],
        ),
        (
            r#"{"type":"string"}"#,
            r#"{"type":"string","pattern":"^a"}"#,
            &["PATTERN_ADDED"],
        ),
        (
            r#"{"type":"string","pattern":"^a"}"#,
            r#"{"type":"string","pattern":"^b"}"#,
            &["PATTERN_CHANGED"],
        ),
        (
            r#"{"type":"number","maximum":9}"#,
            r#"{"type":"number","maximum":10}"#,
            &[],
        ),
        (
            r#"{"type":"number","maximum":9}"#,
            r#"{"type":"number","maximum":8}"#,
            &["MAXIMUM_DECREASED"],
        ),
        (
            r#"{"type":"number"}"#,
            r#"{"type":"number","maximum":8}"#,
            &["MAXIMUM_ADDED"],
        ),
        (
            r#"{"type":"number","minimum":9}"#,
            r#"{"type":"number","minimum":10}"#,
            &["MINIMUM_INCREASED"],
        ),
        (
            r#"{"type":"number"}"#,
            r#"{"type":"number","minimum":0}"#,
            &["MINIMUM_ADDED"],
        ),
        (
            r#"{"type":"number"}"#,
            r#"{"type":"number","exclusiveMinimum":0}"#,
            &["EXCLUSIVE_MINIMUM_ADDED"],
        ),
        (
            r#"{"type":"number","exclusiveMaximum":9}"#,
            r#"{"type":"number","exclusiveMaximum":8}"#,
            &["EXCLUSIVE_MAXIMUM_DECREASED"],
        ),
        (
            r#"{"type":"number"}"#,
            r#"{"type":"number","multipleOf":10}"#,
            &["MULTIPLE_OF_ADDED"],
        ),
        (
            r#"{"type":"number","multipleOf":10}"#,
            r#"{"type":"number","multipleOf":2.5}"#,
            &[],
        ),
        (
            r#"{"type":"number","multipleOf":0.1}"#,
            r#"{"type":"number","multipleOf":0.3}"#,
            &["MULTIPLE_OF_EXPANDED"],
        ),
        (
            r#"{"type":"number","multipleOf":10}"#,
            r#"{"type":"number","multipleOf":7}"#,
            &["MULTIPLE_OF_CHANGED"],
        ),
        (r#"{"enum":["a","b"]}"#, r#"{"enum":["c","b","a"]}"#, &[]),
        (
            r#"{"enum":["a","b"]}"#,
            r#"{"enum":["a"]}"#,
            &["ENUM_ARRAY_NARROWED"],
        ),
        (
            r#"{"enum":["a","b"]}"#,
            r#"{"enum":["a","c"]}"#,
            &["ENUM_ARRAY_CHANGED"],
        ),
        (r#"{"const":1}"#, r#"{"const":1}"#, &[]),
        (r#"{"const":1}"#, r#"{"const":2}"#, &["ENUM_ARRAY_CHANGED"]),
        (
            r#"{"not":{"type":"string","maxLength":5}}"#,
            r#"{"not":{"type":"string","maxLength":4}}"#,
            &[],
        ),
        (
            r#"{"not":{"type":"string"}}"#,
            r#"{"not":{}}"#,
            &["NOT_TYPE_EXTENDED"],
        ),
        // In draft 4, a boolean makes a bound exclusive.
        (
            r#"{"$schema":"http://json-schema.org/draft-04/schema#","type":"number","minimum":0}"#,
            r#"{"$schema":"http://json-schema.org/draft-04/schema#","type":"number","minimum":0,"exclusiveMinimum":true}"#,
            &["EXCLUSIVE_MINIMUM_ADDED"],
        ),
    ]);
}

#[test]
fn property_changes_depend_on_the_content_model() {
    const OPEN: &str = r#"{"type":"object","properties":{"a":{"type":"string"}}}"#;
    const OPEN_AND_B: &str =
        r#"{"type":"object","properties":{"a":{"type":"string"},"b":{"type":"string"}}}"#;

    const CLOSED: &str =
        r#"{"type":"object","properties":{"a":{"type":"string"}},"additionalProperties":false}"#;

    const CLOSED_AND_B: &str = r#"{"type":"object","properties":{"a":{"type":"string"},"b":{"type":"string"}},"additionalProperties":false}"#;
    const TEXTS: &str = r#"{"type":"object","properties":{"a":{"type":"string"}},"additionalProperties":{"type":"string"}}"#;
    const TEXTS_AND_NUMBER: &str = r#"{"type":"object","properties":{"a":{"type":"string"},"b":{"type":"number"}},"additionalProperties":{"type":"string"}}"#;
    const TEXTS_AND_B: &str = r#"{"type":"object","properties":{"a":{"type":"string"},"b":{"type":"string"}},"additionalProperties":{"type":"string"}}"#;
    const NEEDS_A: &str =
        r#"{"type":"object","properties":{"a":{"type":"string"}},"required":["a"]}"#;

    const NEEDS_A_OR_X: &str =
        r#"{"type":"object","properties":{"a":{"type":"string","default":"x"}},"required":["a"]}"#;

    const CLOSED_NEEDS_B: &str = r#"{"type":"object","properties":{"a":{"type":"string"},"b":{"type":"string"}},"required":["b"],"additionalProperties":false}"#;
    const MODERN_CLOSED: &str = r#"{"$schema":"https://json-schema.org/draft/2020-12/schema","type":"object","properties":{"a":{"type":"string"}},"unevaluatedProperties":false}"#;
    const MODERN_OPEN: &str = r#"{"$schema":"https://json-schema.org/draft/2020-12/schema","type":"object","properties":{"a":{"type":"string"}}}"#;

    check(&[
        (OPEN_AND_B, OPEN, &[]),
        (
            OPEN,
            OPEN_AND_B,
            &["OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL"],
        ),
        (
            OPEN,
            r#"{"type":"object","properties":{"a":{"type":"string"},"b":{}}}"#,
            &[],
        ),
        (CLOSED, CLOSED_AND_B, &[]),
        (
            CLOSED_AND_B,
            CLOSED,
            &["PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL"],
        ),
        (
            CLOSED,
            CLOSED_NEEDS_B,
            &["REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL"],
        ),
        (TEXTS, TEXTS_AND_B, &[]),
        (TEXTS_AND_B, TEXTS, &[]),
        (
            TEXTS,
            TEXTS_AND_NUMBER,
            &[
                "TYPE_CHANGED",
                "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
            ],
        ),
        (
            TEXTS_AND_NUMBER,
            TEXTS,
            &[
                "TYPE_CHANGED",
                "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
            ],
        ),
        (CLOSED, OPEN, &[]),
        (OPEN, CLOSED, &["ADDITIONAL_PROPERTIES_REMOVED"]),
        (OPEN, TEXTS, &["ADDITIONAL_PROPERTIES_NARROWED"]),
        (NEEDS_A, OPEN, &[]),
        (OPEN, NEEDS_A, &["REQUIRED_ATTRIBUTE_ADDED"]),
        (OPEN, NEEDS_A_OR_X, &[]),
        (
            r#"{"type":"object"}"#,
            r#"{"type":"object","maxProperties":2}"#,
            &["MAX_PROPERTIES_ADDED"],
        ),
        (
            r#"{"type":"object"}"#,
            r#"{"type":"object","minProperties":2}"#,
            &["MIN_PROPERTIES_ADDED"],
        ),
        (
            r#"{"type":"object","dependencies":{"a":["b"]}}"#,
            r#"{"type":"object","dependencies":{"a":["b","c"]}}"#,
            &["DEPENDENCY_ARRAY_EXTENDED"],
        ),
        (
            r#"{"type":"object","dependencies":{"a":["b","c"]}}"#,
            r#"{"type":"object","dependencies":{"a":["b"]}}"#,
            &[],
        ),
        (
            r#"{"type":"object"}"#,
            r#"{"type":"object","dependencies":{"a":{"required":["b"]}}}"#,
            &["DEPENDENCY_SCHEMA_ADDED"],
        ),
        (
            r#"{"type":"object","patternProperties":{"^s":{"type":"string"}},"additionalProperties":false}"#,
            r#"{"type":"object","properties":{"size":{"type":"string"}},"patternProperties":{"^s":{"type":"string"}},"additionalProperties":false}"#,
            &[],
        ),
        (MODERN_CLOSED, MODERN_OPEN, &[]),
        (
            MODERN_OPEN,
            MODERN_CLOSED,
            &["UNEVALUATED_PROPERTIES_REMOVED"],
        ),
    ]);
}

#[test]
fn array_items_and_combinators_are_compared() {
    const PAIR: &str =
        r#"{"type":"array","items":[{"type":"string"},{"type":"number"}],"additionalItems":false}"#;

    const ONE: &str = r#"{"type":"array","items":[{"type":"string"}],"additionalItems":false}"#;
    const ONE_AND_MORE: &str = r#"{"type":"array","items":[{"type":"string"}]}"#;

    check(&[
        (
            r#"{"type":"array","items":{"type":"integer"}}"#,
            r#"{"type":"array","items":{"type":"number"}}"#,
            &[],
        ),
        (
            r#"{"type":"array","items":{"type":"string"}}"#,
            r#"{"type":"array","items":{"type":"number"}}"#,
            &["TYPE_CHANGED"],
        ),
        (
            r#"{"type":"array"}"#,
            r#"{"type":"array","uniqueItems":true}"#,
            &["UNIQUE_ITEMS_ADDED"],
        ),
        (
            r#"{"type":"array","maxItems":5}"#,
            r#"{"type":"array","maxItems":4}"#,
            &["MAX_ITEMS_DECREASED"],
        ),
        (
            r#"{"type":"array"}"#,
            r#"{"type":"array","minItems":4}"#,
            &["MIN_ITEMS_ADDED"],
        ),
        (ONE, PAIR, &[]),
        (PAIR, ONE, &["ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL"]),
        (PAIR, ONE_AND_MORE, &[]),
        (ONE_AND_MORE, ONE, &["ADDITIONAL_ITEMS_REMOVED"]),
        (
            ONE_AND_MORE,
            r#"{"type":"array","items":[{"type":"string"},{"type":"number"}]}"#,
            &["ITEM_ADDED_TO_OPEN_CONTENT_MODEL"],
        ),
        (
            r#"{"oneOf":[{"type":"string"}]}"#,
            r#"{"oneOf":[{"type":"number"},{"type":"string"}]}"#,
            &[],
        ),
        (
            r#"{"oneOf":[{"type":"number"},{"type":"string"}]}"#,
            r#"{"oneOf":[{"type":"string"}]}"#,
            &["SUM_TYPE_NARROWED"],
        ),
        (
            r#"{"allOf":[{"type":"string"},{"maxLength":5}]}"#,
            r#"{"allOf":[{"type":"string"}]}"#,
            &[],
        ),
        (
            r#"{"allOf":[{"type":"string"}]}"#,
            r#"{"allOf":[{"type":"string"},{"maxLength":5}]}"#,
            &["PRODUCT_TYPE_EXTENDED"],
        ),
        (
            r#"{"oneOf":[{"type":"string"},{"type":"number"}]}"#,
            r#"{"anyOf":[{"type":"string"},{"type":"number"}]}"#,
            &[],
        ),
        (
            r#"{"anyOf":[{"type":"string"},{"type":"number"}]}"#,
            r#"{"oneOf":[{"type":"string"},{"type":"number"}]}"#,
            &["COMBINED_TYPE_CHANGED"],
        ),
        (
            r#"{"anyOf":[{"type":"string"},{"type":"number"}]}"#,
            r#"{"anyOf":[{"type":"boolean"},{"type":"number"}]}"#,
            &["COMBINED_TYPE_SUBSCHEMAS_CHANGED"],
        ),
        // Each old subschema needs its own new one, so the first match must be reassigned.
        (
            r#"{"anyOf":[{"type":"integer"},{"type":"number","maximum":5}]}"#,
            r#"{"anyOf":[{"type":"number"},{"type":"integer"}]}"#,
            &[],
        ),
    ]);
}

#[test]
fn recursive_and_circular_references_are_followed() {
    let list = |of: &str| {
        format!(
            r##"{{"definitions":{{"list":{{"type":"object","properties":{{"head":{{"type":"{of}"}},"tail":{{"anyOf":[{{"type":"null"}},{{"$ref":"#/definitions/list"}}]}}}},"additionalProperties":false}}}},"$ref":"#/definitions/list"}}"##
        )
    };
    assert_eq!(misfits(&list("integer"), &list("number")), []);

    let found = misfits(&list("string"), &list("number"));
    assert_eq!(found[0].code, "TYPE_CHANGED", "{found:?}");
    assert_eq!(found[0].path, "/properties/head");

    // The references form a cycle with no actual schema in it.
    let circle = r##"{"definitions":{"a":{"$ref":"#/definitions/b"},"b":{"$ref":"#/definitions/a"}},"$ref":"#/definitions/a"}"##;
    assert_eq!(misfits(circle, circle), []);
}

#[test]
fn references_are_supplied_and_never_fetched() {
    let user = |of: &str| format!(r#"{{"type":"object","properties":{{"id":{{"type":"{of}"}}}}}}"#);
    for order in [
        r#"{"type":"object","properties":{"by":{"$ref":"user.json"}}}"#,
        r#"{"$id":"https://example.com/orders/order.json","type":"object","properties":{"by":{"$ref":"user.json"}}}"#,
        r#"{"$schema":"https://json-schema.org/draft/2020-12/schema","type":"object","properties":{"by":{"$ref":"user.json"}}}"#,
    ] {
        let order_of = |user: &str| {
            parse(
                Language::Json,
                order,
                &[Reference {
                    name: "user.json",
                    text: user,
                }],
            )
        };
        let old = order_of(&user("integer")).unwrap();
        let new = order_of(&user("string")).unwrap();

        assert_eq!(
            new.incompatibilities(&old).unwrap()[0].path,
            "/properties/by/properties/id",
            "{order}"
        );
        assert!(
            matches!(parse(Language::Json, order, &[]), Err(SchemaError::Unknown(name)) if name.ends_with("user.json"))
        );
    }

    for place in ["file:///etc/hostname", "http://127.0.0.1:1/x.json"] {
        let text = json!({ "$ref": place }).to_string();
        assert!(
            matches!(
                parse(Language::Json, &text, &[]),
                Err(SchemaError::Unknown(_))
            ),
            "{place}"
        );
    }
}

#[test]
fn invalid_and_oversized_json_schemas_are_rejected() {
    for text in [
        "",
        "{",
        "1",
        r#"{"type":"nosuch"}"#,
        r#"{"properties":1}"#,
        r##"{"$ref":"#/nowhere"}"##,
    ] {
        assert!(parse(Language::Json, text, &[]).is_err(), "{text}");
    }

    let deep = format!("{}true{}", r#"{"not":"#.repeat(1000), "}".repeat(1000));
    assert!(matches!(
        parse(Language::Json, &deep, &[]),
        Err(SchemaError::NotJson(_))
    ));

    let long = format!(r#"{{"title":"{}"}}"#, "x".repeat(1 << 20));
    assert!(matches!(
        parse(Language::Json, &long, &[]),
        Err(SchemaError::TooLong { .. })
    ));

    // A thousand subschemas would each be compared with a thousand others.
    let each = |from: usize| {
        let parts: Vec<Value> = (from..from + 1000)
            .map(|nth| json!({ "const": nth }))
            .collect();
        schema(&json!({ "anyOf": parts }).to_string())
    };
    assert!(each(0).incompatibilities(&each(1000)).is_err());

    // A chain of references that is too long for any stack.
    let names: serde_json::Map<String, Value> = (0..20_000)
        .map(|nth| {
            (
                format!("d{nth}"),
                json!({ "items": { "$ref": format!("#/definitions/d{}", nth + 1) } }),
            )
        })
        .chain([("d20000".to_owned(), json!(true))])
        .collect();
    let chain = schema(&json!({ "definitions": names, "$ref": "#/definitions/d0" }).to_string());
    assert!(chain.incompatibilities(&chain).is_err());
}

#[test]
fn stored_text_keeps_the_member_order() {
    let text = r#" { "b" : "a  \" : {", "a" : [ 1.0 , true ] } "#;
    assert_eq!(
        raftline_schemas::stored_text(Language::Json, text),
        r#"{"b":"a  \" : {","a":[1.0,true]}"#
    );
}

#[test]
fn normal_form_ignores_the_member_order() {
    let one = schema(r#"{"type":"string","title":"a"}"#);
    let other = schema(r#" { "title" : "a", "type" : "string" } "#);
    assert_eq!(one.normal_form(), other.normal_form());
    assert_ne!(
        one.normal_form(),
        schema(r#"{"type":"string","title":"b"}"#).normal_form()
    );
}

fn schemas() -> impl Strategy<Value = Value> {
    let bound = || prop::option::of(0..9_u32);
    let leaf = prop_oneof![
        Just(json!(true)),
        Just(json!({ "type": "boolean" })),
        (bound(), bound()).prop_map(|(max, min)| {
            let mut schema = json!({ "type": "string" });
            if let Some(max) = max {
                schema["maxLength"] = max.into();
            }
            if let Some(min) = min {
                schema["minLength"] = min.into();
            }
            schema
        }),
        (bound(), any::<bool>()).prop_map(|(max, is_integer)| {
            let mut schema = json!({ "type": if is_integer { "integer" } else { "number" } });
            if let Some(max) = max {
                schema["maximum"] = max.into();
            }
            schema
        }),
        prop::collection::btree_set(0..5_u8, 1..4).prop_map(|values| json!({ "enum": values })),
    ];

    leaf.prop_recursive(4, 32, 4, |inner| {
        prop_oneof![
            inner.clone().prop_map(|items| json!({ "type": "array", "items": items })),
            inner.clone().prop_map(|schema| json!({ "not": schema })),
            (
                prop::sample::select(&["allOf", "anyOf", "oneOf"][..]),
                prop::collection::vec(inner.clone(), 1..4)
            )
                .prop_map(|(how, parts)| json!({ how: parts })),
            (prop::collection::btree_map("[a-c]", inner, 0..4), any::<bool>()).prop_map(
                |(members, is_open)| {
                    json!({ "type": "object", "properties": members, "additionalProperties": is_open })
                }
            ),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn random_schemas_are_compatible_with_themselves(value in schemas()) {
        let schema = schema(&value.to_string());
        prop_assert_eq!(schema.incompatibilities(&schema).unwrap(), []);
    }

    /// If the schemas are compatible, every value that is valid under the old schema must be valid under the new one.
    /// The test excludes `oneOf`, where adding a subschema can make a value match twice and so become invalid.
    #[test]
    fn compatible_schema_accepts_every_previously_valid_value(
        old in schemas(),
        new in schemas(),
        values in prop::collection::vec(values(), 20),
    ) {
        prop_assume!(!new.to_string().contains("oneOf") && !old.to_string().contains("not"));
        if schema(&new.to_string()).incompatibilities(&schema(&old.to_string())).unwrap().is_empty() {
            let old_check = jsonschema::validator_for(&old).unwrap();
            let new_check = jsonschema::validator_for(&new).unwrap();
            for value in values {
                prop_assert!(!old_check.is_valid(&value) || new_check.is_valid(&value), "{} is compatible with {}, but rejects {}", new, old, value);
            }
        }
    }
}

fn values() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        any::<bool>().prop_map(Value::from),
        (0..9_u8).prop_map(Value::from),
        (0..9_u8).prop_map(|halves| json!(f64::from(halves) / 2.0)),
        "[a-c]{0,9}".prop_map(Value::from),
    ];

    leaf.prop_recursive(3, 12, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            prop::collection::btree_map("[a-c]", inner, 0..3).prop_map(|members| json!(members)),
        ]
    })
}
