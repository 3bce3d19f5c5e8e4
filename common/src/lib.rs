//! The code that every Ottla process shares: Kafka's wire protocol, the coordination client,
//! identifiers, configuration and networking.
//!
//! `tests/tidy.rs` has the order of the modules: each uses only those below it.

pub mod acl;
pub mod clock;
pub mod cluster_tree;
pub mod config;
pub mod coordination;
pub mod crc32c;
pub mod freed_memory;
pub mod held_memory;
pub mod http;
pub mod jaas;
pub mod kafka;
pub mod log_throttle;
pub mod machine_memory;
pub mod metrics;
pub mod net;
pub mod open_files;
pub mod principal;
pub mod process_metrics;
pub mod protected_mode;
pub mod scram;
pub mod security_protocol;
pub mod shutdown;
pub mod tasks;
pub mod telemetry;
pub mod text;
pub mod tls;
pub mod types;
