//! A deterministic simulator of coordinator ensembles: everything runs in one thread, and a seed
//! decides every event.
//!
//! A [`world`] has machines ([`member`]) with disks that lose unflushed data ([`disk`]) and clocks
//! that drift ([`clock`]), a [`network`] that drops, duplicates and delays messages, and
//! [`clients`]. The machines run the product itself: raft, log and snapshots, tree, sessions,
//! watches and the request queues. Only sockets, files, time and threads are simulated. First
//! [`faults`] happen; then they end, and the ensemble must recover ([`convergence`]). In some runs
//! it must then work through lasting [`slowness`]. The
//! [`invariants`] have one file each; the [`oracle`] collects what they check.
//!
//! The same seed gives the same run, so a failed run is repeated to record its [`trace`].

pub mod bug_search;
pub mod bugs;
pub mod clients;
pub mod clock;
mod cluster;
mod convergence;
pub mod disk;
pub mod executor;
mod faults;
pub mod frontend;
pub mod invariants;
pub mod log_model;
pub mod member;
pub mod network;
pub mod oracle;
pub mod plan;
mod restored;
pub mod run;
mod slowness;
pub mod trace;
pub mod world;

// Shared as source: depending on the harness would make the simulator wait for the broker's build.
#[path = "../harness"]
mod harness {
    pub mod history;
}
pub use harness::history;
