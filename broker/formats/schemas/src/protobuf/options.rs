//! Interprets options. As in Confluent's registry, an option never makes a file invalid: one that is undefined, or whose value has
//! the wrong type, is kept as text.

use super::dialects::WRAPPED_VALUE;
use super::printer::{is_printed, quoted};
use super::tokens::{Tokens, join};
use prost_reflect::prost::Message;
use prost_reflect::prost_types::UninterpretedOption;
use prost_reflect::{
    DescriptorPool, DynamicMessage, Kind, MessageDescriptor, ReflectMessage, Value,
};
use raftline_collections::Order;

/// The interpreted options of a file, message, field or other declaration.
pub(super) struct ElementOptions {
    /// The options that have a definition, as protoc encodes them.
    pub(super) defined: DynamicMessage,
    /// The options that have no definition or an invalid value, each as a name and a value.
    undefined: Vec<(String, String)>,
}

impl ElementOptions {
    /// Interprets the options of the element named `scope` with the extensions in `pool`.
    pub(super) fn new(mut options: DynamicMessage, scope: &str, pool: &DescriptorPool) -> Self {
        let written = options.take_field_by_name("uninterpreted_option");
        let written = written
            .iter()
            .filter_map(Value::as_list)
            .flatten()
            .filter_map(Value::as_message);

        let of = pool
            .get_message_by_name(options.descriptor().full_name())
            .unwrap_or_else(|| options.descriptor());
        let decoded = DynamicMessage::decode(of.clone(), options.encode_to_vec().as_slice());
        let mut defined = decoded.unwrap_or(options);
        let mut undefined = Vec::new();

        for option in written.filter_map(|option| option.transcode_to::<UninterpretedOption>().ok())
        {
            let value = written_value(&option);
            let parsed = interpret(&option, &value, scope, &of);
            if parsed.is_none_or(|parsed| defined.merge(parsed.encode_to_vec().as_slice()).is_err())
            {
                // Separators are optional in the text format.
                let tokens = Tokens(&value).filter(|token| ![",", ";", ":"].contains(token));
                undefined.push((written_name(&option), join(tokens)));
            }
        }

        undefined.order_by(|(one, _), (other, _)| one.cmp(other));
        Self { defined, undefined }
    }

    /// Returns `name = value` for each option that has no field in the generated descriptor types, so that it can be
    /// printed. Equal options give equal texts.
    pub(super) fn assignments(&self) -> Vec<String> {
        let of = self.defined.descriptor();
        let fields = self
            .defined
            .fields()
            .filter(|(field, _)| !is_printed(of.name(), field.name()));
        let fields = fields.map(|(field, value)| (field.name().to_owned(), field.kind(), value));
        let extensions = self.defined.extensions();
        let extensions = extensions
            .map(|(field, value)| (format!("({})", field.full_name()), field.kind(), value));

        let mut assignments = Vec::new();
        for (name, kind, value) in fields.chain(extensions) {
            // Java's serialiser omits `confluent.field_meta` and the related options if they are empty.
            let is_omitted_if_empty = name.starts_with("(confluent.") || name == "features";
            let values = rendered(value, &kind)
                .into_iter()
                .filter(|value| value != "{}" || !is_omitted_if_empty);
            assignments.extend(values.map(|value| format!("{name} = {value}")));
        }

        // The features of code generators have no built-in definition, so they cannot be read from a descriptor.
        let undefined = self
            .undefined
            .iter()
            .filter(|(name, _)| !name.starts_with("features.(pb."));
        assignments.extend(undefined.map(|(name, value)| format!("{name} = {value}")));
        assignments
    }
}

/// Parses `(a).b = value` as the text format `[a] { b: value }`.
fn interpret(
    option: &UninterpretedOption,
    value: &str,
    scope: &str,
    of: &MessageDescriptor,
) -> Option<DynamicMessage> {
    let mut names = Vec::new();
    for part in &option.name {
        names.push(match part.is_extension {
            true => format!(
                "[{}]",
                extension_name(&part.name_part, scope, of.parent_pool())?
            ),
            false => part.name_part.clone(),
        });
    }

    let text = format!(
        "{}: {value}{}",
        names.join(" { "),
        "}".repeat(names.len().checked_sub(1)?)
    );
    DynamicMessage::parse_text_format(of.clone(), &text).ok()
}

/// Resolves an extension's name from the innermost scope outward.
fn extension_name(name: &str, scope: &str, pool: &DescriptorPool) -> Option<String> {
    let scopes = std::iter::successors(Some(scope), |scope| {
        scope.rsplit_once('.').map(|(outer, _)| outer)
    });
    let relative = scopes
        .filter(|_| !name.starts_with('.'))
        .map(|scope| format!("{scope}.{name}"));
    let mut candidates = relative.chain([name.to_owned()]);
    candidates.find_map(|name| Some(pool.get_extension_by_name(&name)?.full_name().to_owned()))
}

fn written_name(option: &UninterpretedOption) -> String {
    let parts = option.name.iter().map(|part| match part.is_extension {
        true => format!("({})", part.name_part.trim_start_matches('.')),
        false => part.name_part.clone(),
    });
    parts.collect::<Vec<_>>().join(".")
}

/// Returns the value in the text format.
fn written_value(option: &UninterpretedOption) -> String {
    if let Some(aggregate) = &option.aggregate_value {
        let wrapped = aggregate
            .strip_prefix(WRAPPED_VALUE)
            .map(|value| value.trim_start_matches([' ', ':']));
        return wrapped.map_or_else(|| format!("{{{aggregate}}}"), str::to_owned);
    }

    let number = (option.positive_int_value.map(|number| number.to_string()))
        .or_else(|| option.negative_int_value.map(|number| number.to_string()))
        .or_else(|| option.double_value.map(|number| format!("{number:?}")));
    number
        .or_else(|| option.string_value.as_deref().map(quoted_bytes))
        .unwrap_or_else(|| option.identifier_value().to_owned())
}

/// Renders a value in the text format: one text for a single value, one per item for a list or a map.
fn rendered(value: &Value, kind: &Kind) -> Vec<String> {
    let single = match value {
        Value::List(items) => return items.iter().flat_map(|item| rendered(item, kind)).collect(),
        Value::Map(entries) => {
            let value_kind = kind
                .as_message()
                .and_then(|entry| entry.get_field(2))
                .map_or(Kind::Int32, |field| field.kind());
            let entry = |(key, value): (&prost_reflect::MapKey, &Value)| {
                let key = rendered(&key.clone().into(), kind).concat();
                format!(
                    "{{key: {key}, value: {}}}",
                    rendered(value, &value_kind).concat()
                )
            };
            let mut entries: Vec<String> = entries.iter().map(entry).collect();

            entries.order();
            return entries;
        }
        Value::Message(message) => rendered_message(message),
        Value::EnumNumber(number) => {
            let named = kind.as_enum().and_then(|of| of.get_value(*number));
            named.map_or_else(|| number.to_string(), |value| value.name().to_owned())
        }
        Value::String(text) => quoted(text),
        Value::Bytes(bytes) => quoted_bytes(bytes),
        Value::Bool(value) => value.to_string(),
        Value::I32(number) => number.to_string(),
        Value::I64(number) => number.to_string(),
        Value::U32(number) => number.to_string(),
        Value::U64(number) => number.to_string(),
        Value::F32(number) => format!("{number:?}").to_lowercase(),
        Value::F64(number) => format!("{number:?}").to_lowercase(),
    };

    vec![single]
}

fn rendered_message(message: &DynamicMessage) -> String {
    let fields = message.fields().map(|(field, value)| {
        let kind = field.kind();
        // The text format names a group by its type.
        let group = kind
            .as_message()
            .filter(|_| field.is_group())
            .map(|group| group.name().to_owned());

        (
            group.unwrap_or_else(|| field.name().to_owned()),
            kind,
            value,
        )
    });

    let extensions = message
        .extensions()
        .map(|(field, value)| (format!("[{}]", field.full_name()), field.kind(), value));
    let members = fields.chain(extensions).map(|(name, kind, value)| {
        let items = rendered(value, &kind).join(", ");
        match value {
            Value::List(_) | Value::Map(_) => format!("{name}: [{items}]"),
            _ => format!("{name}: {items}"),
        }
    });

    format!("{{{}}}", members.collect::<Vec<_>>().join(", "))
}

fn quoted_bytes(bytes: &[u8]) -> String {
    let escaped = bytes.iter().map(|byte| match byte {
        b' '..=b'~' if !b"\"\\".contains(byte) => char::from(*byte).to_string(),
        _ => format!("\\{byte:03o}"),
    });
    format!("\"{}\"", escaped.collect::<String>())
}
