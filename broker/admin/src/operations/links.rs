//! The `Links` service (`links.proto`). Its errors are gRPC statuses.

use crate::errors;
use crate::middleware::{GatedService, context};
use raftline_proto::access::Operation::{Alter, Describe, Read};
use raftline_proto::access::Resource;
use raftline_proto::limits::MESSAGE_BYTES_MAX;
use raftline_proto::link_api as pb;
use raftline_proto::link_api::links_server::{Links, LinksServer};
use raftline_services::admission::permissions::RequiredPermission::{self, OnCluster};
use raftline_services::audit::{self, AuditedChange, changes};
use raftline_services::broker::Broker;
use raftline_services::links::LinkError;
use raftline_services::request::Work;
use serde_json::json;
use std::sync::Arc;
use tonic::{Code, Request, Response, Status};

/// The implementation of the service.
#[derive(Clone)]
pub struct LinkService(Arc<Broker>);

type Reply<T> = Result<Response<T>, Status>;

/// Returns the service, behind the checks that every gRPC request passes.
pub(crate) fn service(broker: &Arc<Broker>) -> GatedService<LinksServer<LinkService>> {
    let server = LinksServer::new(LinkService(Arc::clone(broker)))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);

    GatedService::for_clients(server, broker, &METHODS)
}

impl Links for LinkService {
    async fn check_link(
        &self,
        request: Request<pb::CheckLinkRequest>,
    ) -> Reply<pb::CheckLinkResponse> {
        let request = request.into_inner();
        let events = source_contact("check-link", request.link.as_ref());

        audited(events, self.0.links.check(request)).await
    }

    async fn create_link(
        &self,
        request: Request<pb::CreateLinkRequest>,
    ) -> Reply<pb::CreateLinkResponse> {
        let request = request.into_inner();
        let events = source_contact(CONTACT_ACTION, request.link.as_ref());

        audited(events, self.0.links.create(request)).await
    }

    async fn update_link(
        &self,
        request: Request<pb::UpdateLinkRequest>,
    ) -> Reply<pb::UpdateLinkResponse> {
        let request = request.into_inner();
        let events = source_contact(CONTACT_ACTION, request.link.as_ref());

        audited(events, self.0.links.update(request)).await
    }

    async fn list_links(
        &self,
        request: Request<pb::ListLinksRequest>,
    ) -> Reply<pb::ListLinksResponse> {
        respond(self.0.links.list(request.into_inner()).await)
    }

    async fn describe_link(
        &self,
        request: Request<pb::DescribeLinkRequest>,
    ) -> Reply<pb::DescribeLinkResponse> {
        respond(self.0.links.describe(request.into_inner()).await)
    }

    async fn pause_link(
        &self,
        request: Request<pb::PauseLinkRequest>,
    ) -> Reply<pb::PauseLinkResponse> {
        respond(self.0.links.pause(request.into_inner()).await)
    }

    async fn resume_link(
        &self,
        request: Request<pb::ResumeLinkRequest>,
    ) -> Reply<pb::ResumeLinkResponse> {
        respond(self.0.links.resume(request.into_inner()).await)
    }

    async fn verify_link(
        &self,
        request: Request<pb::VerifyLinkRequest>,
    ) -> Reply<pb::VerifyLinkResponse> {
        let context = context(&request)?;
        let request = request.into_inner();

        // Even "equal" reveals a record to a user who controls the source.
        self.0
            .admission
            .require(&context, Read, Resource::topic(&request.topic))
            .map_err(errors::denial_status)?;

        // A large partition takes thousands of calls, so only the first is audited.
        if !request.cursor.is_empty() {
            return respond(self.0.links.verify(request).await);
        }

        let details =
            json!({ "topic": format!("{:.255}", request.topic), "partition": request.partition });
        let events = changes::one(
            "verify-link",
            format!("link:{:.255}", request.name),
            details,
        );

        audited(events, self.0.links.verify(request)).await
    }

    async fn promote_link(
        &self,
        request: Request<pb::CutoverRequest>,
    ) -> Reply<pb::CutoverResponse> {
        respond(self.0.links.promote(request.into_inner()).await)
    }

    async fn failover_link(
        &self,
        request: Request<pb::CutoverRequest>,
    ) -> Reply<pb::CutoverResponse> {
        respond(self.0.links.failover(request.into_inner()).await)
    }

    async fn reverse_link(
        &self,
        request: Request<pb::ReverseLinkRequest>,
    ) -> Reply<pb::ReverseLinkResponse> {
        let request = request.into_inner();
        let events = source_contact(CONTACT_ACTION, request.link.as_ref());

        audited(events, self.0.links.reverse(request)).await
    }

    async fn delete_link(
        &self,
        request: Request<pb::DeleteLinkRequest>,
    ) -> Reply<pb::DeleteLinkResponse> {
        respond(self.0.links.delete(request.into_inner()).await)
    }
}

/// Describes a request that sends credentials to addresses of the caller's choice. A dry run or a failed request does
/// that too, although it reaches no audited controller command.
fn source_contact(action: &'static str, link: Option<&pb::LinkSpec>) -> Vec<AuditedChange> {
    let Some(link) = link else {
        return Vec::new();
    };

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

    changes::one(action, format!("link:{:.255}", link.name), details)
}

async fn audited<T>(
    events: Vec<AuditedChange>,
    operation: impl Future<Output = Result<T, LinkError>>,
) -> Reply<T> {
    respond(audit::recorded(|| events, operation, changes::outcome).await)
}

fn respond<T>(result: Result<T, LinkError>) -> Reply<T> {
    result.map(Response::new).map_err(status)
}

fn status(error: LinkError) -> Status {
    let message = error.to_string();
    let code = match error {
        LinkError::NotFound(_) => Code::NotFound,
        LinkError::Exists(_) => Code::AlreadyExists,
        LinkError::Invalid(_) => Code::InvalidArgument,
        LinkError::Source(_) => Code::FailedPrecondition,
        LinkError::Unavailable(_) => Code::Unavailable,
        LinkError::Unsupported => Code::Unimplemented,
        LinkError::Refused(refused) => errors::rejection_code(refused),
    };

    errors::bounded_status(code, message)
}

const CONTACT_ACTION: &str = "contact-link-source";

/// The methods, each with its kind of work and its permission. A method that contacts the source is `Work::Alter`,
/// because the middleware may run a `Work::Describe` twice.
pub(crate) const METHODS: [(&str, Work, RequiredPermission); 12] = [
    ("CheckLink", Work::Alter, OnCluster(Alter)),
    ("CreateLink", Work::Alter, OnCluster(Alter)),
    ("UpdateLink", Work::Alter, OnCluster(Alter)),
    ("ListLinks", Work::Describe, OnCluster(Describe)),
    ("DescribeLink", Work::Describe, OnCluster(Describe)),
    ("PauseLink", Work::Alter, OnCluster(Alter)),
    ("ResumeLink", Work::Alter, OnCluster(Alter)),
    ("VerifyLink", Work::Alter, OnCluster(Alter)),
    ("PromoteLink", Work::Alter, OnCluster(Alter)),
    ("FailoverLink", Work::Alter, OnCluster(Alter)),
    ("ReverseLink", Work::Alter, OnCluster(Alter)),
    ("DeleteLink", Work::Alter, OnCluster(Alter)),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::STATUS_BYTES_MAX;

    #[test]
    fn method_table_matches_the_proto_file() {
        let lines = include_str!("../../../../proto/proto/links.proto").lines();
        let described =
            lines.filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next());

        assert!(described.eq(METHODS.iter().map(|(name, ..)| *name)));
    }

    #[test]
    fn a_long_error_of_the_source_is_truncated() {
        let status = status(LinkError::Source("€".repeat(100_000)));

        assert_eq!(status.code(), Code::FailedPrecondition);
        assert_eq!(status.message(), "€".repeat(STATUS_BYTES_MAX / 3));
    }
}
