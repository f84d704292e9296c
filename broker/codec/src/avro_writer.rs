//! Converts JSON text to Avro data. It accepts what `avro_reader` writes, decimals with or without
//! quotes, and union values with or without their type names.

use crate::avro_schema::{AvroSchema, DEFAULT, DURATION_FIELDS};
use crate::decimal::{Decimal, sign_byte};
use crate::json;
use crate::limits::{AVRO_DEPTH_MAX, Budget, DECIMAL_DIGITS_MAX, with_stack};
use anyhow::{Context as _, anyhow, bail, ensure};
use apache_avro::Schema;
use apache_avro::schema::{DecimalSchema, InnerDecimalSchema, RecordSchema, UuidSchema};

struct Writer<'a> {
    schema: &'a AvroSchema,
    bytes: Vec<u8>,
    budget: Budget,
    depth: usize,
    /// True inside a field's default value, where a decimal is written as bytes.
    is_default: bool,
}

pub(crate) fn write(schema: &AvroSchema, json: &str) -> anyhow::Result<Vec<u8>> {
    let mut writer = Writer {
        schema,
        bytes: Vec::new(),
        budget: Budget::for_bytes(json.len()),
        depth: 0,
        is_default: false,
    };
    writer.value(json, &schema.root)?;
    Ok(writer.bytes)
}

impl<'a> Writer<'a> {
    fn value(&mut self, value: &str, schema: &'a Schema) -> anyhow::Result<()> {
        ensure!(
            self.depth <= AVRO_DEPTH_MAX,
            "the value is nested too deeply"
        );
        self.budget.spend(value.len())?;
        let schema = self.schema.resolve(schema)?;

        self.depth += 1;
        let outcome = with_stack(|| self.resolved(value, schema));
        self.depth -= 1;
        outcome
    }

    fn resolved(&mut self, value: &str, schema: &'a Schema) -> anyhow::Result<()> {
        let wrong = |wanted: &str| anyhow!("expected {wanted}, found {value:.200}");
        let string = || json::string(value).ok_or_else(|| wrong("a string"));
        let object = || json::members(value).ok_or_else(|| wrong("an object"));
        let unquoted = value.trim_matches('"');
        let is_named = matches!(unquoted, "NaN" | "Infinity" | "-Infinity");
        let float = if is_named { unquoted } else { value };

        match schema {
            Schema::Null => ensure!(value == "null", wrong("null")),
            Schema::Boolean => self.bytes.push(
                value
                    .parse::<bool>()
                    .map_err(|_| wrong("true or false"))?
                    .into(),
            ),
            Schema::Int | Schema::Date | Schema::TimeMillis => self.number(
                value
                    .parse::<i32>()
                    .map_err(|_| wrong("a 32-bit integer"))?
                    .into(),
            ),
            Schema::Float => {
                let number = float.parse::<f32>().map_err(|_| wrong("a number"))?;
                ensure!(
                    is_named || number.is_finite(),
                    wrong("a number that fits a float")
                );
                self.bytes.extend(number.to_le_bytes());
            }
            Schema::Double => {
                let number = float.parse::<f64>().map_err(|_| wrong("a number"))?;
                ensure!(
                    is_named || number.is_finite(),
                    wrong("a number that fits a double")
                );
                self.bytes.extend(number.to_le_bytes());
            }
            Schema::String => self.sized(string()?.as_bytes()),
            Schema::Bytes => self.sized(&bytes(value)?),
            Schema::BigDecimal if self.is_default => self.sized(&bytes(value)?),
            Schema::Fixed(fixed) => self.fixed(value, fixed.size)?,
            Schema::Duration(fixed) if self.is_default => self.fixed(value, fixed.size)?,
            Schema::Duration(_) => {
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
            Schema::Uuid(kind) => {
                let id = uuid::Uuid::try_parse(&string()?).map_err(|_| wrong("a UUID"))?;
                match kind {
                    UuidSchema::String => self.sized(id.to_string().as_bytes()),
                    UuidSchema::Bytes => self.sized(id.as_bytes()),
                    UuidSchema::Fixed(_) => self.bytes.extend(id.as_bytes()),
                }
            }
            Schema::Decimal(kind) => self.decimal(value, kind)?,
            Schema::BigDecimal => self
                .big_decimal(unquoted)
                .ok_or_else(|| wrong("a decimal"))?,
            Schema::Enum(kind) => {
                let symbol = string()?;
                let index = kind.symbols.iter().position(|known| *known == symbol);
                self.budget.spend(index.unwrap_or(kind.symbols.len()) / 8)?;
                self.count(index.ok_or_else(|| {
                    wrong(&format!(
                        "one of {}",
                        kind.symbols[..kind.symbols.len().min(20)].join(", ")
                    ))
                })?);
            }
            Schema::Array(array) => {
                let items = json::items(value).ok_or_else(|| wrong("a list"))?;
                self.count(items.len());
                for (index, item) in items.iter().enumerate() {
                    self.value(item, &array.items)
                        .with_context(|| format!("item {index}"))?;
                }
                self.bytes.extend((!items.is_empty()).then_some(0));
            }
            Schema::Map(map) => {
                let members = object()?;
                self.count(members.len());
                for (name, member) in &members {
                    self.sized(name.as_bytes());
                    self.value(member.get(), &map.types)
                        .with_context(|| format!("`{name}`"))?;
                }
                self.bytes.extend((!members.is_empty()).then_some(0));
            }
            Schema::Record(record) => self.record(&object()?, record)?,
            Schema::Union(union) => self.variant(value, union.variants())?,
            // `long`, and the times that are based on it.
            _ => self.number(value.parse().map_err(|_| wrong("a 64-bit integer"))?),
        }

        Ok(())
    }

    fn record(
        &mut self,
        members: &json::Members<'_>,
        record: &'a RecordSchema,
    ) -> anyhow::Result<()> {
        if let Some(unknown) = members
            .keys()
            .find(|name| !record.lookup.contains_key(*name))
        {
            bail!("`{}` has no field `{unknown}`", record.name.fullname(None));
        }

        let was_default = self.is_default;
        for field in &record.fields {
            let name = &field.name;
            let given = members.get(name).map(|value| value.get());
            let value = given.or_else(|| field.custom_attributes.get(DEFAULT)?.as_str());
            let value = value
                .with_context(|| format!("the field `{name}` is missing, and has no default"))?;

            self.is_default |= given.is_none();
            let outcome = self.value(value, &field.schema);
            self.is_default = was_default;
            outcome.with_context(|| format!("`{name}`"))?;
        }

        Ok(())
    }

    /// Writes the first variant of a union that the value names or matches.
    fn variant(&mut self, value: &str, variants: &'a [Schema]) -> anyhow::Result<()> {
        let named = json::members(value)
            .filter(|members| members.len() == 1)
            .unwrap_or_default();
        let start = self.bytes.len();
        let mut reasons = Vec::new();

        for (index, variant) in variants.iter().enumerate() {
            let name = variant_name(variant);
            for candidate in named
                .get(&name)
                .map(|inner| inner.get())
                .into_iter()
                .chain([value])
            {
                self.count(index);
                let Err(error) = self.value(candidate, variant) else {
                    return Ok(());
                };

                self.bytes.truncate(start);
                let reason = format!("{name}: {error:#}");
                self.budget.spend(reason.len())?;
                reasons.push(reason);
            }
        }

        bail!(
            "the value matches none of the union's types ({:.1000})",
            reasons.join("; ")
        )
    }

    fn decimal(&mut self, value: &str, kind: &DecimalSchema) -> anyhow::Result<()> {
        let text = value.trim_matches('"');
        let misfit = || {
            anyhow!(
                "`{text:.200}` does not fit the schema's decimal type, which allows {} digits, {} of them after the \
                 decimal point",
                kind.precision,
                kind.scale
            )
        };
        let unscaled = if self.is_default {
            bytes(value)?
        } else {
            let number = Decimal::parse(text).with_context(|| {
                format!("expected a decimal such as \"12.34\", found {value:.200}")
            })?;
            number
                .unscaled(kind.precision, kind.scale)
                .ok_or_else(misfit)?
        };
        self.budget
            .spend(unscaled.len().max(kind.scale / 2).saturating_pow(2))?;

        match &kind.inner {
            InnerDecimalSchema::Bytes => self.sized(&unscaled),
            InnerDecimalSchema::Fixed(fixed) => {
                let padding = fixed.size.checked_sub(unscaled.len()).ok_or_else(misfit)?;
                self.budget.spend(padding)?;
                self.bytes
                    .extend(std::iter::repeat_n(sign_byte(&unscaled), padding).chain(unscaled));
            }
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
