//! Notices edits to the decoded fields of an export. They would be lost, because the stored bytes are sent.

use crate::support::failure::{Code, require};
use crate::topics::schema::codec::SchemaReader;
use raftline_client::{Admin, Record};
use raftline_codec::{Format, schema_id};
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// A check of `--json` lines.
pub(super) struct EditCheck {
    schemas: SchemaReader,
    checks_values: bool,
    has_warned: bool,
}

impl EditCheck {
    pub(super) fn new(admin: Admin, encodes_values: bool) -> Self {
        Self {
            schemas: SchemaReader::new(admin, false),
            checks_values: !encodes_values,
            has_warned: false,
        }
    }

    /// Returns false for a line that needs no check, without parsing it.
    pub(super) fn applies_to(&self, line: &[u8]) -> bool {
        memchr::memmem::find(line, b"key_decoded").is_some()
            || (self.checks_values && memchr::memmem::find(line, b"value_decoded").is_some())
    }

    /// Fails if a line's decoded fields differ from the record that was built from the line. Returns a warning for the
    /// first field that cannot be compared.
    pub(super) async fn check(
        &mut self,
        line: &[u8],
        record: &Record,
    ) -> anyhow::Result<Option<String>> {
        let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(line).unwrap_or_default();
        let mut parts = vec![("key", &record.key, KEY_ADVICE)];
        if self.checks_values {
            parts.push(("value", &record.value, VALUE_ADVICE));
        }

        let mut warning = None;
        for (name, bytes, advice) in parts {
            let Some(written) = fields.get(&format!("{name}_decoded")) else {
                continue;
            };

            let bytes = bytes.as_deref().unwrap_or_default();
            let is_equal = if fields.contains_key(&format!("{name}_schema_id")) {
                matches_with_schema(&mut self.schemas, bytes, written.get()).await
            } else {
                matches_without_schema(bytes, written.get())
            };

            require!(
                is_equal != Some(false),
                Code::InvalidInput,
                "{name}_decoded differs from {name}_base64, which holds the bytes to send. {advice}"
            );

            if is_equal.is_none() && !self.has_warned {
                self.has_warned = true;
                warning = Some(format!(
                    "{name}_decoded is ignored, and cannot be checked against the {name} that is sent. {advice}"
                ));
            }
        }

        Ok(warning)
    }
}

/// Returns `None` if the schema is unavailable, or cannot decode the bytes.
async fn matches_with_schema(
    schemas: &mut SchemaReader,
    bytes: &[u8],
    written: &str,
) -> Option<bool> {
    let codec = schemas.codec(schema_id(bytes)?).await.ok()?;
    let decoded = codec.display(bytes).ok()?;
    if decoded.text == written {
        return Some(true);
    }

    // Tools such as jq reorder fields, and write 1.0 as 1.
    let encoded = codec.encode(written.as_bytes(), decoded.message.as_deref());
    if encoded.is_ok_and(|encoded| encoded == bytes) {
        return Some(true);
    }

    Some(decoded.text.parse::<Value>().ok()? == written.parse::<Value>().ok()?)
}

/// Tries each decoder, because an export does not name its own. Returns `None` for a record of an internal topic.
fn matches_without_schema(bytes: &[u8], written: &str) -> Option<bool> {
    let written: String = serde_json::from_str(written).ok()?;
    Some(
        DECODERS
            .iter()
            .any(|format| format.text(bytes).is_some_and(|text| text == written)),
    )
}

const DECODERS: [Format; 6] = [
    Format::Short,
    Format::Integer,
    Format::Long,
    Format::Float,
    Format::Double,
    Format::Uuid,
];

const KEY_ADVICE: &str = "To change a key, edit key_base64 and remove key_decoded";
const VALUE_ADVICE: &str = "To encode value_decoded with a schema, add --schema SUBJECT";
