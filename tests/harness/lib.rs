//! The harness for tests of processes and clusters.
//!
//! [`process`] runs `ottla dev` and coordinators as processes that can be killed. [`node`] runs a
//! coordinator and a broker in the test's process, [`brokers`] several brokers. [`raw`] sends
//! single requests of any version, and [`proxy`] delays and cuts connections. [`datadriven`] runs
//! tests that are text files, and [`history`] checks what clients observed. [`polling`] waits for
//! a condition.

pub mod brokers;
pub mod cli_reference;
pub mod datadriven;
pub mod history;
pub mod node;
pub mod polling;
pub mod process;
pub mod proxy;
pub mod raw;

// Only a benchmark uses it, but a dev-dependency cannot be optional.
#[cfg(feature = "criterion")]
use criterion as _;
