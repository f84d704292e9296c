use super::*;
use alloc::vec;
use core::time::Duration;
use raftline_proto::ids::GroupId;

const PEER: NodeId = NodeId(2);

/// The empty list of stuck shards.
const NONE: [u32; 0] = [];

const IDLE: ShardVitals = ShardVitals {
    turns: 0,
    turn: None,
    sync: None,
    has_work: false,
};

const WELL: Vitals<'_> = Vitals {
    shards: &[IDLE, IDLE],
    synced: None,
    probe: None,
    full: false,
    metadata_closed: false,
    recorded: 0,
};

fn at(ms: u64) -> Monotonic {
    Monotonic::ZERO + Duration::from_millis(ms)
}

fn now(ms: u64) -> Now {
    Now {
        monotonic: at(ms),
        wall: Timestamp(i64::try_from(ms).unwrap()),
    }
}

fn sign(stuck: &[u32]) -> HeartbeatPayload {
    let condition = Condition {
        shards: 4,
        stuck: stuck.to_vec(),
        ..Condition::default()
    };
    HeartbeatPayload {
        condition,
        ..HeartbeatPayload::default()
    }
}

struct Tested {
    heartbeat: HeartbeatMonitor,
    beats: Vec<HeartbeatAction>,
}

impl Tested {
    fn new() -> Self {
        let heartbeat =
            HeartbeatMonitor::new(NodeId(1), 2, Timings::default(), [NodeId(1), PEER], now(0));
        Self {
            heartbeat,
            beats: Vec::new(),
        }
    }

    /// Takes the reported liveness changes of the peer, omitting health updates.
    fn told(&mut self) -> Vec<LivenessChange> {
        let told = |beat| match beat {
            HeartbeatAction::Notify {
                change: LivenessChange::Condition(_),
                ..
            } => None,
            HeartbeatAction::Notify { peer, change } => {
                assert_eq!(peer, PEER);
                Some(change)
            }
            HeartbeatAction::Send { .. } | HeartbeatAction::RoundTrip { .. } => None,
        };

        core::mem::take(&mut self.beats)
            .into_iter()
            .filter_map(told)
            .collect()
    }

    fn alive(&mut self, boot: u64, ms: u64) -> Vec<LivenessChange> {
        self.heartbeat
            .heard(PEER, BootId(boot), sign(&[]), now(ms), &mut self.beats);
        self.told()
    }

    fn connected(&mut self, ms: u64) -> Vec<LivenessChange> {
        self.heartbeat.connected(PEER, at(ms), &mut self.beats);
        self.told()
    }

    fn tick(&mut self, ms: u64) -> Vec<LivenessChange> {
        self.heartbeat.tick(now(ms), WELL, &mut self.beats);
        self.told()
    }

    /// Ticks at every deadline up to `ms`.
    fn ticks_until(&mut self, ms: u64) -> Vec<LivenessChange> {
        let mut told = Vec::new();
        while self.heartbeat.deadline() <= at(ms) {
            told.extend(self.tick(self.heartbeat.deadline().0 / 1000));
        }
        told
    }
}

#[test]
fn a_silent_peer_goes_down_and_a_heartbeat_brings_it_up() {
    let mut tested = Tested::new();
    assert_eq!(tested.alive(1, 0), [LivenessChange::Up]);
    assert_eq!(tested.ticks_until(499), []);
    assert_eq!(tested.alive(1, 500), []);
    assert_eq!(tested.ticks_until(1499), []);
    assert_eq!(tested.ticks_until(1500), [LivenessChange::Down]);
    assert_eq!(tested.ticks_until(1600), []);
    assert_eq!(tested.alive(1, 1700), [LivenessChange::Up]);
}

#[test]
fn a_peer_restart_or_reconnect_reports_a_reset() {
    let mut tested = Tested::new();
    assert_eq!(tested.connected(0), [LivenessChange::Up]);
    assert_eq!(tested.alive(1, 1), []);
    assert_eq!(tested.alive(2, 2), [LivenessChange::Reset]);
    assert_eq!(tested.connected(3), [LivenessChange::Reset]);
}

#[test]
fn a_broken_connection_has_a_grace_period_but_a_refused_one_does_not() {
    let mut tested = Tested::new();
    tested.connected(0);
    tested.tick(0);
    tested.heartbeat.disconnected(PEER, at(10));
    assert_eq!(tested.heartbeat.deadline(), at(100));
    assert_eq!(tested.alive(1, 50), [], "heard within the grace period");
    assert_eq!(tested.tick(100), []);

    tested.heartbeat.disconnected(PEER, at(110));
    assert_eq!(tested.ticks_until(309), []);
    assert_eq!(tested.ticks_until(310), [LivenessChange::Down]);

    tested.connected(320);
    tested.heartbeat.refused(PEER, &mut tested.beats);
    assert_eq!(tested.told(), [LivenessChange::Down]);

    tested.heartbeat.refused(PEER, &mut tested.beats);
    assert_eq!(tested.told(), []);
}

/// A virtual machine can be paused, and its clock changed, while the broker is starting.
#[test]
fn a_clock_that_jumps_before_the_first_heartbeat_is_distrusted() {
    let mut tested = Tested::new();
    assert_eq!(tested.heartbeat.clock_doubt(), None);

    let ahead = 8 * 24 * 3_600_000;
    let jumped = Now {
        wall: Timestamp(ahead + 1000),
        ..now(1000)
    };
    tested.heartbeat.tick(jumped, WELL, &mut tested.beats);
    assert_eq!(
        tested.heartbeat.clock_doubt(),
        Some(ClockDoubt { ahead: Some(ahead) })
    );
}

#[test]
fn unknown_peers_are_ignored() {
    let mut tested = Tested::new();
    tested
        .heartbeat
        .heard(NodeId(9), BootId(1), sign(&[]), now(0), &mut tested.beats);
    tested
        .heartbeat
        .connected(NodeId(9), at(0), &mut tested.beats);
    assert_eq!(tested.beats, []);
    tested.heartbeat.add_peers([NodeId(9), NodeId(1)]);
    assert_eq!(
        tested.heartbeat.peers.len(),
        2,
        "the local node is not a peer"
    );
}

#[test]
fn a_local_pause_does_not_count_toward_a_peers_timeout() {
    let mut tested = Tested::new();
    tested.alive(1, 0);
    tested.ticks_until(400);

    // The process is stopped for a minute.
    assert_eq!(tested.tick(60_000), []);
    assert_eq!(
        tested.ticks_until(60_499),
        [],
        "it was silent for 0.5 s before"
    );
    assert_eq!(tested.ticks_until(60_500), [LivenessChange::Down]);
}

#[test]
fn a_shard_whose_turn_hangs_is_reported_as_stuck() {
    let mut tested = Tested::new();
    let mut said = |ms, turns: &[Option<Monotonic>]| {
        let shards: Vec<_> = turns
            .iter()
            .map(|turn| ShardVitals {
                turn: *turn,
                ..IDLE
            })
            .collect();
        let vitals = Vitals {
            shards: &shards,
            full: true,
            metadata_closed: true,
            ..WELL
        };

        tested.heartbeat.tick(now(ms), vitals, &mut tested.beats);
        let last = tested.beats.pop();
        let own = core::mem::take(&mut tested.beats).pop();
        let Some(HeartbeatAction::Send {
            to: PEER,
            sign: HeartbeatPayload { condition, .. },
        }) = last
        else {
            panic!("{last:?}")
        };

        assert_eq!((condition.shards, condition.full), (2, true));
        if let Some(own) = own {
            let change = LivenessChange::Condition(condition.clone());
            assert_eq!(
                own,
                HeartbeatAction::Notify {
                    peer: NodeId(1),
                    change
                },
                "the local shards are notified"
            );
        }

        condition.stuck
    };

    for ms in (0..2000).step_by(100) {
        assert_eq!(said(ms, &[Some(at(ms)), Some(at(0))]), NONE);
    }
    assert_eq!(said(2000, &[Some(at(1950)), Some(at(0))]), [1]);
    assert_eq!(said(2100, &[None, None]), NONE);

    // The process is paused for a minute during a turn, which does not count as a hang.
    assert_eq!(said(62_100, &[Some(at(2050)), None]), NONE);

    for ms in (62_200..64_100).step_by(100) {
        assert_eq!(said(ms, &[Some(at(2050)), None]), NONE);
    }

    assert_eq!(
        said(64_100, &[Some(at(2050)), None]),
        [0],
        "the turn has now hung"
    );
}

/// Returns the shards that are reported as stuck after ten seconds of ticks with these vitals.
fn stuck_after(vitals: impl Fn(u64) -> ([ShardVitals; 2], Option<u64>, Option<u64>)) -> Vec<u32> {
    let mut tested = Tested::new();
    for ms in (0..10_000).step_by(100) {
        let (shards, synced, probe) = vitals(ms);
        let synced = synced.map(at);
        let probe = probe.map(at);
        tested.heartbeat.tick(
            now(ms),
            Vitals {
                shards: &shards,
                synced,
                probe,
                ..WELL
            },
            &mut tested.beats,
        );
    }

    tested.heartbeat.condition.stuck.clone()
}

#[test]
fn a_shard_that_has_work_but_starts_no_turn_is_stuck() {
    let has_work = ShardVitals {
        has_work: true,
        ..IDLE
    };
    assert_eq!(stuck_after(|_| ([IDLE, has_work], None, None)), [1]);
    assert_eq!(
        stuck_after(|ms| (
            [
                IDLE,
                ShardVitals {
                    turns: ms / 1500,
                    ..has_work
                }
            ],
            None,
            None
        )),
        NONE
    );
    assert_eq!(
        stuck_after(|ms| (
            [ShardVitals {
                has_work: ms % 1000 > 0,
                ..IDLE
            }; 2],
            None,
            None
        )),
        NONE
    );
}

/// A disk that completes no fsync blocks all shards, including those with no pending write.
#[test]
fn a_hung_disk_makes_all_shards_stuck() {
    let syncing = ShardVitals {
        sync: Some(at(3000)),
        ..IDLE
    };
    assert_eq!(stuck_after(|_| ([syncing, IDLE], None, None)), [0, 1]);
    assert_eq!(
        stuck_after(|_| ([IDLE, IDLE], Some(2900), Some(3000))),
        [0, 1],
        "only the probe is pending"
    );
    assert_eq!(
        stuck_after(|ms| ([syncing, IDLE], Some(ms), None)),
        [0],
        "other fsyncs complete"
    );
    assert_eq!(
        stuck_after(|_| ([syncing, IDLE], Some(5000), None)),
        [0, 1],
        "no fsync has completed since"
    );

    let short = |ms| {
        (
            [
                ShardVitals {
                    sync: Some(at(ms / 1500 * 1500)),
                    ..IDLE
                },
                IDLE,
            ],
            None,
            None,
        )
    };

    assert_eq!(stuck_after(short), NONE, "slow, but making progress");
}

/// A peer that no longer receives this broker's heartbeats will follow another leader, even though this broker still
/// receives the peer's heartbeats.
#[test]
fn a_peer_that_does_not_hear_this_node_is_down() {
    let deaf = |deaf| HeartbeatPayload { deaf, ..sign(&[]) };
    let mut tested = Tested::new();
    assert_eq!(tested.alive(1, 0), [LivenessChange::Up]);

    tested
        .heartbeat
        .heard(PEER, BootId(1), deaf(true), now(10), &mut tested.beats);
    assert_eq!(tested.told(), [LivenessChange::Down]);

    tested
        .heartbeat
        .heard(PEER, BootId(2), deaf(true), now(20), &mut tested.beats);
    assert_eq!(tested.told(), []);

    tested
        .heartbeat
        .heard(PEER, BootId(2), deaf(false), now(30), &mut tested.beats);
    assert_eq!(tested.told(), [LivenessChange::Up]);
}

#[test]
fn an_unheard_peer_is_notified_only_after_a_full_timeout() {
    let mut tested = Tested::new();
    let mut is_told = |ms| {
        tested.heartbeat.tick(now(ms), WELL, &mut tested.beats);
        let said = tested.beats.drain(..).find_map(|beat| match beat {
            HeartbeatAction::Send { sign, .. } => Some(sign.deaf),
            HeartbeatAction::Notify { .. } | HeartbeatAction::RoundTrip { .. } => None,
        });
        said.expect("a heartbeat is sent")
    };

    for ms in (0..1000).step_by(100) {
        assert!(!is_told(ms), "the peer may still be starting, at {ms}");
    }
    assert!(is_told(1000));

    tested.alive(1, 1050);
    let mut is_told = |ms| {
        tested.heartbeat.tick(now(ms), WELL, &mut tested.beats);
        tested
            .beats
            .drain(..)
            .any(|beat| matches!(beat, HeartbeatAction::Send { sign, .. } if sign.deaf))
    };

    for ms in (1100..2050).step_by(100) {
        assert!(!is_told(ms), "at {ms}");
    }
    assert!(is_told(2100));
}

#[test]
fn health_is_reported_on_change_and_before_the_peer_is_up() {
    let mut tested = Tested::new();
    tested
        .heartbeat
        .heard(PEER, BootId(1), sign(&[3]), now(0), &mut tested.beats);

    let stuck = LivenessChange::Condition(sign(&[3]).condition);
    let told = vec![
        HeartbeatAction::Notify {
            peer: PEER,
            change: stuck,
        },
        HeartbeatAction::Notify {
            peer: PEER,
            change: LivenessChange::Up,
        },
    ];
    assert_eq!(core::mem::take(&mut tested.beats), told);

    tested
        .heartbeat
        .heard(PEER, BootId(1), sign(&[3]), now(1), &mut tested.beats);
    assert_eq!(tested.beats, []);

    tested
        .heartbeat
        .heard(PEER, BootId(1), sign(&[]), now(2), &mut tested.beats);
    assert_eq!(tested.beats.len(), 1);
}

#[test]
fn the_round_trip_time_excludes_the_time_that_the_peer_held_the_echo() {
    let mut tested = Tested::new();
    let ms = Duration::from_millis;
    let comes = |tested: &mut Tested, sent, echo, at_ms| {
        let sign = HeartbeatPayload {
            sent: at(sent),
            echo,
            ..sign(&[])
        };
        tested
            .heartbeat
            .heard(PEER, BootId(1), sign, now(at_ms), &mut tested.beats);

        let took = tested.beats.drain(..).filter_map(|beat| match beat {
            HeartbeatAction::RoundTrip { took, .. } => Some(took),
            HeartbeatAction::Send { .. } | HeartbeatAction::Notify { .. } => None,
        });
        took.collect::<Vec<_>>()
    };

    let goes = |tested: &mut Tested, at_ms| {
        tested.heartbeat.tick(now(at_ms), WELL, &mut tested.beats);
        let signs = tested.beats.drain(..).filter_map(|beat| match beat {
            HeartbeatAction::Send { sign, .. } => Some((sign.sent, sign.echo)),
            HeartbeatAction::Notify { .. } | HeartbeatAction::RoundTrip { .. } => None,
        });
        signs.collect::<Vec<_>>()
    };
    assert_eq!(goes(&mut tested, 100), [(at(100), None)]);
    assert_eq!(
        comes(
            &mut tested,
            7000,
            Some(Echo {
                sent: at(100),
                held: ms(40)
            }),
            143
        ),
        [ms(3)]
    );
    assert_eq!(
        goes(&mut tested, 200),
        [(
            at(200),
            Some(Echo {
                sent: at(7000),
                held: ms(57)
            })
        )]
    );
    assert_eq!(
        goes(&mut tested, 300),
        [(at(300), None)],
        "the echo is sent only once"
    );

    let from_before = Some(Echo {
        sent: at(9000),
        held: ms(1),
    });
    assert_eq!(
        comes(&mut tested, 7100, from_before, 310),
        [],
        "the echo belongs to an earlier process"
    );
}

#[test]
fn a_group_is_stuck_with_its_shard() {
    let condition = sign(&[1, 3]).condition;
    let stuck: Vec<u64> = (0..8)
        .filter(|group| condition.is_stuck(GroupId(*group)))
        .collect();
    assert_eq!(stuck, [1, 3, 5, 7]);
    assert!(
        !Condition::default().is_stuck(GroupId(1)),
        "nothing was reported yet"
    );
}

#[test]
fn a_disk_becomes_slow_after_seconds_of_overdue_fsyncs_and_recovers_as_slowly() {
    let mut tested = Tested::new();
    let is_slow = |ms: &u64| {
        // Each fsync takes a second, for twenty seconds.
        let shards = [
            ShardVitals {
                sync: (*ms < 20_000).then(|| at(ms / 1000 * 1000)),
                ..IDLE
            },
            IDLE,
        ];

        tested.heartbeat.tick(
            now(*ms),
            Vitals {
                shards: &shards,
                ..WELL
            },
            &mut tested.beats,
        );

        tested.heartbeat.condition.slow
    };
    let slow: Vec<u64> = (0..30_000).step_by(100).filter(is_slow).collect();

    assert!(
        slow.iter().copied().eq((6_200..24_900).step_by(100)),
        "{slow:?}"
    );
}

#[test]
fn a_stop_is_announced_at_once() {
    let Tested {
        mut heartbeat,
        mut beats,
    } = Tested::new();
    heartbeat.tick(now(0), WELL, &mut beats);
    assert!(heartbeat.condition().is_healthy());
    heartbeat.announce_stop(at(1));
    heartbeat.tick(now(1), WELL, &mut beats);
    assert!(!heartbeat.condition().is_healthy());
}
