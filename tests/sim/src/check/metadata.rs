//! SM-SAFETY: brokers that have applied the same entry of the coordinator group know the same cluster, whether they read all of its
//! log or began with a snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftline_proto::ids::Index;
use raftline_shard::image::MetadataImage;

use super::{Check, Ledger};
use crate::facts::{Fact, Life};

#[derive(Debug, Default)]
pub(super) struct SameMetadata {
    /// Who published the last images first.
    published: BTreeMap<Index, (Life, Arc<MetadataImage>)>,
}

/// So many images are remembered.
const IMAGES: usize = 500;

impl Check for SameMetadata {
    fn name(&self) -> &'static str {
        "the same metadata at the same entry"
    }

    fn observe(&mut self, fact: &Fact<'_>, _: &Ledger) -> Result<(), String> {
        let Fact::Published { life, image } = fact else { return Ok(()) };
        let (first, known) =
            self.published.entry(image.applied).or_insert_with(|| (*life, Arc::clone(image)));
        if **known != ***image {
            return Err(format!("at entry {} {first} knows {known:?}, and {life} {image:?}", image.applied));
        }
        if self.published.len() > IMAGES {
            self.published.pop_first();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::hand_made::*;
    use super::*;
    use raftline_proto::ids::ProducerId;

    #[test]
    fn two_truths_trip() {
        let image = |applied, next| {
            Arc::new(MetadataImage {
                applied: Index(applied),
                next_producer: ProducerId(next),
                ..MetadataImage::default()
            })
        };
        let images = [image(5, 1), image(5, 1), image(6, 2), image(5, 2)];
        let lives = [1, 2, 3, 4].map(life);
        let published = |nth: usize| Fact::Published { life: lives[nth], image: &images[nth] };
        must_pass(SameMetadata::default(), &[published(0), published(1), published(2)]);
        must_trip(SameMetadata::default(), &[published(0), published(2), published(3)], "at entry 5 ");
    }
}
