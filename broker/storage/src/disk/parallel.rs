//! Spreads work on many logs over a few threads. Opening or creating a log is a series of short
//! system calls, and a broker may have thousands of logs.

use parking_lot::Mutex;

/// Calls `work` for each item, on up to `threads` threads, of which the caller's is one. The
/// results are in no particular order.
pub(crate) fn map<T: Send, R: Send>(
    items: Vec<T>,
    threads: usize,
    work: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    let threads = threads.min(items.len());
    let results = Mutex::new(Vec::with_capacity(items.len()));
    let waiting = Mutex::new(items.into_iter());
    // Neither lock may be held during the work.
    let next = || waiting.lock().next();
    let run = || {
        while let Some(item) = next() {
            let result = work(item);
            results.lock().push(result);
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..threads {
            // If the system has no thread to spare, the others do its share.
            let _ = std::thread::Builder::new().spawn_scoped(scope, run);
        }
        run();
    });
    results.into_inner()
}
