//! Converts record values between JSON and the wire format of Confluent's serializers: a schema id followed by the
//! encoded data.

mod avro_schema;

use super::avro_json;
use super::avro_limits::LimitCheck;
use crate::failure::{Code, OrCode as _, fail, failure};
use crate::input::ONE_OBJECT_PER_LINE;
use anyhow::{Context as _, anyhow};
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::writer::datum::GenericDatumWriter;
use bytes::Bytes;
use prost_reflect::prost::Message as _;
use prost_reflect::{DynamicMessage, FileDescriptor, MessageDescriptor};
use raftline_client::descriptions::{RegisteredSchema, SchemaReference};
use raftline_client::{Admin, AdminError, ConsumedRecord, SchemaName};
use raftline_proto::ids::SchemaId;
use raftline_schemas::{Language, Reference, SchemaError, framing, json, protobuf};
use serde_json::Value;
use std::collections::{HashMap, HashSet};

/// An encoder and decoder for one registered schema.
pub struct Codec {
    id: u32,
    kind: Kind,
}

enum Kind {
    Avro {
        schema: Box<apache_avro::Schema>,
        others: Vec<apache_avro::Schema>,
    },
    /// A JSON Schema's validator, or the error from building it. The error is reported only when encoding. Records can
    /// therefore still be read if their schema was imported from another registry and is not supported.
    Json(Box<Result<json::Validator, SchemaError>>),
    Protobuf {
        file: FileDescriptor,
        message: Option<MessageDescriptor>,
    },
}

impl Codec {
    /// Creates an encoder from a subject's latest schema. For Protobuf, `message` names the message type, and may be
    /// omitted if the file has only one.
    ///
    /// # Errors
    /// The subject or the message does not exist.
    pub async fn of_subject(
        admin: &Admin,
        subject: &str,
        message: Option<&str>,
    ) -> anyhow::Result<Self> {
        if subject.starts_with(":.") && !subject.starts_with(":.:") {
            fail!(
                Code::InvalidArgument,
                "--schema cannot use subject {subject}, because it is in a non-default schema context (a \
                 separate namespace of schema ids), and consumers would get the wrong schema. Use a subject \
                 without a `:.CONTEXT:` prefix"
            );
        }

        let found = admin
            .schema(&SchemaName::Latest(subject.to_owned()))
            .await?;
        let mut codec = Self::new(admin, found).await?;

        match (&mut codec.kind, message) {
            (Kind::Protobuf { file, message }, wanted) => {
                *message = Some(select_message(file, wanted)?)
            }
            (_, Some(_)) => {
                fail!(
                    Code::InvalidArgument,
                    "--schema-message requires Protobuf, but {subject} has another schema type"
                )
            }
            (_, None) => {}
        }

        Ok(codec)
    }

    async fn new(admin: &Admin, found: RegisteredSchema) -> anyhow::Result<Self> {
        let schema = found.schema.unwrap_or_default();
        let others = referenced(admin, &schema.references).await?;
        let others: Vec<Reference<'_>> = others
            .iter()
            .map(|(name, text)| Reference { name, text })
            .collect();

        let language = Language::named(&schema.language);
        let language = language.ok_or_else(|| {
            failure!(
                Code::SchemaRefused,
                "schema {} is written in {}, which this CLI does not support. It supports Avro, JSON \
                 Schema and Protobuf; omit --schema to use raw bytes",
                found.id,
                schema.language
            )
        })?;

        let kind = match language {
            Language::Avro => {
                let (schema, others) = avro_schema::parse(&schema.text, &others)?;
                Kind::Avro {
                    schema: Box::new(schema),
                    others,
                }
            }
            Language::Json => Kind::Json(Box::new(json::validator(&schema.text, &others))),
            Language::Protobuf => Kind::Protobuf {
                file: protobuf::file(&schema.text, &others)?,
                message: None,
            },
        };

        Ok(Self { id: found.id, kind })
    }

    /// Encodes a JSON value with this schema, in the wire format of Confluent's serializers.
    ///
    /// # Errors
    /// The text is not JSON, or does not match the schema.
    pub fn encode(&self, text: &[u8]) -> anyhow::Result<Vec<u8>> {
        let mut bytes = framing::head(self.id).to_vec();
        match &self.kind {
            Kind::Avro { schema, others } => {
                let value = parse_json(text)?;
                let all: Vec<&apache_avro::Schema> =
                    [&**schema].into_iter().chain(others).collect();
                let mut types = avro_json::Types::new();
                for schema in all.iter() {
                    avro_json::collect_types(schema, &mut types);
                }

                let written = avro_json::from_json(&value, schema, &types).map_err(mismatch)?;
                GenericDatumWriter::builder(schema)
                    .schemata(all)?
                    .build()?
                    .write_value(&mut bytes, written)
                    .map_err(mismatch)?;
            }
            Kind::Json(validator) => {
                let value = parse_json(text)?;
                let validator = (**validator).as_ref().map_err(|error| {
                    failure!(
                        Code::SchemaRefused,
                        "schema {} is invalid or unsupported, so records cannot be validated against it. \
                         Register a corrected schema.\nThe JSON Schema validator reports this fault in the \
                         schema itself: {error}",
                        self.id
                    )
                })?;
                if let Err(error) = validator.validate(&value) {
                    return Err(mismatch(anyhow!("at `{}`: {error}", error.instance_path())));
                }

                bytes.extend_from_slice(text);
            }
            Kind::Protobuf { message, .. } => {
                let kind = message
                    .clone()
                    .context("no Protobuf message type was chosen: name one with --schema-message")
                    .or_code(Code::InvalidArgument)?;
                bytes.extend(framing::message_head(&message_path(&kind)));
                let mut reader = serde_json::Deserializer::from_slice(text);
                let value = DynamicMessage::deserialize(kind, &mut reader).map_err(mismatch)?;
                reader.end().map_err(mismatch)?;
                value.encode(&mut bytes)?;
            }
        }

        Ok(bytes)
    }

    /// Decodes the data that follows the schema id into JSON.
    fn decode(&self, mut data: &[u8]) -> anyhow::Result<Vec<u8>> {
        Ok(match &self.kind {
            Kind::Avro { schema, others } => {
                let all: Vec<&apache_avro::Schema> =
                    [&**schema].into_iter().chain(others).collect();
                let mut types = avro_json::Types::new();
                for schema in all.iter() {
                    avro_json::collect_types(schema, &mut types);
                }

                LimitCheck::check(data, schema, &types)?;
                let reader = GenericDatumReader::builder(schema)
                    .writer_schemata(all)?
                    .build()?;

                serde_json::to_vec(&avro_json::to_json(
                    reader.read_value(&mut data)?,
                    schema,
                    &types,
                )?)?
            }
            Kind::Json(_) => data.to_vec(),
            Kind::Protobuf { file, .. } => {
                let (place, data) = framing::message(data).context(
                    "the record does not say which Protobuf message type it holds (its message index is \
                     missing or invalid)",
                )?;
                let kind = framing::message_at(file, &place).context(
                    "the record refers to a Protobuf message type that the schema does not have",
                )?;
                serde_json::to_vec(&DynamicMessage::decode(kind, data)?)?
            }
        })
    }
}

fn parse_json(text: &[u8]) -> anyhow::Result<Value> {
    serde_json::from_slice(text).map_err(|error| {
        if error.is_eof() && matches!(text.trim_ascii(), [b'[', ..] | b"{") {
            return failure!(Code::InvalidInput, "{ONE_OBJECT_PER_LINE}");
        }

        failure!(
            Code::InvalidInput,
            "--schema needs JSON, but the value is not valid JSON ({error})"
        )
    })
}

/// Blames an encoding error on the record, unless the schema itself is at fault.
fn mismatch(error: impl Into<anyhow::Error>) -> anyhow::Error {
    let error = error.into();
    match error.downcast_ref::<avro_json::InvalidSchema>() {
        Some(invalid) => failure!(
            Code::SchemaRefused,
            "{invalid}. Register a corrected schema"
        ),
        None => failure!(
            Code::SchemaMismatch,
            "the record's value does not match the schema: {error:#}"
        ),
    }
}

/// Decodes records with the schemas that their ids name, and caches those schemas.
pub struct SchemaReader {
    admin: Admin,
    known: HashMap<u32, Codec>,
    /// Whether to skip records that cannot be decoded.
    skips: bool,
}

impl SchemaReader {
    #[must_use]
    pub fn new(admin: Admin, skips: bool) -> Self {
        Self {
            admin,
            known: HashMap::new(),
            skips,
        }
    }

    /// Returns the record with its value decoded to JSON, or `None` if it is undecodable and should be skipped. A
    /// tombstone is returned unchanged.
    ///
    /// # Errors
    /// The value has no valid schema id, its schema was deleted, or no broker returns the schema.
    pub async fn read(
        &mut self,
        mut record: ConsumedRecord,
    ) -> anyhow::Result<Option<ConsumedRecord>> {
        let Some(value) = &record.value else {
            return Ok(Some(record));
        };

        let offset = record.offset;
        let partition = record.partition;
        match self.decode(value).await {
            Ok(read) => record.value = Some(read),
            Err(error) => {
                // A failure to reach the registry is not the record's fault, and is never skipped.
                let is_its_own = error
                    .downcast_ref()
                    .is_none_or(|error| matches!(error, AdminError::Refused(_)));
                let told = error.context(format!(
                    "the value at offset {offset} of partition {partition} cannot be decoded with a schema"
                ));
                if !is_its_own {
                    return Err(told);
                }

                if !self.skips {
                    fail!(
                        Code::SchemaMismatch,
                        "{told:#}\nAdd --skip-unreadable to skip such records, or omit --schema to print them undecoded"
                    );
                }

                crate::output::note(&format!("skipped: {told:#}"));
                return Ok(None);
            }
        }

        Ok(Some(record))
    }

    async fn decode(&mut self, value: &[u8]) -> anyhow::Result<Bytes> {
        let (id, data) =
            framing::split(value).context("the value does not begin with a schema id")?;
        if !self.known.contains_key(&id) {
            let found = self.admin.schema(&SchemaName::Id(SchemaId(id))).await?;
            self.known.insert(id, Codec::new(&self.admin, found).await?);
        }
        Ok(self.known[&id].decode(data)?.into())
    }
}

/// Fetches all schemas that a schema refers to, directly or indirectly, as (name, text) pairs. Each comes before the
/// schemas that refer to it.
async fn referenced(
    admin: &Admin,
    references: &[SchemaReference],
) -> anyhow::Result<Vec<(String, String)>> {
    let mut found = Vec::new();
    let mut seen = HashSet::new();

    // A reference is pushed again with its text, and emitted after its own references.
    let mut waiting: Vec<(SchemaReference, Option<String>)> = references
        .iter()
        .rev()
        .map(|one| (one.clone(), None))
        .collect();

    while let Some((reference, text)) = waiting.pop() {
        if let Some(text) = text {
            found.push((reference.name, text));
        } else if seen.insert(reference.name.clone()) {
            let name = SchemaName::Version(reference.subject.clone(), reference.version);
            let schema = admin.schema(&name).await?.schema.unwrap_or_default();
            waiting.push((reference, Some(schema.text)));
            waiting.extend(schema.references.into_iter().rev().map(|one| (one, None)));
        }
    }

    Ok(found)
}

fn select_message(
    file: &FileDescriptor,
    wanted: Option<&str>,
) -> anyhow::Result<MessageDescriptor> {
    let mut names = Vec::new();
    let mut waiting: Vec<MessageDescriptor> = file.messages().collect();
    let mut found = None;
    let is_alone = waiting.len() == 1;

    while let Some(message) = waiting.pop() {
        let is_first = is_alone && names.is_empty();
        if wanted.map_or(is_first, |wanted| {
            wanted == message.full_name() || wanted == message.name()
        }) {
            found = Some(message.clone());
        }

        names.push(message.full_name().to_owned());
        waiting.extend(
            message
                .child_messages()
                .filter(|message| !message.is_map_entry()),
        );
    }

    names.sort();
    found.ok_or_else(|| match wanted {
        Some(wanted) => failure!(
            Code::InvalidArgument,
            "the schema has no message `{wanted}`: choose one of {}",
            names.join(", ")
        ),
        None => {
            failure!(
                Code::InvalidArgument,
                "the schema has several messages ({}): choose one with --schema-message",
                names.join(", ")
            )
        }
    })
}

/// Returns the indexes that locate a Protobuf message type in its file, from the top-level message down to the nested
/// one.
fn message_path(message: &MessageDescriptor) -> Vec<usize> {
    let mut places = Vec::new();
    let mut at = Some(message.clone());
    while let Some(message) = at {
        let outer = message.parent_message();
        let siblings: Vec<MessageDescriptor> = match &outer {
            Some(outer) => outer.child_messages().collect(),
            None => message.parent_file().messages().collect(),
        };
        places.push(
            siblings
                .iter()
                .position(|sibling| *sibling == message)
                .unwrap_or_default(),
        );

        at = outer;
    }

    places.reverse();
    places
}

#[cfg(test)]
mod tests {
    use super::*;

    fn codec(language: Language, text: &str, message: Option<&str>) -> Codec {
        let kind = match language {
            Language::Avro => Kind::Avro {
                schema: Box::new(avro_schema::parse(text, &[]).expect("Avro").0),
                others: Vec::new(),
            },
            Language::Json => Kind::Json(Box::new(json::validator(text, &[]))),
            Language::Protobuf => {
                let file = protobuf::file(text, &[]).expect("Protobuf");
                let message = Some(select_message(&file, message).expect("a message"));
                Kind::Protobuf { file, message }
            }
        };

        Codec { id: 7, kind }
    }

    fn round_trip(codec: &Codec, json: &str) -> String {
        let written = codec
            .encode(json.as_bytes())
            .unwrap_or_else(|error| panic!("{json}: {error:#}"));
        let (id, data) = framing::split(&written).expect("a schema's id");
        assert_eq!(id, 7);
        String::from_utf8(codec.decode(data).expect("what was written")).expect("JSON")
    }

    /// A crafted record must not be able to crash the consumers that decode it.
    #[test]
    fn rejects_records_that_would_exhaust_memory_or_stack() {
        let list = r#"{"type":"record","name":"L","fields":[{"name":"next","type":["null","L"],"default":null}]}"#;
        let endless = r#"{"type":"record","name":"R","fields":[{"name":"a","type":"R"}]}"#;
        let huge = r#"{"type":"fixed","name":"F","size":1000000000000}"#;
        let nothings = r#"{"type":"array","items":"null"}"#;
        let many = [0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01];
        let nine_million = [0x80, 0xd1, 0xca, 0x08, 0];
        let long = [2; 200_000];

        for (schema, data) in [
            (list, long.as_slice()),
            (endless, &[0]),
            (huge, &[0]),
            (nothings, &many),
            (nothings, &nine_million),
            (r#""string""#, &many),
        ] {
            assert!(
                codec(Language::Avro, schema, None).decode(data).is_err(),
                "{schema}"
            );
        }
    }

    #[test]
    fn json_round_trips_through_each_schema_language() {
        let avro = codec(
            Language::Avro,
            r#"{"type":"record","name":"R","fields":[{"name":"id","type":"long"},
               {"name":"note","type":["null","string"],"default":null},{"name":"tags","type":{"type":"array","items":"string"},"default":[]}]}"#,
            None,
        );
        assert_eq!(
            round_trip(&avro, r#"{"id":1,"note":"hot","tags":["a"]}"#),
            r#"{"id":1,"note":"hot","tags":["a"]}"#
        );
        assert_eq!(
            round_trip(&avro, r#"{"id":5000000000}"#),
            r#"{"id":5000000000,"note":null,"tags":[]}"#
        );

        let wrong = avro
            .encode(br#"{"id":1,"nota":"x"}"#)
            .expect_err("a misspelt field");
        assert!(wrong.to_string().contains("`nota`"), "{wrong}");
        assert!(avro.encode(br#"{"note":"x"}"#).is_err() && avro.encode(b"{").is_err());

        let odd = codec(
            Language::Avro,
            r#"{"type":"record","name":"O","fields":[{"name":"b","type":"bytes"},{"name":"f","type":{"type":"fixed","name":"F","size":2}},
               {"name":"d","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}},
               {"name":"u","type":[{"type":"record","name":"A","fields":[{"name":"x","type":"int"}]},
                                   {"type":"record","name":"B","fields":[{"name":"x","type":"int"},{"name":"y","type":"F"}]},"string"]}]}"#,
            None,
        );

        let line = |decimal: &str, union: &str| {
            format!(r#"{{"b":"\u0000ÿ","f":"ab","d":"{decimal}","u":{union}}}"#)
        };
        let union = r#"{"x":1,"y":"cd"}"#;
        let same = |found: String, expected: String| {
            let read = |text: &str| serde_json::from_str::<Value>(text).expect("JSON");
            assert_eq!(read(&found), read(&expected));
        };

        for decimal in ["12.34", "-0.05", "0.00", "-9999999.99", "1.28"] {
            same(
                round_trip(&odd, &line(decimal, union)),
                line(decimal, union),
            );
        }

        same(
            round_trip(&odd, &line("1.00", r#"{"B":{"x":1,"y":"cd"}}"#)),
            line("1.00", union),
        );
        same(
            round_trip(&odd, &line("1.00", r#""text""#)),
            line("1.00", r#""text""#),
        );

        for wrong in ["1.234", "12345678.00", "x"] {
            assert!(
                odd.encode(line(wrong, union).as_bytes()).is_err(),
                "{wrong}"
            );
        }

        // The unscaled value 1,234 in two bytes, after their length.
        let written = odd
            .encode(line("12.34", union).as_bytes())
            .expect("a value");
        assert!(
            written.windows(3).any(|bytes| bytes == [4, 0x04, 0xd2]),
            "{written:?}"
        );

        let defaults = codec(
            Language::Avro,
            r#"{"type":"record","name":"D","fields":[{"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":10,"scale":2},
               "default":"\u0001\u0000"},{"name":"note","type":["string","null"],"default":"-"}]}"#,
            None,
        );
        same(
            round_trip(&defaults, "{}"),
            r#"{"price":"2.56","note":"-"}"#.to_owned(),
        );

        let json = codec(
            Language::Json,
            r#"{"type":"object","properties":{"id":{"type":"integer"}}}"#,
            None,
        );
        assert_eq!(round_trip(&json, r#"{"id": 1}"#), r#"{"id": 1}"#);

        let wrong = json.encode(br#"{"id":"x"}"#).expect_err("no integer");
        assert!(wrong.to_string().contains("/id"), "{wrong}");

        let text = r#"syntax = "proto3"; package p; message A { int32 a = 1; } message B { message C { string c = 1; } }"#;
        let nested = codec(Language::Protobuf, text, Some("p.B.C"));
        assert_eq!(round_trip(&nested, r#"{"c":"x"}"#), r#"{"c":"x"}"#);
        assert!(nested.encode(br#"{"d":"x"}"#).is_err());

        let file = protobuf::file(text, &[]).expect("Protobuf");
        let several = select_message(&file, None).expect_err("there are two");
        assert!(several.to_string().contains("p.A, p.B, p.B.C"), "{several}");
    }
}
