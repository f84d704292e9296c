//! Sends a paged answer as one gRPC message. Each page is fetched only when the client has read the previous one.

use super::call::TableCall;
use super::errors;
use crate::table_body::MessageSender;
use bytes::Bytes;
use futures_util::FutureExt as _;
use prost::Message;
use raftline_proto::access::QuotaKind;
use raftline_proto::table::PagedAnswer;
use raftline_services::tables::pages::PageReader;
use raftline_tables::tables::TableError;
use raftline_tables::tables::limits::MESSAGE_BYTES_MAX;
use tonic::{Response, Status};

/// Builds the response of a unary call from `head`, which has the header, and from the pages of `answer`.
pub(super) fn respond<T: Message + Default>(
    call: TableCall,
    head: &T,
    answer: &PagedAnswer,
) -> Result<Response<T>, Status> {
    let reader = call.broker.tables.pages(call.group, answer);
    if answer.bytes > MESSAGE_BYTES_MAX {
        return Err(errors::of_table(TableError::ResponseTooLarge));
    }

    let head = Bytes::from(head.encode_to_vec());
    let (sender, response) = MessageSender::open(T::default());
    tokio::spawn(
        async move {
            let sending = Box::pin(send_message(&call, &sender, head, reader));
            let ended = tokio::select! {
                ended = call.while_usable(sending) => ended,
                () = sender.closed() => return,
            };
            if let Err(status) = ended {
                sender.fail(status);
            }
        }
        .boxed(),
    );

    Ok(response)
}

/// Sends one message, which is `head` followed by all pages. After an error, the body must end.
pub(super) async fn send_message(
    call: &TableCall,
    sender: &MessageSender,
    head: Bytes,
    mut reader: PageReader,
) -> Result<(), Status> {
    sender.begin(vec![head], reader.remaining_bytes()).await?;
    while let Some(page) = next_page(call, &mut reader).await? {
        sender.send_part(vec![page]).await?;
        sender.drained().await;
    }

    Ok(())
}

/// Fetches a page, which counts against the client's fetch quota, and against the memory budget until it is dropped.
pub(super) async fn next_page(
    call: &TableCall,
    reader: &mut PageReader,
) -> Result<Option<Bytes>, Status> {
    // The answer may be that of a committed write, so the error must not claim that the request had no effect.
    let page = Box::pin(reader.next_page(&call.account))
        .await
        .map_err(|_| errors::of_table(TableError::OutcomeUnknown))?;
    let Some((encoded, memory)) = page else {
        return Ok(None);
    };

    let page = call.broker.budgets.etcd_responses.hold(encoded, memory);
    if call.broker.view.has_quotas() {
        let admission = &call.broker.admission;
        let delay = admission.charge(&call.context, QuotaKind::Fetch, page.len());
        admission.throttle(delay).await;
    }

    Ok(Some(page))
}
