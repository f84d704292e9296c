//! Dispatches the operators' requests, and serves those that change a link's settings or phase.

use crate::context::{LinkContext, Mode, has_same_source};
use crate::limits::OPERATION_TIMEOUT;
use crate::problems::{Problems, source_error};
use crate::settings::{Job, Selection, check_credentials, identify_source, to_record};
use crate::statuses::Statuses;
use crate::{check, cutover, description, reversal, topics, verify};
use raftline_admin::links::status::CopyState;
use raftline_admin::links::{LinkError, LinkFuture, LinkOperations};
use raftline_collections::CollectOrdered;
use raftline_kafka_client::Source;
use raftline_proto::ids::Offset;
use raftline_proto::link_api as api;
use raftline_proto::links::{Cutover, LinkRecord};
use raftline_shard::image::TopicImage;
use raftline_shard::limits::LINK_COMMAND_TOPICS_MAX;
use raftline_shard::types::{LinkAction, Resumption};
use std::collections::BTreeMap;

impl LinkOperations for LinkContext {
    fn check(&self, request: api::CheckLinkRequest) -> LinkFuture<'_, api::CheckLinkResponse> {
        bounded(self, check::run(self, request))
    }

    fn create(&self, request: api::CreateLinkRequest) -> LinkFuture<'_, api::CreateLinkResponse> {
        bounded(self, create(self, request))
    }

    fn update(&self, request: api::UpdateLinkRequest) -> LinkFuture<'_, api::UpdateLinkResponse> {
        bounded(self, update(self, request))
    }

    fn list(&self) -> LinkFuture<'_, api::ListLinksResponse> {
        Box::pin(description::list(self))
    }

    fn describe(
        &self,
        request: api::DescribeLinkRequest,
    ) -> LinkFuture<'_, api::DescribeLinkResponse> {
        Box::pin(description::describe(self, request))
    }

    fn pause(&self, request: api::PauseLinkRequest) -> LinkFuture<'_, api::PauseLinkResponse> {
        Box::pin(async move {
            let (link, _) = self.link(&request.name).await?;
            self.change(&link, LinkAction::Pause, Mode::Apply).await?;
            Ok(api::PauseLinkResponse {})
        })
    }

    fn resume(&self, request: api::ResumeLinkRequest) -> LinkFuture<'_, api::ResumeLinkResponse> {
        Box::pin(resume(self, request))
    }

    fn verify(&self, request: api::VerifyLinkRequest) -> LinkFuture<'_, api::VerifyLinkResponse> {
        bounded(self, verify::run(self, request))
    }

    fn promote(&self, request: api::CutoverRequest) -> LinkFuture<'_, api::CutoverResponse> {
        bounded(self, cutover::run(self, request, Cutover::Promotion))
    }

    fn failover(&self, request: api::CutoverRequest) -> LinkFuture<'_, api::CutoverResponse> {
        Box::pin(cutover::run(self, request, Cutover::Failover))
    }

    fn reverse(
        &self,
        request: api::ReverseLinkRequest,
    ) -> LinkFuture<'_, api::ReverseLinkResponse> {
        bounded(self, reversal::run(self, request))
    }

    fn delete(&self, request: api::DeleteLinkRequest) -> LinkFuture<'_, api::DeleteLinkResponse> {
        Box::pin(async move {
            let (link, _) = self.link(&request.name).await?;
            self.change(&link, LinkAction::Delete, Mode::of(request.dry_run))
                .await?;
            Ok(api::DeleteLinkResponse {})
        })
    }
}

/// Limits the duration and the number of the operations that contact a source.
fn bounded<'a, T: Send + 'a>(
    context: &'a LinkContext,
    operation: impl Future<Output = Result<T, LinkError>> + Send + 'a,
) -> LinkFuture<'a, T> {
    let operation = Box::pin(operation);
    let admitted = async move {
        let _permit = context.source_operations.acquire().await;
        operation.await
    };

    Box::pin(async move {
        tokio::time::timeout(OPERATION_TIMEOUT, admitted)
            .await
            .unwrap_or_else(|_| {
                Err(LinkError::Source(
                    "the operation timed out: check the source and its registry, and try again"
                        .to_owned(),
                ))
            })
    })
}

async fn create(
    context: &LinkContext,
    request: api::CreateLinkRequest,
) -> Result<api::CreateLinkResponse, LinkError> {
    let mut link = to_record(request.link)?;
    let selection = Selection::of(&link).await?;
    let image = context.confirmed_image().await?;

    let (source, _) = identify_source(context, &mut link)
        .await
        .map_err(source_error)?;
    check_registry_url(&link, &source)?;
    if image
        .links
        .get(&link.name)
        .is_some_and(|existing| **existing != link)
    {
        return Err(LinkError::Exists(link.name));
    }

    let mut problems = Problems::default();
    let job = Job {
        context,
        link: &link,
        selection: &selection,
        source: &source,
    };
    let topics = check::check_topics(job, &mut problems)
        .await
        .map_err(source_error)?;

    let action = LinkAction::Create {
        record: Box::new(link.clone()),
        adopted: Vec::new(),
    };
    context
        .change(&link, action, Mode::of(request.dry_run))
        .await?;

    Ok(api::CreateLinkResponse {
        source_cluster: link.source_cluster,
        topics,
        problems: problems.to_api(),
    })
}

async fn update(
    context: &LinkContext,
    request: api::UpdateLinkRequest,
) -> Result<api::UpdateLinkResponse, LinkError> {
    let mut link = to_record(request.link)?;
    Selection::of(&link).await?;

    let (previous, _) = context.link(&link.name).await?;
    link.source_cluster.clone_from(&previous.source_cluster);
    link.phase = previous.phase;

    // Other settings can be changed while the source is down.
    if !has_same_source(&link, &previous) || link.registry != previous.registry {
        let (source, _) = identify_source(context, &mut link)
            .await
            .map_err(source_error)?;
        check_registry_url(&link, &source)?;
    } else if let Ok(source) = context.new_source(&link) {
        check_credentials(&link, &source).map_err(source_error)?;
    }

    let action = LinkAction::Update {
        previous: Box::new(LinkRecord::clone(&previous)),
        record: Box::new(link),
    };
    context
        .change(&previous, action, Mode::of(request.dry_run))
        .await?;
    Ok(api::UpdateLinkResponse {})
}

fn check_registry_url(link: &LinkRecord, source: &Source) -> Result<(), LinkError> {
    if let Some(url) = &link.registry {
        source
            .registry(url)
            .map_err(|cause| LinkError::Invalid(cause.to_string()))?;
    }

    Ok(())
}

async fn resume(
    context: &LinkContext,
    request: api::ResumeLinkRequest,
) -> Result<api::ResumeLinkResponse, LinkError> {
    let (link, image) = context.link(&request.name).await?;
    let selected = topics::copying(topics::named(&image, &link, &request.topics)?);
    let statuses = Statuses::gather(context, &image, Some(&link.name)).await;

    let mut response = api::ResumeLinkResponse::default();
    let mut remaining = Vec::new();
    for topic in &selected {
        remaining.extend(resumption(topic, &statuses, &request, &mut response));
    }

    loop {
        let topics = remaining.split_off(remaining.len().saturating_sub(LINK_COMMAND_TOPICS_MAX));
        context
            .change(
                &link,
                LinkAction::Resume { topics },
                Mode::of(request.dry_run),
            )
            .await?;

        if remaining.is_empty() {
            return Ok(response);
        }
    }
}

/// Returns the order to retry a topic, unless all of its partitions are known to be copying.
fn resumption(
    topic: &TopicImage,
    statuses: &Statuses,
    request: &api::ResumeLinkRequest,
    response: &mut api::ResumeLinkResponse,
) -> Option<Resumption> {
    let state = topic.link.as_deref()?;

    // A leader may not have used an earlier acceptance yet.
    let mut gaps: BTreeMap<u32, Offset> = state.accepted_gaps.iter().copied().collect_map();
    let mut is_needed = false;
    for (partition, status) in statuses.of_topic(topic) {
        is_needed |= status.is_none_or(|status| status.state != CopyState::Copying);

        if let Some(status) = status
            && let CopyState::Stopped(stop) = &status.state
        {
            response.resumed_partitions += 1;
            if request.accept_gap && stop.can_accept_gap {
                gaps.insert(partition, Offset(status.copied_end));
                response.accepted_gaps.push(api::AcceptedGap {
                    topic: topic.name.clone(),
                    partition,
                    offset: status.copied_end,
                });
            }
        }
    }

    is_needed.then(|| Resumption {
        topic: topic.linked_topic(),
        resumptions: state.resumptions,
        accepted_gaps: gaps.into_iter().collect(),
    })
}
