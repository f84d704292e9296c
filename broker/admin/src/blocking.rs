//! Runs blocking work off the data path. Tokio compiles its task machinery again for each type of closure and result,
//! so all callers share one type.

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use std::any::Any;
use tokio::task::{JoinError, JoinHandle};

type AnyOutput = Box<dyn Any + Send>;

/// Like [`tokio::task::spawn_blocking`]: the work starts at once, and continues if the future is dropped.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> BoxFuture<'static, Result<T, JoinError>> {
    output_of(spawn_boxed(Box::new(move || -> AnyOutput {
        Box::new(work())
    })))
}

fn spawn_boxed(work: Box<dyn FnOnce() -> AnyOutput + Send>) -> JoinHandle<AnyOutput> {
    tokio::task::spawn_blocking(work)
}

fn output_of<T: Send + 'static>(
    task: JoinHandle<AnyOutput>,
) -> BoxFuture<'static, Result<T, JoinError>> {
    let downcast = |output: AnyOutput| -> T {
        *output
            .downcast::<T>()
            .expect("the task returns the output of its work")
    };

    task.map(move |joined| joined.map(downcast)).boxed()
}
