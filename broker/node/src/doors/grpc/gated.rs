//! What stands before every method of the native API, and of the services that brokers have for each other: the gate, and the
//! words in which it refuses.

use super::errors;
use super::fetch_body::with_own_body;
use crate::services::broker::Broker;
use crate::services::gate::{ANONYMOUS, BROKERS, Denied, GRPC, RequestContext, Work};
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;
use tonic::transport::server::TcpConnectInfo;
use tonic::{Request, Status};

/// A service behind the gate.
#[derive(Clone)]
pub(crate) struct Gated<S> {
    service: S,
    broker: Arc<Broker>,
    methods: &'static [(&'static str, Work)],
    principal: Arc<str>,
    listener: Arc<str>,
}

impl<S> Gated<S> {
    /// Puts a service of the native API behind the gate.
    pub(crate) fn for_clients(service: S, broker: Arc<Broker>) -> Self {
        Self { service, broker, methods: &METHODS, principal: ANONYMOUS.into(), listener: GRPC.into() }
    }

    /// Puts one that other brokers call behind it.
    pub(crate) fn for_brokers(service: S, broker: Arc<Broker>) -> Self {
        let methods = &METHODS_OF_BROKERS;
        Self { service, broker, methods, principal: ANONYMOUS.into(), listener: BROKERS.into() }
    }

    fn context(&self, request: &http::Request<Body>) -> Option<RequestContext> {
        let method = request.uri().path().rsplit('/').next()?;
        let (api, work) = self.methods.iter().copied().find(|(name, _)| *name == method)?;
        let patience = request.headers().get("grpc-timeout").and_then(|value| patience(value.to_str().ok()?));
        let agent = request.headers().get(http::header::USER_AGENT);
        let info = request.extensions().get::<TcpConnectInfo>();
        Some(RequestContext {
            principal: Arc::clone(&self.principal),
            client_id: agent.and_then(|agent| agent.to_str().ok()).unwrap_or_default().into(),
            address: info.and_then(TcpConnectInfo::remote_addr),
            listener: Arc::clone(&self.listener),
            api,
            version: 1,
            work,
            // The transport ends the request when the time is over: an answer that says why has to be out before.
            deadline: patience.map(|patience| self.broker.clock.after(patience.mul_f64(0.9))),
            throttled: Duration::ZERO,
        })
    }
}

impl<S: NamedService> NamedService for Gated<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<http::Request<Body>> for Gated<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
    S: Clone + Send + 'static,
    S::Future: Send,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let Some(context) = self.context(&request) else {
            let unknown = Status::unimplemented("this broker has no such method");
            return Box::pin(std::future::ready(Ok(unknown.into_http())));
        };
        // The one that was found ready; the clone has to be asked again.
        let clone = self.service.clone();
        let mut service = std::mem::replace(&mut self.service, clone);
        let (broker, mut context) = (Arc::clone(&self.broker), Arc::new(context));
        request.extensions_mut().insert(Arc::clone(&context));
        Box::pin(async move {
            let admitted = match STREAMS.contains(&context.api) {
                true => broker.authorize(&context).map(|()| None),
                false => broker.admit_in_time(&mut context).await.map(Some),
            };
            match admitted {
                Ok(_admitted) => service.call(request).await.map(with_own_body),
                Err(Denied) => Ok(Status::permission_denied(errors::denied(&context).message).into_http()),
            }
        })
    }
}

/// The context of a request that was let in.
pub(super) fn context<T>(request: &Request<T>) -> Result<Arc<RequestContext>, Status> {
    let context = request.extensions().get::<Arc<RequestContext>>();
    context.cloned().ok_or_else(|| Status::internal("the request has not passed the gate"))
}

/// How long the client waits, by gRPC's header: up to 8 digits and a unit.
fn patience(value: &str) -> Option<Duration> {
    let unit = value.chars().last()?;
    let count: u32 = value[..value.len() - unit.len_utf8()].parse().ok()?;
    let unit = match unit {
        'H' => Duration::from_secs(3600),
        'M' => Duration::from_secs(60),
        'S' => Duration::from_secs(1),
        'm' => Duration::from_millis(1),
        'u' => Duration::from_micros(1),
        'n' => Duration::from_nanos(1),
        _ => return None,
    };
    Some(unit * count)
}

/// These are let in to begin. What goes by them then: of the native API each request, or each answer, is let in by itself.
const STREAMS: [&str; 5] = ["Produce", "Subscribe", "Watch", "Bulk", "Control"];

/// The methods of `api.proto` and of gRPC's health service, and what work they make.
const METHODS: [(&str, Work); 39] = [
    ("Produce", Work::Produce),
    ("Fetch", Work::Fetch),
    ("Subscribe", Work::Fetch),
    ("ListOffset", Work::Describe),
    ("Metadata", Work::Describe),
    ("InitProducer", Work::Produce),
    ("CreateTopic", Work::Alter),
    ("DeleteTopic", Work::Alter),
    ("AlterTopic", Work::Alter),
    ("AddPartitions", Work::Alter),
    ("MovePartition", Work::Alter),
    ("DescribeTopic", Work::Describe),
    ("NodeStatus", Work::Describe),
    ("Transfer", Work::Alter),
    ("TrustClock", Work::Alter),
    ("FinalizeUpgrade", Work::Alter),
    ("RemoveBroker", Work::Alter),
    ("CountVoters", Work::Alter),
    ("CordonBroker", Work::Alter),
    ("SnapshotMetadata", Work::Alter),
    ("RecoverPartition", Work::Alter),
    ("RecoverMetadata", Work::Alter),
    ("PrioritizeBroker", Work::Alter),
    ("ListConsumerGroups", Work::Describe),
    ("DescribeConsumerGroup", Work::Describe),
    ("ConsumerGroupHeartbeat", Work::Groups),
    ("CommitOffsets", Work::Groups),
    ("FetchOffsets", Work::Groups),
    ("DeleteOffsets", Work::Alter),
    ("DeleteConsumerGroup", Work::Alter),
    ("RegisterSchema", Work::Alter),
    ("CheckSchema", Work::Describe),
    ("GetSchema", Work::Describe),
    ("ListSubjects", Work::Describe),
    ("DeleteSchema", Work::Alter),
    ("DescribeSubject", Work::Describe),
    ("AlterSubject", Work::Alter),
    ("Check", Work::Describe),
    ("Watch", Work::Describe),
];

/// The methods of `peer.proto`.
const METHODS_OF_BROKERS: [(&str, Work); 10] = [
    ("Bulk", Work::Alter),
    ("Control", Work::Alter),
    ("Coordinate", Work::Alter),
    ("AskConsumerGroup", Work::Groups),
    ("ListConsumerGroups", Work::Describe),
    ("TransferLeadership", Work::Alter),
    ("ReadMetadata", Work::Describe),
    ("ReadEnds", Work::Describe),
    ("ReadTerms", Work::Describe),
    ("DescribeMembers", Work::Describe),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_method_that_is_described_is_let_in_by_its_name() {
        // As the health service's own description has them.
        let health = ["Check", "Watch"];
        let api = include_str!("../../../../../proto/proto/api.proto");
        let peer = include_str!("../../../../../proto/proto/peer.proto");
        for (text, methods) in [(api, METHODS.as_slice()), (peer, METHODS_OF_BROKERS.as_slice())] {
            let described =
                text.lines().filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next());
            let known = methods.iter().map(|(name, _)| *name).filter(|name| !health.contains(name));
            assert!(described.eq(known), "the table and the description differ");
        }
    }

    #[test]
    fn the_time_that_a_client_waits_is_read_in_every_unit() {
        let found = ["2H", "3M", "99999999S", "15m", "7u", "1n"].map(patience);
        let seconds = [7200, 180, 99_999_999].map(Duration::from_secs);
        let short = [Duration::from_millis(15), Duration::from_micros(7), Duration::from_nanos(1)];
        assert!(found.into_iter().flatten().eq(seconds.into_iter().chain(short)));
        for none in ["", "S", "5", "5s", "-1S", "1.5S", "é", "99999999999S"] {
            assert_eq!(patience(none), None, "{none}");
        }
    }
}
