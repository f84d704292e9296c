//! DescribeAcls, CreateAcls and DeleteAcls (KIP-140). With `--acls off`, each returns `SECURITY_DISABLED`, as on a
//! Kafka broker without an authorizer.

use super::call::Call;
use super::errors::{self, KafkaError, invalid, outcome};
use super::listener::{ListenerState, text};
use raftline_config::security::AclMode;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages::create_acls_response::AclCreationResult;
use raftline_kafka::kafka_protocol::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl,
};
use raftline_kafka::kafka_protocol::messages::describe_acls_response::{
    AclDescription, DescribeAclsResource,
};
use raftline_kafka::kafka_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse,
};
use raftline_kafka::kafka_protocol::protocol::StrBytes;
use raftline_proto::access::{
    AccessRecord, Acl, AclFilter, Operation, PatternFilter, PatternType, Permission, ResourceType,
};
use raftline_shard::image::access::Access;
use std::collections::BTreeSet;

/// Handles DescribeAcls. The ACLs are grouped by resource pattern.
pub(crate) async fn describe(
    listener: &ListenerState,
    call: &Call,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    let codes = [
        request.resource_type_filter,
        request.pattern_type_filter,
        request.operation,
        request.permission_type,
    ];
    let found = matching(
        &current(listener, call).await,
        codes,
        [
            request.resource_name_filter,
            request.principal_filter,
            request.host_filter,
        ],
    );

    let resources = found
        .as_deref()
        .unwrap_or_default()
        .chunk_by(|one, next| one.pattern == next.pattern)
        .map(|acls| {
            let described = acls.iter().map(|acl| {
                AclDescription::default()
                    .with_principal(text(&acl.principal))
                    .with_host(text(acl.hosts.as_str()))
                    .with_operation(acl.operation.code())
                    .with_permission_type(acl.permission.code())
            });

            let pattern = &acls[0].pattern;
            DescribeAclsResource::default()
                .with_resource_type(pattern.resource_type.code())
                .with_resource_name(text(&pattern.name))
                .with_pattern_type(pattern.pattern_type.code())
                .with_acls(described.collect())
        });
    let answer = DescribeAclsResponse::default().with_resources(resources.collect());
    let (error, why) = outcome(found.map(drop));

    answer.with_error_code(error).with_error_message(why)
}

/// Handles CreateAcls, with one result per requested ACL.
pub(crate) async fn create(
    listener: &ListenerState,
    call: &Call,
    request: CreateAclsRequest,
) -> CreateAclsResponse {
    let asked = request.creations.iter().map(|asked| {
        check_mode(listener)?;
        let codes = [
            asked.resource_type,
            asked.resource_pattern_type,
            asked.operation,
            asked.permission_type,
        ];

        Acl::from_parts(
            codes.map(i32::from),
            [&asked.resource_name, &asked.principal, &asked.host],
        )
        .map_err(invalid)
    });
    let asked: Vec<_> = asked.collect();
    let changes: Vec<_> = asked
        .iter()
        .flatten()
        .cloned()
        .map(AccessRecord::AclCreated)
        .collect();

    let done = listener
        .broker
        .cluster
        .change_access(&call.context, &changes)
        .await
        .map_err(errors::controller_error);
    let results = asked.into_iter().map(|acl| {
        let (error, why) = outcome(acl.and(done.clone()));
        AclCreationResult::default()
            .with_error_code(error)
            .with_error_message(why)
    });

    CreateAclsResponse::default().with_results(results.collect())
}

/// Handles DeleteAcls. Each filter reports the ACLs that it matched before any were deleted.
pub(crate) async fn delete(
    listener: &ListenerState,
    call: &Call,
    request: DeleteAclsRequest,
) -> DeleteAclsResponse {
    let access = current(listener, call).await;
    let mut results = Vec::new();
    let mut matched = BTreeSet::new();

    for filter in request.filters {
        // A filter can scan all ACLs.
        tokio::task::yield_now().await;

        let codes = [
            filter.resource_type_filter,
            filter.pattern_type_filter,
            filter.operation,
            filter.permission_type,
        ];
        let texts = [
            filter.resource_name_filter,
            filter.principal_filter,
            filter.host_filter,
        ];
        let mut found = matching(&access, codes, texts);

        // Deleting nothing would hide that the filter was not understood.
        if codes
            .iter()
            .zip(CODES_MAX)
            .any(|(code, max)| !(ANY..=max).contains(code))
        {
            found = found.and(Err(unknown_value()));
        }

        matched.extend(found.iter().flatten().cloned());

        let result = DeleteAclsFilterResult::default()
            .with_matching_acls(found.iter().flatten().map(deleted).collect());
        let (error, why) = outcome(found.map(drop));

        call.push(
            &mut results,
            result.with_error_code(error).with_error_message(why),
        )
        .await;
    }

    let changes: Vec<_> = matched.into_iter().map(AccessRecord::AclDeleted).collect();
    let done = listener
        .broker
        .cluster
        .change_access(&call.context, &changes)
        .await;

    if let Err(refused) = done {
        let (error, why) = outcome(Err(errors::controller_error(refused)));
        for result in results.iter_mut().filter(|it| !it.matching_acls.is_empty()) {
            *result = DeleteAclsFilterResult::default()
                .with_error_code(error)
                .with_error_message(why.clone());
        }
    }

    DeleteAclsResponse::default().with_filter_results(results)
}

fn deleted(acl: &Acl) -> DeleteAclsMatchingAcl {
    let [resource_type, pattern_type, operation, permission] = acl.codes();
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(resource_type)
        .with_resource_name(text(&acl.pattern.name))
        .with_pattern_type(pattern_type)
        .with_principal(text(&acl.principal))
        .with_host(text(acl.hosts.as_str()))
        .with_operation(operation)
        .with_permission_type(permission)
}

fn check_mode(listener: &ListenerState) -> Result<(), KafkaError> {
    match listener.broker.security.config.acls {
        AclMode::Off => Err((
            ErrorCode::SecurityDisabled,
            "ACLs are off, so there is no authorizer: start the brokers with `--acls enforce` or \
             `--acls log`"
                .into(),
        )),
        AclMode::Log | AclMode::Enforce => Ok(()),
    }
}

async fn current(listener: &ListenerState, call: &Call) -> Result<Access, KafkaError> {
    check_mode(listener)?;
    listener
        .broker
        .cluster
        .confirmed_access(&call.context)
        .await
        .map_err(errors::controller_error)
}

/// Returns the ACLs that match a filter, whose fields are in the order of [`Acl::from_parts`].
fn matching(
    access: &Result<Access, KafkaError>,
    codes: [i8; 4],
    texts: [Option<StrBytes>; 3],
) -> Result<Vec<Acl>, KafkaError> {
    let access = access.as_ref().map_err(Clone::clone)?;
    if codes.contains(&UNKNOWN) {
        return Err(unknown_value());
    }

    // A filter with a value that no ACL can have matches nothing.
    let Some(filter) = filter(codes, texts) else {
        return Ok(Vec::new());
    };

    Ok(access.acls.matching(&filter))
}

fn unknown_value() -> KafkaError {
    invalid("a field of the ACL filter has an unknown value: use ANY or a specific value")
}

fn filter(
    [resource_type, pattern, operation, permission]: [i8; 4],
    texts: [Option<StrBytes>; 3],
) -> Option<AclFilter> {
    fn any_or<T>(code: i8, certain: fn(i8) -> Option<T>) -> Option<Option<T>> {
        if code == ANY {
            Some(None)
        } else {
            certain(code).map(Some)
        }
    }

    let [name, principal, host] = texts.map(|text| text.map(|text| text.to_string()));
    let pattern = match pattern {
        ANY => PatternFilter::Any,
        MATCH => PatternFilter::Match,
        code => PatternFilter::Only(PatternType::from_code(code)?),
    };

    Some(AclFilter {
        resource_type: any_or(resource_type, ResourceType::from_code)?,
        name,
        pattern,
        principal,
        host,
        operation: any_or(operation, Operation::from_code)?,
        permission: any_or(permission, Permission::from_code)?,
    })
}

/// Kafka's highest resource type, pattern type, operation and permission type.
const CODES_MAX: [i8; 4] = [7, 4, 15, 3];

const UNKNOWN: i8 = 0;
const ANY: i8 = 1;
const MATCH: i8 = 2;
