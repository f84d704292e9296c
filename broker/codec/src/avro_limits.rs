//! Checks Avro data against size limits before decoding it. Without the check, a few crafted bytes could make the
//! decoder exhaust the memory or the stack.

use super::avro_json::{Types, resolve};
use anyhow::{Context as _, bail};
use apache_avro::Schema;
use apache_avro::schema::{InnerDecimalSchema, UuidSchema};

/// The maximum nesting depth, since the decoder uses stack for each level.
const DEPTH_MAX: usize = 500;
/// The number of Avro values that a record may always hold. Each byte of the record allows `VALUES_PER_BYTE` more. A
/// limit is needed because every value takes memory, even one that is encoded in zero bytes, such as a null in an
/// array.
const VALUES_MIN: usize = 100_000;
const VALUES_PER_BYTE: usize = 10;

/// A cursor that walks over encoded data without allocating.
pub(super) struct LimitCheck<'b> {
    rest: &'b [u8],
    /// The number of Avro values that the record may still contain before it exceeds the limit.
    values_left: usize,
}

impl<'b> LimitCheck<'b> {
    /// Checks that the bytes can be decoded safely with this schema.
    ///
    /// # Errors
    /// The data is truncated, or exceeds a limit.
    pub(super) fn check(bytes: &'b [u8], schema: &Schema, types: &Types<'_>) -> anyhow::Result<()> {
        let values_left = VALUES_MIN.saturating_add(bytes.len().saturating_mul(VALUES_PER_BYTE));
        Self {
            rest: bytes,
            values_left,
        }
        .value(schema, types, 0)
    }

    fn value(&mut self, schema: &Schema, types: &Types<'_>, depth: usize) -> anyhow::Result<()> {
        if depth > DEPTH_MAX {
            bail!("the record's values are nested more than {DEPTH_MAX} levels deep");
        }

        self.values_left = self.values_left.checked_sub(1).context(
            "the data is probably corrupt. It declares far more items than it has bytes, so decoding it could \
             exhaust the memory",
        )?;

        match resolve(schema, types)? {
            Schema::Null => {}
            Schema::Boolean => self.skip(1)?,
            Schema::Float => self.skip(4)?,
            Schema::Double => self.skip(8)?,
            Schema::Fixed(fixed) => self.skip(fixed.size)?,
            Schema::Duration(fixed) => self.skip(fixed.size)?,
            Schema::Decimal(decimal) => match &decimal.inner {
                InnerDecimalSchema::Fixed(fixed) => self.skip(fixed.size)?,
                InnerDecimalSchema::Bytes => self.sized()?,
            },
            Schema::Uuid(UuidSchema::Fixed(fixed)) => self.skip(fixed.size)?,
            Schema::Bytes | Schema::String | Schema::Uuid(_) | Schema::BigDecimal => {
                self.sized()?
            }
            Schema::Array(array) => {
                self.blocks(|survey| survey.value(&array.items, types, depth + 1))?
            }
            Schema::Map(map) => self.blocks(|survey| {
                survey.sized()?;
                survey.value(&map.types, types, depth + 1)
            })?,
            Schema::Union(union) => {
                let at = usize::try_from(self.number()?)?;
                let variant = union.variants().get(at).context(
                    "the data is corrupt or was written with another schema (a union field has a type that \
                     this schema does not list)",
                )?;
                self.value(variant, types, depth + 1)?;
            }
            Schema::Record(record) => {
                record
                    .fields
                    .iter()
                    .try_for_each(|field| self.value(&field.schema, types, depth + 1))?;
            }
            // All other types are encoded as integers.
            _ => drop(self.number()?),
        }

        Ok(())
    }

    /// Skips an Avro array or map, and calls `item` to skip each element. The elements come in blocks, and an empty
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
                count => (0..count).try_for_each(|_| item(self))?,
            }
        }
    }

    fn sized(&mut self) -> anyhow::Result<()> {
        let size = usize::try_from(self.number()?)?;
        self.skip(size)
    }

    fn skip(&mut self, size: usize) -> anyhow::Result<()> {
        self.rest = self
            .rest
            .get(size..)
            .context("the Avro data ends too early")?;
        Ok(())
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
