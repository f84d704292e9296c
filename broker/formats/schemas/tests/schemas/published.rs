//! Runs the compatibility cases that other registries publish with their source: a reader, a writer, and the verdict.
//! The JSON Schema and Protobuf cases come from Confluent's registry (`diff-*-examples*.json` of its providers). The
//! Avro cases come from Karapace (`test_avro_compatibility.py`), with the verdicts of Avro's Python library.

use raftline_schemas::{Language, Reference, parse};
use serde_json::Value;

/// Runs a file of cases. Each has the reader, the writer, the verdict, and optionally the references of the reader and
/// of the writer.
fn check(language: Language, cases: &str, at_least: usize) {
    let cases: Vec<Value> = serde_json::from_str(cases).unwrap();
    assert!(cases.len() >= at_least, "{}", cases.len());

    let mut wrong = Vec::new();
    for (case, nth) in cases.iter().zip(1..) {
        let read = |schema: &Value, others: &Value| {
            let text = if let (Language::Protobuf, Value::String(text)) = (language, schema) {
                text.clone()
            } else {
                schema.to_string()
            };

            let others: Vec<Reference<'_>> = others
                .as_array()
                .into_iter()
                .flatten()
                .map(|other| Reference {
                    name: other[0].as_str().unwrap(),
                    text: other[1].as_str().unwrap(),
                })
                .collect();
            parse(language, &text, &others)
        };

        match (read(&case[0], &case[3]), read(&case[1], &case[4])) {
            (Ok(reader), Ok(writer)) => {
                let found = reader.incompatibilities(&writer).unwrap();
                if found.is_empty() != case[2] {
                    wrong.push(format!("{nth}: {found:?}"));
                }
            }
            (reader, writer) => {
                wrong.push(format!("{nth}: {:?}, {:?}", reader.err(), writer.err()))
            }
        }
    }

    assert!(
        wrong.is_empty(),
        "{} of {} cases have the wrong verdict:\n{}",
        wrong.len(),
        cases.len(),
        wrong.join("\n")
    );
}

#[test]
fn published_avro_cases_pass() {
    check(Language::Avro, include_str!("../published/avro.json"), 100);
}

#[test]
fn published_json_schema_cases_pass() {
    check(Language::Json, include_str!("../published/json.json"), 50);
}

#[test]
fn published_protobuf_cases_pass() {
    check(
        Language::Protobuf,
        include_str!("../published/protobuf.json"),
        50,
    );
}
