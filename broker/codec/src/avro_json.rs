//! Converts between Avro values and the specification's JSON encoding, in which bytes are strings with one character
//! per byte. Two extensions make input easier: a union value may omit its type name, and a decimal is written as an
//! ordinary number.

use anyhow::{Context as _, anyhow, bail};
use apache_avro::Schema;
use apache_avro::schema::DecimalSchema;
use apache_avro::types::Value as AvroValue;
use serde_json::{Map, Value, json};
use std::collections::HashMap;

/// The named Avro types (records, enums and fixed types), by full name.
pub(super) type Types<'s> = HashMap<String, &'s Schema>;

/// A fault in the schema itself, which no record can avoid.
#[derive(Debug)]
pub(super) struct InvalidSchema(String);

impl std::fmt::Display for InvalidSchema {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "the schema is invalid, because {}", self.0)
    }
}

impl std::error::Error for InvalidSchema {}

/// Adds the named types that a schema defines to `types`.
pub(super) fn collect_types<'s>(schema: &'s Schema, types: &mut Types<'s>) {
    if let Some(name) = schema.name() {
        if matches!(schema, Schema::Ref { .. }) {
            return;
        }
        types.insert(name.fullname(None), schema);
    }

    match schema {
        Schema::Array(array) => collect_types(&array.items, types),
        Schema::Map(map) => collect_types(&map.types, types),
        Schema::Union(union) => union
            .variants()
            .iter()
            .for_each(|variant| collect_types(variant, types)),
        Schema::Record(record) => record
            .fields
            .iter()
            .for_each(|field| collect_types(&field.schema, types)),
        _ => {}
    }
}

pub(super) fn resolve<'s>(schema: &'s Schema, types: &Types<'s>) -> anyhow::Result<&'s Schema> {
    match schema {
        Schema::Ref { name } => {
            let name = name.fullname(None);
            types.get(&name).copied().ok_or_else(|| {
                InvalidSchema(format!("it refers to the undefined type `{name}`")).into()
            })
        }
        schema => Ok(schema),
    }
}

/// Converts JSON to an Avro value of this schema.
///
/// # Errors
/// The JSON does not match the schema. The message gives the location and the reason.
pub(super) fn from_json(
    value: &Value,
    schema: &Schema,
    types: &Types<'_>,
) -> anyhow::Result<AvroValue> {
    let wrong = |wanted: &str| anyhow!("expected {wanted}, found {value}");
    Ok(match resolve(schema, types)? {
        Schema::Null if value.is_null() => AvroValue::Null,
        Schema::Null => return Err(wrong("null")),
        Schema::Boolean => {
            AvroValue::Boolean(value.as_bool().ok_or_else(|| wrong("true or false"))?)
        }
        Schema::Int => {
            let number = value.as_i64().and_then(|number| i32::try_from(number).ok());
            AvroValue::Int(number.ok_or_else(|| wrong("a 32-bit integer"))?)
        }
        Schema::Long => AvroValue::Long(value.as_i64().ok_or_else(|| wrong("a 64-bit integer"))?),
        #[allow(clippy::cast_possible_truncation, reason = "an Avro float has 32 bits")]
        Schema::Float => match parse_float(value).ok_or_else(|| wrong("a number"))? as f32 {
            rounded if value.is_number() && rounded.is_infinite() => {
                return Err(wrong("a number that fits a float"));
            }
            rounded => AvroValue::Float(rounded),
        },
        Schema::Double => AvroValue::Double(parse_float(value).ok_or_else(|| wrong("a number"))?),
        Schema::String => {
            AvroValue::String(value.as_str().ok_or_else(|| wrong("a string"))?.to_owned())
        }
        Schema::Bytes => AvroValue::Bytes(bytes(value)?),
        Schema::Fixed(fixed) => {
            let bytes = bytes(value)?;
            if bytes.len() != fixed.size {
                bail!("expected {} bytes, found {}", fixed.size, bytes.len());
            }
            AvroValue::Fixed(bytes.len(), bytes)
        }
        Schema::Decimal(decimal) => AvroValue::Decimal(unscaled(value, decimal)?.into()),
        Schema::Enum(known) => {
            let symbol = value.as_str().ok_or_else(|| wrong("a string"))?;
            let at = known.symbols.iter().position(|known| known == symbol);
            let at = at.ok_or_else(|| wrong(&format!("one of {}", known.symbols.join(", "))))?;
            AvroValue::Enum(u32::try_from(at)?, symbol.to_owned())
        }
        Schema::Array(array) => {
            let items = value
                .as_array()
                .ok_or_else(|| wrong("a list"))?
                .iter()
                .zip(0..);
            let item = |(item, at)| {
                from_json(item, &array.items, types).with_context(|| format!("item {at}"))
            };
            AvroValue::Array(items.map(item).collect::<anyhow::Result<_>>()?)
        }
        Schema::Map(map) => {
            let members = value.as_object().ok_or_else(|| wrong("an object"))?;
            let member = |(name, value): (&String, &Value)| {
                Ok((
                    name.clone(),
                    from_json(value, &map.types, types).with_context(|| format!("`{name}`"))?,
                ))
            };
            AvroValue::Map(members.iter().map(member).collect::<anyhow::Result<_>>()?)
        }
        Schema::Record(record) => {
            let members = value.as_object().ok_or_else(|| wrong("an object"))?;
            if let Some(unknown) = members
                .keys()
                .find(|name| !record.fields.iter().any(|field| field.name == **name))
            {
                bail!("`{}` has no field `{unknown}`", record.name.fullname(None));
            }

            let fields = record.fields.iter().map(|field| {
                let name = &field.name;
                let read = match (members.get(name), &field.default) {
                    (Some(value), _) => from_json(value, &field.schema, types),
                    (None, Some(value)) => read_default(value, &field.schema, types),
                    (None, None) => bail!("the field `{name}` is missing, and has no default"),
                };
                Ok((name.clone(), read.with_context(|| format!("`{name}`"))?))
            });
            AvroValue::Record(fields.collect::<anyhow::Result<_>>()?)
        }
        Schema::Union(union) => return variant(value, union.variants(), types),
        // Logical types such as times use their underlying number or string.
        other => AvroValue::try_from(value.clone())?.resolve(other)?,
    })
}

/// Parses a float from a JSON number, or from a string that names NaN or an infinity.
fn parse_float(value: &Value) -> Option<f64> {
    match value.as_str() {
        Some(name @ ("NaN" | "Infinity" | "-Infinity")) => name.parse().ok(),
        _ => value.as_f64(),
    }
}

/// Returns the JSON string for NaN or an infinity, as Avro's Java library writes it.
fn name_of(not_finite: f64) -> Value {
    json!(not_finite.to_string().replace("inf", "Infinity"))
}

/// Converts the default value of an Avro field from its JSON form in the schema. Defaults have their own rules: a
/// decimal is written as bytes, and a union's default always has the union's first type.
fn read_default(value: &Value, schema: &Schema, types: &Types<'_>) -> anyhow::Result<AvroValue> {
    match resolve(schema, types)? {
        Schema::Decimal(_) => Ok(AvroValue::Decimal(bytes(value)?.into())),
        Schema::Union(union) => {
            let first = union
                .variants()
                .first()
                .ok_or_else(|| InvalidSchema("it has a union without any types".to_owned()))?;
            match read_default(value, first, types) {
                Ok(value) => Ok(AvroValue::Union(0, Box::new(value))),
                // Since Avro 1.12, the default may have any of the union's types.
                Err(_) => variant(value, union.variants(), types),
            }
        }
        _ => from_json(value, schema, types),
    }
}

/// Converts JSON to a value of an Avro union. Uses the variant that the JSON names, or else the first variant that
/// matches.
fn variant(value: &Value, variants: &[Schema], types: &Types<'_>) -> anyhow::Result<AvroValue> {
    let chosen = |at: usize, value| Ok(AvroValue::Union(u32::try_from(at)?, Box::new(value)));
    let named = value
        .as_object()
        .filter(|members| members.len() == 1)
        .and_then(|members| members.iter().next());

    let mut why = Vec::new();
    for (at, variant) in variants.iter().enumerate() {
        let name = variant_name(variant);
        if let Some((_, inner)) = named.filter(|(wanted, _)| **wanted == name)
            && let Ok(read) = from_json(inner, variant, types)
        {
            return chosen(at, read);
        }

        match from_json(value, variant, types) {
            Ok(read) => return chosen(at, read),
            Err(error) => why.push(format!("{name}: {error:#}")),
        }
    }

    bail!(
        "the value matches none of the union's types ({})",
        why.join("; ")
    )
}

fn variant_name(schema: &Schema) -> String {
    match schema.name() {
        Some(name) => name.fullname(None),
        None => type_name(schema).to_owned(),
    }
}

const fn type_name(schema: &Schema) -> &'static str {
    match schema {
        Schema::Null => "null",
        Schema::Boolean => "boolean",
        Schema::Int => "int",
        Schema::Long => "long",
        Schema::Float => "float",
        Schema::Double => "double",
        Schema::Bytes => "bytes",
        Schema::String => "string",
        Schema::Array(_) => "array",
        Schema::Map(_) => "map",
        Schema::Union(_) => "union",
        Schema::Record(_) => "record",
        Schema::Enum(_) => "enum",
        Schema::Fixed(_) => "fixed",
        Schema::Decimal(_) => "decimal",
        Schema::BigDecimal => "bigdecimal",
        Schema::Uuid(_) => "uuid",
        Schema::Date => "date",
        Schema::TimeMillis => "timemillis",
        Schema::TimeMicros => "timemicros",
        Schema::TimestampMillis => "timestampmillis",
        Schema::TimestampMicros => "timestampmicros",
        Schema::TimestampNanos => "timestampnanos",
        Schema::LocalTimestampMillis => "localtimestampmillis",
        Schema::LocalTimestampMicros => "localtimestampmicros",
        Schema::LocalTimestampNanos => "localtimestampnanos",
        Schema::Duration(_) => "duration",
        Schema::Ref { .. } => "ref",
    }
}

/// Decodes Avro's JSON form of bytes: a string with one character per byte.
fn bytes(value: &Value) -> anyhow::Result<Vec<u8>> {
    let text = value.as_str().ok_or_else(|| {
        anyhow!("found the JSON value {value}, but Avro bytes must be a string with one character per byte")
    })?;
    let byte = |one: char| {
        u8::try_from(one).ok().with_context(|| {
            format!("`{one}` is not allowed in Avro bytes. Write each byte as one character from \\u0000 to \\u00ff")
        })
    };
    text.chars().map(byte).collect()
}

/// Returns a decimal's unscaled value, in the fewest two's-complement bytes.
fn unscaled(value: &Value, decimal: &DecimalSchema) -> anyhow::Result<Vec<u8>> {
    let text = match value {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.to_string(),
        other => bail!("expected a decimal such as \"12.34\", found {other}"),
    };
    let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
    let fraction = fraction.trim_end_matches('0');
    let digits = whole.trim_start_matches('-').trim_start_matches('0').len() + decimal.scale;
    if fraction.len() > decimal.scale || digits > decimal.precision {
        bail!(
            "`{text}` does not fit the schema's decimal type, which allows {} digits, {} of them after the \
             decimal point",
            decimal.precision,
            decimal.scale
        );
    }

    let padded = format!("{whole}{fraction:0<width$}", width = decimal.scale);
    let number: i128 = padded.parse().ok().with_context(|| {
        format!("`{text}` is not a decimal of up to 38 digits, such as \"12.34\"")
    })?;
    let bytes = number.to_be_bytes();
    let sign = if number < 0 { 0xff } else { 0 };
    let more = bytes
        .windows(2)
        .take_while(|pair| pair[0] == sign && (pair[1] ^ sign) < 0x80)
        .count();

    Ok(bytes[more..].to_vec())
}

/// Converts an Avro value of this schema to JSON.
///
/// # Errors
/// The value has a decimal of more than 38 digits.
pub(super) fn to_json(
    value: AvroValue,
    schema: &Schema,
    types: &Types<'_>,
) -> anyhow::Result<Value> {
    let text = |bytes: Vec<u8>| json!(bytes.into_iter().map(char::from).collect::<String>());
    Ok(match (value, resolve(schema, types)?) {
        (AvroValue::Bytes(bytes) | AvroValue::Fixed(_, bytes), _) => text(bytes),
        (AvroValue::Float(number), _) if !number.is_finite() => name_of(number.into()),
        (AvroValue::Double(number), _) if !number.is_finite() => name_of(number),
        (AvroValue::Decimal(value), Schema::Decimal(decimal)) => {
            json!(format_decimal(&Vec::try_from(value)?, decimal.scale)?)
        }
        (AvroValue::Union(at, value), Schema::Union(union)) => {
            let variant = union.variants().get(usize::try_from(at)?).with_context(|| {
                format!(
                    "the data is corrupt or was written with another schema (a union has no type number \
                     {at})"
                )
            })?;
            to_json(*value, variant, types)?
        }
        (AvroValue::Array(items), Schema::Array(array)) => items
            .into_iter()
            .map(|item| to_json(item, &array.items, types))
            .collect::<anyhow::Result<_>>()?,
        (AvroValue::Map(members), Schema::Map(map)) => {
            let member = |(name, value)| Ok((name, to_json(value, &map.types, types)?));
            Value::Object(
                members
                    .into_iter()
                    .map(member)
                    .collect::<anyhow::Result<Map<_, _>>>()?,
            )
        }
        (AvroValue::Record(members), Schema::Record(record)) => {
            let member =
                |((name, value), field): ((String, _), &apache_avro::schema::RecordField)| {
                    Ok((name, to_json(value, &field.schema, types)?))
                };

            Value::Object(
                members
                    .into_iter()
                    .zip(&record.fields)
                    .map(member)
                    .collect::<anyhow::Result<Map<_, _>>>()?,
            )
        }
        (value, _) => Value::try_from(value)?,
    })
}

fn format_decimal(bytes: &[u8], scale: usize) -> anyhow::Result<String> {
    if bytes.len() > 16 {
        bail!("a decimal has more than 38 digits");
    }

    let sign = if bytes.first().is_some_and(|first| *first >= 0x80) {
        0xff
    } else {
        0
    };
    let mut all = [sign; 16];
    all[16 - bytes.len()..].copy_from_slice(bytes);

    let number = i128::from_be_bytes(all);
    let digits = format!("{:0>width$}", number.unsigned_abs(), width = scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    let sign = if number < 0 { "-" } else { "" };

    Ok(if scale == 0 {
        format!("{sign}{whole}")
    } else {
        format!("{sign}{whole}.{fraction}")
    })
}
