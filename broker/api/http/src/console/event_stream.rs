//! Serves the data of a console page, either as one JSON document or as server-sent events with one event per change.
//! The client's `Accept` header decides.

use super::{ConsoleView, ViewQuery, Viewer, unavailable};
use crate::header_text;
use crate::json::HttpError;
use crate::limits::{REFRESH_INTERVAL, STREAMS_MAX, STREAMS_PER_USER_MAX};
use axum::body::Body;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt as _;
use raftline_proto::access::{Operation, Resource};
use raftline_services::inquiry::json_text;
use raftline_services::request::ANONYMOUS;
use std::convert::Infallible;
use std::sync::{Arc, Weak};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

type EventSender = mpsc::Sender<Result<String, Infallible>>;

pub(super) async fn respond(
    view: ConsoleView,
    viewer: Viewer,
    mut query: ViewQuery,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    if !header_text(&headers, "accept").contains("text/event-stream") {
        return view(&viewer, &mut query).await.map(document);
    }

    let place = acquire_stream_slot(&viewer)
        .ok_or_else(|| unavailable("too many console pages are open on this broker: close some"))?;
    let first = view(&viewer, &mut query).await?;
    let (events, body) = mpsc::channel(1);
    tokio::spawn(
        async move {
            tokio::select! {
                () = send_updates(view, &viewer, query, first, &events) => {}
                () = events.closed() => {}
                // Otherwise the listener's shutdown would wait for this stream.
                () = viewer.admin.health.stopping.cancelled() => {}
                () = viewer.broker.stop.cancelled() => {}
            }
            drop(place);
        }
        .boxed(),
    );

    Ok((
        [(header::CONTENT_TYPE, "text/event-stream")],
        Body::from_stream(ReceiverStream::new(body)),
    )
        .into_response())
}

pub(super) fn document(json: String) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], json).into_response()
}

fn acquire_stream_slot(viewer: &Viewer) -> Option<Arc<Arc<str>>> {
    let mut streams = viewer.console.streams.lock();
    let place = Arc::new(Arc::clone(&viewer.context.principal));
    streams.retain(|stream| stream.strong_count() > 0);

    let own = streams
        .iter()
        .filter_map(Weak::upgrade)
        .filter(|other| *other == place && &***other != ANONYMOUS)
        .count();
    let kept = if viewer.may(Operation::Describe, Resource::CLUSTER) {
        0
    } else {
        STREAMS_MAX / 4
    };

    (streams.len() + kept < STREAMS_MAX && own < STREAMS_PER_USER_MAX)
        .then_some(place)
        .inspect(|place| streams.push(Arc::downgrade(place)))
}

/// Sends a server-sent event whenever the page's data changes, and otherwise an SSE comment line. Stops at the first
/// error or when the login ends. The browser then reconnects, and learns the reason from that request.
async fn send_updates(
    view: ConsoleView,
    viewer: &Viewer,
    mut query: ViewQuery,
    mut last: String,
    events: &EventSender,
) {
    let data = |view: &str| ["data: ", view, "\n\n"].concat();
    let mut event = data(&last);
    while events.send(Ok(event)).await.is_ok() {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        if !viewer.is_still_logged_in() {
            return;
        }

        let next = match refresh(view, viewer, &mut query).await {
            Ok(refreshed) => refreshed,
            Err(refusal) => {
                return drop(
                    events
                        .send(Ok(format!(
                            "event: refused\ndata: {}\n\n",
                            json_text(&refusal.message)
                        )))
                        .await,
                );
            }
        };

        event = if next == last {
            ":\n\n".to_owned()
        } else {
            data(&next)
        };
        last = next;
    }
}

/// Builds the JSON for a console page with live updates again. Permissions, quotas and metrics apply to each refresh as
/// they do to a request.
async fn refresh(
    view: ConsoleView,
    viewer: &Viewer,
    query: &mut ViewQuery,
) -> Result<String, HttpError> {
    let broker = &viewer.broker;
    let mut context = Arc::clone(&viewer.context);
    let _admitted = broker.admission.admit_after_throttle(&mut context).await.map_err(|_| {
        unavailable(
            "this page stopped updating, because the application that embeds this broker denied its refresh \
             request. Changing ACLs will not help. Ask the broker's administrator, then reload the page",
        )
    })?;

    broker
        .admission
        .require_declared(&context, viewer.right, None)?;
    broker
        .admission
        .metered(&context, view(viewer, query))
        .await
}
