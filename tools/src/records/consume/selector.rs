//! Chooses the records that `raftline consume` prints, and decodes them with their schemas.

use super::ConsumeArgs;
use super::undecoded::UndecodedCount;
use crate::support::failure::{Code, OrCode as _};
use crate::topics::schema::codec::{SchemaReader, sorted_fields};
use anyhow::Context as _;
use raftline_client::{Admin, ConsumedRecord};
use raftline_codec::{
    CodecError, DecodedRecord, Filter, Format, Language, Record, Search, schema_id,
};

pub(super) struct Selector {
    schemas: SchemaReader,
    filter: Option<Filter>,
    search: Option<Search>,
    key_format: Format,
    value_format: Format,
    has_schemas: bool,
    exports: bool,
    pub(super) undecoded: UndecodedCount,
}

pub(super) enum Selection {
    /// With `--export`, the record's value is the whole line to print.
    Printed(ConsumedRecord),
    Unmatched,
    Unreadable,
}

impl Selector {
    pub(super) fn new(admin: Admin, args: &ConsumeArgs) -> Self {
        let mut schemas = SchemaReader::new(admin, args.skip_unreadable);
        schemas.has_readable_times = args.readable_times;

        Self {
            schemas,
            filter: args.filter.clone(),
            search: args.search.clone(),
            key_format: args.key_decoder.map_or(Format::Auto, Format::from),
            value_format: args.value_decoder.map_or(Format::Auto, Format::from),
            has_schemas: args.schema,
            exports: args.export,
            undecoded: UndecodedCount::default(),
        }
    }

    pub(super) async fn select(&mut self, record: ConsumedRecord) -> anyhow::Result<Selection> {
        if self.filter.is_some() || self.search.is_some() || self.exports {
            let mut decoded = self.decode(&record).await?;

            // With --schema, an undecodable record is reported even if it does not match.
            let is_undecoded = decoded
                .value
                .as_ref()
                .is_some_and(|value| value.schema_id.is_none());
            if self.has_schemas
                && is_undecoded
                && self.schemas.read(record.clone()).await?.is_none()
            {
                self.undecoded
                    .add(&record, "the value cannot be decoded with a schema");
                return Ok(Selection::Unreadable);
            }

            match self.matches(&mut decoded) {
                Ok(true) => {}
                Ok(false) => {
                    if let Some(cause) = self.decoding_failure(&decoded) {
                        self.undecoded.add(&record, &cause);
                    }
                    return Ok(Selection::Unmatched);
                }
                Err(CodecError::Undecodable(cause)) => {
                    self.undecoded.add(&record, &cause);
                    return Ok(Selection::Unmatched);
                }
                Err(error) => {
                    let advice = format!(
                        "--filter is too complex for offset {} of {}/{}",
                        record.offset, record.topic, record.partition
                    );
                    return Err(error).context(advice).or_code(Code::InvalidArgument);
                }
            }

            if self.exports {
                let value = Some(decoded.to_line().into());
                return Ok(Selection::Printed(ConsumedRecord {
                    value,
                    ..record.clone()
                }));
            }
        }

        if !self.has_schemas {
            return Ok(Selection::Printed(record));
        }
        Ok(self
            .schemas
            .read(record)
            .await?
            .map_or(Selection::Unreadable, Selection::Printed))
    }

    async fn decode<'a>(
        &mut self,
        record: &'a ConsumedRecord,
    ) -> anyhow::Result<DecodedRecord<'a>> {
        let stored = Record {
            topic: &record.topic,
            partition: record.partition.get(),
            offset: record.offset.get(),
            timestamp: record.timestamp.get(),
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: record
                .headers
                .iter()
                .map(|header| (header.name.as_str(), header.value.as_deref()))
                .collect(),
        };

        let key_id = stored
            .key
            .filter(|_| self.key_format == Format::Auto)
            .and_then(schema_id);
        let value_id = stored
            .value
            .filter(|_| self.value_format == Format::Auto)
            .and_then(schema_id);
        for id in stored.schema_ids() {
            if [key_id, value_id].contains(&Some(id)) {
                self.schemas.load_if_available(id).await?;
            }
        }

        let mut decoded = stored.decode(self.key_format, self.value_format, self.schemas.codecs());

        // The size limit for display protects the broker, and must not hide a large record from a filter here.
        if let Some(value) = decoded.value.as_mut().filter(|value| value.error.is_some())
            && let Some(codec) = value_id.and_then(|id| self.schemas.codecs().get(&id))
            && let Ok(whole) = codec.display(value.bytes)
        {
            *value = whole;
        }
        Ok(decoded)
    }

    fn matches(&self, decoded: &mut DecodedRecord<'_>) -> Result<bool, CodecError> {
        if let Some(filter) = &self.filter
            && !filter.matches(decoded)?
        {
            return Ok(false);
        }

        let Some(search) = &self.search else {
            return Ok(true);
        };

        // The text may span several fields, so they must be in the order in which --schema prints them.
        if let Some(value) = decoded.value.as_mut().filter(|_| self.has_schemas)
            && let Some(codec) = value
                .schema_id
                .and_then(|id| self.schemas.codecs().get(&id))
            && codec.language() == Language::Avro
            && let Some(sorted) = sorted_fields(value.text.as_bytes())
        {
            value.text = sorted.into();
        }
        search.test(decoded)
    }

    /// Returns the reason why the record's value or key was searched as plain bytes.
    fn decoding_failure(&self, decoded: &DecodedRecord<'_>) -> Option<String> {
        for (part, format) in [
            (&decoded.value, self.value_format),
            (&decoded.key, self.key_format),
        ] {
            let Some(part) = part else {
                continue;
            };
            if let Some(error) = &part.error {
                return Some(error.to_string());
            }

            if format == Format::Auto
                && part.schema_id.is_none()
                && let Some(id) = schema_id(part.bytes)
                && decoded.record.schema_ids().any(|wanted| wanted == id)
            {
                return Some(format!("schema {id} is not available"));
            }
        }

        None
    }
}
