//! Prints a resolved file in a canonical form that is equal for all its spellings.
//!
//! The order of messages is kept, because records identify their message by index. An enum's first value stays first,
//! because it is the default.

use super::{order, printer};
use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
};
use raftline_collections::Order;

pub(super) fn canonical_form(mut file: FileDescriptorProto, edition: Option<&str>) -> String {
    scope(
        &mut file.message_type,
        &mut file.enum_type,
        &mut file.extension,
    );
    file.service
        .order_by(|one, other| one.name.cmp(&other.name));

    for service in &mut file.service {
        service
            .method
            .order_by(|one, other| one.name.cmp(&other.name));
    }
    order::ordered(&printer::text(&file, edition))
}

fn scope(
    messages: &mut [DescriptorProto],
    enums: &mut [EnumDescriptorProto],
    extensions: &mut [FieldDescriptorProto],
) {
    extensions
        .order_by(|one, other| (&one.extendee, one.number).cmp(&(&other.extendee, other.number)));
    extensions.iter_mut().for_each(default_value);
    enums.order_by(|one, other| one.name.cmp(&other.name));

    for of in enums {
        if let Some((_, rest)) = of.value.split_first_mut() {
            rest.order_by_key(|value| value.number);
        }
        of.reserved_name.order();
        // The ranges of an enum include their end.
        merge_ranges(&mut of.reserved_range, 1, |range| {
            (&mut range.start, &mut range.end)
        });
    }

    for message in messages {
        message.field.order_by_key(|field| field.number);
        message.field.iter_mut().for_each(default_value);
        message.reserved_name.order();
        merge_ranges(&mut message.reserved_range, 0, |range| {
            (&mut range.start, &mut range.end)
        });
        merge_ranges(&mut message.extension_range, 0, |range| {
            (&mut range.start, &mut range.end)
        });

        scope(
            &mut message.nested_type,
            &mut message.enum_type,
            &mut message.extension,
        );
    }
}

/// Sorts ranges, and merges two neighbours if the second starts at most `gap` after the end of the first.
fn merge_ranges<T>(
    ranges: &mut Vec<T>,
    gap: i32,
    bounds: impl Fn(&mut T) -> (&mut Option<i32>, &mut Option<i32>),
) {
    let mut keyed: Vec<_> = ranges
        .drain(..)
        .map(|mut range| (*bounds(&mut range).0, range))
        .collect();
    keyed.order_by_key(|(start, _)| *start);
    ranges.extend(keyed.into_iter().map(|(_, range)| range));

    ranges.dedup_by(|next, previous| {
        let (start, next_end) = bounds(next);
        let (_, end) = bounds(previous);
        let is_adjacent = *start <= end.map(|end| end.saturating_add(gap));
        if is_adjacent {
            *end = (*end).max(*next_end);
        }
        is_adjacent
    });
}

/// Normalises a floating-point default, so that `1e3`, `1000` and `1000.0` are equal.
fn default_value(field: &mut FieldDescriptorProto) {
    let number = match field.r#type() {
        Type::Float => field.default_value().parse::<f32>().ok().map(f64::from),
        Type::Double => field.default_value().parse::<f64>().ok(),
        _ => None,
    };
    if let Some(number) = number {
        field.default_value = Some(format!("{number:?}"));
    }
}
