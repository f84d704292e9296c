//! Reduces a file to the parts that the descriptor library needs to resolve names and decode records.
//!
//! The library rejects some files that protoc or Confluent's registry accepts. The reduced copy avoids those checks. It
//! has the same elements in the same order as the file, so resolved names can be copied back.

use super::elements::{present, take_options, walk};
use super::options::ElementOptions;
use super::printer::json_name;
use crate::Validation;
use prost_reflect::prost::DecodeError;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto};
use prost_reflect::{DynamicMessage, ReflectMessage, Value};
use raftline_collections::Order;
use std::collections::HashSet;

/// The options that change how records are encoded or which names resolve.
const STRUCTURAL_OPTIONS: [&str; 4] = [
    "packed",
    "map_entry",
    "allow_alias",
    "message_set_wire_format",
];

/// The number of Protobuf's enum value `FeatureSet.FieldPresence.LEGACY_REQUIRED`.
const LEGACY_REQUIRED: i32 = 3;

/// The number of Protobuf's enum value `FeatureSet.MessageEncoding.DELIMITED`.
const DELIMITED: i32 = 2;

pub(super) fn reduce(
    file: &DynamicMessage,
    validation: Validation,
) -> Result<FileDescriptorProto, DecodeError> {
    let mut reduced = file.clone();
    let pool = file.descriptor().parent_pool().clone();
    let mut file_encoding = None;
    walk(&mut reduced, &mut |element, name| {
        let options =
            take_options(element).map(|options| ElementOptions::new(options, name, &pool).defined);
        let feature = |name| {
            present(present(options.as_ref()?, "features")?.as_message()?, name)?.as_enum_number()
        };

        if element.descriptor().name() == "FileDescriptorProto" {
            file_encoding = feature("message_encoding");
        } else if element.descriptor().name() == "FieldDescriptorProto" {
            if feature("field_presence") == Some(LEGACY_REQUIRED) {
                element.set_field_by_name("label", Value::EnumNumber(Label::Required.into()));
            }
            if feature("message_encoding").or(file_encoding) == Some(DELIMITED)
                && element.has_field_by_name("type_name")
            {
                element.set_field_by_name("type", Value::EnumNumber(Type::Group.into()));
            }
        }

        let Some(options) = options else { return };

        let mut kept = DynamicMessage::new(options.descriptor());
        for name in STRUCTURAL_OPTIONS {
            if let Some(value) = present(&options, name) {
                kept.set_field_by_name(name, value);
            }
        }

        element.set_field_by_name("options", Value::Message(kept));
    });

    let mut reduced: FileDescriptorProto = reduced.transcode_to()?;
    let mut relaxer = Relaxer {
        validation,
        needs_proto2: reduced.syntax() == "editions",
    };
    relaxer.scope(&mut reduced.message_type, &mut reduced.enum_type);

    if relaxer.needs_proto2 {
        reduced.syntax = None;
    }
    Ok(reduced)
}

struct Relaxer {
    validation: Validation,
    /// True if the file breaks a rule that the descriptor library applies only to proto3, so that it must be resolved
    /// as proto2.
    needs_proto2: bool,
}

impl Relaxer {
    fn scope(&mut self, messages: &mut [DescriptorProto], enums: &mut [EnumDescriptorProto]) {
        for message in messages {
            self.scope(&mut message.nested_type, &mut message.enum_type);
            self.field_names(message);
            maps(message);
            if self.validation == Validation::Lenient {
                message.reserved_range.clear();
                for field in message.field.iter_mut() {
                    field.default_value = None;
                }
            }
        }

        for of in enums
            .iter_mut()
            .filter(|_| self.validation == Validation::Lenient)
        {
            self.needs_proto2 |= of.value.first().is_some_and(|first| first.number() != 0);
            of.reserved_range.clear();
            of.options.get_or_insert_default().allow_alias = Some(true);
        }
    }

    /// Makes the descriptor library accept fields whose names differ only in case or underscores, as names derived from
    /// database columns may.
    fn field_names(&mut self, message: &mut DescriptorProto) {
        let mut folded_names = HashSet::new();
        let mut json_names = HashSet::new();
        for field in &mut message.field {
            self.needs_proto2 |=
                !folded_names.insert(field.name().replace('_', "").to_ascii_lowercase());
            let wanted = field
                .json_name
                .clone()
                .unwrap_or_else(|| json_name(field.name()));
            let candidates = [
                wanted,
                field.name().to_owned(),
                format!("{}#{}", field.name(), field.number()),
            ];

            field.json_name = candidates
                .into_iter()
                .find(|name| json_names.insert(name.clone()));
        }
    }
}

/// Removes the `map_entry` option from any message that lacks exactly one key and one value field. Also keeps map
/// fields in the length-prefixed encoding.
fn maps(message: &mut DescriptorProto) {
    let is_entry = |message: &DescriptorProto| {
        message
            .options
            .as_ref()
            .is_some_and(|options| options.map_entry())
    };

    let mut numbers: Vec<i32> = message.field.iter().map(|field| field.number()).collect();
    numbers.order();
    let is_pair = numbers == [1, 2]
        && message
            .field
            .iter()
            .all(|field| field.label() != Label::Repeated);

    if let Some(options) = message.options.as_mut().filter(|_| !is_pair) {
        options.map_entry = None;
    }

    let is_own_entry = is_entry(message);
    let entries: HashSet<&str> = message
        .nested_type
        .iter()
        .filter(|inner| is_entry(inner))
        .map(|inner| inner.name())
        .collect();

    for field in message
        .field
        .iter_mut()
        .filter(|field| field.r#type() == Type::Group)
    {
        if is_own_entry
            || entries.contains(field.type_name().rsplit('.').next().unwrap_or_default())
        {
            field.set_type(Type::Message);
        }
    }
}
