//! Admin requests for the schema registry.

use super::{Admin, Recipient};
use crate::descriptions::{
    RegisteredSchema, SchemaText, SubjectChange, SubjectInfo, SubjectSettings,
};
use crate::error::AdminError;
use crate::wire::Convert;
use raftline_proto::api;
use raftline_proto::ids::SchemaId;

/// A selector for one registered schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchemaName {
    /// The schema id that prefixes serialized records.
    Id(SchemaId),
    /// The latest version of this subject.
    Latest(String),
    /// This version of this subject.
    Version(String, u32),
}

impl Admin {
    /// Registers a schema as the next version of a subject, and returns its version and id. If the subject already has this
    /// schema, returns the existing version.
    ///
    /// # Errors
    /// [`ErrorCode::SchemaRefused`](crate::ErrorCode::SchemaRefused) if the schema is invalid or incompatible.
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
            .request(&question, Recipient::Controller, |mut stub| {
                let request = request.clone();
                async move { stub.register_schema(request).await }
            })
            .await?;

        Ok(reply.registered.unwrap_or_default().convert())
    }

    /// Checks a schema's compatibility with a subject, or with one version if given. Returns the incompatibilities found.
    ///
    /// # Errors
    /// [`ErrorCode::SchemaRefused`](crate::ErrorCode::SchemaRefused) if the schema is invalid.
    pub async fn check_schema(
        &self,
        subject: &str,
        schema: SchemaText,
        version: Option<u32>,
    ) -> Result<Vec<String>, AdminError> {
        let subject = subject.to_owned();
        let version = version.unwrap_or_default();
        let request = api::CheckSchemaRequest {
            subject,
            schema: Some(schema.convert()),
            version,
        };
        let question = format!("check a schema for subject `{}`", request.subject);
        let reply = self
            .request(&question, Recipient::AnyBroker, |mut stub| {
                let request = request.clone();
                async move { stub.check_schema(request).await }
            })
            .await?;

        Ok(reply.misfits)
    }

    /// Returns a schema. A lookup by id returns no subject, because several subjects can share a schema.
    ///
    /// # Errors
    /// [`ErrorCode::SchemaNotFound`](crate::ErrorCode::SchemaNotFound).
    pub async fn schema(&self, name: &SchemaName) -> Result<RegisteredSchema, AdminError> {
        let (request, shown) = match name.clone() {
            SchemaName::Id(id) => (
                api::GetSchemaRequest {
                    id: id.0,
                    ..api::GetSchemaRequest::default()
                },
                format!("schema {id}"),
            ),
            SchemaName::Latest(subject) => {
                let shown = format!("the latest schema of subject `{subject}`");
                (
                    api::GetSchemaRequest {
                        subject,
                        ..api::GetSchemaRequest::default()
                    },
                    shown,
                )
            }
            SchemaName::Version(subject, version) => {
                let shown = format!("version {version} of subject `{subject}`");
                // Include soft-deleted versions, since other schemas may still reference them.
                (
                    api::GetSchemaRequest {
                        subject,
                        version,
                        deleted: true,
                        id: 0,
                    },
                    shown,
                )
            }
        };

        let reply = self
            .request(&format!("get {shown}"), Recipient::AnyBroker, |mut stub| {
                let request = request.clone();
                async move { stub.get_schema(request).await }
            })
            .await?;
        Ok(reply.schema.unwrap_or_default().convert())
    }

    /// Lists the subjects that start with `prefix`, with their versions. Includes soft-deleted ones if `deleted` is set.
    ///
    /// # Errors
    /// No broker responded in time.
    pub async fn subjects(
        &self,
        prefix: &str,
        deleted: bool,
    ) -> Result<Vec<SubjectInfo>, AdminError> {
        let request = api::ListSubjectsRequest {
            prefix: prefix.to_owned(),
            deleted,
        };
        let reply = self
            .request("list subjects", Recipient::AnyBroker, |mut stub| {
                let request = request.clone();
                async move { stub.list_subjects(request).await }
            })
            .await?;

        Ok(reply.subjects.convert())
    }

    /// Soft-deletes one or all versions of a subject, and returns the affected versions. Soft-deleted schemas remain
    /// readable by id. With `permanent`, permanently removes versions that are already soft-deleted.
    ///
    /// # Errors
    /// [`ErrorCode::SchemaRefused`](crate::ErrorCode::SchemaRefused) if another schema references the version, or a
    /// permanent deletion was not preceded by a soft deletion.
    pub async fn delete_schema(
        &self,
        subject: &str,
        version: Option<u32>,
        permanent: bool,
    ) -> Result<Vec<u32>, AdminError> {
        let subject = subject.to_owned();
        let version = version.unwrap_or_default();
        let request = api::DeleteSchemaRequest {
            subject,
            version,
            permanent,
        };
        let question = format!("delete versions of subject `{}`", request.subject);
        let reply = self
            .request(&question, Recipient::Controller, |mut stub| {
                let request = request.clone();
                async move { stub.delete_schema(request).await }
            })
            .await?;

        Ok(reply.versions)
    }

    /// Returns a subject's compatibility level and mode. An empty name returns the global defaults.
    ///
    /// # Errors
    /// No broker responded in time.
    pub async fn describe_subject(&self, subject: &str) -> Result<SubjectSettings, AdminError> {
        let question = format!("describe subject `{subject}`");
        self.request(&question, Recipient::AnyBroker, |mut stub| {
            let request = api::DescribeSubjectRequest {
                subject: subject.to_owned(),
            };
            async move { stub.describe_subject(request).await }
        })
        .await
        .map(Convert::convert)
    }

    /// Changes a subject's compatibility level or mode.
    ///
    /// # Errors
    /// [`ErrorCode::InvalidRequest`](crate::ErrorCode::InvalidRequest) if a value is invalid. The message lists the valid
    /// values.
    pub async fn alter_subject(&self, request: SubjectChange) -> Result<(), AdminError> {
        let question = format!("alter subject `{}`", request.subject);
        self.request(&question, Recipient::Controller, |mut stub| {
            let request = request.clone();
            async move { stub.alter_subject(request.convert()).await }
        })
        .await?;
        Ok(())
    }
}
