//! Loads the codecs of registered schemas with a viewer's permissions, and runs codec work off the async threads.

use super::{Viewer, not_found, unavailable};
use crate::json::HttpError;
use crate::limits::{CODEC_SOURCE_BYTES_MAX, CODECS_MAX};
use axum::http::StatusCode;
use parking_lot::Mutex;
use raftline_admin::blocking::spawn_blocking;
use raftline_codec::{Codec, Language};
use raftline_proto::access::Operation;
use raftline_proto::ids::SchemaId;
use raftline_proto::metadata::Schema;
use raftline_services::admission::subjects::subject_resource;
use raftline_services::schemas::{as_references, referenced};
use std::collections::VecDeque;
use std::sync::Arc;

/// The most recently built codecs, oldest first. Failures are kept too, because they cost as much to repeat.
#[derive(Default)]
pub(super) struct CodecCache(Mutex<VecDeque<(CodecSource, BuiltCodec)>>);

type BuiltCodec = Result<Arc<Codec>, String>;

/// All that a codec is built from. The id is not enough, because an import or a restore can give it to another schema.
#[derive(PartialEq, Eq)]
struct CodecSource {
    id: u32,
    schema: Arc<Schema>,
    references: Vec<(String, Arc<Schema>)>,
}

/// Runs work on a blocking thread, one job at a time for the whole console. A job keeps its turn until it ends, even if
/// its request is cancelled.
pub(super) async fn in_turn<T: Send + 'static>(
    viewer: &Viewer,
    work: impl FnOnce(&Viewer) -> T + Send + 'static,
) -> Result<T, HttpError> {
    let turn = Arc::clone(&viewer.console.decompression_lock)
        .lock_owned()
        .await;
    let viewer = viewer.clone();
    let job = spawn_blocking(move || {
        let _turn = turn;
        work(&viewer)
    });

    job.await.map_err(|error| unavailable(error.to_string()))
}

/// Returns a schema's codec. Call it from [`in_turn`]. A denial is not audited, because stored bytes choose the id.
pub(super) fn load(viewer: &Viewer, id: u32) -> Result<Arc<Codec>, HttpError> {
    let image = viewer.broker.view.image();
    let schema = image
        .schemas
        .schema("", SchemaId(id))
        .ok_or_else(|| not_found(format!("schema {id} is not registered")))?;

    let may_describe = |subject: &str| viewer.may(Operation::Describe, subject_resource(subject));
    let denial = || {
        HttpError::new(
            StatusCode::FORBIDDEN,
            40301,
            format!(
                "no permission for schema {id}: you need `describe` on its subject and on those it references"
            ),
        )
    };
    if !image
        .schemas
        .versions_of("", SchemaId(id))
        .any(|(subject, _)| may_describe(subject))
    {
        return Err(denial());
    }

    let source = CodecSource {
        id,
        schema: Arc::clone(schema),
        references: referenced(&image.schemas, "", &schema.references)?,
    };
    if !source
        .schemas()
        .flat_map(|it| &it.references)
        .all(|it| may_describe(&it.subject))
    {
        return Err(denial());
    }

    viewer
        .console
        .codecs
        .get(source)
        .map_err(|why| HttpError::unprocessable(422, why))
}

impl CodecCache {
    fn get(&self, source: CodecSource) -> BuiltCodec {
        if source.bytes() > CODEC_SOURCE_BYTES_MAX {
            return Err(format!(
                "schema {} and its references are too large for the console: use the CLI",
                source.id
            ));
        }

        let mut entries = self.0.lock();
        if let Some((_, codec)) = entries.iter().find(|(known, _)| *known == source) {
            return codec.clone();
        }

        let codec = source.build();
        entries.push_back((source, codec.clone()));
        while entries.len() > CODECS_MAX
            || entries.iter().map(|(it, _)| it.bytes()).sum::<usize>() > CODEC_SOURCE_BYTES_MAX
        {
            entries.pop_front();
        }

        codec
    }
}

impl CodecSource {
    fn schemas(&self) -> impl Iterator<Item = &Arc<Schema>> {
        self.references
            .iter()
            .map(|(_, schema)| schema)
            .chain([&self.schema])
    }

    fn bytes(&self) -> usize {
        self.schemas().map(|schema| schema.text.len()).sum()
    }

    fn build(&self) -> BuiltCodec {
        let language =
            Language::named(&self.schema.language).ok_or("the schema's type is unknown")?;

        Codec::new(
            self.id,
            language,
            &self.schema.text,
            &as_references(&self.references),
        )
        .map(Arc::new)
        .map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(id: u32, text: &str) -> CodecSource {
        let schema = Schema {
            language: "AVRO".to_owned(),
            text: text.to_owned(),
            references: Vec::new(),
            details: String::new(),
            digest: [0; 32],
        };

        CodecSource {
            id,
            schema: Arc::new(schema),
            references: Vec::new(),
        }
    }

    #[test]
    fn a_codec_is_reused_only_for_the_same_schema() {
        let cache = CodecCache::default();
        let get = |text| cache.get(source(1, text)).unwrap();

        assert!(Arc::ptr_eq(&get(r#""int""#), &get(r#""int""#)));
        assert_eq!(get(r#""boolean""#).decode(&[1]).unwrap(), b"true");
    }

    #[test]
    fn the_cache_is_bounded() {
        let cache = CodecCache::default();
        for id in (1..).take(CODECS_MAX + 1) {
            cache.get(source(id, r#""int""#)).unwrap();
        }

        assert_eq!(cache.0.lock().len(), CODECS_MAX);
    }
}
