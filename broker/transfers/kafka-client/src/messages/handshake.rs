//! The requests that open a connection.

use super::Request;
use crate::error::ClientError;
use crate::wire::{Decoder, Encoder, Result};
use bytes::Bytes;
use raftline_common::untrusted::excerpt;
use raftline_kafka::api::Api;
use std::ops::RangeInclusive;
use std::time::Duration;

/// A request for the versions of each API key.
pub(crate) struct ApiVersions;

impl Request for ApiVersions {
    type Item = ();
    type Answer = (i16, RangeInclusive<i16>);

    const API: Api = Api::ApiVersions;
    const NAME: &'static str = "ApiVersions";
    const VERSIONS: RangeInclusive<i16> = 0..=0;

    fn encode(&self, _: &[Self::Item], _: &mut Encoder) {}

    fn decode(_: &[Self::Item], input: &mut Decoder<'_>) -> Result<Vec<Self::Answer>> {
        input.status()??;
        input.list(|input| Ok((input.i16()?, input.i16()?..=input.i16()?)))
    }
}

/// The choice of a SASL mechanism.
pub(crate) struct SaslHandshake(pub(crate) &'static str);

impl Request for SaslHandshake {
    type Item = ();
    type Answer = ();

    const API: Api = Api::SaslHandshake;
    const NAME: &'static str = "SaslHandshake";
    const VERSIONS: RangeInclusive<i16> = 1..=1;

    fn encode(&self, _: &[Self::Item], output: &mut Encoder) {
        output.text(self.0);
    }

    fn decode(_: &[Self::Item], input: &mut Decoder<'_>) -> Result<Vec<Self::Answer>> {
        let code = input.code()?;
        let enabled = input.values(Decoder::string)?.join(", ");

        match code {
            None => Ok(Vec::new()),
            Some(code) => Err(ClientError::Kafka {
                code,
                message: Some(format!(
                    "the listener's SASL mechanisms are [{}]",
                    excerpt(&enabled)
                )),
            }),
        }
    }
}

/// One step of a login. The answer is the broker's message and the session's lifetime.
pub(crate) struct SaslAuthenticate(pub(crate) String);

impl Request for SaslAuthenticate {
    type Item = ();
    type Answer = (Bytes, Option<Duration>);

    const API: Api = Api::SaslAuthenticate;
    const NAME: &'static str = "SaslAuthenticate";
    const VERSIONS: RangeInclusive<i16> = 0..=1;

    fn encode(&self, _: &[Self::Item], output: &mut Encoder) {
        output.size(Some(self.0.len()));
        output.buffer().extend_from_slice(self.0.as_bytes());
    }

    fn decode(_: &[Self::Item], input: &mut Decoder<'_>) -> Result<Vec<Self::Answer>> {
        input.status()??;
        // The broker's explanation is dropped, because it could quote the password.
        input.optional_text()?;

        let message = input.optional_bytes()?.unwrap_or_default();
        let lifetime_ms = if input.version >= 1 { input.i64()? } else { 0 };
        let lifetime = (lifetime_ms > 0).then(|| Duration::from_millis(lifetime_ms.unsigned_abs()));
        Ok(vec![(message, lifetime)])
    }
}
