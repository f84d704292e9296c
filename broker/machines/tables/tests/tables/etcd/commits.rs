//! Tests that answers wait for a commit or a confirmed leader, and tests the limits on writes.

use super::*;

#[test]
fn a_planned_change_is_seen_by_later_writes_but_not_by_reads() {
    let mut world = World::new();
    world.run([put("a", "1"), put("b", "1")]);
    let sent = [
        put("a", "2"),
        delete("b"),
        put("c", "3"),
        put_if_created("c", 0, put_request("c", "4")),
    ];
    let [first, .., compare] = sent.map(|operation| world.send(operation));
    assert_eq!(world.contents(), "a=1 b=1");
    assert!(
        world.answers.is_empty() && world.unconfirmed.is_empty(),
        "every answer waits for the commit"
    );

    world.commit();
    assert_eq!(world.contents(), "a=2 c=3");
    assert!(world.answers[&first].is_ok());
    assert!(!succeeded(&world.unconfirmed[&compare]));
}

#[test]
fn a_write_that_changes_nothing_needs_a_confirmed_leader() {
    let mut world = World::new();
    world.run([put("a", "1")]);
    let with_lease = Operation::Put(PutRequest {
        lease: 9,
        ..put_request("a", "2")
    });

    let renewal = Operation::KeepAlive(LeaseKeepAliveRequest { id: 9 });
    for unchanged in [
        put_if_created("a", 0, put_request("a", "2")),
        delete("b"),
        with_lease,
        renewal,
        compact(99),
    ] {
        let id = world.send(unchanged);
        assert!(
            world.unconfirmed.contains_key(&id)
                && world.answers.is_empty()
                && world.planned.is_empty()
        );
    }
}

#[test]
fn an_answer_that_rests_on_a_failed_append_is_not_sent() {
    let cases = [
        (Abort::Rejected, TableError::Unavailable),
        (Abort::DiskFull, TableError::DiskFull),
        (Abort::Unknown, TableError::OutcomeUnknown),
    ];

    for (abort, error) in cases {
        let mut world = World::new();
        world.run([put("kept", "1")]);
        let before: Vec<_> = world.table.records().collect();
        let write = world.send(put("a", "1"));
        let compare = world.send(put_if_created("a", 0, put_request("a", "2")));

        for more in [
            delete("kept"),
            Operation::Grant(LeaseGrantRequest { ttl: 5, id: 1 }),
            compact(3),
        ] {
            world.send(more);
        }

        world.abort(abort);
        assert_eq!(
            (&world.answers[&write], &world.answers[&compare]),
            (&Err(error), &Err(TableError::Unavailable))
        );
        assert!(world.table.records().eq(before) && world.unconfirmed.is_empty());
        assert!(succeeded(&world.ask(put_if_created(
            "a",
            0,
            put_request("a", "2")
        ))));
        assert_eq!(world.revision(), 3);
    }
}

#[test]
fn over_the_quota_only_writes_that_do_not_grow_the_table_pass() {
    let mut world = World::new();
    world.run([put("a", "12345"), put("b", "12345")]);
    world
        .table
        .configure(&[("raftline.table.quota.bytes".to_owned(), "150".to_owned())].into());

    let grant = Operation::Grant(LeaseGrantRequest { ttl: 5, id: 1 });
    for grows in [put("c", ""), put("a", "123456"), grant] {
        assert_eq!(world.ask(grows), Err(TableError::QuotaExceeded));
    }
    world.run([put("a", "54321"), delete("b"), put("a", "1234567")]);
    assert_eq!(
        (world.contents(), world.revision()),
        ("a=1234567".to_owned(), 6)
    );
}

#[test]
fn a_change_that_does_not_fit_one_batch_is_rejected_whole() {
    let mut world = World::new();
    let long = "v".repeat(1 << 20);
    world.run((0..11).map(|number| put(&number.to_string(), &long)));

    // The request is small, but the change repeats every value.
    let rewrite = |number: u32| RequestOp {
        request: Some(request_op::Request::RequestPut(PutRequest {
            ignore_value: true,
            ..put_request(&number.to_string(), "")
        })),
    };
    let all = TxnRequest {
        success: (0..11).map(rewrite).collect(),
        ..TxnRequest::default()
    };
    assert_eq!(
        world.ask(Operation::Txn(all)),
        Err(TableError::ChangeTooLarge)
    );
    assert_eq!((world.table.usage().keys, world.revision()), (11, 12));
}

#[test]
fn a_response_over_the_limit_is_rejected() {
    let mut world = World::new();
    world.run([put("a", &"v".repeat(1 << 20))]);
    let range = RangeRequest {
        key: bytes("a"),
        ..RangeRequest::default()
    };
    let read = RequestOp {
        request: Some(request_op::Request::RequestRange(range)),
    };
    let write = RequestOp {
        request: Some(request_op::Request::RequestPut(put_request("b", ""))),
    };
    let success = [vec![write], vec![read; 64]].concat();
    let txn = Operation::Txn(TxnRequest {
        success,
        ..TxnRequest::default()
    });

    assert_eq!(world.ask(txn), Err(TableError::ResponseTooLarge));
    assert_eq!(
        world.table.usage().keys,
        1,
        "the transaction's put was undone"
    );
}

#[test]
fn a_broker_without_memory_rejects_growth_as_leader_and_fails_as_follower() {
    let mut world = World::new();
    world.run((0..20).map(|number| put(&number.to_string(), "")));
    let budget = Arc::new(MemoryBudget::new(2000));
    let mut follower = Table::new(CLUSTER, Arc::clone(&budget));
    assert!(matches!(
        feed(&mut follower, &world.log),
        Err(LoadError::OutOfMemory { .. })
    ));

    drop(follower);
    assert_eq!(budget.used_bytes(), 0);

    world.table = Table::new(CLUSTER, Arc::clone(&budget));
    world.call(|table, now, outputs| table.lead(now, Term(1), outputs));
    let refused = (0..20).find_map(|number| world.ask(put(&number.to_string(), "")).err());
    assert_eq!(refused, Some(TableError::MemoryFull));
    assert!(budget.used_bytes() <= 2000);
}

#[test]
fn a_transaction_is_serializable_only_if_it_consists_of_serializable_ranges() {
    use raftline_machines::machine::Freshness::{ReplicaLinearizable, ReplicaLocal};
    use request_op::Request::{RequestRange, RequestTxn};

    let range = |serializable| {
        RequestRange(RangeRequest {
            serializable,
            ..RangeRequest::default()
        })
    };

    for (requests, expected) in [
        (vec![range(true)], ReplicaLocal),
        (vec![range(true), range(false)], ReplicaLinearizable),
        (vec![], ReplicaLinearizable),
        (vec![RequestTxn(TxnRequest::default())], ReplicaLinearizable),
    ] {
        let success = requests
            .into_iter()
            .map(|request| RequestOp {
                request: Some(request),
            })
            .collect();
        let txn = Operation::Txn(TxnRequest {
            success,
            ..TxnRequest::default()
        });
        assert_eq!(
            raftline_tables::tables::freshness(&txn),
            expected,
            "{txn:?}"
        );
    }
}

#[test]
fn history_never_takes_the_memory_that_a_write_needs() {
    let mut world = World::new();
    let budget = Arc::new(MemoryBudget::new(8000));
    world.log.clear();
    world.table = Table::new(CLUSTER, Arc::clone(&budget));
    world.call(|table, now, outputs| table.lead(now, Term(1), outputs));
    let value = "x".repeat(800);
    world.run((0..50).map(|_| put("a", &value)));
    assert!(budget.used_bytes() <= 2000, "{}", budget.used_bytes());
    assert!(world.ask(put("b", &value)).is_ok());
}
