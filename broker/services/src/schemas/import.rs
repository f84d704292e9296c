//! Imports the schemas of a cluster link's source. The subject need not be in mode `IMPORT`, so local clients can go on
//! using it.

use super::registration::{IMPORTED_NUMBER_MAX, assign_guid};
use super::settings::check_writable;
use super::{SchemaDraft, SchemaRefusal, SchemaRegistry};
use raftline_schemas::Validation;
use raftline_shard::image::schemas::context_of;
use raftline_shard::image::{MetadataImage, Schemas};
use raftline_shard::types::SchemaChange;
use std::sync::Arc;

impl SchemaRegistry {
    /// Checks an import against this broker's metadata, and returns whether it would add a version.
    ///
    /// # Errors
    /// Fails if the schema is invalid, or its id, GUID or version means another schema here.
    pub async fn check_import(
        &self,
        subject: &str,
        draft: &SchemaDraft,
    ) -> Result<bool, SchemaRefusal> {
        let change = self.plan_import(self.view.image(), subject, draft).await?;
        Ok(change.is_some())
    }

    /// Adds a version with the draft's id, number and GUID, unless the subject has it. Compatibility is not checked.
    ///
    /// # Errors
    /// Fails like [`SchemaRegistry::check_import`], or if the subject changes concurrently.
    pub async fn import(&self, subject: &str, draft: &SchemaDraft) -> Result<(), SchemaRefusal> {
        let image = self.current(None).await?;
        if let Some(change) = self.plan_import(Arc::clone(&image), subject, draft).await? {
            self.change(&image.schemas, subject, change, None).await?;
        }

        Ok(())
    }

    async fn plan_import(
        &self,
        image: Arc<MetadataImage>,
        subject: &str,
        draft: &SchemaDraft,
    ) -> Result<Option<SchemaChange>, SchemaRefusal> {
        let subject = subject.to_owned();
        let draft = draft.clone();

        self.run_blocking(move |_| plan(&image.schemas, subject, &draft))
            .await?
    }
}

fn plan(
    schemas: &Schemas,
    subject: String,
    draft: &SchemaDraft,
) -> Result<Option<SchemaChange>, SchemaRefusal> {
    let valid = 1..=IMPORTED_NUMBER_MAX;
    let numbers = draft.id.zip(draft.version);
    let Some((id, version)) =
        numbers.filter(|(id, version)| valid.contains(&id.0) && valid.contains(version))
    else {
        let why = format!("its id and version must be from 1 to {IMPORTED_NUMBER_MAX}");
        return Err(SchemaRefusal::InvalidSchema(why));
    };

    let context = context_of(&subject);
    let mut schema = draft
        .read(schemas, &subject, false, Validation::Lenient)?
        .schema;
    if schemas
        .schema(context, id)
        .is_some_and(|stored| stored.digest != schema.digest)
    {
        let why = format!("id {id} belongs to a different schema on this cluster");
        return Err(SchemaRefusal::NotPermitted(why));
    }

    match schemas
        .subject(&subject)
        .and_then(|stored| stored.versions.get(&version))
    {
        Some(stored) if stored.id == id => return Ok(None),
        Some(stored) => {
            let why = format!(
                "version {version} has id {} here, but id {id} on the source",
                stored.id
            );
            return Err(SchemaRefusal::NotPermitted(why));
        }
        None => check_writable(schemas, &subject)?,
    }

    assign_guid(schemas, context, draft, &mut schema)?;
    Ok(Some(SchemaChange::Register {
        subject,
        version,
        id: Some(id),
        schema,
    }))
}
