//! Checks that brokers which have applied the metadata log up to the same entry hold identical metadata. This must be
//! true whether they replayed the whole log or started from a snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftline_proto::ids::Index;
use raftline_shard::image::MetadataImage;

use super::{Check, Ledger};
use crate::facts::{Fact, Life};

#[derive(Debug, Default)]
pub(super) struct SameMetadata {
    /// For each recently applied index of the metadata log, the metadata that the first process to apply it published,
    /// and that process.
    published: BTreeMap<Index, (Life, Arc<MetadataImage>)>,
}

/// The number of recent metadata log entries for which the checker remembers the resulting metadata.
const IMAGES: usize = 500;

impl Check for SameMetadata {
    fn name(&self) -> &'static str {
        "the same metadata at the same entry"
    }

    fn observe(&mut self, fact: &Fact<'_>, _: &Ledger) -> Result<(), String> {
        let Fact::Published { life, image } = fact else {
            return Ok(());
        };

        let (first, known) = self
            .published
            .entry(image.applied)
            .or_insert_with(|| (*life, Arc::clone(image)));
        if **known != ***image {
            return Err(format!(
                "at entry {} {first} knows {known:?}, and {life} {image:?}",
                image.applied
            ));
        }

        if self.published.len() > IMAGES {
            self.published.pop_first();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use raftline_proto::ids::ProducerId;

    #[test]
    fn rejects_different_images_at_the_same_index() {
        let image = |applied, next| {
            Arc::new(MetadataImage {
                applied: Index(applied),
                next_producer: ProducerId(next),
                ..MetadataImage::default()
            })
        };
        let images = [image(5, 1), image(5, 1), image(6, 2), image(5, 2)];
        let lives = [1, 2, 3, 4].map(life);
        let published = |nth: usize| Fact::Published {
            life: lives[nth],
            image: &images[nth],
        };

        must_pass(
            SameMetadata::default(),
            &[published(0), published(1), published(2)],
        );

        must_fail(
            SameMetadata::default(),
            &[published(0), published(2), published(3)],
            "at entry 5 ",
        );
    }
}
