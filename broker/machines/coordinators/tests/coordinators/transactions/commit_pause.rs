//! Tests of the pause in which a backup takes its cut.

use super::*;
use TransactionRequest::{PauseCommits, ResumeCommits};
use raftline_coordinators::transactions::limits::COMMIT_PAUSE_MAX;

fn submit(world: &mut World, request: TransactionRequest) -> u64 {
    world.requests += 1;
    let number = world.requests;
    world.act(|machine, now, outputs| machine.handle(now, RequestId(number), request, outputs));
    number
}

fn confirms(world: &mut World, attempt: u64) -> bool {
    let request = submit(world, ResumeCommits(attempt));
    assert!(
        !world.answers[&request].1,
        "the answer needs a confirmed leader"
    );
    world.error(request).is_none()
}

/// Returns a coordinator that delays a commit for attempt 1, and that commit's request.
fn delaying() -> (World, u64) {
    let mut world = World::new();
    let producer = world.begin();
    submit(&mut world, PauseCommits(1));

    let commit = world.send(end_v2(producer, COMMIT));
    assert!(world.uncommitted.is_empty() && !world.answers.contains_key(&commit));
    (world, commit)
}

#[test]
fn a_pause_waits_for_the_markers_of_a_decided_commit() {
    let mut world = World::new();
    let producer = world.begin();
    world.send(end_v2(producer, COMMIT));

    let pause = submit(&mut world, PauseCommits(1));
    world.commit();
    assert!(!world.answers.contains_key(&pause));

    world.deliver();
    assert_eq!(world.error(pause), None);
}

#[test]
fn only_its_own_attempt_resumes_a_pause() {
    let (mut world, commit) = delaying();
    assert!(!confirms(&mut world, 2) && world.uncommitted.is_empty());
    assert!(confirms(&mut world, 1));

    world.settle();
    assert_eq!(world.error(commit), None);
}

#[test]
fn a_pause_ends_by_itself_and_a_commit_then_invalidates_it() {
    let (mut world, commit) = delaying();
    world.pass(COMMIT_PAUSE_MAX, Expiry::Allowed);
    world.settle();

    assert_eq!(world.error(commit), None);
    assert!(!confirms(&mut world, 1));
}

#[test]
fn a_pause_without_commits_stays_valid_and_delays_no_abort() {
    let mut world = World::new();
    let producer = world.begin();
    submit(&mut world, PauseCommits(1));
    assert!(world.ask(end_v2(producer, ABORT)).is_ok());

    world.pass(COMMIT_PAUSE_MAX, Expiry::Allowed);
    assert!(confirms(&mut world, 1));
}

#[test]
fn a_new_leader_does_not_confirm_a_pause() {
    let (mut world, commit) = delaying();
    world.fail_over();

    assert_eq!(world.error(commit), Some(NotCoordinator));
    assert!(!confirms(&mut world, 1));
}
