use super::*;
use raftline_proto::ids::{EntryId, Offset, TopicId};
use raftline_proto::metadata::PartitionRecord;
use raftline_raft::types::Role;
use std::future::Future;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

const GROUP: GroupId = GroupId(3);

fn leader(leader: Option<NodeId>) -> GroupLeader {
    GroupLeader {
        term: Term(1),
        leader,
        role: Role::Follower,
    }
}

/// Returns a view whose image has one topic with the single partition [`GROUP`].
fn with_topic() -> (NodeView, Arc<TopicImage>) {
    let partitions = vec![PartitionRecord {
        group: GROUP,
        replicas: vec![NodeId(1)],
        changes: None,
    }];
    let topic = TopicImage::new(TopicId(1), "t".into(), partitions, BTreeMap::new());
    let topic = Arc::new(topic);
    let view = NodeView::default();
    let mut image = MetadataImage::default();
    image.topics.insert(Arc::clone(&topic));
    view.set_image(Arc::new(image));
    (view, topic)
}

#[tokio::test]
async fn only_a_partitions_first_leader_is_awaited() {
    let (view, topic) = with_topic();
    let topics = [topic];
    let mut context = Context::from_waker(Waker::noop());
    let waits = |view: &NodeView, context: &mut Context<'_>| {
        let waiting = pin!(view.first_leaders(&topics));
        waiting.poll(context) == Poll::Pending
    };
    assert!(waits(&view, &mut context), "no leader is known");

    view.set_leader(GROUP, leader(None));
    assert!(waits(&view, &mut context), "the group is new");

    let (_, ()) = tokio::join!(view.first_leaders(&topics), async {
        view.set_leader(GROUP, leader(Some(NodeId(2))));
        view.changed()
    });
    assert!(!waits(&view, &mut context), "it has one");

    view.set_leader(GROUP, leader(None));
    assert!(!waits(&view, &mut context), "it had one");
    view.remove_group(GROUP);
    assert!(
        waits(&view, &mut context),
        "the group moved, and no leader is announced"
    );

    view.first_leaders(&topics).await;
    assert!(!waits(&view, &mut context), "it was waited for once");
    view.remove_group(GROUP);
    assert!(waits(&view, &mut context));

    let news = LeaderAnnouncement {
        term: Term(5),
        leader: Some(NodeId(2)),
        in_sync: Vec::new(),
    };
    view.record_announcement(GROUP, news, NodeId(2));
    assert!(!waits(&view, &mut context), "a peer leads it");

    view.remove_group(GROUP);
    assert!(!waits(&view, &mut context), "the peer still leads it");

    let (view, topic) = with_topic();
    let topics = [topic];
    let waits = |view: &NodeView, context: &mut Context<'_>| {
        let waiting = pin!(view.first_leaders(&topics));
        waiting.poll(context) == Poll::Pending
    };
    assert!(waits(&view, &mut context));

    view.set_image(Arc::new(MetadataImage::default()));
    assert!(!waits(&view, &mut context), "its topic is gone");
}

#[tokio::test]
async fn change_is_applied_everywhere_once_all_reachable_peers_report_it() {
    let view = NodeView::default();
    let known = async |index| {
        let long = Duration::from_secs(3600);
        let waiting = pin!(view.applied_everywhere(Index(index), long));
        waiting
            .poll(&mut Context::from_waker(Waker::noop()))
            .is_ready()
    };
    assert!(known(7).await, "there are no peers");

    for peer in [2, 3] {
        view.set_liveness(NodeId(peer), &LivenessChange::Up, Monotonic::ZERO);
    }
    view.set_peer_applied(NodeId(2), Index(7));
    assert!(!known(7).await, "node 3 has not reported");

    view.set_peer_applied(NodeId(3), Index(6));
    assert!(!known(7).await);
    view.set_peer_applied(NodeId(3), Index(8));
    assert!(known(7).await);

    view.set_peer_applied(NodeId(3), Index(5));
    assert!(!known(7).await, "it was restarted");
    view.set_liveness(NodeId(3), &LivenessChange::Down, Monotonic::ZERO);
    assert!(known(7).await, "it does not answer");

    view.set_liveness(NodeId(3), &LivenessChange::Up, Monotonic::ZERO);
    view.set_peer_closed(NodeId(3), vec![GroupId::METADATA]);
    assert!(
        !known(7).await,
        "its copy of the metadata is closed, and it hears of changes from others"
    );

    view.applied_everywhere(Index(7), Duration::ZERO).await;
}

#[tokio::test]
async fn broker_is_behind_when_a_peer_reports_a_higher_index() {
    let view = NodeView::default();
    let is_behind = async || {
        let waiting = pin!(view.until_behind(Duration::from_secs(3600)));
        waiting
            .poll(&mut Context::from_waker(Waker::noop()))
            .is_ready()
    };
    assert!(!is_behind().await);

    view.set_peer_applied(NodeId(2), Index(7));
    assert!(is_behind().await);
    view.set_image(Arc::new(MetadataImage {
        applied: Index(7),
        ..MetadataImage::default()
    }));
    assert!(!is_behind().await);

    view.until_behind(Duration::ZERO).await;
}

#[test]
fn peers_latest_list_of_closed_replicas_replaces_the_previous_one() {
    let view = NodeView::default();
    assert!(!view.is_closed_on(NodeId(2), GROUP));
    view.set_peer_closed(NodeId(2), vec![GROUP]);
    assert!(view.is_closed_on(NodeId(2), GROUP) && !view.is_closed_on(NodeId(3), GROUP));
    view.set_peer_closed(NodeId(2), Vec::new());
    assert!(!view.is_closed_on(NodeId(2), GROUP));
}

#[test]
fn conditions_alarms_and_slow_fsyncs_are_recorded() {
    let view = NodeView::default();
    assert_eq!(view.condition(NodeId(2)), Condition::default());

    let off = Condition {
        clock_off: true,
        stuck: vec![1],
        ..Condition::default()
    };
    view.set_liveness(
        NodeId(2),
        &LivenessChange::Condition(off.clone()),
        Monotonic::ZERO,
    );
    assert_eq!(view.condition(NodeId(2)), off);
    assert!(
        !view.is_alive(NodeId(2)),
        "liveness is separate from the condition"
    );

    let alarm = |number| ShardAlarm::OffsetGap {
        entry: EntryId::ZERO,
        expected: Offset::ZERO,
        found: Offset(number),
    };
    for number in 0..ALARMS_KEPT as u64 + 3 {
        view.note_alarm(GROUP, &alarm(number));
    }

    let alarms = view.alarms();
    assert_eq!((alarms.count, alarms.last.len()), (19, ALARMS_KEPT));
    assert_eq!(alarms.last.back(), Some(&(GROUP, alarm(18).to_string())));

    let at = |seconds| Monotonic::ZERO + Duration::from_secs(seconds);
    for (took, when) in [(3, 10), (2, 20)] {
        view.note_slow_sync(Duration::from_secs(took), at(when));
    }

    let within = |now| {
        view.slow_sync(at(now), Duration::from_secs(60))
            .map(|took| took.as_secs())
    };
    assert_eq!(
        (within(69), within(70)),
        (Some(3), None),
        "the longest, for a minute"
    );

    view.note_slow_sync(Duration::from_secs(2), at(75));
    assert_eq!(within(80), Some(2));
}

#[test]
fn a_group_has_the_name_of_its_partition() {
    let (view, _) = with_topic();
    assert_eq!(view.name_of(GROUP), "t/0");
    assert_eq!(view.name_of(GroupId::METADATA), "the metadata log");
    assert_eq!(view.name_of(GroupId(9)), "Raft group 9");
}

#[test]
fn silence_counts_from_the_later_of_peer_loss_and_startup() {
    let view = NodeView::default();
    let at = |seconds| Monotonic::ZERO + Duration::from_secs(seconds);
    let silence = |now| view.silence(NodeId(2), at(10), at(now)).as_secs();
    assert_eq!((silence(10), silence(13)), (0, 3), "never heard of");

    view.set_liveness(NodeId(2), &LivenessChange::Up, at(14));
    assert_eq!(silence(20), 0);
    view.set_liveness(NodeId(2), &LivenessChange::Down, at(20));
    assert_eq!((silence(20), silence(25)), (0, 5));
    assert_eq!(
        (
            view.is_alive(NodeId(2)),
            view.alive().len(),
            view.peer_epochs().len()
        ),
        (false, 0, 0)
    );

    view.set_liveness(NodeId(2), &LivenessChange::Reset, at(26));
    assert_eq!(
        (
            silence(40),
            view.is_alive(NodeId(2)),
            view.peer_epochs().len()
        ),
        (0, true, 1)
    );

    view.set_liveness(NodeId(3), &LivenessChange::Down, at(2));
    assert_eq!(
        view.silence(NodeId(3), at(10), at(13)).as_secs(),
        3,
        "the peer was lost before the start"
    );
}
