//! Decodes the requests that lack a field of their base version. Each has passed the precheck.

use crate::wire::{Input, WireError};
use kafka_protocol::messages as m;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;

/// Reads the fields of CreateTopics version 0, which lacks `validate_only`.
pub(crate) fn create_topics(input: &mut Input<'_>) -> Result<m::CreateTopicsRequest, WireError> {
    let topics = list(input, |input| {
        let mut topic = CreatableTopic::default()
            .with_name(input.text()?.into())
            .with_num_partitions(input.i32()?)
            .with_replication_factor(input.i16()?);

        topic.assignments = list(input, |input| {
            Ok(CreatableReplicaAssignment::default()
                .with_partition_index(input.i32()?)
                .with_broker_ids(list(input, |input| input.i32().map(m::BrokerId))?))
        })?;
        topic.configs = list(input, |input| {
            Ok(CreatableTopicConfig::default()
                .with_name(input.text()?)
                .with_value(input.optional_text()?))
        })?;
        Ok(topic)
    })?;

    Ok(m::CreateTopicsRequest::default()
        .with_topics(topics)
        .with_timeout_ms(input.i32()?))
}

/// Reads the fields of DescribeAcls version 0, which finds only literal ACLs.
pub(crate) fn describe_acls(input: &mut Input<'_>) -> Result<m::DescribeAclsRequest, WireError> {
    Ok(m::DescribeAclsRequest::default()
        .with_resource_type_filter(input.i8()?)
        .with_resource_name_filter(input.optional_text()?)
        .with_pattern_type_filter(LITERAL)
        .with_principal_filter(input.optional_text()?)
        .with_host_filter(input.optional_text()?)
        .with_operation(input.i8()?)
        .with_permission_type(input.i8()?))
}

/// Reads the fields of CreateAcls version 0, which creates only literal ACLs.
pub(crate) fn create_acls(input: &mut Input<'_>) -> Result<m::CreateAclsRequest, WireError> {
    let creations = list(input, |input| {
        Ok(AclCreation::default()
            .with_resource_type(input.i8()?)
            .with_resource_name(input.text()?)
            .with_resource_pattern_type(LITERAL)
            .with_principal(input.text()?)
            .with_host(input.text()?)
            .with_operation(input.i8()?)
            .with_permission_type(input.i8()?))
    })?;

    Ok(m::CreateAclsRequest::default().with_creations(creations))
}

/// Reads the fields of DeleteAcls version 0, which deletes only literal ACLs.
pub(crate) fn delete_acls(input: &mut Input<'_>) -> Result<m::DeleteAclsRequest, WireError> {
    let filters = list(input, |input| {
        Ok(DeleteAclsFilter::default()
            .with_resource_type_filter(input.i8()?)
            .with_resource_name_filter(input.optional_text()?)
            .with_pattern_type_filter(LITERAL)
            .with_principal_filter(input.optional_text()?)
            .with_host_filter(input.optional_text()?)
            .with_operation(input.i8()?)
            .with_permission_type(input.i8()?))
    })?;

    Ok(m::DeleteAclsRequest::default().with_filters(filters))
}

/// Reads the fields of DescribeConfigs version 0, which lacks `include_synonyms`.
pub(crate) fn describe_configs(
    input: &mut Input<'_>,
) -> Result<m::DescribeConfigsRequest, WireError> {
    let resources = list(input, |input| {
        Ok(DescribeConfigsResource::default()
            .with_resource_type(input.i8()?)
            .with_resource_name(input.text()?)
            .with_configuration_keys(optional_list(input, |input| input.text())?))
    })?;

    Ok(m::DescribeConfigsRequest::default().with_resources(resources))
}

/// The pattern type of an ACL that names one resource.
const LITERAL: i8 = 3;

/// Reads an array that must not be null.
fn list<T>(
    input: &mut Input<'_>,
    fields: impl FnMut(&mut Input<'_>) -> Result<T, WireError>,
) -> Result<Vec<T>, WireError> {
    optional_list(input, fields)?.ok_or(WireError::Size { found: -1 })
}

/// Reads a nullable array of structures. It allocates exactly what the precheck has counted.
fn optional_list<T>(
    input: &mut Input<'_>,
    mut fields: impl FnMut(&mut Input<'_>) -> Result<T, WireError>,
) -> Result<Option<Vec<T>>, WireError> {
    let Some(count) = input.optional_count(1)? else {
        return Ok(None);
    };

    let mut structures = Vec::with_capacity(count);
    for _ in 0..count {
        structures.push(fields(input)?);
        input.skip_tags()?;
    }

    Ok(Some(structures))
}
