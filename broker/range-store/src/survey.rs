//! Collects the states of all groups of a store, and finds gaps and overlaps.

use crate::groups::{Groups, RegionGroup};
use crate::key_range::Place;
use crate::messages::{Command, Outcome, Query, Response};
use crate::state::{RegionId, State, era_of};
use crate::{Error, KeyRange};
use futures_util::future::join_all;
use raftline_embed::{Consistency, Error as GroupError};
use std::time::Duration;

/// The states of a store's groups. They were read at different moments, but all after the groups were listed.
pub(crate) struct Survey {
    pub members: Vec<Member>,
    /// The names of the groups that did not answer.
    pub silent: Vec<String>,
    /// False if the controller did not confirm the list of groups.
    is_list_current: bool,
}

pub(crate) struct Member {
    pub id: RegionId,
    pub group: RegionGroup,
    pub state: State,
}

impl Survey {
    /// Surveys the groups, and waits for each at most `timeout`. Fails only if the node has stopped.
    pub async fn take(groups: &Groups, timeout: Duration) -> Result<Self, Error> {
        let (listed, is_list_current) = match tokio::time::timeout(timeout, groups.current()).await
        {
            Ok(Ok(current)) => (current, true),
            Ok(Err(_)) | Err(_) => (groups.known(), false),
        };

        let mut questions = Vec::new();
        for group in listed.values() {
            let group = group.with_timeout(timeout);
            questions.push(async move { describe(&group, Consistency::Linearizable).await });
        }
        let answers = join_all(questions).await;

        if groups.catalog.is_stopped() {
            return Err(GroupError::Stopped.into());
        }

        let mut members = Vec::new();
        let mut silent = Vec::new();
        for ((id, group), answer) in listed.into_iter().zip(answers) {
            match answer {
                Ok(state) => members.push(Member { id, group, state }),
                Err(Error::Group(GroupError::UnknownGroup(_))) => {}
                Err(_) => silent.push(group.name().to_owned()),
            }
        }

        Ok(Self {
            members,
            silent,
            is_list_current,
        })
    }

    pub fn is_complete(&self) -> bool {
        self.is_list_current && self.silent.is_empty()
    }

    pub fn active(&self) -> impl Iterator<Item = &Member> {
        self.members
            .iter()
            .filter(|member| member.state.is_active())
    }

    pub fn serving(&self) -> impl Iterator<Item = &Member> {
        self.active().filter(|member| !member.state.needs_check)
    }

    /// Returns the active region that has received a moved range.
    pub fn recipient(&self, moved: &KeyRange) -> Option<RegionId> {
        self.active()
            .find(|member| member.state.origin.start == moved.start)
            .map(|member| member.id)
    }

    /// Returns whether no region refers to a group. A parent logs a child's id before the child is created, so in a
    /// complete survey, this means that none ever will.
    pub fn is_orphan(&self, id: RegionId) -> bool {
        let is_new_store = id == RegionId::ROOT && self.members.len() == 1;

        !is_new_store && !self.active().any(|member| member.state.refers_to(id))
    }

    /// Returns the gap or the overlap at a place. A split during the survey can feign either, but not the same one in
    /// the next survey too.
    pub fn defect(&self, place: Place<'_>) -> Option<Error> {
        let mut holders = self
            .serving()
            .filter(|member| member.state.range.holds(place));

        if let (Some(first), Some(second)) = (holders.next(), holders.next()) {
            let shared = first.state.range.intersection(&second.state.range);
            return Some(Error::Overlap {
                start: shared.start.into(),
                end: shared.end.map(Vec::from),
                groups: vec![
                    first.group.name().to_owned(),
                    second.group.name().to_owned(),
                ],
            });
        }

        if !self.is_complete() {
            return None;
        }

        // A parent will deliver its moved keys, however long that takes.
        let mut stored = Vec::new();
        for member in self.active() {
            stored.push(&member.state.range);

            for moved in &member.state.moves {
                if self.recipient(&moved.range).is_none() {
                    stored.push(&moved.range);
                }
            }
        }

        let gaps = KeyRange::all().without(stored);
        let gap = gaps.into_iter().find(|gap| gap.holds(place))?;
        Some(Error::Gap {
            start: gap.start.into(),
            end: gap.end.map(Vec::from),
        })
    }
}

/// Returns a region's state. A region learns of a new era only from a command, so this sends one if there may be one.
pub(crate) async fn describe(
    group: &RegionGroup,
    consistency: Consistency,
) -> Result<State, Error> {
    let state = state_in(group.query(Query::Describe, consistency).await?)?;

    let leadership = group.leadership();
    if leadership.leader.is_some() && era_of(leadership.term) <= state.era {
        return Ok(state);
    }

    let outcome = group.propose(Command::Describe).await;
    state_in(outcome.map_err(Error::of_proposal)?)
}

fn state_in(outcome: Outcome) -> Result<State, Error> {
    let Ok(Response::State(state)) = outcome else {
        return Err(Error::unexpected_response());
    };

    Ok(*state)
}
