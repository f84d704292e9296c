//! The work and memory that requests use.

use super::*;
use raftline_tables::tables::limits::work_max;
use range_request::{SortOrder, SortTarget};
use request_op::Request;

fn txn(requests: Vec<Request>) -> TxnRequest {
    let success = requests.into_iter().map(|request| RequestOp {
        request: Some(request),
    });
    TxnRequest {
        success: success.collect(),
        ..TxnRequest::default()
    }
}

#[test]
fn a_transaction_of_too_many_sorted_ranges_fails_without_effect() {
    let mut world = World::new();
    world.run((0..20_000).map(|number| put(&format!("k{number}"), "")));
    let newest = Request::RequestRange(RangeRequest {
        key: bytes("k"),
        range_end: bytes("l"),
        limit: 1,
        sort_order: SortOrder::Descend.into(),
        sort_target: SortTarget::Mod.into(),
        ..RangeRequest::default()
    });
    let hundred = txn(vec![newest; 100]);

    let mut requests = vec![Request::RequestPut(put_request("a", ""))];
    requests.extend(vec![Request::RequestTxn(hundred.clone()); 10]);
    assert_eq!(
        world.ask(Operation::Txn(txn(requests))),
        Err(TableError::TooManyOperations)
    );
    assert!(world.table.work() < work_max(0) / 10 * 11);
    assert_eq!(world.table.usage().keys, 20_000);

    assert!(succeeded(&world.ask(Operation::Txn(hundred))));
}

#[test]
fn a_request_has_no_effect_until_its_response_is_reserved() {
    let mut world = World::new();
    let leased = PutRequest {
        lease: 1,
        prev_kv: true,
        ..put_request("a", "value")
    };
    world.run([
        Operation::Grant(LeaseGrantRequest { id: 1, ttl: 60 }),
        Operation::Put(leased.clone()),
    ]);

    for operation in [
        range_at(0),
        Operation::Leases(LeaseLeasesRequest {}),
        Operation::TimeToLive(LeaseTimeToLiveRequest { id: 1, keys: true }),
        Operation::Put(leased.clone()),
        Operation::Txn(txn(vec![
            Request::RequestPut(put_request("b", "")),
            Request::RequestPut(leased),
        ])),
        delete_all(),
    ] {
        let before = world.table.usage();
        let Ok(Outcome::NeededBytes(needed)) = world.ask(reserving(10, operation.clone())) else {
            panic!("{operation:?} was answered")
        };
        assert_eq!(world.table.usage(), before);

        let answer = world.ask(reserving(needed, operation));
        assert!(
            !matches!(answer, Err(_) | Ok(Outcome::NeededBytes(_))),
            "{answer:?}"
        );
    }
}

#[test]
fn a_put_that_keeps_a_large_value_reports_its_size_except_to_an_older_broker() {
    let mut world = World::new();
    world.run([put("a", &"v".repeat(5000))]);
    let touch = Operation::Put(PutRequest {
        ignore_value: true,
        ..put_request("a", "")
    });

    let answer = world.ask(reserving(10, touch.clone()));
    assert!(
        matches!(&answer, Ok(Outcome::Amplified(write)) if write.written_bytes == 5001),
        "{answer:?}"
    );
    assert!(matches!(world.ask(touch), Ok(Outcome::Put(_))));
}
