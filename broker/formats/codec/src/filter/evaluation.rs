//! Evaluates a filter on one record. Every step is paid for from a budget, by the size of its result.

use super::{Node, Operator};
use crate::decimal::Decimal;
use crate::format::guess;
use crate::limits::{Budget, with_stack};
use crate::marks::Mark;
use crate::time::{MILLISECOND, Scale, TimeType};
use crate::{CodecError, Decoded, DecodedRecord, Format, json};
use std::borrow::Cow;
use std::cmp::Ordering;

#[derive(Clone)]
enum Value<'a> {
    Null,
    Bool(bool),
    Integer(i128),
    /// The record's timestamp, in milliseconds.
    Timestamp(i64),
    /// A constant time or duration, in nanoseconds.
    Time(Scale, i128),
    Number(&'a str),
    Text(Cow<'a, str>),
    /// An object or a list that is not parsed yet, or the hex digits of binary data.
    Raw(&'a str),
    List(&'a [Node]),
    Headers,
}

/// Its methods return `None` for a missing field, a wrong type or an exhausted budget.
struct Evaluation<'a> {
    /// The key and the value.
    parts: [Option<&'a Decoded<'a>>; 2],
    headers: &'a [(&'a str, Option<&'a [u8]>)],
    header_bytes: usize,
    variables: Vec<Value<'a>>,
    budget: Budget,
    /// Set once a field is missing from an `Any` that could not be decoded.
    field_error: Option<CodecError>,
}

pub(super) fn matches(node: &Node, decoded: &DecodedRecord<'_>) -> Result<bool, CodecError> {
    let record = &decoded.record;
    let header_bytes = record
        .headers
        .iter()
        .map(|(name, value)| 1 + name.len() + value.map_or(0, <[u8]>::len))
        .sum();
    let bytes: usize = record
        .key
        .iter()
        .chain(&record.value)
        .map(|part| part.len())
        .sum();

    let key = for_filter(decoded.key.as_ref())?;
    let value = for_filter(decoded.value.as_ref())?;
    let key = key.as_ref().or(decoded.key.as_ref());
    let value = value.as_ref().or(decoded.value.as_ref());

    // In the order of `VARIABLES`.
    let variables = vec![
        key.map_or(Value::Null, Value::of_part),
        value.map_or(Value::Null, Value::of_part),
        Value::Headers,
        Value::Text(record.topic.into()),
        Value::Integer(record.partition.into()),
        Value::Integer(record.offset.into()),
        Value::Timestamp(record.timestamp),
    ];
    let mut evaluation = Evaluation {
        parts: [key, value],
        headers: &record.headers,
        header_bytes,
        variables,
        budget: Budget::for_bytes(bytes + header_bytes),
        field_error: None,
    };

    let outcome = evaluation.test(node);
    evaluation.budget.spend(0)?;
    if outcome == Some(true) {
        return Ok(true);
    }
    evaluation.field_error.map_or(Ok(false), Err)
}

/// Decodes a Protobuf message again, with its types and the fields that hold their implicit default.
fn for_filter<'a>(part: Option<&Decoded<'a>>) -> Result<Option<Decoded<'a>>, CodecError> {
    let Some(Decoded {
        bytes,
        protobuf: Some(message),
        ..
    }) = part
    else {
        return Ok(None);
    };

    let (text, marks) = message
        .text_for_filter()
        .map_err(|_| CodecError::OverBudget)?;
    Ok(Some(Decoded {
        marks,
        ..Decoded::new(bytes, text.into(), Format::Schema)
    }))
}

impl<'a> Evaluation<'a> {
    fn test(&mut self, node: &'a Node) -> Option<bool> {
        let Value::Bool(outcome) = self.value(node)? else {
            return None;
        };
        Some(outcome)
    }

    fn value(&mut self, node: &'a Node) -> Option<Value<'a>> {
        let value = self.displayed_value(node)?;
        Some(self.without_branch_name(value))
    }

    /// Evaluates a node, and keeps the name of a union's branch around the result.
    fn displayed_value(&mut self, node: &'a Node) -> Option<Value<'a>> {
        self.budget.spend(0).ok()?;

        let value = match node {
            Node::Null => Value::Null,
            Node::Bool(value) => Value::Bool(*value),
            Node::Number(text) => Value::Number(text),
            Node::Text(text) => Value::Text(text.into()),
            Node::Time(scale, nanos) => Value::Time(*scale, *nanos),
            Node::List(items) => Value::List(items),
            Node::Variable(index) => self.variables.get(*index)?.clone(),
            Node::Not(operand) => Value::Bool(!self.test(operand)?),
            Node::Has(field) => Value::Bool(self.value(field).is_some()),
            Node::Size(operand) => Value::Integer(match self.value(operand)? {
                Value::Text(text) => text.chars().count() as i128,
                other => self.items(&other)?.len() as i128,
            }),
            Node::Binary(operator, operands) => self.binary(*operator, operands)?,
        };

        self.pay(&value)?;
        Some(value)
    }

    fn binary(&mut self, operator: Operator, operands: &'a [Node; 2]) -> Option<Value<'a>> {
        let [left, right] = operands;
        let outcome = match operator {
            Operator::And => all(operands.iter().map(|operand| self.test(operand))),
            Operator::Or => any(operands.iter().map(|operand| self.test(operand))),
            Operator::All | Operator::Exists => {
                let list = self.value(left)?;
                let outcomes = self.items(&list)?.into_iter().map(|item| {
                    self.variables.push(item);
                    let outcome = self.test(right);
                    self.variables.pop();
                    outcome
                });
                if matches!(operator, Operator::All) {
                    all(outcomes)
                } else {
                    any(outcomes)
                }
            }
            Operator::Index => return self.index(left, right),
            Operator::In => {
                let wanted = self.value(left)?;
                let list = self.value(right)?;
                any(self
                    .items(&list)?
                    .iter()
                    .map(|item| self.pay(&wanted).and_then(|()| self.equals(&wanted, item))))
            }
            Operator::Equal => {
                let left = self.value(left)?;
                let right = self.value(right)?;
                self.equals(&left, &right)
            }
            Operator::Order(holds) => {
                let left = self.value(left)?;
                let right = self.value(right)?;
                self.compare(&left, &right).map(holds)
            }
            Operator::Text(holds) => {
                Some(holds(self.value(left)?.text()?, self.value(right)?.text()?))
            }
        };

        outcome.map(Value::Bool)
    }

    fn equals(&mut self, left: &Value<'_>, right: &Value<'_>) -> Option<bool> {
        let left = self.without_branch_name(left.clone());
        let right = self.without_branch_name(right.clone());

        if let Some(ordering) = self.compare_times(&left, &right) {
            return Some(ordering.is_eq());
        }

        let has_structure = matches!(left, Value::Raw(_)) || matches!(right, Value::Raw(_));
        match (left.text(), right.text()) {
            (Some(left), Some(right)) if has_structure && left != right => {
                with_stack(|| self.equal_elements(left, right))
            }
            _ => left.equals(&right),
        }
    }

    /// Compares two lists or objects by their elements, so that the order of members and the form of numbers do not count.
    fn equal_elements(&mut self, left: &str, right: &str) -> Option<bool> {
        self.budget.spend(left.len() + right.len()).ok()?;
        let Some(pairs) = json::pairs(left, right) else {
            return Some(false);
        };

        self.budget.spend(size_of_val(&pairs[..])).ok()?;
        all(pairs
            .into_iter()
            .map(|(left, right)| self.equals(&Value::of_json(left), &Value::of_json(right))))
    }

    fn compare(&self, left: &Value<'_>, right: &Value<'_>) -> Option<Ordering> {
        if let Some(ordering) = self.compare_times(left, right) {
            return Some(ordering);
        }
        if let (Some(left), Some(right)) = (left.number(), right.number()) {
            return Some(left.compare(&right));
        }
        if let (Value::Bool(left), Value::Bool(right)) = (left, right) {
            return Some(left.cmp(right));
        }

        // A timestamp's text sorts like its time, so it can be compared with "2026-11". A duration's text does not.
        if matches!(
            self.time(left).or_else(|| self.time(right)),
            Some((Scale::Duration, _))
        ) {
            return None;
        }
        Some(left.text()?.cmp(right.text()?))
    }

    /// Compares a time with another time, or with text such as `2026-01-01`. A number in quotes remains a number.
    fn compare_times(&self, left: &Value<'_>, right: &Value<'_>) -> Option<Ordering> {
        let left_time = self.time(left);
        let right_time = self.time(right);
        let (scale, _) = left_time.or(right_time)?;

        let nanos = |value: &Value<'_>, time: Option<(Scale, i128)>| match time {
            Some((own_scale, nanos)) if own_scale == scale => Some(nanos),
            None if value.number().is_none() => scale.parse(value.text()?),
            _ => None,
        };
        Some(nanos(left, left_time)?.cmp(&nanos(right, right_time)?))
    }

    /// Returns the scale and the nanoseconds of a value whose type is a time.
    fn time(&self, value: &Value<'_>) -> Option<(Scale, i128)> {
        match value {
            Value::Timestamp(millis) => Some(TimeType::Timestamp(MILLISECOND).time(*millis)),
            Value::Time(scale, nanos) => Some((*scale, *nanos)),
            Value::Number(number) => match self.mark(number)? {
                Mark::Count(kind) => Some(kind.time(number.parse().ok()?)),
                _ => None,
            },
            Value::Text(text) => match self.mark(text)? {
                Mark::TimeText(scale) => Some((scale, scale.parse(text)?)),
                _ => None,
            },
            _ => None,
        }
    }

    fn without_branch_name<'v>(&self, value: Value<'v>) -> Value<'v> {
        match self.branch(&value) {
            Some((_, inner)) => inner,
            None => value,
        }
    }

    /// Returns the name and the value of a union's branch, if the value is displayed with that name.
    fn branch<'v>(&self, value: &Value<'v>) -> Option<(String, Value<'v>)> {
        match *value {
            Value::Raw(object) if self.mark(object) == Some(Mark::Branch) => {
                json::only_member(object).map(|(name, inner)| (name, Value::of_json(inner)))
            }
            _ => None,
        }
    }

    fn mark(&self, slice: &str) -> Option<Mark> {
        let (part, position) = self.locate(slice)?;
        part.marks.value(position)
    }

    /// Returns the key or value whose text contains this slice, and the slice's position in that text.
    fn locate(&self, slice: &str) -> Option<(&'a Decoded<'a>, usize)> {
        let mut parts = self.parts.into_iter().flatten();
        parts.find_map(|part| Some((part, part.position_of(slice)?)))
    }

    /// Looks up a field, key or item. The displayed name of a union's branch may be part of the path, or be left out.
    fn index(&mut self, container: &'a Node, index: &'a Node) -> Option<Value<'a>> {
        let container = self.displayed_value(container)?;
        let index = self.value(index)?;
        let Some((name, inner)) = self.branch(&container) else {
            return self.element(&container, &index);
        };

        let element = self.element(&inner, &index);
        if element.is_none() && index.text() == Some(name.as_str()) {
            return Some(inner);
        }
        element
    }

    fn element(&mut self, container: &Value<'a>, index: &Value<'a>) -> Option<Value<'a>> {
        let found = match (container, index) {
            (&Value::Raw(object), Value::Text(name)) => self.field(object, name),
            (&Value::Raw(list), Value::Number(index)) if list.starts_with('[') => {
                json::items(list)?.into_iter().nth(index.parse().ok()?)
            }
            // The keys of a Protobuf map are displayed as strings, whatever their type.
            (&Value::Raw(map), Value::Number(key)) => json::member(map, key),
            (&Value::Raw(map), Value::Bool(key)) => json::member(map, &key.to_string()),
            (Value::Headers, Value::Text(wanted)) => return self.header(wanted),
            _ => None,
        };
        found.map(Value::of_json)
    }

    /// Finds a member by its displayed name, or else by its name in the `.proto` file.
    fn field(&mut self, object: &'a str, name: &str) -> Option<&'a str> {
        if let Some(found) = json::member(object, name) {
            return Some(found);
        }

        let (part, position) = self.locate(object)?;
        if self.field_error.is_none() && part.marks.value(position) == Some(Mark::UndecodedAny) {
            self.field_error = part.field_error();
        }

        let field = part.marks.message(position)?.get_field_by_name(name)?;
        json::member(object, field.json_name())
    }

    fn header(&self, wanted: &str) -> Option<Value<'a>> {
        let (_, value) = self.headers.iter().rfind(|(name, _)| *name == wanted)?;
        Some(value.map_or(Value::Null, |bytes| Value::Text(guess(bytes).text)))
    }

    /// Returns the items of a list, or the names in an object.
    fn items(&mut self, container: &Value<'a>) -> Option<Vec<Value<'a>>> {
        let items: Vec<_> = match *container {
            Value::List(nodes) => nodes
                .iter()
                .map(|node| self.value(node))
                .collect::<Option<_>>()?,
            Value::Raw(list) if list.starts_with('[') => {
                json::items(list)?.into_iter().map(Value::of_json).collect()
            }
            Value::Raw(object) => json::members(object)?
                .into_keys()
                .map(|name| Value::Text(name.into()))
                .collect(),
            Value::Headers => self
                .headers
                .iter()
                .map(|&(name, _)| Value::Text(name.into()))
                .collect(),
            Value::Null
            | Value::Bool(_)
            | Value::Integer(_)
            | Value::Timestamp(_)
            | Value::Time(..)
            | Value::Number(_)
            | Value::Text(_) => return None,
        };

        self.budget.spend(size_of_val(&items[..])).ok()?;
        Some(items)
    }

    fn pay(&mut self, value: &Value<'_>) -> Option<()> {
        let bytes = match value {
            Value::Number(text) | Value::Raw(text) => text.len(),
            Value::Text(text) => text.len(),
            Value::Headers => self.header_bytes,
            Value::Null
            | Value::Bool(_)
            | Value::Integer(_)
            | Value::Timestamp(_)
            | Value::Time(..)
            | Value::List(_) => 0,
        };
        self.budget.spend(bytes).ok()
    }
}

impl<'a> Value<'a> {
    fn of_part(part: &'a Decoded<'_>) -> Self {
        // Binary data that is shown as the hex digits 0010 is not the number ten.
        if part.format == Format::Hex {
            return Self::Raw(&part.text);
        }

        if part.is_json() {
            Self::of_json(&part.text)
        } else {
            Self::Text(Cow::Borrowed(&part.text))
        }
    }

    fn of_json(text: &'a str) -> Self {
        match text {
            "null" => Self::Null,
            "true" | "false" => Self::Bool(text == "true"),
            _ if text.starts_with(['{', '[']) => Self::Raw(text),
            _ => json::string(text).map_or(Self::Number(text), Self::Text),
        }
    }

    /// Text can be a number too: Avro's decimals and Protobuf's 64-bit integers are displayed in quotes.
    fn number(&self) -> Option<Decimal> {
        match self {
            Self::Integer(number) => Decimal::parse(&number.to_string()),
            Self::Timestamp(millis) => Decimal::parse(&millis.to_string()),
            Self::Number(text) => Decimal::parse(text),
            Self::Text(text) => Decimal::parse(text),
            Self::Null
            | Self::Bool(_)
            | Self::Time(..)
            | Self::Raw(_)
            | Self::List(_)
            | Self::Headers => None,
        }
    }

    fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            Self::Raw(text) => Some(text),
            Self::Null
            | Self::Bool(_)
            | Self::Integer(_)
            | Self::Timestamp(_)
            | Self::Time(..)
            | Self::Number(_)
            | Self::List(_)
            | Self::Headers => None,
        }
    }

    fn equals(&self, other: &Self) -> Option<bool> {
        Some(match (self, other) {
            (Self::Null, Self::Null) => true,
            (Self::Bool(left), Self::Bool(right)) => left == right,
            (Self::Text(_) | Self::Raw(_), Self::Text(_) | Self::Raw(_)) => {
                self.text() == other.text()
            }
            (Self::List(_), _) | (_, Self::List(_)) => return None,
            _ => self
                .number()
                .is_some_and(|number| Some(number) == other.number()),
        })
    }
}

/// As in CEL, one true outcome decides, even if others are unknown.
fn any(outcomes: impl Iterator<Item = Option<bool>>) -> Option<bool> {
    let mut result = Some(false);
    for outcome in outcomes {
        if outcome == Some(true) {
            return outcome;
        }
        result = result.and(outcome);
    }
    result
}

fn all(outcomes: impl Iterator<Item = Option<bool>>) -> Option<bool> {
    any(outcomes.map(|outcome| outcome.map(|holds| !holds))).map(|fails| !fails)
}
