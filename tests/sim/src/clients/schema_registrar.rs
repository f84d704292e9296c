//! A client that registers schemas as a broker would. It bases each change on the last known state of a subject, and
//! starts over if the subject has changed meanwhile. It also sometimes blocks or unblocks new versions of a subject.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftline_executor::payload::OutReply;
use raftline_proto::ids::{NodeId, SchemaId};
use raftline_proto::metadata::Schema;
use raftline_proto::time::Monotonic;
use raftline_shard::image::schemas::{Schemas, SubjectImage};
use raftline_shard::types::{
    ControllerCommand, ControllerError, ControllerReply, Reply, SchemaChange,
};

use super::{Call, ClientEnv, ClientOutput, Request};
use crate::random::Odds;

/// The subject names, which all schema-registering clients share so that their changes conflict.
const SUBJECTS: [&str; 2] = ["one", "two"];

/// Returns whether a subject is marked as accepting no new versions.
#[must_use]
pub fn is_closed(subject: &SubjectImage) -> bool {
    subject.configs.contains_key("closed")
}

/// A client that sends one schema change at a time.
#[derive(Debug)]
pub struct Registrar {
    /// The mean pause between two changes.
    pause: Duration,
    leader: Option<NodeId>,
    in_flight: Option<(u64, Monotonic, SchemaChange)>,
    next_tag: u64,
    /// The registrations that the controller acknowledged.
    acknowledged: Vec<Registered>,
}

#[derive(Debug)]
struct Registered {
    subject: String,
    version: u32,
    id: SchemaId,
    /// True once a node has published metadata that contains this registration.
    seen: bool,
}

impl Registered {
    /// Returns the schema id that the registry contents `schemas` hold for this registration's subject and version.
    fn found(&self, schemas: &Schemas) -> Option<SchemaId> {
        let subject = schemas.subject(&self.subject)?;
        subject
            .versions
            .get(&self.version)
            .map(|version| version.id)
    }

    fn describe(&self, found: Option<SchemaId>) -> String {
        let Self {
            subject,
            version,
            id,
            ..
        } = self;
        format!("version {version} of {subject} was told to be schema {id}, and is {found:?}")
    }
}

impl Registrar {
    #[must_use]
    pub const fn new(pause: Duration) -> Self {
        Self {
            pause,
            leader: None,
            in_flight: None,
            next_tag: 0,
            acknowledged: Vec::new(),
        }
    }

    pub(super) fn wake(&mut self, around: &mut ClientEnv<'_>, output: &mut ClientOutput) {
        output.violation = self.check_registrations(&around.schemas);
        if around.faults_ended {
            return;
        }

        if self
            .in_flight
            .as_ref()
            .is_none_or(|(_, since, _)| *since + around.timeout <= around.now)
        {
            let name = (*around.rng.pick(&SUBJECTS).expect("some")).to_owned();
            let subject = around
                .schemas
                .subject(&name)
                .map(|subject| SubjectImage::clone(subject))
                .unwrap_or_default();
            let change = change(name.clone(), &subject, around);
            let to = around.node_or_any(self.leader.take());

            self.next_tag += 1;
            self.in_flight = Some((self.next_tag, around.now, change.clone()));
            let judged = BTreeMap::from([(name, subject)]);
            let ask = Request::Controller(ControllerCommand::ChangeSchemas {
                expected_subjects: judged,
                change,
            });

            output.calls.push(Call {
                tag: self.next_tag,
                to,
                ask,
            });
        }

        output.wake_at(around.now + around.timeout);
    }

    /// Returns an error message if an acknowledged registration was visible earlier and has since changed or
    /// disappeared. A registration that is not visible yet is no error: the node that acknowledged it may have died
    /// before publishing its metadata, and other nodes publish it later.
    fn check_registrations(&mut self, schemas: &Schemas) -> Option<String> {
        self.acknowledged.iter_mut().find_map(|told| {
            let found = told.found(schemas);
            told.seen |= found == Some(told.id);
            (found != Some(told.id) && (told.seen || found.is_some())).then(|| told.describe(found))
        })
    }

    /// Returns an error message if `schemas` lacks an acknowledged registration. Call it only after the faults have
    /// stopped, since until then a registration may not be visible yet.
    #[must_use]
    pub fn missing(&self, schemas: &Schemas) -> Option<String> {
        let missing = self
            .acknowledged
            .iter()
            .find(|told| told.found(schemas) != Some(told.id));
        missing.map(|told| told.describe(told.found(schemas)))
    }

    pub(super) fn on_response(
        &mut self,
        tag: u64,
        reply: Option<OutReply>,
        around: &mut ClientEnv<'_>,
        output: &mut ClientOutput,
    ) {
        let Some((_, _, change)) = self.in_flight.take_if(|(asked, ..)| *asked == tag) else {
            return;
        };

        output.wake_at(around.now + around.rng.around(self.pause));
        let Some(OutReply::Shard(Reply::Controller(result))) = reply else {
            return;
        };

        match (result, change) {
            (
                Ok(ControllerReply::SchemaRegistered(id)),
                SchemaChange::Register {
                    subject, version, ..
                },
            ) => {
                self.acknowledged.push(Registered {
                    subject,
                    version,
                    id,
                    seen: false,
                });
            }
            (Ok(ControllerReply::Done), SchemaChange::Configure { .. }) => {}
            (Err(ControllerError::NotLeader { leader }), _) => self.leader = leader,
            // The next attempt starts from the subject's new state.
            (
                Err(
                    ControllerError::SchemasChanged
                    | ControllerError::OutcomeUnknown
                    | ControllerError::Busy,
                ),
                _,
            ) => {}
            (other, change) => {
                output.violation = Some(format!("who wants {change:?} is told {other:?}"));
            }
        }
    }
}

fn change(name: String, subject: &SubjectImage, around: &mut ClientEnv<'_>) -> SchemaChange {
    if is_closed(subject) || around.rng.hit(Odds::percent(15)) {
        let mut configs = subject.configs.clone();
        if configs.remove("closed").is_none() {
            configs.insert("closed".to_owned(), "true".to_owned());
        }
        return SchemaChange::Configure {
            subject: name,
            configs,
        };
    }

    let number = u8::try_from(around.rng.between(0, 30)).expect("small");
    let schema = Schema {
        language: "AVRO".to_owned(),
        text: format!("schema {number}"),
        references: Vec::new(),
        details: String::new(),
        digest: [number; 32],
    };

    let version = subject
        .versions
        .last_key_value()
        .map_or(1, |(last, _)| last + 1);

    SchemaChange::Register {
        subject: name,
        version,
        id: None,
        schema: Arc::new(schema),
    }
}
