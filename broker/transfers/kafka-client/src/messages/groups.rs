//! The requests about consumer groups and share groups.

use super::Request;
use super::partitions::address;
use crate::limits::REQUEST_NAMES_MAX;
use crate::types::{CommittedOffset, GroupListing, Stability, TopicPartition};
use crate::wire::{Decoder, Encoder, Result};
use raftline_kafka::api::Api;
use raftline_proto::ids::Offset;
use std::ops::RangeInclusive;

/// A request for the groups that one broker coordinates.
pub(crate) struct ListGroups;

impl Request for ListGroups {
    type Item = ();
    type Answer = GroupListing;

    const API: Api = Api::ListGroups;
    const NAME: &'static str = "ListGroups";
    const VERSIONS: RangeInclusive<i16> = 2..=5;

    fn encode(&self, _: &[Self::Item], output: &mut Encoder) {
        // The filters by state and by type are empty.
        if output.version >= 4 {
            output.size(Some(0));
        }
        if output.version >= 5 {
            output.size(Some(0));
        }
    }

    fn decode(_: &[Self::Item], input: &mut Decoder<'_>) -> Result<Vec<Self::Answer>> {
        let _throttle = input.i32()?;
        input.status()??;

        input.list(|input| {
            let name = input.string()?;
            let protocol_type = input.string()?;
            let state = if input.version >= 4 {
                Some(input.string()?)
            } else {
                None
            };
            let group_type = if input.version >= 5 {
                input.string()?.to_ascii_lowercase()
            } else {
                "classic".to_owned()
            };

            Ok(GroupListing {
                name,
                protocol_type,
                group_type,
                state,
            })
        })
    }
}

/// A request for the address of each group's coordinator.
pub(crate) struct FindCoordinator;

impl Request for FindCoordinator {
    type Item = String;
    type Answer = (String, Result<String>);

    const API: Api = Api::FindCoordinator;
    const NAME: &'static str = "FindCoordinator";
    const VERSIONS: RangeInclusive<i16> = 2..=4;

    fn items_max(version: i16) -> usize {
        if version >= 4 { REQUEST_NAMES_MAX } else { 1 }
    }

    fn encode(&self, items: &[Self::Item], output: &mut Encoder) {
        if output.version < 4 {
            output.text(&items[0]);
            output.i8(GROUP_KEY);
            return;
        }

        output.i8(GROUP_KEY);
        output.size(Some(items.len()));
        for group in items {
            output.text(group);
        }
    }

    fn decode(items: &[Self::Item], input: &mut Decoder<'_>) -> Result<Vec<Self::Answer>> {
        let _throttle = input.i32()?;
        if input.version < 4 {
            let status = input.explained_status()?;
            let _broker = input.i32()?;
            let address = address(input)?;
            return Ok(vec![(items[0].clone(), status.map(|()| address))]);
        }

        input.list(|input| {
            let group = input.string()?;
            let _broker = input.i32()?;
            let address = address(input)?;
            Ok((group, input.explained_status()?.map(|()| address)))
        })
    }
}

/// A request for all committed offsets of each group.
pub(crate) struct OffsetFetch(pub(crate) Stability);

impl Request for OffsetFetch {
    type Item = String;
    type Answer = (String, Result<Vec<CommittedOffset>>);

    const API: Api = Api::OffsetFetch;
    const NAME: &'static str = "OffsetFetch";
    const VERSIONS: RangeInclusive<i16> = 5..=8;

    fn items_max(version: i16) -> usize {
        if version >= 8 { REQUEST_NAMES_MAX } else { 1 }
    }

    fn encode(&self, items: &[Self::Item], output: &mut Encoder) {
        if output.version >= 8 {
            output.list(items, |output, group| whole_group(output, group));
        } else {
            whole_group(output, &items[0]);
        }

        if output.version >= 7 {
            output.i8((self.0 == Stability::Required).into());
        }
    }

    fn decode(items: &[Self::Item], input: &mut Decoder<'_>) -> Result<Vec<Self::Answer>> {
        let _throttle = input.i32()?;
        if input.version >= 8 {
            input.list(|input| Ok((input.string()?, committed_offsets(input)?)))
        } else {
            Ok(vec![(items[0].clone(), committed_offsets(input)?)])
        }
    }
}

/// A request for all start offsets of each share group.
pub(crate) struct DescribeShareGroupOffsets;

/// A share group's stored start offset in one partition.
#[derive(Clone, Debug)]
pub(crate) struct ShareStart {
    pub partition: TopicPartition,
    pub offset: Offset,
    /// Whether the source reports a lag of zero.
    pub is_drained: bool,
}

impl Request for DescribeShareGroupOffsets {
    type Item = String;
    type Answer = (String, Result<Vec<ShareStart>>);

    const API: Api = Api::DescribeShareGroupOffsets;
    const NAME: &'static str = "DescribeShareGroupOffsets";
    const VERSIONS: RangeInclusive<i16> = 0..=1;

    fn items_max(_: i16) -> usize {
        REQUEST_NAMES_MAX
    }

    fn encode(&self, items: &[Self::Item], output: &mut Encoder) {
        output.list(items, |output, group| whole_group(output, group));
    }

    fn decode(_: &[Self::Item], input: &mut Decoder<'_>) -> Result<Vec<Self::Answer>> {
        let _throttle = input.i32()?;
        input.list(|input| {
            let group = input.string()?;
            let offsets = input.flat_list(|input| {
                let topic = input.string()?.into();
                let _id = input.uuid()?;

                input.list(|input| {
                    let partition = input.partition(&topic)?;
                    let offset = input.offset()?;
                    let _epoch = input.epoch()?;
                    let is_drained = input.version >= 1 && input.i64()? == 0;

                    let start = offset.map(|offset| ShareStart {
                        partition,
                        offset,
                        is_drained,
                    });
                    Ok(input.explained_status()?.map(|()| start))
                })
            })?;

            Ok((group, input.explained_status()?.and(all_or_none(offsets))))
        })
    }
}

fn whole_group(output: &mut Encoder, group: &str) {
    output.text(group);
    output.size(None);
}

fn committed_offsets(input: &mut Decoder<'_>) -> Result<Result<Vec<CommittedOffset>>> {
    let offsets = input.partitions(|input, topic| {
        let partition = input.partition(topic)?;
        let offset = input.offset()?;
        let _epoch = input.epoch()?;
        let metadata = input.string()?;

        let committed = offset.map(|offset| CommittedOffset {
            partition,
            offset,
            metadata,
        });
        Ok(input.status()?.map(|()| committed))
    })?;

    Ok(input.status()?.and(all_or_none(offsets)))
}

/// Fails the group if one partition failed, so that the caller cannot mistake some offsets for all of them.
fn all_or_none<T>(offsets: Vec<Result<Option<T>>>) -> Result<Vec<T>> {
    offsets.into_iter().filter_map(Result::transpose).collect()
}

const GROUP_KEY: i8 = 0;
