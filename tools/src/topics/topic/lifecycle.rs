//! `raftline topic create` and `raftline topic delete`, for one topic or many.

use super::names::{self, TopicPatterns};
use super::{CreateArgs, DeleteTopicsArgs};
use crate::support::failure::{Code, require};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{OutputFormat, note, print, print_json};
use crate::support::plans::{self, Request};
use crate::support::requests::change_each;
use crate::support::snapshot::ensure_formed;
use crate::support::{input, timeouts};
use futures_util::{StreamExt as _, stream};
use raftline_client::{Admin, AdminError};
use raftline_collections::CollectOrdered;
use raftline_proto::management::change::Kind;
use raftline_proto::management::{CHANGES_MAX, Change, CreateTopic, DeleteTopic, Outcome, Plan};
use serde_json::{Value, json};

/// The result for one topic, as a line of text and as JSON.
type TopicOutcome = anyhow::Result<(String, Value)>;

pub(super) async fn create(common: &GlobalOptions, args: CreateArgs) -> anyhow::Result<()> {
    let names = names_of(&args.names)?;
    let change = |name: &String| {
        Kind::CreateTopic(CreateTopic {
            name: name.clone(),
            partitions: args.partitions.unwrap_or(0),
            replication: args.replication.unwrap_or(0),
            configs: args.configs.iter().cloned().collect_map(),
            if_not_exists: args.if_not_exists,
        })
    };

    let admin = timeouts::bounded(common, common.client()).await?.admin();
    let changes: Vec<Change> = names.iter().map(|name| change(name).into()).collect();

    if args.preview.dry_run {
        let request = Request {
            question: "plan the topics".to_owned(),
            changes,
        };
        return request.run(common, &admin, args.preview).await.map(drop);
    }

    let create = async |name: &str, change: Change| -> TopicOutcome {
        let plan = apply(&admin, format!("create topic `{name}`"), change).await?;
        plans::warn(&plan.warnings);

        if plan.outcome() == Outcome::NothingToDo {
            return Ok((
                format!("Topic {name} already exists\n"),
                json!({ "topic": name, "created": false }),
            ));
        }

        let partitions = plan.partitions;
        Ok((
            format!("Created topic {name} (partitions: {partitions})\n"),
            json!({ "topic": name, "partitions": partitions, "created": true }),
        ))
    };

    let is_single = names::single(&args.names).is_some();
    change_topics(common, (&names, &changes), is_single, "created", create).await
}

pub(super) async fn delete(common: &GlobalOptions, args: DeleteTopicsArgs) -> anyhow::Result<()> {
    let mut names = if args.regex {
        Vec::new()
    } else {
        names_of(&args.names)?
    };
    let admin = timeouts::bounded(common, common.client()).await?.admin();
    if args.regex {
        names = timeouts::bounded(common, matching_topics(&admin, &args)).await?;
    }

    let deletion = |name: &String, if_exists| {
        Change::from(Kind::DeleteTopic(DeleteTopic {
            name: name.clone(),
            if_exists,
        }))
    };
    let mut changes: Vec<Change> = names
        .iter()
        .map(|name| deletion(name, args.if_exists))
        .collect();
    let mut common = common.clone();
    let mut plans = Vec::new();

    if args.dry_run || input::must_ask(&common) || args.regex && !common.yes {
        // A missing topic fails on its own, and the others are still deleted.
        for some in names.chunks(CHANGES_MAX) {
            let changes = some.iter().map(|name| deletion(name, true)).collect();
            plans.extend(
                Request {
                    question: "plan the deletion".to_owned(),
                    changes,
                }
                .plan(&admin)
                .await?,
            );
        }

        for (change, plan) in changes.iter_mut().zip(&plans) {
            change.state = plan
                .change
                .as_ref()
                .map(|planned| planned.state.clone())
                .unwrap_or_default();
        }

        if !args.dry_run {
            common = plans::ask(&common, &admin, &plans).await?;
            plans::check_current(&admin, &plans).await?;
        }
    }

    let delete = async |name: &str, change: Change| -> TopicOutcome {
        if args.dry_run {
            let plan = &plans[names.iter().position(|other| other == name).unwrap_or(0)];
            if plan.outcome() == Outcome::NothingToDo {
                // The broker refuses the missing topic, unless --if-exists is given.
                Request {
                    question: format!("delete topic `{name}`"),
                    changes: vec![change],
                }
                .plan(&admin)
                .await?;
            }

            let text = match plan.losses.first() {
                Some(loss) => format!("Would delete topic {name}\n  {loss}\n"),
                None => format!("Topic {name} does not exist\n"),
            };
            return Ok((
                text,
                json!({ "topic": name, "deleted": false, "plan": plans::document(plan) }),
            ));
        }

        let plan = apply(&admin, format!("delete topic `{name}`"), change).await?;
        let deleted = plan.outcome() == Outcome::Done;
        let text = if deleted {
            format!("Deleted topic {name}\n")
        } else {
            format!("Topic {name} does not exist\n")
        };
        Ok((text, json!({ "topic": name, "deleted": deleted })))
    };

    let is_single = names::single(&args.names).is_some() && !args.regex;
    change_topics(&common, (&names, &changes), is_single, "deleted", delete).await
}

/// Expands patterns. The broker checks a single plain name.
fn names_of(arguments: &[String]) -> anyhow::Result<Vec<String>> {
    match names::single(arguments) {
        Some(name) => Ok(vec![name.to_owned()]),
        None => names::expand(arguments),
    }
}

async fn apply(admin: &Admin, question: String, change: Change) -> anyhow::Result<Plan> {
    let request = Request {
        question,
        changes: vec![change],
    };
    Ok(request.apply(admin).await?.pop().unwrap_or_default())
}

async fn matching_topics(admin: &Admin, args: &DeleteTopicsArgs) -> anyhow::Result<Vec<String>> {
    let patterns = TopicPatterns::new(&args.names)?;
    let metadata = admin.overview(Vec::new()).await?;
    ensure_formed(&metadata)?;

    let names: Vec<_> = metadata
        .topics
        .into_iter()
        .map(|topic| topic.name)
        .filter(|name| patterns.matches(name))
        .collect();
    require!(
        args.if_exists || !names.is_empty(),
        Code::UnknownTopic,
        "no topic name fully matches `{}`. Write `.*` for any text, and see `raftline topic list`",
        args.names.join(", ")
    );

    Ok(names)
}

/// Changes the topics, each within its own timeout. Continues after the cluster rejects a topic, but stops after
/// a timeout, which every remaining topic would run into as well. `done` names the JSON field that reports success.
async fn change_topics(
    common: &GlobalOptions,
    (names, changes): (&[String], &[Change]),
    is_single: bool,
    done: &str,
    make: impl AsyncFn(&str, Change) -> TopicOutcome,
) -> anyhow::Result<()> {
    if is_single {
        let (text, document) =
            timeouts::bounded(common, make(&names[0], changes[0].clone())).await?;
        return common.print(&text, &document);
    }

    let mut documents = Vec::new();
    let mut failed = 0;
    let is_fatal = |outcome: &TopicOutcome| {
        let error = outcome
            .as_ref()
            .err()
            .and_then(|error| error.downcast_ref::<AdminError>());
        error.is_some_and(|error| !matches!(error, AdminError::Refused(_)))
    };

    let requests = names
        .iter()
        .zip(changes)
        .map(|(name, change)| make(name, change.clone()));
    let outcomes = change_each(requests, is_fatal);
    let mut outcomes = stream::iter(names).zip(outcomes);

    while let Some((name, outcome)) = outcomes.next().await {
        match outcome {
            Ok((text, document)) => {
                if common.output == OutputFormat::Text {
                    print(&text)?;
                }
                documents.push(document);
            }
            Err(error) => {
                note(&format!("error: {name}: {error}"));
                documents.push(json!({ "topic": name, done: false, "error": error.to_string() }));
                failed += 1;
            }
        }
    }

    if common.output == OutputFormat::Json {
        print_json(&documents)?;
    }

    let skipped = match names.get(documents.len()) {
        Some(next) => {
            format!(
                ", and {} more were not tried, starting with {next}",
                names.len() - documents.len()
            )
        }
        None => String::new(),
    };
    require!(
        failed == 0,
        Code::Incomplete,
        "{failed} of {} topics could not be {done}{skipped}. The errors above say why",
        names.len()
    );

    Ok(())
}
