//! Detects whether a response contains an error code, at any nesting level.

use kafka_protocol::messages as m;

/// A response that can report whether it contains an error code. Every [`Response`](crate::messages::Response) must
/// implement this.
pub trait MayFail {
    /// Returns whether the request as a whole, or any resource in it, failed.
    fn has_error(&self) -> bool;
}

macro_rules! has_error {
    ($part:expr;) => { $part.error_code != 0 };
    ($part:expr; $list:ident $($inner:ident)*) => { $part.$list.iter().any(|part| has_error!(part; $($inner)*)) };
}

/// Implements `MayFail` for response types. Each bracketed list is a path through nested arrays to an `error_code`
/// field. `[]` means the response's top-level `error_code`.
macro_rules! codes {
    ($($answer:ident: $([$($list:ident)*])+;)+) => {
        $(impl MayFail for m::$answer {
            fn has_error(&self) -> bool {
                $(has_error!(self; $($list)*))||+
            }
        })+
    };
}

codes! {
    ListOffsetsResponse: [topics partitions];
    MetadataResponse: [] [topics] [topics partitions];
    OffsetCommitResponse: [topics partitions];
    OffsetFetchResponse: [] [topics partitions] [groups] [groups topics partitions];
    FindCoordinatorResponse: [] [coordinators];
    JoinGroupResponse: [];
    HeartbeatResponse: [];
    LeaveGroupResponse: [] [members];
    SyncGroupResponse: [];
    DescribeGroupsResponse: [groups];
    ListGroupsResponse: [];
    SaslHandshakeResponse: [];
    CreateTopicsResponse: [topics];
    DeleteTopicsResponse: [responses];
    DeleteRecordsResponse: [topics partitions];
    InitProducerIdResponse: [];
    AddOffsetsToTxnResponse: [];
    EndTxnResponse: [];
    WriteTxnMarkersResponse: [markers topics partitions];
    TxnOffsetCommitResponse: [topics partitions];
    DescribeProducersResponse: [topics partitions];
    DescribeTransactionsResponse: [transaction_states];
    ListTransactionsResponse: [];
    OffsetForLeaderEpochResponse: [topics partitions];
    DescribeAclsResponse: [];
    CreateAclsResponse: [results];
    DeleteAclsResponse: [filter_results];
    DescribeConfigsResponse: [results];
    AlterConfigsResponse: [responses];
    DescribeLogDirsResponse: [] [results];
    SaslAuthenticateResponse: [];
    CreatePartitionsResponse: [results];
    DeleteGroupsResponse: [results];
    ElectLeadersResponse: [] [replica_election_results partition_result];
    IncrementalAlterConfigsResponse: [responses];
    AlterPartitionReassignmentsResponse: [] [responses partitions];
    ListPartitionReassignmentsResponse: [];
    OffsetDeleteResponse: [] [topics partitions];
    DescribeClientQuotasResponse: [];
    AlterClientQuotasResponse: [entries];
    DescribeUserScramCredentialsResponse: [] [results];
    AlterUserScramCredentialsResponse: [results];
    DescribeQuorumResponse: [] [topics partitions];
    ListConfigResourcesResponse: [];
    UpdateFeaturesResponse: [] [results];
    DescribeClusterResponse: [];
    UnregisterBrokerResponse: [];
    ConsumerGroupHeartbeatResponse: [];
    ConsumerGroupDescribeResponse: [groups];
    ShareGroupHeartbeatResponse: [];
    ShareGroupDescribeResponse: [groups];
    AlterShareGroupOffsetsResponse: [] [responses partitions];
    DeleteShareGroupOffsetsResponse: [] [responses];
    DescribeTopicPartitionsResponse: [topics] [topics partitions];
}

impl MayFail for m::AddPartitionsToTxnResponse {
    fn has_error(&self) -> bool {
        let mut partitions = self
            .results_by_topic_v3_and_below
            .iter()
            .flat_map(|it| &it.results_by_partition);
        partitions.any(|partition| partition.partition_error_code != 0)
    }
}
