//! Reads schemas, with their references and their subjects' compatibility levels.

use super::Desired;
use crate::topic_files::files::read_text;
use crate::topic_files::node::{Node, Place};
use anyhow::Context as _;
use raftline_client::descriptions::{SchemaReference, SchemaText};
use raftline_schemas::Language;
use raftline_services::schemas::{Compatibility, subject_name};
use raftline_shard::image::schemas::{context_of, qualified};
use std::path::Path;

/// A schema that a subject must have.
#[derive(Debug)]
pub(in crate::topic_files) struct Schema {
    pub place: Place,
    pub language: Language,
    /// The text and the references, in which version 0 means the latest.
    pub source: SchemaText,
    pub compatibility: Option<Compatibility>,
    /// True if the subject gets `compatibility` as its own only if the registry's level differs.
    pub inherits_compatibility: bool,
}

impl Desired {
    pub(super) fn add_schema(&mut self, entry: &Node, folder: &Path) -> anyhow::Result<()> {
        entry.check_keys(&[
            "subject",
            "type",
            "compatibility",
            "inherited-compatibility",
            "schema",
            "file",
            "references",
        ])?;

        let subject = entry.required("subject")?;
        let place = subject.place.clone();
        let subject = subject_name(subject.name()?).map_err(|cause| place.error(cause))?;
        if let Some(other) = self.schemas.get(subject) {
            return Err(place.error(format!(
                "the subject {subject} is also at {}: keep one",
                other.place
            )));
        }

        let text = match (entry.get("schema"), entry.get("file")) {
            (Some(schema), None) => schema.text()?.to_owned(),
            (None, Some(file)) => {
                read_text(&folder.join(file.text()?)).with_context(|| file.place.to_string())?
            }
            _ => return Err(place.error("give either the key `schema` or the key `file`")),
        };

        // The registry would take an empty text for the subject's latest schema.
        if text.trim().is_empty() {
            return Err(place.error(format!("the schema of {subject} is empty")));
        }

        let mut references = Vec::new();
        if let Some(list) = entry.get("references") {
            for item in list.list()? {
                references.push(reference(item)?);
            }
        }

        let language = language(entry.required("type")?)?;
        let own_level = entry.get("compatibility");
        let level = own_level.or(entry.get("inherited-compatibility"));
        let schema = Schema {
            place,
            language,
            source: SchemaText::default()
                .language(language.name().to_owned())
                .text(text)
                .references(references),
            compatibility: level.map(compatibility).transpose()?,
            inherits_compatibility: own_level.is_none(),
        };
        self.schemas.insert(subject.to_owned(), schema);
        Ok(())
    }
}

/// Returns the full name of the subject to which a schema of `subject` refers.
pub(in crate::topic_files) fn referenced_subject(
    subject: &str,
    reference: &SchemaReference,
) -> String {
    qualified(context_of(subject), &reference.subject)
}

fn language(node: &Node) -> anyhow::Result<Language> {
    let name = node.text()?;
    Language::named(name).ok_or_else(|| {
        node.place.error(format!(
            "unknown schema type `{name}`: expected avro, json or protobuf"
        ))
    })
}

fn compatibility(node: &Node) -> anyhow::Result<Compatibility> {
    let name = node.text()?;
    Compatibility::named(name).ok_or_else(|| {
        let known = Compatibility::names();
        node.place.error(format!(
            "unknown compatibility `{name}`: expected one of {known}"
        ))
    })
}

fn reference(node: &Node) -> anyhow::Result<SchemaReference> {
    node.check_keys(&["name", "subject", "version"])?;

    Ok(SchemaReference::default()
        .name(node.required("name")?.name()?.to_owned())
        .subject(node.required("subject")?.name()?.to_owned())
        .version(node.get("version").map_or(Ok(0), Node::count)?))
}
