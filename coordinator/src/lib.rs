//! Ottla's coordinator: a replicated tree of znodes with sessions, ephemerals and watches,
//! compatible with ZooKeeper.
//!
//! The path of a request: a front end (`frontends`) parses it and passes it to `requests`, which
//! all protocols share. Reads are answered from the state in memory. A write becomes a
//! [`tree::Command`] and is replicated through the log (`consensus`, `storage`). Once it is
//! committed, it is applied to the state machine ([`tree::StateMachine`]: the tree and the session
//! table). Its changes go to watches and subscriptions (`watches`) *before* any read can see them;
//! then the client gets the outcome.
//!
//! Modules from the bottom up: `limits`, `tree` and `sessions` (pure), `storage`, `watches`,
//! `consensus`, `requests`, `frontends`, `server`, `zookeeper_data`, `serve`.

pub mod config;
pub mod consensus;
pub mod frontends;
pub mod limits;
mod login_log;
mod metrics;
pub mod requests;
pub mod serve;
pub mod server;
pub mod sessions;
pub mod storage;
pub mod tree;
pub mod watches;
pub mod zoo_cfg;
mod zookeeper_data;
