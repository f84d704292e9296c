//! The gRPC handlers that list and change users, ACLs, quotas and table bindings, and the handler that tests whether
//! the ACLs allow an operation.

use crate::api_errors as errors;
use crate::table::Call;
use raftline_config::security::AclMode;
use raftline_proto::access::{
    AccessRecord, Acl, Operation, QuotaRate, Resource, ResourceType, ScramMechanism,
};
use raftline_proto::api::{self as pb, AdminReply, Error, ErrorCode};
use raftline_proto::table_binding::{TableApi, TableBinding};
use raftline_services::admission::permissions::AclDecision;
use raftline_services::broker::Broker;
use raftline_services::cluster::access::credential;
use raftline_services::request::RequestContext;
use raftline_shard::image::access::UserGroups;
use std::collections::BTreeMap;

pub(crate) async fn list_users(
    Call {
        broker, context, ..
    }: Call<'_>,
    _: pb::ListUsersRequest,
) -> Result<pb::ListUsersReply, Error> {
    let mut users: BTreeMap<String, BTreeMap<String, u32>> = BTreeMap::new();
    for ((user, mechanism), credential) in &broker
        .cluster
        .confirmed_access(context)
        .await
        .map_err(errors::rejection)?
        .credentials
    {
        users
            .entry(user.to_string())
            .or_default()
            .insert(mechanism.to_string(), credential.iterations);
    }

    Ok(pb::ListUsersReply {
        users: users
            .into_iter()
            .map(|(name, iterations)| pb::UserInfo { name, iterations })
            .collect(),
        error: None,
    })
}

pub(crate) async fn set_user(
    Call {
        broker, context, ..
    }: Call<'_>,
    mut request: pb::SetUserRequest,
) -> Result<AdminReply, Error> {
    broker
        .admission
        .require_credential_change(context, &request.name)
        .map_err(errors::not_authorized)?;

    let changes = ScramMechanism::ALL.iter().map(|&mechanism| {
        let made = request
            .credentials
            .remove(mechanism.name())
            .map(|it| credential(mechanism, &it.salted_password, &it.salt, it.iterations));
        Ok(AccessRecord::Credential {
            user: request.name.as_str().into(),
            mechanism,
            credential: made.transpose().map_err(|error| error.to_string())?,
        })
    });
    let changes = changes.collect();

    if !request.credentials.is_empty() {
        return Err(invalid(
            "unknown mechanism: use SCRAM-SHA-256 or SCRAM-SHA-512",
        ));
    }

    change(broker, context, changes).await
}

pub(crate) async fn list_acls(
    Call {
        broker, context, ..
    }: Call<'_>,
    _: pb::ListAclsRequest,
) -> Result<pb::ListAclsReply, Error> {
    let acls = broker
        .cluster
        .confirmed_access(context)
        .await
        .map_err(errors::rejection)?
        .acls
        .iter()
        .map(pb::Acl::from)
        .collect();

    Ok(pb::ListAclsReply {
        acls,
        enforced: broker.security.config.acls == AclMode::Enforce,
        disabled: broker.security.config.acls == AclMode::Off,
        reads_groups: reads_groups(broker),
        error: None,
    })
}

pub(crate) async fn alter_acls(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: pb::AlterAclsRequest,
) -> Result<AdminReply, Error> {
    let created = request
        .create
        .iter()
        .map(|acl| Acl::try_from(acl).map(AccessRecord::AclCreated));
    let deleted = request
        .delete
        .iter()
        .map(|acl| Acl::try_from(acl).map(AccessRecord::AclDeleted));
    let changes = deleted.chain(created).collect();
    change(broker, context, changes).await
}

pub(crate) async fn test_acl(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: pb::TestAclRequest,
) -> Result<pb::TestAclReply, Error> {
    let operation =
        Operation::from_code(request.operation).filter(|operation| *operation != Operation::All);
    let operation = operation.ok_or_else(|| {
        invalid("`operation` must be one specific operation, such as READ. It cannot be unset, ANY or ALL")
    })?;
    let resource_type = ResourceType::from_code(request.resource_type).ok_or_else(|| {
        invalid(
            "`resource_type` must be one specific type, such as TOPIC. It cannot be unset or ANY",
        )
    })?;

    let address = (!request.host.is_empty())
        .then(|| request.host.parse())
        .transpose()
        .map_err(|_| invalid("the host must be an IP address"))?;
    let groups = UserGroups::new(&request.groups).map_err(invalid)?;

    let access = broker
        .cluster
        .confirmed_access(context)
        .await
        .map_err(errors::rejection)?;
    let ground = broker.admission.evaluate_acls(
        &access.acls,
        (request.principal.as_str(), &groups, address),
        operation,
        Resource {
            resource_type,
            name: &request.resource_name,
        },
    );

    let (mut reason, acl) = match ground {
        AclDecision::SuperUser => ("the principal is among the super-users".to_owned(), None),
        AclDecision::Acl(acl) => (format!("by the ACL `{acl}`"), Some(acl.into())),
        AclDecision::Uncovered => (
            "no ACL covers the resource, and allow-everyone-if-no-acl-found is set".to_owned(),
            None,
        ),
        AclDecision::NothingAllows => ("no ACL allows it".to_owned(), None),
    };

    let enforced = broker.security.config.acls == AclMode::Enforce;
    if !enforced {
        let verdict = if ground.allows() { "allowed" } else { "denied" };
        reason = format!(
            "the broker does not enforce ACLs. With --acls enforce, the request would be {verdict}: {reason}"
        );
    }

    Ok(pb::TestAclReply {
        allowed: ground.allows() || !enforced,
        reason,
        acl,
        enforced,
        reads_groups: reads_groups(broker),
        error: None,
    })
}

fn reads_groups(broker: &Broker) -> bool {
    let oauth = broker.security.config.oauth.as_ref();
    oauth.is_some_and(|oauth| oauth.rules.groups_claim.is_some())
}

pub(crate) async fn list_quotas(
    Call {
        broker, context, ..
    }: Call<'_>,
    _: pb::ListQuotasRequest,
) -> Result<pb::ListQuotasReply, Error> {
    let access = broker
        .cluster
        .confirmed_access(context)
        .await
        .map_err(errors::rejection)?;
    let quotas = access
        .quotas
        .iter()
        .map(|((entity, kind), rate)| pb::Quota {
            entity: pb::QuotaEntityPart::split(entity),
            key: kind.to_string(),
            rate: Some(rate.get()),
        });

    Ok(pb::ListQuotasReply {
        quotas: quotas.collect(),
        error: None,
    })
}

pub(crate) async fn alter_quotas(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: pb::AlterQuotasRequest,
) -> Result<AdminReply, Error> {
    let changes = request.quotas.iter().map(|quota| {
        Ok(AccessRecord::Quota {
            entity: pb::QuotaEntityPart::join(&quota.entity)?,
            kind: quota.key.parse()?,
            rate: quota.rate.map(QuotaRate::new).transpose()?,
        })
    });
    let changes = changes.collect();
    change(broker, context, changes).await
}

pub(crate) async fn list_table_bindings(
    Call {
        broker, context, ..
    }: Call<'_>,
    _: pb::ListTableBindingsRequest,
) -> Result<pb::ListTableBindingsReply, Error> {
    let access = broker
        .cluster
        .confirmed_access(context)
        .await
        .map_err(errors::rejection)?;
    let bindings = access.bindings().map(|binding| pb::TableBinding {
        user: binding.user.to_string(),
        api: binding.api.name().to_owned(),
        table: binding.table.as_deref().map(str::to_owned),
    });

    Ok(pb::ListTableBindingsReply {
        bindings: bindings.collect(),
        error: None,
    })
}

pub(crate) async fn bind_table(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: pb::TableBinding,
) -> Result<AdminReply, Error> {
    let api =
        TableApi::named(&request.api).ok_or_else(|| invalid("`api` must be etcd or redis"))?;
    if request.table.as_deref() == Some("") {
        return Err(invalid(
            "`table` cannot be empty. To remove the binding, leave it unset",
        ));
    }

    let binding = TableBinding {
        user: request.user.into(),
        api,
        table: request.table.map(Into::into),
    };
    broker
        .cluster
        .bind_table(context, binding)
        .await
        .map_err(errors::rejection)?;
    Ok(AdminReply { error: None })
}

async fn change(
    broker: &Broker,
    context: &RequestContext,
    changes: Result<Vec<AccessRecord>, String>,
) -> Result<AdminReply, Error> {
    broker
        .change_access(context, &changes.map_err(invalid)?)
        .await
        .map_err(errors::rejection)?;
    Ok(AdminReply { error: None })
}

fn invalid(why: impl Into<String>) -> Error {
    errors::error(ErrorCode::InvalidRequest, why)
}
