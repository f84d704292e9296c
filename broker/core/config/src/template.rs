//! Text with placeholders for the values that differ between the brokers of a cluster, such as `kafka-{id}.example.com`.
//! A template can be filled in for one broker, or matched against a name to find out which broker that name belongs to.

use raftline_proto::ids::NodeId;

/// Text with the placeholders `{id}`, `{id+N}`, `{id-N}`, `{rack}` and `{hostname}`. Any other braces are plain text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Template(Vec<Part>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Literal(char),
    /// The node id plus this offset.
    Id(i64),
    Rack,
    Hostname,
}

/// The values of the placeholders, as far as they are known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Placeholders {
    pub(crate) id: Option<NodeId>,
    pub(crate) rack: Option<String>,
    pub(crate) hostname: Option<String>,
}

impl Template {
    pub(crate) fn parse(mut text: &str) -> Self {
        let mut parts = Vec::new();
        while let Some(first) = text.chars().next() {
            let (part, rest) =
                placeholder(text).unwrap_or((Part::Literal(first), &text[first.len_utf8()..]));
            parts.push(part);
            text = rest;
        }
        Self(parts)
    }

    /// Parses a pattern for host names. Returns `None` if it repeats a placeholder, contains `{hostname}`, or has a
    /// character that no name in a certificate can have.
    pub(crate) fn parse_host_pattern(text: &str) -> Option<Self> {
        let pattern = Self::parse(text);
        let is_legal = |part: &Part| match part {
            Part::Literal(letter) => letter.is_ascii_alphanumeric() || "-._*".contains(*letter),
            Part::Id(_) | Part::Rack => true,
            Part::Hostname => false,
        };

        let ids = pattern
            .0
            .iter()
            .filter(|part| matches!(part, Part::Id(_)))
            .count();
        let racks = pattern.0.iter().filter(|part| **part == Part::Rack).count();

        ((1..=255).contains(&text.len())
            && pattern.0.iter().all(is_legal)
            && ids <= 1
            && racks <= 1)
            .then_some(pattern)
    }

    pub(crate) fn has_placeholders(&self) -> bool {
        self.0.iter().any(|part| !matches!(part, Part::Literal(_)))
    }

    pub(crate) fn has_rack(&self) -> bool {
        self.0.contains(&Part::Rack)
    }

    /// Replaces the placeholders. The error is the name of an option whose value is needed but not known.
    pub(crate) fn fill(&self, values: &Placeholders) -> Result<String, &'static str> {
        let text = |part: &Part| match part {
            Part::Literal(letter) => Ok(letter.to_string()),
            Part::Id(offset) => values
                .id
                .map(|id| (i64::from(id.0) + offset).to_string())
                .ok_or("node-id"),
            Part::Rack => values.rack.clone().ok_or("rack"),
            Part::Hostname => values.hostname.clone().ok_or("hostname"),
        };
        self.0.iter().map(text).collect()
    }

    /// Matches a whole name, ignoring case, and returns the id and the rack in it. A rack contains no dot. An id must be
    /// at least 1.
    pub(crate) fn capture(&self, name: &str) -> Option<Placeholders> {
        capture(&self.0, name)
    }
}

/// Splits a leading placeholder from the text after it.
fn placeholder(text: &str) -> Option<(Part, &str)> {
    let (name, rest) = text.strip_prefix('{')?.split_once('}')?;
    let part = match name {
        "id" => Part::Id(0),
        "rack" => Part::Rack,
        "hostname" => Part::Hostname,
        _ => {
            let offset = name
                .strip_prefix("id")
                .filter(|offset| offset.starts_with(['+', '-']))?;
            Part::Id(offset.parse::<i32>().ok()?.into())
        }
    };

    Some((part, rest))
}

fn capture(parts: &[Part], name: &str) -> Option<Placeholders> {
    let Some((part, later)) = parts.split_first() else {
        return name.is_empty().then(Placeholders::default);
    };

    let mut splits = (1..=name.len()).filter_map(|length| name.split_at_checked(length));
    match part {
        Part::Literal(letter) => capture(
            later,
            name.strip_prefix(|found: char| found.eq_ignore_ascii_case(letter))?,
        ),
        Part::Id(offset) => splits.find_map(|(digits, rest)| {
            let number: u32 = digits.parse().ok().filter(|_| !digits.starts_with('+'))?;
            let id = u32::try_from(i64::from(number) - offset)
                .ok()
                .filter(|id| *id >= 1)?;
            Some(Placeholders {
                id: Some(NodeId(id)),
                ..capture(later, rest)?
            })
        }),
        Part::Rack => splits
            .take_while(|(rack, _)| !rack.ends_with('.'))
            .find_map(|(rack, rest)| {
                Some(Placeholders {
                    rack: Some(rack.to_owned()),
                    ..capture(later, rest)?
                })
            }),
        Part::Hostname => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_filled_and_other_braces_stay() {
        let values = Placeholders {
            id: Some(NodeId(3)),
            rack: None,
            hostname: Some("h".to_owned()),
        };
        let fill = |text| Template::parse(text).fill(&values);
        assert_eq!(
            fill("{hostname}-{id-1}:{id+9091}/{id}").unwrap(),
            "h-2:9094/3"
        );
        assert_eq!(fill("{ä}{id5}{{id}}{id+}{").unwrap(), "{ä}{id5}{3}{id+}{");
        assert_eq!(fill("{rack}"), Err("rack"));
    }

    #[test]
    fn a_name_reveals_its_id_and_rack() {
        for (pattern, name, expected) in [
            ("kafka-{id}", "KAFKA-012", Some((12, None))),
            ("kafka-{id-1}", "kafka-0", Some((1, None))),
            (
                "{rack}-{id}.lan",
                "eu-west-1a-7.lan",
                Some((7, Some("eu-west-1a"))),
            ),
            ("kafka-{id}", "kafka-0", None),
            ("kafka-{id}", "kafka-+1", None),
            ("kafka-{id}", "kafka-1x", None),
            ("kafka-{id}", "kafka-", None),
            ("kafka-{id-1}", "kafka-4294967295", None),
            ("{id}.{rack}", "1.a.b", None),
        ] {
            let found = Template::parse_host_pattern(pattern).unwrap().capture(name);
            let found = found
                .as_ref()
                .map(|found| (found.id.unwrap().0, found.rack.as_deref()));
            assert_eq!(found, expected, "{pattern} on {name}");
        }

        for pattern in ["", "{id}{id}", "{hostname}", "a-{ID}", "a b"] {
            assert_eq!(Template::parse_host_pattern(pattern), None, "{pattern}");
        }
    }
}
