//! The test harness: one coordinator over a fake log, whose commits the test controls.

use raftline_coordinators::consumer_groups::Groups;
use raftline_coordinators::consumer_groups::limits::GroupsConfig;
use raftline_coordinators::consumer_groups::record::GroupRecord;
use raftline_coordinators::consumer_groups::types::{
    Answer, CommitOffset, GroupOutput, GroupProtocol, GroupRequest, GroupResponse, Heartbeat,
    JoinGroup, Joined, LeaveGroup, LeavingMember, MemberIdRule, OffsetCommit, OffsetFetch,
    SyncGroup, Synced, TopicPartition,
};
use raftline_machines::history::LogHistory;
use raftline_machines::machine::{Abort, Expiry, Machine, State, StatePart, TopicSummary};
use raftline_proto::ids::Term;
use raftline_proto::time::{Monotonic, Now, Timestamp};
use raftline_shard::types::RequestId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

pub struct World {
    pub groups: Groups,
    pub config: GroupsConfig,
    pub now: Now,
    pub expiry: Expiry,
    /// The committed records, in order.
    pub log: Vec<GroupRecord>,
    /// The records that are appended but not yet committed.
    pub uncommitted: VecDeque<GroupRecord>,
    /// For each pending batch: the number of its uncommitted records, and whether part of the batch is already
    /// committed.
    batches: VecDeque<(usize, bool)>,
    /// Whether appends commit immediately.
    pub commits: bool,
    /// Whether appends are rejected immediately.
    pub refuses: bool,
    pub answers: BTreeMap<RequestId, Answer>,
    pub unanswered: usize,
    /// The topics last reported to the coordinator.
    pub topics: Option<BTreeMap<String, TopicSummary>>,
    pub history: LogHistory,
    next: u64,
}

impl World {
    pub fn new(config: GroupsConfig) -> Self {
        let now = Now {
            monotonic: Monotonic(1),
            wall: Timestamp(1_000_000_000_000),
        };
        let mut groups = Groups::new(config.clone());
        groups.lead(now, Term(1), &mut Vec::new());

        Self {
            groups,
            config,
            now,
            expiry: Expiry::Allowed,
            log: Vec::new(),
            uncommitted: VecDeque::new(),
            batches: VecDeque::new(),
            commits: true,
            refuses: false,
            answers: BTreeMap::new(),
            unanswered: 0,
            topics: None,
            history: LogHistory::default(),
            next: 1,
        }
    }

    /// Creates a coordinator with no initial rebalance delay.
    pub fn without_delay() -> Self {
        Self::new(GroupsConfig {
            initial_rebalance_delay: Duration::ZERO,
            ..GroupsConfig::default()
        })
    }

    /// Returns a number that was never returned before.
    pub fn fresh(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    pub fn ask(&mut self, request: GroupRequest) -> RequestId {
        let id = RequestId(self.fresh());
        let mut outputs = Vec::new();
        self.unanswered += 1;
        self.groups.handle(self.now, id, request, &mut outputs);
        self.perform(outputs);
        id
    }

    /// Removes and returns the response to a request, if it has arrived.
    pub fn take(&mut self, id: RequestId) -> Option<Answer> {
        self.answers.remove(&id)
    }

    /// Sends a request that must be answered immediately, and returns the response.
    pub fn call(&mut self, request: GroupRequest) -> Answer {
        let shown = format!("{request:?}");
        let id = self.ask(request);
        self.take(id)
            .unwrap_or_else(|| panic!("not answered: {shown}"))
    }

    /// Replaces the cluster's topics. Each is given as name, partition count and id.
    pub fn topics(&mut self, topics: &[(&str, i32, u128)]) {
        let image = |(name, partitions, id): &(&str, i32, u128)| {
            (
                (*name).into(),
                TopicSummary {
                    partitions: *partitions,
                    id: *id,
                },
            )
        };
        let topics: BTreeMap<String, TopicSummary> = topics.iter().map(image).collect();
        let mut outputs = Vec::new();
        let earlier = self.topics.replace(topics.clone()).unwrap_or_default();
        let mut changed: BTreeMap<String, Option<TopicSummary>> = earlier
            .into_keys()
            .filter(|name| !topics.contains_key(name))
            .map(|name| (name, None))
            .collect();

        changed.extend(topics.into_iter().map(|(name, topic)| (name, Some(topic))));
        self.groups.topics_changed(self.now, changed, &mut outputs);
        self.perform(outputs);
    }

    /// Commits the oldest pending record. Returns false if there is none.
    pub fn commit_one(&mut self) -> bool {
        let Some(record) = self.uncommitted.pop_front() else {
            return false;
        };

        if let Some((left, is_begun)) = self.batches.front_mut() {
            *left -= 1;
            *is_begun = true;
            if *left == 0 {
                self.batches.pop_front();
            }
        }

        let (key, value) = record.encode(&|_| None);
        let mut without_headers = record.clone();
        if let GroupRecord::Offset {
            value: Some(value), ..
        } = &mut without_headers
        {
            value.stamp = None;
            value.unsubscribed_since = None;
            value.expires_at = None;
        }
        assert_eq!(
            GroupRecord::decode(&key, value.as_deref()),
            Ok(without_headers)
        );

        let mut outputs = Vec::new();
        self.groups.apply(self.now, &record, &mut outputs);
        self.log.push(record);
        self.take_outputs(outputs);
        true
    }

    pub fn commit_all(&mut self) {
        while self.commit_one() {}
    }

    /// Rejects all pending appends, as on a full disk. A partly committed batch is completed first, because batches are
    /// atomic.
    pub fn refuse(&mut self) {
        while matches!(self.batches.front(), Some((_, true))) {
            self.commit_one();
        }
        self.uncommitted.clear();
        self.batches.clear();
        let mut outputs = Vec::new();
        self.groups
            .roll_back(self.now, Abort::Rejected, &mut outputs);
        self.take_outputs(outputs);
    }

    /// Advances the clock, and ticks the coordinator at every deadline on the way.
    pub fn pass(&mut self, span: Duration) {
        let until = self.now.monotonic + span;
        while let Some(deadline) = self
            .groups
            .next_deadline()
            .filter(|deadline| *deadline <= until)
        {
            self.set_clock(deadline.max(self.now.monotonic));
            let mut outputs = Vec::new();
            self.groups.tick(self.now, self.expiry, &mut outputs);
            self.perform(outputs);
            let next = self.groups.next_deadline();
            assert!(
                next.is_none_or(|next| next > self.now.monotonic),
                "a tick leaves nothing due"
            );
        }

        self.set_clock(until);
    }

    /// Replaces the leader with one rebuilt from the committed log. Also checks that compaction and snapshots preserve
    /// the state.
    pub fn fail_over(&mut self) {
        let mut outputs = Vec::new();
        self.groups.resign(Abort::Unknown, &mut outputs);
        self.uncommitted.clear();
        self.batches.clear();
        self.perform(outputs);

        let mut groups = Groups::new(self.config.clone());
        for record in &self.log {
            groups.apply(self.now, record, &mut Vec::new());
        }

        assert!(
            groups.same_state(&self.groups),
            "equal records make equal replicas"
        );

        let mut compacted = Groups::new(self.config.clone());
        for record in self.compacted() {
            compacted.apply(self.now, record, &mut Vec::new());
        }
        assert!(groups.same_state(&compacted), "compaction loses nothing");

        let mut copied = Groups::new(self.config.clone());
        for record in groups.records() {
            copied.apply(self.now, &record, &mut Vec::new());
        }
        assert!(groups.same_state(&copied), "its records lose nothing");

        // The part size varies with the length of the log.
        let mut restored = Groups::new(self.config.clone());
        let mut place = None;
        let bytes_max = 1 + self.log.len() * 37 % 1500;

        loop {
            let StatePart {
                state,
                records,
                next,
            } = self
                .groups
                .snapshot(place.as_ref(), bytes_max)
                .expect("groups write snapshots");
            assert_eq!(restored.restore(&state), Ok(records));

            place = next;
            if place.is_none() {
                break;
            }
        }

        assert!(
            groups.same_state(&restored),
            "a snapshot loses nothing, in parts of {bytes_max} bytes"
        );

        self.groups = groups;
        let mut outputs = Vec::new();
        self.groups
            .history_changed(self.now, &self.history, &mut outputs);
        if let Some(topics) = self.topics.clone() {
            let all = topics.into_iter().map(|(name, topic)| (name, Some(topic)));
            self.groups
                .topics_changed(self.now, all.collect(), &mut outputs);
        }

        self.groups.lead(self.now, Term(1), &mut outputs);
        self.perform(outputs);
    }

    /// Returns the last record of each key, in log order.
    fn compacted(&self) -> Vec<&GroupRecord> {
        let mut keys = BTreeSet::new();
        let mut kept: Vec<_> = self
            .log
            .iter()
            .rev()
            .filter(|record| keys.insert(record.encode(&|_| None).0))
            .collect();
        kept.reverse();
        kept
    }

    fn set_clock(&mut self, monotonic: Monotonic) {
        let passed = monotonic.since(self.now.monotonic);
        self.now.monotonic = monotonic;
        self.now.wall.0 += i64::try_from(passed.as_millis()).expect("a while");
    }

    pub fn perform(&mut self, outputs: Vec<GroupOutput>) {
        self.take_outputs(outputs);
        if self.refuses && !self.uncommitted.is_empty() {
            self.refuse();
        }
        if self.commits {
            self.commit_all();
        }
    }

    fn take_outputs(&mut self, outputs: Vec<GroupOutput>) {
        for output in outputs {
            match output {
                GroupOutput::Call(..) | GroupOutput::Notice(_) | GroupOutput::Anomaly(_) => {
                    panic!("groups neither call nor log")
                }
                GroupOutput::RespondIfLeader { .. } => {
                    panic!("groups confirm their leader before a read")
                }
                GroupOutput::Respond { request, answer } => {
                    let earlier = self.answers.insert(request, answer);
                    assert!(earlier.is_none(), "{request:?} was answered twice");
                    self.unanswered -= 1;
                }
                GroupOutput::Append { records } => {
                    assert!(!records.is_empty(), "an empty append");
                    self.batches.push_back((records.len(), false));
                    self.uncommitted.extend(records);
                }
            }
        }
    }
}

/// Returns the Kafka error code, or 0 on success.
pub fn code(answer: &Answer) -> i16 {
    answer.as_ref().err().map_or(0, |error| error.code())
}

pub fn joined(answer: Option<Answer>) -> Joined {
    match answer {
        Some(Ok(GroupResponse::Joined(joined))) => joined,
        other => panic!("not joined: {other:?}"),
    }
}

pub fn synced(answer: Option<Answer>) -> Synced {
    match answer {
        Some(Ok(GroupResponse::Synced(synced))) => synced,
        other => panic!("not synced: {other:?}"),
    }
}

pub const G: &str = "group";

/// Encodes a classic consumer's subscription as Kafka's clients do.
pub fn subscription(topics: &[&str]) -> Vec<u8> {
    let mut bytes = vec![0, 0];
    bytes.extend(i32::try_from(topics.len()).expect("few").to_be_bytes());
    for topic in topics {
        bytes.extend(i16::try_from(topic.len()).expect("short").to_be_bytes());
        bytes.extend(topic.as_bytes());
    }
    bytes
}

pub fn protocol(name: &str, topics: &[&str]) -> GroupProtocol {
    GroupProtocol {
        name: name.into(),
        metadata: subscription(topics),
    }
}

pub fn join(member_id: &str) -> JoinGroup {
    JoinGroup {
        group: G.into(),
        member_id: member_id.into(),
        instance_id: None,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![protocol("range", &["t"])],
        member_id_rule: MemberIdRule::Required,
        can_skip_assignment: true,
        fresh_id: 7,
    }
}

pub fn sync(member_id: &str, generation: i32, assignments: &[(&str, &str)]) -> SyncGroup {
    let assignments = assignments
        .iter()
        .map(|(id, part)| ((*id).into(), part.as_bytes().to_vec()))
        .collect();

    SyncGroup {
        group: G.into(),
        member_id: member_id.into(),
        instance_id: None,
        generation,
        protocol_type: None,
        protocol: None,
        assignments,
    }
}

pub fn heartbeat(member_id: &str, generation: i32) -> GroupRequest {
    GroupRequest::Heartbeat(Heartbeat {
        group: G.into(),
        member_id: member_id.into(),
        instance_id: None,
        generation,
    })
}

pub fn leave(member_id: &str) -> GroupRequest {
    let members = vec![LeavingMember {
        member_id: member_id.into(),
        instance_id: None,
    }];
    GroupRequest::Leave(LeaveGroup {
        group: G.into(),
        members,
    })
}

pub fn at(topic: &str, partition: i32) -> TopicPartition {
    TopicPartition {
        topic: topic.into(),
        partition,
    }
}

pub fn commit(member_id: &str, generation: i32, partition: i32, offset: i64) -> OffsetCommit {
    let offset = CommitOffset {
        topic_partition: at("t", partition),
        offset,
        leader_epoch: 3,
        metadata: "note".into(),
    };

    OffsetCommit {
        group: G.into(),
        member_id: member_id.into(),
        instance_id: None,
        generation,
        retention_ms: None,
        offsets: vec![offset],
    }
}

pub fn fetch_all() -> GroupRequest {
    GroupRequest::OffsetFetch(OffsetFetch {
        group: G.into(),
        member_id: None,
        member_epoch: -1,
        partitions: None,
        require_stable: false,
    })
}

/// Fetches all offsets of the group, formatted as `topic-partition=offset`.
pub fn offsets(world: &mut World) -> Vec<String> {
    match world.call(fetch_all()) {
        Ok(GroupResponse::Offsets(offsets)) => offsets
            .iter()
            .map(|fetched| {
                let TopicPartition { topic, partition } = &fetched.topic_partition;
                format!("{topic}-{partition}={}", fetched.offset)
            })
            .collect(),
        other => panic!("not offsets: {other:?}"),
    }
}

impl World {
    /// Obtains a member id for a new dynamic member.
    pub fn id(&mut self) -> String {
        let fresh_id = u128::from(self.fresh());
        match self.call(GroupRequest::Join(JoinGroup {
            fresh_id,
            ..join("")
        })) {
            Err(raftline_coordinators::consumer_groups::types::GroupError::MemberIdRequired {
                member_id,
            }) => member_id,
            other => panic!("no id: {other:?}"),
        }
    }

    /// Creates a stable classic group. Returns the leader's id, the follower's id and the generation.
    pub fn pair(&mut self) -> (String, String, i32) {
        let first = self.id();
        let request = self.ask(GroupRequest::Join(join(&first)));
        assert_eq!(joined(self.take(request)).leader, first);

        let second = self.id();
        let request_second = self.ask(GroupRequest::Join(join(&second)));
        let request_first = self.ask(GroupRequest::Join(join(&first)));
        let generation = joined(self.take(request_first)).generation;
        assert_eq!(joined(self.take(request_second)).generation, generation);

        let waiting = self.ask(GroupRequest::Sync(sync(&second, generation, &[])));
        let parts = [(first.as_str(), "one"), (second.as_str(), "two")];
        let leading = self.ask(GroupRequest::Sync(sync(&first, generation, &parts)));
        assert_eq!(synced(self.take(leading)).assignment, b"one");
        assert_eq!(synced(self.take(waiting)).assignment, b"two");

        (first, second, generation)
    }
}
