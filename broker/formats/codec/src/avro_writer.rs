//! Converts JSON text to Avro data. It accepts what `avro_reader` writes, decimals with or without quotes, and times as
//! numbers or text. `unions` chooses the branch of a union.

mod unions;

use crate::avro_reader::{self, DURATION_FIELDS};
use crate::decimal::{Decimal, sign_byte};
use crate::json;
use crate::limits::{AVRO_DEPTH_MAX, Budget, DECIMAL_DIGITS_MAX, DECODED_BYTES_MAX, with_stack};
use crate::time::TimeType;
use anyhow::{Context as _, anyhow, bail, ensure};
use raftline_schemas::avro::LogicalType;
use raftline_schemas::avro::graph::{AvroGraph, RecordField, Type, TypeId};
use std::collections::HashSet;

pub(crate) use unions::{BranchCheck, branch_name};

struct Writer<'a> {
    schema: &'a AvroGraph,
    bytes: Vec<u8>,
    budget: Budget,
    depth: usize,
    /// True inside a field's default value, where a decimal is written as bytes.
    is_default: bool,
    /// The number of times that were read from text. A union prefers a branch that keeps the text.
    time_texts: usize,
}

pub(crate) fn write(schema: &AvroGraph, json: &str) -> anyhow::Result<Vec<u8>> {
    let mut writer = Writer::new(schema, Budget::for_bytes(json.len()));
    writer.value(json, schema.root())?;
    Ok(writer.bytes)
}

impl<'a> Writer<'a> {
    const fn new(schema: &'a AvroGraph, budget: Budget) -> Self {
        Self {
            schema,
            bytes: Vec::new(),
            budget,
            depth: 0,
            is_default: false,
            time_texts: 0,
        }
    }

    fn value(&mut self, value: &str, id: TypeId) -> anyhow::Result<()> {
        ensure!(
            self.depth <= AVRO_DEPTH_MAX,
            "the value is nested too deeply"
        );
        self.budget.spend(value.len())?;
        self.check_size(0)?;

        self.depth += 1;
        let outcome = with_stack(|| self.typed(value, id));
        self.depth -= 1;
        outcome
    }

    fn typed(&mut self, value: &str, id: TypeId) -> anyhow::Result<()> {
        let wrong = |wanted: &str| anyhow!("expected {wanted}, found {value:.200}");
        let string = || json::string(value).ok_or_else(|| wrong("a string"));
        let object = || json::members(value).ok_or_else(|| wrong("an object"));
        let unquoted = value.trim_matches('"');
        let is_named = matches!(unquoted, "NaN" | "Infinity" | "-Infinity");
        let float = if is_named { unquoted } else { value };

        let underlying = self.schema.get(id);
        let logical = self.schema.logical_type(id);
        if let Some(kind) = logical.and_then(TimeType::of_avro)
            && let Some(text) = json::string(value)
        {
            return self.time(&text, kind);
        }

        match (underlying, logical) {
            (Type::Null, _) => ensure!(value == "null", wrong("null")),
            (Type::Boolean, _) => self.bytes.push(
                value
                    .parse::<bool>()
                    .map_err(|_| wrong("true or false"))?
                    .into(),
            ),
            (Type::Int, _) => self.number(
                value
                    .parse::<i32>()
                    .map_err(|_| wrong("a 32-bit integer"))?
                    .into(),
            ),
            (Type::Long, _) => self.number(value.parse().map_err(|_| wrong("a 64-bit integer"))?),
            (Type::Float, _) => {
                let number = float.parse::<f32>().map_err(|_| wrong("a number"))?;
                ensure!(
                    is_named || number.is_finite(),
                    wrong("a number that fits a float")
                );
                self.bytes.extend(number.to_le_bytes());
            }
            (Type::Double, _) => {
                let number = float.parse::<f64>().map_err(|_| wrong("a number"))?;
                ensure!(
                    is_named || number.is_finite(),
                    wrong("a number that fits a double")
                );
                self.bytes.extend(number.to_le_bytes());
            }
            // `consume --schema` prints these two types as lists of their encoded bytes.
            (_, Some(LogicalType::Duration | LogicalType::BigDecimal))
                if value.starts_with('[') =>
            {
                let data: Vec<u8> =
                    serde_json::from_str(value).map_err(|_| wrong("a list of bytes"))?;
                self.encoded(&data, id)?;
            }
            (_, Some(LogicalType::Duration)) if !self.is_default => {
                let members = object()?;
                for name in DURATION_FIELDS {
                    let number = members
                        .get(name)
                        .and_then(|it| it.get().parse::<u32>().ok());
                    self.bytes.extend(
                        number
                            .ok_or_else(|| wrong("months, days and milliseconds"))?
                            .to_le_bytes(),
                    );
                }
            }
            (_, Some(LogicalType::Uuid)) => {
                let id = uuid::Uuid::try_parse(&string()?).map_err(|_| wrong("a UUID"))?;
                match underlying {
                    Type::String => self.sized(id.to_string().as_bytes()),
                    Type::Bytes => self.sized(id.as_bytes()),
                    _ => self.bytes.extend(id.as_bytes()),
                }
            }
            (_, Some(LogicalType::Decimal { precision, scale })) => {
                self.decimal(value, underlying, precision, scale)?;
            }
            (_, Some(LogicalType::BigDecimal)) if !self.is_default => self
                .big_decimal(unquoted)
                .ok_or_else(|| wrong("a decimal"))?,
            (Type::String, _) => self.sized(string()?.as_bytes()),
            (Type::Bytes, _) => self.sized(&bytes(value)?),
            (Type::Fixed { size, .. }, _) => self.fixed(value, usize::try_from(*size)?)?,
            (Type::Enum { symbols, .. }, _) => {
                let symbol = string()?;
                let index = symbols.iter().position(|known| *known == symbol);
                self.budget.spend(index.unwrap_or(symbols.len()) / 8)?;
                self.count(index.ok_or_else(|| {
                    wrong(&format!(
                        "one of {}",
                        symbols[..symbols.len().min(20)].join(", ")
                    ))
                })?);
            }
            (Type::Array(item_type), _) => {
                let items = json::items(value).ok_or_else(|| wrong("a list"))?;
                self.count(items.len());
                for (index, item) in items.iter().enumerate() {
                    self.value(item, *item_type)
                        .with_context(|| format!("item {index}"))?;
                }
                self.bytes.extend((!items.is_empty()).then_some(0));
            }
            (Type::Map(value_type), _) => {
                let members = object()?;
                self.count(members.len());
                for (name, member) in &members {
                    self.sized(name.as_bytes());
                    self.value(member.get(), *value_type)
                        .with_context(|| format!("`{name}`"))?;
                }
                self.bytes.extend((!members.is_empty()).then_some(0));
            }
            (Type::Record { name, fields }, _) => self.record(&object()?, &name.full, fields)?,
            (Type::Union(variants), _) => self.union_value(value, variants)?,
        }

        Ok(())
    }

    fn record(
        &mut self,
        members: &json::Members<'_>,
        record: &str,
        fields: &[RecordField],
    ) -> anyhow::Result<()> {
        self.budget.spend(fields.len())?;
        if let Some(unknown) = unknown_member(members, fields) {
            bail!("`{record}` has no field `{unknown}`");
        }

        let was_default = self.is_default;
        for field in fields {
            let name = &field.name;
            let given = members.get(name).map(|value| value.get());
            let value = given.or(field.default.as_deref());
            let value = value
                .with_context(|| format!("the field `{name}` is missing, and has no default"))?;

            self.is_default |= given.is_none();
            let outcome = self.value(value, field.of);
            self.is_default = was_default;
            outcome.with_context(|| format!("`{name}`"))?;
        }

        Ok(())
    }

    fn time(&mut self, text: &str, kind: TimeType) -> anyhow::Result<()> {
        // ISO 8601 would read the quoted number "20260102" as a date.
        ensure!(
            text.parse::<i64>().is_err(),
            "expected a time, or a number without quotes, found \"{text}\""
        );

        let count = kind
            .count(text, None)
            .with_context(|| format!("cannot read \"{text:.200}\""))?;
        self.number(count);
        self.time_texts += 1;
        Ok(())
    }

    /// Writes a scalar that is already encoded. It is decoded first, so that it passes the same checks as other input.
    fn encoded(&mut self, data: &[u8], id: TypeId) -> anyhow::Result<()> {
        self.budget.spend(data.len().saturating_pow(2))?;
        let text = avro_reader::read_exact(self.schema, id, data)?;

        ensure!(
            !text.starts_with('['),
            "the bytes are not a value of this type"
        );
        self.value(&text, id)
    }

    fn decimal(
        &mut self,
        value: &str,
        underlying: &Type,
        precision: usize,
        scale: usize,
    ) -> anyhow::Result<()> {
        let text = value.trim_matches('"');
        let misfit = || {
            anyhow!(
                "`{text:.200}` does not fit the schema's decimal type, which allows {precision} digits, {scale} of them \
                 after the decimal point"
            )
        };
        let unscaled = if self.is_default {
            bytes(value)?
        } else {
            let number = Decimal::parse(text).with_context(|| {
                format!("expected a decimal such as \"12.34\", found {value:.200}")
            })?;
            number.unscaled(precision, scale).ok_or_else(misfit)?
        };
        self.budget
            .spend(unscaled.len().max(scale / 2).saturating_pow(2))?;

        if let Type::Fixed { size, .. } = underlying {
            let padding = usize::try_from(*size)?
                .checked_sub(unscaled.len())
                .ok_or_else(misfit)?;
            self.budget.spend(padding)?;
            self.check_size(padding)?;
            self.bytes
                .extend(std::iter::repeat_n(sign_byte(&unscaled), padding).chain(unscaled));
        } else {
            self.sized(&unscaled);
        }
        Ok(())
    }

    fn big_decimal(&mut self, text: &str) -> Option<()> {
        let number = Decimal::parse(text)?;
        let fraction = text.split_once('.').unwrap_or_default().1;
        let scale = number
            .scale()
            .max(fraction.bytes().take_while(u8::is_ascii_digit).count());
        let unscaled = number.unscaled(DECIMAL_DIGITS_MAX, scale)?;
        self.budget.spend(unscaled.len().pow(2)).ok()?;

        let start = self.bytes.len();
        self.sized(&unscaled);
        self.count(scale);
        let content = self.bytes.split_off(start);
        self.sized(&content);
        Some(())
    }

    fn fixed(&mut self, value: &str, size: usize) -> anyhow::Result<()> {
        let bytes = bytes(value)?;
        ensure!(
            bytes.len() == size,
            "expected {size} bytes, found {}",
            bytes.len()
        );
        self.bytes.extend(bytes);
        Ok(())
    }

    /// Fails if the data would be too large with `more` bytes. Defaults and padding can expand a short text.
    fn check_size(&self, more: usize) -> anyhow::Result<()> {
        ensure!(
            self.bytes.len().saturating_add(more) <= DECODED_BYTES_MAX,
            "the encoded value would be too large"
        );
        Ok(())
    }

    fn sized(&mut self, bytes: &[u8]) {
        self.count(bytes.len());
        self.bytes.extend_from_slice(bytes);
    }

    fn count(&mut self, count: usize) {
        self.number(count as i64);
    }

    fn number(&mut self, number: i64) {
        let zigzag = ((number << 1) ^ (number >> 63)).cast_unsigned();
        prost_reflect::prost::encoding::encode_varint(zigzag, &mut self.bytes);
    }
}

fn unknown_member<'m>(
    members: &'m json::Members<'_>,
    fields: &[RecordField],
) -> Option<&'m String> {
    let known = fields
        .iter()
        .filter(|field| members.contains_key(&field.name));
    if known.count() == members.len() {
        return None;
    }

    let names: HashSet<&String> = fields.iter().map(|field| &field.name).collect();
    members.keys().find(|name| !names.contains(name))
}

/// Decodes Avro's JSON form of bytes: a string with one character per byte.
fn bytes(value: &str) -> anyhow::Result<Vec<u8>> {
    let text = json::string(value).ok_or_else(|| {
        anyhow!("found the JSON value {value:.200}, but Avro bytes must be a string with one character per byte")
    })?;
    let byte = |one: char| {
        u8::try_from(one).ok().with_context(|| {
            format!("`{one}` is not allowed in Avro bytes. Write each byte as one character from \\u0000 to \\u00ff")
        })
    };
    text.chars().map(byte).collect()
}
