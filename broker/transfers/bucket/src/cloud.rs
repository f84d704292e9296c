//! A bucket in S3, Azure Blob Storage or Google Cloud Storage. `object_store` builds and signs the requests, and
//! [`transport`] sends them.

mod failure;
mod keys;
mod stores;
#[cfg(test)]
mod tests;
mod throttle;
mod transport;

use crate::limits::{LISTING_ENTRIES_MAX, LISTING_TIMEOUT, request_timeout};
use crate::workers::Workers;
use crate::{CloudLocation, CredentialSource, Provider};
use bytes::Bytes;
use failure::Failure;
use object_store::list::PaginatedListOptions;
use object_store::path::Path;
use object_store::{ObjectStoreExt, PutPayload};
use parking_lot::Mutex;
use raftline_proto::time::Timestamp;
use raftline_tiering::bucket::{Bucket, BucketFuture, ListedObject, Listing};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use stores::{ChecksumHeader, Store};
use transport::Transport;

/// A bucket that is reached over HTTP.
pub(crate) struct CloudBucket {
    client: Arc<Client>,
    workers: Workers,
}

/// The state that requests share.
struct Client {
    location: CloudLocation,
    transport: Transport,
    store: Mutex<(Arc<dyn Store>, ChecksumHeader)>,
}

impl CloudBucket {
    pub(crate) fn open(location: &CloudLocation) -> Result<Self, String> {
        let transport =
            Transport::new(location.ca_file.as_deref()).map_err(|error| error.to_string())?;
        let checksum = ChecksumHeader::Omitted;
        let store = Mutex::new((stores::build(location, &transport, checksum)?, checksum));

        Ok(Self {
            client: Arc::new(Client {
                location: location.clone(),
                transport,
                store,
            }),
            workers: Workers::new(location.to_string()),
        })
    }

    /// Runs a request. `action` completes the words "cannot … the bucket".
    fn run<T, F>(
        &self,
        action: &'static str,
        key: &str,
        timeout: Duration,
        request: impl FnOnce(Arc<dyn Store>, Path) -> F,
    ) -> BucketFuture<'_, T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        let client = Arc::clone(&self.client);
        let store = Arc::clone(&client.store.lock().0);
        let request = request(
            store,
            Path::from(format!("{}/{key}", client.location.prefix)),
        );
        let key = key.to_owned();

        Box::pin(self.workers.run(timeout, async move {
            request.await.map_err(|failure| {
                if matches!(failure, Failure::Credentials(_) | Failure::Permission(_)) {
                    client.reload_keys();
                }
                failure.into_error(action, &client.location, key)
            })
        }))
    }
}

impl Client {
    /// Picks up rotated keys. An unusable file changes nothing, because it may be half written.
    fn reload_keys(&self) {
        let checksum = self.store.lock().1;

        if matches!(self.location.credentials, CredentialSource::File(_))
            && let Ok(store) = stores::build(&self.location, &self.transport, checksum)
        {
            *self.store.lock() = (store, checksum);
        }
    }

    /// Uploads an object. If S3 refuses the request, tries it with or without a checksum, and keeps the way that works.
    async fn put(&self, path: &Path, payload: PutPayload) -> Result<(), Failure> {
        let (store, checksum) = self.store.lock().clone();
        let refusal = match (*store)
            .put(path, payload.clone())
            .await
            .map_err(Failure::from)
        {
            Err(refusal @ Failure::BadRequest(_)) if self.location.provider == Provider::S3 => {
                refusal
            }
            outcome => return outcome.map(drop),
        };

        let other = match checksum {
            ChecksumHeader::Omitted => ChecksumHeader::Sent,
            ChecksumHeader::Sent => ChecksumHeader::Omitted,
        };
        let Ok(store) = stores::build(&self.location, &self.transport, other) else {
            return Err(refusal);
        };

        match (*store).put(path, payload).await.map_err(Failure::from) {
            Ok(_) => {
                *self.store.lock() = (store, other);
                Ok(())
            }
            Err(Failure::BadRequest(_)) => Err(refusal),
            Err(failure) => Err(failure),
        }
    }
}

impl Bucket for CloudBucket {
    fn put<'a>(&'a self, key: &'a str, parts: Vec<Bytes>) -> BucketFuture<'a, ()> {
        let payload = PutPayload::from_iter(parts);
        let timeout = request_timeout(payload.content_length() as u64);
        let client = Arc::clone(&self.client);

        self.run("write to", key, timeout, |_, path| async move {
            client.put(&path, payload).await
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> BucketFuture<'a, Bytes> {
        let timeout = request_timeout(range.end.saturating_sub(range.start));

        self.run("read from", key, timeout, |store, path| async move {
            // HTTP cannot express an empty range.
            if range.is_empty() {
                return Ok(Bytes::new());
            }
            Ok((*store).get_range(&path, range).await?)
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> BucketFuture<'a, Listing> {
        self.run("list", folder, LISTING_TIMEOUT, list_folder)
    }

    fn delete<'a>(&'a self, key: &'a str) -> BucketFuture<'a, ()> {
        let provider = self.client.location.provider;

        self.run(
            "delete from",
            key,
            request_timeout(0),
            move |store, path| async move {
                let mut deleted = (*store).delete(&path).await.map_err(Failure::from);

                // Azure deletes in batches, whose responses do not reliably tell a missing object from other failures.
                if provider == Provider::Azure && matches!(deleted, Err(Failure::Unexpected)) {
                    deleted = Err(match (*store).head(&path).await {
                        Ok(_) => Failure::NotDeleted,
                        Err(error) => error.into(),
                    });
                }

                match deleted {
                    Err(Failure::MissingObject) => Ok(()),
                    outcome => outcome,
                }
            },
        )
    }
}

async fn list_folder(store: Arc<dyn Store>, folder: Path) -> Result<Listing, Failure> {
    let prefix = folder.filename().map(|_| format!("{folder}/"));
    let mut listing = Listing::default();
    let mut page_token: Option<String> = None;

    while listing.folders.len() + listing.objects.len() < LISTING_ENTRIES_MAX {
        let options = PaginatedListOptions {
            delimiter: Some("/".into()),
            page_token: page_token.clone(),
            ..PaginatedListOptions::default()
        };
        let page = store.list_paginated(prefix.as_deref(), options).await?;

        let folders = page
            .result
            .common_prefixes
            .iter()
            .filter_map(Path::filename);
        listing.folders.extend(folders.map(str::to_owned));

        // Some consoles mark a folder with an empty object of the folder's own name.
        for object in page
            .result
            .objects
            .iter()
            .filter(|object| object.location != folder)
        {
            listing.objects.push(ListedObject {
                name: object.location.filename().unwrap_or_default().to_owned(),
                bytes: object.size,
                modified_at: Timestamp(object.last_modified.timestamp_millis()),
            });
        }

        // A store or proxy that ignores the token would return the same page until the timeout.
        if page_token.is_some() && page.page_token == page_token {
            return Err(Failure::Unexpected);
        }

        page_token = page.page_token.filter(|token| !token.is_empty());
        if page_token.is_none() {
            return Ok(listing);
        }
    }

    Err(Failure::Oversized)
}
