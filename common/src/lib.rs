//! The code that every Ottla process shares: the coordination client, a connection to a broker,
//! identifiers, configuration, TLS and networking.
//!
//! `tests/tidy.rs` has the order of the modules: each uses only those below it.

pub mod acl;
pub mod audit;
pub mod backoff;
pub mod bucket_report;
pub mod clock;
pub mod cluster_tree;
pub mod config;
pub mod container;
pub mod coordination;
pub mod handover;
pub mod healing;
pub mod http;
pub mod http_client;
pub mod internal_topics;
pub mod jaas;
pub mod java_pattern;
pub mod jwt;
pub mod kafka_client;
pub mod kerberos;
pub mod latencies;
pub mod log_throttle;
pub mod logging;
pub mod mac;
pub mod metrics;
pub mod mirror;
pub mod name_pattern;
pub mod net;
pub mod oidc;
pub mod panics;
pub mod placement;
pub mod principal;
pub mod problems;
pub mod process;
pub mod protected_mode;
pub mod quantities;
pub mod role_requests;
pub mod scram;
pub mod security_protocol;
pub mod shutdown;
pub mod tasks;
pub mod text;
pub mod tls;
pub mod topic_name;
pub mod trash_requests;
pub mod types;
pub mod verification;

pub use ottla_platform as platform;
