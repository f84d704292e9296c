//! Reads many consumer groups for one request, with one round trip to confirm their coordinators.

use super::GroupCoordinators;
use futures_util::future::join_all;
use raftline_coordinators::consumer_groups::types::{Answer, GroupError, GroupRequest};
use raftline_machines::machine::Freshness;
use raftline_proto::ids::GroupId;
use std::collections::{HashMap, HashSet};

/// The reader of one request's groups. Its answers include every change that was acknowledged before it was created.
pub struct GroupReader<'a> {
    coordinators: &'a GroupCoordinators,
    /// The result of each coordinator's confirmation, by its partition.
    confirmations: HashMap<GroupId, Result<(), GroupError>>,
}

impl GroupCoordinators {
    /// Confirms the coordinators of all these groups with their majorities.
    pub async fn reader<'a>(
        &self,
        groups: impl ExactSizeIterator<Item = &'a str>,
    ) -> GroupReader<'_> {
        // A single read confirms its coordinator itself.
        let mut partitions = HashSet::new();
        if groups.len() > 1 {
            partitions.extend(
                groups
                    .filter_map(|group| self.partition_of(group))
                    .map(|it| it.group),
            );
        }

        let confirm = |partition| async move {
            // Any request with a short answer would do.
            let answer = self.ask_one(
                partition,
                GroupRequest::PendingProducers,
                Freshness::Linearizable,
            );
            (partition, answer.await.map(drop))
        };

        GroupReader {
            coordinators: self,
            confirmations: join_all(partitions.into_iter().map(confirm))
                .await
                .into_iter()
                .collect(),
        }
    }
}

impl GroupReader<'_> {
    /// Sends a request that only reads to its group's coordinator, which must be on this broker.
    pub async fn ask(&self, request: GroupRequest) -> Answer {
        let partition = request
            .group()
            .and_then(|group| self.coordinators.partition_of(group));

        match partition.and_then(|partition| self.confirmations.get(&partition.group)) {
            Some(Ok(())) => self.coordinators.ask_with(Freshness::Local, request).await,
            Some(Err(error)) => Err(error.clone()),
            None => self.coordinators.ask(request).await,
        }
    }
}
