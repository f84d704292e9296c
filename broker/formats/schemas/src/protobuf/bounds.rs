//! Limits that are checked before the Protobuf compiler resolves names and interprets options. They bound its stack and
//! memory use: it recurses for each nesting level of an option, and allocates each full name.

use super::tokens::Tokens;
use crate::SchemaError;
use crate::limits::{NAME_BYTES_MAX, NAME_PARTS_MAX};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    UninterpretedOption,
};

/// The form in which a client submitted a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SentAs {
    Text,
    /// The client sent a compiled descriptor, in which all options are already interpreted.
    Descriptor,
}

/// Returns the uninterpreted options of a list of elements. This is a macro because each element has its own options
/// type.
macro_rules! unread {
    ($parts:expr) => {
        $parts
            .iter()
            .flat_map(|part| &part.options)
            .flat_map(|options| &options.uninterpreted_option)
    };
}

pub(super) fn check_file(file: &FileDescriptorProto, sent_as: SentAs) -> Result<(), SchemaError> {
    let package = NameSize::default().within(file.package())?;
    let itself = [file];
    let mut options: Vec<&UninterpretedOption> =
        unread!(itself).chain(unread!(file.service)).collect();
    for service in &file.service {
        package.within(service.name())?;
        options.extend(unread!(service.method));
    }

    check_scope(
        package,
        (&file.message_type, &file.enum_type, &file.extension),
        &mut options,
    )?;

    for option in options {
        if sent_as == SentAs::Descriptor {
            return Err(SchemaError::Invalid(
                "the Protobuf descriptor contains uninterpreted options, which are not supported: send the text \
                 of the .proto file instead".into(),
            ));
        }

        if option.name.len() > NAME_PARTS_MAX {
            return Err(SchemaError::Invalid(format!(
                "the name of the Protobuf option that starts with `{:.40}` has more than {NAME_PARTS_MAX} \
                 dot-separated parts: shorten it",
                option.name[0].name_part
            )));
        }

        check_nesting(option.aggregate_value())?;
    }

    Ok(())
}

/// Checks the names of messages and enums, and collects the options of all elements in the scope.
fn check_scope<'f>(
    scope: NameSize,
    (messages, enums, extensions): (
        &'f [DescriptorProto],
        &'f [EnumDescriptorProto],
        &'f [FieldDescriptorProto],
    ),
    options: &mut Vec<&'f UninterpretedOption>,
) -> Result<(), SchemaError> {
    options.extend(
        unread!(messages)
            .chain(unread!(enums))
            .chain(unread!(extensions)),
    );

    for of in enums {
        scope.within(of.name())?;
        options.extend(unread!(of.value));
    }

    for message in messages {
        options.extend(unread!(message.field).chain(unread!(message.oneof_decl)));
        options.extend(unread!(message.extension_range));
        let inner = (
            &message.nested_type[..],
            &message.enum_type[..],
            &message.extension[..],
        );
        check_scope(scope.within(message.name())?, inner, options)?;
    }

    Ok(())
}

/// Checks the nesting depth of brackets, ignoring those in strings and comments.
pub(super) fn check_nesting(source: &str) -> Result<(), SchemaError> {
    let mut awaited = Vec::new();
    for token in Tokens(source) {
        match token {
            "{" => awaited.push("}"),
            "[" => awaited.push("]"),
            "<" => awaited.push(">"),
            _ => drop(awaited.pop_if(|closing| *closing == token)),
        }

        if awaited.len() > NESTING_MAX {
            return Err(SchemaError::Invalid(format!(
                "the schema is nested more than {NESTING_MAX} levels deep"
            )));
        }
    }

    Ok(())
}

/// The length of a full name, in bytes and in parts.
#[derive(Clone, Copy, Default)]
struct NameSize {
    bytes: usize,
    parts: usize,
}

impl NameSize {
    fn within(self, name: &str) -> Result<Self, SchemaError> {
        let bytes = self.bytes + usize::from(self.bytes > 0) + name.len();
        let parts = self.parts + name.split_terminator('.').count();
        if bytes > NAME_BYTES_MAX || parts > NAME_PARTS_MAX {
            let (max, unit) = if bytes > NAME_BYTES_MAX {
                (NAME_BYTES_MAX, "bytes")
            } else {
                (NAME_PARTS_MAX, "dot-separated parts")
            };
            return Err(SchemaError::Invalid(format!(
                "the full name of `{name:.40}`, including its package and enclosing messages, has more than \
                 {max} {unit}. Use shorter names or less nesting"
            )));
        }

        Ok(Self { bytes, parts })
    }
}

const NESTING_MAX: usize = 200;
