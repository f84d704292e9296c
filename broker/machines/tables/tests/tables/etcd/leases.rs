//! Leases across expiry, failovers and failed appends.

use super::*;

fn grant(id: i64, ttl: i64) -> Operation {
    Operation::Grant(LeaseGrantRequest { ttl, id })
}

fn put_leased(key: &str, lease: i64) -> Operation {
    Operation::Put(PutRequest {
        lease,
        ..put_request(key, "")
    })
}

fn renew(world: &mut World, id: i64) -> i64 {
    let Ok(Outcome::KeepAlive(renewed)) =
        world.ask(Operation::KeepAlive(LeaseKeepAliveRequest { id }))
    else {
        panic!("no renewal")
    };
    renewed.ttl
}

/// Advances the clock, commits, and returns the keys that are left.
fn after(world: &mut World, seconds: u64) -> String {
    world.pass(seconds);
    world.commit();
    world.contents()
}

#[test]
fn expiry_deletes_a_leases_keys_in_one_revision() {
    let mut world = World::new();
    world.run([
        grant(1, 10),
        put_leased("a", 1),
        put_leased("b", 1),
        put_leased("c", 1),
        put("c", "free"),
    ]);
    assert_eq!(after(&mut world, 9), "a= b= c=free");
    assert_eq!(renew(&mut world, 1), 10);
    assert_eq!(after(&mut world, 9), "a= b= c=free");
    assert_eq!(
        (after(&mut world, 1), world.revision()),
        ("c=free".to_owned(), 6)
    );
    assert_eq!(
        (renew(&mut world, 1), world.table.next_deadline()),
        (0, None)
    );
}

#[test]
fn a_holder_that_was_paused_past_its_lease_fails_its_fenced_write() {
    let mut world = World::new();
    world.run([grant(1, 5), put_leased("lock/1", 1)]);
    let token = world.revision();
    assert!(succeeded(&world.ask(put_if_created(
        "lock/1",
        token,
        put_request("data", "first")
    ))));

    after(&mut world, 5);
    world.run([grant(1, 5), put_leased("lock/1", 1)]);
    assert!(!succeeded(&world.ask(put_if_created(
        "lock/1",
        token,
        put_request("data", "late")
    ))));
    assert_eq!(world.contents(), "data=first lock/1=");
}

#[test]
fn a_stalled_leader_that_was_replaced_neither_revokes_nor_renews() {
    let mut world = World::new();
    world.run([grant(1, 5), put_leased("a", 1), grant(2, 500)]);
    world.pass(60);

    let renewal = world.send(Operation::KeepAlive(LeaseKeepAliveRequest { id: 2 }));
    assert_eq!(world.contents(), "a=", "the expiry is only planned");
    world.fail_over();
    assert_eq!(world.answers[&renewal], Err(TableError::Unavailable));
    assert_eq!(
        after(&mut world, 4),
        "a=",
        "the new leader grants the whole time again"
    );
    assert_eq!(after(&mut world, 1), "");
}

#[test]
fn an_expiry_that_could_not_be_appended_is_repeated() {
    let mut world = World::new();
    world.run([grant(1, 5), put_leased("a", 1)]);
    world.send(grant(2, 5));
    world.pass(5);
    world.abort(Abort::DiskFull);
    assert_eq!(after(&mut world, 1), "");

    after(&mut world, 1);
    assert_eq!(
        (world.table.usage().leases, world.table.next_deadline()),
        (0, None)
    );
}

#[test]
fn a_renewal_waits_while_an_expiry_may_still_commit() {
    let mut world = World::new();
    world.run([grant(1, 5), put_leased("a", 1)]);
    world.pass(5);
    world.abort(Abort::Unknown);

    let renewal = || Operation::KeepAlive(LeaseKeepAliveRequest { id: 1 });
    let first = world.send(renewal());
    assert!(
        !world.unconfirmed.contains_key(&first),
        "the lease may have ended"
    );

    world.commit();
    assert!(matches!(&world.answers[&first], Ok(Outcome::KeepAlive(renewed)) if renewed.ttl == 5));

    let second = world.send(renewal());
    assert!(
        world.unconfirmed.contains_key(&second),
        "later renewals write nothing"
    );
}

#[test]
fn frequent_elections_do_not_keep_a_long_lease_alive() {
    let mut world = World::new();
    world.run([grant(1, 1000), put_leased("a", 1)]);
    for _ in 0..3 {
        assert_eq!(after(&mut world, 300), "a=");
        world.compact_log();
        world.fail_over();
    }
    assert_eq!(after(&mut world, 105), "");
}

#[test]
fn a_renewal_cancels_the_checkpoint() {
    let mut world = World::new();
    world.run([grant(1, 400), put_leased("a", 1)]);
    after(&mut world, 300);
    assert_eq!(renew(&mut world, 1), 400);
    world.fail_over();
    assert_eq!(after(&mut world, 299), "a=");
}
