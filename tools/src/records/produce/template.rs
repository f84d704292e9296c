//! Generates input lines for `raftline produce --template`, by filling in the template's fields in double braces.

use crate::support::lines::LINE_BYTES_MAX;
use crate::support::{clock, time};
use rand::distr::{Alphanumeric, SampleString};

#[derive(Clone, Debug)]
pub(super) struct Template(Vec<TemplatePart>);

#[derive(Clone, Debug)]
enum TemplatePart {
    Text(String),
    Count,
    Time,
    UnixMs,
    Uuid,
    Random(usize),
}

pub(super) const HELP: &str = "Generate lines from this template instead of reading input. Fields: {{count}} (line number \
    from 1), {{time}}, {{unix_ms}}, {{uuid}} and {{random N}} (N letters and digits)";

impl Template {
    pub(super) fn parse(mut text: &str) -> Result<Self, String> {
        let mut parts = Vec::new();
        while let Some((before, rest)) = text.split_once("{{") {
            let (name, after) = rest
                .split_once("}}")
                .ok_or("the template has a `{{` without a closing `}}`")?;
            let field = field(name.trim()).ok_or_else(|| {
                format!("unknown field `{name}`: expected count, time, unix_ms, uuid or `random N`")
            })?;
            parts.extend([TemplatePart::Text(before.into()), field]);
            text = after;
        }

        parts.push(TemplatePart::Text(text.into()));
        Ok(Self(parts))
    }

    pub(super) fn fill(&self, count: u64) -> String {
        let filled = self.0.iter().map(|part| match part {
            TemplatePart::Text(text) => text.clone(),
            TemplatePart::Count => count.to_string(),
            TemplatePart::Time => time::format_time(clock::wall_ms()),
            TemplatePart::UnixMs => clock::wall_ms().to_string(),
            TemplatePart::Uuid => uuid::Builder::from_random_bytes(rand::random())
                .into_uuid()
                .to_string(),
            TemplatePart::Random(length) => Alphanumeric.sample_string(&mut rand::rng(), *length),
        });

        filled.collect()
    }
}

fn field(name: &str) -> Option<TemplatePart> {
    Some(match name {
        "count" => TemplatePart::Count,
        "time" => TemplatePart::Time,
        "unix_ms" => TemplatePart::UnixMs,
        "uuid" => TemplatePart::Uuid,
        _ => TemplatePart::Random(
            name.strip_prefix("random ")?
                .parse()
                .ok()
                .filter(|length| *length <= LINE_BYTES_MAX)?,
        ),
    })
}
