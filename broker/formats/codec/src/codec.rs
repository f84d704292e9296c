//! Converts record values between JSON and the wire format of Confluent's serializers: a schema id followed by the
//! encoded data.

use crate::avro_reader::Style;
use crate::fields::{self, Field};
use crate::limits::{PROTOBUF_DEPTH_MAX, PROTOBUF_FIELD_VISITS_MAX};
use crate::marks::Marks;
use crate::protobuf_reader::{self, Message};
use crate::template::Template;
use crate::{
    CodecError, Decoded, Format, avro_reader, avro_writer, json, protobuf_cost, protobuf_writer,
};
use prost_reflect::{FileDescriptor, MessageDescriptor};
use raftline_schemas::avro::{self, graph::AvroGraph};
use raftline_schemas::limits::STACK_BYTES;
use raftline_schemas::{Language, Reference, Validation, framing, protobuf};
use serde_json::Value;
use std::collections::HashMap;
use std::fmt::Display;
use std::sync::Arc;

/// An encoder and decoder for one registered schema. Build it once, and use it for many records.
pub struct Codec {
    id: u32,
    kind: Kind,
}

/// Codecs by schema id.
pub type Codecs = HashMap<u32, Arc<Codec>>;

enum Kind {
    Avro(Box<AvroGraph>),
    Json(Box<JsonSchema>),
    /// A file, and the number of fields in its widest message type.
    Protobuf(FileDescriptor, usize),
}

/// The validator is built when it is first needed, so records can be read even if their schema is not supported.
#[cfg_attr(not(feature = "parsers"), allow(dead_code))]
struct JsonSchema {
    text: String,
    references: Vec<(String, String)>,
    #[cfg(feature = "parsers")]
    validator: std::sync::OnceLock<
        Result<raftline_schemas::json::Validator, raftline_schemas::SchemaError>,
    >,
}

/// Returns the schema id that the bytes start with. Zero does not count, because small binary integers start so.
#[must_use]
pub fn schema_id(bytes: &[u8]) -> Option<u32> {
    framing::split(bytes)
        .map(|(id, _)| id)
        .filter(|id| *id != 0)
}

impl Codec {
    /// Loads a schema. `references` includes indirect references, each before the schemas that use it.
    ///
    /// # Errors
    /// The schema is invalid or unsupported.
    pub fn new(
        id: u32,
        language: Language,
        text: &str,
        references: &[Reference<'_>],
    ) -> Result<Self, CodecError> {
        let kind = match language {
            Language::Avro => {
                let parse = || avro::parse(text, references, Validation::Lenient);
                let schema = stacker::grow(STACK_BYTES, parse).map_err(invalid)?;
                Kind::Avro(Box::new(schema.graph))
            }
            Language::Json => Kind::Json(Box::new(JsonSchema {
                text: text.to_owned(),
                references: references
                    .iter()
                    .map(|it| (it.name.to_owned(), it.text.to_owned()))
                    .collect(),
                #[cfg(feature = "parsers")]
                validator: std::sync::OnceLock::new(),
            })),
            Language::Protobuf => {
                let file = protobuf::file(text, references).map_err(invalid)?;
                let width = protobuf_reader::check(&file).map_err(invalid)?;
                Kind::Protobuf(file, width)
            }
        };

        Ok(Self { id, kind })
    }

    /// Returns the schema's id in the registry.
    #[must_use]
    pub const fn id(&self) -> u32 {
        self.id
    }

    /// Returns the language that the schema is written in.
    #[must_use]
    pub const fn language(&self) -> Language {
        match self.kind {
            Kind::Avro(_) => Language::Avro,
            Kind::Json(_) => Language::Json,
            Kind::Protobuf(..) => Language::Protobuf,
        }
    }

    /// Returns the full names of a Protobuf schema's message types, the top-level ones first.
    #[must_use]
    pub fn messages(&self) -> Vec<String> {
        let Kind::Protobuf(file, _) = &self.kind else {
            return Vec::new();
        };
        messages(file)
            .iter()
            .map(|message| message.full_name().to_owned())
            .collect()
    }

    /// Encodes JSON, after the schema id. `message` names the Protobuf type, unless the schema has only one.
    ///
    /// # Errors
    /// The text is not JSON or does not match the schema, or the message type is unknown.
    pub fn encode(&self, text: &[u8], message: Option<&str>) -> Result<Vec<u8>, CodecError> {
        let mut bytes = framing::head(self.id).to_vec();
        match &self.kind {
            Kind::Avro(schema) => {
                let value = json::checked(text).map_err(CodecError::NotJson)?;
                bytes.extend(avro_writer::write(schema, value).map_err(unencodable)?);
            }
            Kind::Json(schema) => {
                schema.validate(&serde_json::from_slice(text).map_err(CodecError::NotJson)?)?;
                bytes.extend_from_slice(text);
            }
            Kind::Protobuf(file, _) => {
                let kind = select_message(file, message)?;
                bytes.extend(framing::message_head(&message_path(&kind)));
                bytes.extend(protobuf_writer::write(&kind, text).map_err(unencodable)?);
            }
        }

        Ok(bytes)
    }

    /// Encodes like [`Self::encode`], but refuses what could take too much work. A broker must use this method.
    ///
    /// # Errors
    /// The same as [`Self::encode`], or a limit is exceeded.
    pub fn encode_bounded(
        &self,
        text: &[u8],
        message: Option<&str>,
    ) -> Result<Vec<u8>, CodecError> {
        #[cfg(feature = "parsers")]
        if let Kind::Json(schema) = &self.kind {
            let value = serde_json::from_slice(text).map_err(CodecError::NotJson)?;
            return match raftline_schemas::json::find_mismatch(
                &schema.text,
                &schema.references(),
                &value,
            ) {
                Ok(None) => Ok([&framing::head(self.id)[..], text].concat()),
                Ok(Some(reason)) => Err(mismatch(reason)),
                Err(error) => Err(invalid(format!("{error}. Try `raftline produce --schema`"))),
            };
        }

        if let Kind::Protobuf(_, width) = &self.kind {
            protobuf_cost::check_text(text)?;

            // The library measures each message again for every message that encloses it.
            let objects = text.split(|byte| *byte == b'{').count();
            if objects > PROTOBUF_FIELD_VISITS_MAX / PROTOBUF_DEPTH_MAX / width {
                return Err(CodecError::OverBudget);
            }
        }

        stacker::grow(STACK_BYTES, || self.encode(text, message))
    }

    /// Decodes the data that follows the schema id into JSON.
    ///
    /// # Errors
    /// The data does not match the schema, or exceeds a limit.
    pub fn decode(&self, data: &[u8]) -> Result<Vec<u8>, CodecError> {
        self.decode_in(data, Style::ByteLists)
    }

    /// Decodes like [`Self::decode`], but writes Avro's dates and times as ISO 8601 text.
    ///
    /// # Errors
    /// The same as [`Self::decode`].
    pub fn decode_with_readable_times(&self, data: &[u8]) -> Result<Vec<u8>, CodecError> {
        self.decode_in(data, Style::TimeTexts)
    }

    /// Displays Avro bytes that start with this schema's id, with dates and times as text. Returns `None` for another
    /// language, and for invalid data.
    #[must_use]
    pub fn display_with_readable_times(&self, bytes: &[u8]) -> Option<String> {
        if self.language() != Language::Avro {
            return None;
        }

        let (_, data) = framing::split(bytes)?;
        String::from_utf8(self.decode_with_readable_times(data).ok()?).ok()
    }

    fn decode_in(&self, data: &[u8], style: Style) -> Result<Vec<u8>, CodecError> {
        let text = match &self.kind {
            Kind::Avro(schema) => avro_reader::read(schema, data, style).map(|(text, _)| text),
            Kind::Json(_) => Ok(data.to_vec()),
            Kind::Protobuf(file, _) => Message::new(file, data)
                .and_then(|it| it.text())
                .map(|(text, _)| text.into_bytes()),
        };
        text.map_err(undecodable)
    }

    /// Returns the top-level fields. The list is empty if the schema does not describe a record.
    ///
    /// # Errors
    /// The Protobuf message type is unknown, or must be chosen.
    pub fn fields(&self, message: Option<&str>) -> Result<Vec<Field>, CodecError> {
        Ok(match &self.kind {
            Kind::Avro(schema) => fields::avro(schema),
            Kind::Json(schema) => {
                fields::json(&serde_json::from_str(&schema.text).map_err(invalid)?)
            }
            Kind::Protobuf(file, _) => fields::protobuf(&select_message(file, message)?),
        })
    }

    /// Returns an example value as indented JSON, for a user to edit.
    ///
    /// # Errors
    /// The Protobuf message type is unknown, or must be chosen.
    pub fn template(&self, message: Option<&str>) -> Result<String, CodecError> {
        let value = match &self.kind {
            Kind::Avro(schema) => Template::new().avro(schema, schema.root(), 0),
            Kind::Json(schema) => serde_json::from_str(&schema.text)
                .ok()
                .and_then(|root| Template::new().json(&root, &root, 0)),
            Kind::Protobuf(file, _) => Template::new().protobuf(&select_message(file, message)?, 0),
        };

        Ok(format!("{:#}", value.unwrap_or_default()))
    }

    /// Decodes bytes that start with this schema's id, like [`crate::decode`] but whatever their size.
    ///
    /// # Errors
    /// The data does not match the schema, or exceeds a limit.
    pub fn display<'a>(&self, bytes: &'a [u8]) -> Result<Decoded<'a>, CodecError> {
        self.read(bytes).map_err(undecodable)
    }

    /// Decodes like [`Self::display`], but refuses what could take too much memory.
    pub(crate) fn display_bounded<'a>(&self, bytes: &'a [u8]) -> Result<Decoded<'a>, CodecError> {
        if let Kind::Protobuf(file, _) = &self.kind {
            let (_, data) = framing::split(bytes).unwrap_or_default();
            Message::new(file, data)
                .and_then(|message| message.check_memory())
                .map_err(undecodable)?;
        }

        self.display(bytes)
    }

    fn read<'a>(&self, bytes: &'a [u8]) -> anyhow::Result<Decoded<'a>> {
        let (_, data) = framing::split(bytes).unwrap_or_default();
        let (text, protobuf, marks) = match &self.kind {
            Kind::Json(_) => (json::compact(json::checked(data)?), None, Marks::new()),
            Kind::Avro(schema) => {
                let (text, marks) = avro_reader::read(schema, data, Style::Readable)?;
                (String::from_utf8(text)?.into(), None, marks)
            }
            Kind::Protobuf(file, width) => {
                let message = Message::new(file, data)?.bounded(*width);
                let (text, marks) = message.text()?;
                (text.into(), Some(message), marks)
            }
        };

        Ok(Decoded {
            schema_id: Some(self.id),
            message: protobuf.as_ref().map(|it| it.kind.full_name().to_owned()),
            protobuf,
            marks,
            ..Decoded::new(bytes, text, Format::Schema)
        })
    }
}

impl JsonSchema {
    #[cfg(feature = "parsers")]
    fn references(&self) -> Vec<Reference<'_>> {
        self.references
            .iter()
            .map(|(name, text)| Reference { name, text })
            .collect()
    }

    #[cfg(feature = "parsers")]
    fn validate(&self, value: &Value) -> Result<(), CodecError> {
        // References can nest a schema far more deeply than its text.
        stacker::grow(STACK_BYTES, || {
            let validator = self
                .validator
                .get_or_init(|| raftline_schemas::json::validator(&self.text, &self.references()));

            let outcome = validator.as_ref().map_err(invalid)?.validate(value);
            outcome.map_err(|error| mismatch(format!("at `{}`: {error}", error.instance_path())))
        })
    }

    #[cfg(not(feature = "parsers"))]
    fn validate(&self, _: &Value) -> Result<(), CodecError> {
        Err(invalid(raftline_schemas::SchemaError::NoParser))
    }
}

fn invalid(error: impl Display) -> CodecError {
    CodecError::Schema(format!("{error:#}"))
}

fn mismatch(error: impl Display) -> CodecError {
    CodecError::Mismatch(format!("{error:#}"))
}

/// Keeps an error that is already a [`CodecError`], such as an exhausted budget.
fn unencodable(error: anyhow::Error) -> CodecError {
    error.downcast().unwrap_or_else(mismatch)
}

fn undecodable(error: impl Display) -> CodecError {
    CodecError::Undecodable(format!("{error:#}"))
}

fn messages(file: &FileDescriptor) -> Vec<MessageDescriptor> {
    let mut all: Vec<_> = file.messages().collect();
    let mut next = 0;
    while let Some(outer) = all.get(next).cloned() {
        all.extend(outer.child_messages().filter(|inner| !inner.is_map_entry()));
        next += 1;
    }
    all
}

fn select_message(
    file: &FileDescriptor,
    wanted: Option<&str>,
) -> Result<MessageDescriptor, CodecError> {
    let all = messages(file);
    let found = match wanted {
        Some(wanted) => all
            .iter()
            .filter(|it| wanted == it.full_name() || wanted == it.name())
            // A full name wins. Of equal short names, the definition that ends first wins.
            .min_by_key(|it| (wanted != it.full_name(), [it.path(), &[i32::MAX]].concat())),
        None => all.first().filter(|_| file.messages().len() == 1),
    };

    found.cloned().ok_or_else(|| {
        let mut names: Vec<_> = all.iter().map(MessageDescriptor::full_name).collect();
        names.sort_unstable();
        let names = names.join(", ");

        CodecError::Message(match wanted {
            Some(wanted) => format!("the schema has no message `{wanted}`: choose one of {names}"),
            None => format!("the schema has several messages ({names}): choose one"),
        })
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

#[cfg(all(test, feature = "parsers"))]
mod tests {
    use super::*;

    struct Encoder(Codec, Option<&'static str>);

    impl Encoder {
        fn encode(&self, json: &[u8]) -> Result<Vec<u8>, CodecError> {
            self.0.encode(json, self.1)
        }
    }

    fn codec(language: Language, text: &str, message: Option<&'static str>) -> Encoder {
        Encoder(
            Codec::new(7, language, text, &[]).expect("a schema"),
            message,
        )
    }

    fn round_trip(codec: &Encoder, json: &str) -> String {
        let written = codec
            .encode(json.as_bytes())
            .unwrap_or_else(|error| panic!("{json}: {error:#}"));
        let (id, data) = framing::split(&written).expect("a schema's id");
        assert_eq!(id, 7);
        String::from_utf8(codec.0.decode(data).expect("what was written")).expect("JSON")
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
                codec(Language::Avro, schema, None).0.decode(data).is_err(),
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
