//! The schemas that the cluster holds, by the subjects whose versions they are.

use super::{Admin, Whom};
use crate::descriptions::{RegisteredSchema, SchemaText, SubjectChange, SubjectInfo, SubjectSettings};
use crate::error::AdminError;
use crate::wire::Convert;
use raftline_proto::api;
use raftline_proto::ids::SchemaId;

/// Which schema is meant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchemaName {
    /// What stands in front of records.
    Id(SchemaId),
    /// The latest version of this subject.
    Latest(String),
    /// This version of this subject.
    Version(String, u32),
}

impl Admin {
    /// Makes a schema the next version of a subject; one that it has already stays what it is. Tells its version and id.
    ///
    /// # Errors
    /// [`ErrorCode::SchemaRefused`](crate::ErrorCode::SchemaRefused): it is none, or does not fit the versions before it.
    pub async fn register_schema(
        &self,
        subject: &str,
        schema: SchemaText,
        normalize: bool,
    ) -> Result<RegisteredSchema, AdminError> {
        let request = api::RegisterSchemaRequest {
            subject: subject.to_owned(),
            schema: Some(schema.convert()),
            normalize,
        };
        let question = format!("register a schema for subject `{subject}`");
        let reply = self
            .ask(&question, Whom::Coordinator, |mut stub| {
                let request = request.clone();
                async move { stub.register_schema(request).await }
            })
            .await?;
        Ok(reply.registered.unwrap_or_default().convert())
    }

    /// Why a schema would not be taken as the next version of a subject; nothing if it would. With a version it is compared with
    /// that one alone.
    ///
    /// # Errors
    /// [`ErrorCode::SchemaRefused`](crate::ErrorCode::SchemaRefused): it is no schema.
    pub async fn check_schema(
        &self,
        subject: &str,
        schema: SchemaText,
        version: Option<u32>,
    ) -> Result<Vec<String>, AdminError> {
        let (subject, version) = (subject.to_owned(), version.unwrap_or_default());
        let request = api::CheckSchemaRequest { subject, schema: Some(schema.convert()), version };
        let question = format!("check a schema for subject `{}`", request.subject);
        let reply = self
            .ask(&question, Whom::Anyone, |mut stub| {
                let request = request.clone();
                async move { stub.check_schema(request).await }
            })
            .await?;
        Ok(reply.misfits)
    }

    /// A schema. Of one that is asked for by its id no subject is told: it may have several.
    ///
    /// # Errors
    /// [`ErrorCode::SchemaNotFound`](crate::ErrorCode::SchemaNotFound).
    pub async fn schema(&self, name: &SchemaName) -> Result<RegisteredSchema, AdminError> {
        let (request, shown) = match name.clone() {
            SchemaName::Id(id) => (
                api::GetSchemaRequest { id: id.0, ..api::GetSchemaRequest::default() },
                format!("schema {id}"),
            ),
            SchemaName::Latest(subject) => {
                let shown = format!("the latest schema of subject `{subject}`");
                (api::GetSchemaRequest { subject, ..api::GetSchemaRequest::default() }, shown)
            }
            SchemaName::Version(subject, version) => {
                let shown = format!("version {version} of subject `{subject}`");
                // One that is marked as deleted is still named by others.
                (api::GetSchemaRequest { subject, version, deleted: true, id: 0 }, shown)
            }
        };
        let reply = self
            .ask(&format!("get {shown}"), Whom::Anyone, |mut stub| {
                let request = request.clone();
                async move { stub.get_schema(request).await }
            })
            .await?;
        Ok(reply.schema.unwrap_or_default().convert())
    }

    /// The subjects whose names begin so, with their versions; those that are marked as deleted, too, if wanted.
    ///
    /// # Errors
    /// Nobody answered in time.
    pub async fn subjects(&self, prefix: &str, deleted: bool) -> Result<Vec<SubjectInfo>, AdminError> {
        let request = api::ListSubjectsRequest { prefix: prefix.to_owned(), deleted };
        let reply = self
            .ask("list subjects", Whom::Anyone, |mut stub| {
                let request = request.clone();
                async move { stub.list_subjects(request).await }
            })
            .await?;
        Ok(reply.subjects.convert())
    }

    /// Marks a version, or all, as deleted: they can still be read by their ids. `permanent` removes what was marked before. Tells
    /// which versions that were.
    ///
    /// # Errors
    /// [`ErrorCode::SchemaRefused`](crate::ErrorCode::SchemaRefused): another schema uses it, or it was not marked before.
    pub async fn delete_schema(
        &self,
        subject: &str,
        version: Option<u32>,
        permanent: bool,
    ) -> Result<Vec<u32>, AdminError> {
        let (subject, version) = (subject.to_owned(), version.unwrap_or_default());
        let request = api::DeleteSchemaRequest { subject, version, permanent };
        let question = format!("delete versions of subject `{}`", request.subject);
        let reply = self
            .ask(&question, Whom::Coordinator, |mut stub| {
                let request = request.clone();
                async move { stub.delete_schema(request).await }
            })
            .await?;
        Ok(reply.versions)
    }

    /// What new versions of a subject have to fit, and what may be done to it. The empty name means all for which nothing is set.
    ///
    /// # Errors
    /// Nobody answered in time.
    pub async fn describe_subject(&self, subject: &str) -> Result<SubjectSettings, AdminError> {
        let question = format!("describe subject `{subject}`");
        self.ask(&question, Whom::Anyone, |mut stub| {
            let request = api::DescribeSubjectRequest { subject: subject.to_owned() };
            async move { stub.describe_subject(request).await }
        })
        .await
        .map(Convert::convert)
    }

    /// Changes that.
    ///
    /// # Errors
    /// [`ErrorCode::InvalidRequest`](crate::ErrorCode::InvalidRequest) names what there is to choose from.
    pub async fn alter_subject(&self, request: SubjectChange) -> Result<(), AdminError> {
        let question = format!("alter subject `{}`", request.subject);
        self.ask(&question, Whom::Coordinator, |mut stub| {
            let request = request.clone();
            async move { stub.alter_subject(request.convert()).await }
        })
        .await?;
        Ok(())
    }
}
