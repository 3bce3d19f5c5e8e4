//! Makes an idle server give the memory of its last burst of work back to the operating system.
//!
//! mimalloc keeps freed memory for a second, and returns it only when a thread next allocates much
//! or ends. A server that has loaded its data and then has little to do would keep it for good.
//! The allocator's own call for this needs unsafe code, so a thread is made to end instead.

use std::thread;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(750);

/// Starts a thread that does this until the process ends. Without threads to spare it does nothing.
pub fn keep_returning() {
    let _ = thread::Builder::new().name("freed-memory".to_owned()).spawn(|| {
        loop {
            thread::sleep(INTERVAL);
            // The allocator only knows threads that have allocated.
            let _ = thread::Builder::new().spawn(|| drop(std::hint::black_box(Box::new(0_u8))));
        }
    });
}
