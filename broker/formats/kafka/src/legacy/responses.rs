//! Encodes the response bodies whose layout differs from their base version's.

use crate::wire::FrameWriter;
use bytes::BufMut;
use kafka_protocol::messages as m;

/// Writes CreateTopics version 0 or 1. Both lack the throttle time, and version 0 also the error message.
pub(crate) fn create_topics(
    response: &m::CreateTopicsResponse,
    version: i16,
    output: &mut FrameWriter,
) {
    list(output, &response.topics, |output, topic| {
        output.text(&topic.name);
        output.i16(topic.error_code);
        if version >= 1 {
            output.optional_text(topic.error_message.as_deref());
        }
    });
}

/// Writes DeleteTopics version 0, which lacks the throttle time.
pub(crate) fn delete_topics(response: &m::DeleteTopicsResponse, _: i16, output: &mut FrameWriter) {
    list(output, &response.responses, |output, topic| {
        output.text(topic.name.as_ref().map_or("", |name| name.as_str()));
        output.i16(topic.error_code);
    });
}

/// Writes DescribeAcls version 0, which lacks the pattern type.
pub(crate) fn describe_acls(response: &m::DescribeAclsResponse, _: i16, output: &mut FrameWriter) {
    output.i32(response.throttle_time_ms);
    output.i16(response.error_code);
    output.optional_text(response.error_message.as_deref());

    list(output, &response.resources, |output, resource| {
        output.buffer().put_i8(resource.resource_type);
        output.text(&resource.resource_name);
        list(output, &resource.acls, |output, acl| {
            output.text(&acl.principal);
            output.text(&acl.host);
            output.buffer().put_i8(acl.operation);
            output.buffer().put_i8(acl.permission_type);
        });
    });
}

/// Writes DeleteAcls version 0, which lacks the pattern type.
pub(crate) fn delete_acls(response: &m::DeleteAclsResponse, _: i16, output: &mut FrameWriter) {
    output.i32(response.throttle_time_ms);

    list(output, &response.filter_results, |output, result| {
        output.i16(result.error_code);
        output.optional_text(result.error_message.as_deref());
        list(output, &result.matching_acls, |output, acl| {
            output.i16(acl.error_code);
            output.optional_text(acl.error_message.as_deref());
            output.buffer().put_i8(acl.resource_type);
            output.text(&acl.resource_name);
            output.text(&acl.principal);
            output.text(&acl.host);
            output.buffer().put_i8(acl.operation);
            output.buffer().put_i8(acl.permission_type);
        });
    });
}

/// Writes DescribeConfigs version 0, which has `is_default` in place of the source, and no synonyms.
pub(crate) fn describe_configs(
    response: &m::DescribeConfigsResponse,
    _: i16,
    output: &mut FrameWriter,
) {
    output.i32(response.throttle_time_ms);

    list(output, &response.results, |output, result| {
        output.i16(result.error_code);
        output.optional_text(result.error_message.as_deref());
        output.buffer().put_i8(result.resource_type);
        output.text(&result.resource_name);
        list(output, &result.configs, |output, config| {
            let is_default = config.config_source == DEFAULT_CONFIG;
            let flags = [config.read_only, is_default, config.is_sensitive];

            output.text(&config.name);
            output.optional_text(config.value.as_deref());
            output.buffer().put_slice(&flags.map(u8::from));
        });
    });
}

/// The source of a config that has its built-in value.
const DEFAULT_CONFIG: i8 = 5;

/// Writes an array of structures.
fn list<T>(
    output: &mut FrameWriter,
    structures: &[T],
    mut fields: impl FnMut(&mut FrameWriter, &T),
) {
    output.size(Some(structures.len()));
    for structure in structures {
        fields(output, structure);
        output.no_tags();
    }
}
