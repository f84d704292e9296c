//! A short-lived cache that all console pages share. Its answers do not depend on the user: permissions are applied
//! when a page is built from them.

use crate::limits::SHARED_AGE_MAX;
use parking_lot::Mutex;
use raftline_proto::time::Monotonic;
use raftline_services::limits::STREAMS_MAX;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;

/// A cache of recent answers by query, with at most one entry for each console page that can be open.
pub struct RecentAnswers<Question, Answer>(Mutex<Vec<(Question, Arc<RecentAnswer<Answer>>)>>);

struct RecentAnswer<Answer> {
    asked: Monotonic,
    answer: OnceCell<Arc<Answer>>,
}

impl<Question, Answer> Default for RecentAnswers<Question, Answer> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<Question: Eq, Answer> RecentAnswers<Question, Answer> {
    /// Returns a shared answer if the same query is still running, or finished less than `SHARED_AGE_MAX` ago.
    /// Otherwise runs `ask`.
    pub async fn get(
        &self,
        now: Monotonic,
        question: Question,
        ask: impl Future<Output = Answer>,
    ) -> Arc<Answer> {
        self.get_within(SHARED_AGE_MAX, now, question, ask).await
    }

    /// Does the same as [`Self::get`] with another age, for answers that cost more.
    pub async fn get_within(
        &self,
        age_max: Duration,
        now: Monotonic,
        question: Question,
        ask: impl Future<Output = Answer>,
    ) -> Arc<Answer> {
        Arc::clone(
            self.place(age_max, now, question)
                .answer
                .get_or_init(|| async { Arc::new(ask.await) })
                .await,
        )
    }

    fn place(
        &self,
        age_max: Duration,
        now: Monotonic,
        question: Question,
    ) -> Arc<RecentAnswer<Answer>> {
        let mut all = self.0.lock();
        all.retain(|(_, it)| match it.answer.get() {
            Some(_) => now.since(it.asked) < age_max,
            None => Arc::strong_count(it) > 1,
        });

        if let Some((_, known)) = all.iter().find(|(asked, _)| *asked == question) {
            return Arc::clone(known);
        }

        let new = Arc::new(RecentAnswer {
            asked: now,
            answer: OnceCell::new(),
        });
        if all.len() < STREAMS_MAX {
            all.push((question, Arc::clone(&new)));
        }

        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};
    use std::task::{Context, Waker};

    const LATER: Monotonic = Monotonic(1_000_000);

    #[tokio::test]
    async fn a_bounded_number_of_answers_is_cached_until_the_next_refresh() {
        let answers = RecentAnswers::default();
        for question in 0..=STREAMS_MAX {
            assert_eq!(
                *answers.get(Monotonic(0), question, ready("first")).await,
                "first"
            );
        }

        assert_eq!(
            *answers.get(Monotonic(800_000), 0, ready("second")).await,
            "first"
        );
        assert_eq!(
            *answers
                .get(Monotonic(800_000), STREAMS_MAX, ready("second"))
                .await,
            "second"
        );
        assert_eq!(*answers.get(LATER, 0, ready("second")).await, "second");
    }

    #[tokio::test]
    async fn a_waiting_caller_runs_the_query_only_if_the_first_is_cancelled() {
        let answers = RecentAnswers::default();
        let mut context = Context::from_waker(Waker::noop());
        let mut first = Box::pin(answers.get(Monotonic(0), (), pending()));
        let mut second = Box::pin(answers.get(LATER, (), ready(2)));
        assert!(first.as_mut().poll(&mut context).is_pending());
        assert!(second.as_mut().poll(&mut context).is_pending());
        drop(first);
        assert_eq!(*second.await, 2);
    }
}
