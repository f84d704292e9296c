//! Decides whether the cluster is a copy of another one, which may still use the bucket.
//!
//! The decision depends only on the brokers' data directories, so a new controller reaches the same one.

use super::Memory;
use super::comparison::Answers;
use raftline_proto::time::Monotonic;
use raftline_services::inquiry::survey::Origin;

/// Whether the cluster may treat its brokers' bucket as its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ownership {
    /// The cluster is an original, or its bucket is inside the data directory.
    Proven,
    /// It may be a copy, but neither it nor an original has used the bucket. That is so after a restore.
    Vacant,
    Copy,
    /// Only new brokers have answered, and the others may be copies.
    Unknown,
}

impl Memory {
    /// Puts the cluster's origin into the next question.
    pub(super) fn note_origin(&mut self, answers: &Answers, now: Monotonic) -> Ownership {
        let origin = origin(answers);
        let is_private = answers.buckets().next().is_some()
            && answers.buckets().all(|(_, bucket)| bucket.is_private);

        let ownership = if origin == Some(Origin::Original) || is_private {
            Ownership::Proven
        } else if self.question.search.marker.is_none() && answers.are_buckets_unused() {
            Ownership::Vacant
        } else if origin == Some(Origin::Copy) {
            Ownership::Copy
        } else {
            Ownership::Unknown
        };

        // A broker writes its probe only after it has lost its mark, or for an adoption.
        self.question.search.is_adopting = ownership == Ownership::Vacant;
        if self.question.origin != origin {
            self.question.origin = origin;
            self.search_again(now);
        }

        ownership
    }
}

/// Returns the origin that the answers prove. A new broker proves nothing.
fn origin(answers: &Answers) -> Option<Origin> {
    for origin in [Origin::Original, Origin::Copy] {
        let mut reports = answers.reports.values();
        if reports.any(|report| report.origin == Some(origin)) {
            return Some(origin);
        }
    }

    // An older version may have replaced all initial brokers. It vouched for none of their successors.
    (answers.reports.len() >= answers.expected).then_some(Origin::Original)
}

pub(super) const UNKNOWN_CAUSE: &str = "only new brokers are running, which cannot tell whether this cluster is a \
    copy. Start the other brokers, or remove them";

#[cfg(test)]
mod tests {
    use super::super::comparison::tests::answers;
    use super::*;
    use raftline_proto::backups::{BackupState, BucketId};

    const ORIGINAL: Option<Origin> = Some(Origin::Original);
    const COPY: Option<Origin> = Some(Origin::Copy);
    const NEW: Option<Origin> = None;

    /// Returns the answers of brokers with these origins and an empty bucket, while `silent` more are down.
    fn answers_of(origins: &[Option<Origin>], silent: usize) -> Answers {
        let empty_bucket: Option<&[u32]> = Some(&[]);
        let mut answers = answers(&vec![empty_bucket; origins.len()]);
        answers.expected += silent;

        for (report, origin) in answers.reports.values_mut().zip(origins) {
            report.origin = *origin;
        }
        answers
    }

    fn new_controller(bucket: Option<BucketId>) -> Memory {
        let state = BackupState {
            bucket,
            ..BackupState::default()
        };
        Memory::new(1, &state, Monotonic::default())
    }

    /// Returns a new controller's decision in a cluster with a bucket, and the origin that it sends to the brokers.
    fn decide(answers: &Answers) -> (Ownership, Option<Origin>) {
        let mut memory = new_controller(Some(BucketId(7)));
        let ownership = memory.note_origin(answers, Monotonic::default());

        (ownership, memory.question.origin)
    }

    #[test]
    fn new_brokers_do_not_vouch_for_a_copy() {
        for origins in [[COPY, COPY, NEW], [COPY, NEW, NEW]] {
            assert_eq!(decide(&answers_of(&origins, 0)), (Ownership::Copy, COPY));
        }

        assert_eq!(
            decide(&answers_of(&[NEW, NEW], 1)),
            (Ownership::Unknown, None)
        );
    }

    #[test]
    fn an_original_that_returns_vouches_for_moved_and_new_brokers() {
        let mut memory = new_controller(Some(BucketId(7)));
        let now = Monotonic::default();

        let without_original = answers_of(&[COPY, NEW], 1);
        assert_eq!(memory.note_origin(&without_original, now), Ownership::Copy);

        let with_original = answers_of(&[COPY, COPY, ORIGINAL], 0);
        assert_eq!(memory.note_origin(&with_original, now), Ownership::Proven);
        assert_eq!(memory.question.origin, ORIGINAL);
    }

    #[test]
    fn a_cluster_without_its_initial_brokers_is_an_original_if_no_broker_is_marked() {
        assert_eq!(
            decide(&answers_of(&[NEW, NEW, NEW], 0)),
            (Ownership::Proven, ORIGINAL)
        );
    }

    #[test]
    fn a_start_with_a_private_bucket_keeps_the_mark() {
        let mut answers = answers_of(&[COPY], 0);
        let report = answers.reports.values_mut().next().unwrap();
        report.bucket.as_mut().unwrap().is_private = true;

        assert_eq!(decide(&answers), (Ownership::Proven, COPY));
    }

    #[test]
    fn an_empty_bucket_keeps_the_marks_until_it_is_adopted() {
        let mut memory = new_controller(None);
        let ownership = memory.note_origin(&answers_of(&[COPY], 0), Monotonic::default());

        assert_eq!(
            (ownership, memory.question.origin),
            (Ownership::Vacant, COPY)
        );
        assert!(memory.question.search.is_adopting);
    }
}
