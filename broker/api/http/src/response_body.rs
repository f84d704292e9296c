//! Ties the body of every HTTP response to the budget for responses, until it is written.

use crate::json::HttpError;
use axum::BoxError;
use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::Response;
use raftline_services::admission::response_memory::ResponseAccount;
use std::sync::Arc;
use tokio_stream::StreamExt;

/// Runs a request through `handler`. If the response to a GET does not fit the budget, the response is dropped, and the
/// request runs again once the memory is reserved. Other responses overdraw the budget, up to a limit.
pub(crate) async fn respond<F: Future<Output = Response>>(
    account: &Arc<ResponseAccount>,
    request: Request,
    handler: impl Fn(Request) -> F,
) -> Result<Response, HttpError> {
    let (head, mut request_body) = request.into_parts();
    let mut memory = account.empty();

    loop {
        let request = Request::from_parts(head.clone(), std::mem::take(&mut request_body));
        let response = handler(request).await;
        let size = response.body().size_hint().exact();
        let Some(bytes) = size.and_then(|bytes| usize::try_from(bytes).ok()) else {
            return Ok(response.map(|body| metered_stream(body, Arc::clone(account))));
        };

        if head.method.is_safe() && !memory.try_grow_to(bytes) {
            drop((response, memory));
            // Twice the size covers both the data and its encoding.
            memory = account.reserve(2 * bytes).await.map_err(unavailable)?;
            continue;
        }

        memory.try_overdraw(bytes).map_err(unavailable)?;
        let (parts, body) = response.into_parts();
        let encoded = to_bytes(body, bytes).await.map_err(unavailable)?;
        return Ok(Response::from_parts(parts, memory.attach(encoded).into()));
    }
}

/// Counts each chunk of a body that is produced as fast as the client reads.
fn metered_stream(body: Body, account: Arc<ResponseAccount>) -> Body {
    Body::from_stream(body.into_data_stream().map(move |chunk| {
        let chunk = chunk?;
        let mut memory = account.empty();
        memory.try_overdraw(chunk.len())?;
        Ok::<_, BoxError>(memory.attach(chunk))
    }))
}

fn unavailable(cause: impl std::error::Error) -> HttpError {
    HttpError::new(StatusCode::SERVICE_UNAVAILABLE, 503, cause.to_string())
}
