//! Tests of coordinator members and brokers that run in this process or as processes of their own
//! and talk over real sockets.
//!
//! A test that needs more than about a second of CPU time, or waits for a quarter of a minute, is
//! long. It runs with `OTTLA_FULL=1`, and in the gate.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod bucket;
mod cli;
mod clients;
mod controller;
mod ensemble;
mod mirror;
mod operations;
mod replication;
mod security;
mod single_sign_on;
mod storage;
mod why;
