//! The requests about ACLs, quotas and users.

use super::Request;
use crate::types::{AclBinding, Quota};
use crate::wire::{Decoder, Encoder, Result};
use raftline_kafka::api::Api;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// A request for all ACLs.
pub(crate) struct DescribeAcls;

impl Request for DescribeAcls {
    type Item = ();
    type Answer = AclBinding;

    const API: Api = Api::DescribeAcls;
    const NAME: &'static str = "DescribeAcls";
    const VERSIONS: RangeInclusive<i16> = 1..=3;

    fn encode(&self, _: &[Self::Item], output: &mut Encoder) {
        // The resource's type, name and pattern type.
        output.i8(ANY);
        output.optional_text(None);
        output.i8(ANY);

        // The principal, host, operation and permission.
        output.optional_text(None);
        output.optional_text(None);
        output.i8(ANY);
        output.i8(ANY);
    }

    fn decode(_: &[Self::Item], input: &mut Decoder<'_>) -> Result<Vec<Self::Answer>> {
        let _throttle = input.i32()?;
        input.explained_status()??;

        input.flat_list(|input| {
            let resource_type = input.i8()?;
            let name: Arc<str> = input.string()?.into();
            let pattern_type = input.i8()?;

            input.list(|input| {
                Ok(AclBinding {
                    resource_type,
                    resource_name: Arc::clone(&name),
                    pattern_type,
                    principal: input.string()?,
                    host: input.string()?,
                    operation: input.i8()?,
                    permission: input.i8()?,
                })
            })
        })
    }
}

/// A request for all quotas.
pub(crate) struct DescribeClientQuotas;

impl Request for DescribeClientQuotas {
    type Item = ();
    type Answer = Quota;

    const API: Api = Api::DescribeClientQuotas;
    const NAME: &'static str = "DescribeClientQuotas";
    const VERSIONS: RangeInclusive<i16> = 0..=1;

    fn encode(&self, _: &[Self::Item], output: &mut Encoder) {
        // An empty filter that is not strict matches every entity.
        output.size(Some(0));
        output.i8(0);
    }

    fn decode(_: &[Self::Item], input: &mut Decoder<'_>) -> Result<Vec<Self::Answer>> {
        let _throttle = input.i32()?;
        input.explained_status()??;

        input.list(|input| {
            let entity = input.list(|input| Ok((input.string()?, input.optional_string()?)))?;
            let values = input.list(|input| {
                Ok((
                    input.string()?,
                    f64::from_bits(input.i64()?.cast_unsigned()),
                ))
            })?;
            Ok(Quota { entity, values })
        })
    }
}

/// A request for the names of all SCRAM users.
pub(crate) struct DescribeUserScramCredentials;

impl Request for DescribeUserScramCredentials {
    type Item = ();
    type Answer = String;

    const API: Api = Api::DescribeUserScramCredentials;
    const NAME: &'static str = "DescribeUserScramCredentials";
    const VERSIONS: RangeInclusive<i16> = 0..=0;

    fn encode(&self, _: &[Self::Item], output: &mut Encoder) {
        // An empty list means all users, as null does. Kafka never answers a null list if it denies the request.
        output.size(Some(0));
    }

    fn decode(_: &[Self::Item], input: &mut Decoder<'_>) -> Result<Vec<Self::Answer>> {
        let _throttle = input.i32()?;
        input.explained_status()??;

        input.list(|input| {
            let user = input.string()?;
            let _status = input.explained_status()?;
            let _credentials = input.list(|input| Ok((input.i8()?, input.i32()?)))?;
            Ok(user)
        })
    }
}

const ANY: i8 = 1;
