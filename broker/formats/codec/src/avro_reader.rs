//! Converts Avro data to JSON text in one pass. Bytes become a string with one character per byte, and a decimal becomes
//! a number in quotes. Dates and times stay numbers, unless the [`Style`] asks for text. A union's value names its branch
//! only if the writer would otherwise choose another one. A value that is invalid for its type is shown as it is stored,
//! so that it hides no other field.

use crate::avro_writer::{BranchCheck, branch_name};
use crate::decimal;
use crate::json::{Output, object_of};
use crate::limits::{AVRO_DEPTH_MAX, with_stack};
use crate::marks::{Mark, Marks};
use crate::time::TimeType;
use anyhow::{Context as _, bail, ensure};
use raftline_schemas::avro::LogicalType;
use raftline_schemas::avro::graph::{AvroGraph, Type, TypeId};

pub(crate) const DURATION_FIELDS: [&str; 3] = ["months", "days", "milliseconds"];

/// How to write a `duration`, a `big-decimal`, a date or a time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style {
    Readable,
    /// The encoded bytes as a list of numbers, which scripts expect from `consume --schema`.
    ByteLists,
    /// Like `Readable`, with dates and times as ISO 8601 text.
    TimeTexts,
}

struct Reader<'a> {
    style: Style,
    schema: &'a AvroGraph,
    rest: &'a [u8],
    output: Output,
    marks: Marks,
    branch_check: BranchCheck<'a>,
}

pub(crate) fn read(
    schema: &AvroGraph,
    data: &[u8],
    style: Style,
) -> anyhow::Result<(Vec<u8>, Marks)> {
    let mut reader = Reader::new(schema, data, style);
    reader.value(schema.root(), 0)?;
    Ok((reader.output.bytes, reader.marks))
}

/// Reads data that holds exactly one value of this type.
pub(crate) fn read_exact(schema: &AvroGraph, id: TypeId, data: &[u8]) -> anyhow::Result<String> {
    let mut reader = Reader::new(schema, data, Style::Readable);
    reader.value(id, 0)?;

    ensure!(reader.rest.is_empty(), "the Avro data has too many bytes");
    Ok(String::from_utf8(reader.output.bytes)?)
}

impl<'a> Reader<'a> {
    fn new(schema: &'a AvroGraph, data: &'a [u8], style: Style) -> Self {
        Self {
            schema,
            rest: data,
            style,
            output: Output::for_record(data),
            marks: Marks::new(),
            branch_check: BranchCheck::new(schema, data.len()),
        }
    }

    fn value(&mut self, id: TypeId, depth: usize) -> anyhow::Result<()> {
        ensure!(
            depth <= AVRO_DEPTH_MAX,
            "the record's values are nested more than {AVRO_DEPTH_MAX} levels deep"
        );

        with_stack(|| match self.schema.get(id) {
            Type::Array(items) => {
                self.output.put("[")?;
                self.blocks(|reader| reader.value(*items, depth + 1))?;
                self.output.close("]")
            }
            Type::Map(values) => {
                self.output.put("{")?;
                self.blocks(|reader| {
                    let key = reader.sized()?;
                    reader.output.name(str::from_utf8(key)?)?;
                    reader.value(*values, depth + 1)
                })?;
                self.output.close("}")
            }
            Type::Record { fields, .. } => {
                self.output.put("{")?;
                for field in fields {
                    self.output.name(&field.name)?;
                    self.value(field.of, depth + 1)?;
                    self.output.put(",")?;
                }
                self.output.close("}")
            }
            Type::Union(variants) => self.union_value(variants, depth),
            scalar => self.scalar(scalar, self.schema.logical_type(id)),
        })
    }

    fn union_value(&mut self, variants: &[TypeId], depth: usize) -> anyhow::Result<()> {
        let index = self.index(variants.len())?;
        let start = self.output.bytes.len();
        self.value(variants[index], depth + 1)?;

        let end = self.output.bytes.len();
        if !self
            .branch_check
            .needs_name(&self.output.bytes[start..], variants, index)
        {
            return Ok(());
        }

        // The name is appended, and then moved in front of the value.
        self.output.put("{")?;
        self.output
            .name(branch_name(self.schema, variants[index]))?;
        let length = self.output.bytes.len() - end;
        self.output.budget.spend((end - start) / 8)?;
        self.output.bytes[start..].rotate_right(length);

        self.marks.insert_branch(start, length)?;
        self.output.put("}")
    }

    fn scalar(&mut self, underlying: &Type, logical: Option<LogicalType>) -> anyhow::Result<()> {
        let start = self.rest;
        let bytes = match underlying {
            Type::Null => return self.output.put("null"),
            Type::Enum { symbols, .. } => {
                let index = self.index(symbols.len())?;
                return self.output.json(&symbols[index]);
            }
            Type::Boolean => self.take(1)?,
            Type::Float => self.take(4)?,
            Type::Double => self.take(8)?,
            Type::Fixed { size, .. } => self.take(usize::try_from(*size)?)?,
            Type::Bytes | Type::String => self.sized()?,
            // `int` and `long` remain.
            _ => return self.integer(logical),
        };
        let encoded = &start[..start.len() - self.rest.len()];

        match (underlying, logical) {
            (Type::Boolean, _) if bytes[0] > 1 => bail!("a boolean is neither 0 nor 1"),
            (Type::Boolean, _) => self.output.json(bytes == [1]),
            (Type::Float, _) => self
                .output
                .float(f32::from_le_bytes(bytes.try_into()?).into()),
            (Type::Double, _) => self.output.float(f64::from_le_bytes(bytes.try_into()?)),
            (_, Some(LogicalType::Duration | LogicalType::BigDecimal))
                if self.style == Style::ByteLists =>
            {
                self.output.json(encoded)
            }
            (Type::String, _) => self.string(bytes, logical),
            (_, Some(LogicalType::Uuid)) if bytes.len() == 16 => self
                .output
                .json(uuid::Uuid::from_bytes(bytes.try_into()?).to_string()),
            (_, Some(LogicalType::Decimal { scale, .. })) => {
                self.decimal(bytes, scale.try_into()?, bytes)
            }
            (_, Some(LogicalType::BigDecimal)) => {
                let after = std::mem::replace(&mut self.rest, bytes);
                let parts = (self.sized(), self.number());
                self.rest = after;

                match parts {
                    (Ok(unscaled), Ok(scale)) => self.decimal(unscaled, scale, encoded),
                    _ => self.output.json(encoded),
                }
            }
            (_, Some(LogicalType::Duration)) => {
                let numbers = bytes.as_chunks().0.iter().copied().map(u32::from_le_bytes);
                self.output
                    .json(object_of(DURATION_FIELDS.into_iter().zip(numbers)))
            }
            _ => self
                .output
                .json(bytes.iter().copied().map(char::from).collect::<String>()),
        }
    }

    fn integer(&mut self, logical: Option<LogicalType>) -> anyhow::Result<()> {
        let number = self.number()?;

        if let Some(kind) = logical.and_then(TimeType::of_avro) {
            if self.style == Style::TimeTexts
                && let Some(text) = kind.text(number)
            {
                return self.output.json(text);
            }

            self.marks
                .push(self.output.bytes.len(), Mark::Count(kind))?;
        }

        self.output.json(number)
    }

    /// Writes a string, or a list of its bytes if they are not UTF-8.
    fn string(&mut self, bytes: &[u8], logical: Option<LogicalType>) -> anyhow::Result<()> {
        if logical == Some(LogicalType::Uuid)
            && let Ok(id) = uuid::Uuid::try_parse_ascii(bytes)
        {
            return self.output.json(id.to_string());
        }

        match str::from_utf8(bytes) {
            Ok(text) => self.output.json(text),
            Err(_) => self.output.json(bytes),
        }
    }

    /// Writes a decimal, or a list of the `stored` bytes if it has too many digits.
    fn decimal(&mut self, unscaled: &[u8], scale: i64, stored: &[u8]) -> anyhow::Result<()> {
        let Some(text) = decimal::format(unscaled, scale) else {
            return self.output.json(stored);
        };

        self.output.budget.spend(text.len() * unscaled.len())?;
        self.output.json(text)
    }

    /// Reads the index of one of `count` symbols or branches.
    fn index(&mut self, count: usize) -> anyhow::Result<usize> {
        let index = usize::try_from(self.number()?)
            .ok()
            .filter(|index| *index < count);
        index.context("the data is corrupt or was written with another schema")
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
                count => {
                    (0..count).try_for_each(|_| item(self).and_then(|()| self.output.put(",")))?
                }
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
