//! A program of its own, since it needs the servers' allocator and an otherwise idle process.
#![cfg(target_os = "linux")]

use std::time::{Duration, Instant};

use ottla_common::process::freed_memory;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[test]
fn an_idle_process_returns_what_it_has_freed() {
    let resident_pages = || -> u64 {
        let figures = std::fs::read_to_string("/proc/self/statm").unwrap();
        figures.split(' ').nth(1).unwrap().parse().unwrap()
    };
    freed_memory::keep_returning();
    let burst = Vec::from_iter((0..4000).map(|_| vec![1_u8; 32 * 1024]));
    let peak = resident_pages();
    drop(std::hint::black_box(burst));
    let deadline = Instant::now() + Duration::from_secs(60);
    while resident_pages() > peak / 4 {
        assert!(Instant::now() < deadline, "{} of {peak} pages remain", resident_pages());
        std::thread::sleep(Duration::from_millis(200));
    }
}
