//! Compares the acknowledged records with those read back, record by record and byte for byte.

use super::load::{LineResult, PartitionHistory};
use bytes::Bytes;
use raftline_client::{Client, ConsumedRecord, ConsumerConfig, StartAt};
use raftline_proto::ids::{Offset, PartitionIndex};
use serde::Serialize;
use std::collections::{HashMap, HashSet};

/// The result of comparing the records read back with those sent. All counts except `read` and `unacknowledged_found`
/// must be 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Findings {
    /// The number of records read back.
    pub read: u64,
    /// Records that were acknowledged but are missing.
    pub lost: u64,
    /// Records that are stored more than once.
    pub duplicated: u64,
    /// The number of records that are stored out of order: they follow a record of their partition that was sent later.
    pub reordered: u64,
    /// Records with different bytes, or at a different offset than was acknowledged.
    pub altered: u64,
    /// Records that were never sent, or were reported as not stored.
    pub unexpected: u64,
    /// Records that are stored although their outcome was reported as unknown. This is allowed.
    pub unacknowledged_found: u64,
    /// Descriptions of the first few violations.
    pub examples: Vec<String>,
}

impl Findings {
    /// Returns true if no guarantee was violated.
    pub fn good(&self) -> bool {
        let Self {
            lost,
            duplicated,
            reordered,
            altered,
            unexpected,
            ..
        } = self;
        [lost, duplicated, reordered, altered, unexpected]
            .into_iter()
            .all(|count| *count == 0)
    }

    fn example(&mut self, text: impl FnOnce() -> String) {
        const EXAMPLES_MAX: usize = 10;
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(text());
        }
    }
}

/// The parts of a consumed record that the comparison needs.
#[derive(Clone, Debug)]
pub struct ReadBack {
    /// The record's offset in its partition.
    pub offset: Offset,
    /// The line number, parsed from the key.
    pub line: Option<usize>,
    /// The record's value, if any.
    pub value: Option<Bytes>,
}

impl From<ConsumedRecord> for ReadBack {
    fn from(record: ConsumedRecord) -> Self {
        let line = record
            .key
            .as_deref()
            .and_then(|key| std::str::from_utf8(key).ok()?.parse().ok());
        Self {
            offset: record.offset,
            line,
            value: record.value,
        }
    }
}

/// Reads a partition from its start to its current end.
///
/// # Errors
/// The partition cannot be read.
pub async fn read_back(
    client: &Client,
    topic: &str,
    partition: PartitionIndex,
) -> anyhow::Result<Vec<ReadBack>> {
    let end = client
        .admin()
        .offset(topic, partition, StartAt::End)
        .await?;
    let mut consumer = client.consumer(ConsumerConfig::default());
    consumer.assign(topic, partition, StartAt::Start);

    let mut found = Vec::new();
    while found
        .last()
        .is_none_or(|last: &ReadBack| last.offset.next() < end)
        && end > Offset::ZERO
    {
        found.push(ReadBack::from(consumer.next().await?));
    }

    Ok(found)
}

/// Compares the records read from one partition with the lines sent to it, and adds any violations to `findings`.
pub fn compare(
    history: &PartitionHistory,
    found: &[ReadBack],
    lines: &[Bytes],
    findings: &mut Findings,
) {
    let places: HashMap<usize, usize> = history
        .sent
        .iter()
        .enumerate()
        .map(|(place, (line, _))| (*line, place))
        .collect();

    let mut seen = HashSet::new();
    let mut furthest = None;
    findings.read += found.len() as u64;

    for (position, record) in found.iter().enumerate() {
        let offset = record.offset;
        if offset.get() != position as u64 {
            findings.altered += 1;
            findings.example(|| {
                format!(
                    "the offsets are not consecutive: offset {offset} was read where offset {position} was \
                     expected"
                )
            });
        }

        let Some((line, place)) = record
            .line
            .and_then(|line| Some((line, *places.get(&line)?)))
        else {
            findings.unexpected += 1;
            findings.example(|| {
                format!("the record at offset {offset} is unexpected: it was never sent to that partition")
            });
            continue;
        };

        if !seen.insert(line) {
            findings.duplicated += 1;
            findings.example(|| {
                format!("line {line} is doubled: it was read back a second time at offset {offset}")
            });
            continue;
        }

        if furthest.is_some_and(|furthest| place < furthest) {
            findings.reordered += 1;
            findings.example(|| {
                format!(
                    "line {line} is out of order: it is at offset {offset}, after lines that were sent later"
                )
            });
        }

        furthest = furthest.max(Some(place));
        match &history.sent[place].1 {
            LineResult::Stored(acknowledged) if *acknowledged != offset => {
                findings.altered += 1;
                findings.example(|| {
                    format!(
                        "the offset of line {line} was altered: the line was acknowledged at offset \
                         {acknowledged}, but read back at offset {offset}"
                    )
                });
            }
            LineResult::Stored(_) => {}
            LineResult::Unknown(_) => findings.unacknowledged_found += 1,
            LineResult::NotStored(why) => {
                findings.unexpected += 1;
                findings.example(|| {
                    format!(
                        "line {line} is unexpected: it was read back at offset {offset}, although the \
                         producer had reported that it was not stored. The producer's error was: {}",
                        why.split(". ").next().unwrap_or_default()
                    )
                });
            }
        }

        if record.value.as_ref() != Some(&lines[line]) {
            findings.altered += 1;
            findings.example(|| {
                format!(
                    "line {line} was altered: the bytes at offset {offset} differ from the bytes that were sent"
                )
            });
        }
    }

    for (line, fate) in &history.sent {
        if let LineResult::Stored(offset) = fate
            && !seen.contains(line)
        {
            findings.lost += 1;
            findings.example(|| {
                format!("line {line} is lost: it was acknowledged at offset {offset}, but was not read back")
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines() -> Vec<Bytes> {
        (0..5)
            .map(|number| Bytes::from(format!("line {number}")))
            .collect()
    }

    fn stored(offset: u64) -> LineResult {
        LineResult::Stored(Offset(offset))
    }

    fn found(offset: u64, line: usize) -> ReadBack {
        ReadBack {
            offset: Offset(offset),
            line: Some(line),
            value: Some(lines()[line].clone()),
        }
    }

    fn check(sent: Vec<(usize, LineResult)>, found: &[ReadBack]) -> Findings {
        let history = PartitionHistory {
            sent,
            ..PartitionHistory::default()
        };
        let mut findings = Findings::default();
        compare(&history, found, &lines(), &mut findings);
        findings
    }

    #[test]
    fn correct_log_has_no_findings() {
        let unknown = || LineResult::Unknown("no answer".into());
        let findings = check(
            vec![(0, stored(0)), (2, unknown()), (4, stored(1))],
            &[found(0, 0), found(1, 4)],
        );
        assert!(findings.good(), "{findings:?}");

        let findings = check(
            vec![(0, stored(0)), (2, unknown()), (4, stored(2))],
            &[found(0, 0), found(1, 2), found(2, 4)],
        );
        assert!(
            findings.good() && findings.unacknowledged_found == 1,
            "{findings:?}"
        );
    }

    #[test]
    fn every_kind_of_violation_is_found() {
        let both = || vec![(0, stored(0)), (1, stored(1))];
        assert_eq!(check(both(), &[found(0, 0)]).lost, 1);
        assert_eq!(
            check(both(), &[found(0, 0), found(1, 1), found(2, 1)]).duplicated,
            1
        );
        assert_eq!(check(both(), &[found(0, 1), found(1, 0)]).reordered, 1);
        assert_eq!(check(both(), &[found(0, 0), found(5, 1)]).altered, 2);

        let mut altered = found(1, 1);
        altered.value = Some(Bytes::from_static(b"line X"));
        assert_eq!(check(both(), &[found(0, 0), altered]).altered, 1);
        assert_eq!(
            check(both(), &[found(0, 0), found(1, 1), found(2, 3)]).unexpected,
            1
        );

        let refused = vec![(0, LineResult::NotStored("too large".into()))];
        assert_eq!(check(refused, &[found(0, 0)]).unexpected, 1);
    }
}
