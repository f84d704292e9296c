//! The wire layouts of the requests for transactions.

use crate::precheck::{Field, Shape};
use kafka_protocol::messages as m;

pub(crate) const ADD_PARTITIONS_TO_TXN: Shape = Shape::of::<m::AddPartitionsToTxnRequest>(
    "AddPartitionsToTxn",
    &[
        Field::text("transactional_id"),
        Field::i64("producer_id"),
        Field::i16("producer_epoch"),
        Field::array("topics", &ADDED_TOPIC),
    ],
);
const ADDED_TOPIC: Shape = Shape::of::<m::add_partitions_to_txn_request::AddPartitionsToTxnTopic>(
    "AddPartitionsToTxnTopic",
    &[Field::text("name"), Field::i32s("partitions")],
);

pub(crate) const ADD_OFFSETS_TO_TXN: Shape = Shape::of::<m::AddOffsetsToTxnRequest>(
    "AddOffsetsToTxn",
    &[
        Field::text("transactional_id"),
        Field::i64("producer_id"),
        Field::i16("producer_epoch"),
        Field::text("group_id"),
    ],
);

pub(crate) const END_TXN: Shape = Shape::of::<m::EndTxnRequest>(
    "EndTxn",
    &[
        Field::text("transactional_id"),
        Field::i64("producer_id"),
        Field::i16("producer_epoch"),
        Field::i8("committed"),
    ],
);

pub(crate) const WRITE_TXN_MARKERS: Shape =
    Shape::of::<m::WriteTxnMarkersRequest>("WriteTxnMarkers", &[Field::array("markers", &MARKER)]);
const MARKER: Shape = Shape::of::<m::write_txn_markers_request::WritableTxnMarker>(
    "WritableTxnMarker",
    &[
        Field::i64("producer_id"),
        Field::i16("producer_epoch"),
        Field::i8("transaction_result"),
        Field::array("topics", &MARKER_TOPIC),
        Field::i32("coordinator_epoch"),
        Field::i8("transaction_version").since(2),
    ],
);
const MARKER_TOPIC: Shape = Shape::of::<m::write_txn_markers_request::WritableTxnMarkerTopic>(
    "WritableTxnMarkerTopic",
    &[Field::text("name"), Field::i32s("partition_indexes")],
);

pub(crate) const TXN_OFFSET_COMMIT: Shape = Shape::of::<m::TxnOffsetCommitRequest>(
    "TxnOffsetCommit",
    &[
        Field::text("transactional_id"),
        Field::text("group_id"),
        Field::i64("producer_id"),
        Field::i16("producer_epoch"),
        Field::i32("generation_id").since(3),
        Field::text("member_id").since(3),
        Field::text("group_instance_id").since(3).or_null(),
        Field::array("topics", &COMMITTED_TOPIC),
    ],
);
const COMMITTED_TOPIC: Shape = Shape::of::<(
    m::txn_offset_commit_request::TxnOffsetCommitRequestTopic,
    uuid::Uuid,
)>(
    "TxnOffsetCommitTopic",
    &[
        Field::text("name").through(5),
        Field::uuid("topic_id").since(6),
        Field::array("partitions", &COMMITTED_PARTITION),
    ],
);
const COMMITTED_PARTITION: Shape =
    Shape::of::<m::txn_offset_commit_request::TxnOffsetCommitRequestPartition>(
        "TxnOffsetCommitPartition",
        &[
            Field::i32("partition_index"),
            Field::i64("committed_offset"),
            Field::i32("committed_leader_epoch").since(2),
            Field::text("committed_metadata").or_null(),
        ],
    );

pub(crate) const DESCRIBE_PRODUCERS: Shape = Shape::of::<m::DescribeProducersRequest>(
    "DescribeProducers",
    &[Field::array("topics", &DESCRIBED_TOPIC)],
);
const DESCRIBED_TOPIC: Shape = Shape::of::<m::describe_producers_request::TopicRequest>(
    "DescribeProducersTopic",
    &[Field::text("name"), Field::i32s("partition_indexes")],
);

pub(crate) const DESCRIBE_TRANSACTIONS: Shape = Shape::of::<m::DescribeTransactionsRequest>(
    "DescribeTransactions",
    &[Field::texts("transactional_ids")],
);

pub(crate) const LIST_TRANSACTIONS: Shape = Shape::of::<m::ListTransactionsRequest>(
    "ListTransactions",
    &[
        Field::texts("state_filters"),
        Field::i64s("producer_id_filters"),
        Field::i64("duration_filter").since(1),
        Field::text("transactional_id_pattern").since(2).or_null(),
    ],
);
