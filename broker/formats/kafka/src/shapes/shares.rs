//! The wire layouts of the requests for share groups.

use crate::precheck::{Field, Shape};
use kafka_protocol::messages as m;

pub(crate) const SHARE_GROUP_HEARTBEAT: Shape = Shape::of::<m::ShareGroupHeartbeatRequest>(
    "ShareGroupHeartbeat",
    &[
        Field::text("group_id"),
        Field::text("member_id"),
        Field::i32("member_epoch"),
        Field::text("rack_id").or_null(),
        Field::texts("subscribed_topic_names").or_null(),
    ],
);

pub(crate) const SHARE_GROUP_DESCRIBE: Shape = Shape::of::<m::ShareGroupDescribeRequest>(
    "ShareGroupDescribe",
    &[
        Field::texts("group_ids"),
        Field::i8("include_authorized_operations"),
    ],
);

pub(crate) const ALTER_SHARE_GROUP_OFFSETS: Shape = Shape::of::<m::AlterShareGroupOffsetsRequest>(
    "AlterShareGroupOffsets",
    &[
        Field::text("group_id"),
        Field::array("topics", &ALTERED_TOPIC),
    ],
);
const ALTERED_TOPIC: Shape =
    Shape::of::<m::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic>(
        "AlterShareGroupOffsetsTopic",
        &[
            Field::text("topic_name"),
            Field::array("partitions", &ALTERED_PARTITION),
        ],
    );
const ALTERED_PARTITION: Shape =
    Shape::of::<m::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestPartition>(
        "AlterShareGroupOffsetsPartition",
        &[Field::i32("partition_index"), Field::i64("start_offset")],
    );

pub(crate) const DELETE_SHARE_GROUP_OFFSETS: Shape = Shape::of::<m::DeleteShareGroupOffsetsRequest>(
    "DeleteShareGroupOffsets",
    &[
        Field::text("group_id"),
        Field::array("topics", &DELETED_TOPIC),
    ],
);
const DELETED_TOPIC: Shape = Shape::of::<
    m::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic,
>("DeleteShareGroupOffsetsTopic", &[Field::text("topic_name")]);
