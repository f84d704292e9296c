//! A persistent state across restarts.

use super::*;
use crate::limits::{CHECKPOINT_BYTES, CHECKPOINT_DELAY};

fn persistent(file: &File) -> Replica {
    let text = Text {
        file: Some(Arc::clone(file)),
        ..Text::default()
    };

    Replica::new(Box::new(text), Arc::default())
}

/// Returns a follower that has applied the command `a` at offset 1, and has committed nothing.
fn changed(file: &File) -> Replica {
    let mut replica = persistent(file);
    assert_eq!(replica.resume(), None);

    load(
        &mut replica,
        0,
        &LogRecord::OpenSession { nonce: SESSION.0 },
    );
    load(&mut replica, 1, &logged(command(1, b"a")));
    tick(&mut replica, Duration::ZERO);

    replica
}

/// Returns the file of a follower that has committed the command `a`.
fn stored() -> File {
    let file = File::default();
    let mut replica = changed(&file);
    assert_eq!(persistent(&file).resume(), None);

    tick(&mut replica, CHECKPOINT_DELAY);
    assert_eq!(replica.next_deadline(), None);

    file
}

#[test]
fn a_resumed_replica_skips_the_retry_of_a_stored_command() {
    let mut replica = persistent(&stored());
    assert_eq!(replica.resume(), Some(Offset(1)));
    assert_eq!(read(&mut replica), Answer::Unavailable);

    load(&mut replica, 1, &logged(command(1, b"a")));
    load(&mut replica, 2, &logged(command(1, b"a")));
    load(&mut replica, 3, &logged(command(2, b"b")));

    assert_eq!(read(&mut replica), Answer::Reply("ab".into()));
    assert_eq!(replica.next, Offset(4));
}

#[test]
fn a_state_from_another_history_is_rebuilt() {
    let mut replica = persistent(&stored());
    replica.resume();

    load(&mut replica, 1, &logged(command(5, b"x")));
    assert_eq!(replica.take_rewind(), Some(Offset::ZERO));
    assert_eq!(replica.resume(), None);

    load(
        &mut replica,
        0,
        &LogRecord::OpenSession { nonce: SESSION.0 },
    );
    load(&mut replica, 1, &logged(command(5, b"x")));
    assert_eq!(read(&mut replica), Answer::Reply("x".into()));
}

#[test]
fn a_state_from_before_a_setback_or_of_another_topic_or_format_is_not_opened() {
    let mut replica = persistent(&stored());
    replica.origin.setback = 9;
    assert_eq!(replica.resume(), None);

    let mut replica = persistent(&stored());
    replica.origin.topic = 9;
    assert_eq!(replica.resume(), None);

    let file = stored();
    file.lock().unwrap().as_mut().unwrap().1[0] += 1;
    assert_eq!(persistent(&file).resume(), None);
}

#[test]
fn a_snapshot_and_large_commands_are_committed_at_once() {
    let large = logged(command(2, &vec![0; CHECKPOINT_BYTES]));

    for record in [part(2, 0, chunk("a")), part(2, 1, last_chunk("a")), large] {
        let file = File::default();
        let mut replica = changed(&file);
        load(&mut replica, 2, &record);
        tick(&mut replica, Duration::ZERO);

        let mut restarted = persistent(&file);
        assert_eq!(restarted.resume(), Some(Offset(2)));
        assert_eq!(restarted.schedule, replica.schedule);
    }
}

#[test]
fn a_replica_that_has_failed_commits_nothing() {
    let file = File::default();
    let mut replica = changed(&file);

    replica.failure = Some(LoadError::Inconsistent);
    tick(&mut replica, CHECKPOINT_DELAY);

    assert_eq!(persistent(&file).resume(), None);
}
