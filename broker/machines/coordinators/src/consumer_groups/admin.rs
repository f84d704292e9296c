//! Admin requests that describe, list and delete groups.

use super::leader::{LeaderContext, ProtocolState};
use super::types::{
    ClassicDescription, GroupError, GroupListing, GroupResponse, GroupType, ListGroups,
};
use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use raftline_shard::types::RequestId;

impl LeaderContext<'_> {
    /// Describes a classic group. A group that has only offsets is reported as an empty classic group.
    pub(super) fn describe(&mut self, group: &str, request: RequestId) {
        let described = match self.groups.get(group) {
            Some(ProtocolState::Classic(group)) => Ok(group.describe()),
            Some(ProtocolState::Consumer(_)) => Err(GroupError::GroupIdNotFound),
            None if self.exists(group) => Ok(ClassicDescription {
                state: "Empty".to_owned(),
                protocol_type: String::new(),
                protocol: String::new(),
                members: Vec::new(),
            }),
            None => Err(GroupError::GroupIdNotFound),
        };

        self.turn
            .respond(request, described.map(GroupResponse::Described));
    }

    /// Describes a KIP-848 group. The response waits until the described state is committed.
    pub(super) fn consumer_describe(&mut self, group: &str, request: RequestId) {
        match self.groups.get(group) {
            Some(ProtocolState::Consumer(described)) => {
                let response = GroupResponse::ConsumerDescribed(described.describe());
                self.turn.respond_committed(request, group, response);
            }
            Some(ProtocolState::Classic(_)) | None => {
                self.turn.refuse(request, GroupError::GroupIdNotFound)
            }
        }
    }

    pub(super) fn list(&mut self, list: &ListGroups, request: RequestId) {
        let mut listings: BTreeMap<String, GroupListing> = BTreeMap::new();
        for id in self.store.offsets.keys() {
            let protocol_type = String::new();
            let state = "Empty".to_owned();
            let group_type = GroupType::Classic;
            let group = id.clone();
            let members = 0;

            listings.insert(
                id.clone(),
                GroupListing {
                    group,
                    protocol_type,
                    state,
                    group_type,
                    members,
                },
            );
        }

        let members = |count| u32::try_from(count).unwrap_or(u32::MAX);
        for (id, body) in self.groups.iter() {
            let listing = match body {
                ProtocolState::Classic(group) => GroupListing {
                    group: id.clone(),
                    protocol_type: group.protocol_type().to_owned(),
                    state: group.state_name().to_owned(),
                    group_type: GroupType::Classic,
                    members: members(group.members_len()),
                },
                ProtocolState::Consumer(group) => GroupListing {
                    group: id.clone(),
                    protocol_type: "consumer".to_owned(),
                    state: group.state_name().to_owned(),
                    group_type: GroupType::Consumer,
                    members: members(group.members_len()),
                },
            };

            listings.insert(id.clone(), listing);
        }

        let among = |names: &[String], name: &str| {
            names.is_empty() || names.iter().any(|wanted| wanted.eq_ignore_ascii_case(name))
        };
        let listed = listings.into_values().filter(|listing| {
            among(&list.states, &listing.state) && among(&list.types, listing.group_type.name())
        });
        let listed = listed.collect();
        self.turn
            .respond(request, Ok(GroupResponse::Listed(listed)));
    }

    /// Deletes an empty group and its offsets.
    pub(super) fn delete_group(&mut self, group: &str, request: RequestId) {
        let (deletable, tombstones) = match self.groups.get(group) {
            Some(ProtocolState::Classic(classic)) => (
                classic.is_deletable(),
                classic.tombstone().into_iter().collect(),
            ),
            Some(ProtocolState::Consumer(consumer)) => (consumer.is_empty(), consumer.tombstones()),
            None => (true, Vec::new()),
        };

        if !self.exists(group) {
            self.turn.refuse(request, GroupError::GroupIdNotFound);
        } else if !deletable {
            self.turn.refuse(request, GroupError::NonEmptyGroup);
        } else {
            let offsets = self.offset_tombstones(group);
            self.turn.append_each(offsets);
            self.turn.append(tombstones);
            self.groups.remove(group);
            self.turn
                .respond_committed(request, group, GroupResponse::Done);
        }
    }
}
