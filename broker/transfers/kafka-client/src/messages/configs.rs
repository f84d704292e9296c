//! The requests about configs.

use super::Request;
use crate::limits::REQUEST_NAMES_MAX;
use crate::types::{ConfigEntry, ConfigSource};
use crate::wire::{Decoder, Encoder, Result};
use raftline_kafka::api::Api;
use std::ops::RangeInclusive;

/// The owner of configs, with Kafka's codes.
#[derive(Clone, Copy)]
pub(crate) enum Resource {
    Topic = 2,
    Broker = 4,
    Group = 32,
}

/// A request for all configs of the named resources.
pub(crate) struct DescribeConfigs(pub(crate) Resource);

impl Request for DescribeConfigs {
    type Item = String;
    type Answer = (String, Result<Vec<ConfigEntry>>);

    const API: Api = Api::DescribeConfigs;
    const NAME: &'static str = "DescribeConfigs";
    const VERSIONS: RangeInclusive<i16> = 1..=2;

    fn items_max(_: i16) -> usize {
        REQUEST_NAMES_MAX
    }

    fn encode(&self, items: &[Self::Item], output: &mut Encoder) {
        output.list(items, |output, name| {
            output.i8(self.0 as i8);
            output.text(name);
            output.size(None);
        });

        // No synonyms.
        output.i8(0);
    }

    fn decode(_: &[Self::Item], input: &mut Decoder<'_>) -> Result<Vec<Self::Answer>> {
        let _throttle = input.i32()?;
        input.list(|input| {
            let status = input.explained_status()?;
            let _resource = input.i8()?;
            let name = input.string()?;
            let entries = input.list(entry)?;
            Ok((name, status.map(|()| entries)))
        })
    }
}

/// A change of one topic config. A missing value resets the config.
pub(crate) struct SetTopicConfig<'a> {
    pub(crate) key: &'a str,
    pub(crate) value: Option<&'a str>,
}

impl Request for SetTopicConfig<'_> {
    type Item = String;
    type Answer = ();

    const API: Api = Api::IncrementalAlterConfigs;
    const NAME: &'static str = "IncrementalAlterConfigs";
    const VERSIONS: RangeInclusive<i16> = 0..=1;

    fn encode(&self, items: &[Self::Item], output: &mut Encoder) {
        output.list(items, |output, topic| {
            output.i8(Resource::Topic as i8);
            output.text(topic);
            output.list(&[self], |output, change| {
                output.text(change.key);
                output.i8(if change.value.is_some() { SET } else { DELETE });
                output.optional_text(change.value);
            });
        });

        // Not a dry run.
        output.i8(0);
    }

    fn decode(_: &[Self::Item], input: &mut Decoder<'_>) -> Result<Vec<Self::Answer>> {
        let _throttle = input.i32()?;
        input.list(|input| {
            input.explained_status()??;
            let _resource = input.i8()?;
            let _name = input.text()?;
            Ok(())
        })
    }
}

fn entry(input: &mut Decoder<'_>) -> Result<ConfigEntry> {
    let name = input.string()?;
    let value = input.optional_string()?;
    let _is_read_only = input.i8()?;
    let source = match input.i8()? {
        1 => ConfigSource::Topic,
        2 => ConfigSource::DynamicBroker,
        3 => ConfigSource::DynamicCluster,
        4 => ConfigSource::StaticBroker,
        5 => ConfigSource::Default,
        8 => ConfigSource::Group,
        _ => ConfigSource::Unknown,
    };
    let _is_sensitive = input.i8()?;
    let _synonyms = input.list(|input| Ok((input.text()?, input.optional_text()?, input.i8()?)))?;

    Ok(ConfigEntry {
        name,
        value,
        source,
    })
}

const SET: i8 = 0;
const DELETE: i8 = 1;
