//! Checks the replicated counter against a model that replays the committed log, and applies each command once.
//!
//! - Every replica has the model's state at its offset, and none fails.
//! - An acknowledged command was applied with that reply. A refused attempt never commits.
//! - A query returns a state of the model. A linearizable one is at least as recent as every earlier answer.
//! - The log is trimmed only below a complete snapshot, and starts at the last one in the end.

use std::collections::BTreeMap;

use raftline_applications::application::Position;
use raftline_applications::messages::{Answer, Command, ReadMode, Request, SessionId};
use raftline_applications::record::{LogRecord, Part};
use raftline_proto::ids::{GroupId, Offset};
use raftline_shard::types::RequestId;

use super::{Check, Ledger};
use crate::counter::Tally;
use crate::facts::counter::CounterFact;
use crate::facts::{CommandFact, Digest, Fact};

#[derive(Debug, Default)]
pub(super) struct CounterSafety {
    group: Option<GroupId>,
    /// The batches that leaders have sent to their logs, by hash.
    batches: BTreeMap<u64, Vec<LogRecord>>,
    /// The state after each committed record.
    states: Vec<Tally>,
    commands: BTreeMap<(SessionId, u64), Attempts>,
    floors: BTreeMap<SessionId, u64>,
    /// The unanswered requests, each with the value of `answered_count` at its arrival.
    requests: BTreeMap<RequestId, (Request, u64)>,
    /// The highest count in any answer.
    answered_count: u64,
    /// The offset and the next part number of the snapshot that is being written.
    next_part: Option<(Offset, u64)>,
    /// The offset of the last complete snapshot.
    snapshot: Option<Offset>,
}

/// The fate of one command's attempts.
#[derive(Debug, Default)]
struct Attempts {
    /// The number of attempts that have arrived, and are neither refused nor committed.
    open: u64,
    reply: Option<Tally>,
}

impl Check for CounterSafety {
    fn name(&self) -> &'static str {
        "the counter is exact"
    }

    fn observe(&mut self, fact: &Fact<'_>, _: &Ledger) -> Result<(), String> {
        match fact {
            Fact::Counter(fact) => self.observe_counter(*fact),
            Fact::FirstCommitted { group, entries, .. } => entries
                .iter()
                .try_for_each(|entry| self.commit(*group, entry)),
            Fact::FinalStart {
                life,
                group,
                start_offset,
            } if self.group == Some(*group) && self.snapshot != Some(*start_offset) => {
                Err(format!(
                    "{life} ends with a log from offset {start_offset}, but the last snapshot is at {:?}",
                    self.snapshot
                ))
            }
            _ => Ok(()),
        }
    }
}

impl CounterSafety {
    fn observe_counter(&mut self, fact: CounterFact<'_>) -> Result<(), String> {
        match fact {
            CounterFact::Appended { content, records } => {
                self.batches.insert(content, records.to_vec());
            }
            CounterFact::Asked(id, request) => {
                if let Request::Command(command) = request {
                    self.attempts(command).open += 1;
                }
                self.requests
                    .insert(id, (request.clone(), self.answered_count));
            }
            CounterFact::Answered(id, answer) => self.check_answer(id, answer)?,
            CounterFact::State {
                life,
                applied,
                tally,
            } => {
                let expected = self.state_below(applied);
                if tally.is_none() || tally != expected {
                    return Err(format!(
                        "{life} has {tally:?} at offset {applied}, but the log gives {expected:?}"
                    ));
                }
            }
            CounterFact::Failed(reason) => return Err(format!("a replica failed: {reason}")),
        }

        Ok(())
    }

    fn commit(&mut self, group: GroupId, entry: &Digest) -> Result<(), String> {
        if let Some(CommandFact::DeleteBelow(below)) = entry.told
            && self.group == Some(group)
            && Some(below) > self.snapshot
        {
            return Err(format!(
                "the log is trimmed below {below}, but the last snapshot is at {:?}",
                self.snapshot
            ));
        }

        let Some(records) = self.batches.get(&entry.content).cloned() else {
            return Ok(());
        };
        self.group = Some(group);

        for record in records {
            let offset = Offset(self.states.len() as u64);
            let mut tally = self.states.last().copied().unwrap_or_default();

            match record {
                LogRecord::OpenSession { .. } => {}
                LogRecord::Part(part) => self.count_part(&part),
                LogRecord::Command {
                    term,
                    time,
                    command,
                    ..
                } => {
                    self.close_attempt(&command)?;
                    let floor = self.floors.entry(command.session).or_default();
                    *floor = command.floor.max(*floor);

                    if !self.is_expired(&command) && self.attempts(&command).reply.is_none() {
                        tally = tally.after(Position { offset, term, time }, &command.bytes);
                        self.attempts(&command).reply = Some(tally);
                    }
                }
            }

            self.states.push(tally);
        }

        Ok(())
    }

    fn count_part(&mut self, part: &Part) {
        let is_in_order = part.number == 0 || self.next_part == Some((part.up_to, part.number));
        self.next_part = is_in_order.then_some((part.up_to, part.number + 1));

        if is_in_order && part.is_last() {
            self.snapshot = Some(part.up_to);
        }
    }

    fn check_answer(&mut self, id: RequestId, answer: &Answer) -> Result<(), String> {
        let (request, count_min) = self
            .requests
            .remove(&id)
            .ok_or("a request was answered twice")?;

        match (&request, answer) {
            (Request::Command(command), Answer::Unavailable | Answer::DiskFull) => {
                self.close_attempt(command)
            }
            (Request::Command(command), Answer::SequenceExpired) if self.is_expired(command) => {
                Ok(())
            }
            (Request::Command(command), Answer::Reply(reply)) => {
                let tally = self.note_reply(reply)?;
                let expected = self.attempts(command).reply;
                if expected != Some(tally) {
                    return Err(format!(
                        "{command:?} was acknowledged with {tally:?}, but the log gives {expected:?}"
                    ));
                }

                Ok(())
            }
            (Request::Query(mode, _), Answer::Reply(reply)) => {
                let tally = self.note_reply(reply)?;
                if tally != Tally::default() && !self.states.contains(&tally) {
                    return Err(format!("a query returned {tally:?}, which never existed"));
                }
                if *mode != ReadMode::Local && tally.count < count_min {
                    return Err(format!(
                        "a {mode:?} query returned the stale {tally:?} after a count of {count_min}"
                    ));
                }

                Ok(())
            }
            (Request::OpenSession { .. }, Answer::Session(_))
            | (_, Answer::Unavailable | Answer::DiskFull | Answer::Unknown) => Ok(()),
            _ => Err(format!("{request:?} was answered with {answer:?}")),
        }
    }

    fn note_reply(&mut self, reply: &[u8]) -> Result<Tally, String> {
        let tally = Tally::decode(reply).ok_or("a reply is malformed")?;
        self.answered_count = self.answered_count.max(tally.count);

        Ok(tally)
    }

    /// Counts an attempt as refused or committed. No attempt may be both.
    fn close_attempt(&mut self, command: &Command) -> Result<(), String> {
        let attempts = self.attempts(command);
        if attempts.open == 0 {
            return Err(format!("a refused attempt of {command:?} is committed"));
        }

        attempts.open -= 1;
        Ok(())
    }

    fn attempts(&mut self, command: &Command) -> &mut Attempts {
        self.commands
            .entry((command.session, command.sequence))
            .or_default()
    }

    fn is_expired(&self, command: &Command) -> bool {
        self.floors
            .get(&command.session)
            .is_some_and(|floor| command.sequence < *floor)
    }

    fn state_below(&self, offset: Offset) -> Option<Tally> {
        let states = self.states.get(..usize::try_from(offset.0).ok()?)?;
        Some(states.last().copied().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::fixtures::{GROUP, data, first_committed, life, must_fail, no_op};
    use bytes::Bytes;
    use raftline_applications::record::Eviction;
    use raftline_proto::ids::Term;
    use raftline_proto::time::Timestamp;

    const POSITION: Position = Position {
        offset: Offset(0),
        term: Term(1),
        time: Timestamp(5),
    };

    /// Checks that `ending` is rejected after two attempts of one command have committed.
    fn rejects(ending: &[Fact<'_>], words: &str) {
        let command = Command {
            session: SessionId(1),
            sequence: 0,
            floor: 0,
            bytes: Bytes::new(),
        };
        let request = Request::Command(command.clone());
        let record = LogRecord::Command {
            term: POSITION.term,
            time: POSITION.time,
            command,
            eviction: Eviction::RepliesOnly,
        };
        let records = [record.clone(), record];
        let entries = [data(1, 1, 0, 2)];

        let mut history = vec![
            Fact::Counter(CounterFact::Asked(RequestId(1), &request)),
            Fact::Counter(CounterFact::Asked(RequestId(2), &request)),
            Fact::Counter(CounterFact::Appended {
                content: entries[0].content,
                records: &records,
            }),
            first_committed(1, &entries),
        ];
        history.extend_from_slice(ending);

        must_fail(CounterSafety::default(), &history, words);
    }

    fn answered(id: u64, answer: &Answer) -> Fact<'_> {
        Fact::Counter(CounterFact::Answered(RequestId(id), answer))
    }

    #[test]
    fn rejects_a_command_that_is_applied_twice_or_although_refused() {
        let twice = Tally::default().after(POSITION, &[]).after(POSITION, &[]);
        let state = CounterFact::State {
            life: life(1),
            applied: Offset(2),
            tally: Some(twice),
        };

        rejects(&[Fact::Counter(state)], "the log gives");
        rejects(
            &[answered(2, &Answer::Reply(twice.encode()))],
            "acknowledged",
        );
        rejects(&[answered(2, &Answer::Unavailable)], "refused");
    }

    #[test]
    fn rejects_a_stale_query() {
        let reply = Answer::Reply(Tally::default().after(POSITION, &[]).encode());
        let stale = Answer::Reply(Tally::default().encode());
        let query = Request::Query(ReadMode::ReadIndex, Bytes::new());
        let asked = Fact::Counter(CounterFact::Asked(RequestId(3), &query));

        rejects(&[answered(2, &reply), asked, answered(3, &stale)], "stale");
    }

    #[test]
    fn rejects_an_early_trim_and_a_missing_one() {
        let trim = Digest {
            told: Some(CommandFact::DeleteBelow(Offset(1))),
            ..no_op(1, 2, 2)
        };
        let end = Fact::FinalStart {
            life: life(1),
            group: GROUP,
            start_offset: Offset(0),
        };

        rejects(&[first_committed(1, &[trim])], "is trimmed");
        rejects(&[end], "ends with");
    }
}
