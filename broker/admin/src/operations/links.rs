//! The operations of the service `Links` (`links.proto`). One that contacts the source is `Alter`, because a `Describe`
//! may run twice.

use crate::OperationError;
use crate::links::{LinkFuture, LinkOperations as Links};
use crate::table::{AuditSubject, Call};
use raftline_proto::access::{Operation, Resource};
use raftline_proto::link_api as pb;
use serde_json::json;

crate::operations! {
    service pb::links_server::SERVICE_NAME;

    CheckLink(CheckLinkRequest) -> CheckLinkResponse:
        Alter, OnCluster(Alter), AnyBroker, |call, request| run(call, |links| links.check(request)),
        audit "check-link" |request| source_contact(request.link.as_ref());
    CreateLink(CreateLinkRequest) -> CreateLinkResponse:
        Alter, OnCluster(Alter), AnyBroker, |call, request| run(call, |links| links.create(request)),
        audit "contact-link-source" |request| source_contact(request.link.as_ref());
    UpdateLink(UpdateLinkRequest) -> UpdateLinkResponse:
        Alter, OnCluster(Alter), AnyBroker, |call, request| run(call, |links| links.update(request)),
        audit "contact-link-source" |request| source_contact(request.link.as_ref());
    ListLinks(ListLinksRequest) -> ListLinksResponse:
        Describe, OnCluster(Describe), AnyBroker, |call, _| run(call, |links| links.list()),
        filter |call, response: &mut pb::ListLinksResponse| judge(call, &mut response.links);
    DescribeLink(DescribeLinkRequest) -> DescribeLinkResponse:
        Describe, OnCluster(Describe), AnyBroker, |call, request| run(call, |links| links.describe(request)),
        filter |call, response: &mut pb::DescribeLinkResponse| judge(call, response.link.as_mut_slice());
    PauseLink(PauseLinkRequest) -> PauseLinkResponse:
        Alter, OnCluster(Alter), AnyBroker, |call, request| run(call, |links| links.pause(request));
    ResumeLink(ResumeLinkRequest) -> ResumeLinkResponse:
        Alter, OnCluster(Alter), AnyBroker, |call, request| run(call, |links| links.resume(request));
    VerifyLink(VerifyLinkRequest) -> VerifyLinkResponse:
        Alter, OnCluster(Alter), AnyBroker, |call, request| run(call, |links| links.verify(request)),
        check require_read,
        audit "verify-link" first_comparison;
    PromoteLink(CutoverRequest) -> CutoverResponse:
        Alter, OnCluster(Alter), AnyBroker, |call, request| run(call, |links| links.promote(request));
    FailoverLink(CutoverRequest) -> CutoverResponse:
        Alter, OnCluster(Alter), AnyBroker, |call, request| run(call, |links| links.failover(request));
    ReverseLink(ReverseLinkRequest) -> ReverseLinkResponse:
        Alter, OnCluster(Alter), AnyBroker, |call, request| run(call, |links| links.reverse(request)),
        audit "contact-link-source" |request| source_contact(request.link.as_ref());
    DeleteLink(DeleteLinkRequest) -> DeleteLinkResponse:
        Alter, OnCluster(Alter), AnyBroker, |call, request| run(call, |links| links.delete(request));
}

async fn run<T>(
    call: Call<'_>,
    operation: impl for<'l> FnOnce(&'l (dyn Links + 'static)) -> LinkFuture<'l, T>,
) -> Result<T, OperationError> {
    let links = call.admin.links.operations()?;
    Ok(operation(&*links).await?)
}

/// Requires the permission to read the topic. Even "equal" reveals a record to a user who controls the source.
fn require_read(call: Call<'_>, request: &pb::VerifyLinkRequest) -> Result<(), OperationError> {
    let topic = Resource::topic(&request.topic);

    Ok(call
        .broker
        .admission
        .require(call.context, Operation::Read, topic)?)
}

/// Describes the first of the thousands of calls that verify a large partition.
fn first_comparison(request: &pb::VerifyLinkRequest) -> AuditSubject {
    if !request.cursor.is_empty() {
        return None;
    }

    let topic = format!("{:.255}", request.topic);
    let details = json!({ "topic": topic, "partition": request.partition });
    Some((format!("link:{:.255}", request.name), details))
}

/// Describes a request that sends credentials to addresses of the caller's choice. A dry run or a failed request does
/// that too, although it reaches no audited controller command.
fn source_contact(link: Option<&pb::LinkSpec>) -> AuditSubject {
    let link = link?;

    // The part of a URL before `@` may hold a password.
    let registry = link
        .registry
        .as_deref()
        .and_then(|url| url.rsplit('@').next());
    let details = json!({
        "credentials": link.credentials.as_ref().map(|name| format!("{name:.255}")),
        "registry": registry.map(|url| format!("{url:.255}")),
        "source": format!("{:.8192}", link.source.join(",")),
    });

    Some((format!("link:{:.255}", link.name), details))
}

fn judge(call: Call<'_>, links: &mut [pb::LinkOverview]) {
    let now_ms = call.broker.clock.monotonic().0 / 1000;
    for link in links {
        call.admin.links.trends.judge(link, now_ms);
    }
}
