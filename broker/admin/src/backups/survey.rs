//! Compares the brokers' buckets and options, while this broker is the controller (docs/internals/tiering.md).
//!
//! The controller asks all brokers one [`Question`], which also carries its conclusions. It repeats the question until
//! the answers change it no further.

mod adoption;
mod comparison;
mod ownership;
mod warnings;

use super::host::Host;
use super::limits::{
    EARLY_SURVEY_INTERVAL, SEARCH_INTERVAL, SURVEY_INTERVAL, SURVEY_WAIT, UNDECIDED_TIME_MAX,
};
use crate::OperationError;
use comparison::{Answers, Comparison};
use futures_util::future::join_all;
use ownership::{Ownership, UNKNOWN_CAUSE};
use raftline_collections::CollectOrdered;
use raftline_proto::backups::{BackupState, BucketId};
use raftline_proto::ids::NodeId;
use raftline_proto::time::Monotonic;
use raftline_services::inquiry::survey::{BackupOptions, Origin, Question, Report};
use raftline_services::inquiry::{Inquiry, InquiryError};
use raftline_services::tiering::guard::COPY_ADVICE;
use raftline_services::tiering::status::BackupSummary;
use raftline_services::tiering::warnings::SurveyWarnings;
use raftline_tiering::backup::cut::{BackupHost, Interruption};
use std::collections::BTreeSet;
use tokio::sync::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::time::sleep;

/// The state of the surveys during one term.
#[derive(Default)]
pub(super) struct Survey {
    /// `None` until the controller has confirmed its metadata. It is locked during a survey.
    memory: Mutex<Option<Memory>>,
    pub state_changes: Mutex<()>,
}

/// Whether the brokers are known to share the cluster's bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Agreement {
    Reached,
    /// The text has the cause and the next step, and can follow "because".
    Pending(String),
}

struct Memory {
    question: Question,
    excluded: BTreeSet<NodeId>,
    searched_at: Monotonic,
    /// Since when the agreement has been waiting for brokers or partitions that may just be starting.
    undecided_since: Option<Monotonic>,
    /// The reason why the bucket was not adopted, and the time of the next attempt.
    refusal: Option<(String, Monotonic)>,
    /// Whether the last attempt at a first adoption found uploads, and no reason to refuse.
    has_intact_uploads: bool,
}

/// The outcome of one round of answers.
enum Verdict {
    /// No broker has a bucket, and the cluster needs none.
    Unused,
    Agreed,
    /// The cause needs an operator.
    Refused(String),
    /// The cause may pass within seconds.
    Undecided(String),
}

impl Host<'_> {
    /// Surveys the brokers until the term ends.
    pub(super) async fn run_surveys(&self) {
        loop {
            let mut pause = SURVEY_INTERVAL;

            match self.memory().await {
                Ok(mut memory) => {
                    let now = self.now().monotonic;
                    if now.since(memory.searched_at) >= SEARCH_INTERVAL {
                        memory.search_again(now);
                    }
                    Box::pin(self.survey(&mut memory)).await;

                    if memory
                        .undecided_since
                        .is_some_and(|since| now.since(since) < UNDECIDED_TIME_MAX)
                    {
                        pause = EARLY_SURVEY_INTERVAL;
                    }
                }
                Err(_) => pause = EARLY_SURVEY_INTERVAL,
            }

            sleep(pause).await;
        }
    }

    /// Has every broker look into its bucket now. Afterwards the brokers also have the current settings.
    pub(super) async fn renew_survey(&self) -> Agreement {
        let mut memory = match self.memory().await {
            Ok(memory) => memory,
            Err(error) => return Agreement::Pending(error.to_string()),
        };
        memory.search_again(self.now().monotonic);
        memory.refusal = None;
        memory.has_intact_uploads = false;

        match Box::pin(self.survey(&mut memory)).await {
            Verdict::Unused | Verdict::Agreed => Agreement::Reached,
            Verdict::Refused(cause) | Verdict::Undecided(cause) => Agreement::Pending(cause),
        }
    }

    /// Locks the survey's state. A new controller continues from the metadata.
    async fn memory(&self) -> Result<MappedMutexGuard<'_, Memory>, OperationError> {
        let mut memory = self.survey.memory.lock().await;

        if memory.is_none() {
            let image = self
                .confirmed_image()
                .await
                .filter(|image| image.cluster.is_some());
            let state = BackupState::clone(&image.ok_or(Interruption::Deposed)?.backups);

            *memory = Some(Memory::new(self.term.0, &state, self.now().monotonic));
        }

        MutexGuard::try_map(memory, Option::as_mut).map_err(|_| Interruption::Deposed.into())
    }

    async fn survey(&self, memory: &mut Memory) -> Verdict {
        let deadline = self.service.clock.after(SURVEY_WAIT);

        loop {
            let answers = self.gather(memory, deadline).await;
            let asked = memory.question.clone();
            let comparison = answers.compare(&asked.search);

            let verdict = match self.conclude(memory, &answers, &comparison).await {
                Ok(verdict) => verdict,
                Err(error) => Verdict::Undecided(error.to_string()),
            };

            if memory.question == asked || self.now().monotonic >= deadline {
                self.publish(memory, &answers, &comparison, &verdict);
                return verdict;
            }
        }
    }

    /// Asks until every broker has looked for the current probe of every other, or until the deadline. A broker whose
    /// probe was not sought yet then counts as pending.
    async fn gather(&self, memory: &mut Memory, deadline: Monotonic) -> Answers {
        memory.question.search.is_allowed = true;

        loop {
            let mut answers = self.ask_brokers(&memory.question).await;
            let probes = &mut memory.question.search.probes;
            let image = self.service.view.image();

            let fresh = answers.take_new_probes(probes);
            probes.extend(fresh);
            probes.retain(|node, _| {
                image.brokers.contains_key(&NodeId(*node)) || NodeId(*node) == self.service.node
            });

            if !answers.is_pending() || self.now().monotonic >= deadline {
                return answers;
            }
        }
    }

    async fn ask_brokers(&self, question: &Question) -> Answers {
        let service = self.service;
        let image = service.view.image();
        let mut nodes: BTreeSet<NodeId> = image.brokers.keys().copied().collect_set();
        nodes.insert(service.node);

        let founders = service.identity.members();
        let mut answers = Answers {
            expected: image.brokers_expected(&founders).max(nodes.len()),
            ..Answers::default()
        };

        let calls: Vec<_> = nodes
            .iter()
            .map(|node| self.ask_for_report(*node, question))
            .collect();
        for (node, answer) in nodes.iter().zip(join_all(calls).await) {
            if let Ok(report) = answer {
                answers.reports.insert(*node, report);
            }
        }

        answers
    }

    async fn ask_for_report(
        &self,
        node: NodeId,
        question: &Question,
    ) -> Result<Report, InquiryError> {
        let service = self.service;
        if node == service.node {
            return Ok(service.tiering.answer(question.clone()).await);
        }

        let inquiry = Inquiry::Survey(Box::new(question.clone()));
        let (report, _) = service.forwarder.inquire(node, inquiry).await?;
        Ok(report)
    }

    /// Draws the conclusions from the answers, and stores them in the metadata and in the next question.
    async fn conclude(
        &self,
        memory: &mut Memory,
        answers: &Answers,
        comparison: &Comparison,
    ) -> Result<Verdict, OperationError> {
        let image = self.service.view.image();
        let options = &mut memory.question.backup_options;
        options.retain(|node, _| image.brokers.contains_key(&NodeId(*node)));

        for (node, report) in &answers.reports {
            options.remove(&node.0);
            options.extend(
                report
                    .bucket
                    .as_ref()
                    .map(|bucket| (node.0, bucket.backup_options)),
            );
        }

        let ownership = memory.note_origin(answers, self.now().monotonic);
        memory
            .excluded
            .retain(|node| image.brokers.contains_key(node));
        comparison.update_exclusions(&mut memory.excluded);

        let mut bucket = memory.question.search.marker.map(BucketId);
        if answers.has_given_up_bucket() {
            bucket = None;
        }
        self.store_conclusions(memory, bucket).await?;

        let is_unused = bucket.is_none() && memory.question.backup_options.is_empty();
        let verdict = if is_unused {
            Verdict::Unused
        } else if ownership == Ownership::Copy {
            Verdict::Refused(COPY_ADVICE.to_owned())
        } else if ownership == Ownership::Unknown {
            Verdict::Undecided(UNKNOWN_CAUSE.to_owned())
        } else if let Some(obstacle) = warnings::obstacle(answers, comparison, bucket) {
            obstacle
        } else if bucket.is_none() {
            Box::pin(self.adopt_first_bucket(memory, answers, comparison)).await?
        } else {
            Verdict::Agreed
        };

        let question = &mut memory.question;
        question.confirmed.clear();
        if matches!(verdict, Verdict::Agreed) {
            let probes = comparison
                .sharing
                .iter()
                .filter_map(|node| question.search.probes.get(&node.0));
            question.confirmed = probes.cloned().collect_set();

            // The marks must last until the cluster has its own marker. The empty bucket may be a mistyped one, or a
            // share that is not mounted, and the next start may be with the original's.
            if ownership == Ownership::Vacant {
                question.origin = Some(Origin::Original);
            }
        }

        Ok(verdict)
    }

    /// Commits the conclusions with this id of the bucket. Only then do brokers get it.
    async fn store_conclusions(
        &self,
        memory: &mut Memory,
        bucket: Option<BucketId>,
    ) -> Result<(), OperationError> {
        let change = |state: &mut BackupState| {
            let options = memory.question.backup_options.iter();

            state.bucket = bucket;
            state.options = options
                .map(|(node, options)| (NodeId(*node), options.0))
                .collect_map();
            state.excluded.clone_from(&memory.excluded);
        };

        self.service.change_state(&self.survey, change).await?;

        memory.question.search.marker = bucket.map(|id| id.0);
        Ok(())
    }

    fn publish(
        &self,
        memory: &mut Memory,
        answers: &Answers,
        comparison: &Comparison,
        verdict: &Verdict,
    ) {
        let tiering = &self.service.tiering;
        let now = self.now();

        let mut obstacle = None;
        if let Verdict::Undecided(cause) = verdict {
            let since = *memory.undecided_since.get_or_insert(now.monotonic);
            if now.monotonic.since(since) >= UNDECIDED_TIME_MAX {
                obstacle = Some(cause.as_str());
            }
        } else {
            memory.undecided_since = None;
        }
        if let Verdict::Refused(cause) = verdict {
            obstacle = Some(cause.as_str());
        }

        let is_unused = matches!(verdict, Verdict::Unused);
        let warnings = SurveyWarnings {
            bucket: if is_unused {
                Vec::new()
            } else {
                warnings::of_buckets(answers, comparison, obstacle)
            },
            options: warnings::of_options(
                answers,
                &tiering.backup_state(),
                self.service.view.image().feature_level,
            ),
        };
        *tiering.survey_warnings.lock() = warnings;

        // A controller without a bucket takes no backups. It still reports their age, so that the alert can fire.
        if tiering.bucket().is_none() {
            let summary = tiering.backup_summary().unwrap_or_else(|| BackupSummary {
                since_ms: now.wall.0,
                problem: Some(self.service.no_bucket().to_string()),
                ..BackupSummary::default()
            });
            tiering.report_backups((!is_unused).then_some(summary));
        }
    }
}

impl Memory {
    fn new(term: u64, state: &BackupState, now: Monotonic) -> Self {
        let mut question = Question {
            term,
            ..Question::default()
        };
        question.search.serial = rand::random::<u32>().into();
        question.search.marker = state.bucket.map(|id| id.0);

        for (node, options) in &state.options {
            question
                .backup_options
                .insert(node.0, BackupOptions(*options));
        }

        Self {
            question,
            excluded: state.excluded.clone(),
            searched_at: now,
            undecided_since: None,
            refusal: None,
            has_intact_uploads: false,
        }
    }

    fn search_again(&mut self, now: Monotonic) {
        self.question.search.serial += 1;
        self.searched_at = now;
    }
}
