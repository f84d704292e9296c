//! The members of share groups. A member is assigned all partitions of its topics, unless it asks for a
//! [share](super::spread) of them.

use super::coordinator::Context;
use super::limits::{MEMBERS_MAX, NAME_BYTES_MAX, SUBSCRIPTION_TOPICS_MAX};
use super::record::{Item, ShareStore, Value};
use super::spread::{Attendance, digest, share_of};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;
use raftline_collections::CollectOrdered;
use raftline_proto::ids::TopicId;
use raftline_proto::shares::listings::Listing;
use raftline_proto::shares::{
    AssignedTopic, Assignment, Code, Failure, Group, Heartbeat, Listings, Member, Membership,
    Message, Partition, Topic,
};
use raftline_proto::time::Monotonic;

/// A group's id and a member's id.
type MemberKey = (String, String);

/// The sessions of all members, which only the leader keeps. Invariant: `timers` has one item for each session.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    sessions: BTreeMap<MemberKey, MemberSession>,
    timers: BTreeSet<(Monotonic, MemberKey)>,
}

#[derive(Debug)]
struct MemberSession {
    expires: Monotonic,
    /// A hash of the member's last assignment, if this leader has sent it any.
    assigned: Option<u64>,
    attendance: Option<Attendance>,
}

impl Sessions {
    /// Starts a session for each stored member.
    pub fn of(store: &ShareStore, now: Monotonic) -> Self {
        let mut sessions = Self::default();
        for group in store.groups.keys() {
            for (id, member) in store.members(group) {
                sessions.insert(
                    (group.clone(), id.clone()),
                    MemberSession {
                        expires: now + timeout(member),
                        assigned: None,
                        attendance: Attendance::of(member, now, None),
                    },
                );
            }
        }

        sessions
    }

    pub fn deadline(&self) -> Option<Monotonic> {
        self.timers.first().map(|(expires, _)| *expires)
    }

    pub fn take_expired(&mut self, now: Monotonic) -> Option<MemberKey> {
        let (_, key) = self
            .timers
            .first()
            .filter(|(expires, _)| *expires <= now)?
            .clone();
        self.remove(&key);
        Some(key)
    }

    fn insert(&mut self, key: MemberKey, session: MemberSession) {
        self.timers.insert((session.expires, key.clone()));
        self.sessions.insert(key, session);
    }

    fn remove(&mut self, key: &MemberKey) -> Option<MemberSession> {
        let session = self.sessions.remove(key)?;
        self.timers.remove(&(session.expires, key.clone()));
        Some(session)
    }
}

impl Context<'_> {
    pub(super) fn heartbeat(
        &mut self,
        heartbeat: Heartbeat,
        may_create: bool,
    ) -> Result<Membership, Failure> {
        check(&heartbeat)?;
        let Heartbeat {
            member_id: id,
            member_epoch,
            subscription,
            rack,
            mut client_id,
            client_host,
            ..
        } = heartbeat;
        let before = self.store.member(self.group, &id).cloned();

        if member_epoch != JOIN && before.is_none() {
            return Err(Failure::new(
                Code::UnknownMemberId,
                "the share group has no such member: join it again",
            ));
        }

        let mut epoch = self
            .epoch()
            .or_else(|missing| if may_create { Ok(0) } else { Err(missing) })?;
        if member_epoch == LEAVE {
            self.remove_member(&id);
            return Ok(Membership {
                member_epoch,
                ..Membership::default()
            });
        }

        if member_epoch > epoch {
            let why = "the consumer's membership does not match the share group's state, so it must join \
                the share group again. Kafka clients do this automatically";
            return Err(Failure::new(Code::FencedMemberEpoch, why));
        }

        if before.is_none() && self.store.members(self.group).count() >= MEMBERS_MAX {
            let why = format!("the share group has reached its limit of {MEMBERS_MAX} members");
            return Err(Failure::new(Code::GroupMaxSizeReached, why));
        }

        let is_full_request = subscription.is_some();
        let old = before.clone().unwrap_or_default();
        let topics =
            subscription.map(|it| it.topics.into_iter().collect_set().into_iter().collect());

        client_id.truncate(client_id.floor_char_boundary(NAME_BYTES_MAX));
        let member = Member {
            topics: topics.unwrap_or_else(|| old.topics.clone()),
            rack: rack.or(old.rack),
            client_id,
            client_host,
            session_timeout_ms: heartbeat.session_timeout_ms,
            spread: heartbeat.spread,
        };

        if before.as_ref() != Some(&member) {
            if member.topics != old.topics {
                self.check_space()?;
                epoch = epoch.saturating_add(1);
            }
            let stored = (
                Item::Member(id.clone()),
                Some(Value::Member(member.clone())),
            );
            self.write([(Item::Group, Some(Value::Group(Group { epoch }))), stored]);
        }

        let (assignment, is_news) = self.renew_session(&id, &member);
        let subscribed = self.subscribed(&member);
        let awaits_topic = subscribed.topics.len() < member.topics.len();
        let mut membership = Membership {
            member_epoch: epoch,
            awaits_topic,
            ..Membership::default()
        };

        if is_news || is_full_request {
            for topic in &subscribed.topics {
                self.record_assignment(topic, old.topics.binary_search(&topic.name).is_ok());
                let unprepared = (0..topic.partitions)
                    .filter(|index| self.store.head(self.group, topic.id(), *index).is_none());
                membership
                    .unprepared
                    .extend(unprepared.map(|index| Partition::new(topic.id(), index)));
            }
            membership.assignment = Some(assignment);
        }

        Ok(membership)
    }

    pub(super) fn remove_member(&mut self, id: &str) {
        self.sessions.remove(&(self.group.into(), id.into()));
        let epoch = self.epoch().unwrap_or_default().saturating_add(1);
        self.write([
            (Item::Group, Some(Value::Group(Group { epoch }))),
            (Item::Member(id.into()), None),
        ]);
    }

    /// Extends a member's session. Returns its assignment, and whether that has changed.
    fn renew_session(&mut self, id: &str, member: &Member) -> (Assignment, bool) {
        let key: MemberKey = (self.group.into(), id.into());
        let earlier = self.sessions.remove(&key);
        let session = MemberSession {
            expires: self.now + timeout(member),
            assigned: earlier.as_ref().and_then(|session| session.assigned),
            attendance: Attendance::of(
                member,
                self.now,
                earlier.and_then(|session| session.attendance),
            ),
        };
        self.sessions.insert(key.clone(), session);

        let assignment = self.assignment(id, member);
        let assigned = digest(assignment.encode_to_vec().into_iter().map(u64::from));
        let writes = member.spread.map(|_| self.writes(&assignment));
        let Some(session) = self.sessions.sessions.get_mut(&key) else {
            return (assignment, true);
        };

        if let Some((attendance, writes)) = session.attendance.as_mut().zip(writes) {
            attendance.note_writes(writes, self.now);
        }
        (
            assignment,
            session.assigned.replace(assigned) != Some(assigned),
        )
    }

    /// Returns a number that changes with each write for one of the assigned partitions.
    fn writes(&self, assignment: &Assignment) -> u64 {
        let mut heads = Vec::new();
        for topic in &assignment.topics {
            if topic.subset.is_empty() {
                heads.extend(self.store.heads(self.group, topic.id()));
            } else {
                let head = |index: &i32| self.store.head(self.group, topic.id(), *index);
                heads.extend(topic.subset.iter().filter_map(head));
            }
        }

        digest(heads.iter().flat_map(|head| [head.owner, head.sequence]))
    }

    pub(super) fn assignment(&self, id: &str, member: &Member) -> Assignment {
        let subscribed = self.subscribed(member);
        let sessions = &self.sessions.sessions;
        let key: MemberKey = (self.group.into(), id.into());
        let Some(own) = sessions.get(&key).and_then(|session| session.attendance) else {
            return subscribed;
        };

        let mut cohort = Vec::new();
        let mut position = 0;
        let members = sessions
            .range((key.0, String::new())..)
            .take_while(|((group, _), _)| group == self.group);
        for ((_, other), session) in members {
            if let Some(attendance) = session.attendance.filter(|it| it.cohort == own.cohort) {
                position += usize::from(other.as_str() < id);
                cohort.push(attendance.presence(self.now));
            }
        }

        share_of(subscribed, &cohort, position)
    }

    /// Returns all partitions of a member's topics.
    fn subscribed(&self, member: &Member) -> Assignment {
        let assigned = |name: &String| {
            let topic = self.topics.get(name)?;
            Some(AssignedTopic::new(
                name.clone(),
                TopicId(topic.id),
                topic.partitions,
            ))
        };
        Assignment {
            topics: member.topics.iter().filter_map(assigned).collect(),
        }
    }

    pub(super) fn list(&self) -> Listings {
        let existing = self
            .store
            .groups
            .keys()
            .filter(|group| self.store.epoch(group).is_some());
        let listing = |group: &String| Listing {
            group: group.clone(),
            members: u32::try_from(self.store.members(group).count()).unwrap_or(u32::MAX),
        };
        Listings {
            groups: existing.map(listing).collect(),
        }
    }

    /// Checks that the group exists and has no members.
    pub(super) fn check_empty(&self) -> Result<(), Failure> {
        self.epoch()?;
        match self.store.members(self.group).next() {
            Some(_) => Err(Failure::new(
                Code::NonEmptyGroup,
                "the share group has members: stop its consumers first. One that crashed remains a member until \
                 share.session.timeout.ms has passed",
            )),
            None => Ok(()),
        }
    }

    /// Records that the group reads all partitions of a topic. A partition that was created after the group subscribed
    /// starts at its first record, because `latest` would skip whatever was produced before the next heartbeat.
    fn record_assignment(&mut self, topic: &AssignedTopic, was_subscribed: bool) {
        let id = topic.id();
        let partitions = topic.partitions;
        let known = self.store.assigned_partitions(self.group, id);
        if known >= Some(partitions) {
            return;
        }

        let added = known.unwrap_or(if was_subscribed { 0 } else { partitions })..partitions;
        for index in added {
            if self.store.head(self.group, id, index).is_none() {
                self.start_at(id, index, 0);
            }
        }

        self.write([(Item::Topic(id), Some(Value::Topic(Topic { partitions })))]);
    }
}

fn check(heartbeat: &Heartbeat) -> Result<(), Failure> {
    let topics = heartbeat
        .subscription
        .as_ref()
        .map_or(&[][..], |subscription| &subscription.topics);
    let is_invalid = |name: &str| name.is_empty() || name.len() > NAME_BYTES_MAX;
    let why = if topics.iter().any(|topic| is_invalid(topic)) {
        format!("each subscribed topic name must have from 1 to {NAME_BYTES_MAX} bytes")
    } else if is_invalid(&heartbeat.member_id) {
        format!(
            "the client sent a member id that is empty or longer than {NAME_BYTES_MAX} bytes. This is a \
            bug in the client library: upgrade it"
        )
    } else if heartbeat.rack.as_deref().is_some_and(is_invalid) {
        format!(
            "the rack must have from 1 to {NAME_BYTES_MAX} bytes: correct or remove the consumer's \
             client.rack"
        )
    } else if topics.len() > SUBSCRIPTION_TOPICS_MAX {
        format!("a member may subscribe to at most {SUBSCRIPTION_TOPICS_MAX} topics")
    } else if heartbeat.member_epoch == JOIN && topics.is_empty() {
        "the consumer tried to join the share group without any topics: subscribe to at least one"
            .into()
    } else if heartbeat.member_epoch < LEAVE {
        "the client sent an invalid member epoch (less than -1). This is a bug in the client library: \
         upgrade it"
            .into()
    } else {
        return Ok(());
    };

    Err(Failure::new(Code::InvalidRequest, why))
}

fn timeout(member: &Member) -> Duration {
    Duration::from_millis(member.session_timeout_ms.into())
}

/// The member epochs with which a consumer joins and leaves.
const JOIN: i32 = 0;
const LEAVE: i32 = -1;
