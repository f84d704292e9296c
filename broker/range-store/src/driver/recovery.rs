//! Completes interrupted splits, and reconciles the regions after a restore or an unsafe recovery.

use super::{Driver, Failure, change};
use crate::limits::DRIVER_TIMEOUT;
use crate::messages::Transition;
use crate::state::{Move, Phase, RegionId, State};
use crate::survey::{Survey, describe};
use raftline_embed::Consistency;
use std::time::SystemTime;

impl Driver {
    /// Gives up the keys that descendants have received, and lets the region serve the others.
    ///
    /// A descendant has a complete copy and newer writes. This region has served nothing since its log was set back.
    pub(super) async fn check(&self, state: &State) -> Result<(), Failure> {
        let survey = self.settled_survey(None).await?;

        let mut claims = Vec::new();
        for other in survey.active() {
            let origin = &other.state.origin;
            if other.state.depth > state.depth && origin.start > state.range.start {
                claims.push(origin);
            }
        }

        let unclaimed = state.range.without(claims);
        let mut bytes = state.bytes;
        if let Some(kept) = unclaimed.first()
            && *kept != state.range
        {
            (bytes, _) = self.measure(kept.clone(), u64::MAX).await?;
        }

        let confirm = Transition::Confirm {
            era: state.era,
            unclaimed,
            bytes,
        };
        change(&self.group, confirm).await
    }

    /// Ensures that an active region has a move's keys. If the child is lost, copies them to a new one.
    pub(super) async fn deliver(&self, state: &State, moved: &Move) -> Result<(), Failure> {
        let activation = |pages, needs_check| Transition::Activate {
            range: moved.range.clone(),
            depth: state.depth + 1,
            pages,
            needs_check,
        };

        if let (Some(id), Some(pages)) = (moved.child, moved.pages)
            && let Some(child) = self.find(id).await?
        {
            match change(&child, activation(pages, moved.is_redirected)).await {
                Ok(()) => return self.finish(id).await,
                Err(Failure::Refused(_)) => {}
                Err(failure) => return Err(failure),
            }
        }

        // The lost end of this region's log may have delivered the keys already.
        let survey = self.settled_survey(moved.child).await?;
        let recipient = survey.recipient(&moved.range);
        let id = recipient.unwrap_or_else(RegionId::random);

        let redirect = Transition::Redirect {
            start: moved.range.start.clone(),
            old: moved.child,
            pages: moved.pages,
            new: id,
        };
        change(&self.group, redirect).await?;

        if recipient.is_none() {
            let region = self.group.name();
            tracing::warn!(
                "the region {region} copies moved keys again, because their group is missing or incomplete. Writes \
                 to those keys since the split are lost"
            );

            let mut child = self.create_child(id).await?;
            self.copy(&mut child, &moved.range).await?;

            let pages = child.pages;
            change(&self.group, Transition::Recopied { child: id, pages }).await?;
            change(&child.group, activation(pages, true)).await?;
        }

        self.finish(id).await
    }

    /// Delivers the moves whose children were lost, and ends the others after the retention.
    pub(super) async fn review_moves(&self, state: &State) -> Result<(), Failure> {
        let retention = self.groups.options.moved_keys_retention;

        for moved in &state.moves {
            let (Some(child), Some(_)) = (moved.child, moved.finished_at) else {
                continue;
            };

            if !self.is_active(child).await? {
                return self.deliver(state, moved).await;
            }

            if moved.age(wall_clock()).is_some_and(|age| age >= retention) {
                change(&self.group, Transition::Expire { child, retention }).await?;
            }
        }

        Ok(())
    }

    pub(super) async fn discard_if_orphan(&self) -> Result<(), Failure> {
        let survey = Survey::take(&self.groups, DRIVER_TIMEOUT).await?;

        if survey.is_complete() && survey.is_orphan(self.id) {
            change(&self.group, Transition::Discard).await?;
        }

        Ok(())
    }

    /// Surveys all groups, and discards the inactive orphans and `abandoned`. A driver from before a setback could
    /// otherwise activate one of them after the survey. Fails if one has become active meanwhile.
    async fn settled_survey(&self, abandoned: Option<RegionId>) -> Result<Survey, Failure> {
        let survey = Survey::take(&self.groups, DRIVER_TIMEOUT).await?;
        if !survey.is_complete() {
            return Err(Failure::IncompleteSurvey(survey.silent));
        }

        for member in &survey.members {
            let is_unwanted = abandoned == Some(member.id) || survey.is_orphan(member.id);
            if member.state.phase == Phase::Loading && is_unwanted {
                change(&member.group, Transition::Discard).await?;
            }
        }

        Ok(survey)
    }

    async fn is_active(&self, child: RegionId) -> Result<bool, Failure> {
        let Some(group) = self.find(child).await? else {
            return Ok(false);
        };

        let state = describe(&group, Consistency::Linearizable).await?;
        Ok(state.is_active())
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "this only decides when to propose; the region compares its entries' times"
)]
fn wall_clock() -> SystemTime {
    SystemTime::now()
}
