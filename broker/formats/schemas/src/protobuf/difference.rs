//! Checks whether a reader's Protobuf schema can decode data written with another. The rules and codes are those of
//! Confluent's registry (`SchemaDiff`). They are stricter than the wire format, because silent data loss also counts as
//! incompatible.

use super::ProtobufSchema;
use super::graph::{FieldType, Message, MessageField, MessageId, ProtobufGraph, ScalarKind};
use crate::comparison::{
    Comparison, ComparisonResult, Incompatibility, Rules, TooComplex, compare,
};
use prost_reflect::Cardinality;
use raftline_collections::Order;
use std::collections::{BTreeMap, HashSet};

pub(crate) fn incompatibilities(
    reader: &ProtobufSchema,
    writer: &ProtobufSchema,
) -> Result<Vec<Incompatibility>, TooComplex> {
    let old = &writer.graph;
    let new = &reader.graph;
    let mut found = compare(&ProtobufDifference { old, new }, (old.root(), new.root()))?;
    if old.package != new.package {
        let about = format!(
            "the writer's package is `{}`, but the reader's is `{}`",
            old.package, new.package
        );

        found.insert(
            0,
            Incompatibility {
                code: "PACKAGE_CHANGED",
                path: "/".to_owned(),
                detail: about,
            },
        );
    }

    Ok(found)
}

struct ProtobufDifference<'g> {
    old: &'g ProtobufGraph,
    new: &'g ProtobufGraph,
}

type ProtobufComparison<'c, 'g> = Comparison<'c, ProtobufDifference<'g>>;

impl Rules for ProtobufDifference<'_> {
    type Pair = (MessageId, MessageId);

    fn compare(
        &self,
        (old, new): Self::Pair,
        comparison: &mut Comparison<'_, Self>,
    ) -> ComparisonResult {
        let old = self.old.get(old);
        let new = self.new.get(new);
        comparison.work(old.fields.len() + new.fields.len())?;

        let mut found = exclusions(old, new, comparison);
        let gone = removed_oneofs(old, new);
        let mut numbers: Vec<u32> = old
            .fields
            .keys()
            .chain(new.fields.keys())
            .copied()
            .collect();
        numbers.order();
        numbers.dedup();

        for number in numbers {
            let fields = (old.fields.get(&number), new.fields.get(&number));
            let judge =
                |comparison: &mut ProtobufComparison<'_, '_>| self.field(fields, &gone, comparison);
            found.extend(comparison.below(number.to_string(), judge)?);
        }

        for (name, message) in &old.messages {
            let judge = |comparison: &mut ProtobufComparison<'_, '_>| match new.messages.get(name) {
                Some(now) => comparison.check((*message, *now)),
                None => Ok(vec![
                    comparison.incompatibility("MESSAGE_REMOVED", name.as_str()),
                ]),
            };
            found.extend(comparison.below(name.as_str(), judge)?);
        }

        Ok(found)
    }
}

const fn label_name(label: Cardinality) -> &'static str {
    match label {
        Cardinality::Optional => "optional",
        Cardinality::Required => "required",
        Cardinality::Repeated => "repeated",
    }
}

impl ProtobufDifference<'_> {
    fn field(
        &self,
        fields: (Option<&MessageField>, Option<&MessageField>),
        gone: &HashSet<&str>,
        comparison: &mut ProtobufComparison<'_, '_>,
    ) -> ComparisonResult {
        let code = match fields {
            (Some(old), Some(new)) => {
                return self.types((old.label, &old.of), (new.label, &new.of), comparison);
            }
            (
                Some(MessageField {
                    one_of: Some(one_of),
                    ..
                }),
                None,
            ) if !gone.contains(one_of.as_str()) => "ONEOF_FIELD_REMOVED",
            (Some(old), None)
                if old.one_of.is_none() && old.label == Some(Cardinality::Required) =>
            {
                "REQUIRED_FIELD_REMOVED"
            }
            (None, Some(new)) if new.label == Some(Cardinality::Required) => "REQUIRED_FIELD_ADDED",
            _ => return Ok(Vec::new()),
        };

        let name = fields
            .0
            .or(fields.1)
            .map(|field| field.name.as_str())
            .unwrap_or_default();
        Ok(vec![comparison.incompatibility(code, name)])
    }

    fn types(
        &self,
        (old_label, old): (Option<Cardinality>, &FieldType),
        (new_label, new): (Option<Cardinality>, &FieldType),
        comparison: &mut ProtobufComparison<'_, '_>,
    ) -> ComparisonResult {
        match (old, new) {
            (FieldType::Scalar(old), FieldType::Scalar(new)) if old != new => {
                Ok(vec![comparison.incompatibility(
                    "FIELD_SCALAR_KIND_CHANGED",
                    format!(
                        "the writer's type is {}, but the reader's is {}",
                        scalar_names(*old),
                        scalar_names(*new)
                    ),
                )])
            }
            (FieldType::Scalar(kind), FieldType::Scalar(_)) => {
                if let (Some(old), Some(new)) = (old_label, new_label)
                    && old != new
                    && *kind != ScalarKind::Text
                {
                    return Ok(vec![comparison.incompatibility(
                        "FIELD_NUMERIC_LABEL_CHANGED",
                        format!(
                            "the writer's field is {}, but the reader's is {}",
                            label_name(old),
                            label_name(new)
                        ),
                    )]);
                }

                Ok(Vec::new())
            }
            (FieldType::Message(old), FieldType::Message(new)) => {
                let before = self.old.get(*old);
                let now = self.new.get(*new);
                if before.name != now.name {
                    let about = format!(
                        "the writer's type is `{}`, but the reader's is `{}`",
                        before.name, now.name
                    );
                    return Ok(vec![
                        comparison.incompatibility("FIELD_NAMED_TYPE_CHANGED", about),
                    ]);
                }

                // The file's own messages are compared where they are defined.
                if !before.is_imported && !now.is_imported {
                    return Ok(Vec::new());
                }

                let mut found = comparison.check((*old, *new))?;
                if !found.is_empty() {
                    let about = format!(
                        "the two definitions of the imported type `{}` are incompatible",
                        now.name
                    );
                    found.push(comparison.incompatibility("FIELD_NAMED_TYPE_CHANGED", about));
                }

                Ok(found)
            }
            (FieldType::Map(old_key, old), FieldType::Map(new_key, new)) => {
                let old_key = FieldType::Scalar(*old_key);
                let new_key = FieldType::Scalar(*new_key);
                let mut found = self.types((None, &old_key), (None, &new_key), comparison)?;
                found.extend(self.types((None, old), (None, new), comparison)?);
                Ok(found)
            }
            (old, new) => {
                let about = format!(
                    "the writer's type is {}, but the reader's is {}",
                    type_name(old),
                    type_name(new)
                );
                Ok(vec![
                    comparison.incompatibility("FIELD_KIND_CHANGED", about),
                ])
            }
        }
    }
}

/// Reports fields that the old schema allowed to be set together, but that the new schema puts in the same `oneof`.
fn exclusions(
    old: &Message,
    new: &Message,
    comparison: &mut ProtobufComparison<'_, '_>,
) -> Vec<Incompatibility> {
    let mut one_ofs: BTreeMap<&str, Vec<u32>> = BTreeMap::new();
    for (number, field) in &new.fields {
        if let Some(one_of) = &field.one_of {
            one_ofs.entry(one_of).or_default().push(*number);
        }
    }

    let mut found = Vec::new();
    for (name, numbers) in one_ofs {
        // Counts the fields that were outside any `oneof`, and the old `oneof`s that are now merged.
        let before = numbers.iter().filter_map(|number| old.fields.get(number));
        let single = before
            .clone()
            .filter(|field| field.one_of.is_none())
            .count();

        let together: HashSet<&String> = before.filter_map(|field| field.one_of.as_ref()).collect();
        if single + together.len() > 1 {
            let code = if single > 1 {
                "MULTIPLE_FIELDS_MOVED_TO_ONEOF"
            } else {
                "FIELD_MOVED_TO_EXISTING_ONEOF"
            };
            found.push(comparison.incompatibility_at(name, code, name));
        }
    }

    found
}

/// Returns the `oneof`s that were removed together with all their fields. Such a removal counts as deliberate, and so
/// as compatible.
fn removed_oneofs<'m>(old: &'m Message, new: &Message) -> HashSet<&'m str> {
    let one_ofs = |message: &'m Message| {
        message
            .fields
            .values()
            .filter_map(|field| field.one_of.as_deref())
    };

    let left = new
        .fields
        .values()
        .filter_map(|field| field.one_of.as_deref());
    let left: HashSet<&str> = left.collect();
    let survivors: HashSet<&str> = old
        .fields
        .iter()
        .filter(|(number, _)| new.fields.contains_key(number))
        .filter_map(|(_, field)| field.one_of.as_deref())
        .collect();

    one_ofs(old)
        .filter(|name| !left.contains(name) && !survivors.contains(name))
        .collect()
}

/// Returns the `.proto` types that `kind` stands for.
const fn scalar_names(kind: ScalarKind) -> &'static str {
    match kind {
        ScalarKind::Varint => "one of int32/int64/uint32/uint64/bool/enum",
        ScalarKind::Zigzag => "sint32 or sint64",
        ScalarKind::Text => "string or bytes",
        ScalarKind::Fixed32 => "fixed32 or sfixed32",
        ScalarKind::Fixed64 => "fixed64 or sfixed64",
        ScalarKind::Float => "float",
        ScalarKind::Double => "double",
    }
}

const fn type_name(of: &FieldType) -> &'static str {
    match of {
        FieldType::Scalar(_) => "a scalar",
        FieldType::Message(_) => "a message",
        FieldType::Map(..) => "a map",
    }
}
