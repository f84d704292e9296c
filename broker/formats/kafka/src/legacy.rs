//! The versions of admin APIs that Kafka 4.0 removed (KIP-896), and that the `kafka-protocol` crate therefore lacks.
//! ruby-kafka and Ansible's Kafka modules send them whatever the broker advertises.
//!
//! Their codecs use the crate's types, so that one handler serves all versions. A message without a codec here has the
//! layout of its [base version](base_version).

pub(crate) mod requests;
pub(crate) mod responses;

use crate::api::Api;

/// Returns the crate's first version of `api` if `version` is one of this module's, and otherwise `version` itself.
#[must_use]
pub fn base_version(api: Api, version: i16) -> i16 {
    version.max(first_current_version(api))
}

/// Returns the first version of `api` that is not one of this module's.
pub(crate) const fn first_current_version(api: Api) -> i16 {
    match api {
        Api::CreateTopics => 2,
        Api::DeleteTopics
        | Api::DescribeAcls
        | Api::CreateAcls
        | Api::DeleteAcls
        | Api::DescribeConfigs
        | Api::DescribeLogDirs => 1,
        _ => api.first_version(),
    }
}
