//! Prints a file descriptor as a `.proto` text, without comments.
//!
//! The digests of stored schemas depend on this output: the tokens for a file without custom options must not change.

use prost_reflect::prost_types::descriptor_proto::{ExtensionRange, ReservedRange};
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileOptions,
    ServiceDescriptorProto,
};
use std::fmt::Write as _;

/// Returns an element's options that have no field in its generated descriptor type, each as `name = value`.
macro_rules! assignments {
    ($element:expr) => {
        $element
            .options
            .iter()
            .flat_map(|options| &options.uninterpreted_option)
            .map(|option| option.identifier_value())
    };
}

/// Returns whether the printer reads `option` from a field of the generated options type named `of`.
pub(super) fn is_printed(of: &str, option: &str) -> bool {
    let printed = match of {
        "FileOptions" => {
            "java_package java_outer_classname go_package objc_class_prefix csharp_namespace swift_prefix php_class_prefix \
             php_namespace php_metadata_namespace ruby_package java_multiple_files java_string_check_utf8 cc_enable_arenas \
             deprecated optimize_for"
        }
        "MessageOptions" => "deprecated message_set_wire_format map_entry",
        "FieldOptions" => "packed deprecated lazy jstype ctype",
        "EnumOptions" => "allow_alias deprecated",
        "EnumValueOptions" => "deprecated",
        _ => "",
    };

    printed.split(' ').any(|name| name == option)
}

pub(super) fn text(file: &FileDescriptorProto, edition: Option<&str>) -> String {
    let mut text = Text {
        is_proto3: file.syntax() == "proto3",
        is_edition: edition.is_some(),
        ..Text::default()
    };

    match edition {
        Some(year) => text.line(&format!("edition = \"{year}\";")),
        None => text.line(&format!(
            "syntax = \"{}\";",
            if text.is_proto3 { "proto3" } else { "proto2" }
        )),
    }

    if !file.package().is_empty() {
        text.line(&format!("package {};", file.package()));
    }

    for (nth, import) in (0..).zip(&file.dependency) {
        let kind = if file.public_dependency.contains(&nth) {
            "public "
        } else if file.weak_dependency.contains(&nth) {
            "weak "
        } else {
            ""
        };
        text.line(&format!("import {kind}{};", quoted(import)));
    }

    if let Some(options) = &file.options {
        text.file_options(options);
    }
    text.options(assignments!(file));
    text.extensions(&file.extension, &[]);

    for message in file.message_type.iter() {
        text.message(message);
    }
    for one in file.enum_type.iter() {
        text.enumeration(one);
    }
    for service in file.service.iter() {
        text.service(service);
    }

    text.written
}

#[derive(Default)]
struct Text {
    written: String,
    depth: usize,
    is_proto3: bool,
    is_edition: bool,
}

impl Text {
    fn line(&mut self, line: &str) {
        for _ in 0..self.depth {
            self.written.push_str("  ");
        }
        self.written.push_str(line);
        self.written.push('\n');
    }

    fn block(&mut self, head: &str, body: impl FnOnce(&mut Self)) {
        self.line(&format!("{head} {{"));
        self.depth += 1;
        body(self);
        self.depth -= 1;
        self.line("}");
    }

    fn options<'o>(&mut self, assignments: impl Iterator<Item = &'o str>) {
        for assignment in assignments {
            self.line(&format!("option {assignment};"));
        }
    }

    fn file_options(&mut self, options: &FileOptions) {
        let texts = [
            ("java_package", &options.java_package),
            ("java_outer_classname", &options.java_outer_classname),
            ("go_package", &options.go_package),
            ("objc_class_prefix", &options.objc_class_prefix),
            ("csharp_namespace", &options.csharp_namespace),
            ("swift_prefix", &options.swift_prefix),
            ("php_class_prefix", &options.php_class_prefix),
            ("php_namespace", &options.php_namespace),
            ("php_metadata_namespace", &options.php_metadata_namespace),
            ("ruby_package", &options.ruby_package),
        ];

        for (name, value) in texts {
            if let Some(value) = value {
                self.line(&format!("option {name} = {};", quoted(value)));
            }
        }

        let switches = [
            ("java_multiple_files", options.java_multiple_files),
            ("java_string_check_utf8", options.java_string_check_utf8),
            ("cc_enable_arenas", options.cc_enable_arenas),
            ("deprecated", options.deprecated),
        ];

        for (name, value) in switches {
            if let Some(value) = value {
                self.line(&format!("option {name} = {value};"));
            }
        }

        if options.optimize_for.is_some() {
            self.line(&format!(
                "option optimize_for = {};",
                options.optimize_for().as_str_name()
            ));
        }
    }

    fn message(&mut self, message: &DescriptorProto) {
        self.block(&format!("message {}", message.name()), |text| {
            text.members(message)
        });
    }

    fn members(&mut self, message: &DescriptorProto) {
        let options = message.options.as_ref();
        if let Some(deprecated) = options.and_then(|options| options.deprecated) {
            self.line(&format!("option deprecated = {deprecated};"));
        }
        if let Some(is_set) = options.and_then(|options| options.message_set_wire_format) {
            self.line(&format!("option message_set_wire_format = {is_set};"));
        }

        self.options(assignments!(message));
        self.reserved(
            message.reserved_range.iter().map(message_range),
            &message.reserved_name,
        );

        for range in &message.extension_range {
            let ExtensionRange { start, end, .. } = range;
            self.line(&format!(
                "extensions {};",
                span(
                    (start.unwrap_or(1), end.unwrap_or(2).saturating_sub(1)),
                    FIELD_NUMBER_MAX
                )
            ));
        }

        let one_of =
            |field: &&FieldDescriptorProto| field.oneof_index.filter(|_| !field.proto3_optional());
        for field in message.field.iter().filter(|field| one_of(field).is_none()) {
            self.field(field, &message.nested_type);
        }

        for (nth, declared) in (0..).zip(&message.oneof_decl) {
            let members: Vec<_> = message
                .field
                .iter()
                .filter(|field| one_of(field) == Some(nth))
                .collect();

            // The synthetic `oneof` of a proto3 `optional` field has no members here.
            if !members.is_empty() {
                self.block(&format!("oneof {}", declared.name()), |text| {
                    text.options(assignments!(declared));
                    for field in members {
                        text.field(field, &message.nested_type);
                    }
                });
            }
        }

        self.extensions(&message.extension, &message.nested_type);
        let is_group = |name: &str| {
            let mut fields = message.field.iter().chain(&message.extension);
            fields.any(|field| field.r#type() == Type::Group && last(field.type_name()) == name)
        };

        for inner in &message.nested_type {
            let is_entry = inner
                .options
                .as_ref()
                .is_some_and(|options| options.map_entry());
            if !is_entry && !is_group(inner.name()) {
                self.message(inner);
            }
        }

        for one in message.enum_type.iter() {
            self.enumeration(one);
        }
    }

    fn field(&mut self, field: &FieldDescriptorProto, nested: &[DescriptorProto]) {
        let inner = nested
            .iter()
            .find(|message| message.name() == last(field.type_name()));
        let entry = inner.filter(|message| {
            message
                .options
                .as_ref()
                .is_some_and(|options| options.map_entry())
        });
        let label = match field.label() {
            _ if entry.is_some() || (field.oneof_index.is_some() && !field.proto3_optional()) => "",
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if self.is_edition => "",
            Label::Optional if self.is_proto3 && !field.proto3_optional() => "",
            Label::Optional => "optional ",
        };

        let of = match entry.map(|entry| entry.field.as_slice()) {
            Some([key, value]) => format!("map<{}, {}>", type_name(key), type_name(value)),
            _ => type_name(field),
        };

        if let (Type::Group, Some(group)) = (field.r#type(), inner) {
            let head = format!(
                "{label}group {} = {}{}",
                group.name(),
                field.number(),
                brackets(assignments!(field))
            );
            self.block(&head, |text| text.members(group));
            return;
        }

        let name = field.name();
        let number = field.number();
        let options = field_options(field);
        self.line(&format!("{label}{of} {name} = {number}{options};"));
    }

    fn extensions(&mut self, extensions: &[FieldDescriptorProto], nested: &[DescriptorProto]) {
        for field in extensions {
            self.block(&format!("extend {}", field.extendee()), |text| {
                text.field(field, nested)
            });
        }
    }

    fn enumeration(&mut self, one: &EnumDescriptorProto) {
        self.block(&format!("enum {}", one.name()), |text| {
            if let Some(allow_alias) = one.options.as_ref().and_then(|options| options.allow_alias)
            {
                text.line(&format!("option allow_alias = {allow_alias};"));
            }

            if let Some(deprecated) = one.options.as_ref().and_then(|options| options.deprecated) {
                text.line(&format!("option deprecated = {deprecated};"));
            }
            text.options(assignments!(one));

            let ranges = one
                .reserved_range
                .iter()
                .map(|range| span((range.start(), range.end()), i32::MAX));
            text.reserved(ranges, &one.reserved_name);

            for value in &one.value {
                let is_deprecated = value
                    .options
                    .as_ref()
                    .is_some_and(|options| options.deprecated());
                let options = brackets(
                    is_deprecated
                        .then_some("deprecated = true")
                        .into_iter()
                        .chain(assignments!(value)),
                );

                text.line(&format!("{} = {}{options};", value.name(), value.number()));
            }
        });
    }

    fn reserved(&mut self, ranges: impl Iterator<Item = String>, names: &[String]) {
        let ranges: Vec<String> = ranges.collect();
        if !ranges.is_empty() {
            self.line(&format!("reserved {};", ranges.join(", ")));
        }

        if !names.is_empty() {
            let names: Vec<String> = names
                .iter()
                .map(|name| {
                    if self.is_edition {
                        name.clone()
                    } else {
                        quoted(name)
                    }
                })
                .collect();

            self.line(&format!("reserved {};", names.join(", ")));
        }
    }

    fn service(&mut self, service: &ServiceDescriptorProto) {
        self.block(&format!("service {}", service.name()), |text| {
            text.options(assignments!(service));
            for method in &service.method {
                let stream = |is_stream| if is_stream { "stream " } else { "" };
                let head = format!(
                    "rpc {} ({}{}) returns ({}{})",
                    method.name(),
                    stream(method.client_streaming()),
                    method.input_type(),
                    stream(method.server_streaming()),
                    method.output_type()
                );

                match assignments!(method).next() {
                    Some(_) => text.block(&head, |text| text.options(assignments!(method))),
                    None => text.line(&format!("{head};")),
                }
            }
        });
    }
}

fn message_range(range: &ReservedRange) -> String {
    // A message's reserved range excludes its end.
    span(
        (range.start(), range.end().saturating_sub(1)),
        FIELD_NUMBER_MAX,
    )
}

fn span((first, last): (i32, i32), max: i32) -> String {
    match last {
        last if last == first => first.to_string(),
        last if last >= max => format!("{first} to max"),
        last => format!("{first} to {last}"),
    }
}

const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

fn field_options(field: &FieldDescriptorProto) -> String {
    let mut all = Vec::new();
    if let Some(default) = &field.default_value {
        let is_text = matches!(field.r#type(), Type::String | Type::Bytes);
        // A descriptor stores a `bytes` default already escaped.
        let shown = match field.r#type() {
            Type::Bytes => format!("\"{default}\""),
            _ if is_text => quoted(default),
            _ => default.clone(),
        };
        all.push(format!("default = {shown}"));
    }

    if let Some(name) = &field.json_name
        && *name != json_name(field.name())
    {
        all.push(format!("json_name = {}", quoted(name)));
    }

    if let Some(options) = &field.options {
        let switches = [
            ("packed", options.packed),
            ("deprecated", options.deprecated),
            ("lazy", options.lazy),
        ];
        all.extend(
            switches
                .iter()
                .filter_map(|(name, value)| value.map(|value| format!("{name} = {value}"))),
        );

        if options.jstype.is_some() {
            all.push(format!("jstype = {}", options.jstype().as_str_name()));
        }
        if options.ctype.is_some() {
            all.push(format!("ctype = {}", options.ctype().as_str_name()));
        }
    }

    brackets(all.iter().map(String::as_str).chain(assignments!(field)))
}

fn brackets<'o>(assignments: impl Iterator<Item = &'o str>) -> String {
    let all: Vec<&str> = assignments.collect();
    if all.is_empty() {
        String::new()
    } else {
        format!(" [{}]", all.join(", "))
    }
}

/// Returns the default JSON name that protoc derives from a field name.
pub(super) fn json_name(name: &str) -> String {
    let mut json = String::new();
    let mut is_next_upper = false;
    for one in name.chars() {
        match one {
            '_' => is_next_upper = true,
            one if is_next_upper => {
                json.push(one.to_ascii_uppercase());
                is_next_upper = false;
            }
            one => json.push(one),
        }
    }

    json
}

fn type_name(field: &FieldDescriptorProto) -> String {
    match field.r#type() {
        Type::Message | Type::Enum | Type::Group => field.type_name().to_owned(),
        // Converts `TYPE_INT32` to `int32`.
        scalar => scalar
            .as_str_name()
            .trim_start_matches("TYPE_")
            .to_ascii_lowercase(),
    }
}

fn last(full: &str) -> &str {
    full.rsplit('.').next().unwrap_or_default()
}

pub(super) fn quoted(text: &str) -> String {
    let mut quoted = String::from("\"");
    for one in text.chars() {
        match one {
            '"' | '\\' => {
                quoted.push('\\');
                quoted.push(one);
            }
            '\n' => quoted.push_str("\\n"),
            one if one.is_ascii_control() => {
                // Writing to a string cannot fail.
                let _ = write!(quoted, "\\{:03o}", u32::from(one));
            }
            one => quoted.push(one),
        }
    }

    quoted.push('"');
    quoted
}
