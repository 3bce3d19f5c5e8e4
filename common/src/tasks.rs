//! Spawns boxed tasks. Tokio compiles its task machinery four times for each type of future, and
//! twice for each type of blocking closure; boxed, all tasks with the same output share one type.
//! The price is one more allocation for each task.

use futures_util::future::BoxFuture;
use tokio::task::JoinHandle;

/// Like [`tokio::spawn`].
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn::<BoxFuture<'static, T>>(Box::pin(task))
}

/// Like [`tokio::task::spawn_blocking`].
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    tokio::task::spawn_blocking::<Box<dyn FnOnce() -> T + Send>, T>(Box::new(work))
}
