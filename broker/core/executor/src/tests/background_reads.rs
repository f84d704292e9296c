//! Tests of replication reads and offset searches on reader threads.

use super::*;
use raftline_raft::types::{Replicated, Role};

const LAST: u64 = 100;

fn filled() -> Machine {
    let mut machine = Machine::new();
    machine.open(GROUP);

    // The largest timestamp of a batch equals its number of records.
    machine.append(
        1,
        &(0..60)
            .map(|nth| 20 + nth + nth * 7 % 30)
            .collect::<Vec<_>>(),
    );
    machine.append(2, &(0..40).map(|nth| 90 - nth).collect::<Vec<_>>());
    machine.turn();
    machine.world.reads_elsewhere = true;
    machine
}

/// Requests each entry separately, and returns how many were sent at once.
fn order_all(machine: &mut Machine) -> usize {
    let order = |index| world::replicate_effect((Index(index), Index(index + 1)), 1, Term(2));
    machine.effects.extend((1..=LAST).map(order));
    let answers = machine.turn().len();
    assert_eq!(std::mem::take(&mut machine.world.sent).len(), answers);
    answers
}

/// Returns a simulated broker that is waiting for reads from disk, and the number of those reads. They wait because the
/// simulated disk treats some ranges as uncached.
fn behind() -> (Machine, usize) {
    let mut machine = filled();
    machine.finish_sync();
    order_all(&mut machine);
    let waiting = machine.executor.waiting();
    assert!(waiting > limits::BACKGROUND_READS_MAX, "{waiting}");
    (machine, waiting)
}

fn finish_reads(machine: &mut Machine) -> Vec<Event<Payload>> {
    let mut answers = Vec::new();
    while let Some(job) = machine.world.reads.pop() {
        assert!(machine.world.reads.len() < limits::BACKGROUND_READS_MAX);
        machine
            .executor
            .read_done(job.run(), &mut machine.world, &mut answers);
    }
    answers
}

#[test]
fn recent_entries_are_sent_in_the_same_turn() {
    assert_eq!(order_all(&mut filled()) as u64, LAST);
}

#[test]
fn uncached_entries_are_sent_after_a_background_read() {
    let (mut machine, waiting) = behind();
    let answers = finish_reads(&mut machine);
    assert_eq!(
        (
            answers.len(),
            machine.world.sent.len(),
            machine.executor.waiting()
        ),
        (waiting, waiting, 0)
    );

    for (answer, sent) in answers.iter().zip(&machine.world.sent) {
        let Event::Replicated {
            replicated:
                Replicated {
                    from,
                    up_to,
                    outcome,
                    ..
                },
            ..
        } = *answer
        else {
            panic!("{answer:?}")
        };

        let PeerBody::Raft { entries, .. } = &sent.body else {
            panic!("{sent:?}")
        };

        assert_eq!((up_to, outcome), (from.next(), ReplicateOutcome::Sent));
        assert_eq!(
            *entries,
            machine
                .executor
                .log(GROUP)
                .unwrap()
                .read_entries(from, up_to, 1)
                .unwrap()
                .parts
        );
    }
}

#[test]
fn pending_reads_send_nothing_after_leadership_ends() {
    let (mut machine, waiting) = behind();
    let deposed = Effect::LeaderChanged {
        group: GROUP,
        term: Term(3),
        leader: Some(PEER),
        role: Role::Follower,
    };

    machine.effects.extend([
        deposed,
        Effect::Truncate {
            group: GROUP,
            from: Index(1),
        },
    ]);
    machine.append_from(1, Offset(0), 3, &[1; 100]);
    assert_eq!(machine.turn().len(), waiting, "each order is answered");
    assert!(finish_reads(&mut machine).is_empty());
    assert!(machine.world.sent.is_empty());
}

#[test]
fn corrupt_uncached_entries_close_the_replica() {
    let (mut machine, _) = behind();
    let file = Path::new("/data/groups/7")
        .join(&machine.disk.list(Path::new("/data/groups/7")).unwrap()[0]);
    machine.disk.damage(&file, 64, &vec![1; 400_000]).unwrap();
    finish_reads(&mut machine);
    assert_eq!(
        (&machine.world.failed[..], machine.executor.waiting()),
        (&[GROUP][..], 0)
    );
}

#[test]
fn background_searches_match_direct_searches() {
    let mut machine = filled();
    let end = machine.next.1.0;
    let times = (0..120)
        .step_by(7)
        .map(|time| FindBy::AtOrAfter(Timestamp(time)));

    for by in times
        .chain([FindBy::MaxTimestamp])
        .chain((0..3).map(|term| FindBy::EndOfTerm(Term(term))))
    {
        for (from, up_to) in [
            (0, end),
            (0, end / 3),
            (end / 4, end / 2),
            (end * 3 / 4, end),
        ] {
            let request = RequestId(1);
            let from = Offset(from);
            let up_to = Offset(up_to);
            machine.effects.push(Effect::FindOffset {
                request,
                group: GROUP,
                by,
                from,
                up_to,
            });

            machine.turn();
            assert!(machine.world.replies.is_empty());
            finish_reads(&mut machine);

            let search = OffsetSearch {
                request,
                by,
                from,
                up_to,
            };
            machine
                .executor
                .find_offset(GROUP, search, None, &mut machine.world, &mut Vec::new());

            let replies: Vec<_> = machine
                .world
                .replies
                .drain(..)
                .map(|reply| format!("{reply:?}"))
                .collect();
            assert_eq!(replies[0], replies[1], "{by:?} in {from}..{up_to}");
        }
    }
}
