//! Checks that decoding and encoding restore random Avro data. The names and values are chosen to resemble each other,
//! so that most unions have several branches that accept the same JSON.

use super::avro;
use proptest::prelude::*;
use prost_reflect::prost::encoding::encode_varint;

#[derive(Clone, Debug)]
enum Shape {
    /// An index into [`LEAVES`].
    Leaf(usize),
    Array(Box<Shape>),
    Map(Box<Shape>),
    Record(Vec<Shape>),
    Union(Vec<Shape>),
}

/// A scalar type's kind, its schema, and some encoded values. `NAME` stands for a new name.
type Leaf = (&'static str, &'static str, &'static [&'static [u8]]);

const LEAVES: [Leaf; 17] = [
    ("null", r#""null""#, &[b""]),
    ("boolean", r#""boolean""#, &[b"\0", b"\x01"]),
    ("int", r#""int""#, &[b"\0", b"\x0e"]),
    ("int", r#"{"type":"int","logicalType":"date"}"#, &[b"\x0e"]),
    // 7 and 2^53 + 1.
    (
        "long",
        r#""long""#,
        &[b"\x0e", b"\x82\x80\x80\x80\x80\x80\x80\x20"],
    ),
    (
        "long",
        r#"{"type":"long","logicalType":"timestamp-millis"}"#,
        &[b"\x0e"],
    ),
    // 1.5, 0.1, 7 and infinity.
    (
        "float",
        r#""float""#,
        &[
            b"\0\0\xc0\x3f",
            b"\xcd\xcc\xcc\x3d",
            b"\0\0\xe0\x40",
            b"\0\0\x80\x7f",
        ],
    ),
    (
        "double",
        r#""double""#,
        &[
            b"\0\0\0\0\0\0\xf8\x3f",
            b"\x9a\x99\x99\x99\x99\x99\xb9\x3f",
            b"\0\0\0\0\0\0\x1c\x40",
            b"\0\0\0\0\0\0\xf0\x7f",
        ],
    ),
    (
        "string",
        r#""string""#,
        &[
            b"\0",
            b"\x02A",
            b"\x10Infinity",
            b"\x081.50",
            b"\x282026-11-22T08:30:00Z",
        ],
    ),
    (
        "string",
        r#"{"type":"string","logicalType":"uuid"}"#,
        &[b"\x48aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa"],
    ),
    ("bytes", r#""bytes""#, &[b"\x02A", b"\x081.50", b"\x02\xff"]),
    (
        "bytes",
        r#"{"type":"bytes","logicalType":"decimal","precision":4,"scale":2}"#,
        &[b"\x04\0\x96", b"\x02\x07"],
    ),
    (
        "bytes",
        r#"{"type":"bytes","logicalType":"big-decimal"}"#,
        &[b"\x06\x02\x0f\x02"],
    ),
    (
        "",
        r#"{"type":"enum","name":"NAME","symbols":["A","Infinity"]}"#,
        &[b"\0", b"\x02"],
    ),
    ("", r#"{"type":"fixed","name":"NAME","size":1}"#, &[b"A"]),
    (
        "",
        r#"{"type":"fixed","name":"NAME","size":2,"logicalType":"decimal","precision":4,"scale":1}"#,
        &[b"\0\x0f"],
    ),
    (
        "",
        r#"{"type":"fixed","name":"NAME","size":12,"logicalType":"duration"}"#,
        &[b"\x01\0\0\0\x02\0\0\0\x03\0\0\0"],
    ),
];

/// The names of fields and the keys of maps, in the order in which a map is encoded.
const KEYS: [&str; 5] = ["N1", "array", "long", "map", "string"];

impl Shape {
    /// Returns the kind of which a union may have only one branch, or an empty string for a named type.
    fn kind(&self) -> &'static str {
        match self {
            Self::Leaf(index) => LEAVES[*index].0,
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Record(_) => "",
            Self::Union(_) => "union",
        }
    }

    /// Builds a union from those of the shapes that it may contain.
    fn union_of(shapes: Vec<Self>) -> Self {
        let mut branches: Vec<Self> = Vec::new();
        for shape in shapes {
            let kind = shape.kind();
            let is_repeated = !kind.is_empty() && branches.iter().any(|other| other.kind() == kind);
            if kind != "union" && !is_repeated {
                branches.push(shape);
            }
        }

        if branches.is_empty() {
            branches.push(Self::Leaf(0));
        }
        Self::Union(branches)
    }

    fn schema(&self, names: &mut usize) -> String {
        let name = format!("N{names}");
        *names += 1;

        match self {
            Self::Leaf(index) => LEAVES[*index].1.replace("NAME", &name),
            Self::Array(items) => format!(r#"{{"type":"array","items":{}}}"#, items.schema(names)),
            Self::Map(values) => format!(r#"{{"type":"map","values":{}}}"#, values.schema(names)),
            Self::Record(fields) => {
                let fields: Vec<String> = KEYS[2..]
                    .iter()
                    .zip(fields)
                    .map(|(key, field)| {
                        format!(r#"{{"name":"{key}","type":{}}}"#, field.schema(names))
                    })
                    .collect();
                format!(
                    r#"{{"type":"record","name":"{name}","fields":[{}]}}"#,
                    fields.join(",")
                )
            }
            Self::Union(branches) => {
                let branches: Vec<String> =
                    branches.iter().map(|branch| branch.schema(names)).collect();
                format!("[{}]", branches.join(","))
            }
        }
    }

    /// Appends an encoded value. `pick` returns a number below its argument.
    fn value(&self, pick: &mut dyn FnMut(usize) -> usize, data: &mut Vec<u8>) {
        match self {
            Self::Leaf(index) => {
                let samples = LEAVES[*index].2;
                data.extend_from_slice(samples[pick(samples.len())]);
            }
            Self::Array(inner) | Self::Map(inner) => {
                let count = pick(3);
                let first = pick(KEYS.len() + 1 - count);
                if count > 0 {
                    put_count(count, data);
                }

                for key in &KEYS[first..first + count] {
                    if matches!(self, Self::Map(_)) {
                        put_count(key.len(), data);
                        data.extend_from_slice(key.as_bytes());
                    }
                    inner.value(pick, data);
                }
                data.push(0);
            }
            Self::Record(fields) => {
                for field in fields {
                    field.value(pick, data);
                }
            }
            Self::Union(branches) => {
                let index = pick(branches.len());
                put_count(index, data);
                branches[index].value(pick, data);
            }
        }
    }
}

fn put_count(count: usize, data: &mut Vec<u8>) {
    encode_varint(2 * count as u64, data);
}

fn unions() -> impl Strategy<Value = Shape> {
    let leaves = (0..LEAVES.len()).prop_map(Shape::Leaf);
    let shapes = leaves.prop_recursive(3, 16, 3, |inner| {
        prop_oneof![
            inner.clone().prop_map(|items| Shape::Array(items.into())),
            inner.clone().prop_map(|values| Shape::Map(values.into())),
            prop::collection::vec(inner.clone(), 0..3).prop_map(Shape::Record),
            prop::collection::vec(inner, 1..6).prop_map(Shape::union_of),
        ]
    });

    prop::collection::vec(shapes, 1..8).prop_map(Shape::union_of)
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 1000, ..ProptestConfig::default() })]

    #[test]
    fn decoding_and_encoding_restore_the_data(shape in unions(), picks in prop::collection::vec(0_usize..1000, 32)) {
        let schema = shape.schema(&mut 0);
        let codec = avro(&schema);
        let mut picks = picks.into_iter().cycle();
        let mut bytes = vec![0, 0, 0, 0, 1];
        shape.value(&mut |count| picks.next().unwrap() % count, &mut bytes);

        let displayed = codec.display(&bytes).unwrap().text.into_owned();
        let printed = String::from_utf8(codec.decode(&bytes[5..]).unwrap()).unwrap();
        for text in [displayed, printed] {
            let encoded = codec.encode(text.as_bytes(), None).map_err(|error| error.to_string());
            prop_assert_eq!(encoded, Ok(bytes.clone()), "{} with {}", text, schema);
        }
    }
}
