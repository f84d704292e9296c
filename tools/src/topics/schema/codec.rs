//! Fetches schemas for `raftline_codec`, and adds the CLI's codes and advice to its errors.

use crate::support::failure::{Code, fail, failure};
use crate::support::input::ONE_OBJECT_PER_LINE;
use anyhow::Context as _;
use bytes::Bytes;
use raftline_client::descriptions::{RegisteredSchema, SchemaReference};
use raftline_client::{Admin, AdminError, ConsumedRecord, SchemaName};
use raftline_codec::{CodecError, Codecs};
use raftline_proto::ids::SchemaId;
use raftline_schemas::{Language, Reference, framing};
use std::collections::HashSet;
use std::collections::hash_map::Entry;

/// An encoder for one registered schema.
pub struct Codec {
    schema: raftline_codec::Codec,
    message: Option<String>,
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
        let schema = load(admin, found).await?;

        if schema.language() == Language::Protobuf {
            // Report a wrong message name before any input is read.
            let advice = if message.is_none() {
                " with --schema-message"
            } else {
                ""
            };
            schema
                .template(message)
                .map_err(|error| failure!(Code::InvalidArgument, "{error}{advice}"))?;
        } else if message.is_some() {
            fail!(
                Code::InvalidArgument,
                "--schema-message requires Protobuf, but {subject} has another schema type"
            );
        }

        Ok(Self {
            schema,
            message: message.map(str::to_owned),
        })
    }

    pub(crate) fn fields(&self) -> Result<Vec<raftline_codec::Field>, CodecError> {
        self.schema.fields(self.message.as_deref())
    }

    /// Encodes a JSON value with this schema, in the wire format of Confluent's serializers.
    ///
    /// # Errors
    /// The text is not JSON, or does not match the schema.
    pub fn encode(&self, text: &[u8]) -> anyhow::Result<Vec<u8>> {
        self.schema
            .encode(text, self.message.as_deref())
            .map_err(|error| match error {
                CodecError::NotJson(error)
                    if error.is_eof() && matches!(text.trim_ascii(), [b'[', ..] | b"{") =>
                {
                    failure!(Code::InvalidInput, "{ONE_OBJECT_PER_LINE}")
                }
                CodecError::NotJson(_) => {
                    failure!(
                        Code::InvalidInput,
                        "--schema needs JSON, but {error}. For a CSV file, add --csv"
                    )
                }
                CodecError::Schema(_) => {
                    failure!(Code::SchemaRefused, "{error}. Register a corrected schema")
                }
                other => failure!(
                    Code::SchemaMismatch,
                    "the record's value does not match the schema: {other}"
                ),
            })
    }
}

/// Decodes records with the schemas that their ids name, and caches those schemas.
pub struct SchemaReader {
    admin: Admin,
    known: Codecs,
    /// The ids for which `load_if_available` got no schema.
    unavailable: HashSet<u32>,
    /// Whether to skip records that cannot be decoded.
    skips: bool,
    /// Whether to write Avro's dates and times as text.
    pub(crate) has_readable_times: bool,
}

impl SchemaReader {
    #[must_use]
    pub fn new(admin: Admin, skips: bool) -> Self {
        Self {
            admin,
            known: Codecs::new(),
            unavailable: HashSet::new(),
            skips,
            has_readable_times: false,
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
                let is_its_own = is_permanent(&error);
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

                crate::support::output::note(&format!("skipped: {told:#}"));
                return Ok(None);
            }
        }

        Ok(Some(record))
    }

    pub(crate) const fn codecs(&self) -> &Codecs {
        &self.known
    }

    /// Loads a schema that may not exist, because binary data can look like a schema id. Warns about the first such id.
    pub(crate) async fn load_if_available(&mut self, id: u32) -> anyhow::Result<()> {
        if self.unavailable.contains(&id) {
            return Ok(());
        }

        let Err(error) = self.codec(id).await else {
            return Ok(());
        };
        if !is_permanent(&error) {
            return Err(error);
        }

        if self.unavailable.is_empty() {
            crate::support::output::note(&format!(
                "warning: data that starts with schema id {id} stays undecoded: {error:#}"
            ));
        }
        if self.unavailable.len() < UNAVAILABLE_IDS_MAX {
            self.unavailable.insert(id);
        }
        Ok(())
    }

    pub(crate) async fn codec(&mut self, id: u32) -> anyhow::Result<&raftline_codec::Codec> {
        let codec = match self.known.entry(id) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let found = self.admin.schema(&SchemaName::Id(SchemaId(id))).await?;
                entry.insert(load(&self.admin, found).await?.into())
            }
        };
        Ok(&**codec)
    }

    async fn decode(&mut self, value: &[u8]) -> anyhow::Result<Bytes> {
        let (id, data) =
            framing::split(value).context("the value does not begin with a schema id")?;
        let has_readable_times = self.has_readable_times;
        let codec = self.codec(id).await?;
        let text = if has_readable_times {
            codec.decode_with_readable_times(data)?
        } else {
            codec.decode(data)?
        };

        if codec.language() == Language::Avro
            && let Some(sorted) = sorted_fields(&text)
        {
            return Ok(sorted.into());
        }
        Ok(text.into())
    }
}

/// Sorts the fields of a decoded Avro value by name, which is the order that scripts expect from `consume --schema`.
pub(crate) fn sorted_fields(json: &[u8]) -> Option<String> {
    serde_json::from_slice::<serde_json::Value>(json)
        .ok()
        .map(|value| value.to_string())
}

/// Returns false for a failure to reach the registry, which is not the record's fault and is never skipped.
fn is_permanent(error: &anyhow::Error) -> bool {
    error
        .downcast_ref()
        .is_none_or(|error| matches!(error, AdminError::Refused(_)))
}

async fn load(admin: &Admin, found: RegisteredSchema) -> anyhow::Result<raftline_codec::Codec> {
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

    raftline_codec::Codec::new(found.id, language, &schema.text, &others)
        .map_err(|error| failure!(Code::SchemaRefused, "{error}"))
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

const UNAVAILABLE_IDS_MAX: usize = 100_000;
