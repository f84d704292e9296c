//! The table of supported Kafka APIs and versions, which drives request parsing and the ApiVersions response.

use crate::wire::Encoding;
use core::fmt;

/// A request type of the Kafka protocol that the broker implements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Api {
    Produce,
    Fetch,
    ListOffsets,
    Metadata,
    OffsetCommit,
    OffsetFetch,
    FindCoordinator,
    JoinGroup,
    Heartbeat,
    LeaveGroup,
    SyncGroup,
    DescribeGroups,
    ListGroups,
    SaslHandshake,
    ApiVersions,
    CreateTopics,
    DeleteTopics,
    DeleteRecords,
    InitProducerId,
    OffsetForLeaderEpoch,
    AddPartitionsToTxn,
    AddOffsetsToTxn,
    EndTxn,
    WriteTxnMarkers,
    TxnOffsetCommit,
    DescribeAcls,
    CreateAcls,
    DeleteAcls,
    DescribeConfigs,
    AlterConfigs,
    DescribeLogDirs,
    SaslAuthenticate,
    CreatePartitions,
    DeleteGroups,
    ElectLeaders,
    IncrementalAlterConfigs,
    AlterPartitionReassignments,
    ListPartitionReassignments,
    OffsetDelete,
    DescribeClientQuotas,
    AlterClientQuotas,
    DescribeUserScramCredentials,
    AlterUserScramCredentials,
    DescribeQuorum,
    UpdateFeatures,
    DescribeCluster,
    DescribeProducers,
    UnregisterBroker,
    DescribeTransactions,
    ListTransactions,
    ConsumerGroupHeartbeat,
    ConsumerGroupDescribe,
    ListConfigResources,
    DescribeTopicPartitions,
    ShareGroupHeartbeat,
    ShareGroupDescribe,
    ShareFetch,
    ShareAcknowledge,
    DescribeShareGroupOffsets,
    AlterShareGroupOffsets,
    DeleteShareGroupOffsets,
}

/// The key and the version ranges of one API.
struct Row {
    api: Api,
    key: i16,
    /// The lowest version that ApiVersions lists. It may be lower than any version that the broker can decode, because
    /// clients infer the broker's release from it. For example, librdkafka 2.0 disables compression unless Produce is
    /// listed from version 0.
    advertised_min: i16,
    /// The lowest version that can be decoded and encoded.
    first: i16,
    /// The highest version that can be decoded and encoded.
    last: i16,
    /// The highest version that a broker should advertise. Clients infer the broker's Kafka release from the advertised
    /// versions, so the values of all APIs must be consistent with each other.
    recommended: i16,
    /// The first version with varint sizes and tagged fields, or `None` if no version is flexible.
    flexible_from: Option<i16>,
}

#[rustfmt::skip]
const TABLE: [Row; 61] = [
    row(Api::Produce,                  0,  (0, 3, 13), 13, Some(9)),
    row(Api::Fetch,                    1,  (4, 4, 18), 18, Some(12)),
    row(Api::ListOffsets,              2,  (1, 1, 11), 11, Some(6)),
    row(Api::Metadata,                 3,  (0, 0, 13), 13, Some(9)),
    row(Api::OffsetCommit,             8,  (2, 2, 10), 10, Some(8)),
    row(Api::OffsetFetch,              9,  (1, 1, 10), 10, Some(6)),
    row(Api::FindCoordinator,          10, (0, 0, 6),   6, Some(3)),
    row(Api::JoinGroup,                11, (0, 0, 9),   9, Some(6)),
    row(Api::Heartbeat,                12, (0, 0, 4),   4, Some(4)),
    row(Api::LeaveGroup,               13, (0, 0, 5),   5, Some(4)),
    row(Api::SyncGroup,                14, (0, 0, 5),   5, Some(4)),
    row(Api::DescribeGroups,           15, (0, 0, 6),   6, Some(5)),
    row(Api::ListGroups,               16, (0, 0, 5),   5, Some(3)),
    row(Api::SaslHandshake,            17, (0, 0, 1),   1, None),
    row(Api::ApiVersions,              18, (0, 0, 5),   5, Some(3)),
    row(Api::CreateTopics,             19, (0, 0, 7),   7, Some(5)),
    row(Api::DeleteTopics,             20, (0, 0, 6),   6, Some(4)),
    row(Api::DeleteRecords,            21, (0, 0, 2),   2, Some(2)),
    row(Api::InitProducerId,           22, (0, 0, 5),   5, Some(2)),
    row(Api::OffsetForLeaderEpoch,     23, (2, 2, 4),   4, Some(4)),
    row(Api::AddPartitionsToTxn,       24, (0, 0, 3),   3, Some(3)),
    row(Api::AddOffsetsToTxn,          25, (0, 0, 4),   4, Some(3)),
    row(Api::EndTxn,                   26, (0, 0, 5),   5, Some(3)),
    row(Api::WriteTxnMarkers,          27, (1, 1, 2),   2, Some(1)),
    row(Api::TxnOffsetCommit,          28, (0, 0, 6),   6, Some(3)),
    row(Api::DescribeAcls,             29, (0, 0, 3),   3, Some(2)),
    row(Api::CreateAcls,               30, (0, 0, 3),   3, Some(2)),
    row(Api::DeleteAcls,               31, (0, 0, 3),   3, Some(2)),
    row(Api::DescribeConfigs,          32, (0, 0, 4),   4, Some(4)),
    row(Api::AlterConfigs,             33, (0, 0, 2),   2, Some(2)),
    row(Api::DescribeLogDirs,          35, (0, 0, 5),   5, Some(2)),
    row(Api::SaslAuthenticate,         36, (0, 0, 2),   2, Some(2)),
    row(Api::CreatePartitions,         37, (0, 0, 3),   3, Some(2)),
    row(Api::DeleteGroups,             42, (0, 0, 3),   3, Some(2)),
    row(Api::ElectLeaders,             43, (0, 0, 2),   2, Some(2)),
    row(Api::IncrementalAlterConfigs,  44, (0, 0, 1),   1, Some(1)),
    row(Api::AlterPartitionReassignments, 45, (0, 0, 1), 1, Some(0)),
    row(Api::ListPartitionReassignments, 46, (0, 0, 0), 0, Some(0)),
    row(Api::OffsetDelete,             47, (0, 0, 0),   0, None),
    row(Api::DescribeClientQuotas,     48, (0, 0, 1),   1, Some(1)),
    row(Api::AlterClientQuotas,        49, (0, 0, 1),   1, Some(1)),
    row(Api::DescribeUserScramCredentials, 50, (0, 0, 0),   0, Some(0)),
    row(Api::AlterUserScramCredentials, 51, (0, 0, 0),   0, Some(0)),
    row(Api::DescribeQuorum,           55, (0, 0, 2),   2, Some(0)),
    row(Api::UpdateFeatures,           57, (0, 0, 2),   2, Some(0)),
    row(Api::DescribeCluster,          60, (0, 0, 2),   2, Some(0)),
    row(Api::DescribeProducers,        61, (0, 0, 0),   0, Some(0)),
    row(Api::UnregisterBroker,         64, (0, 0, 0),   0, Some(0)),
    row(Api::DescribeTransactions,     65, (0, 0, 0),   0, Some(0)),
    row(Api::ListTransactions,         66, (0, 0, 2),   2, Some(0)),
    row(Api::ConsumerGroupHeartbeat,   68, (0, 0, 1),   1, Some(0)),
    row(Api::ConsumerGroupDescribe,    69, (0, 0, 1),   1, Some(0)),
    row(Api::ListConfigResources,      74, (0, 0, 1),   1, Some(0)),
    row(Api::DescribeTopicPartitions,  75, (0, 0, 0),   0, Some(0)),
    row(Api::ShareGroupHeartbeat,       76, (1, 1, 1),   1, Some(0)),
    row(Api::ShareGroupDescribe,        77, (1, 1, 1),   1, Some(0)),
    row(Api::ShareFetch,                78, (1, 1, 2),   2, Some(0)),
    row(Api::ShareAcknowledge,          79, (1, 1, 2),   2, Some(0)),
    row(Api::DescribeShareGroupOffsets, 90, (0, 0, 1),   1, Some(0)),
    row(Api::AlterShareGroupOffsets,    91, (0, 0, 0),   0, Some(0)),
    row(Api::DeleteShareGroupOffsets,   92, (0, 0, 0),   0, Some(0)),
];

/// Builds a table row. The tuple holds the lowest advertised, the first served and the last served version.
const fn row(
    api: Api,
    key: i16,
    (advertised_min, first, last): (i16, i16, i16),
    advised: i16,
    flexible_from: Option<i16>,
) -> Row {
    Row {
        api,
        key,
        advertised_min,
        first,
        last,
        recommended: advised,
        flexible_from,
    }
}

impl Api {
    /// Returns every supported API, ordered by key.
    pub fn all() -> impl Iterator<Item = Self> {
        TABLE.iter().map(|row| row.api)
    }

    /// Returns the API with this key, or `None` if it is unsupported.
    #[must_use]
    pub fn from_key(key: i16) -> Option<Self> {
        TABLE
            .binary_search_by_key(&key, |row| row.key)
            .ok()
            .map(|at| TABLE[at].api)
    }

    /// Returns the number that identifies the API on the wire.
    #[must_use]
    pub const fn key(self) -> i16 {
        self.row().key
    }

    /// Returns the lowest version that can be decoded.
    #[must_use]
    pub const fn first_version(self) -> i16 {
        self.row().first
    }

    /// Returns the highest version that can be decoded.
    #[must_use]
    pub const fn last_version(self) -> i16 {
        self.row().last
    }

    /// Returns an entry for a listener's API list that serves this API up to the highest version that a broker should
    /// advertise.
    #[must_use]
    pub const fn recommended(self) -> ServedApi {
        ServedApi {
            api: self,
            last: self.row().recommended,
        }
    }

    /// Returns an entry for a listener's API list that serves this API up to and including version `last`.
    ///
    /// # Panics
    /// If `last` is not a supported version of the API.
    #[must_use]
    pub const fn up_to(self, last: i16) -> ServedApi {
        let row = self.row();
        assert!(
            row.first <= last && last <= row.last,
            "a served version must be one that can be decoded"
        );
        ServedApi { api: self, last }
    }

    /// Returns the encoding of request and response bodies in `version`.
    #[must_use]
    pub const fn encoding(self, version: i16) -> Encoding {
        match self.row().flexible_from {
            Some(flexible_from) if version >= flexible_from => Encoding::Flexible,
            Some(_) | None => Encoding::Fixed,
        }
    }

    /// Returns the encoding of the response header in `version`. It matches the body's, except for ApiVersions: clients
    /// must parse that header before they know the broker's versions (KIP-511).
    #[must_use]
    pub const fn response_header_encoding(self, version: i16) -> Encoding {
        match self {
            Self::ApiVersions => Encoding::Fixed,
            _ => self.encoding(version),
        }
    }

    const fn row(self) -> &'static Row {
        &TABLE[self as usize]
    }
}

impl fmt::Display for Api {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, formatter)
    }
}

/// An API and the highest version in which a listener serves it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServedApi {
    api: Api,
    last: i16,
}

/// The APIs and versions that a listener implements. They are advertised, and all other requests are rejected.
#[derive(Clone, Copy, Debug)]
pub struct ServedApis {
    list: &'static [ServedApi],
}

impl ServedApis {
    /// Validates the list. Call this in a constant, so that an invalid list fails to compile.
    ///
    /// # Panics
    /// If the list is not sorted by key, has a duplicate, or lacks ApiVersions.
    #[must_use]
    pub const fn new(list: &'static [ServedApi]) -> Self {
        let mut at = 0;
        let mut handshake = false;
        while at < list.len() {
            assert!(
                at == 0 || list[at - 1].api.key() < list[at].api.key(),
                "APIs must be sorted by key, without duplicates"
            );
            handshake |= matches!(list[at].api, Api::ApiVersions);
            at += 1;
        }

        assert!(
            handshake,
            "ApiVersions must be served: every client sends it first"
        );

        Self { list }
    }

    /// Returns the entries of the ApiVersions response.
    pub fn advertised(self) -> impl ExactSizeIterator<Item = AdvertisedApi> {
        self.list.iter().map(|serving| AdvertisedApi {
            key: serving.api.key(),
            min: serving.api.row().advertised_min,
            max: serving.last,
        })
    }

    /// Returns the API with this key, if `version` is served.
    ///
    /// # Errors
    /// [`NotServed`] says whether the key or the version is unsupported.
    pub fn find(self, key: i16, version: i16) -> Result<Api, NotServed> {
        let serving = self.list.iter().find(|serving| serving.api.key() == key);
        let serving = serving.ok_or(NotServed::Api { key, version })?;
        let api = serving.api;
        let first = serving.api.row().first;
        let last = serving.last;

        if first <= version && version <= last {
            Ok(api)
        } else {
            Err(NotServed::Version {
                api,
                version,
                first,
                last,
            })
        }
    }
}

/// One API's entry in the ApiVersions response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdvertisedApi {
    pub key: i16,
    pub min: i16,
    pub max: i16,
}

/// The reason why a request's API or version is rejected. Kafka closes the connection, unless the request is an
/// ApiVersions that is too new: [`crate::api_versions::unsupported`] builds that response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotServed {
    /// The API key is not served.
    Api {
        key: i16,
        /// The version in the request header.
        version: i16,
    },
    /// The API is served, but not in this version.
    Version {
        api: Api,
        /// The version in the request header.
        version: i16,
        /// The lowest served version.
        first: i16,
        /// The highest served version.
        last: i16,
    },
}

impl fmt::Display for NotServed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Api { key, version } => {
                let name = kafka_protocol::messages::ApiKey::try_from(*key).map_or_else(
                    |()| "an unknown request".to_owned(),
                    |known| format!("{known:?}"),
                );
                write!(
                    formatter,
                    "the client sent {name} (API {key}, version {version}), which this broker does not \
                     support. Turn off the client feature or tool that sends it"
                )
            }
            Self::Version {
                api,
                version,
                first,
                last,
            } => {
                write!(
                    formatter,
                    "{api} version {version} is not supported: use a version from {first} to {last}"
                )
            }
        }
    }
}

impl core::error::Error for NotServed {}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::ApiKey;

    fn theirs(api: Api) -> ApiKey {
        ApiKey::try_from(api.key()).expect("a key of Kafka's")
    }

    #[test]
    fn table_is_sorted_and_uses_kafkas_api_names() {
        for (at, row) in TABLE.iter().enumerate() {
            assert_eq!(
                row.api as usize, at,
                "the enum and the table have the same order"
            );
            assert_eq!(Api::from_key(row.key), Some(row.api));
            assert_eq!(row.api.to_string(), format!("{:?}", theirs(row.api)));
            assert!(
                row.advertised_min <= row.first
                    && row.first <= row.recommended
                    && row.recommended <= row.last
            );
        }

        assert!(
            TABLE.is_sorted_by_key(|row| row.key),
            "lookups use binary search"
        );
        assert_eq!(
            Api::from_key(4),
            None,
            "inter-broker APIs are not supported"
        );
    }

    #[test]
    fn version_ranges_and_header_encodings_match_kafka_protocol() {
        for api in Api::all() {
            let range = theirs(api).valid_versions();
            assert!(
                range.min <= crate::legacy::first_current_version(api)
                    && api.last_version() <= range.max,
                "{api}: {range}"
            );

            for version in api.first_version()..=api.last_version() {
                let request = theirs(api).request_header_version(version);
                let answer = theirs(api).response_header_version(version);
                assert_eq!(
                    api.encoding(version) == Encoding::Flexible,
                    request == 2,
                    "{api} {version}"
                );
                assert_eq!(
                    api.response_header_encoding(version) == Encoding::Flexible,
                    answer == 1
                );
            }
        }
    }

    #[test]
    fn old_minimum_versions_are_advertised_for_old_clients() {
        for api in [
            Api::Produce,
            Api::JoinGroup,
            Api::SyncGroup,
            Api::Heartbeat,
            Api::FindCoordinator,
            Api::LeaveGroup,
            Api::InitProducerId,
        ] {
            assert_eq!(api.row().advertised_min, 0, "{api}");
        }

        assert!(Api::OffsetForLeaderEpoch.row().advertised_min <= 2);
        assert!(Api::ConsumerGroupHeartbeat.last_version() >= 1);
    }

    #[test]
    fn only_served_apis_and_versions_are_accepted() {
        const SERVED: ServedApis = ServedApis::new(&[
            Api::Produce.recommended(),
            Api::Fetch.up_to(11),
            Api::ApiVersions.recommended(),
        ]);

        assert_eq!(SERVED.find(1, 11), Ok(Api::Fetch));
        let refused = NotServed::Version {
            api: Api::Fetch,
            version: 12,
            first: 4,
            last: 11,
        };
        assert_eq!(SERVED.find(1, 12), Err(refused));
        assert_eq!(
            SERVED.find(3, 1),
            Err(NotServed::Api { key: 3, version: 1 })
        );

        let shown: Vec<_> = SERVED
            .advertised()
            .map(|line| (line.key, line.min, line.max))
            .collect();
        assert_eq!(shown, [(0, 0, 13), (1, 4, 11), (18, 0, 5)]);
        assert!(SERVED.find(0, 2).is_err(), "advertised and refused");
    }
}
