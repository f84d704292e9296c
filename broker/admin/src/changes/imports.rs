//! Warns of records whose timestamps are already past their topic's retention.

use super::config_effects::duration_text;
use crate::api_errors;
use crate::table::Call;
use raftline_proto::access::{Operation, Resource};
use raftline_proto::api::Error;
use raftline_proto::management::{CheckTimestampReply, CheckTimestampRequest};
use raftline_shard::topic_configs::{Settings, TimestampType, timestamp_type};

pub(crate) async fn check_timestamp(
    Call {
        broker, context, ..
    }: Call<'_>,
    CheckTimestampRequest {
        topic: name,
        time_ms,
    }: CheckTimestampRequest,
) -> Result<CheckTimestampReply, Error> {
    let resource = Resource::topic(&name);
    broker
        .admission
        .require(context, Operation::Describe, resource)
        .map_err(api_errors::not_authorized)?;

    let topic = api_errors::find_topic(broker, &name)?;
    let age_ms = broker.clock.now().wall.0.saturating_sub(time_ms);
    let mut reply = CheckTimestampReply::default();

    // A negative timestamp stands for none.
    if let Some(retention_ms) = Settings::of(&topic.configs).retention_ms
        && timestamp_type(&topic.configs) == TimestampType::CreateTime
        && time_ms >= 0
        && age_ms > retention_ms
    {
        let mut limit = "retention".to_owned();
        if broker
            .admission
            .may(context, Operation::DescribeConfigs, resource)
        {
            limit += &format!(" of {}", duration_text(retention_ms.unsigned_abs()));
        }

        reply.warning = Some(format!(
            "some timestamps are older than the {limit} of topic {name}, so those records can be deleted within \
             minutes. Raise retention.ms, or produce them with new timestamps"
        ));
    }

    Ok(reply)
}
