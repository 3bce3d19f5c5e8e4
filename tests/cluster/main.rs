//! Tests of coordinator members and brokers that run in this process or as processes of their own
//! and talk over real sockets.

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
mod storage;
mod why;
