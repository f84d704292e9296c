//! Changes users, ACLs and quotas, and lists quotas.

use super::{Action, Body, Done, ViewQuery, ViewResult, Viewer, done, listing, unavailable};
use crate::json::{HttpError, JsonBody};
use crate::limits::ROWS_MAX;
use raftline_admin::blocking::spawn_blocking;
use raftline_collections::CollectOrdered;
use raftline_proto::access::{
    AccessRecord, Acl, Operation, PatternType, Permission, QuotaEntity, QuotaRate, ResourceType,
    ScramMechanism,
};
use raftline_proto::limits::SCRAM_ITERATIONS;
use raftline_security::{Secret, random_bytes, scram};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields)]
pub(super) struct NewPassword {
    password: String,
}

/// An ACL, as it is listed, created and deleted.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields)]
pub(super) struct AclFields {
    principal: String,
    permission: String,
    operation: String,
    hosts: String,
    resource: String,
    pattern: String,
    name: String,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields)]
pub(super) struct QuotaChange {
    /// The entity's names by type. A null name is the default for that type.
    entity: BTreeMap<String, Option<String>>,
    key: String,
    /// `None` removes the quota.
    rate: Option<f64>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields)]
pub(super) struct AclBatch {
    acls: Vec<AclFields>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct QuotaRow {
    /// The entity's names by type. A null name is the default for that type.
    entity: BTreeMap<&'static str, Option<String>>,
    key: &'static str,
    rate: f64,
}

/// Creates a user or replaces its password, for both SCRAM mechanisms.
pub(super) async fn set_user(Action(viewer, query): Action, body: Body<NewPassword>) -> Done {
    viewer
        .broker
        .admission
        .require_credential_change(&viewer.context, &query.name)?;

    let password = body?.0.password;
    if password.is_empty() {
        return Err(invalid("the password must not be empty"));
    }

    let hash = move || {
        let password = Secret::new(password);
        let iterations = *SCRAM_ITERATIONS.start();
        let changes = ScramMechanism::ALL.iter().map(|&mechanism| {
            let salt = random_bytes::<24>();
            let salted = scram::salted_password(mechanism, &password, &salt, iterations);
            let credential = Some(scram::credential(mechanism, &salted, &salt, iterations));
            AccessRecord::Credential {
                user: query.name.as_str().into(),
                mechanism,
                credential,
            }
        });

        changes.collect::<Vec<_>>()
    };

    let changes = spawn_blocking(hash)
        .await
        .map_err(|error| unavailable(error.to_string()))?;
    apply(&viewer, &changes).await
}

pub(super) async fn delete_user(Action(viewer, query): Action) -> Done {
    viewer
        .broker
        .admission
        .require_credential_change(&viewer.context, &query.name)?;

    let removal = |&mechanism| AccessRecord::Credential {
        user: query.name.as_str().into(),
        mechanism,
        credential: None,
    };

    apply(
        &viewer,
        &ScramMechanism::ALL.iter().map(removal).collect::<Vec<_>>(),
    )
    .await
}

pub(super) async fn create_acl(
    Action(viewer, _): Action,
    JsonBody(acl): JsonBody<AclFields>,
) -> Done {
    apply(
        &viewer,
        &[AccessRecord::AclCreated(acl.parse().map_err(invalid)?)],
    )
    .await
}

/// Creates several ACLs. If one is invalid, none is created.
pub(super) async fn create_acls(
    Action(viewer, _): Action,
    JsonBody(batch): JsonBody<AclBatch>,
) -> Done {
    if !(1..=ROWS_MAX).contains(&batch.acls.len()) {
        return Err(invalid(format!(
            "nothing was created: one request must have 1 to {ROWS_MAX} ACLs"
        )));
    }

    let mut changes = Vec::new();
    for acl in &batch.acls {
        changes.push(AccessRecord::AclCreated(acl.parse().map_err(invalid)?));
    }

    apply(&viewer, &changes).await
}

pub(super) async fn delete_acl(
    Action(viewer, _): Action,
    JsonBody(acl): JsonBody<AclFields>,
) -> Done {
    apply(
        &viewer,
        &[AccessRecord::AclDeleted(acl.parse().map_err(invalid)?)],
    )
    .await
}

pub(super) async fn quotas(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let image = viewer.broker.view.image();
    let all = image
        .access
        .quotas
        .iter()
        .filter(|((entity, _), _)| entity.to_string().contains(&query.filter));
    let (total, shown) = query.window(all);
    let rows = shown.into_iter().map(|((entity, kind), rate)| {
        let entity: BTreeMap<_, _> = entity
            .parts()
            .map(|(kind, name)| (kind, name.name().map(str::to_owned)))
            .collect_map();
        QuotaRow {
            entity,
            key: kind.name(),
            rate: rate.get(),
        }
    });

    Ok(listing(rows, total))
}

pub(super) async fn set_quota(
    Action(viewer, _): Action,
    JsonBody(quota): JsonBody<QuotaChange>,
) -> Done {
    let parts = quota
        .entity
        .iter()
        .map(|(kind, name)| (&**kind, name.as_deref()));
    let change = AccessRecord::Quota {
        entity: QuotaEntity::from_parts(parts).map_err(invalid)?,
        kind: quota.key.parse().map_err(invalid::<String>)?,
        rate: quota
            .rate
            .map(QuotaRate::new)
            .transpose()
            .map_err(invalid)?,
    };

    apply(&viewer, &[change]).await
}

impl AclFields {
    pub(super) fn new(acl: &Acl) -> Self {
        Self {
            principal: acl.principal.to_string(),
            permission: acl.permission.name().to_owned(),
            operation: acl.operation.name().to_owned(),
            hosts: acl.hosts.to_string(),
            resource: acl.pattern.resource_type.name().to_owned(),
            pattern: acl.pattern.pattern_type.name().to_owned(),
            name: acl.pattern.name.to_string(),
        }
    }

    fn parse(&self) -> Result<Acl, String> {
        let codes = [
            self.resource.parse::<ResourceType>()?.code(),
            self.pattern.parse::<PatternType>()?.code(),
            self.operation.parse::<Operation>()?.code(),
            self.permission.parse::<Permission>()?.code(),
        ];
        Acl::from_parts(
            codes.map(i32::from),
            [&self.name, &self.principal, &self.hosts],
        )
    }
}

async fn apply(viewer: &Viewer, changes: &[AccessRecord]) -> Done {
    Ok(done(
        viewer
            .broker
            .change_access(&viewer.context, changes)
            .await?,
    ))
}

fn invalid<T: Into<String>>(why: T) -> HttpError {
    HttpError::unprocessable(422, why)
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<NewPassword>();
    types.add::<AclBatch>();
    types.add::<QuotaChange>();
    types.add::<QuotaRow>();
}
