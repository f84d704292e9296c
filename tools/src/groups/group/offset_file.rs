//! Parses the input of `raftline group import`: CSV as Kafka's tool or a spreadsheet writes it, JSON, or the
//! table that `kafka-consumer-groups --describe` prints.

use crate::support::failure::{Code, OrCode as _, fail, failure, require};
use anyhow::Context as _;
use raftline_client::TopicPartition;
use raftline_proto::ids::{Offset, PartitionIndex};
use raftline_text::describe_json_error;
use serde_json::Value;
use std::collections::BTreeMap;

type Offsets = BTreeMap<TopicPartition, Offset>;

const COLUMNS: [&str; 3] = ["topic", "partition", "offset"];
const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];

/// Parses exported offsets as CSV, JSON or a table, and fails if there are none. Errors name the line, or the entry of
/// a JSON list.
pub(super) fn parse(text: &str) -> anyhow::Result<Offsets> {
    let offsets = if text.trim_start().starts_with(['[', '{']) {
        parse_json(text)?
    } else if text.lines().any(|line| table_columns(line).is_some()) {
        parse_table(text)?
    } else {
        parse_csv(text)?
    };
    require!(
        !offsets.is_empty(),
        Code::InvalidInput,
        "nothing to import: expected lines in the format of `raftline group export GROUP`"
    );
    Ok(offsets)
}

/// Parses offsets from a JSON list of objects, or from one object after another.
fn parse_json(text: &str) -> anyhow::Result<Offsets> {
    let mut entries = Vec::new();
    for value in serde_json::Deserializer::from_str(text).into_iter() {
        match value.map_err(|error| {
            failure!(Code::InvalidInput, "{}", describe_json_error(text, &error))
        })? {
            Value::Array(list) => entries.extend(list),
            single => entries.push(single),
        }
    }

    let mut offsets = Offsets::new();
    for (number, entry) in (1..).zip(&entries) {
        let [topic, partition, offset] = COLUMNS.map(|name| match &entry[name] {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        });
        insert(&mut offsets, [&topic, &partition, &offset])
            .with_context(|| format!("entry {number}"))?;
    }

    Ok(offsets)
}

/// Parses a table whose columns are aligned with spaces. Notices may precede its header.
fn parse_table(text: &str) -> anyhow::Result<Offsets> {
    let mut offsets = Offsets::new();
    let mut header = None;
    let mut has_groups = false;
    let mut first_group = None;

    for (number, line) in (1..).zip(text.lines()) {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let Some(&first) = fields.first() else {
            continue;
        };
        if let Some(columns) = table_columns(line) {
            header = Some(columns);
            has_groups = first.eq_ignore_ascii_case("group");
            continue;
        }
        let Some(columns) = header else {
            continue;
        };

        let row = columns.map(|column| fields.get(column).copied().unwrap_or_default());
        // A dash stands for a partition without a committed offset.
        if row[2] != "-" {
            insert(&mut offsets, row).with_context(|| format!("line {number}"))?;
        }

        let group = *first_group.get_or_insert(first);
        require!(
            !has_groups || group == first,
            Code::InvalidInput,
            "line {number} belongs to group `{first}`, but earlier lines to `{group}`: describe only one group"
        );
    }

    Ok(offsets)
}

/// Returns the position of each of the required [`COLUMNS`], if the line is the header of a table and not of CSV.
fn table_columns(line: &str) -> Option<[usize; 3]> {
    if line.contains(SEPARATORS) || line.trim_start().starts_with('#') {
        return None;
    }

    let fields: Vec<&str> = line.split_whitespace().collect();
    header_columns(&fields)
}

fn parse_csv(text: &str) -> anyhow::Result<Offsets> {
    let is_blank = |line: &str| {
        line.chars()
            .all(|c| c.is_whitespace() || c == '"' || SEPARATORS.contains(&c))
    };

    // Excel starts a file with `sep=;` to name its separator.
    let is_comment = |line: &str| line.starts_with('#') || line.starts_with("sep=");
    let mut lines: Vec<(usize, &str)> = (1..)
        .zip(text.lines())
        .map(|(number, line)| (number, line.trim_start_matches('\u{feff}')))
        .filter(|(_, line)| !is_blank(line) && !is_comment(line.trim_start()))
        .collect();

    // Topic names contain no separator, so the first one in a line is the right one.
    let separator_of = |line: &str| line.chars().find(|c| SEPARATORS.contains(c)).unwrap_or(',');
    let fields_of = |line| split(line, separator_of(line));

    // Titles may precede a header. A row with two numbers is never skipped as one.
    let titles = lines.iter().take_while(|(_, line)| {
        let fields = fields_of(line);
        header_columns(&fields).is_none()
            && fields
                .iter()
                .filter(|field| field.parse::<f64>().is_ok())
                .count()
                < 2
    });
    let titles = titles.count();

    if lines
        .get(titles)
        .is_some_and(|(_, line)| header_columns(&fields_of(line)).is_some())
    {
        lines.drain(..titles);
    }

    let separator = lines.first().map_or(',', |(_, line)| separator_of(line));
    let mut offsets = Offsets::new();
    let mut header = None;
    for (number, line) in lines {
        let mut fields = split(line, separator);
        if let Some(columns) = header_columns(&fields) {
            header = Some((columns, fields.len()));
            continue;
        }

        let (columns, width) = header.unwrap_or(([0, 1, 2], COLUMNS.len()));
        while fields.len() > width && fields.last() == Some(&"") {
            fields.pop();
        }

        // A surplus field may be the rest of a number, as in `1,200`.
        require!(
            fields.len() == width,
            Code::InvalidInput,
            "line {number} is not TOPIC,PARTITION,OFFSET: expected {width} fields, found {}",
            fields.len()
        );

        insert(&mut offsets, columns.map(|column| fields[column]))
            .with_context(|| format!("line {number}"))?;
    }

    Ok(offsets)
}

/// Splits a CSV line at the separators outside double quotes, and removes the quotes and surrounding whitespace from
/// each field.
fn split(line: &str, separator: char) -> Vec<&str> {
    let mut is_quoted = false;
    let fields = line.split(|character| {
        is_quoted ^= character == '"';
        character == separator && !is_quoted
    });
    fields
        .map(|field| field.trim().trim_matches('"').trim())
        .collect()
}

/// Returns the position of each of the required [`COLUMNS`] among `fields`, or `None` if the fields are not a header
/// row.
fn header_columns(fields: &[&str]) -> Option<[usize; 3]> {
    let position = |names: &[&str]| {
        fields.iter().position(|field| {
            let letters = field.replace([' ', '-', '_'], "");
            names.iter().any(|name| letters.eq_ignore_ascii_case(name))
        })
    };

    Some([
        position(&["topic"])?,
        position(&["partition"])?,
        position(&["offset", "currentoffset", "committedoffset"])?,
    ])
}

fn insert(offsets: &mut Offsets, fields: [&str; 3]) -> anyhow::Result<()> {
    if let Some((column, _)) = COLUMNS
        .iter()
        .zip(fields)
        .find(|(_, field)| field.is_empty())
    {
        fail!(Code::InvalidInput, "the {column} is missing");
    }

    let [topic, partition, offset] = fields;
    require!(
        topic
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-')),
        Code::InvalidInput,
        "`{}` is not a topic name: use letters, digits, dots, underscores and dashes",
        topic.escape_default()
    );

    let partition = TopicPartition::new(topic, PartitionIndex(number("partition", partition)?));
    let offset = Offset(number("offset", offset)?);
    require!(
        offsets.insert(partition.clone(), offset).is_none(),
        Code::InvalidInput,
        "{partition} is listed twice"
    );

    Ok(())
}

/// Parses a whole number from a CSV field. Accepts `4.0`, which is how pandas writes whole numbers. Rejects `1.200` and
/// `1,200`, whose meaning depends on the locale, and `1.2E+3`, which may have lost digits.
fn number<T: std::str::FromStr>(column: &str, field: &str) -> anyhow::Result<T> {
    field.strip_suffix(".0").unwrap_or(field).parse().ok().with_context(|| {
        format!(
            "the {column} `{field}` is not a whole number of 0 or more: write only digits, without separators"
        )
    }).or_code(Code::InvalidInput)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spreadsheet_and_json_forms_give_the_same_offsets() {
        let expected = parse("off,0,4\noff,1,1200\n").unwrap();
        assert_eq!(
            expected.values().collect::<Vec<_>>(),
            [&Offset(4), &Offset(1200)]
        );

        for text in [
            "topic,partition,offset\r\noff,0,4\r\noff,1,1200\r\n,,\r\n",
            "Offsets of billing;;\nMonday, 2026\ntopic;partition;offset\noff;0.0;4.0\noff;1.0;1200.0\n",
            "sep=;\noff;0;4\noff;1;1200",
            "# saved on Monday, by hand\noff\t0\t4\t\n\noff\t1\t1200\t\n",
            "\"off\", \"0\", \"4\"\n\"off\", \"1\", \"1200\"\n",
            "Note,CURRENT-OFFSET,Topic,Partition\n\"a, b\",4,off,0\n,1200,off,1\n",
            "\nConsumer group 'g' has no active members.\n\n\
             GROUP  TOPIC  PARTITION  CURRENT-OFFSET  LOG-END-OFFSET  LAG  CONSUMER-ID  HOST  CLIENT-ID\n\
             g      off    0          4               9               5    -            -     -\n\
             g      off    2          -               9               -    c-1          /h    my client\n\
             g      off    1          1200            1300            100  -            -     -\n",
            "TOPIC PARTITION CURRENT-OFFSET LOG-END-OFFSET\r\noff 0 4 9\r\noff 1 1200 1300\r\n",
            r#"[{"topic":"off","partition":0,"offset":4},{"topic":"off","partition":"1","offset":"1200"}]"#,
            "{\"topic\":\"off\",\"partition\":0,\"offset\":4}\n{\"topic\":\"off\",\"partition\":1,\"offset\":1200}\n",
        ] {
            assert_eq!(parse(text).expect(text), expected, "{text}");
        }
    }

    #[test]
    fn ambiguous_input_is_rejected_with_its_line_and_cause() {
        for (text, expected) in [
            (
                "off,0,4\noff,1,1,200\n",
                "line 2 is not TOPIC,PARTITION,OFFSET: expected 3 fields, found 4",
            ),
            (
                "off,0,4\noff,1,\"1,200\"\n",
                "line 2: the offset `1,200` is not a whole number",
            ),
            ("off;1;1.200\n", "line 1: the offset `1.200`"),
            ("off,0,4\n\noff,0,5\n", "line 3: off/0 is listed twice"),
            (
                "off\u{200b},0,4\n",
                r"line 1: `off\u{200b}` is not a topic name",
            ),
            (
                "[\n{\"topic\": \"off\"},\n]",
                "invalid JSON: trailing comma at line 2",
            ),
            (
                r#"[{"partition": 0, "offset": 4}]"#,
                "entry 1: the topic is missing",
            ),
            (
                "GROUP TOPIC PARTITION CURRENT-OFFSET\na off 0 4\nb off 1 5\n",
                "line 3 belongs to group `b`, but earlier lines to `a`",
            ),
            (
                "GROUP TOPIC PARTITION CURRENT-OFFSET\na off 0\n",
                "line 2: the offset is missing",
            ),
            ("topic,partition,offset\n", "nothing to import"),
        ] {
            let message = format!("{:#}", parse(text).expect_err(text));
            assert!(message.starts_with(expected), "{message}");
        }
    }
}
