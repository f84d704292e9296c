//! Divides partitions among the members that use Kafka's clients (docs/decisions/0045-share-groups.md).
//!
//! The members with one subscription form a *cohort*, which covers all partitions of that subscription. Members own
//! nothing, so each one's share is computed at its own heartbeat, and shares may overlap meanwhile.

use super::limits::STALL_COVER_TIME;
use alloc::vec::Vec;
use core::time::Duration;
use raftline_proto::shares::{Assignment, Member, Spread};
use raftline_proto::time::Monotonic;

/// The evidence that a member reads its partitions.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attendance {
    /// A hash of the subscription.
    pub cohort: u64,
    times: Spread,
    heard_at: Monotonic,
    /// A number that changes with each write for the member's partitions, and the time of its last change.
    writes: u64,
    written_at: Monotonic,
    /// The others' fetches hide whether a stalled member has recovered, so they cover for it until this time.
    stalled_until: Option<Monotonic>,
}

/// A member's state, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Presence {
    Working,
    /// The member sends heartbeats but does not fetch, as when a job hangs.
    Stalled,
    /// The member has missed heartbeats, as after a crash.
    Silent,
}

impl Attendance {
    /// Returns `None` for a member that reads all partitions.
    pub fn of(member: &Member, now: Monotonic, earlier: Option<Self>) -> Option<Self> {
        let times = member.spread?;
        let names = member
            .topics
            .iter()
            .flat_map(|name| name.bytes().chain([0]));
        Some(Self {
            cohort: digest(names.map(u64::from)),
            times,
            heard_at: now,
            writes: earlier.map_or(0, |it| it.writes),
            written_at: earlier.map_or(now, |it| it.written_at),
            stalled_until: earlier.and_then(|it| it.stalled_until),
        })
    }

    pub fn note_writes(&mut self, writes: u64, now: Monotonic) {
        if writes != self.writes {
            self.writes = writes;
            self.written_at = now;
        } else if now.since(self.written_at) > Duration::from_millis(self.times.stall_ms.into()) {
            self.stalled_until = Some(now + STALL_COVER_TIME);
        }
    }

    pub fn presence(&self, now: Monotonic) -> Presence {
        if now.since(self.heard_at) > Duration::from_millis(self.times.silence_ms.into()) {
            Presence::Silent
        } else if Some(now) < self.stalled_until {
            Presence::Stalled
        } else {
            Presence::Working
        }
    }
}

/// Returns the part of `all` for the member at `position` in its cohort.
///
/// The partitions are dealt into one lot for each member. If there are more members than partitions, members share a
/// lot. The members in the best state also divide the lots that none of them has.
pub(super) fn share_of(mut all: Assignment, cohort: &[Presence], position: usize) -> Assignment {
    let partitions: usize = all
        .topics
        .iter()
        .map(|topic| topic.partitions.unsigned_abs() as usize)
        .sum();
    let lots = partitions.min(cohort.len());
    if lots <= 1 {
        return all;
    }

    let best = cohort.iter().min();
    let helpers: Vec<_> = (0..cohort.len())
        .filter(|member| cohort.get(*member) == best)
        .collect();
    let mut is_attended = alloc::vec![false; lots];
    for helper in &helpers {
        is_attended[helper % lots] = true;
    }

    let mut is_assigned = alloc::vec![false; lots];
    let unattended = (0..lots).filter(|lot| !is_attended[*lot]);
    for (lot, helper) in unattended.zip(helpers.iter().cycle()) {
        is_assigned[lot] = *helper == position;
    }
    is_assigned[position % lots] = true;

    let mut deal = is_assigned.iter().cycle();
    for topic in &mut all.topics {
        let dealt = (0..topic.partitions).zip(&mut deal);
        topic.subset = dealt
            .filter_map(|(index, is_own)| is_own.then_some(index))
            .collect();
    }

    all.topics.retain(|topic| !topic.subset.is_empty());
    all
}

/// Hashes numbers in the manner of FNV-1a.
pub(super) fn digest(numbers: impl Iterator<Item = u64>) -> u64 {
    numbers.fold(0xcbf2_9ce4_8422_2325, |hash, number| {
        (hash ^ number).wrapping_mul(0x0100_0000_01b3)
    })
}
