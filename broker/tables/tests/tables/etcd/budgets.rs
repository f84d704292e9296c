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
