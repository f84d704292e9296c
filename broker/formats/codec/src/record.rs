//! A stored record, and the same record decoded for display.

use crate::{Codecs, Decoded, Format, decode, internal, schema_id};

/// A stored record.
#[derive(Clone, Debug, Default)]
pub struct Record<'a> {
    pub topic: &'a str,
    pub partition: u32,
    pub offset: u64,
    /// Milliseconds since 1970.
    pub timestamp: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: Vec<(&'a str, Option<&'a [u8]>)>,
}

/// A record with its key and value as they are displayed.
#[derive(Debug)]
pub struct DecodedRecord<'a> {
    pub record: Record<'a>,
    pub key: Option<Decoded<'a>>,
    pub value: Option<Decoded<'a>>,
}

impl<'a> Record<'a> {
    /// Returns the ids of the schemas to load before decoding. Binary data may only seem to start with an id.
    pub fn schema_ids(&self) -> impl Iterator<Item = u32> + use<> {
        let has_schemas = !internal::TOPICS.contains(&self.topic);
        [self.key, self.value]
            .map(|bytes| bytes.filter(|_| has_schemas).and_then(schema_id))
            .into_iter()
            .flatten()
    }

    /// Decodes the key and the value in these formats.
    #[must_use]
    pub fn decode(self, key: Format, value: Format, codecs: &Codecs) -> DecodedRecord<'a> {
        let [internal_key, internal_value] = internal::decode(&self).unwrap_or_default();
        let part = |bytes, format, internal: Option<String>| match (format, internal) {
            (Format::Auto | Format::Internal, Some(text)) => {
                Decoded::new(bytes, text.into(), Format::Internal)
            }
            (format, _) => decode(bytes, format, codecs),
        };

        DecodedRecord {
            key: self.key.map(|bytes| part(bytes, key, internal_key)),
            value: self.value.map(|bytes| part(bytes, value, internal_value)),
            record: self,
        }
    }
}
