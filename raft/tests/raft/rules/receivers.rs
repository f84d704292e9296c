//! Tests the state and the receiver rules for AppendEntries and RequestVote, numbered as in Figure 2 of the Raft paper.

use crate::rules::harness::{
    A, B, TestReplica, committed, config, entry, recovered, rejected, sent, vote_reply,
};
use crate::support::id;
use raftline_proto::ids::{EntryId, HardState, Index, Term};
use raftline_proto::time::Monotonic;
use raftline_raft::Raft;
use raftline_raft::config::PreVote;
use raftline_raft::limits::{SILENT_WAIT, TORN_WAIT};
use raftline_raft::types::{Alarm, AppendResult, Entry, Input, Message, Output, Recovered, Round};

// State

#[test]
fn state_term_and_vote_start_from_zero_and_are_persistent() {
    let tested = TestReplica::fresh();
    assert_eq!(tested.raft.hard_state(), HardState::default());

    let restarted = TestReplica::new(config(3), recovered(4, Some(B), &[id(1, 1)]));
    assert_eq!(
        restarted.raft.hard_state(),
        HardState {
            term: Term(4),
            voted_for: Some(B),
            ..HardState::default()
        }
    );
}

#[test]
fn state_commit_index_starts_from_zero_or_the_hint() {
    assert_eq!(TestReplica::fresh().raft.commit(), Index(0));
    let hint = |hint| {
        let recovered = Recovered {
            commit_hint: Index(hint),
            ..recovered(1, None, &[id(1, 1), id(1, 2)])
        };
        TestReplica::new(config(3), recovered).raft.commit()
    };
    assert_eq!(hint(1), Index(1));

    // A leader may have committed and recorded entries that it had not fsynced itself.
    assert_eq!(hint(9), Index(2));
}

#[test]
fn state_adopts_a_higher_term_found_in_the_log() {
    let recovered = recovered(1, Some(A), &[id(1, 1), id(3, 2)]);
    let mut raft = Raft::new(config(3), recovered, Monotonic::ZERO);
    let hard_state = HardState {
        term: Term(3),
        voted_for: None,
        ..HardState::default()
    };
    assert_eq!(raft.hard_state(), hard_state);

    // The first step saves the adopted term.
    let mut outputs = Vec::new();
    raft.step(Monotonic::ZERO, Input::Tick, &mut outputs);
    assert_eq!(outputs, [Output::SaveHardState(hard_state)]);
}

// AppendEntries, receiver implementation

#[test]
fn append_1_rejects_an_older_term() {
    let mut tested = TestReplica::new(config(3), recovered(3, None, &[id(1, 1)]));
    let outputs = tested.append(A, 2, id(1, 1), &[entry(2, 2)], 0);
    assert_eq!(sent(&outputs), [(A, rejected(3, 1, id(1, 1)))]);
    assert_eq!(tested.raft.last(), id(1, 1));
    assert_eq!(tested.raft.leader(), None);
}

#[test]
fn append_2_rejects_if_the_previous_entry_is_missing() {
    let mut tested = TestReplica::new(
        config(3),
        recovered(1, None, &[id(1, 1), id(1, 2), id(1, 3)]),
    );

    // Beyond the end.
    let outputs = tested.append(A, 2, id(1, 5), &[entry(2, 6)], 0);
    assert_eq!(sent(&outputs), [(A, rejected(2, 5, id(1, 3)))]);

    // The term differs, so no entry at or after index 3 can match.
    let outputs = tested.append(A, 2, id(2, 3), &[entry(2, 4)], 0);
    assert_eq!(sent(&outputs), [(A, rejected(2, 3, id(1, 2)))]);
    assert_eq!(tested.raft.last(), id(1, 3));
}

#[test]
fn append_2_hints_at_the_last_entry_that_may_match() {
    let ids = [
        id(1, 1),
        id(1, 2),
        id(2, 3),
        id(2, 4),
        id(2, 5),
        id(4, 6),
        id(4, 7),
    ];
    let mut tested = TestReplica::new(config(3), recovered(5, None, &ids));
    let mut refusal = |previous: EntryId| {
        let outputs = tested.append(A, 5, previous, &[], 0);
        sent(&outputs).pop().unwrap().1
    };

    assert_eq!(refusal(id(3, 7)), rejected(5, 7, id(2, 5)));
    assert_eq!(refusal(id(3, 9)), rejected(5, 9, id(2, 5)));
    assert_eq!(refusal(id(1, 5)), rejected(5, 5, id(1, 2)));
    assert_eq!(refusal(id(5, 7)), rejected(5, 7, id(4, 6)));
}

#[test]
fn append_3_truncates_from_the_first_conflict() {
    let ids = [id(1, 1), id(1, 2), id(2, 3), id(2, 4)];
    let mut tested = TestReplica::new(config(3), recovered(2, None, &ids));
    let outputs = tested.append(A, 3, id(1, 1), &[entry(1, 2), entry(3, 3)], 0);
    let truncate = outputs
        .iter()
        .position(|output| *output == Output::Truncate { from: Index(3) });
    let accept = outputs
        .iter()
        .position(|output| *output == Output::Accept { skip: 1 });
    assert!(truncate.unwrap() < accept.unwrap());
    assert_eq!(tested.raft.last(), id(3, 3));
    assert_eq!(tested.raft.durable(), Index(2));
}

#[test]
fn append_3_does_not_truncate_without_a_conflict() {
    let mut tested = TestReplica::new(
        config(3),
        recovered(1, None, &[id(1, 1), id(1, 2), id(1, 3)]),
    );

    // A late append carries fewer entries than the log holds.
    let outputs = tested.append(A, 1, id(1, 1), &[entry(1, 2)], 0);
    assert!(
        !outputs
            .iter()
            .any(|output| matches!(output, Output::Truncate { .. } | Output::Accept { .. }))
    );
    assert_eq!(tested.raft.last(), id(1, 3));

    // Entries that the append does not verify are not acknowledged.
    let result = AppendResult::Matched {
        durable: Index(2),
        received: Index(2),
        commit: Index(0),
        joining: false,
    };
    assert_eq!(
        sent(&outputs),
        [(
            A,
            Message::AppendReply {
                term: Term(1),
                result,
                round: Round(0)
            }
        )]
    );
}

#[test]
fn append_3_never_truncates_a_committed_entry() {
    let recovered = Recovered {
        commit_hint: Index(2),
        ..recovered(2, None, &[id(1, 1), id(2, 2)])
    };
    let mut tested = TestReplica::new(config(3), recovered);
    let alarm = Alarm::TruncateCommitted {
        from: Index(2),
        commit: Index(2),
    };
    assert!(
        tested
            .append(A, 3, id(1, 1), &[entry(3, 2)], 0)
            .contains(&Output::Alarm(alarm.clone()))
    );

    // No rejection is sent either, which would invite the leader to replace the entry.
    let outputs = tested.append(A, 3, id(3, 2), &[], 0);
    assert!(outputs.contains(&Output::Alarm(alarm)));
    assert_eq!(sent(&outputs), []);
    assert_eq!(tested.raft.last(), id(2, 2));
}

#[test]
fn append_4_accepts_new_entries_and_acknowledges_them_once_durable() {
    let mut tested = TestReplica::fresh();
    let outputs = tested.append(A, 1, EntryId::ZERO, &[entry(1, 1), entry(1, 2)], 0);
    assert!(outputs.contains(&Output::Accept { skip: 0 }));
    assert_eq!(sent(&outputs), []);

    tested.saved();

    // Only the first entry becomes durable.
    let outputs = tested.step(Input::LogDurable { last: id(1, 1) });
    let result = AppendResult::Matched {
        durable: Index(1),
        received: Index(2),
        commit: Index(0),
        joining: false,
    };
    assert_eq!(
        sent(&outputs),
        [(
            A,
            Message::AppendReply {
                term: Term(1),
                result,
                round: Round(0)
            }
        )]
    );
}

#[test]
fn append_4_acknowledges_nothing_before_the_term_is_durable() {
    let mut tested = TestReplica::fresh();
    tested.append(A, 1, EntryId::ZERO, &[entry(1, 1)], 0);
    assert_eq!(sent(&tested.synced()), []);

    let result = AppendResult::Matched {
        durable: Index(1),
        received: Index(1),
        commit: Index(0),
        joining: false,
    };
    assert_eq!(
        sent(&tested.saved()),
        [(
            A,
            Message::AppendReply {
                term: Term(1),
                result,
                round: Round(0)
            }
        )]
    );
}

#[test]
fn append_4_rejects_malformed_entries() {
    let mut tested = TestReplica::new(config(3), recovered(3, None, &[id(1, 1)]));
    let mut alarm = |entries: &[Entry], offending: EntryId| {
        let outputs = tested.append(A, 3, id(1, 1), entries, 0);
        assert!(outputs.contains(&Output::Alarm(Alarm::MalformedAppend {
            from: A,
            entry: offending
        })));
        assert_eq!(tested.raft.last(), id(1, 1));
    };
    alarm(&[entry(1, 3)], id(1, 3));
    alarm(&[entry(2, 2), entry(1, 3)], id(1, 3));
    alarm(&[entry(4, 2)], id(4, 2));
}

#[test]
fn append_5_caps_the_commit_index_at_the_verified_entries() {
    // Entry 3 is from an old leader. The new leader verifies only entry 2, and has committed a different entry 3.
    let mut tested = TestReplica::new(
        config(3),
        recovered(2, None, &[id(1, 1), id(1, 2), id(1, 3)]),
    );
    assert_eq!(
        committed(&tested.append(A, 2, id(1, 1), &[entry(1, 2)], 3)),
        Some(2)
    );
    assert_eq!(
        committed(&tested.append(A, 2, id(1, 2), &[entry(2, 3)], 3)),
        None
    );
    assert_eq!(committed(&tested.synced()), Some(3));
    assert_eq!(tested.raft.last(), id(2, 3));
}

#[test]
fn append_5_never_lowers_the_commit_index() {
    let mut tested = TestReplica::new(config(3), recovered(1, None, &[id(1, 1), id(1, 2)]));
    assert_eq!(committed(&tested.append(A, 1, id(1, 2), &[], 2)), Some(2));
    assert_eq!(committed(&tested.append(A, 1, id(1, 2), &[], 1)), None);
    assert_eq!(tested.raft.commit(), Index(2));
}

// RequestVote, receiver implementation

#[test]
fn vote_1_rejects_an_older_term() {
    let mut tested = TestReplica::new(config(3), recovered(3, None, &[]));
    assert_eq!(
        sent(&tested.vote(A, 2, id(2, 9))),
        [(A, vote_reply(3, false))]
    );
}

#[test]
fn vote_2_grants_once_the_vote_is_durable() {
    let mut tested = TestReplica::fresh();
    let outputs = tested.vote(A, 1, EntryId::ZERO);
    assert_eq!(sent(&outputs), []);

    let hard_state = HardState {
        term: Term(1),
        voted_for: Some(A),
        ..HardState::default()
    };
    assert!(outputs.contains(&Output::SaveHardState(hard_state)));

    // The term alone is not enough.
    let term_only = HardState {
        term: Term(1),
        voted_for: None,
        ..HardState::default()
    };
    assert_eq!(
        sent(&tested.step(Input::HardStateDurable {
            hard_state: term_only
        })),
        []
    );
    assert_eq!(sent(&tested.saved()), [(A, vote_reply(1, true))]);

    // The grant is sent only once.
    assert_eq!(sent(&tested.saved()), []);
}

#[test]
fn vote_2_grants_one_candidate_per_term() {
    let mut tested = TestReplica::fresh();
    tested.vote(A, 1, EntryId::ZERO);
    assert_eq!(
        sent(&tested.vote(B, 1, EntryId::ZERO)),
        [(B, vote_reply(1, false))]
    );

    tested.saved();
    assert_eq!(
        sent(&tested.vote(B, 1, EntryId::ZERO)),
        [(B, vote_reply(1, false))]
    );

    // The same candidate asks again, because the reply was lost.
    assert_eq!(
        sent(&tested.vote(A, 1, EntryId::ZERO)),
        [(A, vote_reply(1, true))]
    );

    // The next term allows a new vote.
    tested.vote(B, 2, EntryId::ZERO);
    assert_eq!(sent(&tested.saved()), [(B, vote_reply(2, true))]);
}

#[test]
fn vote_2_requires_a_log_at_least_as_up_to_date() {
    let grants = |last: EntryId| {
        let mut tested = TestReplica::new(config(3), recovered(3, None, &[id(1, 1), id(3, 2)]));
        tested.vote(A, 4, last);
        sent(&tested.saved()) == [(A, vote_reply(4, true))]
    };
    assert!(grants(id(3, 2)));
    assert!(grants(id(3, 3)));
    assert!(grants(id(4, 1)));
    assert!(!grants(id(3, 1)));

    // Longer, but its last term is older.
    assert!(!grants(id(2, 9)));
}

// Loss of acknowledged entries

#[test]
fn leader_sends_vouched_to_a_follower_that_rejects_an_acknowledged_entry() {
    let mut tested = TestReplica::fresh();
    tested.win();
    tested.synced();
    tested.matched(A, 1, 1);

    let expected = [(
        A,
        Message::Vouched {
            term: Term(1),
            entry: id(1, 1),
        },
    )];
    assert_eq!(
        sent(&tested.receive(A, rejected(1, 1, EntryId::ZERO))),
        expected
    );
    assert_eq!(
        sent(&tested.receive(B, rejected(1, 1, EntryId::ZERO))),
        [],
        "B acknowledged nothing"
    );
}

/// If one of three replicas is down and another restarts, the leader briefly loses its majority and is then re-elected.
#[test]
fn leader_remembers_acknowledgements_from_its_earlier_terms() {
    let mut tested = TestReplica::new(config(3), recovered(1, None, &[id(1, 1), id(1, 2)]));
    tested.win();
    tested.synced();
    tested.matched(A, 2, 3);
    assert_eq!(tested.raft.commit(), Index(3));

    tested.append(B, 3, id(2, 3), &[], 3);
    tested.saved();
    tested.step(Input::PeerDown { node: B });
    tested.win();
    tested.synced();

    let term = tested.raft.term().0;
    let last = tested.raft.last().index.0;
    let expected = [(
        A,
        Message::Vouched {
            term: Term(term),
            entry: id(2, 3),
        },
    )];
    assert_eq!(
        sent(&tested.receive(A, rejected(term, last - 1, id(1, 2)))),
        expected
    );
    assert_ne!(
        sent(&tested.receive(B, rejected(term, last - 1, id(1, 2)))),
        expected,
        "B acknowledged nothing"
    );
    assert_ne!(
        sent(&tested.receive(A, rejected(term, last - 1, id(2, 3)))),
        expected,
        "A holds all entries that it acknowledged"
    );
}

#[test]
fn follower_that_lost_an_acknowledged_entry_raises_an_alarm() {
    let mut tested = TestReplica::new(config(3), recovered(2, None, &[id(1, 1), id(1, 2)]));
    tested.append(A, 2, id(1, 2), &[], 0);
    let vouched = |entry| Message::Vouched {
        term: Term(2),
        entry,
    };

    let alarms = |outputs: &[Output]| {
        outputs
            .iter()
            .filter(|output| matches!(output, Output::Alarm(_)))
            .count()
    };
    assert_eq!(
        alarms(&tested.receive(A, vouched(id(1, 2)))),
        0,
        "the entry is present; the rejection was stale"
    );
    assert_eq!(
        alarms(&tested.receive(B, vouched(id(2, 3)))),
        0,
        "B is not the leader"
    );

    let earlier = Message::Vouched {
        term: Term(1),
        entry: id(1, 9),
    };
    assert_eq!(
        alarms(&tested.receive(A, earlier)),
        0,
        "of an earlier term: it may have been replaced since"
    );

    let lost = Alarm::Lost {
        leader: A,
        vouched: id(2, 3),
        last: id(1, 2),
    };
    assert!(
        tested
            .receive(A, vouched(id(2, 3)))
            .contains(&Output::Alarm(lost))
    );
}

/// An entry that was acknowledged just before a power cut and then corrupted looks like an incomplete write, so startup
/// truncates it.
#[test]
fn acknowledged_entries_lost_in_a_torn_tail_are_resent() {
    let found = Recovered {
        torn: true,
        ..recovered(2, None, &[id(1, 1), id(1, 2)])
    };
    let mut follower = TestReplica::new(config(3), found);
    follower.append(A, 2, id(1, 2), &[], 0);

    let outputs = follower.receive(
        A,
        Message::Vouched {
            term: Term(2),
            entry: id(2, 3),
        },
    );

    let alarm = Alarm::Torn {
        leader: A,
        vouched: id(2, 3),
        last: id(1, 2),
    };
    assert!(outputs.contains(&Output::Alarm(alarm)), "{outputs:?}");

    let torn = |last| {
        let result = AppendResult::Torn { last };
        Message::AppendReply {
            term: Term(2),
            result,
            round: Round(0),
        }
    };
    assert_eq!(sent(&outputs), [(A, torn(id(1, 2)))]);

    let mut leader = TestReplica::new(config(3), recovered(1, None, &[id(1, 1), id(1, 2)]));
    leader.win();
    leader.synced();
    leader.matched(A, 2, 3);
    assert_eq!(leader.raft.commit(), Index(3));

    let outputs = leader.receive(A, torn(id(1, 2)));
    let again = |output: &Output| matches!(output, Output::Replicate { to, from, .. } if *to == A && *from == Index(3));
    assert!(outputs.iter().any(again), "{outputs:?}");
    assert_eq!(
        leader.raft.commit(),
        Index(3),
        "the commit index does not decrease"
    );
}

/// This replica and B acknowledged (1, 3), which committed, and A has (1, 2). Then all lose power, and this replica's
/// copy of (1, 3) is corrupted.
#[test]
fn torn_replica_elects_no_leader_until_it_knows_all_log_ends() {
    let torn = || {
        let found = Recovered {
            torn: true,
            ..recovered(1, None, &[id(1, 1), id(1, 2)])
        };
        let mut config = config(3);
        config.pre_vote = PreVote::On;
        TestReplica::new(config, found)
    };

    let ask = |replica: &mut TestReplica, from, last| {
        let outputs = replica.receive(
            from,
            Message::PreVote {
                term: Term(2),
                last,
            },
        );
        let answers = sent(&outputs);
        let granted = |granted, term| Message::PreVoteReply {
            term: Term(term),
            granted,
            leader: None,
        };

        assert!(
            answers == [(from, granted(true, 2))] || answers == [(from, granted(false, 1))],
            "{answers:?}"
        );

        answers == [(from, granted(true, 2))]
    };

    let mut replica = torn();
    assert!(!ask(&mut replica, A, id(1, 2)), "B may have more");
    assert_eq!(replica.vote(A, 2, id(1, 2)), [], "A gets no vote either");

    // It does not campaign either, although A would vote for it.
    replica.now = replica.raft.deadline().expect("it waits for a leader");
    assert!(
        !sent(&replica.step(Input::Tick)).is_empty(),
        "the pre-vote reports its last entry"
    );

    replica.receive(
        A,
        Message::PreVoteReply {
            term: Term(2),
            granted: true,
            leader: None,
        },
    );
    assert_eq!(replica.raft.hard_state().term, Term(1));
    assert!(ask(&mut replica, B, id(1, 3)));
    assert!(!ask(&mut replica, A, id(1, 2)), "B has more");

    // B does not come back.
    let mut replica = torn();
    replica.step(Input::PeerDown { node: B });
    assert!(!ask(&mut replica, A, id(1, 2)), "B may still start");

    replica.now = replica.now + TORN_WAIT;
    assert!(ask(&mut replica, A, id(1, 2)));

    // B's node comes back late, and its replica is closed.
    let mut replica = torn();
    replica.step(Input::PeerDown { node: B });
    replica.now = replica.now + SILENT_WAIT;
    replica.step(Input::PeerUp { node: B });
    assert!(
        !ask(&mut replica, A, id(1, 2)),
        "B may still report its last entry"
    );

    replica.now = replica.now + SILENT_WAIT;
    assert!(ask(&mut replica, A, id(1, 2)));

    // B is up, but the first campaign is late, as on brokers that queue the elections of many groups.
    let mut replica = torn();
    replica.now = replica.now + TORN_WAIT;
    assert!(
        !ask(&mut replica, A, id(1, 2)),
        "B has had no reason to report"
    );
    assert!(ask(&mut replica, B, id(1, 3)));

    replica.now = replica.now + TORN_WAIT;
    assert!(!ask(&mut replica, A, id(1, 2)), "B may report again");

    // No other log is longer, so the torn tail lost no committed entry.
    let mut replica = torn();
    assert!(!ask(&mut replica, A, id(1, 2)));
    assert!(ask(&mut replica, B, id(1, 2)));

    replica.now = replica.raft.deadline().expect("it waits for a leader");
    replica.step(Input::Tick);
    replica.receive(
        A,
        Message::PreVoteReply {
            term: Term(2),
            granted: true,
            leader: None,
        },
    );
    assert_eq!(
        replica.raft.hard_state().term,
        Term(2),
        "the replica campaigns"
    );
}
