//! Splits a region, and copies its keys to a child.

use super::{Driver, Failure, change, propose};
use crate::groups::RegionGroup;
use crate::limits::{CREATION_TIMEOUT, DRIVER_TIMEOUT};
use crate::messages::{Change, Command, Direction, Page, Query, Response, Transition};
use crate::state::{RegionId, State};
use crate::survey::describe;
use crate::{Error, KeyRange, SplitStep};
use bytes::Bytes;
use raftline_embed::Consistency;

/// A child that this driver fills.
///
/// Its pages are sent one at a time, and the child is abandoned after any failure. A delayed page can therefore never
/// overwrite a later one in a child that becomes active.
pub(super) struct Child {
    id: RegionId,
    pub group: RegionGroup,
    pub pages: u64,
    bytes: u64,
}

impl Driver {
    /// Returns the key of a requested split, or else the middle of a region that is too large.
    pub(super) async fn split_key(&self, state: &State) -> Result<Option<Bytes>, Failure> {
        if state.has_too_many_moves() {
            return Ok(None);
        }

        if let Some(split) = &state.split {
            return Ok(Some(split.key.clone()));
        }

        if state.bytes <= self.groups.options.split_bytes {
            return Ok(None);
        }

        let (_, middle) = self.measure(state.range.clone(), state.bytes / 2).await?;
        Ok(middle)
    }

    /// Walks a range until it has passed `bytes_max`. Returns the size of the pairs that it passed, and the last key at
    /// which it paused. That is never the first key.
    pub(super) async fn measure(
        &self,
        mut range: KeyRange,
        bytes_max: u64,
    ) -> Result<(u64, Option<Bytes>), Failure> {
        let mut passed_bytes = 0;
        let mut key = None;

        while passed_bytes < bytes_max {
            let query = Query::Measure {
                range: range.clone(),
                bytes_max: usize::try_from(bytes_max - passed_bytes).unwrap_or(usize::MAX),
            };
            let Response::Size { bytes, rest } = self.query(query).await? else {
                return Err(Error::unexpected_response().into());
            };

            passed_bytes += bytes;
            let Some(rest) = rest else {
                break;
            };

            key = Some(rest.start.clone());
            range = rest;
        }

        Ok((passed_bytes, key))
    }

    pub(super) async fn split(&self, key: Bytes) -> Result<(), Failure> {
        let id = RegionId::random();
        let begin = Transition::Begin {
            key: key.clone(),
            child: id,
        };
        change(&self.group, begin).await?;
        self.report(SplitStep::Begun).await;

        // The range cannot change during the attempt, but may have since the driver last read it.
        let state = describe(&self.group, Consistency::Linearizable).await?;
        let range = state.range.with_start(key);

        let mut child = self.create_child(id).await?;
        self.report(SplitStep::ChildCreated).await;

        self.copy(&mut child, &range).await?;
        self.copy_changes(&mut child).await?;
        self.report(SplitStep::Copied).await;

        change(&self.group, Transition::Seal(id)).await?;
        self.report(SplitStep::Sealed).await;

        self.copy_changes(&mut child).await?;
        self.report(SplitStep::ChangesCopied).await;

        let hand_over = Transition::HandOver {
            child: id,
            pages: child.pages,
            bytes: child.bytes,
        };
        change(&self.group, hand_over).await?;
        self.report(SplitStep::HandedOver).await;

        let activate = Transition::Activate {
            range,
            depth: state.depth + 1,
            pages: child.pages,
            needs_check: false,
        };
        change(&child.group, activate).await?;
        self.finish(id).await
    }

    /// Logs that a child is active.
    pub(super) async fn finish(&self, child: RegionId) -> Result<(), Failure> {
        self.report(SplitStep::Activated).await;

        change(&self.group, Transition::Finish(child)).await?;
        self.report(SplitStep::Finished).await;

        Ok(())
    }

    /// Ends an attempt, which resumes the writes, and deletes its child.
    pub(super) async fn abort(&self, child: RegionId) -> Result<(), Failure> {
        // The parent accepts this only before the hand-over, so the child will never be active.
        change(&self.group, Transition::Abort(child)).await?;

        if let Some(group) = self.find(child).await? {
            group.delete().await?;
        }

        Ok(())
    }

    /// Creates a child's group. One that appears after the timeout is an orphan, and deletes itself.
    pub(super) async fn create_child(&self, id: RegionId) -> Result<Child, Failure> {
        let creation = tokio::time::timeout(CREATION_TIMEOUT, self.groups.create(id));
        let group = creation.await.map_err(|_| Failure::CreationTimeout)??;

        Ok(Child {
            id,
            group: group.with_timeout(DRIVER_TIMEOUT),
            pages: 0,
            bytes: 0,
        })
    }

    /// Copies the keys that a range has now. It sends at least one page, so that an empty log is never a complete copy.
    pub(super) async fn copy(&self, child: &mut Child, range: &KeyRange) -> Result<(), Failure> {
        // Beginning with the last page fixes the end, which writers of ascending keys would otherwise keep moving.
        let mut page = self
            .export(child, range.clone(), Direction::Reverse)
            .await?;
        let mut rest = page.rest.take();
        child.load(page.into_puts()).await?;

        while let Some(range) = rest {
            let mut page = self.export(child, range, Direction::Forward).await?;
            rest = page.rest.take();
            child.load(page.into_puts()).await?;
        }

        Ok(())
    }

    /// Copies changed keys until there are none. The parent seals itself if the writers are faster.
    async fn copy_changes(&self, child: &mut Child) -> Result<(), Failure> {
        loop {
            let response = propose(&self.group, Command::TakeChanges(child.id)).await?;
            let Response::Changes { changes, has_more } = response else {
                return Err(Error::unexpected_response().into());
            };

            if !changes.is_empty() {
                child.load(changes).await?;
            }

            if !has_more {
                return Ok(());
            }
        }
    }

    async fn export(
        &self,
        child: &Child,
        range: KeyRange,
        direction: Direction,
    ) -> Result<Page, Failure> {
        let query = Query::Export {
            child: child.id,
            range,
            direction,
        };
        let Response::Page(page) = self.query(query).await? else {
            return Err(Error::unexpected_response().into());
        };

        Ok(page)
    }
}

impl Child {
    async fn load(&mut self, changes: Vec<Change>) -> Result<(), Failure> {
        let response = propose(&self.group, Command::Load(changes)).await?;
        let Response::Size { bytes, .. } = response else {
            return Err(Error::unexpected_response().into());
        };

        self.pages += 1;
        self.bytes = bytes;
        Ok(())
    }
}
