//! Converts Avro data to JSON text in one pass. Bytes become a string with one character per byte, a decimal becomes a
//! number in quotes, and a union value has no type name. Dates and times stay numbers.

use crate::decimal;
use crate::json::Output;
use crate::limits::{AVRO_DEPTH_MAX, with_stack};
use crate::marks::{Mark, Marks};
use crate::time::TimeType;
use anyhow::{Context as _, bail, ensure};
use raftline_schemas::avro::LogicalType;
use raftline_schemas::avro::graph::{AvroGraph, Type, TypeId};
use std::io::Write as _;

pub(crate) const DURATION_FIELDS: [&str; 3] = ["months", "days", "milliseconds"];

/// How to write a `duration` or a `big-decimal`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style {
    Readable,
    /// The encoded bytes as a list of numbers, which scripts expect from `consume --schema`.
    ByteLists,
}

struct Reader<'a> {
    style: Style,
    schema: &'a AvroGraph,
    rest: &'a [u8],
    output: Output,
    marks: Marks,
}

pub(crate) fn read(
    schema: &AvroGraph,
    data: &[u8],
    style: Style,
) -> anyhow::Result<(Vec<u8>, Marks)> {
    let mut reader = Reader {
        schema,
        rest: data,
        style,
        output: Output::for_record(data),
        marks: Marks::new(),
    };
    reader.value(schema.root(), 0)?;
    Ok((reader.output.bytes, reader.marks))
}

impl<'a> Reader<'a> {
    fn value(&mut self, id: TypeId, depth: usize) -> anyhow::Result<()> {
        ensure!(
            depth <= AVRO_DEPTH_MAX,
            "the record's values are nested more than {AVRO_DEPTH_MAX} levels deep"
        );

        with_stack(|| match self.schema.get(id) {
            Type::Array(items) => {
                self.put("[")?;
                self.blocks(|reader| reader.value(*items, depth + 1))?;
                self.close("]")
            }
            Type::Map(values) => {
                self.put("{")?;
                self.blocks(|reader| {
                    reader.scalar(&Type::String, None)?;
                    reader.put(":")?;
                    reader.value(*values, depth + 1)
                })?;
                self.close("}")
            }
            Type::Record { fields, .. } => {
                self.put("{")?;
                for field in fields {
                    self.json(&field.name)?;
                    self.put(":")?;
                    self.value(field.of, depth + 1)?;
                    self.put(",")?;
                }
                self.close("}")
            }
            Type::Union(variants) => self
                .choice(variants)
                .and_then(|variant| self.value(*variant, depth + 1)),
            scalar => self.scalar(scalar, self.schema.logical_type(id)),
        })
    }

    fn scalar(&mut self, underlying: &Type, logical: Option<LogicalType>) -> anyhow::Result<()> {
        let start = self.rest;
        let bytes = match underlying {
            Type::Null => return self.put("null"),
            Type::Enum { symbols, .. } => {
                return self.choice(symbols).and_then(|symbol| self.json(symbol));
            }
            Type::Boolean => self.take(1)?,
            Type::Float => self.take(4)?,
            Type::Double => self.take(8)?,
            Type::Fixed { size, .. } => self.take(usize::try_from(*size)?)?,
            Type::Bytes | Type::String => self.sized()?,
            // `int` and `long` remain.
            _ => return self.integer(logical),
        };

        match (underlying, logical) {
            (Type::Boolean, _) if bytes[0] > 1 => bail!("a boolean is neither 0 nor 1"),
            (Type::Boolean, _) => self.json(bytes == [1]),
            (Type::Float, _) => self.float(f32::from_le_bytes(bytes.try_into()?).into()),
            (Type::Double, _) => self.float(f64::from_le_bytes(bytes.try_into()?)),
            (_, Some(LogicalType::Duration | LogicalType::BigDecimal))
                if self.style == Style::ByteLists =>
            {
                self.json(&start[..start.len() - self.rest.len()])
            }
            (Type::String, Some(LogicalType::Uuid)) => self.json(
                uuid::Uuid::try_parse_ascii(bytes)
                    .ok()
                    .context("a UUID is malformed")?
                    .to_string(),
            ),
            (Type::String, _) => self.json(str::from_utf8(bytes)?),
            (_, Some(LogicalType::Uuid)) => {
                self.json(uuid::Uuid::from_bytes(bytes.try_into()?).to_string())
            }
            (_, Some(LogicalType::Decimal { scale, .. })) => self.decimal(bytes, scale.try_into()?),
            (_, Some(LogicalType::BigDecimal)) => {
                let after = std::mem::replace(&mut self.rest, bytes);
                let unscaled = self.sized()?;
                let scale = self.number()?;
                self.rest = after;
                self.decimal(unscaled, scale)
            }
            (_, Some(LogicalType::Duration)) => {
                let numbers = bytes.as_chunks().0.iter().copied().map(u32::from_le_bytes);
                self.json(
                    DURATION_FIELDS
                        .into_iter()
                        .zip(numbers)
                        .collect::<serde_json::Value>(),
                )
            }
            _ => self.json(bytes.iter().copied().map(char::from).collect::<String>()),
        }
    }

    fn integer(&mut self, logical: Option<LogicalType>) -> anyhow::Result<()> {
        if let Some(kind) = logical.and_then(TimeType::of_avro) {
            self.marks
                .push(self.output.bytes.len(), Mark::Count(kind))?;
        }

        let number = self.number()?;
        self.json(number)
    }

    fn decimal(&mut self, unscaled: &[u8], scale: i64) -> anyhow::Result<()> {
        let text = decimal::format(unscaled, scale).context("a decimal has too many digits")?;
        self.output.budget.spend(text.len() * unscaled.len())?;
        self.json(text)
    }

    /// Writes NaN and the infinities as Avro's Java library does.
    fn float(&mut self, number: f64) -> anyhow::Result<()> {
        if number.is_finite() {
            self.json(number)
        } else {
            self.json(number.to_string().replace("inf", "Infinity"))
        }
    }

    fn json(&mut self, value: impl serde::Serialize) -> anyhow::Result<()> {
        Ok(serde_json::to_writer(&mut self.output, &value)?)
    }

    fn put(&mut self, text: &str) -> anyhow::Result<()> {
        Ok(self.output.write_all(text.as_bytes())?)
    }

    fn close(&mut self, bracket: &str) -> anyhow::Result<()> {
        self.output.bytes.pop_if(|last| *last == b',');
        self.put(bracket)
    }

    fn choice<'c, T>(&mut self, choices: &'c [T]) -> anyhow::Result<&'c T> {
        let choice = usize::try_from(self.number()?)
            .ok()
            .and_then(|index| choices.get(index));
        choice.context("the data is corrupt or was written with another schema")
    }

    /// Reads an Avro array or map, and calls `item` to read each element. The elements come in blocks, and an empty
    /// block ends the list. A negative count means that the block's size in bytes follows.
    fn blocks(
        &mut self,
        mut item: impl FnMut(&mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        loop {
            let count = self.number()?;
            if count < 0 {
                self.number()?;
            }
            match count.unsigned_abs() {
                0 => return Ok(()),
                count => (0..count).try_for_each(|_| item(self).and_then(|()| self.put(",")))?,
            }
        }
    }

    fn sized(&mut self) -> anyhow::Result<&'a [u8]> {
        let size = usize::try_from(self.number()?)
            .ok()
            .context("the Avro data has a negative length")?;
        self.take(size)
    }

    fn take(&mut self, size: usize) -> anyhow::Result<&'a [u8]> {
        self.rest
            .split_off(..size)
            .context("the Avro data ends too early")
    }

    fn number(&mut self) -> anyhow::Result<i64> {
        let mut number = 0_u64;
        for shift in (0..64).step_by(7) {
            let (byte, rest) = self
                .rest
                .split_first()
                .context("the Avro data ends too early")?;
            self.rest = rest;
            number |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok((number >> 1).cast_signed() ^ -(number & 1).cast_signed());
            }
        }

        bail!("the Avro data contains an integer of more than 64 bits")
    }
}
