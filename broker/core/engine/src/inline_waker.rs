//! A future that is polled directly by the thread that wakes it, if that thread has spare time. Writing one small
//! response costs less than waking another thread to write it (docs/decisions/0032).

use parking_lot::Mutex;
use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use tokio::runtime::Handle;

thread_local! {
    /// The [`poll_inline`] futures that were woken so far, while [`with_inline_polling`] collects them.
    static WOKEN: RefCell<Option<Vec<Waker>>> = const { RefCell::new(None) };
    static POLLS_INLINE: Cell<bool> = const { Cell::new(false) };
}

/// Runs `wake`, and then polls inline up to `count_max` of the [`poll_inline`] futures that it has woken. Their tasks
/// poll the others. The caller must hold no lock that those futures take.
pub(crate) fn with_inline_polling(count_max: usize, wake: impl FnOnce()) {
    WOKEN.set(Some(Vec::new()));
    wake();
    let mut woken = WOKEN.take().unwrap_or_default();

    for waker in woken.drain(count_max.min(woken.len())..) {
        waker.wake();
    }

    POLLS_INLINE.set(true);
    for waker in woken {
        waker.wake();
    }
    POLLS_INLINE.set(false);
}

/// Runs a future that waking threads may poll inline. Each poll must be short and must not block.
pub async fn poll_inline<F: Future<Output: Send> + Send + 'static>(future: F) -> F::Output {
    let stage = Mutex::new(Stage::Running(Box::pin(future)));
    let task = Mutex::new(Waker::noop().clone());
    let eager = DropGuard(Arc::new(InlineWaker {
        stage,
        task,
        runtime: Handle::current(),
    }));
    let own = Waker::from(Arc::clone(&eager.0));

    std::future::poll_fn(|context| {
        eager.0.task.lock().clone_from(context.waker());
        let mut stage = eager.0.stage.lock();
        stage.poll(&own);

        match std::mem::replace(&mut *stage, Stage::Gone) {
            Stage::Done(output) => Poll::Ready(output),
            other => {
                *stage = other;
                Poll::Pending
            }
        }
    })
    .await
}

struct InlineWaker<F: Future> {
    stage: Mutex<Stage<F>>,
    /// The waker of the task that awaits a future which other threads may poll directly.
    task: Mutex<Waker>,
    runtime: Handle,
}

enum Stage<F: Future> {
    Running(Pin<Box<F>>),
    Done(F::Output),
    Gone,
}

impl<F: Future> Stage<F> {
    fn poll(&mut self, waker: &Waker) {
        if let Self::Running(future) = self
            && let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(waker))
        {
            *self = Self::Done(output);
        }
    }
}

impl<F: Future<Output: Send> + Send + 'static> Wake for InlineWaker<F> {
    fn wake(self: Arc<Self>) {
        if WOKEN.with_borrow(Option::is_some) {
            WOKEN.with_borrow_mut(|woken| woken.get_or_insert_default().push(self.into()));
            return;
        }

        if POLLS_INLINE.get()
            && let Some(mut stage) = self.stage.try_lock()
        {
            let _for_timers = self.runtime.enter();
            stage.poll(&Waker::from(Arc::clone(&self)));
            if matches!(*stage, Stage::Running(_)) {
                return;
            }
        }

        let task = self.task.lock().clone();
        task.wake();
    }
}

/// A guard that drops the future when its task is dropped. Otherwise a reference cycle would leak it: the future holds
/// the awaited resource, which holds the waker, which holds the future.
struct DropGuard<F: Future>(Arc<InlineWaker<F>>);

impl<F: Future> Drop for DropGuard<F> {
    fn drop(&mut self) {
        *self.0.stage.lock() = Stage::Gone;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::thread;
    use tokio::sync::mpsc;

    #[tokio::test]
    async fn future_is_polled_inline_only_when_the_waker_allows_it() {
        let (ask, mut asked) = mpsc::unbounded_channel();
        let (tell, mut told) = mpsc::unbounded_channel();
        let task = tokio::spawn(poll_inline(async move {
            while let Some(()) = asked.recv().await {
                tell.send(thread::current().id()).unwrap();
            }
            7
        }));

        let elsewhere = |work: &(dyn Fn() + Sync)| {
            thread::scope(|scope| {
                thread::Builder::new()
                    .spawn_scoped(scope, work)
                    .unwrap()
                    .thread()
                    .id()
            })
        };
        elsewhere(&|| ask.send(()).unwrap());
        assert_eq!(told.recv().await, Some(thread::current().id()));

        let other = elsewhere(&|| with_inline_polling(1, || ask.send(()).unwrap()));
        assert_eq!(told.recv().await, Some(other));

        elsewhere(&|| with_inline_polling(0, || ask.send(()).unwrap()));
        assert_eq!(told.recv().await, Some(thread::current().id()));

        with_inline_polling(1, || drop(ask));
        assert_eq!(task.await.unwrap(), 7);
    }

    #[tokio::test]
    async fn future_is_dropped_with_its_task() {
        let (ask, mut asked) = mpsc::channel::<()>(1);
        let (tell, mut told) = mpsc::unbounded_channel();
        let task = tokio::spawn(poll_inline(async move {
            tell.send(()).unwrap();
            asked.recv().await
        }));
        told.recv().await;
        task.abort();
        assert!(task.await.is_err() && ask.is_closed());
    }
}
