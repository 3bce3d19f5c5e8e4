//! Runs reads and writes that may block without end, such as those of a pipe.

use std::io;

use tokio::sync::oneshot;

/// Starts `work` on a thread of its own. Unlike one of the runtime's, it does not keep the process
/// from ending after a signal.
pub(crate) fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> impl Future<Output = io::Result<T>> {
    let (sender, receiver) = oneshot::channel();
    let started = std::thread::Builder::new().spawn(move || sender.send(work()));
    async move {
        started?;
        receiver.await.map_err(io::Error::other)?
    }
}
