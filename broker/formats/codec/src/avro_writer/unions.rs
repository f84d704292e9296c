//! Chooses the branch of a union for a JSON value. The reader asks the same code whether a value needs the name of its
//! branch, so that decoding and encoding cannot disagree.
//!
//! A branch that the value names wins, as in `{"long": 7}`. Otherwise the first branch that accepts the value wins, with
//! two exceptions: a float leaves a number to a branch that holds it better, and a time leaves text to any other branch.

use super::{Writer, bytes};
use crate::decimal::Decimal;
use crate::json;
use crate::limits::Budget;
use anyhow::{bail, ensure};
use raftline_schemas::avro::graph::{AvroGraph, Type, TypeId};
use raftline_schemas::avro::{LogicalType, kind_name};

/// One way to read a JSON value as a union.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Choice {
    index: usize,
    form: Form,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Plain,
    Named,
    /// Named, with a logical type written as its underlying bytes. The specification's JSON encoding does that.
    NamedBytes,
}

/// A test of whether decoded values would be encoded as the branch that they came from.
pub(crate) struct BranchCheck<'a>(Writer<'a>);

impl<'a> BranchCheck<'a> {
    /// Prepares the check for a record of this many bytes.
    pub(crate) const fn new(schema: &'a AvroGraph, record_bytes: usize) -> Self {
        Self(Writer::new(
            schema,
            Budget::for_bytes(record_bytes.saturating_mul(4)),
        ))
    }

    /// Returns true if the writer would choose another branch than `index` for the plain JSON value. It also returns true
    /// once the budget is spent, because a name is always correct.
    pub(crate) fn needs_name(&mut self, value: &[u8], variants: &[TypeId], index: usize) -> bool {
        let writer = &mut self.0;
        let schema = writer.schema;
        if value == b"null" {
            return false;
        }

        // The common union of null and one other type is decided here, whatever the budget.
        if variants.len() > 2 && writer.budget.spend(variants.len()).is_err() {
            return true;
        }
        if !may_have_rival(schema, value, variants, index) {
            return false;
        }

        if writer.budget.spend(value.len()).is_err() {
            return true;
        }
        let Ok(value) = str::from_utf8(value) else {
            return true;
        };

        // Trying the other branches first avoids encoding most values at all.
        let own = Choice {
            index,
            form: Form::Plain,
        };
        let has_rival = writer
            .candidates(value, variants)
            .into_iter()
            .any(|(choice, text)| {
                let variant = variants[choice.index];
                choice != own
                    && could_hold(schema, variant, text.as_bytes())
                    && writer.budget.spend(WORK_PER_ATTEMPT).is_ok()
                    && writer.attempt(text, variant, choice.form).is_ok()
            });
        let is_misread = has_rival && writer.choose(value, variants).ok() != Some(own);

        writer.bytes.clear();
        is_misread || writer.budget.spend(0).is_err()
    }
}

/// Returns the name under which a branch is displayed.
pub(crate) fn branch_name(schema: &AvroGraph, id: TypeId) -> &str {
    match (schema.get(id), logical_name(schema, id)) {
        // Under the name `bytes`, a logical type would have to be written as bytes.
        (Type::Bytes, Some(name)) => name,
        _ => standard_name(schema, id),
    }
}

impl Writer<'_> {
    pub(super) fn union_value(&mut self, value: &str, variants: &[TypeId]) -> anyhow::Result<()> {
        self.choose(value, variants).map(drop)
    }

    /// Writes the value as a union, and returns how it was read.
    fn choose(&mut self, value: &str, variants: &[TypeId]) -> anyhow::Result<Choice> {
        self.budget.spend(variants.len())?;
        let start = self.bytes.len();
        let time_texts = self.time_texts;
        let mut as_time = None;
        let mut reasons = Vec::new();

        for (choice, text) in self.candidates(value, variants) {
            let variant = variants[choice.index];
            self.count(choice.index);

            match self.attempt(text, variant, choice.form) {
                Ok(()) if self.time_texts == time_texts => return Ok(choice),
                Ok(()) if as_time.is_none() => {
                    as_time = Some((choice, self.bytes.split_off(start)))
                }
                Ok(()) => {}
                Err(error) => {
                    let reason = format!("{}: {error:#}", branch_name(self.schema, variant));
                    self.budget.spend(reason.len())?;
                    reasons.push(reason);
                }
            }

            self.bytes.truncate(start);
            self.time_texts = time_texts;
        }

        let Some((choice, data)) = as_time else {
            bail!(
                "the value matches none of the union's types ({:.1000})",
                reasons.join("; ")
            );
        };
        self.bytes.extend(data);
        self.time_texts += 1;
        Ok(choice)
    }

    /// Returns the ways to read a value in the order of preference, each with the JSON text that it would encode.
    fn candidates<'v>(&self, value: &'v str, variants: &[TypeId]) -> Vec<(Choice, &'v str)> {
        let mut candidates = Vec::new();
        if let Some((name, inner)) = json::only_member(value) {
            for (index, variant) in variants.iter().enumerate() {
                for &form in forms_named(self.schema, *variant, &name) {
                    candidates.push((Choice { index, form }, inner));
                }
            }
        }

        for (index, variant) in variants.iter().enumerate() {
            // The specification gives a default to the first branch that accepts it.
            if self.is_default || !has_better_branch(self.schema, *variant, variants, value) {
                let form = Form::Plain;
                candidates.push((Choice { index, form }, value));
            }
        }

        candidates
    }

    fn attempt(&mut self, value: &str, variant: TypeId, form: Form) -> anyhow::Result<()> {
        if form != Form::NamedBytes {
            return self.value(value, variant);
        }

        self.budget.spend(value.len())?;
        let content = bytes(value)?;
        let is_amount = value.contains('.') && Decimal::parse(value.trim_matches('"')).is_some();
        ensure!(
            !is_amount,
            "{value:.200} could be an amount or Avro's bytes. Write an amount under the name `{}`",
            branch_name(self.schema, variant)
        );

        let start = self.bytes.len();
        if matches!(self.schema.get(variant), Type::Bytes) {
            self.count(content.len());
        }
        self.bytes.extend(content);
        let data = self.bytes.split_off(start);
        self.encoded(&data, variant)
    }
}

/// Returns the forms in which this name selects the branch.
fn forms_named(schema: &AvroGraph, id: TypeId, name: &str) -> &'static [Form] {
    if logical_name(schema, id) == Some(name) {
        return &[Form::Named];
    }
    if standard_name(schema, id) != name {
        return &[];
    }

    match (schema.get(id), schema.logical_type(id)) {
        (Type::Bytes, Some(_)) => &[Form::NamedBytes],
        (Type::Fixed { .. }, Some(_)) => &[Form::Named, Form::NamedBytes],
        _ => &[Form::Named],
    }
}

/// Returns true if the branch is a float or double, and the number belongs to an integer branch or would be rounded less
/// by a double.
fn has_better_branch(schema: &AvroGraph, id: TypeId, variants: &[TypeId], value: &str) -> bool {
    let is_float = match schema.get(id) {
        Type::Float => true,
        Type::Double => false,
        _ => return false,
    };

    variants.iter().any(|other| match schema.get(*other) {
        Type::Int => value.parse::<i32>().is_ok(),
        Type::Long => value.parse::<i64>().is_ok(),
        Type::Double => is_float && value.parse::<f32>().map(f64::from) != value.parse::<f64>(),
        _ => false,
    })
}

/// Returns false if the value's first bytes show that it names no branch, and that only branch `index` accepts it.
fn may_have_rival(schema: &AvroGraph, value: &[u8], variants: &[TypeId], index: usize) -> bool {
    let first_name = value
        .strip_prefix(b"{\"")
        .and_then(|rest| rest.split(|byte| *byte == b'"').next())
        .and_then(|name| str::from_utf8(name).ok());
    if first_name.is_some_and(|name| name.contains('\\')) {
        return true;
    }

    variants.iter().enumerate().any(|(position, variant)| {
        (position != index && could_hold(schema, *variant, value))
            || first_name.is_some_and(|name| !forms_named(schema, *variant, name).is_empty())
    })
}

/// Returns false if a type never accepts this kind of JSON value, except as a time in text.
fn could_hold(schema: &AvroGraph, id: TypeId, value: &[u8]) -> bool {
    let is_number = matches!(value, [b'-' | b'0'..=b'9', ..]);
    let is_string = value.starts_with(b"\"");

    match schema.get(id) {
        Type::Null => value == b"null",
        Type::Boolean => value == b"true" || value == b"false",
        Type::Int | Type::Long => is_number,
        Type::Float | Type::Double => {
            is_number || value.ends_with(b"NaN\"") || value.ends_with(b"Infinity\"")
        }
        Type::String | Type::Enum { .. } => is_string,
        Type::Bytes | Type::Fixed { .. } => is_string || schema.logical_type(id).is_some(),
        Type::Array(_) => value.starts_with(b"["),
        Type::Map(_) | Type::Record { .. } => value.starts_with(b"{"),
        Type::Union(_) => true,
    }
}

/// Returns the name of a branch in the specification's JSON encoding.
fn standard_name(schema: &AvroGraph, id: TypeId) -> &str {
    match schema.get(id).name() {
        Some(name) => &name.full,
        None => kind_name(schema.get(id)),
    }
}

/// Returns the second name of an unnamed branch that has a logical type.
fn logical_name(schema: &AvroGraph, id: TypeId) -> Option<&'static str> {
    if schema.get(id).name().is_some() {
        return None;
    }

    Some(match schema.logical_type(id)? {
        LogicalType::Decimal { .. } => "decimal",
        LogicalType::BigDecimal => "bigdecimal",
        LogicalType::Uuid => "uuid",
        LogicalType::Date => "date",
        LogicalType::TimeMillis => "timemillis",
        LogicalType::TimeMicros => "timemicros",
        LogicalType::TimestampMillis => "timestampmillis",
        LogicalType::TimestampMicros => "timestampmicros",
        LogicalType::TimestampNanos => "timestampnanos",
        LogicalType::LocalTimestampMillis => "localtimestampmillis",
        LogicalType::LocalTimestampMicros => "localtimestampmicros",
        LogicalType::LocalTimestampNanos => "localtimestampnanos",
        LogicalType::Duration => "duration",
    })
}

/// A failed attempt builds an error message.
const WORK_PER_ATTEMPT: usize = 128;
