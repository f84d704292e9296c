//! The encoding of schemas in metadata records.

use super::{PayloadError, at_most, put_count, put_text};
use crate::cursor::{CursorError, Reader, Writer};
use crate::limits::{
    SCHEMA_BYTES_MAX, SCHEMA_DETAILS_BYTES_MAX, SCHEMA_REFERENCES_MAX, TEXT_BYTES_MAX,
};
use crate::metadata::{Schema, SchemaReference};
use alloc::string::String;
use alloc::vec::Vec;

pub(super) fn put_schema(writer: &mut Writer, schema: &Schema) -> Result<(), PayloadError> {
    put_text(
        writer,
        "language of a schema",
        &schema.language,
        TEXT_BYTES_MAX,
    )?;
    writer.bytes(&schema.digest);
    put_long_text(writer, "schema", &schema.text, SCHEMA_BYTES_MAX)?;
    put_long_text(
        writer,
        "text of the schema's metadata and rules",
        &schema.details,
        SCHEMA_DETAILS_BYTES_MAX,
    )?;

    at_most(
        "references of a schema",
        schema.references.len(),
        SCHEMA_REFERENCES_MAX,
    )?;
    put_count(writer, schema.references.len());

    for reference in &schema.references {
        put_text(writer, "name of a schema", &reference.name, TEXT_BYTES_MAX)?;
        put_text(writer, "subject name", &reference.subject, TEXT_BYTES_MAX)?;
        writer.u32(reference.version);
    }
    Ok(())
}

pub(super) fn get_schema(reader: &mut Reader<'_>) -> Result<Schema, PayloadError> {
    let language = reader.text(TEXT_BYTES_MAX)?;
    let digest = reader.array()?;
    let text = get_long_text(reader, "schema", SCHEMA_BYTES_MAX)?;
    let details = get_long_text(
        reader,
        "text of the schema's metadata and rules",
        SCHEMA_DETAILS_BYTES_MAX,
    )?;

    let count = reader.count(SCHEMA_REFERENCES_MAX, REFERENCE_BYTES_MIN)?;
    let mut references = Vec::with_capacity(count);
    for _ in 0..count {
        references.push(SchemaReference {
            name: reader.text(TEXT_BYTES_MAX)?,
            subject: reader.text(TEXT_BYTES_MAX)?,
            version: reader.u32()?,
        });
    }

    Ok(Schema {
        language,
        text,
        references,
        details,
        digest,
    })
}

fn put_long_text(
    writer: &mut Writer,
    what: &'static str,
    text: &str,
    bytes_max: usize,
) -> Result<(), PayloadError> {
    super::no_longer(what, text.len(), bytes_max)?;
    put_count(writer, text.len());
    writer.bytes(text.as_bytes());
    Ok(())
}

fn get_long_text(
    reader: &mut Reader<'_>,
    what: &'static str,
    bytes_max: usize,
) -> Result<String, PayloadError> {
    let size = usize::try_from(reader.u32()?).unwrap_or(usize::MAX);
    super::no_longer(what, size, bytes_max)?;
    let text = core::str::from_utf8(reader.bytes(size)?).map_err(|_| CursorError::Text)?;
    Ok(text.into())
}

/// The size of two empty texts and a version.
const REFERENCE_BYTES_MIN: usize = 8;
