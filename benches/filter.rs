//! Measures how many small records one thread decodes and matches per second.

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use raftline_codec::{Codec, Codecs, Filter, Format, Language, Record, Search};
use std::hint::black_box;

fn matching(criterion: &mut Criterion) {
    let codec = Codec::new(1, Language::Avro, SCHEMA, &[]).expect("a schema");
    let avro = codec.encode(ORDER, None).expect("an order");
    let codecs = Codecs::from([(1, codec.into())]);
    let filter =
        Filter::parse(r#"value.status == "REFUNDED" && value.total > 100"#).expect("a filter");
    let search = Search::new("absent").expect("a search");

    let mut group = criterion.benchmark_group("filter");
    group.throughput(Throughput::Elements(1));

    for (name, value) in [("avro", &avro[..]), ("json", ORDER)] {
        let decode = || {
            let record = Record {
                key: Some(b"order-100017"),
                value: Some(value),
                ..Record::default()
            };
            black_box(record).decode(Format::Auto, Format::Auto, &codecs)
        };
        assert!(filter.matches(&decode()).expect("a small record"));

        group.bench_function(format!("fields/{name}"), |bencher| {
            bencher.iter(|| filter.matches(&decode()))
        });
        group.bench_function(format!("text/{name}"), |bencher| {
            bencher.iter(|| search.matches(&decode()))
        });
    }

    group.finish();
}

const ORDER: &[u8] =
    br#"{"id": 100017, "city": "Z\u00fcrich", "status": "REFUNDED", "total": 119.99}"#;
const SCHEMA: &str = r#"{"type":"record","name":"Order","fields":[
    {"name":"id","type":"long"},
    {"name":"city","type":"string"},
    {"name":"status","type":{"type":"enum","name":"Status","symbols":["PAID","REFUNDED"]}},
    {"name":"total","type":{"type":"bytes","logicalType":"decimal","precision":10,"scale":2}}]}"#;

criterion_group!(benches, matching);
criterion_main!(benches);
