//! Builds the descriptor that protoc would produce: the author's declarations, with resolved names and interpreted
//! options.

use super::elements::{file_type, present, string, take_options, walk};
use super::linker::options_pool;
use super::options::ElementOptions;
use super::printer::json_name;
use super::source::SourceFile;
use prost_reflect::prost::{DecodeError, Message};
use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::prost_types::{FileDescriptorProto, UninterpretedOption};
use prost_reflect::{DynamicMessage, FileDescriptor, ReflectMessage, Value};

/// The fields of an element that name a type.
const TYPE_NAMES: [&str; 4] = ["type_name", "extendee", "input_type", "output_type"];

pub(super) struct Description {
    /// The encoded `FileDescriptorProto`, without undefined options.
    pub(super) encoded: Vec<u8>,
    /// The descriptor from which the `.proto` text is printed. If `FileDescriptorProto` has no field for an option,
    /// that option is stored as an uninterpreted option, with its text in `identifier_value`.
    pub(super) printable: FileDescriptorProto,
}

impl Description {
    pub(super) fn new(source: &SourceFile, resolved: &FileDescriptor) -> Result<Self, DecodeError> {
        let mut file = source.file.clone();
        copy_resolved_names(&mut file, resolved)?;
        let mut pool = None;
        let mut assignments = Vec::new();
        walk(&mut file, &mut |element, name| {
            let Some(written) = take_options(element) else {
                return;
            };

            let mut options = DynamicMessage::new(written.descriptor());
            // Building the pool takes longer than reading most files, and only custom options need it.
            let pool = match has_custom_options(&written) {
                true => pool.get_or_insert_with(|| options_pool(resolved)).clone(),
                false => options.descriptor().parent_pool().clone(),
            };
            let interpreted = ElementOptions::new(written, name, &pool);

            // A reference may redefine `descriptor.proto`. Options that no longer match the built-in one are left out.
            if options.transcode_from(&interpreted.defined).is_err() {
                options.clear();
            }
            options.clear_field_by_name("uninterpreted_option");
            assignments.push(interpreted.assignments());
            element.set_field_by_name("options", Value::Message(options));
        });

        let encoded = file.encode_to_vec();
        let mut assignments = assignments.into_iter();
        walk(&mut file, &mut |element, _| {
            let Some(mut options) = take_options(element) else {
                return;
            };

            let carrier = |text| UninterpretedOption {
                identifier_value: Some(text),
                ..Default::default()
            };
            let carriers = assignments.next().into_iter().flatten().map(carrier);
            let carriers = carriers
                .map(|carrier| Value::Message(carrier.transcode_to_dynamic()))
                .collect();
            options.set_field_by_name("uninterpreted_option", Value::List(carriers));
            element.set_field_by_name("options", Value::Message(options));
        });

        Ok(Self {
            encoded,
            printable: file.transcode_to()?,
        })
    }
}

fn has_custom_options(options: &DynamicMessage) -> bool {
    let written = present(options, "uninterpreted_option");
    let written = written
        .iter()
        .filter_map(Value::as_list)
        .flatten()
        .filter_map(Value::as_message);
    let mut written =
        written.filter_map(|option| option.transcode_to::<UninterpretedOption>().ok());
    options.unknown_fields().next().is_some()
        || written.any(|option| option.name.iter().any(|part| part.is_extension))
}

fn copy_resolved_names(
    file: &mut DynamicMessage,
    resolved: &FileDescriptor,
) -> Result<(), DecodeError> {
    let typed = FileDescriptorProto {
        source_code_info: None,
        ..resolved.file_descriptor_proto().clone()
    };
    let mut resolved_names = Vec::new();
    walk(
        &mut DynamicMessage::decode(file_type(), typed.encode_to_vec().as_slice())?,
        &mut |element, _| {
            resolved_names.push(TYPE_NAMES.map(|field| present(element, field)));
        },
    );

    let mut resolved_names = resolved_names.into_iter();
    walk(file, &mut |element, _| {
        for (field, name) in TYPE_NAMES
            .into_iter()
            .zip(resolved_names.next().unwrap_or_default())
        {
            if let Some(name) = name {
                element.set_field_by_name(field, name);
            }
        }

        if element.descriptor().name() != "FieldDescriptorProto" {
            return;
        }

        if !element.has_field_by_name("json_name") {
            element.set_field_by_name(
                "json_name",
                Value::String(json_name(&string(element, "name"))),
            );
        }

        let type_name = string(element, "type_name");
        if !type_name.is_empty()
            && present(element, "type") != Some(Value::EnumNumber(Type::Group.into()))
        {
            let is_enum = resolved
                .parent_pool()
                .get_enum_by_name(&type_name)
                .is_some();
            let of = if is_enum { Type::Enum } else { Type::Message };
            element.set_field_by_name("type", Value::EnumNumber(of.into()));
        }
    });

    Ok(())
}
