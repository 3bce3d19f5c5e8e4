//! Makes an idle server give the memory of its last burst of work back to the operating system.
//!
//! mimalloc keeps freed memory for a few seconds, and returns it only when a thread next allocates
//! much. A server that has loaded its data and then has little to do would keep it for good.

use std::thread;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(750);

/// Starts a thread that does this until the process ends. Without threads to spare it does nothing.
pub fn keep_returning() {
    let _ = thread::Builder::new().name("freed-memory".to_owned()).spawn(|| {
        // The allocator only knows threads that have allocated.
        drop(std::hint::black_box(Box::new(0_u8)));
        loop {
            thread::sleep(INTERVAL);
            mimalloc::collect(false);
        }
    });
}
