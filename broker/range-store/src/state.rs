//! A region's state apart from its keys, and the rules for changing it. docs/internals/range-store.md defines the terms.

use crate::KeyRange;
use crate::limits::{MOVES_BYTES_MAX, PAIR_OVERHEAD_BYTES};
use crate::messages::{Refusal, Transition};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::time::{Duration, SystemTime};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    pub phase: Phase,
    /// The number of pages that the region has loaded as a child.
    pub pages: u64,
    /// The keys that the region serves while it is active. Only the end changes, and only downwards.
    pub range: KeyRange,
    /// The range with which the region was activated.
    pub origin: KeyRange,
    /// The number of the region's ancestors.
    pub depth: u64,
    /// The size of the keys and values in `range`.
    pub bytes: u64,
    /// The era of the last command.
    pub era: u64,
    /// True while a descendant that the region does not know of may have some of its keys. It serves none meanwhile.
    pub needs_check: bool,
    pub split: Option<Split>,
    pub moves: Vec<Move>,
    /// The ranges whose keys are still to be deleted.
    pub garbage: Vec<KeyRange>,
}

/// The random part of a group's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct RegionId(pub u64);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Phase {
    #[default]
    Loading,
    Active,
    Discarded,
}

/// A split before its hand-over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Split {
    pub key: Bytes,
    pub attempt: Option<Attempt>,
}

/// One driver's attempt at a split. No other driver writes to its child.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attempt {
    pub child: RegionId,
    pub is_sealed: bool,
    pub written_bytes: u64,
}

/// Keys that the region has handed over, but still stores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Move {
    pub range: KeyRange,
    pub child: Option<RegionId>,
    /// The number of pages in the child's copy, once that is complete.
    pub pages: Option<u64>,
    /// True if the child replaces a lost one, which may have had children of its own.
    pub is_redirected: bool,
    /// The time at which the child was known to be active.
    pub finished_at: Option<SystemTime>,
}

/// Returns a number that rises with each restore or unsafe recovery, because those raise the term by 2^24.
pub(crate) fn era_of(term: u64) -> u64 {
    term >> 24
}

impl State {
    pub fn is_active(&self) -> bool {
        self.phase == Phase::Active
    }

    pub fn attempt(&self) -> Option<&Attempt> {
        self.split.as_ref()?.attempt.as_ref()
    }

    /// Returns whether this region's split or one of its moves has this child.
    pub fn refers_to(&self, child: RegionId) -> bool {
        self.attempt().is_some_and(|attempt| attempt.child == child)
            || self.moves.iter().any(|moved| moved.child == Some(child))
    }

    /// Returns whether splits must wait until a move has expired.
    pub fn has_too_many_moves(&self) -> bool {
        self.moves.iter().map(Move::bytes).sum::<usize>() > MOVES_BYTES_MAX
    }

    /// Notes the era of a command. In a new one, this log and the children's logs may have lost their ends.
    pub fn enter(&mut self, era: u64) {
        if era == self.era {
            return;
        }

        self.era = era;
        self.needs_check = true;
        self.end_attempt();

        for moved in &mut self.moves {
            moved.finished_at = None;
        }
    }

    /// Checks that the region serves, and has not yet to learn of the sender's era.
    pub fn admit(&self, era: u64) -> Result<(), Refusal> {
        require(self.is_active())?;

        if self.needs_check || era > self.era {
            return Err(Refusal::Busy);
        }

        Ok(())
    }

    pub fn admit_write(&self, key: &[u8]) -> Result<(), Refusal> {
        self.admit(self.era)?;
        require(self.range.contains(key))?;

        if self.sealed_from().is_some_and(|sealed| key >= sealed) {
            return Err(Refusal::Busy);
        }

        Ok(())
    }

    /// Applies a transition, or refuses it and changes nothing.
    pub fn change(&mut self, transition: Transition, now: SystemTime) -> Result<(), Refusal> {
        match transition {
            Transition::Initialize => {
                if self.phase == Phase::Loading {
                    self.phase = Phase::Active;
                }
            }
            Transition::Activate { .. } if self.is_active() => {}
            Transition::Activate {
                range,
                depth,
                pages,
                needs_check,
            } => {
                require(self.phase == Phase::Loading && self.pages == pages)?;

                self.phase = Phase::Active;
                self.origin = range.clone();
                self.range = range;
                self.depth = depth;
                self.needs_check |= needs_check;
            }
            Transition::Discard => {
                require(!self.is_active())?;
                self.phase = Phase::Discarded;
            }
            Transition::RequestSplit(key) => {
                self.request_split(key)?;
            }
            Transition::Begin { key, child } => {
                require(self.attempt().is_none())?;

                self.request_split(key)?.attempt = Some(Attempt {
                    child,
                    is_sealed: false,
                    written_bytes: 0,
                });
            }
            Transition::Seal(child) => self.attempt_of(child)?.is_sealed = true,
            Transition::Abort(child) => {
                self.attempt_of(child)?;
                self.end_attempt();
            }
            Transition::HandOver {
                child,
                pages,
                bytes,
            } => self.hand_over(child, pages, bytes)?,
            Transition::Redirect {
                start,
                old,
                pages,
                new,
            } => {
                let is_meant = |moved: &&mut Move| moved.range.start == start && moved.child == old;
                let found = self.moves.iter_mut().find(is_meant);

                let moved = found.ok_or(Refusal::Outdated)?;
                require(moved.pages == pages)?;

                *moved = Move::redirected(moved.range.clone(), Some(new));
            }
            Transition::Recopied { child, pages } => self.move_of(child)?.pages = Some(pages),
            Transition::Finish(child) => self.move_of(child)?.finished_at = Some(now),
            Transition::Expire { child, retention } => {
                let moved = self.move_of(child)?;
                require(moved.age(now).is_some_and(|age| age >= retention))?;

                let range = moved.range.clone();
                self.garbage.push(range);
                self.moves.retain(|moved| moved.child != Some(child));
            }
            Transition::Confirm {
                era,
                unclaimed,
                bytes,
            } => {
                require(self.needs_check && era == self.era)?;
                self.confirm(&unclaimed, bytes)?;
            }
        }

        Ok(())
    }

    pub fn attempt_of(&mut self, child: RegionId) -> Result<&mut Attempt, Refusal> {
        let attempt = self.split.as_mut().and_then(|split| split.attempt.as_mut());

        attempt
            .filter(|attempt| attempt.child == child)
            .ok_or(Refusal::Outdated)
    }

    fn move_of(&mut self, child: RegionId) -> Result<&mut Move, Refusal> {
        self.moves
            .iter_mut()
            .find(|moved| moved.child == Some(child))
            .ok_or(Refusal::Outdated)
    }

    fn sealed_from(&self) -> Option<&[u8]> {
        let split = self.split.as_ref()?;

        if split.attempt.as_ref()?.is_sealed {
            Some(&split.key[..])
        } else {
            None
        }
    }

    fn end_attempt(&mut self) {
        if let Some(split) = &mut self.split {
            split.attempt = None;
        }
    }

    fn request_split(&mut self, key: Bytes) -> Result<&mut Split, Refusal> {
        self.admit(self.era)?;
        require(self.range.contains(&key) && key != self.range.start)?;

        let has_other = self.split.as_ref().is_some_and(|split| split.key != key);
        if has_other || self.has_too_many_moves() {
            return Err(Refusal::Busy);
        }

        Ok(self.split.get_or_insert(Split { key, attempt: None }))
    }

    fn hand_over(&mut self, child: RegionId, pages: u64, bytes: u64) -> Result<(), Refusal> {
        require(self.attempt_of(child)?.is_sealed)?;
        let key = self.split.take().ok_or(Refusal::Outdated)?.key;

        self.moves.push(Move {
            range: self.range.with_start(key.clone()),
            child: Some(child),
            pages: Some(pages),
            is_redirected: false,
            finished_at: None,
        });
        self.range.end = Some(key);
        self.bytes = self.bytes.saturating_sub(bytes);

        Ok(())
    }

    fn confirm(&mut self, unclaimed: &[KeyRange], bytes: u64) -> Result<(), Refusal> {
        let (kept, others) = unclaimed.split_first().ok_or(Refusal::Outdated)?;
        self.needs_check = false;

        if *kept == self.range {
            return Ok(());
        }

        // A region has one range, so the keys above a descendant's need a new child.
        for range in others {
            self.moves.push(Move::redirected(range.clone(), None));
        }

        self.garbage.extend(self.range.without(unclaimed));
        self.range = kept.clone();
        self.bytes = bytes;
        self.split = None;

        Ok(())
    }
}

impl Move {
    /// Returns for how long the child has been known to be active.
    pub fn age(&self, now: SystemTime) -> Option<Duration> {
        now.duration_since(self.finished_at?).ok()
    }

    fn redirected(range: KeyRange, child: Option<RegionId>) -> Self {
        Self {
            range,
            child,
            pages: None,
            is_redirected: true,
            finished_at: None,
        }
    }

    fn bytes(&self) -> usize {
        let end_bytes = self.range.end.as_ref().map_or(0, Bytes::len);
        self.range.start.len() + end_bytes + PAIR_OVERHEAD_BYTES
    }
}

/// Refuses a request whose assumption about the region does not hold.
pub(crate) fn require(assumption: bool) -> Result<(), Refusal> {
    if assumption {
        Ok(())
    } else {
        Err(Refusal::Outdated)
    }
}
