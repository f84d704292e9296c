//! Deletes schema versions in two steps. After a soft delete, a schema can still be read by id. A permanent delete
//! removes the version.

use super::settings::check_writable;
use super::{Deleted, SchemaRefusal, SchemaRegistry, WhichVersion, find, versions};
use futures_util::future::BoxFuture;
use raftline_engine::threads::controller::Reason;
use raftline_proto::time::Monotonic;
use raftline_shard::image::Schemas;
use raftline_shard::types::SchemaChange;

/// The kind of deletion: soft or permanent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deletion {
    Soft,
    Permanent,
}

impl SchemaRegistry {
    /// Deletes one version of a subject, or all of them. Returns the deleted version numbers.
    ///
    /// # Errors
    /// Fails if the version does not exist, is referenced, is already soft-deleted, or must be soft-deleted first.
    pub fn delete<'a>(
        &'a self,
        subject: &'a str,
        which: Option<WhichVersion>,
        deletion: Deletion,
        deadline: Option<Monotonic>,
    ) -> BoxFuture<'a, Result<Vec<u32>, SchemaRefusal>> {
        Box::pin(async move {
            loop {
                let image = self.current(deadline).await?;
                let versions = versions_to_delete(&image.schemas, subject, which, deletion)?;
                let subject = subject.to_owned();
                let numbers = versions.clone();
                let change = match deletion {
                    Deletion::Soft => SchemaChange::Delete {
                        subject: subject.clone(),
                        versions: numbers,
                    },
                    Deletion::Permanent => SchemaChange::Remove {
                        subject: subject.clone(),
                        versions: numbers,
                    },
                };

                match self
                    .change(&image.schemas, &subject, change, deadline)
                    .await
                {
                    Ok(_) => return Ok(versions),
                    Err(refused) if refused.reason == Reason::SchemasChanged => {}
                    Err(refused) => return Err(refused.into()),
                }
            }
        })
    }
}

fn versions_to_delete(
    schemas: &Schemas,
    subject: &str,
    which: Option<WhichVersion>,
    deletion: Deletion,
) -> Result<Vec<u32>, SchemaRefusal> {
    check_writable(schemas, subject)?;
    let all = versions(schemas, subject, Deleted::Included)?;
    let name = || subject.to_owned();
    let Some(which) = which else {
        let is_live = all.values().any(|version| !version.is_deleted);
        return match (deletion, is_live) {
            (Deletion::Soft, false) => Err(SchemaRefusal::SubjectDeleted(name())),
            (Deletion::Permanent, true) => Err(SchemaRefusal::SubjectNotDeleted(name())),
            (Deletion::Soft, true) => Ok(all
                .iter()
                .filter(|(_, version)| !version.is_deleted)
                .map(|(number, _)| *number)
                .collect()),
            (Deletion::Permanent, false) => Ok(all.into_keys().collect()),
        };
    };

    let number = match which {
        WhichVersion::Latest => find(schemas, subject, which, Deleted::Excluded)?.version,
        WhichVersion::Number(number) => number,
    };
    let found = all
        .get(&number)
        .ok_or(SchemaRefusal::VersionNotFound(which))?;

    match deletion {
        Deletion::Soft if found.is_deleted => Err(SchemaRefusal::VersionDeleted(name(), number)),
        Deletion::Permanent if !found.is_deleted => {
            Err(SchemaRefusal::VersionNotDeleted(name(), number))
        }
        Deletion::Soft | Deletion::Permanent => Ok(vec![number]),
    }
}
