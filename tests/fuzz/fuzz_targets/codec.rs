//! Fuzzes what the console does with records. The input is a filter, a schema and a value, separated by line breaks.
#![no_main]

use libfuzzer_sys::fuzz_target;
use raftline_codec::{Codec, Codecs, Filter, Format, Language, Line, Record};

fuzz_target!(|input: &[u8]| run(input));

fn run(input: &[u8]) {
    let mut parts = input.splitn(3, |byte| *byte == b'\n');
    let [filter, schema, data] = [(); 3].map(|()| parts.next().unwrap_or_default());
    let filter = Filter::parse(&String::from_utf8_lossy(filter));

    for language in [Language::Avro, Language::Json, Language::Protobuf] {
        let mut codecs = Codecs::new();
        let mut values = vec![[&[0, 0, 0, 0, 1], data].concat()];
        if let Ok(codec) = Codec::new(1, language, &String::from_utf8_lossy(schema), &[]) {
            drop(codec.template(None));
            values.extend(codec.encode_bounded(data, None));
            codecs.insert(1, codec.into());
        }

        for value in values {
            let record = Record {
                key: Some(data),
                value: Some(&value),
                ..Record::default()
            };
            let decoded = record.decode(Format::Auto, Format::Auto, &codecs);
            if let Ok(filter) = &filter {
                drop(filter.matches(&decoded));
            }

            let line = Line::parse(decoded.to_line().as_bytes()).expect("an export can be read");
            assert_eq!(line.value.as_ref(), Some(&value));
        }
    }
}
