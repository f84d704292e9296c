//! Large answers, which are read page by page.

use super::*;
use prost::Message;
use raftline_proto::table::{PageRequest, PagedAnswer};
use raftline_tables::tables::limits::{PAGE_BYTES, PAGED_IDLE_TIME};
use request_op::Request;

fn write_values(world: &mut World) {
    let value = "v".repeat(400_000);
    world.run((0..8).map(|number| put(&format!("k{number}"), &value)));
}

fn filled() -> World {
    let mut world = World::new();
    write_values(&mut world);
    world
}

fn open(world: &mut World, operation: Operation) -> PagedAnswer {
    let request = BoundedOperation {
        operation,
        reserved_bytes: None,
        is_paged: true,
    };
    let Ok(Outcome::Paged(answer)) = world.ask(request) else {
        panic!("the answer is not paged")
    };
    answer
}

fn read(world: &mut World, answer: PagedAnswer) -> Result<Bytes, TableError> {
    let mut request = PageRequest {
        id: answer.id,
        ..PageRequest::default()
    };
    let mut encoded = Vec::new();
    while (encoded.len() as u64) < answer.bytes {
        let Outcome::Page(page) = world.ask(reserving(PAGE_BYTES, Operation::Page(request)))?
        else {
            panic!("the page is too large")
        };
        assert!(!page.encoded.is_empty());
        encoded.extend_from_slice(&page.encoded);
        request.position = page.next;
    }

    assert_eq!(encoded.len() as u64, answer.bytes);
    Ok(encoded.into())
}

#[test]
fn pages_show_one_revision_despite_writes_and_compaction() {
    let mut world = filled();
    let Ok(Outcome::Range(mut whole)) = world.ask(range_at(0)) else {
        panic!("no range")
    };
    let answer = open(&mut world, range_at(0));
    assert_eq!(answer.revision, whole.header.take().unwrap().revision);

    world.run([delete_all(), put("k1", ""), compact(answer.revision + 2)]);
    assert_eq!(
        RangeResponse::decode(read(&mut world, answer).unwrap()),
        Ok(whole)
    );
}

#[test]
fn a_paged_transaction_equals_a_whole_one() {
    let txn = |requests: Vec<Request>| TxnRequest {
        success: requests
            .into_iter()
            .map(|request| RequestOp {
                request: Some(request),
            })
            .collect(),
        ..TxnRequest::default()
    };
    let range = RangeRequest {
        key: bytes("k"),
        range_end: bytes("l"),
        limit: 5,
        ..RangeRequest::default()
    };
    let nested = txn(vec![
        Request::RequestPut(PutRequest {
            prev_kv: true,
            ..put_request("k0", "")
        }),
        Request::RequestRange(RangeRequest {
            keys_only: true,
            ..range.clone()
        }),
    ]);
    let operation = Operation::Txn(txn(vec![
        Request::RequestRange(range),
        Request::RequestTxn(nested),
        Request::RequestDeleteRange(DeleteRangeRequest {
            key: bytes("k2"),
            range_end: bytes("l"),
            prev_kv: true,
        }),
    ]));

    let Ok(Outcome::Txn(mut whole)) = filled().ask(operation.clone()) else {
        panic!("no transaction")
    };
    let mut world = filled();
    let answer = open(&mut world, operation);
    assert_eq!(answer.revision, whole.header.take().unwrap().revision);
    assert_eq!(
        TxnResponse::decode(read(&mut world, answer).unwrap()),
        Ok(whole)
    );
}

#[test]
fn only_the_reader_that_stops_loses_a_shared_answer() {
    let mut world = filled();
    let stopped = open(&mut world, range_at(0));
    let slow = open(&mut world, range_at(0));

    for _ in 0..3 {
        world.pass(PAGED_IDLE_TIME.as_secs() - 1);
        assert!(read(&mut world, slow).is_ok());
    }
    assert_eq!(read(&mut world, stopped), Err(TableError::Unavailable));
}

#[test]
fn the_oldest_answer_is_dropped_when_too_many_replaced_values_are_kept() {
    let mut world = World::new();
    world.table = Table::new(CLUSTER, Arc::new(MemoryBudget::new(8 << 20)));
    world.call(|table, now, outputs| table.lead(now, Term(1), outputs));

    write_values(&mut world);
    let older = open(&mut world, range_at(0));
    write_values(&mut world);
    let newer = open(&mut world, range_at(0));
    write_values(&mut world);

    assert_eq!(read(&mut world, older), Err(TableError::Unavailable));
    assert!(read(&mut world, newer).is_ok());
}
