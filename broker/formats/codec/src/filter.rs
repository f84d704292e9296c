//! Field filters, written in a subset of the Common Expression Language (CEL).
//!
//! The `cel` crate parses them. `evaluation` runs them on the displayed JSON, because CEL has no exact decimals, and
//! because the crate's interpreter would need each record converted to its own values.

mod evaluation;

use crate::limits::{FILTER_DEPTH_MAX, QUERY_BYTES_MAX};
use crate::time::{Scale, parse_zone};
use crate::{CodecError, DecodedRecord};
use cel::common::ast::{CallExpr, Expr, LiteralValue, operators};
use cel::parser::PrattParser;
use jiff::tz::TimeZone;
use raftline_schemas::limits::STACK_BYTES;
use std::cmp::Ordering;

/// A condition on a record, such as `value.status == "REFUNDED" && value.total > 100`.
#[derive(Clone, Debug)]
pub struct Filter(Node);

#[derive(Clone, Debug)]
enum Node {
    Null,
    Bool(bool),
    Number(String),
    Text(String),
    /// A `timestamp(...)` or `duration(...)`, in nanoseconds.
    Time(Scale, i128),
    /// An index into `VARIABLES`, followed by the variables of the enclosing loops.
    Variable(usize),
    Not(Box<Node>),
    Size(Box<Node>),
    Has(Box<Node>),
    List(Vec<Node>),
    Binary(Operator, Box<[Node; 2]>),
}

#[derive(Clone, Copy, Debug)]
enum Operator {
    And,
    Or,
    All,
    Exists,
    Index,
    In,
    Equal,
    Order(fn(Ordering) -> bool),
    Text(fn(&str, &str) -> bool),
}

impl Filter {
    /// Parses a filter.
    ///
    /// # Errors
    /// The filter is malformed, too long or too deeply nested, or uses an unknown name.
    pub fn parse(text: &str) -> Result<Self, CodecError> {
        Self::parse_in_zone(text, "UTC")
    }

    /// Works like [`Self::parse`], but a time without a zone is in `zone` if it is an argument of `timestamp()`, or is
    /// compared with the record's timestamp. If that zone is unknown, such a time needs its own.
    ///
    /// # Errors
    /// The text is not a valid condition.
    pub fn parse_in_zone(text: &str, zone: &str) -> Result<Self, CodecError> {
        let zone = parse_zone(zone);

        if text.len() > QUERY_BYTES_MAX {
            return Err(invalid(&format!(
                "it is longer than {QUERY_BYTES_MAX} bytes"
            )));
        }

        // The parser cuts an unexpected character after its first byte, which could panic. So it sees only ASCII.
        let escape = |letter: char| {
            if letter.is_ascii() {
                letter.to_string()
            } else {
                format!("\\U{:08x}", u32::from(letter))
            }
        };
        let text: String = text.chars().map(escape).collect();

        // The parser's limit does not count a chain such as `a.b.c`, whose tree is dropped recursively.
        stacker::grow(STACK_BYTES, || {
            let parsed = PrattParser::new()
                .max_recursion_depth(FILTER_DEPTH_MAX)
                .parse(&text);
            let parsed = parsed.map_err(|found| {
                let first = found.errors.first();
                let reason = first.map_or("syntax error", |error| &error.msg);
                invalid(&format!(
                    "{reason}. Write a condition such as value.status == \"PAID\" && value.total > 100"
                ))
            })?;

            match compile(&parsed.expr, &VARIABLES, zone.as_ref(), 0)? {
                Node::Null
                | Node::Number(_)
                | Node::Text(_)
                | Node::Time(..)
                | Node::List(_)
                | Node::Size(_) => Err(invalid("it is not a condition, such as value.total > 100")),
                condition => Ok(Self(condition)),
            }
        })
    }

    /// Returns true if the condition holds. A comparison with a missing field does not hold, nor does its negation.
    ///
    /// # Errors
    /// [`CodecError::OverBudget`] if the filter needs too much work for a record of this size.
    /// [`CodecError::Undecodable`] if the condition does not hold, and looked into a field that could not be decoded.
    pub fn matches(&self, record: &DecodedRecord<'_>) -> Result<bool, CodecError> {
        evaluation::matches(&self.0, record)
    }
}

fn compile(
    expression: &Expr,
    names: &[&str],
    zone: Option<&TimeZone>,
    depth: u16,
) -> Result<Node, CodecError> {
    if depth > FILTER_DEPTH_MAX {
        return Err(invalid(&format!(
            "it is nested more than {FILTER_DEPTH_MAX} levels deep"
        )));
    }

    let child = |child: &cel::IdedExpr| compile(&child.expr, names, zone, depth + 1);
    Ok(match expression {
        Expr::Literal(LiteralValue::Null) => Node::Null,
        Expr::Literal(LiteralValue::Boolean(value)) => Node::Bool(*value.inner()),
        Expr::Literal(LiteralValue::Int(value)) => Node::Number(value.inner().to_string()),
        Expr::Literal(LiteralValue::UInt(value)) => Node::Number(value.inner().to_string()),
        Expr::Literal(LiteralValue::Double(value)) => Node::Number(value.inner().to_string()),
        Expr::Literal(LiteralValue::String(value)) => Node::Text(value.inner().to_owned()),
        Expr::Ident(name) => Node::Variable(
            names
                .iter()
                .rposition(|known| known == name)
                .ok_or_else(|| {
                    invalid(&format!(
                        "`{name}` is unknown. Put text in quotes, or start with one of {}",
                        VARIABLES.join(", ")
                    ))
                })?,
        ),
        Expr::Select(select) => {
            let operands = [child(&select.operand)?, Node::Text(select.field.clone())];
            let field = Node::Binary(Operator::Index, operands.into());
            if select.test {
                Node::Has(field.into())
            } else {
                field
            }
        }
        // A list's items are evaluated where the list is used. In a loop variable, they could refer to themselves.
        Expr::List(list)
            if list
                .elements
                .iter()
                .any(|item| matches!(item.expr, Expr::List(_))) =>
        {
            return Err(invalid("a list cannot contain a list"));
        }
        Expr::List(list) => Node::List(list.elements.iter().map(child).collect::<Result<_, _>>()?),
        Expr::Call(CallExpr {
            func_name,
            target,
            args,
        }) => {
            let operands = target.as_deref().into_iter().chain(args).map(child);
            call(func_name, operands.collect::<Result<_, _>>()?, zone)?
        }
        // The parser expands `exists` and `all` to loops whose step is `result || test` or `result && test`.
        Expr::Comprehension(each) if each.iter_var2.is_none() => {
            let Expr::Call(step) = &each.loop_step.expr else {
                return Err(invalid(SUPPORTED));
            };
            let (operator, test) = match (step.func_name.as_str(), &step.args[..]) {
                (operators::LOGICAL_OR, [_, test]) => (Operator::Exists, test),
                (operators::LOGICAL_AND, [_, test]) => (Operator::All, test),
                _ => return Err(invalid(SUPPORTED)),
            };

            let names = [names, &[each.iter_var.as_str()]].concat();
            Node::Binary(
                operator,
                [
                    child(&each.iter_range)?,
                    compile(&test.expr, &names, zone, depth + 1)?,
                ]
                .into(),
            )
        }
        _ => return Err(invalid(SUPPORTED)),
    })
}

fn call(name: &str, mut operands: Vec<Node>, zone: Option<&TimeZone>) -> Result<Node, CodecError> {
    let operator = match name {
        operators::LOGICAL_NOT if operands.len() == 1 => {
            return Ok(Node::Not(operands.remove(0).into()));
        }
        "size" if operands.len() == 1 => return Ok(Node::Size(operands.remove(0).into())),
        "timestamp" => {
            return time(
                Scale::Instant,
                &operands,
                zone,
                r#"timestamp("2026-11-22T08:30:00Z")"#,
            );
        }
        "duration" => return time(Scale::Duration, &operands, zone, r#"duration("1m30s")"#),
        operators::NOT_EQUALS => {
            return Ok(Node::Not(call(operators::EQUALS, operands, zone)?.into()));
        }
        operators::LOGICAL_AND => Operator::And,
        operators::LOGICAL_OR => Operator::Or,
        operators::INDEX => Operator::Index,
        operators::IN => Operator::In,
        operators::EQUALS => Operator::Equal,
        operators::LESS => Operator::Order(Ordering::is_lt),
        operators::LESS_EQUALS => Operator::Order(Ordering::is_le),
        operators::GREATER => Operator::Order(Ordering::is_gt),
        operators::GREATER_EQUALS => Operator::Order(Ordering::is_ge),
        "contains" => Operator::Text(|text, part| text.contains(part)),
        "startsWith" => Operator::Text(|text, part| text.starts_with(part)),
        "endsWith" => Operator::Text(|text, part| text.ends_with(part)),
        _ => return Err(invalid(SUPPORTED)),
    };

    if !matches!(operator, Operator::In) && operands.iter().any(|it| matches!(it, Node::List(_))) {
        return Err(invalid("a list cannot be compared: use `in` or `size`"));
    }

    let is_timestamp = |node: &Node| matches!(node, Node::Variable(index) if VARIABLES.get(*index) == Some(&"timestamp"));
    if matches!(operator, Operator::Equal | Operator::Order(_)) && operands.iter().any(is_timestamp)
    {
        for operand in &mut operands {
            if matches!(operand, Node::Text(text) if Scale::Instant.parse(text).is_some()) {
                *operand = time(
                    Scale::Instant,
                    std::slice::from_ref(operand),
                    zone,
                    r#""2026-11-22T08:30:00Z""#,
                )?;
            }
        }
    }

    let operands = operands
        .try_into()
        .map_err(|_| invalid(&format!("`{name}` takes one argument")))?;
    Ok(Node::Binary(operator, operands))
}

fn time(
    scale: Scale,
    operands: &[Node],
    zone: Option<&TimeZone>,
    example: &str,
) -> Result<Node, CodecError> {
    if let [Node::Text(text)] = operands
        && let Some(nanos) = scale.parse_in_zone(text, zone)
    {
        return Ok(Node::Time(scale, nanos));
    }

    Err(invalid(&format!("expected a constant such as {example}")))
}

fn invalid(reason: &str) -> CodecError {
    CodecError::Filter(format!("the filter is invalid: {reason}"))
}

const VARIABLES: [&str; 7] = [
    "key",
    "value",
    "headers",
    "topic",
    "partition",
    "offset",
    "timestamp",
];
const SUPPORTED: &str = "use only comparisons, &&, ||, !, in, has, size, contains, startsWith, endsWith, exists, all, timestamp and duration";
